"""Checks what a cluster with default settings keeps closed. The argument names the check."""

import json
import os
import pathlib
import sys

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

SERVER = "echo ok >/tmp/index.html; exec httpd -f -p 80 -h /tmp"
EVERYTHING = {"IpProtocol": "-1", "IpRanges": [{"CidrIp": "0.0.0.0/0"}]}


def site(*names):
    ecs = found(f"quorate init --advertise {OFFICE}")
    machines = [Machine(name, has_nat=False) for name in names]
    for machine in machines:
        machine.run_agent(f"quorate join {token()}")
    until("the task network", lambda: all('"quorate.task-network"' in json.dumps(machine.instance()) for machine in machines))
    return ecs, machines


def serve_outside():
    """Starts a web server at a public address, and returns that address."""
    outside = "203.0.113.200"
    office.sh(f"ip address add {outside}/24 dev internet; mkdir outside; echo ok >outside/index.html")
    office.start("outside", f"exec busybox httpd -f -p {outside}:80 -h outside")
    return outside


def define(ecs, family, mode):
    container = {"name": "app", "image": BUSYBOX, "memory": 32, "stopTimeout": 1, "command": ["sh", "-c", SERVER], "portMappings": [{"containerPort": 80}]}
    ecs.register_task_definition(family=family, networkMode=mode, containerDefinitions=[container])


class Task:
    """A running web server, from which requests can also be sent."""

    def __init__(self, ecs, machine, family, **request):
        (task,) = ecs.start_task(taskDefinition=family, containerInstances=[machine.instance_id()], **request)["tasks"]
        self.machine, self.id = machine, task["taskArn"].split("/")[-1]
        until("a task", lambda: ecs.describe_tasks(tasks=[self.id])["tasks"][0]["lastStatus"] == "RUNNING")
        (self.container,) = ecs.describe_tasks(tasks=[self.id])["tasks"][0]["containers"]

    @property
    def address(self):
        return self.container["networkInterfaces"][0]["privateIpv4Address"]

    def reaches(self, address):
        return not self.machine.attempt(f"docker exec {self.container['runtimeId']} timeout 2 wget -qO- http://{address}/").returncode


