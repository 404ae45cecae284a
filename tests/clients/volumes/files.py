"""Backups, restores and moves of plain files.

usage: files.py CHECK
"""

import contextlib
import json
import os
import pathlib
import signal
import subprocess
import sys
import time

from cluster import (
    IDLE,
    NAME,
    VOLUME,
    container,
    current,
    described,
    directory,
    harness,
    holder,
    inside,
    main,
    refused,
    restic,
    serve,
    sh,
    state,
    until,
    volume,
)


def summary(path):
    return sh(f"cd {path}; find . -printf '%p %M %n %U:%G %T@ %l\\n' | sort; find . -type f | sort | xargs sha256sum"), os.getxattr(f"{path}/file", "user.a")


def round_trip():
    serve(labels={"quorate.backup.keep": "2"}, names=[VOLUME, f"{NAME}_log"], healthCheck={"command": ["CMD", "true"], "interval": 5})
    inside("cd /data; head -c 3000000 /dev/urandom >file; ln file same; ln -s /etc out; mkdir d; chown 70:71 . file; chmod 2750 d; echo kept >/data1/log")
    os.setxattr(directory() / "file", "user.a", b"\xff")
    first, wanted = container(), summary(directory())
    assert "No backup" in sh("quorate status")
    until(lambda: state(first)["Health"]["Status"] == "healthy")
    volume(f"configure {VOLUME} schedule=daily")
    until(lambda: described()["backups"] and not described().get("job"))
    old = volume(f"backup {VOLUME}")
    assert old["pauseMs"] > 0
    inside("echo later >/data/new")
    volume(f"configure {VOLUME} 'before=echo dump >/data/dump' 'after=rm /data/dump'")
    new = volume(f"backup {VOLUME}")
    assert [(one["id"], one["addedBytes"] < 9999) for one in described()["backups"]] == [(new["id"], True), (old["id"], True)]
    assert "No backup" not in sh("quorate status")
    volume(f"verify {VOLUME}")
    volume(f"restore {VOLUME} --as {NAME}_copy")
    assert set(os.listdir(directory(f"{NAME}_copy"))) - set(os.listdir(directory())) == {"dump"}

    volume(f"export {VOLUME} exported")
    restic("-r exported check --read-data")
    restic(f"-r exported restore --tag {old['id']} latest --target by-restic")
    assert (summary("by-restic/volume"), len(os.listdir("exported/snapshots"))) == (wanted, 2)
    assert container() == first, "a pause has made it unhealthy"

    volume(f"configure {VOLUME} keep=3")
    os.mkdir("far")
    sh("quorate backup offsite $PWD/far")
    assert "The newest complete off-site backup is" in sh("quorate status")
    key = "--key-file secret.key"
    blobs = json.loads(sh(f"quorate backup restore far {key} --drill --data-dir drill --output json"))["blobs"]
    assert (blobs["copiedBytes"] > 3000000, blobs["missingVolumeBackups"]) == (True, [])
    assert sh(f'eval "$(quorate volume password {VOLUME} --from far {key})"; restic --no-cache dump latest /volume/new') == "later"

    replaced = directory()
    volume(f"restore {VOLUME} --backup {old['id']}")
    assert (summary(directory()), (replaced / "new").exists()) == (wanted, True)
    source = holder()
    sh(f"quorate instance drain --move-volumes {current()['containerInstanceArn']}")
    assert (holder() != source, summary(directory()), inside("cat /data1/log")) == (True, wanted, "kept")
    refused(f"move {VOLUME}", "DRAINING")
    refused(f"recover {VOLUME} --yes", "still reports")


