"""Experiments of the Fault Injection Service on real containers. The argument names the check."""

import json
import os
import pathlib
import re
import signal
import sys
import time

from botocore.exceptions import ClientError
from fis_tasks import PORT, Cluster
from machines import (
    HOME,
    OFFICE,
    boto3,
    found,
    main,
    make_first_node_leader,
    office,
    read_log,
    until,
)

BLACKHOLE = "ecs:task-network-blackhole-port"
LOSS = "ecs:task-network-packet-loss"
CPU = "ecs:task-cpu-stress"
DISK = "ecs:task-io-stress"
KILL = "ecs:task-kill-process"
PAUSE = "quorate:task-pause"
ISOLATE = "quorate:task-network-isolate"
PARTITION = "quorate:task-network-partition"
STICKY = [{"name": "data", "dockerVolumeConfiguration": {"scope": "shared", "autoprovision": True, "labels": {"quorate.sticky": "true"}}}]


def within_a_fifth(what, seen, asked):
    print(f"         {what}: {seen:.1f} seen, {asked} expected")
    assert abs(seen - asked) <= asked / 5, what


def is_refused(start):
    try:
        start()
    except ClientError as error:
        return error.response["Error"]["Code"] == "ValidationException"
    return False


def node_pid(port):
    return int(re.search(r"pid=(\d+)", office.sh(f"ss -Hltnp sport = :{port}"))[1])


def brief():
    """One fault of each mechanism."""
    cluster = Cluster()
    target, neighbour = cluster.service("web", "awsvpc", 2)
    with target.suffers(ISOLATE), target.suffers(CPU, percent=10, workers=1):
        assert (target.loss_to(neighbour), neighbour.loss_to(target), target.loss_to(target)) == (100, 100, 0)
        assert target.stress() and not neighbour.stress()
    with target.suffers(PAUSE):
        assert not target.is_ticking() and neighbour.is_ticking()
    assert target.suffers(KILL, None, processName="tail").effect() == 1
    assert not target.process("/bin/tail") and neighbour.process("/bin/tail")
    assert target.is_ticking() and target.loss_to(neighbour) == 0 and not cluster.leftovers([target])


def dropped_packets(target, peer, neighbour):
    def losses():
        assert neighbour.loss_to(peer) == peer.loss_to(neighbour) == 0
        return target.loss_to(peer), peer.loss_to(target)

    assert losses() == (0, 0)
    with target.suffers(BLACKHOLE, port=PORT, protocol="udp", trafficType="egress"):
        with target.suffers(ISOLATE):
            assert losses() == (100, 100)
        assert losses() == (100, 0) and target.loss_to(peer, PORT + 1) == 0
    with target.suffers(BLACKHOLE, port=80, protocol="tcp", trafficType="ingress"):
        assert not peer.connects_to(target) and target.connects_to(peer) and peer.loss_to(target, 80) == 0
    with target.suffers(LOSS, lossPercent=100, flowsPercent=50):
        within_a_fifth("percent of flows", target.loss_to(peer, flows=600, packets=1), 50)
        assert target.loss_to(peer) in (0, 100)
    experiment = target.suffers(LOSS, 8, lossPercent=30, sources=peer.address)
    experiment.reaches("running")
    lost = target.loss_to(peer, packets=2000)
    within_a_fifth("percent of packets", lost, 30)
    assert target.loss_to(neighbour) == neighbour.loss_to(peer) == 0
    within_a_fifth("reported packets", experiment.effect(), round(lost * 20))
    assert losses() == (0, 0)


def network():
    cluster = Cluster()
    (database,) = cluster.service("database", "awsvpc", 1)
    for mode in ("bridge", "awsvpc"):
        target, peer, neighbour = cluster.service(mode, mode, 3)
        dropped_packets(target, peer, neighbour)
        assert not cluster.leftovers([target])
    with target.suffers(PARTITION, service="database"):
        assert target.loss_to(database) == database.loss_to(target) == 100
        assert target.loss_to(peer) == neighbour.loss_to(database) == 0
    connect = f"nsenter -t {target.pid} -n -m /bin/timeout 3 /bin/nc database.default.internal 80"
    cluster.machine.sh(connect)
    for action, parameters in [(PARTITION, {"service": "database"}), (LOSS, {"lossPercent": 100, "sources": "database.default.internal"})]:
        with target.suffers(action, **parameters):
            cluster.machine.sh(connect, fails=True)
            assert target.loss_to(peer) == 0
    assert "cannot be resolved" in target.suffers(LOSS, sources="nothing.invalid").reaches("failed")
    (on_host,) = cluster.service("host", "host", 1)
    assert is_refused(lambda: on_host.suffers(ISOLATE))
    assert is_refused(lambda: cluster.start((ISOLATE, {"resourceTags": {"no": "task"}}, {"duration": "PT1S"})))


