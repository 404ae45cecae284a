"""A head office and shops behind NAT, on the encrypted task network. The commands come from the guide to remote sites."""

import re
import time

from machines import (
    BUSYBOX,
    HOME,
    OFFICE,
    SUBNET,
    Machine,
    create_subnet,
    found,
    guide,
    main,
    office,
    read_log,
    token,
    until,
)

PAYLOAD = "card-4242"


def head_office(init=None):
    """Starts the node and the relay, behind the forwarded ports of the guide."""
    ecs, hub = found(f"{init or guide('quorate init')} --advertise {OFFICE}"), Machine("hub", has_nat=False)
    office.sh(f"""echo 1 >/proc/sys/net/ipv4/ip_forward; iptables -t nat -A PREROUTING -d {OFFICE} -p tcp --dport 443 -j REDIRECT --to-port 6571
        iptables -t nat -A PREROUTING -d {OFFICE} -p udp --dport 6578 -j DNAT --to {hub.address}; iptables -t nat -A POSTROUTING -m conntrack --ctstate DNAT -j MASQUERADE""")
    hub.run_agent(guide("quorate join TOKEN --attribute").replace("TOKEN", token()))
    return ecs, hub


def shop(name, flags=""):
    machine = Machine(name)
    machine.router.sh("iptables -A FORWARD -i lan -p tcp ! --dport 443 -j DROP")
    machine.run_agent("quorate join " + token(guide("quorate token create").replace("shop-1", name)), flags)
    return machine


def define(ecs, family, version, mode="awsvpc", image=BUSYBOX, port=80):
    """Registers a web server whose page is PAYLOAD, the version and its address. It writes a log line every second."""
    script = f"echo {PAYLOAD} {version} >/tmp/index.html; httpd -p {port} -h /tmp; while :; do echo {version} at $(date +%s); sleep 1; done"
    container = {"name": "main", "image": image, "memory": 32, "stopTimeout": 1, "command": ["sh", "-c", script], "portMappings": [{"containerPort": port}]}
    ecs.register_task_definition(family=family, networkMode=mode, containerDefinitions=[container])


def running(ecs, service):
    """The service's running tasks by instance id."""
    arns = ecs.list_tasks(serviceName=service)["taskArns"]
    tasks = ecs.describe_tasks(tasks=arns)["tasks"] if arns else []
    return {one["containerInstanceArn"].split("/")[-1]: one for one in tasks if one["lastStatus"] == "RUNNING"}


def till_address(ecs, machine):
    return running(ecs, "till")[machine.instance_id()]["containers"][0]["networkInterfaces"][0]["privateIpv4Address"]


def tills(ecs, shops):
    """Runs the daemon `till` in every shop, and returns the addresses of its tasks."""
    define(ecs, "till", "v1")
    create_subnet()
    office.sh(guide("quorate service create till") + f" --subnet {SUBNET}")
    until("the tills", lambda: len(running(ecs, "till")) == len(shops))
    return [till_address(ecs, one) for one in shops]


def resolve(machine, name):
    subnet = next(one["value"] for one in machine.instance()["attributes"] if one["name"] == "quorate.task-network")
    return machine.attempt(f"dig +short +time=1 +tries=1 @{subnet.replace('.0/24', '.1')} {name}").stdout.split()


def capture():
    """Records all traffic between the sites. Returns a function that ends the capture and returns its bytes."""
    tcpdump = office.start("tcpdump", "exec tcpdump -Z root --immediate-mode -Ui internet -w capture")
    until("tcpdump", lambda: "listening" in read_log("tcpdump"))

    def end():
        tcpdump.terminate()
        tcpdump.wait()
        (HOME / "tcpdump.log").unlink()
        return (HOME / "capture").read_bytes()

    return end


