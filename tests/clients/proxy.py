"""Checks the proxy on the wire, with servers of its own as targets.

usage: proxy.py CHECK

The cluster's first instance must share this machine's loopback.
"""

import contextlib
import http.client
import io
import itertools
import os
import random
import re
import socket
import ssl
import struct
import subprocess
import sys
import tempfile
import threading
import time

import boto3

ecs, elb, acm = (boto3.client(name) for name in ("ecs", "elbv2", "acm"))
numbers = itertools.count(2000)
HOST = "127.0.0.1"
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"


def until(look):
    deadline = time.time() + 90
    while time.time() < deadline:
        with contextlib.suppress(OSError):
            if seen := look():
                return seen
        time.sleep(0.1)
    raise AssertionError("it did not happen")


def serve(talk):
    server = socket.create_server((HOST, 0))

    def one(peer):
        with contextlib.suppress(OSError, EOFError), peer:
            talk(peer)

    def accept():
        while True:
            threading.Thread(target=one, args=[server.accept()[0]], daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return server.getsockname()[1]


def read(stream, has_body=True):
    """The first line, the headers and the body of a message."""
    first = stream.readline()
    if not first:
        raise EOFError
    headers = [tuple(part.strip(b" \t\r\n") for part in line.split(b":", 1)) for line in iter(stream.readline, b"\r\n")]
    named = {name.lower(): value for name, value in headers}
    body = stream.read(int(named.get(b"content-length", 0)) * has_body)
    while has_body and b"transfer-encoding" in named:
        size = int(stream.readline(), 16)
        body += stream.read(size + 2)[:-2]
        if not size:
            break
    return first, headers, body


def speak(answer, peer):
    stream = peer.makefile("rb")
    while True:
        peer.sendall(answer(read(stream)))


def web(answer):
    return serve(lambda peer: speak(lambda request: OK if b"/health" in request[0] else answer(request), peer))


def pairs(given):
    return [{"Key": key, "Value": str(value)} for key, value in given.items()]


def balancer(**more):
    return elb.create_load_balancer(Name=f"lb{next(numbers)}", **more)["LoadBalancers"][0]


def listen(on, port, protocol, actions, **more):
    return elb.create_listener(LoadBalancerArn=on["LoadBalancerArn"], Protocol=protocol, Port=port, DefaultActions=actions, **more)["Listeners"][0][
        "ListenerArn"
    ]


def front(target, protocol="HTTP", idle_s=60, state="healthy"):
    """The port of a new balancer in front of a server."""
    is_http, port = protocol.startswith("HTTP"), next(numbers)
    check = {"HealthCheckPath": "/health", "HealthCheckProtocol": protocol} if is_http else {}
    group = elb.create_target_group(Name=f"g{port}", Protocol=protocol, Port=target, HealthCheckIntervalSeconds=5, **check)["TargetGroups"][0]["TargetGroupArn"]
    on = balancer(Type="application" if is_http else "network")
    listener = listen(on, port, "HTTP" if is_http else protocol, [{"Type": "forward", "TargetGroupArn": group}])
    if is_http:
        elb.modify_load_balancer_attributes(LoadBalancerArn=on["LoadBalancerArn"], Attributes=pairs({"idle_timeout.timeout_seconds": idle_s}))
    elif protocol == "TCP":
        elb.modify_listener_attributes(ListenerArn=listener, Attributes=pairs({"tcp.idle_timeout.seconds": idle_s}))
    elb.register_targets(TargetGroupArn=group, Targets=[{"Id": ecs.list_container_instances()["containerInstanceArns"][0].split("/")[-1]}])
    until(lambda: elb.describe_target_health(TargetGroupArn=group)["TargetHealthDescriptions"][0]["TargetHealth"]["State"] == state)
    return port


def connect(port):
    return socket.create_connection((HOST, port), 90)


def secured(link, name, ciphers=None):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if ciphers:
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        context.set_ciphers(ciphers)
    return context.wrap_socket(link, server_hostname=name)


def ask(link, host="a", method="GET"):
    link.sendall(f"{method} / HTTP/1.1\r\nHost: {host}\r\n\r\n".encode())
    response = http.client.HTTPResponse(link)
    response.begin()
    response.text = response.read().decode()
    return response


def generated(draw, first, has_body):
    """A message with random headers, and a body that is sized, chunked or absent."""
    names = [b"SOAPAction", b"x-lower", b"X_Under", b"ETag", b"Cookie", b"Set-Cookie", b"ACCEPT", b"Authorization"]
    values = [b"", b"a", b"a, b", b'"q;=" \t x', b"\xc3\xa9\xff", b"Transfer-Encoding: chunked"]
    lines = [draw.choice([*names, b"X-%d" % number]) + b": " + draw.choice(values) for number in range(draw.choice([0, 3, 9, 150, 1200]))]
    lines += [b"X-Long: " + b"v" * 16000] * draw.choice([0, 0, 1])
    pieces = [b"\r\n\r\n", b"Content-Length: 3\r\nTransfer-Encoding: chunked\r\n", b"GET / HTTP/1.1\r\n", b"0\r\n\r\n", draw.randbytes(70000)]
    chunks = draw.choices(pieces, k=draw.randrange(5))
    if not has_body:
        body = b""
    elif draw.random() < 0.5:
        body = b"".join(chunks)
        lines.append(b"Content-Length: %d" % len(body))
    else:
        body = b"".join(b"%x\r\n%s\r\n" % (len(chunk), chunk) for chunk in [*chunks, b""])
        lines.append(b"Transfer-Encoding: chunked")
    return b"\r\n".join([first, *lines, b"", body])


def comparable(message, ignored):
    """HTTP gives no meaning to the order of different headers."""
    first, headers, body = message
    return first, sorted((one for one in headers if one[0] not in ignored), key=lambda one: one[0].lower()), body


def differential():
    seed, received, responses = int(os.environ.get("PROPTEST_RNG_SEED", "1")), [], []
    draw, target = random.Random(seed), web(lambda request: received.append(request) or responses[-1])
    links = [(link, link.makefile("rb")) for link in (connect(target), connect(front(target)))]
    added = {b"X-Forwarded-For", b"X-Forwarded-Proto", b"X-Forwarded-Port", b"X-Amzn-Trace-Id"}
    for number in range(300):
        method = draw.choice([b"GET", b"HEAD", b"POST", b"PUT", b"DELETE", b"PATCH", b"OPTIONS", b"PROPFIND"])
        path = b"/" + b"".join(draw.choices([b"a", b"/", b"..", b"%2F", b"%", b"?", b"&b=", b";", b"+", b"[|]", b"{}", b"\xc3\xa9", b"@:"], k=draw.randrange(9)))
        request = generated(draw, b"%s %s HTTP/1.1\r\nHost: Shop.example:81" % (method, path), draw.random() < 0.7)
        status = draw.choice([b"200 OK", b"201 Made here", b"204 No Content", b"304 Not Modified", b"404 Not Found", b"503 Service Unavailable"])
        has_body = method != b"HEAD" and status[:3] not in (b"204", b"304")
        responses[:] = [generated(draw, b"HTTP/1.1 %s\r\nDate: Thu, 01 Jan 2026 00:00:00 GMT" % status, has_body)]
        cut, seen = draw.randrange(len(request)), []
        for link, stream in links:
            link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            link.sendall(request[:cut])
            link.sendall(request[cut:])
            response = comparable(read(stream, has_body), {})
            assert len(received) == 1, (seed, number, request[:200], response)
            sent = received.pop()
            seen.append([*comparable(sent, added), *response])
        for direct, proxied in zip(*seen, strict=True):
            assert direct == proxied, (seed, number, method, status, str(direct)[:600], str(proxied)[:600])
        assert added <= set(dict(sent[1]))
        assert re.fullmatch(rb"Root=1-[0-9a-f]{8}-[0-9a-f]{24}", dict(sent[1])[b"X-Amzn-Trace-Id"])


def says(text):
    return [{"Type": "fixed-response", "FixedResponseConfig": {"StatusCode": "200", "MessageBody": text}}]


def certificates(name, **more):
    return [{"CertificateArn": acm.request_certificate(DomainName=f"{name}.test", **more)["CertificateArn"]}]


def shared_ports():
    made = {"inner": balancer(Scheme="internal"), "live": balancer(), "stage": balancer()}
    for name, one in made.items():
        listen(one, 80, "HTTP", says(name))
        last = listen(one, 443, "HTTPS", says(name), Certificates=certificates(name))
    absent = balancer()["DNSName"]
    elb.modify_listener_attributes(ListenerArn=last, Attributes=pairs({"routing.http.response.strict_transport_security.header_value": "max-age=9"}))
    elb.create_rule(ListenerArn=last, Priority=1, Conditions=[{"Field": "host-header", "Values": ["*.preview.test"]}], Actions=says("stage"))
    until(lambda: ask(connect(80), "a.preview.test").text == "stage")
    for name, one in made.items():
        for host in one["DNSName"], f"{name.upper()}.test:80":
            assert ask(connect(80), host).text == ask(secured(connect(443), "live.test"), host).text == name
        link = secured(connect(443), f"{name}.test")
        assert f"{name}.test".encode() in link.getpeercert(binary_form=True)
        assert ask(link, "unknown").headers["Strict-Transport-Security"] == ("max-age=9" if name == "stage" else None)
    assert (ask(connect(80), "unknown").text, ask(connect(80), absent).status) == ("live", 421)
    for offered, chosen in [("X25519:P-384", "X25519"), ("P-384", "secp384r1")]:
        shown = subprocess.check_output(["openssl", "s_client", "-groups", offered, f"{HOST}:443"], input="", text=True)
        assert re.search(f"Temp Key: .*{chosen}", shown), shown

    # The public balancers let this client connect.
    subprocess.run(["ip", "address", "add", "192.0.2.9/32", "dev", "lo"], check=True)
    outsider = socket.create_connection((HOST, 80), 90, ("192.0.2.9", 0))
    assert [ask(outsider, host).status for host in ("live.test", made["inner"]["DNSName"], "stage.test")] == [200, 403, 200]
    assert ask(outsider, "inner.test").text == "live"
    assert ask(connect(80), "inner.test\r\nX-Forwarded-For: 192.0.2.9").status == 421

    elb.add_tags(ResourceArns=[made["live"]["LoadBalancerArn"]], Tags=pairs({"quorate:hostnames": "www.test .shop.test"}))
    until(lambda: ask(outsider, "unknown").status == 421)
    assert ask(outsider, "a.shop.test").text == "live"
    with contextlib.suppress(OSError), socket.create_server((HOST, 80), reuse_port=True):
        raise AssertionError("another program shares the port")

    elb.add_listener_certificates(ListenerArn=last, Certificates=certificates("stage", KeyAlgorithm="RSA_2048") + certificates("stage"))
    until(lambda: secured(connect(443), "stage.test", "ECDHE+aRSA"))
    assert "ECDSA" in secured(connect(443), "stage.test", "ECDHE+aRSA:ECDHE+ECDSA").cipher()[0]


def frame(kind, flags, stream, payload=b""):
    return len(payload).to_bytes(3, "big") + struct.pack("!BBI", kind, flags, stream) + payload


def frames(link):
    stream = link.makefile("rb")
    while head := stream.read(9):
        yield *struct.unpack("!BBI", head[3:]), stream.read(int.from_bytes(head[:3], "big"))


def timeouts():
    port = front(web(lambda request: OK if request[0].startswith(b"POST") else b""), idle_s=2)
    for sent in b"GET / HTTP/1.1\r\nHo", b"PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\na":
        link = connect(port)
        link.sendall(sent)
        assert link.recv(12) == b"HTTP/1.1 408"

    # Neither a busy stream nor pings keep a silent stream open, and pings do not keep the connection.
    data, headers, settings, ping, goaway = 0, 1, 4, 6, 7
    link, streams, timed_out = connect(port), itertools.count(3, 2), False
    link.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(settings, 0, 0) + frame(headers, 5, 1, b"\x82\x86\x84\x01\x01a") + frame(ping, 0, 0, bytes(8)))
    for kind, _, stream, payload in itertools.islice(frames(link), 500):
        timed_out |= (kind, stream, payload[:3]) == (data, 1, b"504")
        if kind == goaway:
            break
        if kind == ping:
            time.sleep(0.1)
            link.sendall(frame(ping, 0, 0, bytes(8)) + (b"" if timed_out else frame(headers, 5, next(streams), b"\x83\x86\x84\x01\x01a")))
    assert (timed_out, kind) == (True, goaway)


