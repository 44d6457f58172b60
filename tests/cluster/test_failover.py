"""How long a failover takes, with a role that people have: address, disk, file system, and a program on it.

`SANCTUM_FAILOVERS` says how many; the owner leads in half of them.
"""

from __future__ import annotations

import os
import statistics
import time

from cluster import ledger
from cluster.clustered import add_disk, ask, form, install_writer, is_whole, role, sanctum, status
from cluster.machine import Machine
from cluster.scene import told
from cluster.site import ROLE, Site, site
from harness import wait
from harness.runner import Context, case

_PORT = 7701
_MOUNT = "/mnt/files"
#: Numbers of events.
_NODE_LOST, _ROLE_STARTED = 101, 300


def _add(place: Site) -> None:
    add_disk(place, "files", "--format", "ext4")
    writer = install_writer(place)
    words = [f"--ip={ROLE}/24", "--disk=files", f"--mount={_MOUNT}", "--program", writer[0], "--", *writer[1:]]
    sanctum(place.nodes[0], "cluster", "role", "add", "files", *words, "serve", f"{_MOUNT}/data", ROLE, str(_PORT))


def _quantile(values: list[float], part: float) -> float:
    return sorted(values)[min(len(values) - 1, int(len(values) * part))]


@case(seconds=3600)
def test_failover_times(context: Context) -> None:
    """The owner loses its power; from then to the client's next success. Then a move that was asked for."""
    count = int(os.environ.get("SANCTUM_FAILOVERS", "2"))
    with site(context) as place:
        place.start_san()
        place.start_nodes()
        form(place, "fast")
        _add(place)
        client = ledger.writing(place.client, ROLE, _PORT, context.directory / "client")
        with client as notes, told(context, place):
            notes.goes_on()
            budget = [_lose(place, notes, leads=number % 2 == 0) for number in range(count)]
            moved = [_move(place, notes) for _ in range(max(1, count // 5))]
        lost = [step["answered"] for step in budget]
        median, late = statistics.median(lost), _quantile(lost, 0.95)
        context.note(f"{count} failovers: median {median:.2f} s, p95 {late:.2f} s, longest {max(lost):.2f} s")
        medians = {name: statistics.median(step[name] for step in budget) for name in budget[0]}
        context.note(f"medians since the loss: {', '.join(f'{name} {at:.2f} s' for name, at in medians.items())}")
        context.note(f"{len(moved)} moves: median {statistics.median(moved):.2f} s, longest {max(moved):.2f} s")


def _owner(place: Site) -> Machine:
    name = role(place.nodes[0], "files")["node"]
    return next(node for node in place.nodes if node.label == name)


def _happened(host: Machine, number: int, subject: str, since: float) -> float:
    """When an event came first, in seconds since then."""
    events = [one for one in ask(host, "cluster", "events") if (one["number"], one["subject"]) == (number, subject)]
    return float(min(at for one in events if (at := one["at"] / 1000) > since) - since)


def _lose(place: Site, notes: ledger.Ledger, leads: bool) -> dict[str, float]:
    """Times since the loss, of what had to happen one after the other."""
    wait.until("the cluster is whole", lambda: is_whole(place), 60)
    owner = _owner(place)
    if (status(owner)["leader"] == owner.label) != leads:
        sanctum(place.nodes[0], "cluster", "role", "move", "files")
        wait.until("it has moved", lambda: _owner(place) is not owner and is_whole(place), 60)
        owner = _owner(place)
    notes.goes_on()
    begin = time.time()
    place.power_off(owner)
    notes.goes_on(60)
    pause = notes.longest_pause(begin)
    other = next(node for node in place.nodes if node is not owner)
    steps = {
        "given up": _happened(other, _NODE_LOST, owner.label, begin),
        "placed": _happened(other, _ROLE_STARTED, "files", begin),
        "answered": pause.end - begin,
    }
    place.power_on(owner)
    owner.serve()
    # It would be kept out for a while, for it is lost so often.
    sanctum(other, "cluster", "node", "resume", owner.label)
    return steps


def _move(place: Site, notes: ledger.Ledger) -> float:
    wait.until("the cluster is whole", lambda: is_whole(place), 60)
    owner, begin = _owner(place), time.time()
    sanctum(place.nodes[0], "cluster", "role", "move", "files")
    wait.until("it has moved", lambda: _owner(place) is not owner and is_whole(place), 60)
    notes.goes_on(60)
    return notes.longest_pause(begin).seconds
