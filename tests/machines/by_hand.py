"""The same guest once more on the nodes of a cluster, moved by hand: its QEMUs are told by QMP, and nobody looks after them.

What a move by the cluster takes beyond that is the cluster's own part. Machine and QEMU are those of the cluster, and so is
the network that memory goes over. Its disk is a LUN of the same SAN, by the NBD export of our initiator, which both nodes
have all the time: nobody fences.
"""

from __future__ import annotations

import contextlib
import functools
import json
import re
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cluster.clustered import ask, sanctum
from cluster.guests import BRIDGE, owner
from cluster.machine import Machine
from cluster.site import NETS, PRIVATE, PUBLIC, Site
from harness import wait
from harness.runner import expect, expect_equal
from machines import beats
from machines.beats import Beats
from machines.outside import HANG, NAME, SIZE, Guest, Hop, Outside, listening
from machines.records import Records

#: Its disk, and where its guest answers.
DISK, ADDRESS = "by-hand", f"{NETS[PUBLIC]}.61"
_HARDWARE, _TAP = "52:54:00:77:00:61", "by-hand"
#: Where a node waits for its memory.
_PORT = 4444
#: The downtime limits in milliseconds, as in the cluster: at first, and from this pass on.
_FIRST_LIMIT, _LATER_LIMIT, _LATER_PASS = 20, 100, 6


class Qemu:
    """One of its QEMUs, by QMP."""

    def __init__(self, process: subprocess.Popen[bytes], monitor: Path) -> None:
        self._process, self._socket = process, socket.socket(socket.AF_UNIX)
        self._socket.settimeout(HANG)
        wait.until("QEMU listens", lambda: self._connects(monitor), HANG, 0.002)
        self._lines = self._socket.makefile("rb")
        self.ask("qmp_capabilities")

    def _connects(self, monitor: Path) -> bool:
        expect(self._process.poll() is None, f"QEMU has ended: {monitor.with_name('log').read_text()}")
        try:
            self._socket.connect(str(monitor))
        except (FileNotFoundError, ConnectionRefusedError):
            return False
        return True

    def ask(self, command: str, **arguments: Any) -> Any:
        """One command; its arguments have `_` where QEMU has `-`."""
        named = {name.replace("_", "-"): value for name, value in arguments.items()}
        self._socket.sendall(json.dumps({"execute": command, "arguments": named}).encode())
        while line := self._lines.readline():
            answer = json.loads(line)
            expect("error" not in answer, f"{command}: {answer}")
            # Others are its greeting, and events.
            if "return" in answer:
                return answer["return"]
        raise AssertionError(f"{command}: QEMU has ended")

    def end(self) -> None:
        """Ends it at once."""
        with contextlib.suppress(OSError, AssertionError):
            self.ask("quit")
        self._lines.close()
        self._socket.close()
        self._process.wait(HANG)


@functools.cache
def _dh_group() -> str:
    """Without a group, QEMU takes seconds to make one."""
    words = ["openssl", "genpkey", "-genparam", "-algorithm", "DH", "-pkeyopt", "group:ffdhe2048"]
    return subprocess.run(words, capture_output=True, text=True, timeout=60, check=True).stdout


def _started(place: Site) -> list[str]:
    """The words with which the cluster has started its own machine, which has not moved yet."""
    node = owner(place, NAME).node
    assert node is not None
    for number in node.pids():
        words = Path(f"/proc/{number}/cmdline").read_text(errors="replace").split("\0")[:-1]
        if words and "qemu-system" in words[0]:
            # Its guest runs as soon as it can, and has private memory.
            if "memory-backend=pc.ram" in words:
                end = words.index("memory-backend=pc.ram") + 1
                del words[end - 4 : end]
            # The node's QEMU is a script, which adds the words before the name.
            return ["qemu-system-x86_64", *(word for word in words[words.index("-name") :] if word != "-S")]
    raise AssertionError("the cluster's machine does not run")


