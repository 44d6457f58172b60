"""Two nodes and an array, without a third Sanctum host."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass

from cluster import holders, ledger
from cluster.clustered import form, install_writer, peek, sanctum
from cluster.failovers import NAME, Pair
from cluster.guests import BRIDGE
from cluster.lio import TARGET, Array, array
from cluster.machine import Machine
from cluster.scene import told
from cluster.site import ROLE, Site, site
from harness import wait
from harness.model import MIB
from harness.runner import Context, expect_equal

WITNESS_SIZE = 2048 * MIB
_PORT = 7702
_HANG = 60


def set_witness(node: Machine, served: Array, lun: str = "witness", portals: int = 1) -> str:
    """Makes a LUN the witness."""
    return sanctum(node, "cluster", "witness", "set", "--disk", TARGET, *served.options(lun, portals))


def add_disk(node: Machine, served: Array, lun: str, *words: str, portals: int = 1) -> None:
    """Makes a LUN a cluster disk of the same name."""
    sanctum(node, "cluster", "disk", "add", lun, "--target", TARGET, *served.options(lun, portals), *words)


@dataclass(frozen=True)
class DiskPair(Pair):
    """The same with a disk witness."""

    served: Array

    def settle(self) -> tuple[Machine, Machine]:
        """Also waits until the leader runs the witness, and the other node could."""
        wait.until("the leader runs the witness", lambda: is_ready(self.place), _HANG)
        return super().settle()


def is_ready(place: Site) -> bool:
    """Whether the leader runs a witness that answers, and every node can use its LUN."""
    views = [peek(node) for node in place.nodes]
    disks = [(view.get("disk_witness", {}), view.get("leader")) for view in views]
    is_silent = any("silent" in voter for view in views for voter in view["voters"])
    return not is_silent and all("error" not in disk and disk.get("holder", "") == leader for disk, leader in disks)


@contextlib.contextmanager
def under_load(context: Context, sensitivity: str = "normal", portals: int = 1) -> Iterator[tuple[DiskPair, ledger.Ledger]]:
    """A role with an address writes to a disk of the array for a client. The LUN `system` is free for a VM.

    Fails if two nodes ever answer on the address, or an acknowledged write is lost.
    """
    sizes = {"witness": WITNESS_SIZE, NAME: 64 * MIB, "system": 64 * MIB}
    with site(context, bridge=BRIDGE) as place, array(place, sizes) as served, told(context, place):
        place.start_nodes()
        form(place, sensitivity, witness=False)
        first = place.nodes[0]
        set_witness(first, served, portals=portals)
        add_disk(first, served, NAME, portals=portals)
        python, *writer = install_writer(place)
        words = [f"--ip={ROLE}/24", f"--disk={NAME}", "--program", python, "--", *writer]
        sanctum(first, "cluster", "role", "add", NAME, *words, "serve", f"{{disk:{NAME}}}", ROLE, str(_PORT))
        with (
            ledger.writing(place.client, ROLE, _PORT, context.directory / "client") as notes,
            holders.watched(place.observer, ROLE, context.directory / "holders") as held,
        ):
            notes.goes_on()
            yield DiskPair(place, held, served), notes
        expect_equal(holders.doubles(held.answers()), [], "times at which two nodes answered on the address")
        expect_equal(ledger.lost(notes.answers(), served.image(NAME)), [], "lost writes")
