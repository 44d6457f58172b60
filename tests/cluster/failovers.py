"""Timed power cuts of a role's owner, for the tests and the benchmark."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from dataclasses import dataclass

from cluster import holders, ledger
from cluster.clustered import add_disk, ask, form, install_writer, is_whole, role, sanctum, status
from cluster.machine import Machine
from cluster.scene import told
from cluster.site import ROLE, Site, site
from harness import wait
from harness.runner import Context, expect_equal

NAME = "files"
#: The owner at the time of a power cut. A leader that is `AHEAD` has a commit that only the witness shares.
LEADER, FOLLOWER, AHEAD = "leader", "follower", "leader, witness ahead"
_PORT = 7701
_MOUNT = "/mnt/files"
#: Event numbers.
_NODE_LOST, _ROLE_STARTED = 101, 300
_HANG = 60


def quantile(values: list[float], part: float) -> float:
    """The value that this part of all values is below."""
    return sorted(values)[min(len(values) - 1, int(len(values) * part))]


@dataclass(frozen=True)
class Pair:
    """Two nodes and a witness, with one role whose address is watched."""

    place: Site
    held: holders.Holders

    def settle(self) -> tuple[Machine, Machine]:
        """Waits until the cluster is whole. Returns the role's owner and the other node."""
        wait.until("the cluster is whole", lambda: is_whole(self.place), _HANG)
        one, other = self.place.nodes
        return (one, other) if role(one, NAME)["node"] == one.label else (other, one)

    def move(self) -> tuple[Machine, Machine]:
        """Moves the role. Returns the new owner and the other node."""
        owner, other = self.settle()
        sanctum(owner, "cluster", "role", "move", NAME)
        wait.until("the role has moved", lambda: self.settle()[0] is other, _HANG)
        return other, owner

    def prepare(self, kind: str) -> tuple[Machine, Machine]:
        """Puts the role on the leader or on the follower. Returns the owner and the other node."""
        owner, other = self.settle()
        return (owner, other) if (status(owner)["leader"] == owner.label) == (kind != FOLLOWER) else self.move()

    def answered(self, node: Machine, since: float) -> float:
        """Waits until a node answers on the address. Returns the seconds from `since` to its first answer."""

        def first() -> float | None:
            later = (one for one in self.held.answers() if one.at > since)
            return next((one.at - since for one in later if self.place.host_at(one.by) == node.label), None)

        return wait.until(f"{node.label} answers on the address", first, _HANG, 0.2)

    def power_off(self, owner: Machine, other: Machine, kind: str) -> float:
        """Cuts the owner's power, and returns the time."""
        if kind == AHEAD:
            self.place.cut(owner, other)
            sanctum(owner, "cluster", "node", "resume", owner.label)
        begin = time.time()
        self.place.power_off(owner)
        return begin

    def rejoin(self, node: Machine, other: Machine) -> None:
        """Brings a lost node back."""
        self.place.mend()
        if node.node is None:
            self.place.power_on(node)
        if node.service is None:
            node.serve()
        # Repeated losses would put it in quarantine.
        sanctum(other, "cluster", "node", "resume", node.label)

    def power_cut(self, notes: ledger.Ledger, kind: str) -> dict[str, float]:
        """One failover under a writing client. Returns the seconds from the power cut to each step."""
        owner, other = self.prepare(kind)
        notes.goes_on()
        begin = self.power_off(owner, other, kind)
        notes.goes_on(_HANG)
        steps = {
            "down": _first_event(other, _NODE_LOST, owner.label, begin),
            "placed": _first_event(other, _ROLE_STARTED, NAME, begin),
            "address": self.answered(other, begin),
            "role": notes.longest_pause(begin).end - begin,
        }
        self.rejoin(owner, other)
        return steps


def _first_event(host: Machine, number: int, subject: str, since: float) -> float:
    events = [one for one in ask(host, "cluster", "events") if (one["number"], one["subject"]) == (number, subject)]
    return float(min(at for one in events if (at := one["at"] / 1000) > since) - since)


@contextlib.contextmanager
def _watched(context: Context, place: Site) -> Iterator[Pair]:
    with holders.watched(place.observer, ROLE, context.directory / "holders") as held, told(context, place):
        yield Pair(place, held)
    expect_equal(holders.doubles(held.answers()), [], "times at which two nodes answered on the address")


@contextlib.contextmanager
def address_only(context: Context, place: Site, sensitivity: str = "normal") -> Iterator[Pair]:
    """A cluster whose role has only an address. Fails if two nodes ever answer on it."""
    place.start_san()
    place.start_nodes()
    form(place, sensitivity)
    sanctum(place.nodes[0], "cluster", "role", "add", NAME, f"--ip={ROLE}/24")
    with _watched(context, place) as pair:
        yield pair


@contextlib.contextmanager
def under_load(context: Context, sensitivity: str) -> Iterator[tuple[Pair, ledger.Ledger]]:
    """The same with a disk, a file system and a program in the role, and a client that writes to it."""
    with site(context) as place:
        place.start_san()
        place.start_nodes()
        form(place, sensitivity)
        add_disk(place, NAME, "--format", "ext4")
        python, *writer = install_writer(place)
        words = [f"--ip={ROLE}/24", f"--disk={NAME}", f"--mount={_MOUNT}", "--program", python, "--", *writer]
        sanctum(place.nodes[0], "cluster", "role", "add", NAME, *words, "serve", f"{_MOUNT}/data", ROLE, str(_PORT))
        client = ledger.writing(place.client, ROLE, _PORT, context.directory / "client")
        with client as notes, _watched(context, place) as pair:
            notes.goes_on()
            yield pair, notes
