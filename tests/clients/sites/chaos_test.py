"""Runs `quorate chaos test` against services in real containers. The argument names the check."""

import json
import shlex
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from xml.etree import ElementTree

from machines import (
    BUSYBOX,
    HOME,
    OFFICE,
    Machine,
    boto3,
    found,
    main,
    office,
    read_log,
    token,
    until,
)

SERVER = "echo ok >/tmp/index.html; httpd -f -p 80 -h /tmp & wait"
FAST = {"HealthCheckIntervalSeconds": 5, "HealthCheckTimeoutSeconds": 4, "UnhealthyThresholdCount": 2, "HealthyThresholdCount": 2}
SLOW = {**FAST, "HealthCheckIntervalSeconds": 30, "UnhealthyThresholdCount": 5}
# A node runs this many experiments at once.
RUNNING_MAX = 5


class Cluster:
    """One node, and machines whose services each have a port on a load balancer."""

    def __init__(self, *names):
        self.ecs = found(f"quorate init --advertise {OFFICE}")
        self.elb = boto3.client("elbv2", endpoint_url=self.ecs.meta.endpoint_url)
        self.machines = [Machine(name, has_nat=False) for name in names]
        self.port = 8000
        for machine in self.machines:
            machine.run_agent(f"quorate join {token()}")
        until("the machines", lambda: all(it.is_connected() for it in self.machines))

    def serve(self, name, count=2, check=FAST, on_sigterm="exit", machine=None):
        self.port += 1
        group = self.elb.create_target_group(Name=name, Protocol="HTTP", Port=80, **check)["TargetGroups"][0]["TargetGroupArn"]
        self.elb.modify_target_group_attributes(TargetGroupArn=group, Attributes=[{"Key": "deregistration_delay.timeout_seconds", "Value": "5"}])
        (balancer,) = self.elb.create_load_balancer(Name=name)["LoadBalancers"]
        self.elb.create_listener(LoadBalancerArn=balancer["LoadBalancerArn"], Protocol="HTTP", Port=self.port, DefaultActions=[{"Type": "forward", "TargetGroupArn": group}])
        command = ["sh", "-c", f"trap '{on_sigterm}' TERM; {SERVER}"]
        container = {"name": "app", "image": BUSYBOX, "memory": 32, "command": command, "stopTimeout": 3, "portMappings": [{"containerPort": 80}]}
        self.ecs.register_task_definition(family=name, containerDefinitions=[container])
        self.ecs.create_service(
            serviceName=name,
            taskDefinition=name,
            desiredCount=count,
            loadBalancers=[{"targetGroupArn": group, "containerName": "app", "containerPort": 80}],
            placementConstraints=[{"type": "memberOf", "expression": f"attribute:name == {machine}"}] if machine else [],
        )

    def fetch_from_client(self, service):
        """The arguments for requests from the namespaces of the project's client. They need far less CPU time than `quorate exec`."""
        machine, pid = next((it, pid) for it in self.machines for pid in it.attempt("pgrep -fx 'sleep 9999'").stdout.split())
        return f"--rate 3 -- {shlex.join(machine.prefix)} nsenter -t {pid} -n -m /bin/wget -qO- http://{service}/"


def compose(services, **more):
    """Deploys the project `shop`, with a further service `client` that can send requests."""
    client = {"image": BUSYBOX, "command": ["sleep", "9999"]}
    (HOME / "compose.yaml").write_text(json.dumps({"name": "shop", "services": {**services, "client": client}, **more}))
    office.sh("quorate up")


def wait_for_plan(arguments):
    """Waits until the service can be tested. Without --yes and a terminal, the command only prints its plan."""
    until(f"the plan for {arguments}", lambda: "add --yes" in office.attempt(f"quorate chaos test {arguments}").stdout)


def start(arguments):
    command = ["quorate", "chaos", "test", "--yes", "--output", "json", *shlex.split(arguments)]
    return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True)


def finish(process, code, causes=()):
    """Checks a test's exit code and causes, and returns its faults by name."""
    report = json.loads(process.communicate(timeout=500)[0])
    print(json.dumps({**report, "timeline": len(report["timeline"])}))
    assert (process.returncode, {it["code"] for it in report["causes"]}) == (code, set(causes)), report["service"]
    return {it["name"]: it for it in report["faults"]}


def verdicts(faults):
    return [it["verdict"] for it in faults.values()]


def experiments():
    return [it["status"] for it in json.loads(office.sh("quorate chaos ls --output json"))["experiments"]]


def quick():
    cluster = Cluster("east")
    cluster.serve("good")
    cluster.serve("single", count=1)
    cluster.serve("unplaced", machine="none")
    wait_for_plan("good")
    wait_for_plan("single")
    for arguments, message in [
        ("missing", "there is no service missing"),
        ("unplaced", "is not healthy: 0 of 2"),
        ("good --path /missing", "already fails: status 404"),
        ("good -- false", "already fails: exit status: 1"),
        ("good --request-timeout 100ms -- sleep 60", "no answer within 100ms"),
        ("good --faults flood", "invalid value"),
        ("good --role missing", "NoSuchEntity"),
        ("good --junit missing/report.xml", "cannot write"),
    ]:
        assert message in (printed := office.sh(f"quorate chaos test --yes {arguments}", fails=True)), printed
    assert not experiments()

    good = start("good --faults stop --request-timeout 10s")
    single = start("single --faults freeze,isolate --failure-limit 5 --junit single.xml")
    assert finish(good, 0)["stop"]["requests"]["sent"] > 0
    assert verdicts(finish(single, 1, ["one-replica"])) == ["failed", "skipped"]
    assert "--failure-limit" in ElementTree.parse(HOME / "single.xml").find("testcase/failure").get("message")
    assert sorted(experiments()) == ["completed", "stopped"]
    assert not cluster.machines[0].sh("docker ps -q --filter status=paused")
    assert not boto3.client("fis", endpoint_url=cluster.ecs.meta.endpoint_url).list_experiment_templates()["experimentTemplates"]