def difficult_targets():
    def closes_when_idle(peer):
        while peer.recv(9999):
            peer.sendall(OK)
            since = time.time()
            if peer.recv(1, socket.MSG_PEEK) and time.time() - since > 2:
                return

    link = connect(front(serve(closes_when_idle)))
    assert ask(link, method="POST").status == 200
    time.sleep(2.2)
    assert ask(link, method="POST").status == 200

    def slow_tls_without_close_notify(peer):
        time.sleep(3)
        with context.wrap_socket(peer, server_side=True) as inner:
            inner.recv(9999)
            inner.sendall(b"HTTP/1.0 200 OK\r\n\r\nold")

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.set_ciphers("DEFAULT@SECLEVEL=0")
    with tempfile.TemporaryDirectory() as home:
        script = "openssl req -new -newkey rsa:1024 -nodes -keyout key -subj /CN=a -out request && openssl x509 -req -in request -signkey key -out chain"
        subprocess.run(["sh", "-c", script], cwd=home, check=True, capture_output=True)
        context.load_cert_chain(f"{home}/chain", f"{home}/key")
    assert ask(connect(front(serve(slow_tls_without_close_notify), "HTTPS"))).text == "old"

    sick = serve(lambda peer: speak(lambda request: OK.replace(b"200", b"500") if b"/health" in request[0] else OK, peer))
    assert ask(connect(front(sick, state="unhealthy"))).status == 200