def encrypted():
    ecs, hub = head_office()
    one, two = shop("shop-1"), shop("shop-2")
    end_capture = capture()
    first, second = tills(ecs, [one, two])
    for machine, address in [(one, second), (two, first), (hub, first)]:
        until(f"{machine.name} reaches {address}", lambda machine=machine, address=address: machine.page(address) == f"{PAYLOAD} v1")
    assert resolve(one, "till.default.internal") == [first]
    assert "No problems found" in office.sh(guide("quorate network check"))
    assert re.search(r"shop-2 +shop-2 +\S+ +yes +till:1", office.sh(guide("quorate instance ls")))
    assert PAYLOAD.encode() not in end_capture()
    assert int(office.sh("tcpdump -r capture udp port 6578 2>/dev/null | wc -l")) > 20

    # Like a stolen machine, it keeps its key, its peers and its routes.
    two.sh("kill -STOP $(cat /run/agent.pid)")
    office.sh(guide("quorate instance remove").replace("INSTANCE", two.instance_id()))
    until("the removed machine reaches nothing", lambda: not two.page(first))
    assert two.page(second) and hub.page(first)


def second_day():
    """A running cluster turns encryption on. A balancer reaches a bridge task, and a blocked port is named."""
    ecs, hub = head_office("quorate init --no-encrypt-network")
    other = Machine("other", has_nat=False)
    other.run_agent(f"quorate join {token()}")
    define(ecs, "web", "v1", "bridge")
    office.sh("quorate service create web --task-definition web --desired-count 1 --constraint 'memberOf:attribute:name == other' --wait")
    office.sh("quorate service expose web --detach")
    until("the balancer", lambda: office.page(hub.address))
    office.sh("quorate service update web --wait")
    before, end_capture = running(ecs, "web"), capture()
    assert hub.page(hub.address) and PAYLOAD.encode() in end_capture()
    assert "stops for a few seconds" in office.sh(guide("quorate network configure"), fails=True)
    office.sh(guide("quorate network configure") + " --yes")
    until("WireGuard", lambda: all("vxlan" not in one.attempt("ip -d link show quorate0").stdout for one in [hub, other]))
    until("the check", lambda: not office.attempt("quorate network check").returncode)
    end_capture = capture()
    assert hub.page(hub.address) and PAYLOAD.encode() not in end_capture()
    assert [one["taskArn"] for one in running(ecs, "web").values()] == [one["taskArn"] for one in before.values()]

    # A second join moves the machine, and keeps its attributes. The used token does not move another machine.
    hub.stop_agent()
    used = token("quorate token create --site office --ingress")
    hub.run_agent(f"quorate join {used}", "--attribute rack=7")
    wanted = {"quorate.site": "office", "rack": "7", "quorate.public-endpoint": "hq.example.com:6578"}
    until("the second join", lambda: wanted.items() <= {one["name"]: one.get("value") for one in hub.instance()["attributes"]}.items())
    other.stop_agent()
    assert "used" in other.sh(f"quorate join {used} --data-dir other/agent", fails=True)
    other.run_agent()

    blocked = Machine("shop-1")
    blocked.router.sh("iptables -A FORWARD -p udp -j DROP")
    blocked.run_agent("quorate join " + token("quorate token create --site shop-1"))
    until("status names the peer", lambda: "no WireGuard handshake with" in office.attempt("quorate status").stdout)
    assert "at hq.example.com:6578; allow UDP" in office.sh("quorate network check", fails=True)
    blocked.router.sh("iptables -F FORWARD")
    until("the check after the repair", lambda: not office.attempt("quorate network check").returncode)


