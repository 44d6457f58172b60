"""A role and a VM that write to the storage, and measure their pauses."""

from __future__ import annotations

import contextlib
import itertools
import os
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Iterator

from cluster.guests import boot_sector
from cluster.machine import Machine
from harness import wait
from storage import verifier
from storage.office import POOL, SECONDS, Host, Office


def longest_pause(times: list[float], since: float) -> float:
    """The longest time between two writes, of which the later one came after `since`."""
    return max(end - start for start, end in itertools.pairwise(times) if end > since)


class Ledger:
    """What a `verifier` has recorded."""

    def __init__(self, name: str, hosts: list[Machine]) -> None:
        self.name, self.path = name, hosts[0].directory.parent / f"{name}.ledger"
        self.path.touch()
        for host in hosts:
            shutil.copy(verifier.__file__, host.srv)

    def commands(self, path: str) -> list[str]:
        """The `sanctum` commands that start the role. `path` is the ledger as the hosts see it."""
        program = f"--program {sys.executable} -- /srv/verifier.py {{disk:{self.name}}} {path}"
        return [
            f"cluster disk create {self.name} --size 64M --pool {POOL}",
            f"cluster role add {self.name} --disk {self.name} {program}",
        ]

    def lines(self, kind: str) -> list[str]:
        """The lines of one kind."""
        return [line for line in self.path.read_text().splitlines() if line.startswith(kind)]

    def verify(self, since: float = 0.0) -> float:
        """Waits until every block has been checked and rewritten. Returns the longest pause."""
        wanted = len(self.lines("wrote")) + verifier.SLOTS + 1
        wait.until(f"{self.name} writes", lambda: self.lines("stale") or len(self.lines("wrote")) > wanted, SECONDS, 0.2)
        assert not self.lines("stale")
        return longest_pause([float(line.split()[2]) for line in self.lines("wrote")], since)

    def stalls(self, seconds: float) -> None:
        """Checks that no read or write completes for this long. One write may have been on its way."""
        before = len(self.lines("wrote"))
        with contextlib.suppress(wait.TimedOut):
            wait.until("a write", lambda: len(self.lines("wrote")) > before + 1, seconds, 0.5)
        assert len(self.lines("wrote")) <= before + 1 and not self.lines("stale")

    @contextlib.contextmanager
    def undisturbed(self, what: str, limit: float = SECONDS) -> Iterator[None]:
        """The role survives the block without an error, a restart or a longer pause."""
        before, began = (self.lines("start"), self.lines("error")), time.time()
        yield
        pause = self.verify(began)
        print(f"{what}: {self.name} paused for {pause:.1f} s")
        assert (self.lines("start"), self.lines("error")) == before
        assert pause <= limit


def place(role: str, node: Host, owner: Host) -> None:
    """Moves a role to `node`, and its LUN to the gateway `owner`."""
    node.run(f"cluster node resume {node}")
    wait.until(f"{role} runs", lambda: node.ask(f"cluster role show {role}")["state"] == "online", SECONDS, 0.5)
    if node.ask(f"cluster role show {role}")["node"] != node.name:
        node.run(f"cluster role move {role} {node}")
    (device,) = (lun["device"] for lun in owner.ask("gateway status")["luns"] if f"-{role}-" in lun["device"])
    owner.run(f"gateway move {device} {owner}")


def writer(office: Office, name: str, node: Host, owner: Host) -> Ledger:
    """Starts a `verifier` as a role."""
    ledger = Ledger(name, [host.machine for host in office.servers])
    for command in ledger.commands(str(ledger.path)):
        node.run(command)
    place(name, node, owner)
    ledger.verify()
    return ledger


def guest_image() -> bytes:
    """The counting guest, at 19 writes a second. It halts at its first I/O error."""
    sector, retry = boot_sector(19), bytes.fromhex("cd1372f2")
    assert sector.count(retry) == 1
    return sector.replace(retry, bytes.fromhex("cd1372fe")).ljust(1 << 20, b"\0")


def create_vm(host: Host, name: str, pool: str = POOL, image: bytes = b"") -> None:
    """Starts that guest, or another."""
    (host.machine.srv / "guest.img").write_bytes(image or guest_image())
    host.run(f"vm import {name} /srv/guest.img --pool {pool} --memory 32M --cpus 1 --bios --bus virtio --start")


class Guest:
    """Follows the serial console of that guest, which prints a character after each write."""

    def __init__(self, host: Machine, name: str) -> None:
        self.times: list[float] = []
        words = host.words([str(host.programs / "sanctum"), "vm", "serial", name])
        self._console = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
        self._reader = threading.Thread(target=self._read, daemon=True)

    def _read(self) -> None:
        while self._console.stdout and os.read(self._console.stdout.fileno(), 4096):
            self.times.append(time.time())

    def pause(self, since: float = 0.0) -> float:
        """Waits for more writes, and returns the longest pause."""
        wanted = len(self.times) + 20
        wait.until("the guest writes", lambda: len(self.times) > wanted, SECONDS, 0.2)
        return longest_pause(self.times, since)

    def __enter__(self) -> Guest:
        self._reader.start()
        self.pause()
        return self

    def __exit__(self, *_: object) -> None:
        with self._console:
            os.killpg(self._console.pid, 9)
            self._reader.join(SECONDS)
