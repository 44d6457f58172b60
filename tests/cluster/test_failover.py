"""How long a failover takes, with a typical role: address, disk, file system, and a program on it.

`SANCTUM_FAILOVERS` is the number of power cuts in each case. The owner is in turn the leader, the follower, and a leader whose
last commit only the witness has. No address may answer twice.
"""

from __future__ import annotations

import itertools
import os
import statistics
import time

from cluster import ledger
from cluster.failovers import AHEAD, FOLLOWER, LEADER, Pair, quantile, under_load
from harness.runner import Context, case


@case(seconds=3600)
def test_failover_times(context: Context) -> None:
    """With the heartbeat timeout `fast`."""
    _measure(context, "fast")


@case(seconds=3600)
def test_failover_times_with_default_settings(context: Context) -> None:
    """With the heartbeat timeout `normal`."""
    _measure(context, "normal")


def _measure(context: Context, sensitivity: str) -> None:
    """Times power cuts of the owner, and then planned moves."""
    count = int(os.environ.get("SANCTUM_FAILOVERS", "2"))
    kinds = itertools.islice(itertools.cycle((LEADER, FOLLOWER, AHEAD)), count)
    with under_load(context, sensitivity) as (pair, notes):
        cuts = [pair.power_cut(notes, kind) for kind in kinds]
        moved = [_move(pair, notes) for _ in range(max(1, count // 5))]
    for step in ("address", "role"):
        times = [cut[step] for cut in cuts]
        figures = f"median {statistics.median(times):.2f} s, p95 {quantile(times, 0.95):.2f} s, longest {max(times):.2f} s"
        context.note(f"{count} failovers ({sensitivity}), until the {step} answers: {figures}")
    medians = {name: statistics.median(cut[name] for cut in cuts) for name in cuts[0]}
    context.note(f"medians since the loss: {', '.join(f'{name} {at:.2f} s' for name, at in medians.items())}")
    context.note(f"{len(moved)} moves: median {statistics.median(moved):.2f} s, longest {max(moved):.2f} s")


def _move(pair: Pair, notes: ledger.Ledger) -> float:
    pair.settle()
    begin = time.time()
    pair.move()
    notes.goes_on(60)
    return notes.longest_pause(begin).seconds
