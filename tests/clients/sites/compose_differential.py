"""The same files and the same steps, under Docker Compose on one machine and under Quorate on another.

The containers report their starts and stops to this script. The records must agree, apart from the differences that the manual lists.
"""

import gzip
import hashlib
import http.server
import json
import os
import pathlib
import random
import re
import socket
import threading
import time
import urllib.parse
import urllib.request
from unittest.mock import ANY

from machines import HOME, OFFICE, Machine, found, main, office, token, until

MANUAL = (pathlib.Path(__file__).parents[3] / "docs/reference/compose.md").read_text()
LISTED = set(re.findall(r"^\| `([\w-]+)` ", MANUAL.split("## Differences from Docker Compose")[1].split("\n## ")[0], re.MULTILINE))
# The services, the field, Compose's value and Quorate's value that each row of the manual's table excuses.
DIFFERENCES = {
    "host-name": ("web db worker once retry plain checked", [("keeps host name", False, True)]),
    "container-files": ("web db worker once retry plain checked", [("keeps files", True, False)]),
    "start-first": ("web", [("overlaps", False, True)]),
    "default-restart": ("plain", [("starts", 0, 1), ("running", 0, 1)]),
    "force-recreate": ("web db worker once retry plain", [("image", ANY, "forced")]),
    "unhealthy": ("checked", [("starts", 0, 1)]),
}
IMAGE = "localhost:5000/app:latest"
GRACE_S = 300
PROGRAM = f"""
tell() {{ wget -qO- "http://{OFFICE}:9000/?event=$1&role=$ROLE&run=$run&host=$(hostname)&image=$VERSION&edit=$EDIT&files=$files"; }}
run=$(cat /proc/sys/kernel/random/uuid) files=$(ls /started)
touch /started /healthy
trap 'tell stop; exit 0' TERM
tell start
sleep "${{DELAY:-0}}"
mkdir -p /w/cgi-bin
printf '#!/bin/sh\\necho; echo $REMOTE_ADDR' >/w/cgi-bin/who
chmod +x /w/cgi-bin/who
httpd -p 0.0.0.0:80 -h /w
nc -ll -p 81 -e cat &
until [ -s /exit ]; do sleep 0.2; done
code=$(cat /exit)
rm /exit
tell stop
exit "$code"
"""
SERVICES = {
    "web": {"restart": "always", "ports": ["8080:80"]},
    "db": {"restart": "unless-stopped", "ports": ["8081:81"], "volumes": ["data:/data"], "hostname": "database", "stop_grace_period": "3s"},
    "worker": {"restart": "always"},
    "once": {"restart": "no"},
    "retry": {"restart": "on-failure:2"},
    "plain": {},
}
CHECKED = {"checked": {"restart": "always", "healthcheck": {"test": "test -f /healthy", "interval": "2s", "retries": 2}}}
events = []


class Recorder(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        events.append({"machine": self.client_address[0], **dict(urllib.parse.parse_qsl(self.path[2:], keep_blank_values=True))})
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_):
        pass


