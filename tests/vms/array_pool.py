"""A site of two nodes whose witness and pool are LUNs of an array."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from cluster import holders, ledger
from cluster.clustered import form, install_writer, is_whole, role, sanctum, status
from cluster.failovers import NAME
from cluster.guests import BRIDGE, owner
from cluster.lio import TARGET, Array, array
from cluster.machine import Machine
from cluster.scene import told
from cluster.site import NETS, ROLE, STORAGE, Site, site
from cluster.two_servers import WITNESS_SIZE, DiskPair, is_ready, set_witness
from harness import wait
from harness.model import MIB
from harness.runner import Context, expect_equal
from vms.site import pool_disks

ADDRESS = f"{NETS[STORAGE]}.60"
SERVER = "pool-main"
POOL_SIZE = 4096 * MIB
_PORT = 7703
_HANG = 90


def creation(served: Array, lun: str = "pool", name: str = "main", address: str = ADDRESS) -> list[str]:
    """The arguments of the command that creates a pool."""
    return ["site", "add-pool", name, "--target", TARGET, *served.options(lun, 2), "--address", address]


def admit_nodes(place: Site, served: Array) -> None:
    """Lets the array admit the nodes by their current initiator names."""
    served.admit_only([it["initiator"] for it in status(place.nodes[0])["nodes"]])


@contextlib.contextmanager
def two_servers(context: Context, **luns: int) -> Iterator[tuple[Site, Array]]:
    """A site without a witness or a pool, and an array with the blank LUNs `witness` and `pool` that admits only the nodes."""
    sizes = {"witness": WITNESS_SIZE, "pool": POOL_SIZE, **luns}
    with site(context, bridge=BRIDGE) as place, array(place, sizes) as served, told(context, place):
        # Each node has another ID for the SAN's user.
        for number, node in enumerate(place.nodes, 1971):
            node.users = f"sanctum-san:x:{number}:{number}::/:/bin/false\n"
            node.add_users()
        place.start_nodes()
        form(place, witness=False)
        sanctum(place.nodes[0], "site", "create", "site")
        sanctum(place.nodes[0], "cluster", "network", "set", f"{NETS[STORAGE]}.0/24", "storage")
        admit_nodes(place, served)
        yield place, served


def image_path(node: Machine, disk: str) -> str:
    """Where the owner of the pool has a disk's image."""
    return f"/srv/sanctum/{SERVER}/disks/{pool_disks(node)[disk]['id']}.img"


@dataclass(frozen=True)
class LoadedPool:
    """A role writes to a disk of the pool for a client."""

    pair: DiskPair
    notes: ledger.Ledger

    def separate(self) -> tuple[Machine, Machine]:
        """Waits until the cluster is whole. Returns the pool's node, and the other node, which gets the writer."""
        place = self.pair.place
        wait.until("the cluster is whole", lambda: is_whole(place) and is_ready(place), _HANG)
        writer, _ = self.pair.settle()
        if owner(place, SERVER) is writer:
            writer, _ = self.pair.move()
        self.notes.goes_on()
        return owner(place, SERVER), writer

    @contextlib.contextmanager
    def pause(self) -> Iterator[list[float]]:
        """The writer survives the block without an I/O error. The list then holds its longest pause in seconds."""
        begin, run, seconds = time.time(), self.notes.answers()[-1].run, list[float]()
        yield seconds
        self.notes.goes_on(_HANG)
        expect_equal(self.notes.answers()[-1].run, run, "the run of the writer")
        seconds.append(self.notes.longest_pause(begin).seconds)

    def await_owner(self, node: Machine) -> None:
        def has_it() -> bool:
            return (role(node, SERVER)["state"], role(node, SERVER).get("node")) == ("online", node.label)

        wait.until(f"{node.label} serves the pool", has_it, _HANG, 0.2)

    def move(self) -> float:
        """Returns the pause of a planned move."""
        _, other = self.separate()
        with self.pause() as seconds:
            sanctum(other, "cluster", "role", "move", SERVER)
            self.await_owner(other)
        return seconds[0]

    def power_cut(self) -> float:
        """Returns the pause when the pool's node loses power."""
        lost, other = self.separate()
        with self.pause() as seconds:
            self.pair.place.power_off(lost)
            self.await_owner(other)
        self.pair.rejoin(lost, other)
        return seconds[0]


@contextlib.contextmanager
def under_load(context: Context, **luns: int) -> Iterator[LoadedPool]:
    """Fails if two nodes ever answer on the role's address, or an acknowledged write is lost."""
    with two_servers(context, **luns) as (place, served):
        first = place.nodes[0]
        set_witness(first, served, portals=2)
        sanctum(first, *creation(served))
        sanctum(first, "cluster", "disk", "create", NAME, "--size=64M")
        python, *writer = install_writer(place)
        words = [f"--ip={ROLE}/24", f"--disk={NAME}", "--program", python, "--", *writer]
        sanctum(first, "cluster", "role", "add", NAME, *words, "serve", f"{{disk:{NAME}}}", ROLE, str(_PORT))
        with (
            ledger.writing(place.client, ROLE, _PORT, context.directory / "client") as notes,
            holders.watched(place.observer, ROLE, context.directory / "holders") as held,
        ):
            notes.goes_on(_HANG)
            yield LoadedPool(DiskPair(place, held, served), notes)
        expect_equal(holders.doubles(held.answers()), [], "times at which two nodes answered on the address")
        server = owner(place, SERVER)
        server.run(["cp", image_path(server, NAME), "/srv/written"])
        expect_equal(ledger.lost(notes.answers(), Path(server.srv, "written")), [], "lost writes")
