"""The PostgreSQL recipe: faults under writes, and its guide as typed."""

import itertools
import json
import os
import pathlib
import re
import shutil
import time
from contextlib import contextmanager

import boto3
from machines import (
    HOME,
    OFFICE,
    Machine,
    create_internet,
    main,
    office,
    read_log,
    start_first_node,
    token,
    until,
)
from stateful import (
    DEBIAN,
    container,
    holders,
    import_debian,
    inside,
    is_whole,
    power_off,
    replicas,
    routed,
    three_machines,
)

ROOT = pathlib.Path(__file__).parents[3]
GUIDE = (ROOT / "docs/how-to/postgresql-ha.md").read_text()
RECIPE = HOME / "postgresql"

# Each process has a file in its machine's directory, with a line for each acknowledged row.
WRITER = """
import os, time, uuid, psycopg2
acknowledged = open(f"/acknowledged/{uuid.uuid4()}", "w", buffering=1)
while True:
    try:
        connection = psycopg2.connect(os.environ["DATABASE_URL"], password=open("/run/secrets/app_password").read().strip())
        while True:
            row = uuid.uuid4().hex
            connection.cursor().execute("insert into written values (%s)", [row])
            connection.commit()
            acknowledged.write(f"{row} {time.time()}\\n")
            time.sleep(0.1)
    except psycopg2.Error as error:
        print(error, flush=True)
        time.sleep(0.2)
"""


def blocks(heading, language="sh"):
    section = GUIDE.split(f"# {heading}\n")[1].split("\n##")[0]
    found = re.findall(rf"```{language}\n(.*?)```", section, re.DOTALL)
    assert found, heading
    return "".join(found)


class Operator:
    """The computer that has a copy of the recipe, and builds its image."""

    def __init__(self):
        self.machine = Machine("desk", has_nat=False)
        import_debian(self.machine)
        shutil.copytree(ROOT / "deploy/postgresql", RECIPE, ignore=shutil.ignore_patterns("secrets", ".env"))
        self.follow("Create the passwords")

    def sh(self, script, fails=False):
        return self.machine.sh(f"cd {RECIPE}; {script}", fails, seconds=600)

    def follow(self, heading, placeholders=None, variables=""):
        script = blocks(heading)
        for placeholder, value in (placeholders or {}).items():
            assert placeholder in script, placeholder
            script = script.replace(placeholder, value)
        print(f"         {heading}")
        return self.sh(f"{variables}\n{script}")

    def sql(self, statement):
        return self.sh(f'quorate exec db -- psql -h db -U app -qAtc "{statement}"')

    def check_backups(self):
        return self.machine.attempt(f"cd {RECIPE}; quorate exec db -- database check-backups").stdout


class Server(Machine):
    """A machine with a node and an agent."""

    def __init__(self, number):
        super().__init__(f"m{number}", has_nat=False)
        self.node = f"node{number}"
        self.acknowledged = HOME / self.name / "acknowledged"
        self.acknowledged.mkdir()
        import_debian(self)

    def run_node(self, command):
        self.start(self.node, f"exec {command} --data-dir {self.node} --healthy-after 2s --blob-reserve-mib 0")

    def run_agent(self, command="quorate agent"):
        self.sh(f"""ln -s {self.acknowledged} /run/acknowledged; printf '[hooks]\\npatch = "true"\\n' >/run/agent.toml""")
        super().run_agent(command, "--config /run/agent.toml")

    def join_node(self, flags=""):
        self.run_node(f"quorate join {token(f'quorate token create --role node {flags}')} --advertise {self.address}")

    def power_on(self):
        self.boot()
        self.run_node(f"quorate server --config {self.node}/node.toml")
        self.run_agent()

    def writes(self):
        """The acknowledged rows of each writer process, with their times."""
        return [{row: float(at) for row, at in re.findall(r"(\w+) (\S+)\n", file.read_text())} for file in self.acknowledged.iterdir()]


def use_nodes(servers):
    endpoint = os.environ["AWS_ENDPOINT_URL_ECS"].split(",")[0]
    os.environ["AWS_ENDPOINT_URL_ECS"] = ",".join(re.sub(r"//[^:]+", f"//{one.address}", endpoint) for one in servers)
    until("three voters", lambda: office.attempt("quorate node ls").stdout.lower().count("follower") == 2)


