"""Moves of a virtual machine between nodes of a cluster, as its clients notice them."""

from __future__ import annotations

import os
import statistics
from collections.abc import Callable, Iterator
from pathlib import Path

from harness.runner import Context, Skip, case, expect, expect_equal
from machines.beats import Beat, Heard, clock_stopped, judge
from machines.by_hand import ADDRESS as HAND
from machines.by_hand import ByHand, by_hand
from machines.outside import ADDRESS, PAGES, Hop, Outside, most_of, outside, told_of

#: In the ladder, for each load.
HOPS = 6
#: What the guest does, the pages that it changes for each record, and the longest blackout of 95 in 100 moves, in
#: milliseconds.
_LOADS = (("idle", 0, 250.0), ("rewriting memory", PAGES, 500.0))
#: The longest stall in the whole of any move, and how much later than by hand a guest runs at its new node.
_STALL, _OWN = 500.0, 150.0


#: By how much a pause may be longer outside than its node says: it has to hear of a guest that it has stopped.
_UNSEEN = 50.0


def _hops(context: Context, run: Outside, count: int) -> list[Hop]:
    found = []
    for load, pages, _ in _LOADS:
        run.beats.change(ADDRESS, pages)
        hops = [run.hop() for _ in range(count)]
        context.note(f"{count} hops {load}: {told_of(hops)}")
        found += hops
    return found


def _promised(what: str, found: float, most: float) -> str:
    """Whether a promise was kept; `prove` looks for the word."""
    return f"{what} {found:.0f} ms, promised at most {most:.0f}: {'held' if found <= most else 'NOT HELD'}"


def _in_turn(run: Outside, hand: ByHand, count: int) -> dict[str, list[Hop]]:
    """So many moves of each kind, at least, there and back by turns: what else the machine does hits all of them."""
    hops: dict[str, list[Hop]] = {"with TLS": [], "without TLS": [], "by hand": []}
    for _ in range(0, count, 2):
        with hand.paused():
            for kind, encrypted in (("with TLS", True), ("without TLS", False)):
                run.encrypt(encrypted)
                hops[kind] += [run.hop(), run.hop()]
        with run.paused():
            hops["by hand"] += [hand.hop(), hand.hop()]
    return hops


def _judged(load: str, blackout: float, hops: dict[str, list[Hop]]) -> Iterator[str]:
    """The figures of a load, and what was promised of them: of moves with TLS, as they are by default. What is our own is
    seen without, for by hand there is none."""
    for kind, found in hops.items():
        yield f"{len(found)} hops {load}, {kind}: {told_of(found)}"
    usual = [hop.heard for hop in hops["with TLS"]]
    yield _promised(f"{load}: blackout in 95 of 100", most_of([heard.standstill for heard in usual]), blackout)
    yield _promised(f"{load}: worst stall", max(heard.silence for heard in usual), _STALL)

    def own(figure: Callable[[Hop], float]) -> float:
        """How much more it is than by hand, in the median."""
        ours, bare = (statistics.median(map(figure, hops[kind])) for kind in ("without TLS", "by hand"))
        return ours - bare

    yield f"{load}: beyond the blackout by hand {own(lambda hop: hop.heard.standstill):.0f} ms"
    yield _promised(f"{load}: beyond the time by hand from request to running", own(lambda hop: hop.ran_on), _OWN)


@case()
def test_what_is_heard_is_judged(_context: Context) -> None:
    """A lost beat, one that comes twice, one that comes late, and a guest that stands still, or only says nothing."""

    def judged(*beats: tuple[int, float, float]) -> Heard:
        return judge([Beat(at, number, clock, 0, 1) for number, at, clock in beats])

    expect_equal(judged((0, 0.0, 0.0), (1, 0.25, 0.25), (2, 1.25, 0.5)), Heard(0, 0, 0, 1000.0, 750.0), "a standstill")
    expect_equal(judged((0, 0.0, 0.0), (1, 1.0, 1.0)), Heard(0, 0, 0, 1000.0, 0.0), "a silence")
    expect_equal(
        judged((0, 0.0, 0.0), (3, 0.0, 0.0), (2, 0.0, 0.0), (2, 0.0, 0.0)), Heard(1, 1, 2, 0.0, 0.0), "trouble"
    )


