"""How the benchmark of the SAN judges, on figures made by hand (`tests/perf/san`)."""

from __future__ import annotations

import contextlib
import io
import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

from harness import wait
from harness.runner import Context, case, expect, expect_equal
from perf.report import OURS, Section
from perf.san import goals, pause, promises
from perf.san.cases import MEASURES, PARTS, PEER, Others, chosen
from perf.san.load import ISCSI_PERF, Load, LoadFailed, counted, processor_time, told
from perf.san.servers import BOUNDED, SANCTUM, TGT, WRITE_BACK, Seat, also


def _section(beside: str = PEER) -> Section:
    return Section("x", "", MEASURES, beside)


def _add(section: Section, case_: str, who: str, **figures: float) -> None:
    """A round, without a word about it."""
    with contextlib.redirect_stdout(io.StringIO()):
        section.add(case_, who, **figures)


def _verdicts(section: Section) -> dict[str, bool]:
    """Held or not, by what stands before the figure."""
    return {str(promise).partition(":")[0].removeprefix("x, "): promise.held for promise in section.promises}


@case()
def test_ratios_are_those_of_single_rounds(_context: Context) -> None:
    """A machine that is slow in one round is slow for both; a quarter is the most that reads and writes may cost."""
    section = _section()
    for slow, ours in ((1, 0.9), (5, 0.9), (1, 3.0)):
        _add(section, promises.READ, OURS, cpu=slow * ours)
        _add(section, promises.READ, PEER, cpu=slow * 4.0)
        _add(section, promises.WRITE, OURS, cpu=slow * 1.1)
        _add(section, promises.WRITE, PEER, cpu=slow * 4.0)
    promises.ram(section)
    expect_equal(_verdicts(section), {promises.READ: True, promises.WRITE: False}, "a quarter")
    expect("0.28, promised at most 0.25: NOT HELD" in str(section.promises[1]), f"{section.promises[1]}")


@case()
def test_the_goal_for_the_best_peer_applies_only_beside_spdk(_context: Context) -> None:
    """A slow peer, an unranked LUN or a failed tgt cannot make a goal hold."""
    for peers, wanted in (
        ({PEER: 100}, (4.0, 4.8, False)),
        ({PEER: 80}, (5.0, 4.8, True)),
        ({PEER: 100, "SPDK": 320}, (1.25, 1.2, True)),
        ({PEER: 80, "spdk": 400}, (1.0, 1.2, False)),
        ({PEER: 100, "spdk": 320, "lio": 400}, (1.0, 1.2, False)),
        ({PEER: 100, "lio": 200}, (4.0, 4.8, False)),
        ({PEER: 100, "spdk" + goals.UNRANKED: 200}, (4.0, 4.8, False)),
        ({}, (0.0, 4.8, False)),
    ):
        section = _section()
        for who, iops in {OURS: 400, **peers}.items():
            _add(section, goals.GOALS[0].name, who, iops=iops)
        goals.judge(section)
        (verdict,) = section.promises
        expect_equal((verdict.ratio, verdict.wanted, verdict.held), wanted, f"{peers}")
        expect(not peers or "/ tgt: " in str(verdict) and "/ best peer" in str(verdict), f"both ratios: {verdict}")


@case()
def test_another_lun_joins_the_cases_of_its_medium(_context: Context) -> None:
    """It joins the write cases only with --overwrite."""
    places = (also("spdk=iscsi://127.0.0.1:1/iqn.2026-11.com.example:a/0#none"),)
    for overwrite, verbs in ((False, ["read"]), (True, ["read", "write"])):
        parts = chosen(Others(places, overwrite), [], quick=False).values()
        joined = [one.name for part in parts for one in part.cases for run in one.runs if run.who == "spdk"]
        expect_equal(joined, [f"Direct I/O, 4 KiB {verb}, depth 32" for verb in verbs], "cases")


@case()
def test_a_paused_target_is_always_resumed(_context: Context) -> None:
    """For its own runs, at the end, and when the benchmark's process group is killed."""
    with contextlib.ExitStack() as tidy:
        target = tidy.enter_context(subprocess.Popen(["cat"], stdin=subprocess.PIPE))
        tidy.callback(target.kill)

        def reaches(state: str) -> None:
            wait.until(f"a {state} target", lambda: f"({state})" in Path(f"/proc/{target.pid}/status").read_text())

        with pause.paused(target.pid):
            reaches("stopped")
            with pause.resumed(target.pid):
                reaches("sleeping")
            reaches("stopped")
        reaches("sleeping")
        words = [sys.executable, "-c", f"import pause\nwith pause.paused({target.pid}): input()"]
        with subprocess.Popen(words, cwd=Path(pause.__file__).parent, stdin=subprocess.PIPE, process_group=0) as bench:
            reaches("stopped")
            os.killpg(bench.pid, signal.SIGKILL)
        reaches("sleeping")


