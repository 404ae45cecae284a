"""Upgrades three machines under load, as docs/how-to/upgrade.md says. The second argument is the binary of the earlier release.

The earlier release deploys a Compose project with a built image and a database, backs the database up, and pushes an image.
"""

import json
import os
import re
import sys
import time

import boto3
from machines import (
    BUSYBOX,
    HOME,
    Machine,
    create_internet,
    main,
    office,
    read_log,
    start_first_node,
    token,
    until,
)
from recovery import PORT, Load, nodes

PROJECT = HOME / "shop"
VOLUME = "shop_data"
CURRENT = os.path.realpath(HOME / "quorate")
POSTGRESQL = "quorate-test/postgresql"

# Adds this machine's PostgreSQL to the busybox image, which is a fifth of the size of a Debian image.
BUILD_POSTGRESQL = r"""cp -a image postgresql; cd postgresql; version=$(ls /usr/lib/postgresql | tail -n 1); from=/usr/lib/postgresql/$version
files=$(echo $from/bin/{postgres,initdb,psql,pg_isready} $from/lib/{plpgsql,dict_snowball}.so)
cp -L --parents $files $(ldd $files | grep -o '/\S* (0x' | cut -d ' ' -f 1 | sort -u) .
cp -r --parents /usr/share/postgresql/$version/{*.*,timezonesets,tsearch_data,extension} .
ln -s $from/bin/{postgres,initdb,psql,pg_isready} bin; chmod 1777 tmp; mkdir -p etc
printf 'root:x:0:0::/:/bin/sh\npostgres:x:5432:5432::/:/bin/sh\n' >etc/passwd
tar -cf ../postgresql.tar ."""

DATABASE = """mkdir -p /data/db; chown 5432 /data/db
exec su postgres -c '[ -e /data/db/PG_VERSION ] || { initdb --no-sync -D /data/db && echo host all all all trust >>/data/db/pg_hba.conf; }
exec postgres -D /data/db -h 0.0.0.0 -k /tmp'"""

# One connection lasts as long as the task. The second loop resolves the name and connects for each row.
WRITER = """insert="insert into written values (md5(random()::text)) returning 'row ' || id;"
write() { psql -h db -U postgres -qAt -v ON_ERROR_STOP=1 2>&1 || echo failure at $$(date); }
while :; do while echo "$$insert"; do sleep 0.2; done | write; done &
while :; do echo "$$insert" | write; sleep 0.2; done"""

SERVICES = {
    "db": {
        "image": POSTGRESQL,
        "command": ["sh", "-c", DATABASE],
        "volumes": ["data:/data"],
        "healthcheck": {"test": ["CMD", "pg_isready", "-h", "127.0.0.1", "-U", "postgres"], "interval": "5s", "start_period": "300s"},
        "stop_signal": "SIGINT",
    },
    # A second run of this job would fail, because the table exists.
    "migrate": {
        "image": POSTGRESQL,
        "command": ["psql", "-h", "db", "-U", "postgres", "-c", "create table written (id text primary key)"],
        "depends_on": {"db": {"condition": "service_healthy"}},
    },
    "writer": {
        "image": POSTGRESQL,
        "command": ["sh", "-c", WRITER],
        "depends_on": {"migrate": {"condition": "service_completed_successfully"}},
        "restart": "always",
        "stop_signal": "SIGKILL",
    },
    "web": {
        "build": "web",
        "command": ["httpd", "-f", "-p", "80", "-h", "/site"],
        "ports": [f"{PORT}:80"],
        "volumes": ["./site:/site:ro"],
        "secrets": ["password"],
        "deploy": {"replicas": 2},
        "stop_signal": "SIGKILL",
    },
}


def install_cli(binary):
    (HOME / "quorate").unlink()
    (HOME / "quorate").symlink_to(binary)