def three_servers():
    create_internet()
    servers = [Server(number) for number in (1, 2, 3)]
    start_first_node(servers[0], f"quorate init --advertise {servers[0].address}")
    # The first node may be erased.
    os.environ["AWS_CA_BUNDLE"] = shutil.copy(HOME / "node1/ca.pem", HOME)
    for server in servers[1:]:
        server.join_node()
    use_nodes(servers)
    for server in servers:
        server.run_agent(f"quorate join {token()}")
    until("three agents", lambda: all(server.is_connected() for server in servers))
    return servers


def start_writers(operator):
    """Runs the guide's application on every machine."""
    operator.sql("create table written (id text primary key)")
    web = {"image": DEBIAN, "command": ["python3", "-c", WRITER], "stop_grace_period": "1s", "deploy": {"mode": "global"},
           "volumes": ["/run/acknowledged:/acknowledged"]}
    (HOME / "shop").mkdir()
    (HOME / "shop/compose.yaml").write_text(blocks("Connect an application", "yaml"))
    (HOME / "shop/compose.override.yaml").write_text(json.dumps({"services": {"web": web}}))
    operator.sh("cd ../shop; quorate up")


def wait_for_writes(servers):
    since = time.time()
    until("writes", lambda: all(sum(at > since for rows in one.writes() for at in rows.values()) > 10 for one in servers), 240)


@contextmanager
def measured(event, servers, victim=None):
    """Prints the longest pause of any writer that is not on the victim."""
    began = time.time()
    yield
    survivors = [one for one in servers if one is not victim]
    wait_for_writes(survivors)
    pause = max(end - start for one in survivors for rows in one.writes() for start, end in itertools.pairwise(rows.values()) if end > began)
    print(f"{pause:5.1f} s  PAUSE: {event}")


def settle(operator, servers):
    """Waits for three working replicas, checks that no acknowledged row is lost, and returns the primary's machine."""
    until("two standbys", lambda: inside(servers[0], "db", "timeout 5 psql -h db -U postgres -Atc "
                                         "\"select sync_state from pg_stat_replication where state = 'streaming' order by 1\"") == "async\nsync", 300)
    until("three healthy replicas", lambda: is_whole("pg-db"), 300)
    wait_for_writes(servers)
    acknowledged = {row for file in HOME.glob("m*/acknowledged/*") for row in re.findall(r"(\w+) \S+\n", file.read_text())}
    lost = acknowledged - set(operator.sql("select id from written").split())
    print(f"         {len(lost)} of {len(acknowledged)} acknowledged rows are lost")
    assert acknowledged and not lost
    return holders("pg-db", servers)[routed("pg-db")[0]]


def start_bulk_writer(primary: Server) -> None:
    """Writes up to 256 MiB of log in bursts, so that the standbys lag. Returns while the writer runs."""
    def position() -> int:
        return int(inside(primary, "db", "psql -h db -U postgres -Atc \"select pg_current_wal_lsn() - '0/0'\"") or 0)

    start = position()
    bursts = "select pg_logical_emit_message(false, 'bulk', repeat('x', 16 << 20)), pg_sleep(0.2) from generate_series(1, 16)"
    primary.sh(f'docker exec -d {container(primary, "db")} psql -h db -U postgres -c "{bursts}"')
    until("bulk writes", lambda: position() > start + (32 << 20))


def erase_and_replace(operator, servers, victim):
    index = holders("pg-db", servers).index(victim)
    instance = victim.instance_id()
    node = re.search(rf"^\W*(\d+) .*{re.escape(victim.address)}", office.sh("quorate node ls"), re.MULTILINE)[1]
    with measured("the primary's machine is erased", servers, victim):
        power_off(victim)
    office.sh(f"rm -r {victim.node} {victim.name}/agent {victim.name}/docker")
    servers.remove(victim)
    with measured("its replica is replaced", servers):
        servers.append(fresh := Server(4))
        fresh.join_node(f"--replaces {node}")
        use_nodes(servers)
        fresh.run_agent(f"quorate join {token()}")
        until("the new machine, and not the old machine", lambda: fresh.is_connected() and not victim.is_connected())
        operator.follow("Replace a member", {"pg-db 2": f"pg-db {index}"})
        settle(operator, servers)
    assert holders("pg-db", servers)[index] is fresh
    office.sh(f"quorate instance remove {instance}")