class Side:
    """A machine with a registry of its own, and the program that runs the projects there."""

    def __init__(self, name, program, up):
        self.machine, self.program, self.up_words = Machine(name, has_nat=False), program, up
        self.variables = {role: {"EDIT": "0"} for role in SERVICES | CHECKED}
        self.marks = dict.fromkeys(self.variables, 0)
        settings = {"version": 0.1, "storage": {"filesystem": {"rootdirectory": f"{HOME}/{name}/registry"}}, "http": {"addr": ":5000"}}
        (HOME / name / "registry.yaml").write_text(json.dumps(settings))
        self.machine.start(f"{name}-registry-docker", f"exec docker-registry serve {name}/registry.yaml")
        self.machine.wait_for_docker()
        until("the registry", lambda: self.machine.page("localhost:5000/v2"))
        self.move_tag("first")

    def move_tag(self, version):
        """Changes only the registry, as someone else's push does."""
        def send(method, url, data=b"", kind="application/octet-stream"):
            return urllib.request.urlopen(urllib.request.Request(url, data, {"Content-Type": kind}, method=method))

        def upload(data, kind):
            digest = "sha256:" + hashlib.sha256(data).hexdigest()
            send("PUT", f"{send('POST', f'{base}/blobs/uploads/').headers['Location']}&digest={digest}", data)
            return {"mediaType": f"application/vnd.docker.{kind}", "digest": digest, "size": len(data)}

        base, files = f"http://{self.machine.address}:5000/v2/app", (HOME / "image.tar").read_bytes()
        config = {"architecture": office.sh("dpkg --print-architecture"), "os": "linux", "config": {"Env": ["PATH=/bin", f"VERSION={version}"]},
                  "rootfs": {"type": "layers", "diff_ids": ["sha256:" + hashlib.sha256(files).hexdigest()]}}
        manifest = {"schemaVersion": 2, "mediaType": "application/vnd.docker.distribution.manifest.v2+json",
                    "config": upload(json.dumps(config).encode(), "container.image.v1+json"),
                    "layers": [upload(gzip.compress(files, mtime=0), "image.rootfs.diff.tar.gzip")]}
        send("PUT", f"{base}/manifests/latest", json.dumps(manifest).encode(), manifest["mediaType"])

    def run(self, words, project="shop"):
        directory = HOME / self.machine.name / project
        directory.mkdir(exist_ok=True)
        services = {role: {"image": IMAGE, "command": ["sh", "-c", PROGRAM.replace("$", "$$")], "labels": {"role": role},
                           "environment": {"ROLE": role, **self.variables[role]}, **own}
                    for role, own in (SERVICES if project == "shop" else CHECKED).items()}
        (directory / "compose.yaml").write_text(json.dumps({"services": services, "volumes": {"data": {}}}))
        self.machine.sh(f"cd {directory}; {self.program} {words}")

    def up(self, words="", project="shop"):
        self.run(f"{self.up_words} {words}", project)

    def edit(self, role, **variables):
        self.variables[role] = {"EDIT": str(int(self.variables[role]["EDIT"]) + 1), **variables}
        self.up()

    def inside(self, role, script):
        self.machine.sh(f"docker exec $(docker ps -qf label=role={role}) sh -c '{script}'")

    def own_events(self, role):
        return [one for one in events if (one["machine"], one["role"]) == (self.machine.address, role)]

    def record(self, role):
        """What has happened to the service since the last mark."""
        own, running = self.own_events(role), set()
        record = {"starts": 0}
        previous = None
        for place, one in enumerate(own):
            if one["event"] == "stop":
                running.discard(one["run"])
                continue
            if place >= self.marks[role]:
                record.update({"starts": record["starts"] + 1, "overlaps": bool(running), "keeps files": bool(one["files"]),
                               "keeps host name": previous and previous["host"] == one["host"]})
            record.update(image=one["image"], edit=one["edit"])
            running.add(one["run"])
            previous = one
        return {**record, "running": len(running)}

    def mark(self, roles):
        self.marks.update((role, len(self.own_events(role))) for role in roles)

    def client_address(self):
        return office.attempt(f"curl -sm 2 http://{self.machine.address}:8080/cgi-bin/who").stdout.strip()


def compare(compose, quorate, roles):
    """Returns the disagreements, and the names of the listed differences that have occurred."""
    wrong, used = [], set()
    for role in roles:
        theirs, ours = compose.record(role), quorate.record(role)
        for field in theirs.keys() & ours.keys():
            if theirs[field] != ours[field]:
                seen = (field, theirs[field], ours[field])
                names = {name for name in LISTED if role in DIFFERENCES[name][0].split() and seen in DIFFERENCES[name][1]}
                used |= names
                wrong += [] if names else [(role, *seen)]
    return wrong, used


def wait_until_quiet(seconds=6):
    count = None
    while count != len(events):
        count = len(events)
        time.sleep(seconds)


def end(role, code):
    return lambda side: side.inside(role, f"echo {code} >/exit")