def failures():
    # A task starts only while this image exists.
    sh(f"docker tag quorate-test/busybox localhost:1/{NAME}")
    serve(f"while :; do touch /data/large; sleep 0.2; done & {IDLE}", image=f"localhost:1/{NAME}")
    inside("head -c 3000000 /dev/urandom >/data/file")
    first, copy = container(), directory()
    refused(f"destination set share {os.getcwd()}/share", "cannot write")
    os.mkdir("share")
    volume(f"destination set share {os.getcwd()}/share")
    os.rmdir("share")
    volume(f"configure {VOLUME} destination=share")
    refused(f"backup {VOLUME}", "mount the same directory")
    assert "Backup failed" in sh("quorate status")
    os.mkdir("share")
    backup = volume(f"backup {VOLUME}")["id"]
    restic("check")
    pack = max(pathlib.Path("share").glob("*/*/data/*/*"), key=lambda path: path.stat().st_size)
    pack.write_bytes(bytes(99) + pack.read_bytes()[99:])
    refused(f"restore {VOLUME}", backup)
    refused(f"verify {VOLUME}", pack.name)
    assert (described()["status"], pack.exists()) == ("Backup unreadable", False)
    assert volume(f"restore {VOLUME} --as {NAME}_rest --skip-damaged")["skippedPaths"] == [f"{NAME}_rest:/file"]
    refused(f"restore {VOLUME}", "missing")
    volume(f"backup {VOLUME}")
    assert (described()["status"], os.listdir(pack.parents[2] / "damaged")) == ("Backed up", [f"data-{pack.name}"])
    restic("check --read-data")
    volume(f"verify {VOLUME} --backup {backup}")

    # The target's copy is made beforehand, on a small disk.
    target = {"a1": "a2", "a2": "a1"}[holder()]
    sh(f"kill -STOP {harness('pid', target)}")
    job = volume(f"move {VOLUME} --detach")["id"]
    labels = f"--label org.quorate.volume={VOLUME} --label org.quorate.generation=4 --label org.quorate.volume-job={job}"
    small = sh(f"docker volume inspect -f '{{{{.Mountpoint}}}}' $(docker volume create {labels} {VOLUME}.gen4)")
    sh(f"mount -t tmpfs -o size=2m none {small}; kill -CONT {harness('pid', target)}")
    try:
        refused(f"job {job}", "MiB free")
    finally:
        sh(f"umount {small} || true")

    volume(f"configure {VOLUME} pause-limit=1")
    # A fast machine reads 1 GiB within the limit.
    for gibibytes in (1, 4, 16):
        inside(f"truncate -s {gibibytes}G /data/large")
        ended = subprocess.run(["quorate", "volume", "backup", VOLUME], capture_output=True, text=True, check=False)
        if ended.returncode:
            break
    assert ended.returncode and "pause limit" in ended.stderr, ended
    volume(f"configure {VOLUME} pause-limit=600")
    agent = holder()
    pid, job = int(harness("pid", agent)), volume(f"backup {VOLUME} --detach")["id"]
    # The large file is read before the pause, at about 20 MiB a second on a slow, busy machine.
    until(lambda: state(first)["Paused"], pause=0.05, limit=750)
    # On a fast machine, the backup would otherwise end before restic has looked at the locks.
    os.kill(pid, signal.SIGSTOP)
    pruned = restic("prune 2>&1 || true")
    assert "a Quorate agent" in pruned, pruned
    harness("kill", agent)
    until(lambda: not state(first)["Paused"])
    inside("rm /data/large")
    harness("start", agent)
    volume(f"job {job}")
    assert (container(), directory()) == (first, copy)

    volume(f"configure {VOLUME} consistency=stop")
    volume(f"backup {VOLUME}")
    assert container() != first
    running = container()
    sh(f"docker rmi localhost:1/{NAME}")
    refused(f"move {VOLUME}", "cannot pull the service's image")
    assert container() == running

    # The image disappears after the target has pulled it.
    source = harness("pid", holder())
    sh(f"docker tag quorate-test/busybox localhost:1/{NAME}; kill -STOP {source}")
    job = volume(f"move {VOLUME} --detach")["id"]
    until(lambda: described()["job"]["phase"] != "PENDING")
    sh(f"docker rmi localhost:1/{NAME}; kill -CONT {source}")
    refused(f"job {job}", "do not start")
    assert directory() == copy


