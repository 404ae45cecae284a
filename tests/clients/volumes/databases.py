"""Real PostgreSQL and SQLite under write load. The service is that of docs/how-to/postgresql.md, with an image of Debian's packages.

usage: databases.py CHECK
"""

import contextlib
import itertools
import pathlib
import re
import subprocess
import sys
import threading
import time

from cluster import (
    NAME,
    VOLUME,
    containers,
    current,
    described,
    directory,
    harness,
    holder,
    inside,
    main,
    refused,
    sh,
    until,
    volume,
)

ROOT = pathlib.Path(__file__).parents[3]
IMAGE, DATA = f"quorate-test/{NAME}", "/var/lib/postgresql/data"
CLIENTS = ["psql -qtA -v ON_ERROR_STOP=1", f"sqlite3 -bail -cmd '.timeout 60000' {DATA}/lite"]
BUILD = f"""
mkdir -p image/bin image/etc image{DATA}; mkdir -m 1777 -p image/tmp image/var/run/postgresql; chmod 700 image{DATA}; chown 70 image{DATA}
echo postgres:x:70:70::/tmp:/bin/sh >image/etc/passwd; cp /bin/busybox image/bin; chroot image /bin/busybox --install -s /bin
bin=$(echo /usr/lib/postgresql/*/bin)
cp -rL --parents /usr/{{lib,share}}/postgresql /usr/share/zoneinfo/UTC /usr/bin/sqlite3 $(ldd $bin/* /usr/bin/sqlite3 | grep -o ' */lib[^ ]*\\.so[^ ]*' | sort -u) image
start='CMD ["sh", "-c", "[ -e $PGDATA/PG_VERSION ] || initdb --data-checksums; exec postgres -c jit=off -c max_wal_size=128MB"]'
printf '%s\\n' 'FROM scratch' 'ADD root.tar /' "ENV PATH=$bin:/bin:/usr/bin PGDATA={DATA}" 'USER 70' 'STOPSIGNAL SIGINT' 'LABEL test={NAME}' "$start" >Dockerfile
tar cf root.tar -C image .; tar c Dockerfile root.tar | docker build -q -t {IMAGE} -
"""
acknowledged = [set(), set()]


def blocks(path, language, heading=""):
    text = (ROOT / path).read_text()
    text = text.split(f"## {heading}\n")[1].split("\n## ")[0] if heading else text
    return [block.replace("shop", NAME).replace("postgres:17", IMAGE) for block in re.findall(f"```{language}\n(.*?)```", text, re.DOTALL)]


def write(client, rows):
    numbers = itertools.count()
    while True:
        for target in containers():
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
            with contextlib.suppress(OSError), subprocess.Popen(["docker", "exec", "-i", target, "sh", "-c", client], bufsize=0, **pipes) as session:
                for number in numbers:
                    session.stdin.write(f"insert into rows values ({number}, '{'x' * 500}');\nselect {number};\n".encode())
                    if not (line := session.stdout.readline().strip()).isdigit():
                        break
                    rows.add(int(line))
                    time.sleep(0.005)
        time.sleep(0.3)


def written():
    """Waits until both databases have taken more rows, and returns all."""
    counts = [len(rows) for rows in acknowledged]
    until(lambda: all(len(rows) > count + 20 for rows, count in zip(acknowledged, counts, strict=True)))
    return [rows.copy() for rows in acknowledged]


def check(wanted, source=None):
    """Checks the running databases, or those in a Docker volume or a directory."""
    script = "\n".join([
        "pg_amcheck --install-missing --heapallindexed postgres >&2",
        f"{CLIENTS[1]} 'pragma integrity_check'",
        *(f"echo =; echo 'select n from rows;' | {client}" for client in CLIENTS),
    ])
    start = f"rm -f {DATA}/postmaster.pid; pg_ctl -w -t 300 -l /tmp/log -o '-c jit=off' start >&2"
    printed = sh(f"docker run -i --rm --network none -v {source}:{DATA} {IMAGE} sh -e", f"{start}\n{script}") if source else inside(script)
    verdict, *found = printed.split("=")
    assert verdict.strip() == "ok", verdict
    for rows, text in zip(wanted, found, strict=True):
        assert not rows - set(map(int, text.split()))


def remove_volume(name):
    """Retries, because the agent replaces the removed container that protects the volume."""
    until(lambda: name in sh(f"docker ps -aq --filter volume={name} | xargs -r docker rm -f >/dev/null; docker volume rm {name} || true"))


def backups():
    volume(f"configure {VOLUME} keep=3")
    for number in range(20):
        wanted = written()
        assert volume(f"backup {VOLUME}")["pauseMs"] > 0
        volume(f"restore {VOLUME} --as {NAME}_{number}")
        check(wanted, f"{NAME}_{number}")
        remove_volume(f"{NAME}_{number}")


def moves():
    inside("psql -c 'create table filler as select n, repeat(md5(n::text), 60) from generate_series(1, 1000000) n' -c 'vacuum freeze' -c checkpoint")
    assert int(sh(f"du -sm {directory()}").split()[0]) > 2000
    # Each is killed once while the task runs, and once while it is stopped. The last stays down.
    for plan in [("leader", "COPYING"), ("target", "LOADING"), ("source", "BACKING_UP"), ("target", "LOADING")], [("source", "COPYING"), ("leader", "BACKING_UP")], []:
        old, source = current(), holder()
        names = {"source": source, "target": {"a1": "a2", "a2": "a1"}[source]}
        job = volume(f"move {VOLUME} --detach")["id"]
        for role, phase in plan or [("target", "BACKING_UP")]:
            victim = names.get(role) or harness("leader")
            until(lambda phase=phase: described()["job"]["phase"] == phase, 0.02)
            harness("kill", victim)
            if plan:
                harness("start", victim)
        if plan:
            volume(f"job {job}")
            volume(f"delete {VOLUME} --instance {old['containerInstanceArn']} --generation {old['generation']}")
        else:
            refused(f"job {job}", "does not report")
        assert (holder() == source) == (not plan)
        check(written())


def recovery():
    wanted = written()
    sh("".join(blocks("docs/how-to/postgresql.md", "sh")[1:]))
    lost = current()["dockerVolume"]
    harness("kill", holder())
    remove_volume(lost)
    until(lambda: not current()["agentConnected"])
    refused(f"recover {VOLUME}", "will be lost")
    sh("".join(blocks("docs/how-to/runbook.md", "sh", "A database's machine is lost")))
    written()
    check(wanted)
    sh(blocks("docs/how-to/volumes.md", "sh", "Restore without Quorate")[0].replace("restic ", "restic --no-cache "))
    check(wanted, "$PWD/restored/volume")


def run():
    sh(BUILD)
    pathlib.Path("compose.yaml").write_text(blocks("docs/how-to/postgresql.md", "yaml")[0])
    sh(blocks("docs/how-to/postgresql.md", "sh")[0])
    until(lambda: described()["backups"] and not described().get("job"))
    # A debug build on a busy machine can need more than the default to read the busy files. `tests/bench volumes` measures the pause.
    volume(f"configure {VOLUME} pause-limit=600")
    inside(f"{CLIENTS[1]} 'pragma journal_mode=wal'" + "".join(f"; echo 'create table rows (n int primary key, t text);' | {client}" for client in CLIENTS))
    for arguments in zip(CLIENTS, acknowledged, strict=True):
        threading.Thread(target=write, args=arguments, daemon=True).start()
    globals()[sys.argv[1]]()


try:
    main(run)
finally:
    sh(f"docker rmi -f {IMAGE}")
