#!/usr/bin/env python3
"""Benchmarks with a report, as root:

    tests/perf/bench.py [--also spdk=iscsi://127.0.0.1/iqn.2026-11.com.example:a/0#ram --overwrite --pause spdk]
    tests/perf/bench.py branch [--only hosted] [--rounds 5] [--report target/reports]
    tests/perf/bench.py san [--quick] [--only "depth 1"] [--also lio=iscsi://10.0.0.7/iqn.2026-11.com.example:a/0]

`cargo xtask bench` builds and installs what they need and runs this. Each part takes turns with the programs that it is
measured beside. Closes with `N passed, N failed`: the promises.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import shutil
import sys
import tempfile
import traceback
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from harness import programs  # noqa: E402
from perf import (  # noqa: E402
    array_site,
    backups,
    blackout,
    branch_latency,
    branch_proxy,
    ceph_gateways,
    failover,
    file_shares,
    hashing,
    hosted_cache,
    previous,
    replicated,
    site_console,
    snapshots,
    vm_disks,
    vm_images,
)
from perf.programs import ROOT  # noqa: E402
from perf.report import Promise, Report, Section, machine, said  # noqa: E402
from perf.san import measure as san  # noqa: E402
from perf.san.cases import PARTS  # noqa: E402
from perf.san.pause import paused  # noqa: E402

#: Measures a part: a directory of its own, where plots go, and rounds.
Measuring = Callable[[Path, Path, int], Section]


@dataclass(frozen=True)
class Plan:
    """What makes a report."""

    title: str
    #: The parts that the command line asks for, in their order; `ValueError` where there is no such part.
    parts: Callable[[argparse.Namespace], dict[str, Measuring]]
    #: Programs whose versions belong to the figures, and how they tell them.
    peers: dict[str, tuple[str, ...]]


def branch(options: argparse.Namespace) -> dict[str, Measuring]:
    """The parts of the branch cache."""
    if options.quick or options.also or options.overwrite:
        raise ValueError("--quick, --also and --overwrite belong to `san`")
    parts = {
        "hashing": hashing.measure,
        "hosted": hosted_cache.measure,
        "proxy": branch_proxy.measure,
        "latency": branch_latency.measure,
        "smb": file_shares.measure,
    }
    if unknown := set(options.only) - set(parts):
        raise ValueError(f"there is no part {', '.join(unknown)}; there are {', '.join(parts)}")
    return {name: measure for name, measure in parts.items() if not options.only or name in options.only}


def _select(options: argparse.Namespace, names: list[str], whole: dict[str, Measuring]) -> dict[str, Measuring]:
    """The wanted cases of the SAN's parts `names`, then the wanted parts of `whole`, which are selected by name."""
    parts = {name: measure for name, measure in san.parts(options).items() if name in names}
    wanted = [text.lower().removesuffix(":") for text in options.only] if options.only or options.quick else whole
    # `nbd` is the earlier name of `disks`.
    parts |= {name: measure for name, measure in whole.items() if name in wanted or (name == "disks" and "nbd" in wanted)}
    if not parts:
        raise ValueError(f"no case's name contains {' or '.join(options.only)}; the parts are {', '.join([*names, *whole])}")
    return parts


def whole_san(options: argparse.Namespace) -> dict[str, Measuring]:
    """All parts of the SAN."""
    return _select(options, list(PARTS), {"disks": vm_disks.measure})


def summary(options: argparse.Namespace) -> dict[str, Measuring]:
    """The main figures of all systems."""
    whole = {
        "disks": vm_disks.measure,
        "blackout": blackout.measure,
        "latency": branch_latency.measure,
        "failover": failover.measure,
        "fill": snapshots.measure_fill,
    }
    return _select(options, ["goals", "durable", "digests", "encryption", "idle"], whole)


def data_protection(options: argparse.Namespace) -> dict[str, Measuring]:
    """Snapshots, changed-block tracking and backups."""
    whole = {"snapshots": snapshots.measure, "fill": snapshots.measure_fill}
    whole |= {"tracking": snapshots.measure_tracking, "backup": backups.measure}
    return _select(options, [], whole)


def gateways(options: argparse.Namespace) -> dict[str, Measuring]:
    """LUNs on Ceph."""
    whole = {"rates": ceph_gateways.rates, "pause": ceph_gateways.pause, "memory": ceph_gateways.memory}
    return _select(options, [], whole)


def storage(options: argparse.Namespace) -> dict[str, Measuring]:
    """Replicated storage."""
    return _select(options, [], {"rates": replicated.rates, "resync": replicated.resync})


def two_servers(options: argparse.Namespace) -> dict[str, Measuring]:
    """Two servers and an array."""
    return _select(options, [], {"witness": array_site.witness, "pauses": array_site.pauses, "rates": array_site.rates})


def vms(options: argparse.Namespace) -> dict[str, Measuring]:
    """Import, clones and the web console."""
    parts: dict[str, Measuring] = {
        "import": vm_images.measure_import,
        "sources": vm_images.measure_sources,
        "clones": vm_images.measure_clones,
        "console": site_console.measure,
    }
    return _select(options, [], parts)


def earlier_build(options: argparse.Namespace) -> dict[str, Measuring]:
    """This build beside an earlier one."""
    if not os.environ.get("SANCTUM_PREVIOUS"):
        raise ValueError("set SANCTUM_PREVIOUS to a directory with the optimized programs of an earlier release")
    return _select(options, [], previous.PARTS)