def ending(link):
    """All that arrives, and how the connection ends."""
    received = io.BytesIO()
    try:
        while piece := link.recv(65536):
            received.write(piece)
    except ConnectionResetError:
        return received.getvalue(), "reset"
    return received.getvalue(), "closed"


def reset(link):
    link.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    link.close()


def tcp_and_udp():
    def talk(peer):
        wish = peer.recv(1)
        peer.sendall(wish)
        if wish == b"r":
            reset(peer)
        elif wish:
            endings.append(ending(peer))
            peer.sendall(endings[-1][0])

    endings, target, large = [], serve(talk), os.urandom(5 << 20)
    port = front(target, "TCP")
    halved, aborted, aborting = (connect(port) for _ in range(3))
    halved.sendall(b"h" + large)
    halved.shutdown(socket.SHUT_WR)
    aborted.sendall(b"r")
    assert (ending(halved), ending(aborted)) == ((b"h" + large, "closed"), (b"r", "reset"))
    aborting.sendall(b"a")
    aborting.recv(1)
    reset(aborting)
    until(lambda: endings[-1] == (b"", "reset"))

    # More clients than the machine has ports. One of them stays active, and keeps its flow.
    with open("/proc/sys/net/ipv4/ip_local_port_range", "w") as setting:
        setting.write("40000 40600")
    server, steady = socket.socket(type=socket.SOCK_DGRAM), socket.socket(type=socket.SOCK_DGRAM)
    server.bind((HOST, target))
    server.settimeout(30)
    port, sources = front(target, "UDP"), set()
    for number in range(1500):
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.bind((HOST, 10000 + number))
            client.sendto(b"new", (HOST, port))
            assert server.recv(9) == b"new"
        steady.sendto(b"old", (HOST, port))
        sources.add(server.recvfrom(9)[1])
    assert len(sources) == 1