def faults():
    servers = three_servers()
    operator = Operator()
    office.sh("install -d -o 5432 backups")
    operator.follow("A directory", {"/mnt/backups": f"{HOME}/backups"})
    operator.follow("Start the database")
    start_writers(operator)

    primary = settle(operator, servers)
    assert "maximum_lag_on_failover: 1125899906842624" in inside(primary, "db", "patronictl show-config")
    with measured("the primary's machine is powered off during bulk writes", servers, primary):
        start_bulk_writer(primary)
        power_off(primary)
    with measured("that machine returns", servers, primary):
        primary.power_on()
        primary = settle(operator, servers)
    with measured("the primary's machine is cut off", servers, primary):
        primary.set_uplink(False)
    with measured("the partition heals", servers, primary):
        primary.set_uplink(True)
        settle(operator, servers)
    name = operator.sql("show synchronous_standby_names")
    standby = holders("pg-db", servers)[int(re.search(r"replica-(\d)", name)[1])]
    with measured("the synchronous standby's machine is powered off", servers, standby):
        power_off(standby)
    standby.power_on()
    erase_and_replace(operator, servers, settle(operator, servers))

    for event, script in [("a roll", "quorate instance roll --hook patch"), ("a new image", blocks("Upgrade to a new minor version"))]:
        before = {one["task"] for one in replicas("pg-db")}
        with measured(event, servers):
            operator.sh(script)
            settle(operator, servers)
        assert before.isdisjoint(one["task"] for one in replicas("pg-db"))

    for server in servers:
        power_off(server)
    for server in servers:
        server.power_on()
    settle(operator, servers)
    until("current backups", lambda: "are current" in operator.check_backups())


def application_roll():
    """The worker and the site exit if they cannot reach Redis and the database when they start."""
    servers = three_servers()
    operator = Operator()
    office.sh("install -d -o 5432 backups")
    operator.follow("A directory", {"/mnt/backups": f"{HOME}/backups"})
    operator.follow("Start the database")
    check = "timeout 5 redis-cli -h queue incr starts && pg_isready -h db"
    common = {"image": DEBIAN, "init": True, "restart": "always", "networks": ["default", "pg"], "depends_on": ["queue"]}
    services = {
        "queue": {"image": DEBIAN, "restart": "always", "command": "redis-server --protected-mode no --appendonly yes --dir /data", "volumes": ["data:/data"]},
        "worker": {**common, "command": ["sh", "-c", f"{check} && exec sleep 9999"], "deploy": {"replicas": 3}},
        "web": {**common, "command": ["sh", "-c", f"{check} && exec python3 -m http.server -d /etc/apt 80"], "deploy": {"replicas": 2}, "ports": ["8080:80"]},
    }
    (HOME / "shop").mkdir()
    (HOME / "shop/compose.yaml").write_text(json.dumps({"services": services, "volumes": {"data": {}}, "networks": {"pg": {"external": True}}}))
    operator.sh("cd ../shop; quorate up")
    operator.sh("quorate exec shop-queue -- redis-cli set kept yes")
    began = time.time()
    operator.machine.sh("quorate instance roll --hook patch", seconds=1200)
    print(f"{time.time() - began:5.1f} s  the roll")
    assert "COMPLETED: 3 of 3 done" in office.sh("quorate instance roll --status")
    until("the site", lambda: all(office.page(f"{one.address}:8080") for one in servers))
    until("three healthy replicas", lambda: is_whole("pg-db"), 300)
    assert operator.sh("quorate exec shop-worker -- redis-cli -h queue get kept") == "yes"