class Server(Machine):
    """A machine with a node and an agent."""

    def __init__(self, number):
        super().__init__(f"m{number}", has_nat=False)
        self.node = f"node{number}"
        self.wait_for_docker()
        self.sh(f"docker import --change 'ENV PATH=/bin' postgresql.tar {POSTGRESQL}")

    def run_node(self, command):
        self.start(self.node, f"exec {command} --data-dir {self.node} --healthy-after 2s --blob-reserve-mib 0")

    def stop_node(self):
        node = self.sh(f"pgrep -of -- '--data-dir [n]ode{self.node[-1]}'")
        self.sh(f"kill {node}; while kill -0 {node} 2>/dev/null; do sleep 0.1; done")

    def start_node(self, binary):
        self.run_node(f"{binary} server --config {self.node}/node.toml")

    def restart_agent(self, binary):
        self.stop_agent()
        self.run_agent(f"{binary} agent")
        until(f"{self.name} is ready", lambda: not self.attempt("curl --fail http://127.0.0.1:6572/readyz").returncode)
        until(f"the agent of {self.name}", self.is_connected)

    def containers(self):
        """The name and start time of each running container, by id. An upgraded agent adds an idle container for each volume."""
        lines = self.sh("docker ps -q | xargs -r docker inspect -f '{{.Id}} {{.Name}} {{.State.StartedAt}}'").splitlines()
        return {id: (name, started) for id, name, started in map(str.split, lines) if not name.endswith(".keep")}

    def container_with(self, command):
        lines = self.sh("docker ps --no-trunc --format '{{.ID}} {{.Command}}'").splitlines()
        return next((line.split()[0] for line in lines if command in line), None)


def three_servers():
    create_internet()
    office.sh(BUILD_POSTGRESQL)
    servers = [Server(number) for number in (1, 2, 3)]
    start_first_node(servers[0], f"quorate init --advertise {servers[0].address}")
    for server in servers[1:]:
        server.run_node(f"quorate join {token('quorate token create --role node')} --advertise {server.address}")
    until("three voters", lambda: sum(one["votes"] for one in nodes()) == 3)
    os.environ["AWS_ENDPOINT_URL_ECS"] = ",".join(f"https://{server.address}:6570" for server in servers)
    for server in servers:
        server.run_agent(f"quorate join {token()}")
    until("three agents", lambda: all(server.is_connected() for server in servers))
    return servers


def deploy(desk):
    """Deploys the project from the machine `desk`, and pushes an image that no machine keeps. Returns that image's name."""
    volumes = {"data": {"labels": {"quorate.backup.schedule": "daily"}}}
    files = {
        "compose.yaml": json.dumps({"name": "shop", "services": SERVICES, "volumes": volumes, "secrets": {"password": {"file": "password"}}}),
        "password": "secret",
        "site/index.html": "shop",
        "web/Dockerfile": f"FROM {BUSYBOX}\nCOPY Dockerfile /\n",
        "tool/Dockerfile": f"FROM {BUSYBOX}\nCOPY greeting /\n",
        "tool/greeting": "pushed before the upgrade",
    }
    for path, text in files.items():
        (PROJECT / path).parent.mkdir(parents=True, exist_ok=True)
        (PROJECT / path).write_text(text)
    up(desk)
    pushed = desk.sh(f"docker build -q -t tool:1 {PROJECT}/tool; quorate image push tool:1; docker rmi tool:1")
    return re.search(r"\S+amazonaws\.com/tool:1", pushed)[0]


def up(desk):
    said = desk.sh(f"cd {PROJECT}; quorate up", seconds=400)
    print(said)
    return said


def quorate(arguments):
    return json.loads(office.sh(f"quorate {arguments} --output json 2>/dev/null"))


def running(servers, command):
    """The machine and the id of the container whose command contains `command`."""
    return next((server, found) for server in servers if (found := server.container_with(command)))


def writes(servers):
    """The acknowledged rows, and the writer's failures."""
    server, container = running(servers, "ON_ERROR_STOP")
    log = server.sh(f"docker logs {container}")
    return set(re.findall(r"row (\w{32})", log)), [line for line in log.splitlines() if not line.startswith("row ")]


