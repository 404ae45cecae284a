"""Shops whose only way out is an HTTP proxy, or a slow line."""

import re
import time

from machines import (
    BUSYBOX,
    OFFICE,
    Machine,
    found,
    guide,
    main,
    office,
    read_log,
    token,
    until,
)
from shops import PAYLOAD, define, running

STICKY = [{"name": "data", "dockerVolumeConfiguration": {"scope": "shared", "autoprovision": True, "labels": {"quorate.sticky": "true"}}}]
PROXY = "Port 3128\nBasicAuth shop secret\nConnectPort 443\nConnectPort 6570\nConnectPort 2570\nConnectPort 3570\nLogLevel Connect\n"


def push(machine, name, megabytes=0):
    """Pushes busybox with a layer of random bytes, which then is on no machine. Returns the image's name."""
    machine.wait_for_docker()
    return machine.sh(f"""docker run --name layer --network none {BUSYBOX} dd if=/dev/urandom of=/big bs=1000000 count={megabytes}
        docker commit layer made; docker rm layer; quorate image push made --as {name} >pushed; docker rmi made >/dev/null; cat pushed""").split()[-1]


def behind_a_proxy():
    """Three nodes share the forwarded port 443, which the shop reaches only through a proxy with a password."""
    ecs = found(f"{guide('quorate init')} --advertise {OFFICE}")
    for number in (2, 3):
        listeners = f"--api {OFFICE}:{number}570 --peer {OFFICE}:{number}571 --health 127.0.0.1:{number}572"
        office.start(f"node{number}", f"exec quorate join {token('quorate token create --role node')} --data-dir node{number} --blob-reserve-mib 0 {listeners}")
    until("three voters", lambda: office.sh("quorate node ls").lower().count("follower") == 2)
    for every, port in [(3, 2571), (2, 3571), (1, 6571)]:
        office.sh(f"iptables -t nat -A PREROUTING -p tcp --dport 443 -m statistic --mode nth --every {every} --packet 0 -j REDIRECT --to-port {port}")
    shop = Machine("shop-1")
    shop.router.sh(f"printf '{PROXY}' >proxy.conf")
    image = push(shop, "till:1", 1)
    shop.router.sh("iptables -P FORWARD DROP")
    shop.router.start("proxy", "exec tinyproxy -d -c proxy.conf")
    variable, join = guide("HTTPS_PROXY=").replace("proxy.example.com", shop.gateway).replace("TOKEN", token(guide("quorate token create"))).split(" ", 1)
    wrong, variable = variable, variable.replace("USER:PASSWORD", "shop:secret")
    until("the CLI through the proxy", lambda: not shop.attempt(f"{variable} quorate cluster ls").returncode)
    said = shop.sh(f"{wrong} quorate cluster ls", fails=True)
    assert "the proxy 192.168.1.1:3128 did not connect" in said and "PASSWORD" not in said, said
    shop.run_agent(join, variables=variable)

    office.sh("echo 1234 | quorate secret set pin")
    container = {"name": "main", "image": image, "memory": 32, "stopTimeout": 1, "command": ["sh", "-c", "echo pin $PIN | tee /data/pin; sleep 3600"],
                 "secrets": [{"name": "PIN", "valueFrom": "pin"}], "mountPoints": [{"sourceVolume": "data", "containerPath": "/data"}]}
    until("the shop", shop.is_connected)
    ecs.register_task_definition(family="till", containerDefinitions=[container], volumes=STICKY)
    office.sh("quorate service create till --task-definition till --desired-count 1 --enable-execute-command --wait")
    until("the log", lambda: "pin 1234" in office.sh("quorate logs till"))
    for number in (6, 2, 3):
        assert office.sh(f"AWS_ENDPOINT_URL_ECS=https://{OFFICE}:{number}570 quorate exec till -- cat /data/pin") == "pin 1234"
    office.sh("quorate volume backup data; quorate volume verify data")
    assert "secret" not in read_log("shop-1")


def slow_line():
    """Old tasks serve during pulls, a pull resumes after a power cut, and an image for another architecture is not placed."""
    ecs = found(f"quorate init --advertise {OFFICE}")
    hub, shop = Machine("hub", has_nat=False), Machine("shop-1")
    hub.run_agent(f"quorate join {token()}")
    shop.run_agent("quorate join " + token("quorate token create --site shop-1"))
    until("the shop", shop.is_connected)
    define(ecs, "till", "v1", "host", port=8080)
    office.sh("quorate service create till --daemon --task-definition till --rollback --constraint 'memberOf:attribute:quorate.site exists' --wait")
    (first,) = running(ecs, "till").values()
    image = push(hub, "till:2", 20)
    define(ecs, "till", "v2", "host", f"{image}-missing", 8080)
    assert "unable to pull" in (said := office.sh("quorate service update till --task-definition till --wait", fails=True)), said
    assert [one["taskArn"] for one in running(ecs, "till").values()] == [first["taskArn"]]

    office.sh("tc qdisc add dev shop-1 root tbf rate 6mbit burst 32k latency 200ms")
    define(ecs, "till", "v2", "host", image, 8080)
    before = shop.bytes_on_uplink()
    office.sh("quorate service update till --task-definition till")
    while shop.bytes_on_uplink() < before + 14e6:
        assert shop.page("127.0.0.1:8080") == f"{PAYLOAD} v1"
        time.sleep(0.3)
    shop.cut_power()
    shop.boot()
    shop.run_agent()
    until("the new task", lambda: shop.page("127.0.0.1:8080") == f"{PAYLOAD} v2")
    print(f"{(carried := shop.bytes_on_uplink() - before) / 1e6:.1f} MB for a layer of 20 MB")
    assert carried < 27e6

    container = {"name": "main", "image": push(hub, "db:1", 8), "memory": 32, "stopTimeout": 1, "command": ["sh", "-c", "while :; do date +%s >>/data/times; sleep 0.5; done"],
                 "mountPoints": [{"sourceVolume": "data", "containerPath": "/data"}]}
    ecs.register_task_definition(family="db", containerDefinitions=[container], volumes=STICKY)
    office.sh("quorate service create db --task-definition db --desired-count 1 --constraint 'memberOf:attribute:name == hub' --wait; quorate service update db --constraint none --wait")
    (old,) = running(ecs, "db").values()
    move = office.start("move", f"quorate volume move data --to {shop.instance_id()}")
    until("the old task is told to stop", lambda: ecs.describe_tasks(tasks=[old["taskArn"]])["tasks"][0]["desiredStatus"] == "STOPPED")
    assert "db" in shop.sh("docker images --format '{{.Repository}}'")
    assert move.wait() == 0, read_log("move")

    ecs.put_attributes(attributes=[{"name": "ecs.cpu-architecture", "value": "arm64", "targetId": one.instance_id(), "targetType": "container-instance"} for one in (hub, shop)])
    define(ecs, "web", "v1", "bridge", image)
    office.sh("quorate service create web --task-definition web --desired-count 1")
    assert re.search(r"The image \S+/till:2 is built for amd64", said := office.attempt("quorate why web").stdout), said
    assert not ecs.list_tasks(serviceName="web")["taskArns"] and shop.page("127.0.0.1:8080")


main({"behind_a_proxy": behind_a_proxy, "slow_line": slow_line})
