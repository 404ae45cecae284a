"""Machines and routers in namespaces, on an "internet" that is one bridge. The script itself runs on that internet, at 203.0.113.1.

Importing this module restarts the script in new network, mount and process namespaces, so that nothing is left behind.
"""

import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import time

if "SITES_HOME" not in os.environ:
    with tempfile.TemporaryDirectory(prefix="sites") as home:
        os.symlink(os.path.abspath(os.environ["QUORATE_BIN"]), f"{home}/quorate")
        clean = {"PATH": f"{home}:{os.environ['PATH']}:/usr/sbin:/sbin", "SITES_HOME": home, "HOME": home, "AWS_EC2_METADATA_DISABLED": "true"}
        clean.update((name, value) for name, value in os.environ.items() if name in ("QUORATE_COMPOSE", "QUORATE_TEST_SEED", "QUORATE_DEBIAN_IMAGE", "QUORATE_IMAGE_TOOLS", "QUORATE_NOMAD", "QUORATE_TOFU", "TF_CLI_CONFIG_FILE"))
        isolated = ["unshare", "--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child"]
        sys.exit(subprocess.call([*isolated, sys.executable, "-Bu", os.path.abspath(sys.argv[0]), *sys.argv[1:]], env=clean, cwd=home))

import boto3

HOME = pathlib.Path(os.environ["SITES_HOME"])
OFFICE = "203.0.113.1"
SUBNET = "subnet-0123456789abcdef0"
BUSYBOX = "quorate-test/busybox"
GUIDE = pathlib.Path(__file__).parents[3] / "docs/how-to/sites.md"


class Shell:
    """Runs commands in the namespaces that `prefix` enters."""

    def __init__(self, name, prefix=()):
        self.name, self.prefix = name, list(prefix)

    def attempt(self, script, seconds=240):
        command = [*self.prefix, "timeout", str(seconds), "bash", "-eo", "pipefail", "-c", f"cd {HOME}; {script}"]
        return subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace", check=False)

    def sh(self, script, fails=False, seconds=240):
        ended = self.attempt(script, seconds)
        assert bool(ended.returncode) == fails, f"{self.name}: {script}\n{ended.stdout[-3000:]}"
        return ended.stdout.strip()

    def start(self, log, script):
        with open(HOME / f"{log}.log", "a") as out:
            return subprocess.Popen([*self.prefix, "bash", "-c", f"cd {HOME}; {script}"], stdin=subprocess.DEVNULL, stdout=out, stderr=out)

    def page(self, address):
        """The page at `address`, or ''."""
        ended = self.attempt(f"curl -fsm 2 --noproxy '*' http://{address}/")
        return "" if ended.returncode else ended.stdout.strip()


office = Shell("office")


def read_log(name):
    return (HOME / f"{name}.log").read_text(errors="replace")


def until(what, look, seconds=120):
    began = time.time()
    while not (seen := look()):
        assert time.time() < began + seconds, f"timed out: {what}"
        time.sleep(0.5)
    print(f"{time.time() - began:5.1f} s  {what}")
    return seen


def guide(start):
    """The command of the guide to remote sites that starts with `start`."""
    blocks = re.findall(r"```sh\n(.*?)```", GUIDE.read_text(), re.DOTALL)
    return next(line for block in blocks for line in block.replace("\\\n", "").splitlines() if line.startswith(start))


def create_internet():
    office.sh(f"""mount -t tmpfs run /run; ip link set lo up
        ip link add internet address 02:00:00:00:00:01 type bridge; ip address add {OFFICE}/24 dev internet; ip link set internet up
        printf '127.0.0.1 localhost\\n{OFFICE} hq.example.com\\n' >hosts; mount --bind hosts /etc/hosts
        echo 'nameserver 127.0.0.9' >resolv.conf; mount --bind resolv.conf /etc/resolv.conf
        mkdir -p image/{{bin,tmp}}; cp {shutil.which("busybox")} image/bin; image/bin/busybox --list | grep -vx busybox | xargs -I% ln -s busybox image/bin/%
        tar -C image -cf image.tar .""")


def found(init):
    """Runs the command `init` at the office, and returns an ECS client."""
    create_internet()
    return start_first_node(office, init)


def start_first_node(shell, init):
    shell.start("node1", f"exec {init} --data-dir node1 --healthy-after 2s --blob-reserve-mib 0")
    until("the first node", lambda: "first-access-key" in read_log("node1").partition("This machine is node 1")[2])
    variables = office.sh(". node1/first-access-key; env | grep ^AWS_")
    os.environ.update((line.split("=", 1) for line in variables.splitlines()), AWS_DEFAULT_REGION="us-east-1")
    ecs = boto3.client("ecs", endpoint_url=os.environ["AWS_ENDPOINT_URL_ECS"].split(",")[0])
    ecs.create_cluster(clusterName="default")
    return ecs


