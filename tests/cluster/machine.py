"""A host that can be frozen and that can lose its power, with everything on it, on a kernel that others share.

It has processes, mounts, control groups, /run, /mnt, changes to /etc and /var, a host name and a boot id of its own,
anew at each boot; /srv and the service's data directory outlive them. What it does not have: block devices of its own
(each host sees the loop devices of all), a clock, a memory.
"""

from __future__ import annotations

import contextlib
import os
import re
import signal
import subprocess
import sys
import uuid
from collections.abc import Sequence
from pathlib import Path

from guest import newer_qemu
from harness import cli, programs, wait
from harness.cli import Cli, CommandFailed
from harness.runner import Skip
from testbed.fabric import Fabric, Node, Process, available

_BOOT = Path(__file__).with_name("boot.py")
#: Where a host sees its data directory.
DATA = Path("/var/lib/sanctum")
#: Enters a host from the program that `unshare` was: its child is the host's first process.
_ENTER = ("nsenter", "--net", "--mount", "--uts", "--cgroup")
#: A program that was entered belongs to the host's control group, as whoever it starts.
_JOIN = 'echo 0 2>/dev/null >/sys/fs/cgroup/cgroup.procs; exec "$@"'
#: The same for the service, which has a note of its number.
_SERVICE = f"echo $$ >/run/sanctumd.pid; {_JOIN}"
_HANG = 30.0


def needs_hosts() -> None:
    """Skips where no host can be made."""
    reason = available()
    if reason:
        raise Skip(reason)
    with contextlib.suppress(OSError):
        # Where it is a module, nobody may have needed it yet.
        subprocess.run(["modprobe", "overlay"], stderr=subprocess.DEVNULL, check=False)
    if "overlay" not in Path("/proc/filesystems").read_text():
        raise Skip("this kernel has no overlay file system")


def _groups() -> Path | None:
    """Where this machine has its control groups of version 2."""
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        place, _, kind = line.partition(" - ")
        if kind.startswith("cgroup2 "):
            return Path(place.split(" ")[4])
    return None


def _remove_group(group: Path) -> None:
    """Removes a control group that nobody is in, with those in it."""
    for place, _, _ in os.walk(group, topdown=False):
        with contextlib.suppress(OSError):
            os.rmdir(place)


def sweep() -> None:
    """Removes control groups that runs which are no more have left behind."""
    for group in (_groups() or Path("/nowhere")).glob("stb*-*"):
        made_by = re.match(r"stb(\d+)-", group.name)
        if made_by and not Path(f"/proc/{made_by[1]}").exists():
            _remove_group(group)


