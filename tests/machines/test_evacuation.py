"""Many virtual machines on one node: it is drained, or it dies."""

from __future__ import annotations

import contextlib
import time

from cluster.clustered import add_disk, is_whole, peek, sanctum
from cluster.guests import BRIDGE, SLOW_WRITES, Counter, add_machine, definition, form_for_machines, what_is_wrong
from cluster.machine import Machine
from cluster.scene import told
from cluster.site import Site, site
from harness import wait
from harness.runner import Context, case, expect_equal

NAMES = ("one", "two", "three", "four")
HANG = 90.0


def _all_run_on(place: Site, node: Machine) -> None:
    roles = {role["name"]: role for role in peek(node)["roles"]}
    stand = {name: (roles[name]["state"], roles[name].get("node"), roles[name].get("why")) for name in NAMES}
    expect_equal(stand, {name: ("online", node.label, None) for name in NAMES}, "where they run")
    for name in NAMES:
        expect_equal(what_is_wrong(place, name, len(NAMES)), "", name)


@case(seconds=420)
def test_four_machines_leave_a_node(context: Context) -> None:
    """All move away from a node that is drained, without being started anew; when their new node loses its power, all
    are started on the other one."""
    with site(context, bridge=BRIDGE) as place, told(context, place), contextlib.ExitStack() as ends:
        place.start_san()
        place.start_nodes()
        form_for_machines(place)
        first, second = place.nodes
        sanctum(first, "cluster", "node", "pause", second.label)
        counters = []
        for number, name in enumerate(NAMES):
            add_disk(place, name)
            counters.append(ends.enter_context(Counter(place, name, SLOW_WRITES)))
            add_machine(place, name, definition(name, number=number, memory=32))
        for counter in counters:
            counter.goes_on()
        _all_run_on(place, first)
        sanctum(first, "cluster", "node", "resume", second.label)
        begin = time.monotonic()
        sanctum(first, "cluster", "node", "drain", first.label)
        wait.until(
            "they have left", lambda: all(role.get("node") == second.label for role in peek(second)["roles"]), HANG
        )
        context.note(f"drained in {time.monotonic() - begin:.1f} s")
        for counter in counters:
            counter.goes_on()
        expect_equal([counter.starts for counter in counters], [1] * len(NAMES), "starts")
        sanctum(first, "cluster", "node", "resume", first.label)
        wait.until("the cluster is whole", lambda: is_whole(place), HANG)
        _all_run_on(place, second)
        for counter in counters:
            counter.longest = 0.0
        place.power_off(second)
        wait.until("all are started anew", lambda: all(counter.starts > 1 for counter in counters), HANG)
        for counter in counters:
            counter.goes_on(HANG)
        context.note(f"their node lost, the last one goes on after {max(one.longest for one in counters):.1f} s")