def test_a_beat_sent_late_does_not_lengthen_the_stop_of_the_clock() -> None:
    """The guest reads its clock, stops for a second, and then needs 125 ms to send the beat."""
    times = [(0.0, 0.0), (1.125, 0.0), (1.25, 0.25), (1.5, 0.5)]
    heard = [Beat(at, number, clock, 0, 1) for number, (at, clock) in enumerate(times)]
    assert (judge(heard).standstill, clock_stopped(heard)) == (1125.0, 1000.0)


@case()
def test_promises_are_judged(_context: Context) -> None:
    """Each of them is told as held or not, of moves with TLS alone, and of what is beyond moves by hand."""

    def hops(stall: float, after: float) -> list[Hop]:
        return [Hop(None, Heard(0, 0, 0, stall, stall), after, after)] * 20

    found = {"with TLS": hops(251.0, 0.0), "without TLS": hops(90.0, 700.0), "by hand": hops(50.0, 550.0)}
    verdicts = [text.rpartition(": ")[2] for text in _judged("idle", 250.0, found) if "promised" in text]
    expect_equal(verdicts, ["NOT HELD", "held", "held"], "promises")


@case(seconds=420)
def test_six_hops_heard_from_outside(context: Context) -> None:
    """Back and forth, idle and while the guest rewrites its memory: no beat and no record is lost, doubled or out of
    order, and the cluster makes no pause shorter than it was heard."""
    with outside(context) as run:
        hops = _hops(context, run, HOPS)
    told = [(hop.stalled, hop.clock_stopped) for hop in hops if hop.stalled is not None]
    expect(told, "the cluster tells of no move what it has cost")
    context.note(f"least margin of a reported pause: {min(stalled - heard for stalled, heard in told):.0f} ms")
    short = [f"{stalled:.0f} ms of {heard:.0f}" for stalled, heard in told if stalled < heard - _UNSEEN]
    expect(not short, f"longest pauses that the cluster has told of: {', '.join(short)}")


@case(seconds=28_800)
def test_many_hops(context: Context) -> None:
    """With a QEMU that copies an emulated guest while it runs, by turns with TLS, without, and by hand: `cargo xtask prove
    --only machines`."""
    count = int(os.environ.get("SANCTUM_HOPS", "0"))
    if not count:
        raise Skip("SANCTUM_HOPS is not set")
    with outside(context, newer=(0, 1)) as run, by_hand(run, context.directory) as hand:
        for load, pages, blackout in _LOADS:
            run.beats.change(ADDRESS, pages)
            hand.beats.change(HAND, pages)
            for text in _judged(load, blackout, _in_turn(run, hand, count)):
                context.note(text)


@case(seconds=1200)
def test_two_releases_of_qemu(context: Context) -> None:
    """One node has a newer QEMU than the other one; the machine goes both ways."""
    if not os.environ.get("SANCTUM_HOPS"):
        raise Skip("SANCTUM_HOPS is not set")
    with outside(context, newer=(1,)) as run:
        _hops(context, run, HOPS)


@case(seconds=1200)
def test_two_builds_of_ours(context: Context) -> None:
    """One node has the build before this one, from the directory that `SANCTUM_PREVIOUS` names; the machine goes both ways."""
    previous = os.environ.get("SANCTUM_PREVIOUS")
    if not previous:
        raise Skip("SANCTUM_PREVIOUS is not set")
    context.note(f"with the build {Path(previous).name}")
    with outside(context, earlier_build=Path(previous)) as run:
        _hops(context, run, HOPS)
