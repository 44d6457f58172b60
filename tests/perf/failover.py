"""How long a role's address does not answer when its owner loses power."""

from __future__ import annotations

import contextlib
import tempfile
from pathlib import Path

from cluster.failovers import AHEAD, FOLLOWER, LEADER, quantile, under_load
from harness import programs
from harness.runner import Context
from harness.sanctum import SanctumServer
from perf.report import OURS, Measure, Promise, Section

#: The goal for the 95th percentile in seconds, for each heartbeat timeout.
_GOALS = {"normal": 4.0, "fast": 2.7}
#: The power cuts of one round. Five rounds make 50.
_ROUND = (LEADER, FOLLOWER, AHEAD) * 3 + (FOLLOWER,)
#: How much longer than the slowest other failover the median may be when the witness is ahead.
_AHEAD_GOAL = 1.1
_TEXT = (
    "Two nodes and a witness run a role with an address, a disk, a file system and a program. The times are from the owner's "
    "power cut until the other node answers ARP, asked ten times a second, and until a client's write succeeds. "
    "The part fails if two nodes ever answer on the address."
)


def measure(_directory: Path, _charts: Path, rounds: int) -> Section:
    """Cuts the owner's power ten times in each round, for each heartbeat timeout."""
    measures = {step: Measure(f"{step} answers", "s", 2, more=False, swings=True) for step in ("address", "role")}
    section = Section("Failover", _TEXT, measures, OURS)
    for sensitivity, goal in _GOALS.items():
        times: dict[str, list[float]] = {kind: [] for kind in _ROUND}
        with contextlib.ExitStack() as cleanup:
            # Not below /var: each host has an overlay there, which would hide its API socket.
            place = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="sanctum-failover-", dir="/tmp")))
            context = Context(SanctumServer(place, programs.directory()), place, cleanup)
            pair, notes = cleanup.enter_context(under_load(context, sensitivity))
            for kind in _ROUND * rounds:
                steps = pair.power_cut(notes, kind)
                section.add(f"{sensitivity}: {kind}", OURS, address=steps["address"], role=steps["role"])
                times[kind].append(steps["address"])
        others = times[LEADER] + times[FOLLOWER]
        late, ahead = quantile(others + times[AHEAD], 0.95), quantile(times[AHEAD], 0.5) / max(others)
        section.promises += [
            Promise(f"Failover, {sensitivity}: seconds until the address answers, 95th percentile", late, goal, False),
            Promise(f"Failover, {sensitivity}: median with the witness ahead, to the slowest other", ahead, _AHEAD_GOAL, False),
        ]
    return section