@case()
def test_every_promise_has_its_case(_context: Context) -> None:
    """What is promised is measured under the very name that is judged; what was not measured is not judged."""
    judged = {}
    for name, part in chosen(Others(), [], quick=False).items():
        section = Section(part.title, "", {key: MEASURES[key] for key in part.keys}, part.beside)
        part.judge(section)
        expect_equal(section.promises, [], f"{name}, not measured")
        for one in part.cases:
            for run in one.runs:
                _add(section, one.name, run.who, **dict.fromkeys(part.keys, 1.0))
        part.judge(section)
        judged[name] = len(section.promises)
    wanted = {"ram": 2, "file": 2, "goals": 12, "modes": 0, "sessions": 1, "cores": 1, "digests": 3, "crowd": 2}
    expect_equal(judged, {**wanted, "encryption": 4, "durable": 0, "idle": 2, "fallback": 4}, "promises")


@case()
def test_what_ours_may_and_others_do_not_is_said(_context: Context) -> None:
    """Where our cache has a greater limit than by itself, for tgt's sake, the page says so, and shows the usual one once."""
    usual = []
    for name, part in chosen(Others(), [], quick=False).items():
        seats = {run.seat for one in part.cases for run in one.runs if isinstance(run.seat, Seat)}
        beside = {SANCTUM, TGT} <= {seat.program for seat in seats if seat.medium == WRITE_BACK}
        expect_equal("`cache_limit`" in part.text, beside, f"{name} tells of the limit")
        usual += [
            (name, one.name) for one in part.cases for run in one.runs if run.seat == Seat(SANCTUM, medium=BOUNDED)
        ]
    expect_equal(usual, [("file", f"{promises.WRITE}, usual limit")], "cases with the usual limit")


@case()
def test_cases_are_chosen_by_their_names(_context: Context) -> None:
    """By part, by case, the main ones; and targets of others are written to only where that is allowed."""
    expect_equal(list(chosen(Others(), ["crowd:"], quick=False)), ["crowd"], "by part")
    found = chosen(Others(), ["Depth 128"], quick=True)
    expect_equal({name: len(part.cases) for name, part in found.items()}, {"ram": 2, "file": 2}, "by case")
    expect_equal(chosen(Others(), ["no such"], quick=False), {}, "none")
    expect(0 < len(chosen(Others(), [], quick=True)) < len(PARTS), "the main ones")
    name, place = also("lio=iscsi://127.0.0.1:1/iqn.2026-11.com.example:a/7")
    expect_equal((name, place.port, place.target, place.lun), ("lio", 1, "iqn.2026-11.com.example:a", 7), "an URL")
    for overwrite in (False, True):
        others = Others(((name, place),), overwrite)
        cases = chosen(others, ["ram: 4 KiB random write"], quick=False)["ram"].cases
        expect_equal(
            {run.who for one in cases for run in one.runs} == {OURS, PEER, name}, overwrite, "who is written to"
        )
    for wrong in (
        "iscsi://127.0.0.1/a/0",
        "x=http://127.0.0.1/a/0",
        "x=iscsi://127.0.0.1/a",
        "x=iscsi://127.0.0.1:1/a/0#tape",
        "x=iscsi://me@127.0.0.1/a/0",
    ):
        try:
            also(wrong)
        except ValueError:
            continue
        raise AssertionError(f"{wrong} was taken")


@case()
def test_what_clients_and_the_kernel_say(_context: Context) -> None:
    """The average of iscsi-perf, our own client's figures, system calls, and processor time of another process."""
    text = "lba 1, iops current 9 (0 MB/s), iops average 90 (0 MB/s)\riops average 100000 (390 MB/s)\n\nfinished.\n"
    commands, figures = told(Load(client=ISCSI_PERF), text, 2, 0.5)
    expect_equal((commands, figures), (200_000, {"iops": 1e5, "rate": 409.6, "client": 50.0}), "iscsi-perf")
    ours = {"commands": 10, "iops": 5.0, "megabytes": 1.0, "p50_us": 1, "p99_us": 2, "p999_us": 3, "client_busy": 0.25}
    without = json.dumps({**ours, "agreed": {"data_digest": False}})
    expect_equal(told(Load(), without, 2, 0.9)[1]["client"], 25.0, "its one thread counts")
    for load, said in ((Load(digests=True), without), (Load(), json.dumps({**ours, "commands": 0}))):
        try:
            told(load, said, 2, 0.9)
        except LoadFailed:
            continue
        raise AssertionError(f"{load} counts with {said}")
    expect_equal(counted("# started\n\n171312,,raw_syscalls:sys_enter,405682567,100.00,,\n"), 171312, "system calls")
    expect_equal(counted("<not counted>,,raw_syscalls:sys_enter,0,100.00,,\n"), None, "none counted")
    expect(abs(processor_time(os.getpid()) - time.process_time()) < 0.05, "processor time")
