"""A project on two machines: clients' addresses, host paths, schedules, and images that have run on data."""

import json
import re
import select
import socket
import time

from machines import BUSYBOX, HOME, OFFICE, Machine, found, main, office, token, until

WEB = """mkdir -p /w/cgi-bin; printf '#!/bin/sh\\necho; echo $$REMOTE_ADDR $$HTTP_X_REAL_IP $$HTTP_X_FORWARDED_FOR' >/w/cgi-bin/who
chmod +x /w/cgi-bin/who; exec httpd -f -p 0.0.0.0:80 -h /w"""


def two_machines():
    found(f"quorate init --advertise {OFFICE}")
    machines = [Machine(name, has_nat=False) for name in ("one", "two")]
    for machine in machines:
        machine.run_agent(f"quorate join {token()}")
    until("two agents", lambda: all(machine.is_connected() for machine in machines))
    return machines


def up(services, flags="", fails=False):
    common = {"image": BUSYBOX, "init": True}
    file = {"name": "shop", "services": {name: {**common, "labels": {"role": name}, **own} for name, own in services.items()}, "volumes": {"data": {}}}
    (HOME / "compose.yaml").write_text(json.dumps(file))
    return office.sh(f"quorate up --accept-risks {flags}", fails)


def container(machine, role):
    return machine.sh(f"docker ps -qf label=role={role}")


def addresses():
    machines = two_machines()
    machines[1].sh("mkdir /run/media; touch /run/media/film")
    domains = [{"host": "shop.test", "tls": False, "port": 80}, {"schedule": "0 3 * * 0", "command": ["sh", "-c", "echo $$WORD; exit 3"], "retries": 1}]
    web = {"command": ["sh", "-c", WEB], "ports": ["8080:80", "8053:53/udp"], "volumes": ["/run/media:/media:ro"], "x-quorate": domains}
    up({"web": {**web, "environment": {"WORD": "old"}}})
    assert container(machines[1], "web") and not container(machines[0], "web")

    echo = "import socket\ns = socket.socket(type=socket.SOCK_DGRAM); s.bind(('', 53))\nwhile True: client = s.recvfrom(9)[1]; s.sendto(client[0].encode(), client)"
    (HOME / "echo.py").write_text(echo)
    pid = machines[1].sh(f"docker inspect -f '{{{{.State.Pid}}}}' {container(machines[1], 'web')}")
    machines[1].start("echo", f"exec nsenter -t {pid} -n python3 echo.py")

    def datagram(machine):
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.settimeout(1)
            try:
                client.sendto(b"x", (machine.address, 8053))
                return client.recv(99).decode()
            except OSError:
                return None

    for machine in machines:
        def who(port, flags="", machine=machine):
            return office.attempt(f"curl -fsm 2 {flags} http://{machine.address}:{port}/cgi-bin/who").stdout.split()

        assert until("a connection", lambda: who(8080), 20) == [OFFICE]
        assert until("a datagram", lambda machine=machine: datagram(machine), 20) == OFFICE
        forged = "-H Host:shop.test -H X-Real-IP:10.0.0.1 -H X-Forwarded-For:10.0.0.1"
        assert until("a request", lambda forged=forged: who(80, forged), 20)[1:] == [OFFICE, OFFICE]
        assert machine.sh("curl -fsm 2 http://127.0.0.1:8080/cgi-bin/who")

    with socket.create_connection((machines[0].address, 8080), timeout=10) as held:
        time.sleep(0.5)
        machines[1].stop_agent()
        machines[1].sh("nft flush ruleset")
        held.sendall(b"GET /cgi-bin/who HTTP/1.0\r\n\r\n")
        assert OFFICE.encode() in held.makefile("rb").read()
    machines[1].run_agent()
    until("the agent", machines[1].is_connected)

    up({"web": {**web, "environment": {"WORD": "new"}}})
    office.sh("quorate rollback; quorate schedule run shop-web")
    until("the run's failure", lambda: " FAILED " in office.sh("quorate schedule describe shop-web"))
    until("two attempts of the restored version", lambda: office.sh("quorate logs").count(" old") == 2, 20)
    office.sh("quorate down")
    assert "shop-web" not in office.sh("quorate schedule ls")


def newer_data():
    machines = two_machines()
    for machine in machines:
        machine.sh("docker import --change 'ENV PATH=/bin NEWER=1' image.tar newer")
    script = 'touch /data/rows; [ -z "$$NEWER" ] && exec sleep 999; touch /data/converted; sleep 1; exit 1'
    db = {"command": ["sh", "-c", script], "volumes": ["data:/data"], "restart": "always"}
    up({"db": db})

    def back_up():
        until("a backup", lambda: not office.attempt("quorate volume backup shop_data").returncode)

    back_up()
    assert "may have converted it" in up({"db": {**db, "image": "newer"}}, fails=True)
    until("the failed deployment", lambda: "Deployment failed" in office.attempt("quorate status").stdout, 180)
    time.sleep(5)
    assert not any(container(machine, "db") for machine in machines)
    back_up()
    earlier = re.search(r"add --backup (\w+)", office.sh("quorate volume restore shop_data", fails=True))[1]
    office.sh(f"quorate volume restore shop_data --backup {earlier}; quorate rollback")
    assert office.sh("quorate exec db ls /data") == "rows"


def stalled_upload():
    """A domain lets the application stay silent, but not a client that has begun a request."""
    machine = two_machines()[0]
    server = "nc -ll -p 80 -e sh -c 'read method rest; [ $$method = GET ] || sleep 999; printf \"HTTP/1.0 200 OK\\r\\n\\r\\n\"; sleep 1'"
    up({"web": {"command": ["sh", "-c", server], "x-quorate": {"host": "shop.test", "tls": False, "port": 80}}})
    stalled, complete = (socket.create_connection((machine.address, 80), timeout=90) for _ in range(2))
    head = b"POST / HTTP/1.1\r\nHost: shop.test\r\nContent-Length: 2\r\n\r\n"
    complete.sendall(head + b"ab")
    stalled.sendall(head + b"a")
    assert stalled.recv(99).startswith(b"HTTP/1.1 408")
    assert not select.select([complete], [], [], 10)[0]


def tunnel():
    """A domain redirects to HTTPS, unless a trusted proxy has received the request over HTTPS."""
    machine = two_machines()[0]

    def answer(flags):
        curl = "curl -sm 2 -o /dev/null -w '%{http_code} %{redirect_url}' -H Host:shop.test"
        return office.attempt(f"{curl} {flags} 'http://{machine.address}/cgi-bin/who?a=b'").stdout.strip()

    secure = "-H X-Forwarded-Proto:https"
    up({"web": {"command": ["sh", "-c", WEB], "x-quorate": {"host": "shop.test", "port": 80, "trusted_proxies": ["192.0.2.0/24"]}}})
    until("the redirect of a stranger", lambda: answer(secure) == "301 https://shop.test/cgi-bin/who?a=b", 20)
    up({"web": {"command": ["sh", "-c", WEB], "x-quorate": {"host": "shop.test", "port": 80, "trusted_proxies": [f"{OFFICE}/32"]}}})
    until("the page", lambda: answer(secure) == "200", 20)
    assert answer("-H X-Forwarded-Proto:http -d x") == "308 https://shop.test/cgi-bin/who?a=b"


if __name__ == "__main__":
    main({"addresses": addresses, "newer_data": newer_data, "stalled_upload": stalled_upload, "tunnel": tunnel})