def fail_three_times(side):
    for starts in range(3):
        until(f"start {starts}", lambda starts=starts: side.record("retry")["starts"] == starts)
        side.inside("retry", "echo 1 >/exit")
        until("its end", lambda starts=starts: len(side.own_events("retry")) > side.marks["retry"] + 2 * starts)


def hold_a_connection(side):
    with socket.create_connection((side.machine.address, 8081), timeout=10) as held:
        held.sendall(b"x")
        assert held.recv(1) == b"x"
        side.edit("db")
        until("the new container", lambda: side.record("db")["starts"] == 1, 30)


def scale(count):
    return lambda side: side.up(f"--scale worker={count} --scale once={count}")


def down_and_up(side):
    side.run("down")
    side.up()


def steps(chance):
    """Each item is a list of steps. A service that has ended is started again, so that both sides go on from the same state."""
    role = chance.choice(list(SERVICES))
    again = ("up", Side.up)
    version = f"v{chance.randrange(10**6)}"
    return [
        [(f"edit {role}", lambda side: side.edit(role))],
        [("edit web", lambda side: side.edit("web")), again],
        [("move the tag", lambda side: side.move_tag(version)), ("edit worker", lambda side: side.edit("worker")), ("pull", lambda side: side.up("--pull always"))],
        [("move the tag", lambda side: side.move_tag(version + "b")), ("restart", lambda side: side.run("restart")), ("down and up", down_and_up)],
        [("crash db", end("db", 1)), ("exit worker", end("worker", 0))],
        [("crash once", end("once", 1)), again, ("exit once", end("once", 0)), again],
        [("crash retry three times", fail_three_times), again, ("exit retry", end("retry", 0)), again],
        [("crash plain", end("plain", 1)), ("edit plain", lambda side: side.edit("plain"))],
        [("start slowly", lambda side: side.edit("db", DELAY="45")), ("edit db", lambda side: side.edit("db"))],
        [("hold a connection", hold_a_connection)],
        [("scale out", scale(3)), ("scale in", scale(1))],
    ]


def agree(sides, roles, name):
    deadline = time.time() + 90
    while True:
        wait_until_quiet()
        wrong, used = compare(*sides, roles)
        if not wrong:
            break
        assert time.time() < deadline, f"after the step '{name}', (service, field, Compose, Quorate): {wrong}"
    for side in sides:
        side.mark(roles)
    print(f"         {name}: {', '.join(sorted(used)) or 'the same'}")
    return used


def differential():
    seed = int(os.environ.get("QUORATE_TEST_SEED") or 1)
    print("seed", seed)
    chance = random.Random(seed)
    found(f"quorate init --advertise {OFFICE}")
    threading.Thread(target=http.server.ThreadingHTTPServer((OFFICE, 9000), Recorder).serve_forever, daemon=True).start()
    sides = [Side("docker", os.environ["QUORATE_COMPOSE"], "up -d"), Side("cluster", "quorate", "up")]
    sides[1].machine.run_agent(f"quorate join {token()}", pulls="default")
    until("the agent", sides[1].machine.is_connected)

    for side in sides:
        side.up(project="idle")
        side.up()
    began, used = time.time(), agree(sides, SERVICES | CHECKED, "the first up")
    for side in sides:
        side.inside("checked", "rm /healthy")
    groups = steps(chance)
    chance.shuffle(groups)
    groups.append([("move the tag", lambda side: side.move_tag("forced")), ("recreate", lambda side: side.up("--force-recreate"))])
    for name, step in (one for group in groups for one in group):
        for side in sides:
            step(side)
        used |= agree(sides, SERVICES, name)
        for side in sides:
            assert until("the published port", side.client_address) == OFFICE
    until("the end of the grace period", lambda: time.time() > began + GRACE_S + 30, GRACE_S + 60)
    used |= agree(sides, CHECKED, "fail a check")
    assert used == LISTED, f"the manual lists differences that did not occur: {LISTED - used}"


if __name__ == "__main__":
    main({"differential": differential})