def lost_blobs():
    serve()
    inside("head -c 3000000 /dev/urandom >/data/file")
    old = volume(f"backup {VOLUME}")["id"]
    sh("quorate backup save cluster.backup --blobs saved")
    restore = "quorate backup restore cluster.backup --output json --data-dir"
    assert json.loads(sh(f"{restore} whole --blobs saved"))["blobs"]["missingVolumeBackups"] == []
    assert json.loads(sh(f"{restore} bare"))["blobs"]["missingVolumeBackups"] == [f"default/{VOLUME}"]

    def while_nodes_are_down(script):
        for node in ("n1", "n2", "n3"):
            harness("kill", node)
        sh(script)
        for node in ("n1", "n2", "n3"):
            harness("start", node)
        harness("leader")
        until(lambda: sh("quorate instance ls | grep -c 'ACTIVE *yes' || true") == "2")

    def lose_blobs():
        while_nodes_are_down("find n?/blobs -type f -delete")
        # Nodes report one blob at a time. An export has another error while a listed file cannot be read.
        until(lambda: "lacks the backups" in sh(f"quorate volume export {VOLUME} $(mktemp -up .) 2>&1 || true"))

    lose_blobs()
    until(lambda: described()["status"] == "Backup missing")
    assert "Backup missing" in sh("quorate status")
    assert VOLUME in sh("quorate backup save later.backup --blobs later", fails=True)

    inside("mv /data/file /data/renamed; echo later >/data/new")
    volume(f"backup {VOLUME}")
    assert [one["missing"] for one in described()["backups"]] == [False, True]
    refused(f"export {VOLUME} partial", f"lacks the backups {old},")
    refused(f"restore {VOLUME} --backup {old}", "is missing; choose another")
    volume(f"verify {VOLUME}")

    while_nodes_are_down("cp -r saved/. n1/blobs")
    until(lambda: sh(f"if quorate volume verify {VOLUME} --backup {old} >&2; then echo done; fi"))
    volume(f"backup {VOLUME}")
    assert described()["status"] == "Backed up"
    volume(f"restore {VOLUME} --backup {old} --as {NAME}_copy")
    assert (directory(f"{NAME}_copy") / "file").read_bytes() == (directory() / "renamed").read_bytes()
    volume(f"export {VOLUME} exported")
    restic("-r exported check --read-data")

    lose_blobs()
    until(lambda: all(one["missing"] for one in described()["backups"]))
    for one in described()["backups"]:
        volume(f"forget {VOLUME} --backup {one['id']}")
    volume(f"backup {VOLUME}")
    volume(f"verify {VOLUME}")
    until(lambda: "warning" not in sh("rm -f last.backup; quorate backup save last.backup --blobs last 2>&1"), 2)


def image_volume():
    sh(f"printf 'FROM quorate-test/busybox\\nVOLUME /data/inner\\n' | docker build -q -t quorate-test/{NAME} -")
    try:
        serve(image=f"quorate-test/{NAME}", starts=False)
        until(lambda: "VOLUME /data/inner" in sh("quorate status"))
    finally:
        sh(f"docker rmi -f quorate-test/{NAME}")


def commands_during_pauses():
    # The small CPU limit makes each command slow to start, so that pauses often meet a start.
    serve(allows_exec=True, healthCheck={"command": ["CMD", "true"], "interval": 5})
    first = container()
    sh(f"docker update --cpus 0.05 {first}")
    until(lambda: state(first)["Health"]["Status"] == "healthy")
    loop = "until [ -e stop ]; do timeout 60 {} echo {} </dev/null; done >>commands 2>&1"
    loops = f"{loop.format('quorate exec db --', 'quorate')} & {loop.format(f'docker exec {first}', 'docker')}; wait"
    with subprocess.Popen(["bash", "-c", loops]):
        try:
            until(lambda: os.path.exists("commands") and "quorate" in sh("cat commands").splitlines(), limit=60)
            for _ in range(20):
                backup = json.loads(sh(f"timeout 120 quorate volume backup {VOLUME} --output json"))
                assert backup["pauseMs"] > 0
        finally:
            pathlib.Path("stop").touch()
    lines = sh("cat commands").splitlines()
    assert min(lines.count("quorate"), lines.count("docker")) >= 20, lines
    assert (container(), state(first)["Paused"]) == (first, False)


def frozen_during_pauses():
    @contextlib.contextmanager
    def paused():
        command = ["quorate", "volume-pause", "", "120", first]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            assert process.stdout.readline() == "paused\n"
            assert sh(f"timeout 20 docker inspect -f '{{{{.State.Paused}}}}' {first}") == "true"
            before = written.stat().st_size
            yield before
        assert process.returncode == 0
        assert not state(first)["Paused"]
        until(lambda: written.stat().st_size > before, limit=20)

    serve("trap 'exit 0' TERM; while :; do echo >>/data/file; usleep 100000; done")
    first, written = sh(f"docker inspect -f '{{{{.Id}}}}' {container()}"), directory() / "file"
    sh(f"docker update --cpus 0.05 {first}")
    with subprocess.Popen(["bash", "-c", f"until [ -e stop ]; do timeout 60 docker exec {first} true; done </dev/null &>/dev/null"]):
        try:
            for _ in range(15):
                with paused() as size:
                    time.sleep(0.5)
                    assert written.stat().st_size == size
        finally:
            pathlib.Path("stop").touch()

    # A process that is killed while it has the cgroup thawed leaves this state.
    with paused() as size:
        groups = dict(line.split(":", 2)[1:] for line in sh(f"cat /proc/{state(first)['Pid']}/cgroup").splitlines())
        if first in groups.get("freezer", ""):
            sh(f"echo THAWED >/sys/fs/cgroup/freezer{groups['freezer']}/freezer.state")
        else:
            sh(f"echo 0 >/sys/fs/cgroup{groups['']}/cgroup.freeze")
        until(lambda: written.stat().st_size > size, limit=20)