def stressed_disk(target):
    experiment = target.suffers(DISK, 6, percent=100, workers=2)
    experiment.reaches("running")
    process, written, size = target.stress(), 0, 0
    try:
        while True:
            written = int(re.search(r"write_bytes: (\d+)", (process / "io").read_text())[1])
            size = max(size, sum(file.stat().st_size for file in (process / "fd").iterdir() if file.stat().st_nlink == 0))
            time.sleep(0.05)
    except OSError:
        within_a_fifth("reported MiB", experiment.effect() >> 20, written >> 20)
    assert 0 < size <= 256 << 20 and target.is_ticking(), size


def processes():
    cluster = Cluster()
    for mode in ("bridge", "awsvpc"):
        target, neighbour = cluster.service(mode, mode, 2)
        idle = target.cpu_percent()
        with target.suffers(CPU, percent=10, workers=2):
            within_a_fifth("percent of a core", target.cpu_percent(6) - idle, 20)
            assert neighbour.cpu_percent(2) < idle + 4
        stressed_disk(target)
        pause = target.suffers(PAUSE, 12)
        pause.reaches("running")
        last_tick = (target.proc / "root/tmp/ticks").stat().st_mtime
        assert "already paused" in target.suffers(PAUSE).reaches("failed") and neighbour.is_ticking()
        until("the task resumes", target.is_ticking)
        within_a_fifth("seconds paused", time.time() - last_tick, 12)
        within_a_fifth("reported milliseconds", pause.effect(), 12_000)
        assert target.suffers(KILL, None, processName="tail", signal="SIGKILL").effect() == 1
        assert not target.process("/bin/tail") and neighbour.process("/bin/tail")
        assert "no process named tail" in target.suffers(KILL, None, processName="tail").reaches("failed")
        stop_during_faults(cluster, target, neighbour)
    (database,) = cluster.service("database", "bridge", 1, STICKY)
    with database.suffers(PAUSE):
        assert "already paused" in office.sh("quorate volume backup data", fails=True)
        assert not database.is_ticking()
    office.sh("quorate volume backup data")
    check = {"command": ["CMD", "true"], "interval": 5, "timeout": 2, "retries": 2}
    (checked,) = cluster.service("checked", "bridge", 1, command=["sleep", "3600"], healthCheck=check)
    assert "ignores SIGTERM" in checked.suffers(KILL, None, processName="sleep").reaches("failed")
    checked.suffers(PAUSE).reaches("running")
    assert checked.description()["healthStatus"] == "HEALTHY"
    until("the health check notices the pause", lambda: checked.description()["healthStatus"] == "UNHEALTHY", 30)


def stop_during_faults(cluster, stressed, paused):
    cgroup = stressed.cgroup()
    experiments = [stressed.suffers(CPU, workers=1), stressed.suffers(DISK), stressed.suffers(ISOLATE), paused.suffers(PAUSE)]
    for experiment in experiments:
        experiment.reaches("running")
    assert stressed.loss_to(paused) == 100
    cluster.start(("ecs:stop-task", {"resourceArns": [stressed.arn, paused.arn]}, {}))[0].reaches("completed")
    until("the tasks stop", lambda: all(it.description()["lastStatus"] == "STOPPED" for it in (stressed, paused)), 20)
    assert all(it.effect() for it in experiments) and not cgroup.exists() and not cluster.leftovers([])


def every_kind(cluster, tasks, peer):
    """Injects one kind of fault into each task. Returns the actions, and a function that tells which faults are in effect."""
    kinds = [
        (BLACKHOLE, {"port": PORT, "protocol": "udp", "trafficType": "ingress"}, peer.loss_to),
        (LOSS, {"lossPercent": 90}, lambda task: task.loss_to(peer)),
        (ISOLATE, {}, lambda task: task.loss_to(peer) or peer.loss_to(task)),
        (PARTITION, {"service": "peer"}, lambda task: task.loss_to(peer) or peer.loss_to(task)),
        (CPU, {"percent": 10, "workers": 1}, lambda task: task.stress()),
        (DISK, {"workers": 1}, lambda task: task.stress()),
        (PAUSE, {}, lambda task: not task.is_ticking()),
    ]
    cluster.wait_for("web")
    actions = cluster.start(*(task.step(action, **parameters) for task, (action, parameters, _) in zip(tasks, kinds, strict=True)))
    for action in actions:
        action.reaches("running")

    def in_effect():
        return [action for task, (action, _, look) in zip(tasks, kinds, strict=True) if look(task)]

    assert len(in_effect()) == len(kinds), in_effect()
    return actions, in_effect