def create_subnet():
    """Creates `SUBNET` in the default VPC, whose default group then admits the cluster."""
    until("the subnet", lambda: not office.attempt(f"quorate network create {SUBNET}").returncode)
    ec2 = boto3.client("ec2", endpoint_url=os.environ["AWS_ENDPOINT_URL_ECS"].split(",")[0])
    (group,) = ec2.describe_security_groups(Filters=[{"Name": "group-name", "Values": ["default"]}])["SecurityGroups"]
    ec2.authorize_security_group_ingress(GroupId=group["GroupId"], IpPermissions=[{"IpProtocol": "-1", "IpRanges": [{"CidrIp": "0.0.0.0/0"}]}])


def make_first_node_leader():
    """A busy machine may have elected another leader since the cluster started."""

    def leads():
        office.attempt("quorate node transfer 1")
        return re.search(r"^1 +LEADER ", office.attempt("quorate node ls").stdout, re.MULTILINE)

    until("node 1 leads", leads)


def token(command="quorate token create"):
    return re.search(r"qrt1\.\S+", office.sh(command))[0]


class Machine(Shell):
    """A machine with Docker, behind a router. With NAT its address is 192.168.1.10, at every site."""

    count = 0

    def __init__(self, name, has_nat=True):
        super().__init__(name)
        Machine.count += 1
        self.public = f"203.0.113.{10 + Machine.count}"
        self.address, self.gateway = ("192.168.1.10", "192.168.1.1") if has_nat else (self.public, OFFICE)
        self.router = Shell(f"{name}'s router", ["nsenter", f"--net=/run/netns/{name}"])
        office.sh(f"mkdir {name}; ip netns add {name}; ip link add {name} type veth peer name uplink netns {name}; ip link set {name} master internet up")
        self.router.sh("ip link add lan type bridge; ip link set lo up; ip link set lan up; ip link set uplink up")
        if has_nat:
            self.router.sh(f"""ip address add {self.public}/24 dev uplink; ip address add {self.gateway}/24 dev lan; echo 1 >/proc/sys/net/ipv4/ip_forward
                iptables -t nat -A POSTROUTING -o uplink -j MASQUERADE""")
        else:
            self.router.sh("ip link set uplink master lan")
        self.boot()

    def boot(self):
        ready = HOME / self.name / "booted"
        ready.unlink(missing_ok=True)
        script = f"mount -t tmpfs run /run; mount -t tmpfs shm /dev/shm; hostname {self.name}; touch {ready}; while :; do sleep 3600 & wait; done"
        self.init = office.start(self.name, f"exec unshare --net --mount --uts --pid --fork --mount-proc bash -c '{script}'")
        while not ready.exists():
            assert self.init.poll() is None, read_log(self.name)
            time.sleep(0.05)
        self.pid = office.sh(f"pgrep -P {self.init.pid}")
        self.prefix = ["nsenter", "-t", self.pid, "-n", "-m", "-u", "-p"]
        self.router.attempt("ip link del port; ip neigh flush all")
        self.router.sh(f"ip link add port type veth peer name eth0 netns {self.pid}; ip link set port master lan up")
        self.sh(f"ip link set lo up; ip link set eth0 up; ip address add {self.address}/24 dev eth0; ip route add default via {self.gateway}")
        self.start(f"{self.name}-docker", f"echo {{}} >/run/docker.json; exec dockerd --config-file /run/docker.json --data-root {HOME}/{self.name}/docker")

    def cut_power(self):
        os.kill(int(self.pid), 9)
        self.init.wait()

    def set_uplink(self, is_up):
        office.sh(f"ip link set {self.name} {'master internet' if is_up else 'nomaster'}")

    def wait_for_docker(self):
        until(f"Docker on {self.name}", lambda: not self.attempt(f"docker inspect {BUSYBOX} || docker import --change 'ENV PATH=/bin' image.tar {BUSYBOX}").returncode)

    def run_agent(self, command="quorate agent", flags="", variables="", pulls="prefer-cached"):
        self.wait_for_docker()
        settings = f"--data-dir {HOME}/{self.name}/agent --runtime docker --image-pull-behavior {pulls} --attribute name={self.name}"
        self.start(self.name, f"echo $$ >/run/agent.pid; exec env -i PATH=$PATH HOME={HOME}/{self.name} {variables} {command} {settings} {flags}")

    def stop_agent(self):
        self.sh("agent=$(cat /run/agent.pid); kill $agent; while kill -0 $agent 2>/dev/null; do sleep 0.1; done")

    def instance(self):
        listed = json.loads(office.sh("quorate instance ls --output json"))["containerInstances"]
        return next((one for one in listed if {"name": "name", "value": self.name} in one["attributes"]), {})

    def is_connected(self):
        return self.instance().get("agentConnected")

    def instance_id(self):
        return self.instance()["containerInstanceArn"].split("/")[-1]

    def bytes_on_uplink(self):
        """IP bytes in both directions."""
        (link,) = json.loads(office.sh(f"ip -j -s link show {self.name}"))
        return sum(way["bytes"] - 14 * way["packets"] for way in link["stats64"].values())


def main(checks):
    """Runs the check that the argument names. After a failure, prints what the cluster says."""
    try:
        checks[sys.argv[1]]()
    except Exception:
        print(office.attempt("quorate status || true; quorate instance ls; quorate events | tail -n 12").stdout)
        print(office.attempt("tail -n 6 $(ls *.log | grep -v docker) | cut -c -300").stdout)
        raise