def boundaries():
    ecs, (one, two) = site("one", "two")
    ec2 = boto3.client("ec2", endpoint_url=ecs.meta.endpoint_url)
    define(ecs, "web", "awsvpc")
    refusal = office.sh("quorate service create web --task-definition web --desired-count 1 --subnet subnet-a1", fails=True)
    assert "quorate network create subnet-a1" in refusal, refusal
    for name, number in [("a", 1), ("b", 2)]:
        office.sh(f"quorate network create vpc-{name} --cidr 10.{number}.0.0/16; quorate network create subnet-{name}1 subnet-{name}2 sg-{name} --vpc vpc-{name}")
        ec2.authorize_security_group_ingress(GroupId=f"sg-{name}", IpPermissions=[EVERYTHING])
    assert "subnet-a1 exists already" in office.sh("quorate network create vpc-a subnet-a1 sg-a")
    office.sh("quorate network create subnet-a1 --vpc vpc-b", fails=True)

    def start(machine, subnet):
        return Task(ecs, machine, "web", networkConfiguration={"awsvpcConfiguration": {"subnets": [f"subnet-{subnet}"], "securityGroups": [f"sg-{subnet[0]}"]}})

    server, friend, near, far = start(one, "a1"), start(two, "a2"), start(one, "b1"), start(two, "b1")
    until("a task reaches its own VPC", lambda: friend.reaches(server.address) and near.reaches(far.address))
    assert not near.reaches(server.address) and not far.reaches(server.address)
    assert not server.container["networkBindings"]
    office.sh(f"ip route add {server.address} via {one.address}")
    assert not office.page(server.address)

    peering = ec2.create_vpc_peering_connection(VpcId="vpc-b", PeerVpcId="vpc-a")["VpcPeeringConnection"]["VpcPeeringConnectionId"]
    ec2.accept_vpc_peering_connection(VpcPeeringConnectionId=peering)
    until("a peering connects", lambda: near.reaches(server.address) and far.reaches(server.address))
    (acl,) = ec2.describe_network_acls(Filters=[{"Name": "vpc-id", "Values": ["vpc-a"]}])["NetworkAcls"]
    denied = {"RuleNumber": 1, "Protocol": "6", "PortRange": {"From": 80, "To": 80}, "RuleAction": "deny", "Egress": False, "CidrBlock": "10.2.0.0/16"}
    ec2.create_network_acl_entry(NetworkAclId=acl["NetworkAclId"], **denied)
    until("an ACL denies", lambda: not near.reaches(server.address) and not far.reaches(server.address))
    assert friend.reaches(server.address) and server.reaches(far.address)

    outside = serve_outside()
    until("the outside", lambda: friend.reaches(outside))
    table = ec2.create_route_table(VpcId="vpc-a")["RouteTable"]["RouteTableId"]
    ec2.associate_route_table(RouteTableId=table, SubnetId="subnet-a2")
    until("a table without routes isolates", lambda: not friend.reaches(outside))
    assert friend.reaches(server.address) and server.reaches(outside)
    gateway = ec2.create_internet_gateway()["InternetGateway"]["InternetGatewayId"]
    ec2.attach_internet_gateway(InternetGatewayId=gateway, VpcId="vpc-a")
    ec2.create_route(RouteTableId=table, DestinationCidrBlock=f"{outside}/32", GatewayId=gateway)
    until("a route leads out", lambda: friend.reaches(outside))

    define(ecs, "bridged", "bridge")
    office.sh("quorate service create bridged --task-definition bridged --desired-count 1 --constraint 'memberOf:attribute:name == one' --wait")
    office.sh("quorate service expose bridged --detach")
    until("the balancers", lambda: office.page(one.address) == office.page(two.address) == "ok")

    def target():
        (task,) = ecs.describe_tasks(tasks=ecs.list_tasks(serviceName="bridged")["taskArns"][-1:])["tasks"]
        return f"{one.address}:{task['containers'][0]['networkBindings'][0]['hostPort']}"

    until("one target", lambda: len(ecs.list_tasks(serviceName="bridged")["taskArns"]) == 1)
    assert two.page(target()) == "ok" and not office.page(target())
    office.sh(f"quorate network configure --outside-proxy {OFFICE}/32")
    until("an outside proxy is admitted", lambda: office.page(target()))

    # A stopped agent cannot restore its rules, which makes the moment after a reload last.
    one.sh("kill -9 $(cat /run/agent.pid); sleep 1; nft flush ruleset")
    assert not near.reaches(server.address) and not office.page(server.address)
    one.run_agent("quorate agent")
    until("the rules return", lambda: near.reaches(far.address))
    assert not near.reaches(server.address)


def private():
    ecs, (one,) = site("one")
    service = {
        "image": BUSYBOX,
        "command": ["sh", "-c", "echo ${PASSWORD} >/data/argument; while :; do sleep 1; done"],
        "environment": {"URL": "db://me:${PASSWORD}@db"},
        "env_file": "many.env",
        "labels": {"backup.password": "${PASSWORD}"},
        "secrets": ["store"],
        "volumes": ["data:/data"],
        "stop_signal": "SIGKILL",
    }
    (HOME / "compose.yaml").write_text(json.dumps({"name": "shop", "services": {"db": service}, "volumes": {"data": {}}, "secrets": {"store": {"file": "store"}}}))
    (HOME / ".env").write_text("PASSWORD=hunter2\n")
    (HOME / "many.env").write_text("".join(f"KEY_{n}=value-{n}\n" for n in range(600)))
    (HOME / "store").write_bytes(b"\xfe\xed\x00")
    office.sh("quorate up")
    seen = office.sh("quorate exec db -- sh -c 'cat /data/argument; echo $URL $KEY_599; od -An -tx1 /run/secrets/store'")
    assert seen.split() == ["hunter2", "db://me:hunter2@db", "value-599", "fe", "ed", "00"], seen
    assert office.sh("quorate run -e URL=other -e KEY_1=other db sh -c 'echo $URL $KEY_1' </dev/null 2>/dev/null").split()[-2:] == ["other", "other"]
    assert "hunter2" not in json.dumps(ecs.describe_task_definition(taskDefinition="shop-db"), default=str)
    assert one.sh("docker ps -q --filter label=backup.password=hunter2")
    office.sh("quorate backup save saved")
    assert b"shop-db" not in (HOME / "saved").read_bytes()
    office.sh("quorate backup inspect saved --key-file node1/secret.key")

    office.sh("quorate key create guest", fails=True)
    key = json.loads(office.sh("quorate key create guest --admin --output json 2>/dev/null"))["accessKey"]
    as_guest = f"AWS_ACCESS_KEY_ID={key['accessKeyId']} AWS_SECRET_ACCESS_KEY={key['secretAccessKey']}"
    shell = office.start("shell", f"{as_guest} exec quorate exec db -- sh -c 'echo opened; sleep 600'")
    forward = office.start("forward", f"{as_guest} exec quorate port-forward shop-db 8123:80")
    until("the sessions", lambda: "opened" in read_log("shell") and "forwarding" in read_log("forward"))
    office.sh(f"quorate key disable {key['accessKeyId']}")
    assert shell.wait(10) != 0
    assert not office.page("127.0.0.1:8123") and forward.wait(10) == 6
    until("the default backup", lambda: json.loads(office.sh("quorate volume backups shop_data --output json 2>/dev/null"))["volumes"][0]["backups"], seconds=200)

    leave = f"quorate leave --yes --data-dir {HOME}/one/agent"
    assert "--delete-volumes" in one.sh(leave, fails=True)
    assert "shop_data" in one.sh(f"{leave} --delete-volumes", fails=True)
    assert one.is_connected()
    print(one.sh(f"{leave} --delete-volumes --force"))
    assert not (HOME / "one/agent").exists()
    assert one.sh("docker ps -aq; docker volume ls -q; nft list tables | grep quorate || true") == ""
    assert "only node" in office.sh("quorate leave --yes --erase-only --data-dir node1", fails=True)
    office.sh("pkill -f -- '--data-dir [n]ode1'")
    office.sh("quorate leave --yes --erase-only --force --data-dir node1")
    assert not (HOME / "node1").exists(), os.listdir(HOME / "node1")


