"""The service is killed in the middle of a snapshot operation, or a snapshot file disappears."""

import ctypes
import fcntl
import os
import signal
import subprocess
from pathlib import Path

import pytest

from harness.model import MIB
from harness.wait import until
from initiator import scsi
from snapshots.site import on
from wire.support import options, pattern, raw_session

IN_MODIFY, IN_ATTRIB, IN_MOVED_TO = 0x2, 0x4, 0x80


def crash_during(site, path, event, *words):
    """Runs a command, and has the kernel kill the service at its first inotify `event` on `path`."""
    libc = ctypes.CDLL(None)
    with open(libc.inotify_init1(os.O_CLOEXEC), "rb") as watch:
        assert libc.inotify_add_watch(watch.fileno(), bytes(path), event) > 0
        fcntl.fcntl(watch, fcntl.F_SETFL, os.O_ASYNC)
        fcntl.fcntl(watch, fcntl.F_SETOWN, site.server.process.pid)
        fcntl.fcntl(watch, fcntl.F_SETSIG, signal.SIGKILL)
        with subprocess.Popen([site.cli.program, "--socket", site.cli.socket, *words], stdin=subprocess.DEVNULL) as cli:
            try:
                assert site.server.process.wait(30) == -signal.SIGKILL
            finally:
                cli.kill()
    site.server.kill()


def states(site):
    return {snapshot["name"]: snapshot["state"] for snapshot in site.run("snapshot", "list", "disk")}


def create(site, name):
    return Path(site.run("snapshot", "create", "disk", name)[0]["path"])


@on("xfs", "ext4")
def test_crash_while_filling(site):
    disk, data = site.disk(size=256 * MIB), pattern(MIB)
    first = create(site, "first")
    disk.write(130 * MIB, data)
    # The first rename in the directory saves the checkpoint, after the cut and before the fill ends.
    crash_during(site, first.parent, IN_MOVED_TO, "snapshot", "create", "disk", "broken")

    def snapshot_files():
        return [file for file in first.parent.iterdir() if file.stat().st_size == disk.size]

    assert len(snapshot_files()) == 2
    site.server.start()
    assert states(site) == {"first": "complete", "broken": "failed"}
    assert snapshot_files() == [first]
    assert "failed" in str(site.refused("snapshot", "clone", "disk", "broken", "copy"))
    assert disk.read(130 * MIB, MIB) == data
    create(site, "second")
    [changed] = site.run("snapshot", "changes", "disk", "second", "--since", "first")["extents"]
    assert 0 < changed["offset"] <= 130 * MIB
    assert 131 * MIB <= changed["offset"] + changed["length"] < disk.size


@pytest.mark.parametrize("unlinked", [False, True])
def test_crash_during_deletion(site, unlinked):
    site.disk()
    kept, deleted = create(site, "kept"), create(site, "deleted")
    moment = (deleted, IN_ATTRIB) if unlinked else (site.images, IN_MOVED_TO)
    crash_during(site, *moment, "snapshot", "delete", "disk", "deleted")
    assert deleted.exists() != unlinked
    site.server.start()
    assert states(site) == {"kept": "complete"}
    assert kept.exists()
    assert not deleted.exists()


def interrupt_rollback(site):
    """Leaves the image half restored and the service stopped."""
    disk, image = site.disk(), site.images / "disk.img"
    disk.write(0, pattern(MIB))
    disk.write(15 * MIB, pattern(MIB))
    snapshot = create(site, "good")
    disk.write(0, pattern(MIB))
    disk.write(14 * MIB, pattern(2 * MIB))
    newer = image.read_bytes()
    crash_during(site, image, IN_MODIFY, "snapshot", "rollback", "disk", "good")
    assert image.read_bytes() not in (newer, snapshot.read_bytes())
    return disk, snapshot


def is_ready(site):
    return site.cli.device("disk")["live"]["state"] == "ready"


@on("xfs", "ext4")
def test_crash_during_rollback(site):
    disk, snapshot = interrupt_rollback(site)
    site.server.start()
    until("the rollback has finished", lambda: is_ready(site))
    assert disk.read() == snapshot.read_bytes()
    until("the event", lambda: any(event["code"] == "snapshot-rolled-back" for event in site.cli.events()))
    disk.write(0, data := pattern(MIB))
    site.restart(crash=True)
    assert disk.read(0, MIB) == data


@pytest.mark.parametrize("remedy", ["load", "another rollback"])
def test_a_half_restored_lun_is_not_served(site, remedy):
    disk, snapshot = interrupt_rollback(site)
    moved = snapshot.rename(site.images / "moved")
    site.server.start()
    until("the rollback has failed", lambda: "device load" in site.cli.device("disk")["live"]["reason"])
    assert "rollback" in str(site.refused("device", "load", "disk"))
    assert "rollback" in str(site.refused("snapshot", "create", "disk", "half"))
    safety = site.run("snapshot", "list", "disk")[1]
    assert "rollback is unfinished" in str(site.refused("snapshot", "delete", "disk", safety["name"]))
    with raw_session(site.context, options(disk.target.name)) as session:
        session.run(scsi.test_unit_ready())
        session.run(scsi.read10(0, 1), expect_in=512).check(scsi.NOT_READY)
    if remedy == "load":
        moved.rename(snapshot)
        site.cli.load("disk")
    else:
        snapshot = Path(safety["path"])
        site.run("snapshot", "rollback", "disk", safety["name"])
    until("the rollback has finished", lambda: is_ready(site))
    assert disk.read() == snapshot.read_bytes()


def test_a_missing_file_is_shown_as_lost(site):
    disk, data = site.disk(), pattern(MIB)
    disk.write(0, data)
    create(site, "gone").unlink()
    create(site, "kept")
    assert states(site) == {"gone": "lost", "kept": "complete"}
    site.restart()
    assert states(site) == {"gone": "lost", "kept": "complete"}
    assert "lost" in str(site.refused("snapshot", "rollback", "disk", "gone"))
    site.run("snapshot", "clone", "disk", "kept", "copy")
    assert site.serve("copy").read(0, MIB) == disk.read(0, MIB) == data
    site.run("snapshot", "delete", "disk", "gone")
    assert states(site) == {"kept": "complete"}


def test_an_image_that_is_copied_back_is_not_rolled_back(site):
    disk, image = site.disk(size=8 * MIB), site.images / "disk.img"
    disk.write(0, pattern(MIB))
    create(site, "old")
    disk.write(0, data := pattern(MIB))
    backup = {file: file.read_bytes() for file in (image, Path(f"{image}.sanctum"))}
    crash_during(site, image, IN_MODIFY, "snapshot", "rollback", "disk", "old")
    for file, contents in backup.items():
        file.write_bytes(contents)
    site.server.start()
    assert "unfinished rollback" in site.cli.device("disk")["live"]["reason"]
    site.run("device", "load", "disk")
    site.restart()
    assert disk.read(0, MIB) == data
