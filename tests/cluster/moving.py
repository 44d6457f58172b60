"""A virtual machine that moves while something fails: moments of a move, faults, and how it has to end."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator

from cluster.clustered import add_disk, is_whole, peek, sanctum
from cluster.guests import BRIDGE, Counter, add_machine, definition, form_for_machines, owner, there_is, what_is_wrong
from cluster.machine import Machine
from cluster.scene import told
from cluster.site import PRIVATE, Site, site
from harness import wait
from harness.runner import Context, expect

#: The role, and its disk.
NAME = "guest"
#: What the way between two nodes takes in a second while a move is to last: so the moments below can be met.
_SLOW = "2mbit"
#: Longest that anything here may take; what it really takes is noted.
HANG = 90.0
#: Longest that a guest may stand still, or be off, whatever fails; on a busy machine, too.
_PAUSE = 30.0


class Stage:
    """Three nodes, one of which has a machine."""

    def __init__(self, context: Context, place: Site, counter: Counter) -> None:
        self.context = context
        self.place = place
        self.counter = counter
        #: A registration of a node that never got the machine may have stayed.
        self.lost = False

    # -- a move --

    def leader(self) -> Machine:
        """Who decides."""
        return wait.until("somebody leads", self._leader, 30)

    def _leader(self) -> Machine | None:
        # One of them may hear nobody at the moment.
        labels = (peek(node).get("leader") for node in self.place.nodes)
        label = next(filter(None, labels), None)
        return next((host for host in self.place.machines if host.label == label), None)

    def ends(self) -> tuple[Machine, Machine]:
        """The node that has the machine, and one that gets it next; neither decides."""
        leader = self.leader()
        if owner(self.place, NAME) is leader:
            sanctum(leader, "cluster", "role", "move", NAME)
        here = owner(self.place, NAME)
        return here, next(node for node in self.place.nodes if node not in (here, leader))

    def depart(self, here: Machine, there: Machine) -> None:
        """Asks for a move that takes its time."""
        self.place.slow(here, PRIVATE, _SLOW)
        # All of a small machine would fit into a connection's buffer, and be gone for its QEMU.
        assert here.node is not None
        here.node.sysctl("net.ipv4.tcp_wmem", "4096 16384 16384")
        sanctum(there, "cluster", "role", "move", NAME, "--to", there.label, "--wait", "0")

    @contextlib.contextmanager
    def undecided(self, here: Machine) -> Iterator[None]:
        """Has the rest of the machine copied at once. While the block runs, its node cannot ask for the hand-over: the guest
        stands still. For some three seconds, then that node has to end all that it has."""
        with self.place.mute(here, self.leader()):
            self.place.slow(here, PRIVATE, None)
            yield

    # -- how it ends --

    def mend(self) -> None:
        """Everybody is back."""
        self.place.mend()
        for host in self.place.machines:
            if host.node is None:
                self.place.power_on(host)
            if host.service is None:
                host.serve()

    def settles(self) -> None:
        """One machine runs, and nothing is left of others."""
        wait.until("the cluster is whole", self._is_whole, HANG, 0.1)
        seen = [""]

        def is_right() -> bool:
            seen[0] = what_is_wrong(self.place, NAME, lost=self.lost)
            return not seen[0]

        try:
            wait.until("one machine is left", is_right, HANG, 0.2)
        except wait.TimedOut as late:
            raise AssertionError(f"{late}: {seen[0]}") from None
        self.counter.goes_on(HANG)

    def _is_whole(self) -> bool:
        first = self.place.nodes[0]
        for node in peek(first)["nodes"]:
            # Here nodes are lost so often that the cluster would rather do without them.
            if node["state"] == "quarantined":
                sanctum(first, "cluster", "node", "resume", node["name"])
        return is_whole(self.place)

    @contextlib.contextmanager
    def cell(self, name: str) -> Iterator[None]:
        """A block in which something fails. After it the guest counts on, and when all is mended there is one."""
        starts, begin = self.counter.starts, time.monotonic()
        self.counter.longest = 0.0
        try:
            yield
            self.counter.goes_on(HANG)
            pause = self.counter.longest
            expect(pause <= _PAUSE, f"its guest stood still for {pause:.1f} s")
            self.mend()
            self.settles()
        except (AssertionError, OSError) as error:
            raise AssertionError(f"{name}: {error}") from error
        how = "went on" if self.counter.starts == starts else "started anew"
        self.context.note(f"{name}: {how} after {pause:.1f} s, {time.monotonic() - begin:.0f} s in all")


# -- moments --


def prepares(_here: Machine, there: Machine) -> bool:
    """A QEMU waits for the machine."""
    return "QEMU" in there_is(there)


def is_copied(here: Machine, _there: Machine) -> bool:
    """Memory goes over: nothing else has a connection of QEMU."""
    return "qemu" in here.run(["ss", "-Htnp", "state", "established"]).stdout


def stands_still(here: Machine, _there: Machine) -> bool:
    """It does so for the move, and the cluster has not given it to the other node."""
    machine = peek(here, f"/machines/{NAME}")
    progress = (machine.get("guest") or {}).get("progress") or {}
    return machine.get("node") == here.label and progress.get("phase") == "switching"


def is_handed_over(_here: Machine, there: Machine) -> bool:
    """The other node has the machine, which does not run there yet."""
    return any(role["name"] == NAME and role.get("node") == there.label for role in peek(there)["roles"])


Moment = Callable[[Machine, Machine], bool]
MOMENTS: dict[str, Moment] = {
    "getting ready": prepares,
    "copying": is_copied,
    "standing still": stands_still,
    "handed over": is_handed_over,
}


# -- faults --


def _restart(host: Machine) -> None:
    host.kill_service()
    host.serve()


Fault = Callable[[Stage, Machine, Machine], None]
FAULTS: dict[str, Fault] = {
    "source off": lambda stage, here, _: stage.place.power_off(here),
    "destination off": lambda stage, _, there: stage.place.power_off(there),
    "source's service": lambda _stage, here, _: _restart(here),
    "destination's service": lambda _stage, _, there: _restart(there),
    "leader": lambda stage, _here, _there: _restart(stage.leader()),
    "SAN's service": lambda stage, _here, _there: _restart(stage.place.san),
    "way between them cut": lambda stage, here, there: stage.place.cut(here, there, PRIVATE),
    "source cut off": lambda stage, here, _: stage.place.isolate(here),
    "destination cut off": lambda stage, _, there: stage.place.isolate(there),
    "source's service gone": lambda _stage, here, _: here.kill_service(),
    "destination's service gone": lambda _stage, _, there: there.kill_service(),
}

#: After these the new node may not reach the SAN any more, to give its registration back.
_LOSES = ("destination off", "destination cut off", "SAN's service")


def fails(stage: Stage, moment: str, fault: str) -> None:
    """One cell of the matrix: a fault at a moment of a move."""
    here, there = stage.ends()
    with stage.cell(f"{fault}, {moment}"), contextlib.ExitStack() as held:
        stage.depart(here, there)
        if MOMENTS[moment] is stands_still:
            wait.until("it is copied", lambda: is_copied(here, there), 60, 0.005)
            # It would be over before anybody saw it.
            held.enter_context(stage.undecided(here))
        wait.until(f"it is {moment}", lambda: MOMENTS[moment](here, there), 60, 0.005)
        stage.lost |= fault in _LOSES
        FAULTS[fault](stage, here, there)


@contextlib.contextmanager
def stage(context: Context) -> Iterator[Stage]:
    """A machine at work."""
    with site(context, nodes=3, bridge=BRIDGE) as place, told(context, place):
        place.start_san()
        place.start_nodes()
        form_for_machines(place, "fast")
        add_disk(place, NAME)
        with Counter(place, NAME) as counter:
            add_machine(place, NAME, definition(NAME))
            made = Stage(context, place, counter)
            made.settles()
            yield made
        expect(not counter.trouble, counter.trouble)