def killed():
    """Every kind of fault ends without the node, without the node and the agent, without the agent's children too, and with a hung agent."""
    cluster = Cluster()
    machine = cluster.machine
    (peer,) = cluster.service("peer", "awsvpc", 1)
    tasks = cluster.service("web", "awsvpc", 7)
    agent = "$(cat /run/agent.pid)"
    children = f"$(pgrep -P {agent} -f 'fault-holder|volume-pause')"
    for victims, lasting, reason in [("", [], "lease expired"), (agent, [], "agent restarted"), (f"{children} {agent}", [PAUSE], "agent restarted")]:
        actions, in_effect = every_kind(cluster, tasks, peer)
        os.kill(node_pid(6570), signal.SIGKILL)
        if victims:
            machine.sh(f"kill -9 {victims}")
        until("the tasks are normal", lambda look=in_effect, lasting=lasting: look() == lasting, 30)
        if victims:
            machine.run_agent(flags=cluster.agent_flags)
        until("nothing is left", lambda look=in_effect: not look() and not cluster.leftovers(tasks))
        office.start("node1", "exec quorate server --config node1/node.toml")
        until("the node", lambda: not office.attempt("quorate cluster ls").returncode)
        assert_failed(actions, reason)
        assert not in_effect()
    actions, in_effect = every_kind(cluster, tasks, peer)
    machine.sh(f"kill -STOP {agent}")
    until("the tasks are normal while the agent hangs", lambda: not in_effect(), 30)


def assert_failed(actions, reason):
    until("the actions end", lambda: all(it.state()["status"] in ("failed", "stopped") for it in actions))
    states = [it.state() for it in actions]
    assert any(reason in it["reason"] for it in states), states


def election():
    """A fault lasts for more than two leases while the leader, which also has the agent's session, dies. The line is metered."""
    cluster = Cluster(nodes=3, agent_flags="--metered")
    target, peer = cluster.service("web", "bridge", 2)
    while re.findall(r"registered.*node\S*?:(\d)571", read_log("worker"))[-1] != "6":
        registrations = read_log("worker").count("registered")
        cluster.machine.stop_agent()
        cluster.machine.run_agent(flags=cluster.agent_flags)
        until("another session", lambda before=registrations: read_log("worker").count("registered") > before)
    make_first_node_leader()
    cluster.fis = boto3.client("fis", endpoint_url=f"https://{OFFICE}:2570")
    experiment = target.suffers(ISOLATE, 45)
    experiment.reaches("running")
    began = time.time()
    os.kill(node_pid(6570), signal.SIGKILL)
    until("the fault ends", lambda: target.loss_to(peer) < 100)
    within_a_fifth("seconds of isolation", time.time() - began, 45)
    assert experiment.effect() > 0


def terraform():
    endpoint = found(f"quorate init --advertise {OFFICE}").meta.endpoint_url
    fis = boto3.client("fis", endpoint_url=endpoint)
    tofu = f"AWS_ENDPOINT_URL={endpoint} $QUORATE_TOFU -chdir=stack"
    office.sh(f"mkdir stack; cp {pathlib.Path(__file__).with_suffix('.tf')} stack; {tofu} init")
    ids = set()
    for percent in ("10", "30"):
        office.sh(f"{tofu} apply -no-color -auto-approve -var percent={percent}; {tofu} plan -no-color -detailed-exitcode -var percent={percent}")
        (listed,) = fis.list_experiment_templates()["experimentTemplates"]
        template = fis.get_experiment_template(id=listed["id"])["experimentTemplate"]
        assert template["actions"]["loss"]["parameters"]["lossPercent"] == percent, template
        ids.add(listed["id"])
    office.sh(f"{tofu} destroy -no-color -auto-approve -var percent=30")
    assert len(ids) == 1 and not fis.list_experiment_templates()["experimentTemplates"]


def chaos_toolkit():
    cluster = Cluster()
    (target,) = cluster.service("web", "bridge", 1)

    def run(kind, function, **arguments):
        provider = {"type": "python", "module": f"chaosaws.fis.{kind}s", "func": function, "arguments": arguments}
        plan = {"title": function, "description": function, "configuration": {"aws_region": "us-east-1"}, "method": [{"type": kind, "name": function, "provider": provider}]}
        (HOME / "plan.json").write_text(json.dumps(plan))
        office.sh(f"AWS_ENDPOINT_URL={cluster.fis.meta.endpoint_url} {pathlib.Path(sys.executable).with_name('chaos')} --no-version-check run plan.json")
        (step,) = json.loads((HOME / "journal.json").read_text())["run"]
        assert step["status"] == "succeeded", step
        return step["output"]["experiment"]

    template = cluster.template([(PAUSE, {"parameters": {"cluster": "default", "service": "web"}}, {"duration": "PT10M"})])
    started = run("action", "start_experiment", experiment_template_id=template)["id"]
    until("the pause", lambda: not target.is_ticking())
    run("action", "stop_experiment", experiment_id=started)
    until("the end", lambda: run("probe", "get_experiment", experiment_id=started)["state"]["status"] == "stopped")
    assert target.is_ticking()


if __name__ == "__main__":
    main({check.__name__: check for check in (brief, network, processes, killed, election, terraform, chaos_toolkit)})
