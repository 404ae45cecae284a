"""Mounts, networks, ports and failures under `quorate up`."""

import json
import os
import socket

from common import IMAGE, QUORATE, get, run, until, write

FILE = """
name: my_site
x-base: &base {image: IMAGE, init: true, command: httpd -f -h /www}
services:
  web:
    <<: *base
    ports: ["8080-8086:80-86"]
    volumes: ["./www:/www:ro", "./www/uploads:/www/uploads", "./run.sh:/run.sh", "./app.db:/app.db"]
    networks: [front]
  hidden:
    <<: *base
    ports: ["127.0.0.1:8090:80"]
    volumes: ["./www/uploads:/www"]
  echo:
    <<: *base
    volumes: ["/usr:/usr:ro", "/lib:/lib:ro", "/lib64:/lib64:ro"]
    command:
      - /usr/bin/python3
      - -c
      - import socket; s = socket.socket(type=2); s.bind(("", 53)); [s.sendto(*s.recvfrom(9)) for _ in range(99)]
    ports: ["127.0.0.1:8080:53/udp"]
  once: {<<: *base, command: echo done, profiles: [setup]}
networks: {front: }
""".replace("IMAGE", IMAGE)


def up(*flags):
    return [f"{one['action']} {one['kind']}" for one in json.loads(run(QUORATE, "up", "--timeout=120", "-o", "json", *flags))["changes"]]


def inside(service, script):
    return run(QUORATE, "exec", f"my-site-{service}", "--", "sh", "-c", script)


write("compose.yaml", FILE)
write("www/index.html", "one")
write("www/uploads/index.html", "seeded", 0o640)
os.chown("www/uploads/index.html", 33, 34)
os.symlink("index.html", "www/link")
write("run.sh", "#!/bin/sh\necho ran", 0o755)
write("app.db", "first ")
with socket.create_server(("", 8080)):
    assert "cannot listen on port 8080" in run(QUORATE, "up", code=98)
until(lambda: get("http://127.0.0.1:8080"), "one")
assert [get(f"http://127.0.0.1:{rest}") for rest in ["8080/link", "8080/uploads/", "8090"]] == ["one", "seeded", "seeded"]
assert socket.socket().connect_ex(("127.0.0.2", 8090)) != 0
udp = socket.socket(type=socket.SOCK_DGRAM)
udp.settimeout(10)
udp.sendto(b"ping", ("127.0.0.1", 8080))
assert udp.recv(9) == b"ping"
assert inside("web", "/run.sh; stat -c %u:%g:%a /www/uploads/*; touch /www/x || echo refused") == "ran\n33:34:640\nrefused"
assert [inside(one, "timeout 3 nc hidden 80 -e true; echo $?") == "0" for one in ["echo", "web"]] == [True, False]
inside("web", "httpd -p 83 -h /www; echo written >/www/uploads/index.html; echo second >>/app.db")
until(lambda: get("http://127.0.0.1:8083"), "one")
assert up() == []

write("www/index.html", "two")
assert up() == ["send files", "update task definition", "update service"]
assert [get("http://127.0.0.1:8080"), get("http://127.0.0.1:8090"), inside("web", "cat /app.db")] == ["two", "written", "first second"]
assert "my-site-once has completed" in run(QUORATE, "up", "--profile=setup")

assert "would get the same resource names" in run(QUORATE, "up", "-p", "my-site", code=2)
assert run(QUORATE, "down", "-p", "my-site") == "Nothing to change."
write("compose.yaml", FILE.replace("./www/uploads:", "./files:"))
assert "would no longer show the data" in run(QUORATE, "up", "--profile=setup", code=2)
write("compose.yaml", FILE.replace("import socket", "print('no config'); exit(3)"))
assert "exited with code 3\n  | no config" in run(QUORATE, "up", "--profile=setup", code=1)
run(QUORATE, "down")
assert run(QUORATE, "down") == "Nothing to change."
assert "compose-files" not in run(QUORATE, "image", "ls")