def images():
    ecs = found(f"quorate init --advertise {OFFICE}")
    machine = Machine("one", has_nat=False)
    machine.wait_for_docker()
    machine.start("relay", f"exec {sys.executable} {pathlib.Path(__file__).with_name('docker_29.py')} /run/29.sock")
    until("the relay", lambda: '"Pull"' in machine.attempt(f"curl -s --unix-socket /run/29.sock http://docker/images/{BUSYBOX}/json").stdout)
    machine.start("one", f"exec quorate join {token()} --data-dir one/agent --docker-host unix:///run/29.sock --attribute name=one")
    until("the agent", machine.is_connected)
    define(ecs, "local", "bridge")
    Task(ecs, machine, "local")
    assert "busybox" not in read_log("relay")
    # The relay does see the pull of an image that is missing.
    ecs.register_task_definition(family="missing", containerDefinitions=[{"name": "app", "image": "localhost:1/missing", "memory": 32}])
    ecs.run_task(taskDefinition="missing")
    until("a pull", lambda: "missing" in read_log("relay"))


def drill():
    ecs = found(f"quorate init --advertise {OFFICE}")
    define(ecs, "bridged", "bridge")
    define(ecs, "web", "awsvpc")
    office.sh("quorate network create subnet-1; quorate backup save saved; pkill -f -- '--data-dir [n]ode1'; while pgrep -f -- '--data-dir [n]ode1'; do sleep 0.1; done")
    office.sh(f"quorate backup restore saved --drill --data-dir drill --key-file node1/secret.key --peer-address {OFFICE}:6571 --api-address {OFFICE}:6570")
    office.start("drill", f"exec quorate server --data-dir drill --key-file node1/secret.key --api 0.0.0.0:6570 --peer 0.0.0.0:6571 --advertise {OFFICE}")
    until("the drill", lambda: not office.attempt("quorate token create").returncode)
    machine = Machine("one", has_nat=False)
    machine.run_agent(f"quorate join {token()}")
    until("the task network", lambda: '"quorate.task-network"' in json.dumps(machine.instance()))
    outside = serve_outside()
    until("the outside", lambda: machine.page(outside))
    tasks = [Task(ecs, machine, "bridged"), Task(ecs, machine, "web", networkConfiguration={"awsvpcConfiguration": {"subnets": ["subnet-1"]}})]
    assert not any(task.reaches(outside) for task in tasks)
    office.sh(f"quorate network configure --drill-allow {outside}/32")
    until("the allowed range", lambda: all(task.reaches(outside) for task in tasks))


if __name__ == "__main__":
    main({"boundaries": boundaries, "private": private, "images": images, "drill": drill})
