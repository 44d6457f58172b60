"""A cluster at work, with a client that writes to it and everybody watching: what a fault must not break."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator

from cluster import holders, ledger
from cluster.clustered import add_writer, form, is_whole, role, sanctum
from cluster.judge import Judge, image_of, tenures
from cluster.machine import Machine
from cluster.site import ROLE, Site, site
from harness import wait
from harness.runner import Context, expect_equal

#: The role, its disk, and where it is reached.
NAME, PORT = "data", 7700
#: After a fault the role answers again within this time, or it hangs. What it really takes is noted.
HANG = 60.0
#: A host that stood still holds its address so long after it goes on, at most: its kernel ends it.
HELD = 4.0


class Scene:
    """See the module."""

    def __init__(self, context: Context, place: Site, target: str, notes: ledger.Ledger, held: holders.Holders) -> None:
        self.context = context
        self.place = place
        self.target = target
        self.notes = notes
        self.held = held
        self.judge = Judge(place)
        self.judge.follow()

    def owner(self, by: Machine | None = None) -> Machine:
        """The node that has the role, as some node sees it."""
        name = role(by or self.place.nodes[0], NAME)["node"]
        return next(node for node in self.place.nodes if node.label == name)

    def other(self, node: Machine) -> Machine:
        """The other one of two."""
        return next(one for one in self.place.nodes if one is not node)

    @contextlib.contextmanager
    def fault(self, name: str, doubles: float = 0.0) -> Iterator[None]:
        """A block that begins with a fault. After it the role serves again, and nothing was broken; two hosts may have
        had the address for `doubles` seconds."""
        begin = time.time()
        yield
        self.notes.goes_on(HANG)
        pause = self.notes.longest_pause(begin)
        self.context.note(f"{name} {pause.seconds:.1f} s")
        wrong = [tenure.wrong for tenure in tenures(self.judge.acts(self.target)) if tenure.wrong]
        expect_equal(wrong, [], f"{name}: writers")
        twice = [at for at in holders.doubles(self.held.answers()) if at > begin]
        lasted = twice[-1] - twice[0] if twice else 0.0
        assert lasted <= doubles, f"{name}: two hosts had the address for {lasted:.1f} s"

    def settles(self) -> None:
        """Waits until the cluster is whole."""
        wait.until("the cluster is whole again", lambda: is_whole(self.place), HANG)

    def end(self) -> None:
        """Nothing that was acknowledged is lost."""
        answers = self.notes.answers()
        self.judge.stop()
        expect_equal(ledger.lost(answers, image_of(self.place, NAME)), [], "lost")


@contextlib.contextmanager
def told(context: Context, place: Site) -> Iterator[None]:
    """Where the block fails, what the nodes knew then goes into the case's directory."""
    try:
        yield
    except BaseException:
        _tell(context, place)
        raise


def _tell(context: Context, place: Site) -> None:
    for host in place.machines:
        with contextlib.suppress(Exception):
            seen = sanctum(host, "cluster", "status", seconds=10, check=False)
            seen += sanctum(host, "cluster", "events", seconds=10, check=False)
            (context.directory / f"cluster-{host.label}").write_text(seen)


@contextlib.contextmanager
def scene(context: Context, *, ours: bool = True) -> Iterator[Scene]:
    """Two nodes, a SAN that is the witness, a role that writes, a client that writes to it. Where the disk's SAN is not
    `ours`, reservations alone fence."""
    with site(context) as place:
        place.start_san()
        place.start_nodes()
        form(place, "fast")
        target = add_writer(place, NAME, PORT, ours=ours)
        with (
            ledger.writing(place.client, ROLE, PORT, context.directory / "client") as notes,
            holders.watched(place.observer, ROLE, context.directory / "holders") as held,
        ):
            notes.goes_on()
            made = Scene(context, place, target, notes, held)
            with told(context, place):
                yield made
        made.end()
