"""Three virtual machines with cgroup v2 each run a node and an agent, with default settings. One project exhausts a resource on all of
them, while clients use another project's site and database. `tests/cgroup-v2 --neighbours` prepares the guest and runs this script.

The processor is emulated, and too slow for the default timeouts. The guests' clocks therefore run slower than the host's clock.
"""

import concurrent.futures
import json
import pathlib
import re
import shlex
import socket
import sys
import threading
import time

from machines import BUSYBOX, OFFICE, create_internet, office, until

SLOWDOWN = 6
LOAD_SECONDS = 25
REQUEST_SECONDS = 5
CGI = "mkdir -p /w/cgi-bin; printf '#!/bin/sh\\n%s' {} >/w/cgi-bin/order; chmod +x /w/cgi-bin/order; exec httpd -f -p 0.0.0.0:80 -h /w"
DATABASE = CGI.format(shlex.quote("echo; echo row >>/data/rows && sync /data/rows && echo stored"))
WEB = CGI.format(shlex.quote("echo; wget -qO- http://db/cgi-bin/order"))
QUERY = r"\x00\x01\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00\x05%05d\x04test\x00\x00\x01\x00\x01"
KILLS = "journalctl -b --no-pager | grep -c -e 'evicting the task' -e 'oom-kill:'"
# The command of each load, and a command that prints a number which the load raises on a machine.
LOADS = {
    "memory": ("exec tail /dev/zero", KILLS),
    "processes": ("f() { while :; do f & done; }; f 2>/dev/null & exec sleep 9999", "awk '/^processes/ {print int($2 / 2000)}' /proc/stat"),
    "disk": ("cat /dev/zero >/tmp/zeros; exec sleep 9999", KILLS),
    "logs": ("exec base64 /dev/urandom", "du -sm /var/lib/quorate/server/logs | cut -f 1"),
    "dns": (
        f"exec 3>/dev/udp/$$(awk '/^nameserver/ {{print $$2}}' /etc/resolv.conf)/53; while :; do printf '{QUERY}' $$RANDOM >&3; done",
        "awk '/^Udp: [0-9]/ {print int(($2 + $4) / 5000)}' /proc/net/snmp",
    ),
    "crashes": ("exit 1", "journalctl -b --no-pager -u docker | grep -c 'ignoring event'"),
}


class Guest:
    """A virtual machine, whose shell listens on port 23."""

    def __init__(self, number: int, root: pathlib.Path) -> None:
        self.name, self.address = f"guest{number}", f"203.0.113.{10 + number}"
        # A kernel that overrates its processor's frequency lets time pass more slowly.
        khz = int(float(re.findall(r"cpu MHz\s*: (\S+)", pathlib.Path("/proc/cpuinfo").read_text())[0]) * 1000) * SLOWDOWN
        kernel = f"root=/dev/vda rw console=ttyS0 quiet net.ifnames=0 systemd.hostname={self.name} systemd.setenv=ADDRESS={self.address}"
        office.sh(f"mkfs.ext4 -q -d {root} {self.name}.disk 4G; ip tuntap add {self.name} mode tap; ip link set {self.name} master internet up")
        office.start(self.name, f"""exec qemu-system-x86_64 -cpu max -m 1536 -nographic -no-reboot -kernel {root}/vmlinuz -initrd {root}/initrd.img \
            -drive file={self.name}.disk,format=raw,if=virtio,cache=unsafe -nic tap,ifname={self.name},script=no,model=virtio,mac=02:00:00:00:01:0{number} \
            -append '{kernel} tsc_early_khz={khz} tsc=reliable clocksource=tsc'""")

    def attempt(self, script: str) -> tuple[bool, str]:
        """Whether the script has succeeded, and its output."""
        try:
            with socket.create_connection((self.address, 23), timeout=200 * SLOWDOWN) as shell:
                key = ". /var/lib/quorate/server/first-access-key 2>/dev/null; export HOME=/root; cd"
                shell.sendall(f"{key}; env --default-signal bash -ec {shlex.quote(script)} </dev/null 2>&1 && printf +; exit\n".encode())
                output = shell.makefile(errors="replace").read()
        except OSError as error:
            return False, str(error)
        return output.endswith("+"), output.removesuffix("+").strip()

    def sh(self, script: str) -> str:
        has_succeeded, output = self.attempt(script)
        assert has_succeeded, f"{self.name}: {script}\n{output[-3000:]}"
        return output


