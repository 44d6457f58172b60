"""The network blackout of a live migration, beside that of QEMU alone."""

from __future__ import annotations

import contextlib
import statistics
import tempfile
from pathlib import Path

from harness import programs
from harness.runner import Context
from harness.sanctum import SanctumServer
from machines import by_hand, outside
from perf.report import OURS, Measure, Promise, Section

_BARE = "QEMU alone"
_GOAL = 15.0
_TEXT = (
    "A Linux guest of 128 MiB, emulated by QEMU 10, sends a packet to a client every 5 ms. The blackout is the longest time "
    "without a packet while the guest's clock is stopped. Each round migrates there and back, and the other guest is paused."
)


def measure(_directory: Path, _charts: Path, rounds: int) -> Section:
    """Migrates an idle and a busy guest, with and without TLS, by the cluster and by plain QMP."""
    section = Section("Live migration", _TEXT, {"blackout": Measure("blackout", "ms", more=False, swings=True)}, _BARE)
    with contextlib.ExitStack() as cleanup:
        # The usual directory is below /var, where a host's changes end with its boot.
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="sanctum-bench-")))
        context = Context(SanctumServer(directory, programs.directory()), directory, cleanup)
        run = cleanup.enter_context(outside.outside(context, newer=(0, 1)))
        bare = cleanup.enter_context(by_hand.by_hand(run, directory))
        for load, pages, encrypted in (("idle", 0, False), ("idle", 0, True), ("rewriting memory", outside.PAGES, True)):
            case = f"{load}, {'TLS' if encrypted else 'no TLS'}"
            run.encrypt(encrypted)
            run.beats.change(outside.ADDRESS, pages)
            bare.beats.change(by_hand.ADDRESS, pages)
            for _ in range(rounds):
                with bare.paused():
                    for _ in range(2):
                        section.add(case, OURS, blackout=run.hop().heard.standstill)
                with run.paused():
                    for _ in range(2):
                        section.add(case, _BARE, blackout=bare.hop(encrypted).heard.standstill)
            ours, theirs = (statistics.median(section.rounds[case][who]["blackout"]) for who in (OURS, _BARE))
            section.promises.append(Promise(f"Live migration, {case}: ms of blackout above {_BARE}", ours - theirs, _GOAL, False))
    return section
