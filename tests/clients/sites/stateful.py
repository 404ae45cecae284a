"""Stateful services on three machines: the mechanism with busybox, and Redis with Sentinel."""

import json
import os
import pathlib

from machines import (
    BUSYBOX,
    HOME,
    OFFICE,
    Machine,
    found,
    main,
    office,
    token,
    until,
)

DEBIAN = "debian:13-slim"

# The files `healthy` and `primary` in a replica's volume decide its two checks. Port 7000 greets a client and then stays silent.
REPLICA = """echo $QUORATE_REPLICA_INDEX >>/data/starts; env >/data/variables
httpd -p 80 -h /data; httpd -p 8008 -h /data; exec nc -ll -p 7000 -e sh -c 'echo hello; sleep 3600'"""

# Both programs rewrite their configuration files. The route check passes if this Redis is a master, and its Sentinel agrees.
REDIS = r"""cd /data; me=$QUORATE_REPLICA_HOST; first=${QUORATE_REPLICA_HOSTS%%,*}
if [ ! -e sentinel.conf ]; then
    until getent hosts $first; do sleep 1; done
    printf '%s\n' 'protected-mode no' 'appendonly yes' 'min-replicas-to-write 1' 'repl-diskless-sync-delay 0' "replica-announce-ip $me" >redis.conf
    [ $me = $first ] || echo "replicaof $first 6379" >>redis.conf
    printf 'sentinel %s\n' 'resolve-hostnames yes' 'announce-hostnames yes' "announce-ip $me" "monitor db $first 6379 2" \
        'down-after-milliseconds db 5000' 'failover-timeout db 10000' >sentinel.conf
fi
redis-server redis.conf & redis-server sentinel.conf --sentinel & python3 -c "$CHECK" & wait -n; exit 1"""
REDIS_CHECK = """
import http.server, os, socket
def ask(port, command):
    with socket.create_connection(("127.0.0.1", port)) as server:
        server.sendall(f"{command}\\r\\n".encode())
        return server.recv(65536).decode()
class Check(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        info, chosen = ask(6379, "info replication"), ask(26379, "sentinel get-master-addr-by-name db")
        self.send_response_only(200 if "role:master" in info and "state=online" in info and os.environ["QUORATE_REPLICA_HOST"] in chosen else 503)
        self.end_headers()
http.server.ThreadingHTTPServer(("", 8008), Check).serve_forever()
"""


def three_machines():
    """Starts a node at the office, and three machines with an agent."""
    found(f"quorate init --advertise {OFFICE}")
    machines = [Machine(f"m{number}", has_nat=False) for number in (1, 2, 3)]
    for machine in machines:
        machine.run_agent(f"quorate join {token()}")
    until("three agents", lambda: all(machine.is_connected() for machine in machines))
    return machines


def import_debian(machine):
    machine.wait_for_docker()
    machine.sh(f"docker import --change 'ENV PATH=/usr/sbin:/usr/bin' {os.environ['QUORATE_DEBIAN_IMAGE']} {DEBIAN}")


def replicas(service):
    """The service's replicas, or none while the control plane does not answer."""
    ended = office.attempt(f"quorate service replicas {service} --output json 2>/dev/null")
    return [] if ended.returncode else json.loads(ended.stdout)["replicas"]


def routed(service):
    return [one["index"] for one in replicas(service) if one["isRouted"]]


def is_whole(service):
    listed = replicas(service)
    return [one["status"] for one in listed] == ["HEALTHY"] * 3 and sum(one["isRouted"] for one in listed) == 1


def holders(service, machines):
    """The machines in the order of their replicas."""
    by_id = {machine.instance_id(): machine for machine in machines}
    return [by_id[one["instance"].split("/")[-1]] for one in replicas(service)]


def container(machine, name):
    return machine.sh(f"docker ps -q --filter label=org.quorate.container-name={name}")


def inside(machine, name, command):
    """The output of a command in a container, or '' if the command fails. Needs no node."""
    ended = machine.attempt(f"docker exec {container(machine, name)} {command}")
    return "" if ended.returncode else ended.stdout.strip()


def power_off(machine):
    """Cuts the link first, so that the dying processes cannot close their connections."""
    machine.router.sh("ip link set port nomaster")
    machine.cut_power()


def write_project(image, script, health, private_ports, **variables):
    """Writes the project `kv`: the stateful service `db`, and an idle `client` on every machine."""
    common = {"image": image, "stop_grace_period": "1s"}
    db = {"command": ["sh" if image == BUSYBOX else "bash", "-c", script.replace("$", "$$")], "environment": variables,
          "volumes": ["data:/data"], "deploy": {"replicas": 3}, "healthcheck": {"test": health, "interval": "2s", "retries": 30, "start_period": "1h"},
          "labels": {"quorate.stateful": "true", "quorate.stateful.route-check": "8008/primary", "quorate.stateful.private-ports": private_ports}}
    client = {"command": ["sleep", "3600"], "deploy": {"mode": "global"}}
    volumes = {"data": {"labels": {"quorate.backup.schedule": "off"}}}
    (HOME / "compose.yaml").write_text(json.dumps({"name": "kv", "services": {"db": common | db, "client": common | client}, "volumes": volumes}))


def fetch(machine, url, name="client"):
    return inside(machine, name, f"timeout 2 wget -qO- http://{url}")


