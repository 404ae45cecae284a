"""A cluster for experiments, and tasks whose state is measured from outside: through sockets in their namespaces, and in /proc."""

import atexit
import ctypes
import json
import pathlib
import re
import socket
import time
from concurrent.futures import ThreadPoolExecutor

from machines import (
    BUSYBOX,
    OFFICE,
    SUBNET,
    Machine,
    boto3,
    create_subnet,
    found,
    office,
    token,
    until,
)

PORT = 7000
NETWORK = {"awsvpcConfiguration": {"subnets": [SUBNET]}}
POLICY = "arn:aws:iam::aws:policy/service-role/AWSFaultInjectionSimulatorECSAccess"
TRUST = {"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": "fis.amazonaws.com"}}
APPLICATION = "trap exit TERM; /bin/tail -f /dev/null & /bin/httpd -p 80; while :; do echo >>/tmp/ticks; sleep 0.2; done"


class Cluster:
    """Nodes at the office, and one machine."""

    def __init__(self, nodes=1, agent_flags=""):
        self.ecs = found(f"quorate init --advertise {OFFICE}")
        create_subnet()
        self.machine = Machine("worker", has_nat=False)
        # With cgroup v1 a frozen process cannot be killed, so the test's namespaces would never end.
        atexit.register(self.machine.attempt, "docker unpause $(docker ps -q -f status=paused)")
        for number in range(2, nodes + 1):
            listeners = f"--api {OFFICE}:{number}570 --peer {OFFICE}:{number}571 --health 127.0.0.1:{number}572"
            office.start(f"node{number}", f"exec quorate join {token('quorate token create --role node')} --data-dir node{number} --blob-reserve-mib 0 {listeners}")
        until("the voters", lambda: office.sh("quorate node ls").lower().count("follower") == nodes - 1)
        self.agent_flags = f"--cpu 65536 {agent_flags}"
        self.machine.run_agent(f"quorate join {token()}", self.agent_flags)
        self.fis = boto3.client("fis", endpoint_url=self.ecs.meta.endpoint_url)
        iam = boto3.client("iam", endpoint_url=self.ecs.meta.endpoint_url)
        self.role = iam.create_role(RoleName="fis", AssumeRolePolicyDocument=json.dumps({"Version": "2012-10-17", "Statement": [TRUST]}))["Role"]["Arn"]
        iam.attach_role_policy(RoleName="fis", PolicyArn=POLICY)
        until("the worker", self.machine.is_connected)

    def service(self, name, mode, count, volumes=(), **settings):
        """Starts a service, and returns its tasks."""
        mounts = [{"sourceVolume": it["name"], "containerPath": "/data"} for it in volumes]
        container = {"name": "main", "image": BUSYBOX, "cpu": 1024, "memory": 16, "command": ["sh", "-c", APPLICATION], "mountPoints": mounts}
        self.ecs.register_task_definition(family=name, networkMode=mode, containerDefinitions=[container | settings], volumes=volumes)
        network = {"networkConfiguration": NETWORK} if mode == "awsvpc" else {}
        single = {"deploymentConfiguration": {"minimumHealthyPercent": 0, "maximumPercent": 100}} if volumes else {}
        self.ecs.create_service(serviceName=name, taskDefinition=name, desiredCount=count, **network, **single)
        self.wait_for(name)
        return [Task(self, arn) for arn in self.ecs.list_tasks(serviceName=name)["taskArns"]]

    def wait_for(self, service):
        def is_steady():
            (deployment,) = self.ecs.describe_services(services=[service])["services"][0]["deployments"]
            return deployment["rolloutState"] == "COMPLETED" and deployment["runningCount"] == deployment["desiredCount"]

        until(f"the service {service}", is_steady)

    def template(self, steps):
        """Creates a template whose actions run at once. Each step is an action, its target and its parameters."""
        actions, targets = {}, {}
        for number, (action, target, parameters) in enumerate(steps):
            values = {name: str(value) for name, value in parameters.items()}
            actions[f"fault{number}"] = {"actionId": f"aws:{action}", "parameters": values, "targets": {"Tasks": f"tasks{number}"}}
            targets[f"tasks{number}"] = {"resourceType": "aws:ecs:task", "selectionMode": "ALL", **target}
        created = self.fis.create_experiment_template(description="test", roleArn=self.role, stopConditions=[{"source": "none"}], actions=actions, targets=targets)
        return created["experimentTemplate"]["id"]

    def start(self, *steps):
        """Starts an experiment, and returns its actions."""
        experiment = self.fis.start_experiment(experimentTemplateId=self.template(steps))["experiment"]["id"]
        return [Action(self, experiment, f"fault{number}", step[0]) for number, step in enumerate(steps)]

    def leftovers(self, tasks):
        """The tables and processes of faults on the machine and in these tasks."""
        inside = "".join(f"nsenter -t {task.pid} -n nft list tables; " for task in tasks)
        return self.machine.sh(f"({inside}nft list tables; ps -eo args) | grep -E 'fault[_]|fault[-]holder|volume[-]pause' || true")


