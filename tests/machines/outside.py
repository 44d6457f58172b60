"""A virtual machine of a cluster whose guest is Linux, heard by a host outside while it moves."""

from __future__ import annotations

import contextlib
import math
import os
import statistics
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cluster.clustered import add_disk, ask, sanctum
from cluster.guests import BRIDGE, add_machine, definition, form_for_machines, owner
from cluster.judge import image_of
from cluster.machine import Machine
from cluster.scene import told
from cluster.site import NETS, PUBLIC, Site, site
from guest import newer_qemu, setting
from harness import wait
from harness.model import MIB
from harness.runner import Context, expect, expect_equal
from machines import beats
from machines.beats import Beats, Heard
from machines.bootable import beginning, initramfs
from machines.records import BLOCK, Records

#: The role and its disk; where its guest answers, and its memory in MiB.
NAME, ADDRESS, MEMORY = "guest", f"{NETS[PUBLIC]}.60", 128
#: The client hears it.
_EAR = f"{NETS[PUBLIC]}.201"
#: What the disk begins with is shorter; the records follow.
BEHIND = 32 * MIB // BLOCK
#: Memory that the guest changes, in MiB, and the pages of it for each record.
_CHANGED, PAGES = 32, 64
#: The guest writes some hundred records a second, and has to have room for all hops; what it does not write takes none.
SIZE = 8192 * MIB
HANG = 90.0


def give_newer_qemu(node: Machine) -> None:
    """From now on, until it is switched off, a node starts the QEMU of Debian 13."""
    node.run(newer_qemu.install_command())


@dataclass(frozen=True)
class Hop:
    """A move in figures, all in milliseconds."""

    #: How long the guest stood still between the nodes, as the one says that it has left; nothing where it was not told.
    downtime: float | None
    #: The longest silence outside, and the longest for which the guest's own clock stood still.
    heard: Heard
    #: From the request until it was heard again after it had stood still, and to the answer that it is done.
    ran_on: float
    took: float
    #: Its longest pause in the whole move, as that node says.
    stalled: float | None = None
    #: See `beats.clock_stopped`.
    clock_stopped: float = 0.0


def most_of(values: Sequence[float]) -> float:
    """What 95 of 100 stay within."""
    return sorted(values)[math.ceil(len(values) * 0.95) - 1]


def told_of(hops: Sequence[Hop]) -> str:
    """The three honest numbers of some moves: median, what 95 of 100 stay within, and longest."""

    def figure(what: str, values: Sequence[float]) -> str:
        if not values:
            return f"{what} not told"
        return f"{what} {statistics.median(values):.0f}/{most_of(values):.0f}/{max(values):.0f} ms"

    downtimes = [hop.downtime for hop in hops if hop.downtime is not None]
    figures = [
        figure("QEMU's downtime", downtimes),
        figure("blackout from outside", [hop.heard.standstill for hop in hops]),
        figure("worst stall", [hop.heard.silence for hop in hops]),
        figure("ran on after", [hop.ran_on for hop in hops]),
        figure("in all", [hop.took for hop in hops]),
    ]
    return ", ".join(figures)


class Guest:
    """A guest that is heard outside, and whose records are read."""

    def __init__(self, place: Site, heard: Beats, records: Records) -> None:
        self.place, self.beats, self.records = place, heard, records

    def judge(self, begin: float) -> Hop:
        """What a move cost that began then and is over now. No beat and no record is lost, doubled or out of order by it."""
        took = (time.time() - begin) * 1000
        self.beats.goes_on()
        self.records.goes_on()
        heard = self.beats.since(begin)
        expect_equal(len({beat.first for beat in heard}), 1, "starts of a guest that moves while it runs")
        found = beats.judge(heard)
        expect_equal((found.lost, found.doubled, found.disordered), (0, 0, 0), "beats lost, doubled, out of order")
        downtime, stalled = self.told(begin)
        return Hop(downtime, found, (beats.ran_on(heard) - begin) * 1000, took, stalled, beats.clock_stopped(heard))

    def told(self, _begin: float) -> tuple[float | None, float | None]:
        """For how long its old node says that it stood still in a move that began then, and its longest pause."""
        return None, None

    def end(self) -> None:
        """What the guest has said to be on its disk is there."""
        last = self.beats.since()[-1].record
        expect(self.records.count() >= last, f"{self.records.count()} records, and {last} were acknowledged")


