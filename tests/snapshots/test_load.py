"""Snapshots and changed blocks under a verifying load with UNMAP, WRITE SAME and copy offload."""

import itertools
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from harness import ports
from harness.model import MIB, Device, Lun, Target
from harness.wait import until
from snapshots.load import BLOCK, KINDS, LUNS, SIZE, WRITERS, Writer, differences, is_cut, read_files
from snapshots.site import FILE_SYSTEMS, on
from wire.support import calm, log_in

DEVICES = ("data", "logs")
TRACKED = 64 * 1024


class Group:
    """Two LUNs of one target, their writers and their snapshots."""

    def __init__(self, site, caches=("write-back", "none")):
        self.site, self.snapshots = site, {}
        luns = [
            Lun(lun, Device(name, SIZE, path=site.images / f"{name}.img", block_size=BLOCK, cache=cache))
            for lun, name, cache in zip(LUNS, DEVICES, caches, strict=True)
        ]
        self.target = Target(ports.iqn("load"), tuple(luns))
        site.server.add_target(self.target)
        self.writers = [Writer(number, int(os.environ.get("SANCTUM_SEED", "1"))) for number in range(WRITERS)]
        self.log_in()

    def log_in(self):
        for writer in self.writers:
            session = log_in(self.site.context, self.target)
            calm(session, LUNS[1])
            writer.attach(session)

    def log_out(self):
        for writer in self.writers:
            writer.session.logout()

    def step(self):
        """Sends one command of each kind, and returns the tracked blocks that they touch."""
        for _ in KINDS:
            self.writers[0].step()
        return tracked(key for change in self.writers[0].log[-len(KINDS) :] for key in change.blocks)

    @contextmanager
    def load(self, *expected):
        stop = threading.Event()

        def run(writer):
            with suppress(*expected):
                while not stop.is_set():
                    writer.step()

        with ThreadPoolExecutor(WRITERS) as pool:
            goals = [(writer, len(writer.log) + len(KINDS)) for writer in self.writers]
            runs = [pool.submit(run, writer) for writer in self.writers]
            try:
                until("the load runs", lambda: all(len(writer.log) > goal for writer, goal in goals), 30)
                yield
            finally:
                stop.set()
                for each in runs:
                    each.result()

    def snapshot(self):
        name, start = f"s{len(self.snapshots)}", time.monotonic()
        paths = {made["device"]: Path(made["path"]) for made in self.site.run("snapshot", "create", *DEVICES, name)}
        self.snapshots[name] = ([paths[device] for device in DEVICES], start, time.monotonic())
        return name

    def changes(self, since, name):
        return {
            (lun, offset // TRACKED)
            for lun, device in zip(LUNS, DEVICES, strict=True)
            for start, length in extents(self.site, device, since, name)
            for offset in range(start, start + length, TRACKED)
        }

    def verify(self):
        """Each snapshot equals the model at its cut, and tracking reports each difference from the previous one."""
        previous = None
        for name, (paths, start, end) in self.snapshots.items():
            contents = read_files(paths)
            assert [path.stat().st_size for path in paths] == [SIZE, SIZE]
            assert is_cut(self.writers, contents, start, end), f"{name} matches no moment of its creation"
            if previous:
                differing = tracked(differences(previous[1], contents))
                assert not differing - self.changes(previous[0], name), f"changes up to {name} are missing"
            previous = name, contents


def tracked(blocks):
    return {(lun, number * BLOCK // TRACKED) for lun, number in blocks}


def extents(site, device, since, name):
    changes = site.run("snapshot", "changes", device, name, "--since", since)
    return [(extent["offset"], extent["length"]) for extent in changes["extents"]]


def exercise(group, rounds):
    for _ in range(rounds):
        with group.load():
            group.snapshot()
            group.snapshot()
        before = group.snapshot()
        touched = group.step()
        group.log_out()
        group.site.restart()
        group.log_in()
        touched |= group.step()
        assert group.changes(before, group.snapshot()) == touched, "a clean restart keeps tracking exact"
        with group.load(ConnectionError):
            group.site.server.kill()
        group.site.server.start()
        group.log_in()
        group.snapshot()
    group.verify()


@on(*FILE_SYSTEMS)
def test_snapshots_equal_the_model(site):
    group = Group(site)
    exercise(group, 1)
    # The check itself must reject LUNs from different moments, and a snapshot that lacks acknowledged writes.
    (old, start, _), *_, (new, later, end) = group.snapshots.values()
    assert not is_cut(group.writers, read_files([old[0], new[1]]), start, end)
    assert not is_cut(group.writers, read_files(old), later, end)


@on(*FILE_SYSTEMS)
@pytest.mark.parametrize("cache", ["none", "write-through", "write-back"])
def test_long_snapshots_equal_the_model(site, cache):
    exercise(Group(site, (cache, cache)), 4)


def test_changes_after_a_crash_deletion_rollback_growth_and_outside_write(site):
    disk, names = site.disk(size=SIZE), map("s{}".format, itertools.count())

    def since(earlier):
        site.run("snapshot", "create", "disk", name := next(names))
        return extents(site, "disk", earlier, name)

    site.run("snapshot", "create", "disk", "base")
    disk.write(MIB, b"a" * 512)
    assert since("base") == [(MIB, TRACKED)]
    disk.write(70 * MIB, b"b" * 512)
    site.restart(crash=True)
    site.run("snapshot", "delete", "disk", "s0", "--yes")
    assert since("base") == [(MIB, TRACKED), (64 * MIB, 64 * MIB)]
    site.run("snapshot", "rollback", "disk", "base", "--yes")
    assert [offset for offset, _ in since("s1")] == [MIB, 64 * MIB]
    site.cli.grow("disk", SIZE + MIB)
    assert since("s2") == [(SIZE, MIB)]
    site.server.stop()
    with (site.images / "disk.img").open("r+b") as image:
        image.write(b"c")
    site.server.start()
    assert since("s3") == [(0, SIZE + MIB)]
    assert since("s4") == []
    site.run("snapshot", "stop-tracking", "disk")
    assert since("s5") == [(0, SIZE + MIB)]


def test_long_idle_regions_are_exact_after_a_crash(site):
    disk = site.disk(size=SIZE)
    site.run("snapshot", "create", "disk", "base")
    disk.write(MIB, b"a" * 512)

    def saver_runs():
        names = []
        for thread in Path(f"/proc/{site.server.process.pid}/task").iterdir():
            with suppress(OSError):
                names.append((thread / "comm").read_text())
        return "tracking-save\n" in names

    until("the periodic save starts", saver_runs)
    until("the idle device has no timer", lambda: not saver_runs(), 150, 1)
    site.restart(crash=True)
    site.run("snapshot", "create", "disk", "next")
    assert extents(site, "disk", "base", "next") == [(MIB, TRACKED)]