class Action:
    """An action of an experiment. Within `with`, its fault is in effect."""

    def __init__(self, cluster, experiment, name, action):
        self.cluster, self.id, self.name, self.action = cluster, experiment, name, action

    def state(self):
        return self.cluster.fis.get_experiment(id=self.id)["experiment"]["actions"][self.name]["state"]

    def reaches(self, status):
        """Waits for the action's status, and returns its reason."""
        until(f"{self.action} is {status}", lambda: self.state()["status"] in (status, "completed", "failed", "stopped"))
        state = self.state()
        assert state["status"] == status, state
        return state.get("reason")

    def effect(self):
        return int(re.search(r": (\d+)\.", self.reaches("completed"))[1])

    def __enter__(self):
        self.reaches("running")
        return self

    def __exit__(self, error, *_):
        if not error:
            self.cluster.fis.stop_experiment(id=self.id)
            self.reaches("stopped")


class Task:
    def __init__(self, cluster, arn):
        self.cluster, self.arn = cluster, arn
        machine = cluster.machine
        self.container = machine.sh(f"docker ps -q -f label=org.quorate.task-arn={arn} -f label=org.quorate.container-name=main")
        self.pid = machine.sh(f"docker inspect -f '{{{{.State.Pid}}}}' {self.container}")
        self.proc = pathlib.Path("/proc", str(machine.pid), "root", "proc", self.pid)
        eth0 = re.search(r"inet ([\d.]+)", machine.sh(f"nsenter -t {self.pid} -n ip -4 address show eth0"))[1]
        interfaces = self.description()["containers"][0].get("networkInterfaces")
        self.address = interfaces[0]["privateIpv4Address"] if interfaces else eth0

    def step(self, action, seconds=600, **parameters):
        duration = {"duration": f"PT{seconds}S"} if seconds else {}
        return action, {"resourceArns": [self.arn]}, duration | parameters

    def suffers(self, *arguments, **parameters):
        return self.cluster.start(self.step(*arguments, **parameters))[0]

    def socket(self, kind=socket.SOCK_DGRAM):
        def inside():
            with open(self.proc / "ns/net") as namespace:
                assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0
            return socket.socket(type=kind)

        with ThreadPoolExecutor(1) as thread:
            return thread.submit(inside).result()

    def loss_to(self, peer, port=PORT, flows=1, packets=20):
        """The percentage of datagrams that do not arrive. An error in sending fails the test."""
        ip_recverr, so_rcvbufforce = 11, 33
        with peer.socket() as receiver:
            receiver.setsockopt(socket.SOL_SOCKET, so_rcvbufforce, 16 << 20)
            receiver.bind(("", port))
            receiver.settimeout(0.2)
            for _ in range(flows):
                with self.socket() as sender:
                    sender.setsockopt(socket.SOL_IP, ip_recverr, 1)
                    for _ in range(packets):
                        sender.sendto(b"x", (peer.address, port))
            for received in range(flows * packets):
                try:
                    receiver.recv(1)
                except TimeoutError:
                    return 100 - 100 * received / (flows * packets)
        return 0

    def connects_to(self, peer):
        with self.socket(socket.SOCK_STREAM) as client:
            client.settimeout(1)
            try:
                client.connect((peer.address, 80))
            except TimeoutError:
                return False
        return True

    def is_ticking(self):
        ticks = self.proc / "root/tmp/ticks"
        before, deadline = ticks.stat().st_size, time.time() + 2
        while ticks.stat().st_size == before and time.time() < deadline:
            time.sleep(0.02)
        return ticks.stat().st_size > before

    def cgroup(self):
        """The directory that accounts for the container's CPU time, in either version of cgroups."""
        listing = (self.proc / "cgroup").read_text()
        controllers, path = (re.search(r":(\S*cpuacct):(.*)", listing) or re.search(r"0:():(.*)", listing)).groups()
        return pathlib.Path(f"/sys/fs/cgroup/{controllers}{path}")

    def cpu_percent(self, seconds=4):
        def used():
            first_version = self.cgroup() / "cpuacct.usage"
            return int(first_version.read_text()) / 1e9 if first_version.exists() else int((self.cgroup() / "cpu.stat").read_text().split()[1]) / 1e6

        before, began = used(), time.time()
        time.sleep(seconds)
        return 100 * (used() - before) / (time.time() - began)

    def process(self, word):
        """The /proc directory of a process in the container's cgroup that has `word` in its command, or None."""
        for pid in (self.cgroup() / "cgroup.procs").read_text().split():
            try:
                if word in pathlib.Path(f"/proc/{pid}/cmdline").read_text().split("\0"):
                    return pathlib.Path(f"/proc/{pid}")
            except OSError:
                continue
        return None

    def stress(self):
        return self.process("fault-holder")

    def description(self):
        return self.cluster.ecs.describe_tasks(tasks=[self.arn])["tasks"][0]