def check_identities(machines):
    """No replica is healthy yet, and none passes the route check."""
    hosts = [f"replica-{index}.kv-db.default.internal" for index in range(3)]
    for index, host in enumerate(hosts):
        variables = until(f"{host} from a peer", lambda host=host, peer=machines[index - 1]: fetch(peer, f"{host}:8008/variables", "db"))
        expected = {"INDEX": index, "COUNT": 3, "HOST": host, "HOSTS": ",".join(hosts)}
        assert {f"QUORATE_REPLICA_{name}={value}" for name, value in expected.items()} <= set(variables.split()), variables
    for machine in machines[:2]:
        until("an open port from a client", lambda machine=machine: fetch(machine, f"{hosts[0]}/starts") == "0")
        assert not fetch(machine, f"{hosts[0]}:8008/starts"), "a client reached a private port"
    assert not any(one["status"] == "HEALTHY" for one in replicas("kv-db"))


def wait_for_route(machines, index):
    urls = ["db/starts", "kv-db.default.internal/starts"]
    until(f"both names lead to replica {index}", lambda: all(fetch(one, url)[:1] == str(index) for one in machines for url in urls))


def check_failover_without_node(machines, volumes):
    """Moves the route from replica 0 to replica 2, while a local and a remote client wait in read()."""
    readers = [one.start(f"reader-{one.name}", f"docker exec {container(one, 'client')} nc db 7000 -e sh -c 'cat >/tmp/read'") for one in machines[:2]]
    until("two waiting clients", lambda: all(inside(one, "client", "cat /tmp/read") == "hello" for one in machines[:2]))
    node = office.sh(f"pgrep -P {os.getpid()} -x quorate")
    office.sh(f"kill -STOP {node}")
    try:
        assert all(reader.poll() is None for reader in readers)
        (volumes[0] / "primary").unlink()
        until("the clients are reset", lambda: all(reader.poll() for reader in readers), 30)
        assert not any(fetch(one, "db/starts") for one in machines[:2]), "the route failed open"
        (volumes[2] / "primary").touch()
        wait_for_route(machines, 2)
    finally:
        office.sh(f"kill -CONT {node}")


def mechanism():
    machines = three_machines()
    write_project(BUSYBOX, REPLICA, "test -e /data/healthy", "8008", VERSION="1")
    up = machines[0].start("up", "quorate up")
    until("the tasks", lambda: all(container(one, name) for one in machines for name in ("db", "client")))
    machines = holders("kv-db", machines)
    names = ["kv_data", "kv_data.1", "kv_data.2"]
    volumes = [pathlib.Path(one.sh(f"docker volume inspect -f '{{{{.Mountpoint}}}}' {name}")) for one, name in zip(machines, names)]
    check_identities(machines)

    for volume in volumes:
        (volume / "healthy").touch()
    until("healthy replicas", lambda: [one["status"] for one in replicas("kv-db")] == ["HEALTHY"] * 3)
    assert not fetch(machines[0], "db/starts"), "the route failed open"
    (volumes[0] / "primary").touch()
    wait_for_route(machines, 0)
    assert not fetch(machines[1], "db:8008/starts"), "a client reached a private port through the stable address"
    assert up.wait(120) == 0
    check_failover_without_node(machines, volumes)

    until("the node knows the new primary", lambda: routed("kv-db") == [2])
    write_project(BUSYBOX, REPLICA, "test -e /data/healthy", "8008", VERSION="2")
    machines[0].sh("quorate up")
    assert [(volume / "starts").read_text().split() for volume in volumes] == [["0", "0"], ["1", "1"], ["2", "2"]]
    assert max(range(3), key=lambda index: (volumes[index] / "starts").stat().st_mtime) == 2, "the primary was not updated last"
    wait_for_route(machines, 2)

    task = replicas("kv-db")[0]["task"]
    for flag in ("", "--accept-risks"):
        assert "would stop replica 2" in machines[0].sh(f"quorate up --scale db=1 {flag}", fails=True)
    (volumes[2] / "primary").unlink()
    (volumes[0] / "primary").touch()
    until("the node knows that replica 0 is the primary", lambda: routed("kv-db") == [0])
    machines[0].sh("quorate up --scale db=1 --accept-risks")
    assert replicas("kv-db")[0]["task"] == task, "scaling in restarted the replica that stays"


def redis():
    machines = three_machines()
    for machine in machines:
        import_debian(machine)
    health = "redis-cli info replication | grep -Eq 'state=online|master_link_status:up'"
    write_project(DEBIAN, REDIS, health, "8008,26379", CHECK=REDIS_CHECK)
    machines[0].sh("quorate up")
    first, *others = holders("kv-db", machines)

    def ask(machine, command):
        return inside(machine, "client", f"timeout 3 redis-cli -h db {command}")

    until("Sentinels that know everyone", lambda: all("slaves=2,sentinels=3" in inside(one, "db", "redis-cli -p 26379 info") for one in machines))
    until("a write", lambda: ask(others[0], "set before 1") == "OK")
    until("its copies", lambda: all(inside(one, "db", "redis-cli get before") == "1" for one in others))
    assert routed("kv-db") == [0] and not ask(others[0], "-p 26379 ping")
    power_off(first)
    until("a write after the master's power-off", lambda: ask(others[0], "set after 2") == "OK")
    first.boot()
    first.run_agent()
    until("the old master follows", lambda: inside(first, "db", "redis-cli get after") == "2")
    until("three healthy replicas", lambda: is_whole("kv-db"))
    until("both keys from every machine", lambda: all(ask(one, "mget before after").split() == ["1", "2"] for one in machines))
    assert routed("kv-db") != [0]


if __name__ == "__main__":
    main({"mechanism": mechanism, "redis": redis})
