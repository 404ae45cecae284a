"""A task that answers with its VERSION after a pause, and dies at once on SIGTERM, so that a stop before the drain fails requests."""

import os
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def answer(self):
        pause = self.rfile.read(int(self.headers.get("Content-Length", "0")))
        time.sleep(float(pause or 0))
        version = os.environ["VERSION"]
        self.send_response(500 if version == "broken" else 200)
        self.send_header("Content-Length", str(len(version)))
        self.end_headers()
        self.wfile.write(version.encode())

    do_GET = do_POST = answer

    def log_message(self, *_):
        pass


ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
