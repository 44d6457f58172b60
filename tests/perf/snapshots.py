"""Snapshots: the write pause, the time for a large image, and the cost of changed-block tracking."""

from __future__ import annotations

import contextlib
import os
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from harness import ports, programs
from harness.model import MIB, Device, Lun, More, Target
from harness.runner import Context
from harness.sanctum import SanctumServer
from harness.server import NoServer
from perf.report import OURS, Measure, Promise, Section, in_turn, on_cores, random_file
from perf.san.load import Load, Place, run
from perf.san.servers import CACHE_LIMIT
from perf.throughput import qemu_iops
from snapshots.site import Site

_SIZE = 256 * MIB
_LARGE = 100 << 30
_WRITES = Load(write=True)
#: Runs per round and image. Consecutive runs differ by 15 % or more, so it takes dozens to resolve 5 %.
_RUNS = 8
_UNTRACKED, _PREVIOUS = "without tracking", "previous release"


@contextlib.contextmanager
def _site(directory: Path, kind: str) -> Iterator[Site]:
    with contextlib.ExitStack() as cleanup:
        yield Site(Context(NoServer(directory, "", 0), directory, cleanup), kind, 16 << 30)


def filled(server: SanctumServer, device: Device) -> Place:
    target = Target(ports.iqn(device.name), (Lun(1, device),))
    server.add_target(target)
    place = Place(server.host, server.port, target.name, 1, server.pid())
    qemu_iops(place.url(), MIB, 4, _SIZE // MIB, write=True)
    return place


def _pause(section: Section, site: Site, kind: str, rounds: int) -> None:
    place = filled(site.server, Device("busy", _SIZE, path=site.images / "busy.img"))
    with ThreadPoolExecutor() as pool:
        for _ in range(rounds):
            load = pool.submit(run, _WRITES, place, 2, False)
            while not load.done() and not site.run("session", "list"):
                pass
            [snapshot] = site.run("snapshot", "create", "busy", "one")
            p99 = load.result()[0]["p99"]
            section.add(f"{kind}, under load", OURS, pause=snapshot["pause_micros"] / 1000, p99=p99 / 1000)
            site.run("snapshot", "delete", "busy", "one")


def _large(section: Section, site: Site, kind: str, rounds: int) -> None:
    # Reflinks skip holes and preallocated ranges, so the whole image must hold data.
    image = site.images / "large.img"
    random_file(image, _SIZE)
    with image.open("r+b") as file:
        for offset in range(_SIZE, _LARGE, _SIZE):
            assert os.copy_file_range(file.fileno(), file.fileno(), _SIZE, 0, offset) == _SIZE
        os.fsync(file.fileno())
    site.run("device", "create", "image", "large", "--existing", "--path", image)
    for _ in range(rounds):
        start = time.monotonic()
        site.run("snapshot", "create", "large", "one")
        created = time.monotonic()
        site.run("snapshot", "clone", "large", "one", "copy")
        section.add(f"{kind}, 100 GiB", OURS, snapshot=created - start, clone=time.monotonic() - created)
        site.run("device", "delete", "copy", "--delete-file")
        site.run("snapshot", "delete", "large", "one")
        subprocess.run(["sync", "--file-system", image], check=True)


def measure(directory: Path, _charts: Path, rounds: int) -> Section:
    """Times snapshots and clones on each file system that has reflinks."""
    text = (
        "File systems on loop devices. The load is 4 KiB random writes at depth 32, and the service reports the pause. "
        "The 100 GiB image repeats 256 MiB of data by reflink; its times are those of the whole command."
    )
    measures = {
        "pause": Measure("write pause", "ms", 1, more=False),
        "p99": Measure("write latency, 99th percentile", "ms", 1, more=False),
        "snapshot": Measure("snapshot", "s", 2, more=False),
        "clone": Measure("clone", "s", 2, more=False),
    }
    section = Section("Snapshots", text, measures, "")
    for kind in ("xfs", "btrfs"):
        with _site(directory, kind) as site:
            _pause(section, site, kind, rounds)
            _large(section, site, kind, rounds)
    for case in section.rounds:
        for key, limit in {"pause": 50, "snapshot": 2, "clone": 2}.items():
            if spread := section.spread(case, OURS, key):
                what = f"Snapshots, {case}: longest {measures[key].name}, {measures[key].unit}"
                section.promises.append(Promise(what, spread.most, limit, at_least=False))
    return section


def _write(section: Section, place: Place, case: str, who: str) -> None:
    os.sync()
    figures = run(_WRITES, place, 1, True)[0]
    section.add(case, who, iops=figures["iops"], cpu=figures["cpu"])


def _tracking(section: Section, server: SanctumServer, old: SanctumServer | None, cache: str, rounds: int) -> None:
    """Alternates between two images of which one is tracked. They swap roles halfway, because images differ in speed."""

    def image(on: SanctumServer, name: str) -> Place:
        more: More = {} if cache == "none" else {"cache_limit": CACHE_LIMIT}
        return filled(on, Device(name, _SIZE, cache=cache, more=more))

    case, names = f"cache mode {cache}", (f"{cache}-a", f"{cache}-b")
    places = {name: image(server, name) for name in names}
    for tracked, untracked in (names, names[::-1]):
        turns = {OURS: places[tracked], _UNTRACKED: places[untracked]}
        if old:
            turns[_PREVIOUS] = image(old, tracked)
        server.cli.run("snapshot", "create", tracked, "one")
        server.cli.run("snapshot", "delete", tracked, "one")
        # Marks every region.
        for place in turns.values():
            run(_WRITES, place, 1, True)
        in_turn(_RUNS * rounds, [partial(_write, section, place, case, who) for who, place in turns.items()])
        server.cli.run("snapshot", "stop-tracking", tracked)
    section.promise(case, "iops", 0.95)
    if ratio := section.ratio(case, "iops", _UNTRACKED, _PREVIOUS):
        section.notes.append(f"In {case}, an untracked LUN has {ratio:.2f} of the IOPS of the {_PREVIOUS}.")


def measure_tracking(directory: Path, _charts: Path, rounds: int) -> Section:
    """Writes with and without tracking, and through the programs in `SANCTUM_PREVIOUS` if that is set."""
    text = "4 KiB random writes at depth 32 to regions that are already marked. Server and client have one core each."
    measures = {"iops": Measure("rate", "IOPS", swings=True), "cpu": Measure("CPU per write", "µs", 1, more=False)}
    section = Section("Changed-block tracking", text, measures, _UNTRACKED)
    server, previous = SanctumServer(directory / "new", programs.directory()), os.environ.get("SANCTUM_PREVIOUS")
    old = SanctumServer(directory / "old", Path(previous)) if previous else None
    with contextlib.ExitStack() as cleanup:
        for one in filter(None, (server, old)):
            cleanup.callback(one.stop)
            with on_cores(1):
                one.start()
        for cache in ("none", "write-back"):
            _tracking(section, server, old, cache, rounds)
    return section
