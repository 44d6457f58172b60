"""The leader, the acting node or the SAN is killed at each step of creating, importing, cloning and deleting a VM.

The test recognizes a step from outside, and pauses a service to hold the operation there until the kill.
"""

from __future__ import annotations

import contextlib
import os
import random
import signal
import socket
import struct
from collections import Counter

from cluster.clustered import ask, peek, sanctum
from cluster.machine import Machine
from cluster.site import Site
from harness import wait
from harness.model import MIB
from harness.runner import Context, case
from vms.site import disk_file, pool_directory, pool_disks, pooled, refused

SIZE = 48 * MIB
DATA = random.Random(32).randbytes(SIZE)
COMMANDS = {
    "create": ("create", "new", "--disk=48M", "--uefi", "--offline"),
    "import": ("import", "new", "/srv/disk.raw", "--uefi"),
    "clone": ("clone", "source", "new"),
    "delete": ("delete", "new", "--delete-disks", "--yes"),
}
STEPS = {
    "create": ("accepted", "intent", "file", "exported", "committed"),
    "import": ("accepted", "intent", "file", "exported", "data", "committed"),
    "clone": ("accepted", "intent", "file", "data", "exported", "committed"),
    "delete": ("accepted", "intent", "unexported", "unlinked"),
}


def service_pid(host: Machine) -> int:
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(str(host.data / "api.sock"))
        return struct.unpack("3i", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[0]


def has_vm(node: Machine) -> bool:
    return any(vm["role"] == "new" for vm in peek(node, "/machines"))


class Crashes:
    """A cluster of three nodes with the VM `source`. Each run works on the VM `new`."""

    def __init__(self, place: Site) -> None:
        self.place, self.directory = place, pool_directory(place)
        for node in place.nodes:
            (node.srv / "disk.raw").write_bytes(DATA)
        sanctum(place.nodes[0], "vm", "import", "source", "/srv/disk.raw", "--uefi")
        self.disks = set(pool_disks(place.nodes[0]))
        self.files = set(self.directory.iterdir())
        self.targets = len(place.san.cli.targets())

    def leader_and_actor(self) -> tuple[Machine, Machine]:
        def agreed():
            views = [peek(node) for node in self.place.nodes]
            leaders = {view.get("leader") for view in views}
            is_up = all(view["quorum"] and all(one["state"] != "down" for one in view["nodes"]) for view in views)
            return is_up and next((node for node in self.place.nodes if {node.label} == leaders), None)

        leader = wait.until("all nodes follow one leader", agreed, 90, 0.1)
        return leader, next(node for node in self.place.nodes if node is not leader)

    def new_files(self) -> set:
        return set(self.directory.iterdir()) - self.files

    def has_data(self) -> bool:
        with contextlib.suppress(FileNotFoundError):
            return any(file.stat().st_blocks * 512 > MIB for file in self.new_files())
        return False

    def hold(self, operation: str, step: str, actor: Machine):
        """Starts the operation, and returns its command once the operation is paused at `step`."""
        san, files = self.place.san, self.new_files()
        pids = {host: service_pid(host) for host in (san, actor)}
        tasks = len(peek(actor, "/tasks", below=""))

        def reach(condition) -> None:
            wait.until(f"{operation} reaches the step {step}", condition, 60, 0.001)

        def pause(host: Machine) -> None:
            os.kill(pids[host], signal.SIGSTOP)

        def is_exported() -> bool:
            return 'label = "new-disk0"' in (san.data / "settings/current.toml").read_text()

        if step == "intent":
            pause(san)
        command = actor.start([str(actor.programs / "sanctum"), "vm", *COMMANDS[operation]])
        if step == "exported":
            reach(self.new_files)
            pause(actor)
        conditions = {
            "accepted": lambda: len(peek(actor, "/tasks", below="")) > tasks + (operation == "import"),
            "intent": lambda: any(disk["state"] != "ready" for disk in peek(actor, "/pools/main")["disks"]),
            "file": self.new_files,
            "data": self.has_data,
            "exported": is_exported,
            "committed": lambda: has_vm(actor),
            "unexported": lambda: not is_exported(),
            "unlinked": lambda: files - self.new_files(),
        }
        reach(conditions[step])
        pause(san)
        pause(actor)
        return command

    def run(self, operation: str, step: str, role: str) -> str:
        if operation == "delete":
            sanctum(self.leader_and_actor()[1], "vm", *COMMANDS["clone"])
        leader, actor = self.leader_and_actor()
        victim = {"leader": leader, "node": actor, "SAN": self.place.san}[role]
        pid = service_pid(victim)
        command = self.hold(operation, step, actor)
        os.kill(pid, signal.SIGKILL)
        for host in {self.place.san, actor} - {victim}:
            host.thaw()
        victim.service.send(signal.SIGCONT)
        victim.service.popen.wait(30)
        victim.serve()
        succeeded = command.popen.wait(120) == 0
        self.leader_and_actor()
        exists = self.check(actor, bytes(SIZE) if operation == "create" else DATA)
        assert not succeeded or exists == (operation != "delete"), command.output()
        assert exists or step != "committed"
        return "whole" if exists else "absent"

    def check(self, node: Machine, content: bytes) -> bool:
        """Whether the VM exists. Checks that it is whole, deletes it, and checks that nothing is left."""

        def settled():
            view = peek(node, "/pools/main")
            return "error" not in view and all(disk["state"] == "ready" for disk in view["disks"])

        wait.until("no disk is unfinished, orphaned or missing", settled, 90, 0.1)
        if exists := has_vm(node):
            assert set(pool_disks(node)) == self.disks | {"new-disk0", "new-efi"}
            is_intact = disk_file(self.place, "new-disk0", node=node).read_bytes() == content
            assert is_intact
            delete = [str(node.programs / "sanctum"), "vm", *COMMANDS["delete"]]
            wait.until("the VM is unlocked and deleted", lambda: node.run(delete, check=False).returncode == 0, 30, 0.3)
            wait.until("its disks are deleted", settled, 60, 0.1)
        assert set(pool_disks(node)) == self.disks
        assert set(self.directory.iterdir()) == self.files
        assert len(self.place.san.cli.targets()) == self.targets
        return exists


def crash(context: Context, runs: list[tuple[str, str, str]]) -> None:
    with pooled(context, nodes=3) as place:
        crashes, results = Crashes(place), Counter()
        for run in runs:
            print(*run)  # noqa: T201 - shown if the run fails
            results[crashes.run(*run)] += 1
        is_intact = disk_file(place, "source-disk0").read_bytes() == DATA
        assert is_intact
        context.note(f"{len(runs)} kills: {dict(results)}")


def every_step(operation: str) -> list[tuple[str, str, str]]:
    return [(operation, step, role) for step in STEPS[operation] for role in ("leader", "node", "SAN")]


@case(seconds=400)
def test_kills_leave_a_whole_vm_or_nothing(context: Context) -> None:
    crash(context, [("import", "data", "node"), ("clone", "file", "SAN"), ("delete", "unexported", "leader")])


@case(seconds=900)
def test_long_create(context: Context) -> None:
    crash(context, every_step("create"))


@case(seconds=900)
def test_long_import(context: Context) -> None:
    crash(context, every_step("import"))


@case(seconds=900)
def test_long_clone(context: Context) -> None:
    crash(context, every_step("clone"))


@case(seconds=900)
def test_long_delete(context: Context) -> None:
    crash(context, every_step("delete"))


@case(seconds=300)
def test_long_the_leader_cleans_up_after_a_node_that_stays_off(context: Context) -> None:
    with pooled(context, nodes=3) as place:
        crashes = Crashes(place)
        leader, other = crashes.leader_and_actor()
        crashes.hold("clone", "exported", leader)
        place.power_off(leader)
        place.san.thaw()
        assert not crashes.check(other, DATA)
        assert "was canceled because the node is down" in str(ask(other, "cluster", "events"))
        sanctum(other, "vm", "template", "source")
        assert "is a template" in refused(other, "vm", "start", "source")