def outage():
    """A shop loses its uplink and its power, and catches up. Then the relay dies."""
    ecs, hub = head_office()
    until("the first relay", hub.is_connected)
    spare, one, two = Machine("spare", has_nat=False), shop("shop-1"), shop("shop-2")
    spare.run_agent(f"quorate join {token()}")
    tills(ecs, [one, two])
    office.sh("quorate service expose till; quorate service update till --wait")
    image = hub.sh(f"quorate image push {BUSYBOX} --as till:2").split()[-1]
    first = till_address(ecs, one)

    one.set_uplink(False)
    one.cut_power()
    one.boot()
    one.run_agent()
    until("the shop serves itself", lambda: one.page(first) and one.page(one.address) and resolve(one, "till.default.internal") == [first])
    written_offline = int(time.time()) + 1
    until("the shop is disconnected", lambda: not one.is_connected())
    assert re.search(r"shop-1 +shop-1 +\S+ +not since .* till:1", office.sh("quorate instance ls"))
    assert "shop-1 at shop-1" in office.sh(guide("quorate deploy").replace("IMAGE", image))
    assert one.page(one.address)
    one.set_uplink(True)
    until("the shop has the new revision", lambda: len(re.findall(r"yes +till:2\n?", office.sh("quorate instance ls"))) == 2 and len(running(ecs, "till")) == 2)
    until("the logs of the outage", lambda: re.search(f"v1 at ({written_offline}|{written_offline + 1})", office.sh("quorate logs " + stopped_task(ecs, one))))

    second = till_address(ecs, two)
    until("the shops reach each other", lambda: one.page(second))
    hub.cut_power()
    until("the second relay", lambda: one.page(second), 60)


def restored():
    """A machine that was removed after the backup stays out of the restored cluster. A token's site overrides the attribute."""
    ecs, hub = head_office()
    stolen = shop("shop-1", "--attribute quorate.site=elsewhere")
    until("both machines", lambda: hub.is_connected() and stolen.is_connected())
    assert "quorate.site=elsewhere is not applied" in read_log("shop-1") and "joined as an agent at the site shop-1" in read_log("shop-1")
    spare = token("quorate token create")
    office.sh("quorate backup save before.backup")
    removed = stolen.instance_id()
    stolen.stop_agent()
    office.sh(guide("quorate instance remove").replace("INSTANCE", removed))
    until("the relay stores the removal", lambda: removed in (HOME / "hub/agent/identity.json").read_text())

    office.sh("pkill -9 -f 'quorate [i]nit'; quorate backup restore before.backup --key-file node1/secret.key --data-dir node2")
    office.start("node2", "exec quorate server --config node1/node.toml --data-dir node2 --key-file node1/secret.key")
    until("the restored cluster", lambda: not office.attempt("quorate instance ls").returncode and hub.is_connected())
    stolen.run_agent()
    until("the refusal", lambda: "was removed from the cluster" in read_log("shop-1"))
    assert ecs.describe_container_instances(containerInstances=[removed])["containerInstances"][0]["status"] == "INACTIVE"
    assert "was revoked" in office.sh(f"timeout 20 quorate join {spare} --data-dir late", fails=True)


def stopped_task(ecs, machine):
    arns = ecs.list_tasks(containerInstance=machine.instance_id(), desiredStatus="STOPPED")["taskArns"]
    return max(ecs.describe_tasks(tasks=arns)["tasks"], key=lambda task: task["createdAt"])["taskArn"]


def metered():
    """An idle machine with one task and an encrypted network, on a metered line."""
    ecs, _ = head_office()
    one = shop("shop-1", "--metered")
    ecs.register_task_definition(family="idle", containerDefinitions=[{"name": "main", "image": BUSYBOX, "memory": 32, "command": ["sleep", "3600"]}])
    office.sh("quorate service create idle --daemon --task-definition idle")
    until("the task", lambda: one.is_connected() and one.instance_id() in running(ecs, "idle"))
    time.sleep(60)
    before = one.bytes_on_uplink()
    time.sleep(240)
    megabytes = (one.bytes_on_uplink() - before) * 15 / 1e6
    print(f"{megabytes:.2f} MB an hour")
    assert megabytes <= 0.5 and one.is_connected()


if __name__ == "__main__":
    main({"encrypted": encrypted, "second_day": second_day, "outage": outage, "restored": restored, "metered": metered})