def stored_rows():
    """The database's rows, or none while it does not answer."""
    ended = office.attempt("quorate exec shop-db -- psql -h 127.0.0.1 -U postgres -Atc 'select id from written'")
    return set() if ended.returncode else set(re.findall(r"\w{32}", ended.stdout))


def back_up():
    """Makes a backup, and returns its id."""

    def described():
        return quorate(f"volume backups {VOLUME}")["volumes"][0]

    until("the scheduled backup", lambda: (volume := described())["backups"] and not volume.get("job"))
    office.sh(f"quorate volume backup {VOLUME}")
    return described()["backups"][0]["id"]


def upgrade(servers, stops_all=False):
    plan = quorate("upgrade plan")
    addresses = {one["nodeId"]: one["peerAddress"] for one in nodes()}
    order = [next(server for server in servers if addresses[node].startswith(f"{server.address}:")) for node in plan["restart"]]
    for batch in [order] if stops_all else [[server] for server in order]:
        for server in batch:
            server.stop_node()
        for server in batch:
            server.start_node(CURRENT)
        for server in batch:
            server.restart_agent(CURRENT)
    install_cli(CURRENT)
    expected = ["the newest that any node knows", "All nodes run the same version", "All agents run the nodes' version"]
    until("the upgrade is complete", lambda: (said := office.sh("quorate upgrade plan")) and all(text in said for text in expected))
    print(f"         from state version {plan['stateVersion']} to {quorate('upgrade plan')['stateVersion']}")


def project():
    install_cli(os.path.abspath(sys.argv[2]))
    servers = three_servers()
    desk = servers[0]
    image = deploy(desk)
    until("the balancers", lambda: all(server.page(f"{server.address}:{PORT}") == "shop" for server in servers))
    backed_up = until("the first rows", lambda: writes(servers)[0])
    backup = back_up()
    after_backup, earlier_failures = writes(servers)
    before = [server.containers() for server in servers]
    assert sum(name.endswith(("-db", "-web", "-writer")) for one in before for name, _ in one.values()) == 4, before
    load = Load(servers)

    upgrade(servers, stops_all=True)
    up(desk)
    (adopted,) = quorate("project ls")["projects"]
    assert [version["status"] for version in adopted["versions"]] == ["APPLIED"], adopted
    assert back_up() != backup
    # Leaves time for a wrong decision of a controller to take effect.
    time.sleep(15)
    requests, failed = load.end()
    acknowledged, failures = writes(servers)
    print(f"         {requests} requests, {len(acknowledged - after_backup)} rows")
    assert [server.containers() for server in servers] == before
    assert not failed, f"{failed} of {requests} requests failed"
    assert failures == earlier_failures, failures
    assert after_backup < acknowledged <= stored_rows()
    print(office.sh("quorate status --check"))
    assert not any("panicked" in read_log(name) for server in servers for name in (server.name, server.node))

    definition = {"family": "tool", "containerDefinitions": [{"name": "tool", "image": image, "memory": 32, "command": ["cat", "/greeting"]}]}
    boto3.client("ecs", endpoint_url=f"https://{desk.address}:6570").register_task_definition(**definition)
    assert "pushed before the upgrade" in office.sh("quorate task run tool --attach")

    office.sh(f"quorate volume restore {VOLUME} --backup {backup}")
    restored = until("the restored database", stored_rows)
    assert backed_up <= restored
    assert not restored & (acknowledged - after_backup)


def network_of(ec2, name):
    """Creates a VPC with a subnet and a group, and returns the `awsvpcConfiguration`."""
    vpc = ec2.create_vpc(CidrBlock="10.20.0.0/16")["Vpc"]["VpcId"]
    subnet = ec2.create_subnet(VpcId=vpc, CidrBlock="10.20.1.0/24")["Subnet"]["SubnetId"]
    return {"subnets": [subnet], "securityGroups": [ec2.create_security_group(VpcId=vpc, GroupName=name, Description=name)["GroupId"]]}