def causes():
    """Each bad service has the name of its cause, and gets all faults."""
    services = {
        "good": {},
        "one-replica": {"count": 1},
        "one-machine": {"machine": "east"},
        "slow-health-check": {"check": SLOW},
        "sigterm-ignored": {"on_sigterm": ""},
    }
    cluster = Cluster("east", "west")
    for name, settings in services.items():
        cluster.serve(name, **settings)
    unchecked = {"image": BUSYBOX, "command": ["sh", "-c", f"trap exit TERM; {SERVER}"], "deploy": {"replicas": 2}}
    compose({"no-health-check": unchecked, "checked": {**unchecked, "healthcheck": {"test": "true", "interval": "2s", "timeout": "3s", "retries": 2}}})
    arguments = {
        "no-health-check": cluster.fetch_from_client("no-health-check"),
        **dict.fromkeys(services, "--rate 5"),
        "checked": f"--faults freeze --max-outage 20s {cluster.fetch_from_client('checked')}",
    }
    for name, more in arguments.items():
        wait_for_plan(f"{name} {more}")

    def run(name):
        process = start(f"{name} --max-recovery 20s {arguments[name]}")
        if name in ("good", "checked"):
            faults = finish(process, 0)
            assert all(it["verdict"] == "passed" and it["effect"] for it in faults.values())
            assert faults["freeze"]["requests"]["failed"] > 0
        else:
            finish(process, 1, [name])

    with ThreadPoolExecutor(RUNNING_MAX) as pool:
        list(pool.map(run, arguments))


def interrupted():
    cluster = Cluster("east")
    cluster.serve("web", check=SLOW)

    def paused():
        return cluster.machines[0].sh("docker ps -q --filter status=paused")

    for code, interrupt in [(130, lambda it: it.send_signal(signal.SIGINT)), (1, lambda _: office.sh("quorate chaos stop"))]:
        wait_for_plan("web")
        process = start("web --faults freeze,degrade --max-recovery 10m --max-outage 10m")
        until("the freeze", paused)
        interrupt(process)
        assert verdicts(finish(process, code)) == ["incomplete", "skipped"]
        assert not paused()
    assert experiments() == ["stopped"] * 2

    # While the file exists, requests fail, and so the test waits between its two faults.
    process = start("web --faults degrade,isolate -- test ! -e broken")
    until("the first fault", lambda: "running" in experiments())
    (HOME / "broken").touch()
    until("the end of the first fault", lambda: "running" not in experiments())
    assert "chaos tests ended: 1" in office.sh("quorate chaos stop")
    assert "chaos stop" in finish(process, 1)["degrade"]["reasons"][-1]
    assert len(experiments()) == 3
    assert office.sh("quorate chaos stop") == "no experiment is running"

    fis = boto3.client("fis", endpoint_url=cluster.ecs.meta.endpoint_url)
    fis.update_safety_lever_state(id="default", state={"status": "engaged", "reason": "an incident"})
    assert "safety lever is engaged" in finish(start("web --faults stop"), 1)["stop"]["reasons"][-1]
    assert "safety lever is engaged" in office.sh("quorate status")


def stateful():
    """Replica 0 passes the route check whenever it runs, and no replica takes over. So only a stop is survived in time."""
    cluster = Cluster("east", "west")
    database = {
        "image": BUSYBOX,
        "command": ["sh", "-c", f"trap exit TERM; echo >/tmp/is-$$QUORATE_REPLICA_INDEX; {SERVER}"],
        "volumes": ["data:/data"],
        "deploy": {"replicas": 2},
        "labels": {"quorate.stateful": "true", "quorate.stateful.route-check": "80/is-0"},
    }
    compose({"db": database}, volumes={"data": {}})
    arguments = "db --max-recovery 20s --rate 1 --failure-limit 100 --request-timeout 4s -- quorate exec client -- timeout 4 wget -qO- http://db/"
    wait_for_plan(arguments)
    assert "give a URL with --url" in office.sh("quorate chaos test db", fails=True)
    faults = finish(start(f"--faults stop,freeze,isolate {arguments}"), 1)
    assert verdicts(faults) == ["passed", "failed", "failed"] and all(it["healthyMs"] for it in faults.values())
    assert not any(it.sh("docker ps -q --filter status=paused") for it in cluster.machines)


def dev():
    """The commands of the README's tour. The process runtime can only stop a task."""
    office.sh("mount -t tmpfs run /run; ip link set lo up")
    office.start("dev", "exec quorate dev --nodes 1 --runtime process --healthy-after 2s --data-dir dev")
    until("the cluster", lambda: "Ctrl-C" in read_log("dev"))
    office.sh("quorate service create web --task-definition quorate-sample --desired-count 2 --wait; quorate service expose web --port 8080")
    wait_for_plan("web")
    assert verdicts(finish(start("web"), 0)) == ["passed"]


if __name__ == "__main__":
    main({it.__name__: it for it in (quick, causes, interrupted, stateful, dev)})