class Machine:
    """A host; off until `power_on`."""

    def __init__(self, fabric: Fabric, label: str, directory: Path) -> None:
        """`directory` takes a directory with what outlives a boot."""
        self.fabric = fabric
        self.label = label
        self.directory = directory / label
        #: Its data directory and its /srv, as they are seen from outside.
        self.data, self.srv = self.directory / "sanctum", self.directory / "srv"
        #: The kernel tells a loop device by the path of its file alone, and the hosts of all tests have one kernel.
        self.run_dir = f"/run/t{os.getpid()}-{label}"
        self.data.mkdir(parents=True, mode=0o700)
        self.srv.mkdir(mode=0o755)
        self.install(programs.directory())
        self.node: Node | None = None
        self.service: Process | None = None
        self._first: subprocess.Popen[bytes] | None = None
        self._group: Path | None = None
        self._started: list[Process] = []
        #: Lines that each boot adds to /etc/passwd.
        self.users = ""

    # -- power --

    def power_on(self) -> Node:
        """Boots it. It has no cables yet, and no program runs."""
        assert self.node is None, f"{self.label} is on"
        self.node = self.fabric.node(self.label)
        groups = _groups()
        group = self._group = groups / self.node.namespace if groups else None
        words = ["unshare", "--mount", "--uts", "--cgroup", "--pid", "--fork", "--kill-child"]
        words += [sys.executable, str(_BOOT), self.label, str(uuid.uuid4()), str(self.directory)]
        if group:
            group.mkdir()
            enter = f'echo 0 >"{group}/cgroup.procs"; exec "$@"'
            words = ["sh", "-c", enter, "sh", *self.node.words(words)]
        else:
            words = self.node.words(words)
        said = self.fabric.log_file(self.label)
        first = self._first = subprocess.Popen(
            words, stdin=subprocess.PIPE, stdout=said, stderr=said, start_new_session=True
        )

        def is_up() -> bool:
            text = Path(said.name).read_text(errors="replace")
            assert first.poll() is None, f"{self.label} does not boot: {text}"
            return "up\n" in text

        wait.until(f"{self.label} boots", is_up, _HANG)
        said.close()
        self.add_users()
        if os.environ.get("SANCTUM_QEMU") == "10":
            self.run(newer_qemu.install_command())
        return self.node

    def add_users(self) -> None:
        """Creates `users` in this boot."""
        if self.users:
            self.run(["sh", "-c", "cat >>/etc/passwd"], stdin=self.users)

    def power_off(self) -> None:
        """Ends everybody on it at once, and what the kernel keeps of them.

        Its cables have to be pulled before that (`Site.power_off`): or its end is heard, by closed connections.
        """
        first, node, group = self._first, self.node, self._group
        self._first = self.node = self._group = self.service = None
        if first is not None and first.stdin is not None:
            first.stdin.close()
            # A host ends when those who entered it have been told of everybody's end; after a freeze they stand still.
            for process in self._started:
                process.send(signal.SIGKILL)
            try:
                first.wait(_HANG)
            except subprocess.TimeoutExpired:
                first.kill()
                raise AssertionError(f"{self.label} does not end: somebody on it waits for the kernel") from None
            finally:
                for process in self._started:
                    process.stop()
                self._started.clear()
                if node is not None:
                    node.remove()
                    self.fabric.nodes.remove(node)
                if group is not None:
                    _remove_group(group)

    def freeze(self) -> None:
        """Stops everybody on it, as a hypervisor does. Its kernel goes on: it answers ARP and TCP."""
        self.run(["kill", "-STOP", "--", "-1"])

    def thaw(self) -> None:
        """Lets them go on."""
        self.run(["kill", "-CONT", "--", "-1"])
        # Who entered the host for them stopped when they did.
        for process in self._started:
            process.send(signal.SIGCONT)

    # -- programs --

    def words(self, words: Sequence[str], script: str = _JOIN) -> list[str]:
        """The command line that runs `words` on it."""
        assert self._first is not None, f"{self.label} is off"
        first = self._first.pid
        inside = f"--pid=/proc/{first}/ns/pid_for_children"
        return [*_ENTER, "--target", str(first), inside, "--", "sh", "-c", script, "sh", *words]

    def run(
        self, words: Sequence[str], *, seconds: float = _HANG, check: bool = True, stdin: str = ""
    ) -> subprocess.CompletedProcess[str]:
        """Runs a program to its end."""
        done = subprocess.run(
            self.words(words), input=stdin, capture_output=True, text=True, timeout=seconds, check=False
        )
        said = done.stderr.strip() or done.stdout.strip()
        assert not check or done.returncode == 0, f"{self.label}: {' '.join(words)}:\nexit {done.returncode}: {said}"
        return done

    def start(self, words: Sequence[str], script: str = _JOIN) -> Process:
        """Starts a program; it ends with the host at the latest."""
        log = self.fabric.log_file(self.label)
        popen = subprocess.Popen(
            self.words(words, script), stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
        )
        process = Process(words, popen, log)
        self._started.append(process)
        return process

    # -- its service --

    def install(self, directory: Path) -> None:
        """Its programs are those of a directory from now on."""
        self.programs, self.cli = directory, Cli(directory, self.data / "api.sock")

    def init(self, *words: str) -> None:
        """Makes its data directory."""
        self.run([str(self.programs / "sanctumd"), "init", "--data-dir", str(DATA), *words])

    def serve(self) -> None:
        """Starts its service and waits until it answers."""
        words = [*cli.service_command(self.programs, DATA), "--run-dir", self.run_dir]
        service = self.service = self.start(words, _SERVICE)

        def answers() -> bool:
            assert service.running(), f"the service of {self.label} ended: {service.output()}"
            try:
                return bool(self.cli.status())
            except CommandFailed:
                return False

        wait.until(f"the service of {self.label} answers", answers, _HANG)

    def kill_service(self) -> None:
        """kill -9 of the service alone: what it has started goes on."""
        assert self.service is not None
        self.run(["sh", "-c", "kill -9 $(cat /run/sanctumd.pid)"])
        self.service.popen.wait(_HANG)
        self.service = None