def serve(ecs, name, network, script):
    container = {"name": "app", "image": BUSYBOX, "memory": 32, "command": ["sh", "-c", script], "portMappings": [{"containerPort": 80}]}
    ecs.register_task_definition(family=name, networkMode="awsvpc", containerDefinitions=[container])
    ecs.create_service(serviceName=name, taskDefinition=name, desiredCount=1, networkConfiguration={"awsvpcConfiguration": network})
    until(f"the service {name}", lambda: ecs.describe_services(services=[name])["services"][0]["runningCount"])


def fetches(servers, name):
    """The lines that the client `name` has printed, one for each request."""
    server, container = running(servers, f"client={name};")
    return server.sh(f"docker logs {container}").splitlines()


def defaults():
    """A site of 0.3.0 has a task under ids that were copied from AWS, and two VPCs that talk without a peering."""
    install_cli(os.path.abspath(sys.argv[2]))
    servers = three_servers()
    deploy(servers[0])
    endpoint = f"https://{servers[0].address}:6570"
    ecs, ec2 = boto3.client("ecs", endpoint_url=endpoint), boto3.client("ec2", endpoint_url=endpoint)
    front, back = network_of(ec2, "front"), network_of(ec2, "back")
    rule = {"IpProtocol": "tcp", "FromPort": 80, "ToPort": 80, "IpRanges": [{"CidrIp": "0.0.0.0/0"}]}
    ec2.authorize_security_group_ingress(GroupId=back["securityGroups"][0], IpPermissions=[rule])
    server = "echo ok >/tmp/index.html; exec httpd -f -p 80 -h /tmp"
    serve(ecs, "back", back, server)
    serve(ecs, "copied", {"subnets": ["subnet-0abc"], "securityGroups": ["sg-0abc"]}, server)
    client = "while :; do for to in back copied; do timeout 5 wget -qO- http://$to.default.internal/ 2>&1 || echo failed $to; done; sleep 0.1; done"
    serve(ecs, "front", front, f"client=front; {client}")
    until("both servers answer", lambda: fetches(servers, "front")[-10:] == ["ok"] * 10)
    until("the first rows", lambda: writes(servers)[0])
    until("the balancers", lambda: all(server.page(f"{server.address}:{PORT}") == "shop" for server in servers))
    (task,) = ecs.describe_tasks(tasks=ecs.list_tasks(serviceName="copied")["taskArns"])["tasks"]
    machine = next(server for server in servers if task["containerInstanceArn"].endswith(server.instance_id()))
    published = f"{machine.address}:{task['containers'][0]['networkBindings'][0]['hostPort']}"
    assert office.page(published) == "ok"
    earlier, earlier_failures = len(fetches(servers, "front")), writes(servers)[1]
    before = [server.containers() for server in servers]
    load = Load(servers)

    upgrade(servers)
    until("the peerings", lambda: ec2.describe_vpc_peering_connections()["VpcPeeringConnections"])
    until("the published port is closed to outsiders", lambda: not office.page(published))
    # Leaves time for a wrong decision of a controller to take effect.
    time.sleep(15)
    requests, failed = load.end()
    fetched = fetches(servers, "front")[earlier:]
    print(f"         {requests} requests from outside, {len(fetched)} between tasks")
    assert [server.containers() for server in servers] == before
    assert not failed, f"{failed} of {requests} requests failed"
    assert set(fetched) == {"ok"}, [line for line in fetched if line != "ok"]
    assert writes(servers)[1] == earlier_failures

    # Both groups admit the whole cluster, but a new VPC has no peering.
    serve(ecs, "stranger", network_of(ec2, "stranger"), f"client=stranger; {client}")
    until("the stranger fails", lambda: {"failed back", "failed copied"} <= set(fetches(servers, "stranger")))
    assert "ok" not in fetches(servers, "stranger")


if __name__ == "__main__":
    main({"project": project, "defaults": defaults})