def _packaged(name: str) -> tuple[str, ...]:
    return ("dpkg-query", "--show", "--showformat", "${Version}", name)


_SAN_PEERS = {"tgt": _packaged("tgt"), "iscsi-perf": _packaged("libiscsi-bin"), "qemu-img": _packaged("qemu-utils")}
REPORTS = {
    "summary": Plan("Sanctum, measured", summary, _SAN_PEERS),
    "branch": Plan(
        "The branch cache, measured",
        branch,
        {"openssl": ("openssl", "version"), "nginx": ("nginx", "-v"), "squid": ("squid", "-v"), "samba": _packaged("samba")},
    ),
    "san": Plan("The SAN, measured", whole_san, _SAN_PEERS),
    "snapshots": Plan("Snapshots and backups, measured", data_protection, {"restic": ("restic", "version")}),
    "previous": Plan("This build beside an earlier one", earlier_build, {}),
    "vms": Plan("VM import and clones, measured", vms, {"qemu-img": _packaged("qemu-utils")}),
    "storage": Plan("Replicated storage, measured", storage, {name: _packaged(name) for name in ("ceph-osd", "fio")}),
    "array": Plan("Two servers and an array, measured", two_servers, {"fio": _packaged("fio")}),
    "ceph": Plan("LUNs on Ceph, measured", gateways, {name: _packaged(name) for name in ("ceph-osd", "fio", "tgt-rbd")}),
}

#: The load from which on others use the machine.
BUSY = 0.7
_BUSY_NOTE = "**Other programs used this machine meanwhile.** Ratios of processor time still count, rates say little."


def parse() -> argparse.Namespace:
    """The command line."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", choices=REPORTS, nargs="?", default="summary")
    parser.add_argument(
        "--only",
        action="append",
        default=[],
        help="this part alone (san: cases whose name holds this); the page stays as it was",
    )
    parser.add_argument(
        "--rounds", type=int, help="runs of each program (default: 5, as figures need that count; quick: 3)"
    )
    parser.add_argument(
        "--quick", action="store_true", help="san: the main figures, in about two minutes; the page stays, too"
    )
    parser.add_argument(
        "--also",
        action="append",
        default=[],
        metavar="NAME=URL[#MEDIUM]",
        help="san: another target, which is only read. MEDIUM is ram, none, write-back or write-through",
    )
    parser.add_argument(
        "--pause",
        action="append",
        default=[],
        metavar="NAME",
        help="san: stops this local target of --also between its runs, for a target that polls",
    )
    parser.add_argument(
        "--overwrite", action="store_true", help="san: those of --also are written to: what is there is lost"
    )
    parser.add_argument("--report", type=Path, default=ROOT / "target/reports", help="where the report goes")
    parser.add_argument("--bin-dir", type=Path, default=ROOT / "target/release", help="where the binaries are")
    return parser.parse_args()


def _measured(name: str, measure: Measuring, directory: Path, charts: Path, rounds: int) -> Section:
    """Runs a part. A failure counts as a missed promise, so that the report keeps the figures of the other parts."""
    try:
        return measure(directory, charts, rounds)
    except Exception as problem:
        traceback.print_exc()
        return Section(name, f"This part failed: {problem}", {}, "", promises=[Promise(f"{name}: completed", 0, 1)])


def main() -> int:
    """Measures, writes, judges."""
    options = parse()
    plan = REPORTS[options.what]
    try:
        parts, pollers = plan.parts(options), san.pollers(options)
    except ValueError as problem:
        print(problem, file=sys.stderr)
        return 2
    programs.use(options.bin_dir)
    rounds = options.rounds or (3 if options.quick else 5)
    # Not where hosts have their memory for a file system.
    directory = Path(tempfile.mkdtemp(prefix="sanctum-bench-", dir=os.environ.get("TMPDIR", "/var/tmp")))
    charts = directory / "report"
    # Before anything runs: it tells how busy others keep the machine.
    told, sections = machine(), []
    busy = float(told["load before"]) > BUSY
    with contextlib.ExitStack() as tidy:
        tidy.callback(shutil.rmtree, directory, ignore_errors=True)
        for pid in pollers:
            tidy.enter_context(paused(pid))
        for name, measure in parts.items():
            print(name, flush=True)
            place = directory / name
            place.mkdir()
            sections.append(_measured(name, measure, place, charts, rounds))
            shutil.rmtree(place)
        report = Report(options.what, plan.title, sections, told, [_BUSY_NOTE] if busy else [])
        report.machine |= {name: said(*words).split("version")[-1].strip(": ") for name, words in plan.peers.items()}
        report.write(charts)
        partial = options.only or options.quick
        target = Path(tempfile.mkdtemp(prefix="sanctum-report-")) if partial else options.report
        shutil.copytree(charts, target, dirs_exist_ok=True)
    for section in sections:
        print("\n".join(["", *(f"  {line}" for line in section.lines())]))
    for promise in report.promises:
        print(promise)
    held = sum(promise.held for promise in report.promises)
    print(f"written: {target / options.what}.md")
    print(f"{held} passed, {len(report.promises) - held} failed, 0 skipped")
    return 0 if held == len(report.promises) else 1


if __name__ == "__main__":
    raise SystemExit(main())
