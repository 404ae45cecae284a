"""What the checks of volume backups share. `tests/src/volumes.rs` starts them in the cluster's directory."""

import json
import os
import pathlib
import subprocess
import sys
import time

import boto3

# Other tests use the same engine.
NAME = f"v{os.getpid()}"
VOLUME = f"{NAME}_data"
IDLE = "trap 'exit 0' TERM; while :; do sleep 1 & wait $!; done"
os.environ["PATH"] = f"{os.getcwd()}:{os.environ['PATH']}"
pathlib.Path("quorate").symlink_to(os.environ["QUORATE_BIN"])
ecs = boto3.client("ecs", endpoint_url=os.environ["AWS_ENDPOINT_URL_ECS"].split(",")[0])
killed = set()


def harness(verb, name=""):
    if verb in ("kill", "start"):
        killed.symmetric_difference_update([name])
    print(verb, name, flush=True)
    return sys.stdin.readline().strip()


def sh(script, given="", fails=False):
    ended = subprocess.run(["bash", "-eo", "pipefail", "-c", script], input=given, capture_output=True, text=True, check=False)
    assert bool(ended.returncode) == fails, (script, ended.stdout[-3000:], ended.stderr[-3000:])
    return (ended.stderr if fails else ended.stdout).strip()


def volume(arguments):
    return json.loads(sh(f"quorate volume {arguments} --output json"))


def refused(arguments, text):
    said = sh(f"quorate volume {arguments}", fails=True)
    assert text in said, said


def until(look, pause=0.2, limit=300):
    deadline = time.time() + limit
    while not (seen := look()):
        assert time.time() < deadline, sh("quorate status; quorate volume ls; quorate volume backups")
        time.sleep(pause)
    return seen


def described():
    return volume(f"backups {VOLUME}")["volumes"][0]


def current(name=VOLUME):
    return until(lambda: [one for one in volume("ls")["copies"] if (one["name"], one["status"]) == (name, "CURRENT") and one.get("dockerVolume")])[0]


def directory(name=VOLUME):
    return pathlib.Path(sh(f"docker volume inspect -f '{{{{.Mountpoint}}}}' {current(name)['dockerVolume']}"))


def holder():
    """The harness's name of the agent that has the volume."""
    return sh(f"grep -l {current()['containerInstanceArn'].split('/')[-1]} a?/identity*")[:2]


def containers():
    return sh(f"docker ps -q --filter label=org.quorate.sticky-volumes --filter label=test={NAME}").split()


def container():
    (only,) = until(containers)
    return only


def inside(script):
    return sh(f"docker exec -i {container()} sh -e", script)


def state(of):
    return json.loads(sh(f"docker inspect {of}"))[0]["State"]


def serve(script=IDLE, labels=None, names=(VOLUME,), starts=True, allows_exec=False, **more):
    """Starts a service with the volumes at /data, /data1 and so on."""
    docker = {"scope": "shared", "autoprovision": True, "labels": {"quorate.sticky": "true", **(labels or {})}}
    mounts = [{"sourceVolume": name, "containerPath": f"/data{place or ''}"} for place, name in enumerate(names)]
    main = {"name": "db", "image": "quorate-test/busybox", "memoryReservation": 32, "command": ["sh", "-c", script], "dockerLabels": {"test": NAME}}
    volumes = [{"name": name, "dockerVolumeConfiguration": docker} for name in names]
    ecs.register_task_definition(family="db", containerDefinitions=[{**main, "mountPoints": mounts, **more}], volumes=volumes)
    ecs.create_service(serviceName="db", taskDefinition="db", desiredCount=1, enableExecuteCommand=allows_exec)
    until(lambda: not starts or ecs.describe_services(services=["db"])["services"][0]["runningCount"])


def restic(arguments, before=""):
    return sh(f'eval "$(quorate volume password {VOLUME})"; {before} restic --no-cache {arguments}')


def remove_leftovers():
    """Whether all is gone. The engine may still be creating a container that a killed agent asked for, so one attempt can miss it."""
    listed = f"(docker ps -aq --filter label=test={NAME}; docker ps -aq --filter name=quorate-{NAME}_)"
    volumes = f"docker volume ls -q --filter name={NAME}_"
    subprocess.run(["bash", "-c", f"{listed} | xargs -r docker rm -f; {volumes} | xargs -r docker volume rm"], capture_output=True, check=False)
    return not sh(f"{listed}; {volumes}")


def main(check):
    try:
        harness("done", check() or "ok")
    finally:
        # An agent would start the task again.
        for agent in {"a1", "a2"} - killed:
            harness("kill", agent)
        until(remove_leftovers, limit=60)
