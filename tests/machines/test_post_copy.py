"""A virtual machine whose guest changes over to another node before all of its memory has: the rest follows it."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from pathlib import Path

from cluster.clustered import ask, is_whole, peek, sanctum
from cluster.guests import owner, there_is, what_is_wrong
from cluster.machine import Machine
from cluster.site import PRIVATE
from harness import wait
from harness.runner import Context, Skip, case, expect, expect_equal
from machines.beats import Beat
from machines.outside import ADDRESS, HANG, NAME, PAGES, Outside, outside, told_of

#: What a move takes of the network in a second: less than the guest rewrites.
_RATE = "16M"
#: What there is of the network once the guest has changed over: its memory follows for some ten seconds.
_SLOW = "20mbit"


@contextlib.contextmanager
def _busy(context: Context) -> Iterator[Outside]:
    """A guest that rewrites its memory, on nodes that can have the rest of it follow."""
    if not Path("/dev/userfaultfd").exists():
        raise Skip("the kernel has no /dev/userfaultfd: it takes Linux 6.1")
    with outside(context, newer=(0, 1)) as run:
        sanctum(run.place.nodes[0], "vm", "moves", "--rate", _RATE)
        run.beats.change(ADDRESS, PAGES)
        run.beats.goes_on()
        yield run


def _runs_on(node: Machine) -> bool:
    role = next(role for role in peek(node)["roles"] if role["name"] == NAME)
    return (role["state"], role["node"]) == ("online", node.label)


def _changes_over(run: Outside) -> tuple[Machine, Machine]:
    """Moves the machine; the node that still has a part of its memory, and the one where it runs."""
    here = owner(run.place, NAME)
    there = next(node for node in run.place.nodes if node is not here)
    assert here.node is not None
    # A page that the guest waits for is not to stand behind many others.
    here.node.sysctl("net.ipv4.tcp_wmem", "4096 16384 16384")
    sanctum(here, "vm", "move", NAME, "--post-copy", "--wait", "0")
    wait.until("its guest runs on the other node", lambda: _runs_on(there), HANG)
    run.place.slow(here, PRIVATE, _SLOW)
    expect("QEMU" in there_is(here), "all of its memory has gone already")
    return here, there


def _is_refused(node: Machine) -> bool:
    """Whether somebody was told that a machine cannot move yet."""
    return any("still receiving memory" in event["message"] for event in ask(node, "cluster", "events"))


@case(seconds=300)
def test_memory_that_follows_its_guest(context: Context) -> None:
    """No beat and no record is lost. Until all is there the machine does not move on, and nothing is left of the try."""
    with _busy(context) as run:
        begin = time.time()
        here, there = _changes_over(run)
        sanctum(there, "vm", "move", NAME, "--wait", "0")
        wait.until("it is not moved on", lambda: _is_refused(there), HANG, 0.1)
        expect("QEMU" in there_is(here), "all of its memory has gone already")
        wait.until("nothing is left on the old node", lambda: not there_is(here), HANG, 0.1)
        context.note(told_of([run.judge(begin)]))
        expect_equal(what_is_wrong(run.place, NAME), "", "the machine")
        device = run.place.san.cli.device(NAME)["live"]
        registered = {name for name, *_ in device["reservations"]["registrations"]}
        expect_equal(registered, set(device["cluster"]["writers"]), "who is registered at its disk")


@case(seconds=300)
def test_a_node_that_is_lost_with_memory(context: Context) -> None:
    """The node that still has a part of it loses its power: the guest is started anew, once, from a disk with all that was
    acknowledged."""
    with _busy(context) as run:
        here, there = _changes_over(run)
        run.beats.goes_on()
        begin, first = time.time(), run.beats.since()[-1].first
        run.place.power_off(here)

        def is_anew() -> Beat | None:
            last = run.beats.since(begin)[-1]
            return last if last.first != first else None

        new = wait.until("the guest is started anew", is_anew, HANG)
        context.note(f"started anew after {new.at - begin:.1f} s")
        expect_equal(there_is(there).count("QEMU"), 1, "machines")
        run.place.power_on(here)
        here.serve()
        wait.until("the cluster is whole", lambda: is_whole(run.place), HANG, 0.1)
        wait.until("one machine is left", lambda: not what_is_wrong(run.place, NAME), HANG, 0.1)
        run.records.goes_on()
        heard = run.beats.since(begin)
        expect_equal({beat.first for beat in heard}, {first, new.first}, "starts")
        old = [beat for beat in heard if beat.first == first]
        expect(heard[: len(old)] == old, "the old guest was heard after the new one")
        expect(old[-1].record < new.first, f"record {old[-1].record} was acknowledged, and {new.first} written anew")