def use_bucket(operator):
    """Starts MinIO at the office, with a certificate that the replicas trust."""
    office.sh(f"""mkdir -p certs minio/backups; openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=hq.example.com \
        -addext subjectAltName=DNS:hq.example.com -keyout certs/private.key -out certs/public.crt; cp certs/public.crt {RECIPE}/ca.crt""")
    office.start("minio", "MINIO_UPDATE=off MINIO_BROWSER=off MINIO_ROOT_USER=KEY-ID MINIO_ROOT_PASSWORD=SECRET-KEY "
                 f"exec $QUORATE_IMAGE_TOOLS/minio server --certs-dir certs --address {OFFICE}:443 minio")
    until("MinIO", lambda: "API:" in read_log("minio"))
    db = {"volumes": ["./ca.crt:/ca.crt:ro"], "environment": {"PGBACKREST_REPO1_STORAGE_CA_FILE": "/ca.crt"}, "extra_hosts": [f"hq.example.com:{OFFICE}"]}
    (RECIPE / "ca.yaml").write_text(json.dumps({"services": {"db": db}}))
    operator.follow("A bucket", {"s3.example.com": "hq.example.com", "bucket.yaml": "bucket.yaml:ca.yaml"})


def import_dump(operator):
    """A second database, whose tables belong to another role, stands in for RDS."""
    operator.sh("""quorate exec db -- psql -h db -U postgres -v ON_ERROR_STOP=1 -c 'create database rds' -c '\\c rds' \
        -c 'create table orders (id serial primary key); insert into orders select from generate_series(1, 1000); create table notes (id int)'""")
    operator.follow("Import a dump from RDS", variables='pg_dump() { quorate exec db -- pg_dump "$@"; }; RDS_URL=postgresql://postgres@db/rds')


def has_backup_metric():
    cloudwatch = boto3.client("cloudwatch", endpoint_url=os.environ["AWS_ENDPOINT_URL_ECS"])
    (alarm,) = cloudwatch.describe_alarms(AlarmNames=["pg-backups"])["MetricAlarms"]
    return cloudwatch.list_metrics(Namespace=alarm["Namespace"], MetricName=alarm["MetricName"])["Metrics"]


def guide():
    three_machines()
    operator = Operator()
    use_bucket(operator)
    assert "Sync Standby" in operator.follow("Start the database")
    import_dump(operator)
    until("the first backup", lambda: "are current" in operator.check_backups())
    operator.follow("Watch the backups", variables='aws() { /usr/bin/aws --endpoint-url "$AWS_ENDPOINT_URL_ECS" "$@"; }')
    old = routed("pg-db")
    assert "Successfully switched over" in (said := operator.follow("Switch the primary over")), said
    until("another primary", lambda: routed("pg-db") not in ([], old))

    counts = "select (select count(*) from orders), (select count(*) from notes)"
    operator.sql("insert into orders default values")
    before = office.sh("date -u +BEFORE=%FT%T.%6NZ")
    operator.sql("drop table orders; insert into notes values (1)")
    operator.follow("Bring back a dropped table", variables=before)
    assert operator.sql(counts) == "1001|1"
    assert "not a time with a zone" in operator.sh("quorate exec db -- database dump-at yesterday app", fails=True)
    until("the alarm's metric", has_backup_metric)

    tasks = [one["task"] for one in replicas("pg-db")]
    operator.sh("cp patroni.yaml ../patroni.yaml; echo '    wal_level: logical' >>patroni.yaml")
    assert "Patroni ignores wal_level" in operator.sh("quorate up", fails=True)
    assert [one["task"] for one in replicas("pg-db")] == tasks
    operator.sh("mv ../patroni.yaml patroni.yaml")

    operator.sh(r"echo 'new:pass\word' >secrets/app_password; quorate up")
    assert operator.sql(counts) == "1001|1"

    operator.sh("quorate down")
    operator.machine.start("refused", f"cd {RECIPE}; quorate up -p pg2")
    until("an empty database refuses the backups", lambda: "already has backups named main" in office.attempt("quorate logs pg2-db").stdout, 240)
    operator.follow("Restore the whole database", variables=before)
    assert operator.sql(counts) == "1001|0"
    until("the new project's backup", lambda: "Backups of second are current" in operator.check_backups())
    office.sh("mv minio/backups/postgresql/backup moved")
    assert "no backup named second" in operator.sh("quorate exec db -- database check-backups", fails=True)


if __name__ == "__main__":
    main({"faults": faults, "guide": guide, "application_roll": application_roll})