def resumed_by_hand():
    def is_read_while_paused():
        return state(first)["Paused"] and sh(f"ls -l /proc/{agent}/fd 2>&1 || true").count("/large")

    serve("trap 'exit 0' TERM; truncate -s 128M /data/large; while :; do echo >>/data/large; usleep 10000; done", allows_exec=True)
    first, agent = container(), int(harness("pid", holder()))
    volume(f"configure {VOLUME} pause-limit=600")
    # On a fast machine, the pause can end before it is seen.
    for _ in range(10):
        with subprocess.Popen(["quorate", "volume", "backup", VOLUME], stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as backup:
            until(lambda: backup.poll() is not None or is_read_while_paused(), pause=0.01)
            os.kill(agent, signal.SIGSTOP)
            is_interrupted = is_read_while_paused()
            if is_interrupted:
                sh(f"docker unpause {first}; docker pause {first}")
            os.kill(agent, signal.SIGCONT)
            said = backup.communicate()[1]
        if is_interrupted:
            break
        inside("truncate -s $(($(stat -c %s /data/large) * 2)) /data/large")
    assert backup.returncode and "ran while its volume was being read" in said, said
    assert (container(), state(first)["Paused"]) == (first, False)

    sh(f"docker pause {first}")
    assert "try again in a moment" in sh("quorate exec db -- true", fails=True)
    sh(f"docker unpause {first}")


def off_site_changes():
    def back_up(arguments, folder):
        inside(f"echo {time.time()} >/data/file")
        sh(f"quorate backup offsite {arguments}")
        variables = f'eval "$(quorate volume password {VOLUME} --from {folder} --key-file secret.key)"'
        assert sh(f"{variables}; restic --no-cache dump latest /volume/file") == inside("cat /data/file")

    serve()
    sh("mkdir first second")
    back_up("$PWD/first", "first")
    volume(f"configure {VOLUME} destination=off-site")
    back_up("--now", "first")
    back_up("$PWD/second", "second")
    sh("rm -r second/*")
    volume("backups")
    assert "No off-site backup is complete" in sh("quorate status")
    back_up("--now", "second")


def bucket():
    serve()
    inside("head -c 5000000 /dev/urandom >/data/file")
    os.makedirs("minio/backups")
    settings = {"MINIO_ROOT_USER": "nodes", "MINIO_ROOT_PASSWORD": "bucket-secret", "MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "HOME": os.getcwd()}
    command = [f"{os.environ['QUORATE_IMAGE_TOOLS']}/minio", "server", "--quiet", "--address", "127.0.0.1:9000", "minio"]
    with subprocess.Popen(command, env=settings, stdout=sys.stderr) as minio:
        try:
            command = "quorate volume destination set far http://127.0.0.1:9000/backups/a --access-key nodes"
            until(lambda: "403" in sh(command, "wrong\n", fails=True))
            sh(command, "bucket-secret \r\n")
            volume(f"configure {VOLUME} destination=far keep=1")
            wanted = inside("sha256sum </data/file")
            volume(f"backup {VOLUME}")
            backup = volume(f"move {VOLUME}")["id"]
            assert restic("dump latest /volume/file | sha256sum", "AWS_ACCESS_KEY_ID=nodes AWS_SECRET_ACCESS_KEY=bucket-secret") == wanted
            assert inside("sha256sum </data/file") == wanted
            refused("destination rm far", VOLUME)
            volume(f"forget {VOLUME} --backup {backup}")
            logged = sh("cat $(find n? -name audit.log)")
            assert ("PutBackupDestination" in logged, "bucket-secret" in logged) == (True, False)
            assert int(sh("du -sk minio/backups").split()[0]) < 500
        finally:
            minio.kill()


main(globals()[sys.argv[1]])