class ByHand(Guest):
    """See the module."""

    def __init__(self, place: Site, heard: Beats, records: Records, target: str) -> None:
        super().__init__(place, heard, records)
        self._words, self._count = _started(place), 0
        self._exports = {node.label: self._connect(node, target) for node in place.nodes}
        self._here = place.nodes[0]
        self.qemu = self._start(self._here)

    def _connect(self, node: Machine, target: str) -> dict[str, str]:
        """Gives a node the disk and a tap; what its QEMU has to be told in place of the cluster's."""
        words = ["--portal", self.place.portal, "--via", "nbd", "--favourite", "false"]
        sanctum(node, "initiator", "connect", target, *words)
        (attached,) = ask(node, "initiator", "list")
        node.run(["ip", "tuntap", "add", _TAP, "mode", "tap"])
        node.run(["ip", "link", "set", _TAP, "master", BRIDGE, "up"])
        return {
            "path": attached["status"]["nbd"], "export": attached["attachment"]["id"], "ifname": _TAP, "mac": _HARDWARE,
        }  # fmt: skip

    def _start(self, node: Machine, *more: str) -> Qemu:
        """Starts a QEMU on a node, in a directory of its own: there are its sockets."""
        self._count += 1
        directory = node.srv / f"qemu{self._count}"
        directory.mkdir()
        words = [*self._words, *more]
        for name, value in self._exports[node.label].items():
            words = [re.sub(f'"{name}":"[^"]*"', f'"{name}":"{value}"', word) for word in words]
        enter = f'cd /srv/{directory.name} && exec "$@"'
        with (directory / "log").open("wb") as log:
            process = subprocess.Popen(node.words(words, enter), stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        return Qemu(process, directory / "monitor.sock")

    def _encrypt(self, qemu: Qemu, node: Machine, endpoint: str) -> None:
        """Gives a QEMU a pre-shared TLS key, as the cluster does."""
        (node.srv / "keys.psk").write_text(f"qemu:{'5a' * 32}\n")
        (node.srv / "dh-params.pem").write_text(_dh_group())
        name = f"key{self._count}"
        qemu.ask("object-add", qom_type="tls-creds-psk", id=name, dir="/srv", endpoint=endpoint)
        qemu.ask("migrate-set-parameters", tls_creds=name)

    def hop(self, encrypted: bool = False) -> Hop:
        """Moves it to the other node."""
        there = next(node for node in self.place.nodes if node is not self._here)
        uri, begin = f"tcp:{self.place.address(there, PRIVATE)}:{_PORT}", time.time()
        arrives = self._start(there, "-incoming", "defer")
        self.qemu.ask("migrate-set-parameters", max_bandwidth=0, downtime_limit=_FIRST_LIMIT, tls_creds="")
        if encrypted:
            self._encrypt(arrives, there, "server")
            self._encrypt(self.qemu, self._here, "client")
        arrives.ask("migrate-incoming", uri=uri)
        self.qemu.ask("migrate", uri=uri)
        over = ("completed", "failed", "cancelled")
        state = wait.until("it has moved", lambda: self._state(over), HANG, 0.005)
        expect_equal(state, "completed", "a move by hand")
        self.qemu.end()
        self._here, self.qemu = there, arrives
        return self.judge(begin)

    def _state(self, wanted: tuple[str, ...]) -> str:
        progress = self.qemu.ask("query-migrate")
        state = str(progress["status"])
        if state == "active" and progress["ram"]["dirty-sync-count"] >= _LATER_PASS:
            self.qemu.ask("migrate-set-parameters", downtime_limit=_LATER_LIMIT)
        return state if state in wanted else ""

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """It stands still while the block runs, and takes nothing from others."""
        self.qemu.ask("stop")
        yield
        self.qemu.ask("cont")
        self.beats.goes_on()


@contextlib.contextmanager
def by_hand(run: Outside, directory: Path) -> Iterator[ByHand]:
    """Such a guest beside the cluster's own, which has not moved yet."""
    target = run.place.add_disk(DISK, SIZE)
    with listening(run.place, directory, DISK, ADDRESS, beats.PORT + 1) as (ears, records):
        made = ByHand(run.place, ears, records, target)
        try:
            made.beats.goes_on(HANG)
            yield made
            made.end()
        finally:
            made.qemu.end()
