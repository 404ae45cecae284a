"""What the operator does and suffers. Each procedure uses the commands of the manual, and repeats a command that is refused."""

import itertools
import shutil
import threading
import time
from collections.abc import Callable
from typing import TypeVar

from cluster import (
    BUCKET,
    BUCKET_SECRET,
    IMAGE,
    PATIENCE_S,
    SPARE,
    VOLUME,
    Cluster,
    GaveUp,
    join_line,
    read_rows,
    until,
)
from history import History, Operation, Reading, Refusal, now, say
from machines import CommandFailed, Machine

RETRY_PAUSE_S = 6
ERASE_NODE = "systemctl disable --now quorate-server; rm -rf /var/lib/quorate/server"
# An operator who restores the control plane does not also rotate its keys or replace its nodes.
CONFLICTS = {"rotate": ["rotate"], "replace-node": ["replace-node"], "restore-nodes": ["rotate", "replace-node"]}
LOCKS = {name: threading.Lock() for name in ("rotate", "replace-node")}
# The numbers of the steps whose `deploy` or `up` is running.
DEPLOYING: set[int] = set()
# The tag 1 belongs to the Compose file.
DEPLOYED_TAGS = itertools.cycle((2, 3))

Result = TypeVar("Result")


class Procedure:
    """Carries out one operation. Each kind of the plan is a method."""

    def __init__(self, cluster: Cluster, history: History, operation: Operation) -> None:
        self.cluster = cluster
        self.history = history
        self.operation = operation
        self.step = operation.step
        self.machine = cluster.machines[self.step.machine]

    def insist(self, attempt: Callable[[], Result]) -> Result:
        deadline = now() + PATIENCE_S
        last = ""
        while (began := now()) < deadline:
            try:
                return attempt()
            except CommandFailed as error:
                self.operation.refusals.append(Refusal(began, now(), str(error)))
                if str(error) != last:
                    say(f"  {self.operation} is refused: {error}")
                last = str(error)
            time.sleep(RETRY_PAUSE_S)
        raise GaveUp(last)

    def quorate(self, arguments: str) -> str:
        return self.insist(lambda: self.cluster.quorate(arguments))

    def sh(self, machine: Machine, script: str, stdin: bytes = b"") -> str:
        return self.insist(lambda: machine.sh(script, stdin))

    def roll_out(self, arguments: str) -> None:
        """`deploy` and `up` supersede each other, so the loser waits for the winner before it tries again."""

        def attempt() -> None:
            if self.operation.refusals:
                until("the other deployment", lambda: not DEPLOYING)
            DEPLOYING.add(self.step.number)
            try:
                self.cluster.quorate(f"{arguments} --timeout 240")
            finally:
                DEPLOYING.remove(self.step.number)

        self.insist(attempt)

    def deploy(self) -> None:
        image = f"{IMAGE}:{next(DEPLOYED_TAGS)}"
        self.operation.deploys["web"] = {image}
        self.roll_out(f"deploy shop-web --image {image}")

    def up(self) -> None:
        for service in self.step.variant.split():
            self.cluster.versions[service] = str(self.step.number)
        # An unchanged service is deployed too if a restore has taken it back to an earlier version.
        self.operation.deploys = {service: {f"{IMAGE}:1", version} for service, version in self.cluster.versions.items()}
        self.roll_out("up")

    def move(self) -> None:
        self.quorate(f"volume move {VOLUME}")

    def back_up(self) -> None:
        self.quorate(f"volume backup {VOLUME}" if self.step.variant == "volume" else "backup offsite --verify")

    def drill(self) -> None:
        """how-to/runbook.md, "Rehearse a restore"."""
        spare = self.cluster.spare
        as_of = now()
        self.quorate("backup offsite --now")
        self.cluster.install(spare)

        def restore() -> None:
            spare.upload(self.cluster.home, "secret.key")
            spare.sh(f"quorate backup restore {BUCKET} --drill --key-file secret.key --access-key KEY_ID", BUCKET_SECRET)

        self.insist(restore)
        quorate = ". /var/lib/quorate/server/first-access-key; quorate"
        until("the drill's node", lambda: "restore drill" in spare.sh(f"{quorate} status"))
        spare.sh(join_line(spare.sh(f"{quorate} token create")))
        until("the drill's instance", lambda: spare.sh(f"{quorate} instance ls | grep 'ACTIVE *yes'"))
        spare.sh(f"{quorate} volume recover --all --yes")
        self.history.readings.append(Reading(str(self.operation), as_of, read_rows(SPARE)))
        spare.erase()

    def restore_volume(self) -> None:
        def attempt() -> None:
            began = now()
            backup = self.cluster.quorate(f"volume backup {VOLUME}").rpartition("backup ")[2].split()[0]
            time.sleep(5)
            self.operation.rewinds_to = min(began, self.operation.rewinds_to)
            self.cluster.quorate(f"volume restore {VOLUME} --backup {backup}")

        self.insist(attempt)

    def restore_nodes(self) -> None:
        """how-to/runbook.md, "All nodes are lost". The backup is `duration_s` old by then."""
        shutil.rmtree(self.cluster.home / "blobs", ignore_errors=True)
        (self.cluster.home / "cluster.backup").unlink(missing_ok=True)
        self.quorate("backup save cluster.backup --blobs blobs --key-file secret.key")
        time.sleep(self.step.duration_s)
        say(f"  {self.operation}: all nodes are lost")
        for machine in self.cluster.machines.values():
            self.sh(machine, ERASE_NODE)

        def restore() -> None:
            self.machine.upload(self.cluster.home, "cluster.backup blobs secret.key")
            self.machine.sh(f"""{ERASE_NODE}; quorate backup restore cluster.backup --blobs blobs --key-file secret.key
                rm -r cluster.backup blobs secret.key""")

        self.insist(restore)
        self.quorate("backup take-over --yes")
        for machine in self.cluster.machines.values():
            if machine is not self.machine:
                self.join_node(machine, "")
        until("three voters", lambda: len(self.cluster.voters()) == 3)
        self.insist(self.choose_copy)
        # Until then, the loss of the first node would lose images and backups.
        until("copies of the blobs", lambda: all(one["status"] != "Too few copies" for one in self.cluster.problems()))

    def choose_copy(self) -> None:
        """reference/backups.md: if `volume ls` shows a `SUPERSEDED` copy and no `NEWER` copy, the operator chooses that copy."""
        listed = until("every machine's copies", lambda: None if (seen := self.cluster.ask("volume ls")).get("unreportedInstances") else seen)
        if any(one["newer"] for one in listed["copies"]):
            return
        for copy in listed["copies"]:
            if copy["status"] == "CURRENT" and copy["superseded"]:
                self.cluster.quorate(f"volume use {VOLUME} --instance {copy['containerInstanceArn']} --generation {copy['generation']}")

    def join_node(self, machine: Machine, flags: str) -> None:
        def attempt() -> None:
            # If a reboot has interrupted the last attempt, `quorate join` advises this command.
            if any("already belongs to node" in one.message for one in self.operation.refusals[earlier:]):
                machine.sh("systemctl enable --now quorate-server")
            else:
                machine.sh(join_line(self.cluster.quorate(f"token create --role node {flags}")))

        earlier = len(self.operation.refusals)
        self.insist(attempt)

    def rotate(self) -> None:
        self.quorate(f"{self.step.variant} rotate")
        self.insist(lambda: self.cluster.fetch_keys(self.machine))

    def replace_node(self) -> None:
        """how-to/runbook.md, "Replace a node". The new node is on the old node's machine."""
        old = until("three voters", lambda: voters if len(voters := self.cluster.voters()) == 3 else None)[self.machine.address]
        self.sh(self.machine, ERASE_NODE)
        self.join_node(self.machine, f"--replaces {old}")
        until("the new voter", lambda: self.cluster.voters().get(self.machine.address, old) != old)

    def roll(self) -> None:
        instance = self.insist(lambda: self.cluster.instance(self.machine.address))
        action = start = f"--hook patch {instance} --timeout 4m {self.step.variant}"

        def attempt() -> None:
            nonlocal action
            try:
                self.cluster.quorate(f"instance roll {action}")
            except CommandFailed as error:
                action = "--resume" if "--resume" in str(error) else "--status --wait" if "in progress" in str(error) else start
                raise

        self.insist(attempt)

    def reboot(self) -> None:
        if self.step.variant == "clean":
            self.machine.shut_down()
        else:
            self.machine.power_off()
        time.sleep(self.step.duration_s)
        self.machine.boot()

    def cut_link(self) -> None:
        self.machine.set_link(False)
        time.sleep(self.step.duration_s)
        self.machine.set_link(True)

    def fill_disk(self) -> None:
        self.machine.fill_disk()
        time.sleep(self.step.duration_s)
        self.machine.free_disk()
