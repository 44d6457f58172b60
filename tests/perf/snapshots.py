"""Snapshots: the write pause, the write latency during a fill, the time for a large image, and the cost of changed-block tracking."""

from __future__ import annotations

import contextlib
import os
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from harness import ports, programs, wait
from harness.model import MIB, Device, Lun, More, Target
from harness.runner import Context
from harness.sanctum import SanctumServer
from harness.server import NoServer
from perf.report import OURS, Measure, Promise, Section, in_turn, on_cores, random_file
from perf.san.load import Load, Place, during, run
from perf.san.servers import CACHE_LIMIT
from perf.throughput import qemu_iops
from snapshots.site import Site

_SIZE = 256 * MIB
_LARGE = 100 << 30
_WRITES = Load(write=True)
#: Runs per round and image. Consecutive runs differ by 15 % or more, so it takes dozens to resolve 5 %.
_RUNS = 8
#: Seconds of load before a latency is measured, and seconds for which it is measured where no snapshot fills.
_WARM_UP, _WINDOW = 0.5, 2
_FILL_SECONDS_MAX = 120
_NO_SNAPSHOT, _COMPLETE = "no snapshot", "complete snapshot"
_run = partial(subprocess.run, check=True, timeout=60)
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
            load.result()
            section.add(f"{kind}, under load", OURS, pause=snapshot["pause_micros"] / 1000)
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


class _Fill:
    """One image that writes after earlier snapshots have fragmented, and its write latency in three states."""

    def __init__(self, section: Section, site: Site, kind: str) -> None:
        self.section, self.site, self.kind = section, site, kind
        # A cached loop device stops all I/O for up to a second when the snapshot's sync writes back its file.
        loop = subprocess.check_output(["findmnt", "--noheadings", "--output=SOURCE", site.images], text=True, timeout=60)
        _run(["losetup", "--direct-io=on", loop.strip()])
        self.place = filled(site.server, Device("busy", _SIZE, path=site.images / "busy.img"))
        site.run("snapshot", "create", "busy", "one")
        # As many writes as the image has blocks leave over 100 extents in each MiB.
        written = 0.0
        while written < _SIZE / _WRITES.bytes:
            written += run(_WRITES, self.place, 1, False)[0]["iops"]
        self.delete()

    def delete(self) -> None:
        self.site.run("snapshot", "delete", "busy", "one")
        if self.kind == "xfs":
            # XFS would continue to copy on write, into the blocks that it has preallocated.
            _run(["xfs_spaceman", "-c", "prealloc -s", self.site.images])
        # Unlike a sync, a freeze waits until XFS has freed the blocks of the deleted file.
        for action in ("--freeze", "--unfreeze"):
            _run(["fsfreeze", action, self.site.images])

    def add(self, who: str, figures: dict[str, float], **more: float) -> None:
        latencies = {key: figures[key] / 1000 for key in ("p50", "p99", "p999", "longest")}
        self.section.add(self.kind, who, **latencies, iops=figures["iops"], seconds=figures["seconds"], **more)

    def steady(self, who: str) -> None:
        # The sleeps are the durations of the load.
        self.add(who, during(_WRITES, self.place, partial(time.sleep, _WARM_UP), partial(time.sleep, _WINDOW)))

    def filling(self) -> None:
        """Measures while the unfinished file exists: from just before the cut until the snapshot is durable."""

        def is_filling() -> bool:
            return any(self.site.images.glob("*.snapshots/*.raw.partial"))

        with ThreadPoolExecutor() as pool:
            creations = []

            def begin() -> None:
                time.sleep(_WARM_UP)
                creations.append(pool.submit(self.site.run, "snapshot", "create", "busy", "one"))
                wait.until("the snapshot fills", is_filling, 30, 0.005)

            def end() -> None:
                wait.until("the snapshot is filled", lambda: not is_filling(), _FILL_SECONDS_MAX, 0.01)

            figures = during(_WRITES, self.place, begin, end)
            [snapshot] = creations[0].result()
        self.add(OURS, figures, extents=snapshot["extents"] * MIB / _SIZE)
        self.delete()

    def complete(self) -> None:
        self.site.run("snapshot", "create", "busy", "one")
        self.steady(_COMPLETE)
        self.delete()


def measure_fill(directory: Path, _charts: Path, rounds: int) -> Section:
    """The write latency while a later snapshot fills, beside the same image with no snapshot and with a complete one."""
    text = (
        "4 KiB random writes at depth 32 with direct I/O, on loop devices. Writes after an earlier snapshot have fragmented "
        f"the image of {_SIZE // MIB} MiB. Only the writes during the fill count. The rows `{_COMPLETE}` show the cost of "
        "the file system's copy-on-write alone."
    )
    names = {"p50": "median latency", "p99": "99th percentile", "p999": "99.9th percentile", "longest": "longest write"}
    measures = {key: Measure(name, "ms", 2, more=False) for key, name in names.items()}
    measures |= {"iops": Measure("rate", "IOPS"), "seconds": Measure("duration", "s", 1, more=False)}
    measures["extents"] = Measure("extents of the snapshot", "per MiB", more=False)
    section = Section("Writes while a snapshot fills", text, measures, _NO_SNAPSHOT)
    for kind in ("xfs", "btrfs"):
        with _site(directory, kind) as site:
            fill = _Fill(section, site, kind)
            in_turn(rounds, [partial(fill.steady, _NO_SNAPSHOT), fill.filling, fill.complete])
        for beside in (_NO_SNAPSHOT, _COMPLETE):
            ratio = section.ratio(kind, "p99", beside=beside)
            assert ratio is not None
            what = f"{section.title}, {kind}: 99th percentile, filling / {beside}"
            section.promises.append(Promise(what, ratio, 2.5, at_least=False))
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