def keepalives():
    port = front(serve(lambda peer: peer.sendall(peer.recv(1))), "TCP")
    kept = connect(port)
    kept.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option in socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL:
        kept.setsockopt(socket.IPPROTO_TCP, option, 25)
    time.sleep(2)
    assert ending(connect(port)) == (b"", "reset")
    kept.sendall(b"a")
    assert ending(kept) == (b"a", "closed")


def pauses():
    """The proxy frees a connection's buffers between requests: at once after the first, and within a second after later ones."""
    port = front(web(lambda request: b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n" + request[0].split()[1][1:]))
    get = b"GET /%d HTTP/1.1\r\nHost: a\r\n\r\n"
    body = get % 9
    sent = get % 1 + get % 2 + b"POST /3 HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%s\r\n" % (len(body), body) + get % 4
    links = [connect(port) for _ in sent]
    for part in (lambda cut: sent[:cut]), (lambda cut: sent[cut:]), (lambda _: get % 5):
        for cut, link in enumerate(links):
            link.sendall(part(cut))
        time.sleep(1.2)
    for cut, link in enumerate(links):
        stream = link.makefile("rb")
        assert b"".join(read(stream)[2] for _ in range(5)) == b"12345", cut


def message_ends():
    received, uploading = [], threading.Event()

    def talk(peer):
        start = peer.recv(9999, socket.MSG_PEEK)
        if b"/early" in start:
            peer.sendall(b"HTTP/1.1 413 Large\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
        elif start.startswith(b"POST"):
            uploading.set()
            received.append(peer.makefile("rb").read())
        else:
            length = dict(read(peer.makefile("rb"))[1]).get(b"Content-Length", b"-")
            rest = b"Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n" if b"/cut" in start else b"Content-Length: 1\r\n" * 2 + b"\r\n" + length
            peer.sendall(b"HTTP/1.1 200 OK\r\nConnection: close\r\n" + rest)

    def curl(port, *options):
        return subprocess.check_output(["curl", "-sS", "--http2-prior-knowledge", *options, f"http://{HOST}:{port}"], text=True)

    listen(balancer(), 80, "HTTP", says("own"))
    port = front(serve(talk))
    assert "content-length: 3" in curl(80, "-I")
    assert curl(port, "-X", "PUT") == "0"
    for to, status in [(80, 200), (port, 413)] * 5:
        client = http.client.HTTPConnection(HOST, to)
        client.request("POST", "/early", bytes(20 << 20))
        assert client.getresponse().status == status
    with contextlib.suppress(ConnectionResetError), connect(port) as link:
        link.sendall(b"GET /cut HTTP/1.0\r\n\r\n")
        raise AssertionError(link.makefile("rb").read())

    data, headers, reset, settings = 0, 1, 3, 4
    link = connect(port)
    link.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(settings, 0, 0) + frame(headers, 4, 1, b"\x83\x86\x84\x01\x01a") + frame(data, 0, 1, b"part"))
    assert uploading.wait(90)
    link.sendall(frame(reset, 0, 1, bytes(4)))
    assert not until(lambda: received)[0].endswith(b"\r\n0\r\n\r\n")


if __name__ == "__main__":
    globals()[sys.argv[1]]()
    print("ok")
