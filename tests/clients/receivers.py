"""A webhook on port 8025 and a mail server on port 2525, on loopback. Each message becomes a line of FILE.

As SNS's subscribers do, they verify signatures and open the link of a confirmation.

usage: receivers.py FILE
"""

import base64
import email
import email.policy
import http.server
import json
import pathlib
import re
import socketserver
import subprocess
import sys
import tempfile
import threading
import urllib.request

SIGNED = {
    "Notification": "Message MessageId Subject Timestamp TopicArn Type",
    "SubscriptionConfirmation": "Message MessageId SubscribeURL Timestamp Token TopicArn Type",
}
fetch = urllib.request.build_opener(urllib.request.ProxyHandler({})).open


def note(*parts):
    with open(sys.argv[1], "a") as file:
        file.write(" ".join(" ".join(parts).split()) + "\n")


def verify(message):
    text = "".join(f"{name}\n{message[name]}\n" for name in SIGNED[message["Type"]].split() if name in message)
    with tempfile.TemporaryDirectory() as folder:
        pathlib.Path(folder, "certificate").write_bytes(fetch(message["SigningCertURL"]).read())
        pathlib.Path(folder, "signature").write_bytes(base64.b64decode(message["Signature"]))
        digest = {"1": "sha1", "2": "sha256"}[message["SignatureVersion"]]
        command = f"openssl x509 -in certificate -pubkey -noout >key && openssl dgst -{digest} -verify key -signature signature"
        subprocess.run(["sh", "-c", command], cwd=folder, input=text.encode(), check=True, stdout=subprocess.DEVNULL)


class Webhook(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        note(self.path)
        self.send_response(307 if self.path == "/moved" else 200)
        self.send_header("Location", "/followed")
        self.end_headers()

    def do_POST(self):
        message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.headers["x-amz-sns-message-type"]:
            verify(message)
        if "SubscribeURL" in message:
            assert b"<SubscriptionArn>" in fetch(message["SubscribeURL"]).read()
        note(self.path, *(message.get(name, "") for name in ("Subject", "Message", "text")))
        self.send_response(200)
        self.end_headers()


class MailServer(socketserver.StreamRequestHandler):
    def handle(self):
        self.wfile.write(b"220 ready\r\n")
        for line in self.rfile:
            if line == b"DATA\r\n":
                self.wfile.write(b"354 go on\r\n")
                data = b""
                while (line := self.rfile.readline()) not in (b".\r\n", b""):
                    data += line
                mail = email.message_from_bytes(data, policy=email.policy.default)
                for link in re.findall(r"http\S+ConfirmSubscription\S+", mail.get_content()):
                    fetch(link).read()
                assert mail["Auto-Submitted"] == "auto-generated"
                note(mail["To"], mail["Subject"], mail.get_content())
            self.wfile.write(b"221 bye\r\n" if line == b"QUIT\r\n" else b"250 ok\r\n")


threading.Thread(target=socketserver.ThreadingTCPServer(("127.0.0.1", 2525), MailServer).serve_forever, daemon=True).start()
with http.server.ThreadingHTTPServer(("127.0.0.1", 8025), Webhook) as server:
    note("listening")
    server.serve_forever()