def install(root: pathlib.Path) -> list[Guest]:
    """Follows the installation guide."""
    create_internet()
    guests = [Guest(number, root) for number in (1, 2, 3)]
    image = f"""mkdir -p image/{{bin,tmp}}; cp /bin/busybox /bin/bash image/bin; busybox --list | grep -vx busybox | xargs -I% ln -s busybox image/bin/%
        ldd /bin/bash | grep -o '/[^ ]*' | xargs cp --parents -t image; tar -C image -c . | docker import --change 'ENV PATH=/bin' - {BUSYBOX}"""

    def prepare(guest: Guest) -> None:
        until(f"{guest.name} has booted", lambda: guest.attempt("docker info | grep 'Cgroup Version: 2'")[0], 100 * SLOWDOWN)
        guest.sh(f"{image}; /opt/deploy/install server; /opt/deploy/install agent")
        guest.sh(f"date -s @{began + (time.time() - began) / SLOWDOWN}")

    began = time.time()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(prepare, guests))
    node, agent = re.findall(r"^quorate join \S+", guests[0].sh("quorate init"), re.MULTILINE)
    for guest in guests[1:]:
        guest.sh(node)
    for guest in guests:
        guest.sh(agent)
    return guests


def up(guest: Guest, name: str, services: dict[str, dict[str, object]], flags: str = "") -> None:
    services = {key: {"image": BUSYBOX, "restart": "always", **own} for key, own in services.items()}
    file = json.dumps({"name": name, "services": services, "volumes": {"data": {}}})
    guest.sh(f"echo {shlex.quote(file)} >{name}.yaml; quorate up -f {name}.yaml --accept-risks {flags}")


def order(guest: Guest, outcomes: list[str], ended: threading.Event) -> None:
    """Writes a row through the site until the load has ended."""
    while not ended.wait(0.5 * SLOWDOWN):
        curl = f"curl -sSm {REQUEST_SECONDS * SLOWDOWN} http://{guest.address}:8080/cgi-bin/order"
        outcomes.append(office.attempt(curl).stdout.strip())


def fingerprint(guests: list[Guest]) -> list[str]:
    """Changes with each election, and with each restart of a daemon or of the site's containers."""
    script = """curl -s http://127.0.0.1:6572/metrics | grep '^quorate_raft_term'
        systemctl show -p MainPID quorate-server quorate-agent docker; docker ps -q --filter label=role=site"""
    return [guest.sh(script) for guest in guests]


def withstands(guests: list[Guest], name: str) -> bool:
    """Runs one load on every machine, and says whether the site and the control plane were unharmed."""
    command, meter = LOADS[name]

    def levels() -> list[int]:
        return [int(guest.attempt(meter)[1]) for guest in guests]

    before, levels_before = fingerprint(guests), levels()
    outcomes: list[str] = []
    ended = threading.Event()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        clients = [pool.submit(order, guest, outcomes, ended) for guest in guests]
        try:
            load = {"command": ["bash", "-c", command], "deploy": {"mode": "global"}, "stop_grace_period": "1s"}
            up(guests[0], "noise", {name: load}, "--detach")
            time.sleep(LOAD_SECONDS * SLOWDOWN)
            until(f"the load {name}", lambda: all(now > then for now, then in zip(levels(), levels_before, strict=True)), 60 * SLOWDOWN)
            guests[0].sh("quorate down -f noise.yaml")
        finally:
            ended.set()
    for client in clients:
        client.result()
    failures, after = [it for it in outcomes if it != "stored"], fingerprint(guests)
    print(f"RESULT {name}: {len(failures)} of {len(outcomes)} requests failed", *set(failures))
    if after != before:
        print(f"RESULT {name}: an election or a restart: {before} became {after}")
    return bool(outcomes) and not failures and after == before


def main(root: pathlib.Path, loads: list[str]) -> bool:
    guests = install(root)
    site = {"labels": {"role": "site"}}
    up(guests[0], "shop", {
        "db": {**site, "command": ["sh", "-c", DATABASE], "volumes": ["data:/data"], "expose": [80]},
        "web": {**site, "command": ["sh", "-c", WEB], "ports": ["8080:80"], "deploy": {"replicas": 3}},
    })
    # The outside name server never answers, so that forwarded queries pile up.
    with socket.socket(type=socket.SOCK_DGRAM) as name_server:
        name_server.bind((OFFICE, 53))
        verdicts = [withstands(guests, name) for name in loads]
    if not all(verdicts):
        for guest in guests:
            print(guest.attempt("journalctl -b --no-pager | grep -e WARN -e ERROR -e oom-kill: | tail -n 20 | cut -c -300")[1])
    return all(verdicts)


if __name__ == "__main__":
    sys.exit(not main(pathlib.Path(sys.argv[1]), sys.argv[2:] or list(LOADS)))