class Outside(Guest):
    """See the module."""

    def hop(self, to: Machine | None = None) -> Hop:
        """Moves the machine."""
        here, begin = owner(self.place, NAME), time.time()
        where = ["--to", to.label] if to else []
        sanctum(self.place.nodes[0], "cluster", "role", "move", NAME, *where, seconds=HANG)
        expect(owner(self.place, NAME) is not here, "it has not moved")
        return self.judge(begin)

    def encrypt(self, on: bool) -> None:
        """Whether the memory of machines is encrypted on its way from now on."""
        sanctum(self.place.nodes[0], "vm", "moves", "--encrypted", "on" if on else "off")

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """It stands still while the block runs, and takes nothing from others."""
        sanctum(self.place.nodes[0], "vm", "pause", NAME)
        yield
        sanctum(self.place.nodes[0], "vm", "resume", NAME)
        self.beats.goes_on()

    def told(self, begin: float) -> tuple[float | None, float | None]:
        """The cluster knows it a moment later."""

        def find() -> Any:
            journeys = reversed(ask(self.place.nodes[0], "vm", "history"))
            return next((one for one in journeys if one["role"] == NAME and one["ended"] / 1000 > begin), None)

        try:
            journey = wait.until("the cluster tells what the move has cost", find, 5, 0.1)
        except wait.TimedOut:
            return None, None
        return journey.get("stood"), journey.get("stalled")


def install(place: Site, directory: Path, disk: str, address: str, port: int) -> Path:
    """Puts a guest with an address on its disk, where the SAN keeps it; where that is. Its beats go to a port."""
    return install_at(image_of(place, disk), directory, address, port)


def install_at(path: Path, directory: Path, address: str, port: int) -> Path:
    """The same for an image file."""
    script = f"ifconfig eth0 {address} netmask 255.255.255.0 up\nexec /counter /dev/vda {_CHANGED} {BEHIND}"
    archive = initramfs(directory, f"{script} {_EAR}:{port}", ["virtio_net"])
    data = beginning(setting.debian_kernel(), archive, directory, MEMORY)
    assert len(data) <= BEHIND * BLOCK, "the records begin too early"
    with path.open("r+b") as file:
        file.write(data)
        file.flush()
        os.fsync(file.fileno())
    return path


@contextlib.contextmanager
def listening(
    place: Site, directory: Path, disk: str, address: str, port: int = beats.PORT
) -> Iterator[tuple[Beats, Records]]:
    """Has a guest on a disk, and the client listen; its machine is still to be started."""
    with contextlib.ExitStack() as ends:
        records = Records(install(place, directory, disk, address, port), ends, BEHIND)
        yield ends.enter_context(beats.heard(place.client, directory / f"beats-{disk}", port)), records


@contextlib.contextmanager
def heard(place: Site, directory: Path) -> Iterator[Outside]:
    """Has the guest on the disk that is there for it, and the client listen; its role is still to be added."""
    with listening(place, directory, NAME, ADDRESS) as (ears, records):
        made = Outside(place, ears, records)
        yield made
        made.end()


@contextlib.contextmanager
def outside(context: Context, newer: Sequence[int] = (), earlier_build: Path | None = None) -> Iterator[Outside]:
    """A cluster of two nodes with the machine at work; those of them with a newer QEMU by their numbers from 0. The first
    one, which makes the cluster and so decides what it can do, may have an earlier build of ours."""
    with site(context, bridge=BRIDGE) as place, told(context, place):
        for number in newer:
            give_newer_qemu(place.nodes[number])
        if earlier_build:
            place.nodes[0].install(earlier_build)
        place.start_san()
        place.start_nodes()
        form_for_machines(place)
        add_disk(place, NAME, size=SIZE)
        with heard(place, context.directory) as made:
            add_machine(place, NAME, definition(NAME, memory=MEMORY))
            made.beats.goes_on(HANG)
            yield made
