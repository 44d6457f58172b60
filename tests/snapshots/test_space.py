"""Snapshots on a file system that runs out of space."""

import contextlib
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from harness.model import MIB
from harness.wait import until
from initiator import scsi
from snapshots.site import on
from wire.support import calm, pattern, read, write


def leave_free(site, fraction):
    """Fills the image file system until `fraction` of it is free."""
    with (site.images / "filler").open("ab") as filler:
        for step in (16 * MIB, MIB, 4096):
            with contextlib.suppress(OSError):
                while (usage := shutil.disk_usage(site.images)).free - step >= usage.total * fraction:
                    os.posix_fallocate(filler.fileno(), filler.seek(0, os.SEEK_END), step)


@pytest.mark.parametrize("thin", [True, False])
def test_warning_under_15_percent_and_refusal_under_5(site, thin):
    session, plain = site.disk(thin=thin).session(), site.disk("plain").session()
    leave_free(site, 0.17)
    site.run("snapshot", "create", "disk", "first")
    assert calm(session) == []
    leave_free(site, 0.14)
    site.run("snapshot", "create", "disk", "second")
    session.run(scsi.test_unit_ready()).check(scsi.UNIT_ATTENTION, 0x38, 0x07)
    until("the warning", lambda: any(event["code"] == "device-space-short" for event in site.cli.events()))
    leave_free(site, 0.04)
    assert "5 %" in str(site.refused("snapshot", "create", "disk", "third"))
    assert [snapshot["name"] for snapshot in site.run("snapshot", "list")] == ["first", "second"]
    assert calm(session) == calm(plain) == []
    write(session, 0, pattern(4096)).good()


@on("ext4")
def test_a_copy_that_does_not_fit_is_refused(site):
    site.disk().write(0, pattern(16 * MIB))
    site.run("snapshot", "create", "disk", "first")
    leave_free(site, 0.054)
    assert "16 MiB" in str(site.refused("snapshot", "create", "disk", "second"))
    assert "16 MiB" in str(site.refused("snapshot", "clone", "disk", "first", "copy"))
    assert not list(site.images.glob("copy*"))


def test_a_rollback_that_does_not_fit_is_refused(new_site):
    site = new_site("ext4", 128 * MIB)
    disk = site.disk()
    disk.write(0, data := pattern(16 * MIB))
    site.run("snapshot", "create", "disk", "full")
    disk.unmap(0, 16 * MIB)
    leave_free(site, 0.1)
    assert "cannot roll back device disk: it needs" in str(site.refused("snapshot", "rollback", "disk", "full"))
    assert [snapshot["name"] for snapshot in site.run("snapshot", "list")] == ["full"]
    assert disk.read(0, MIB) == bytes(MIB)
    (site.images / "filler").unlink()
    site.run("snapshot", "rollback", "disk", "full")
    assert disk.read() == data


def overwrite_until_full(session, model):
    """Updates `model` with each acknowledged write, and returns the result of the first one that fails."""
    for offset in range(0, len(model), 4096):
        result = write(session, offset // 512, data := pattern(4096))
        if result.status == scsi.GOOD:
            model[offset : offset + 4096] = data
        elif result.sense.key != scsi.UNIT_ATTENTION:
            return result
    raise AssertionError("the file system did not fill up")


def check_full_file_system(site, cache, thin):
    disk, old = site.disk(cache=cache, thin=thin), pattern(8 * MIB)
    disk.write(0, old)
    site.run("snapshot", "create", "disk", "first")
    [second] = site.run("snapshot", "create", "disk", "second")
    session, model = disk.session(), bytearray(old + bytes(8 * MIB))
    write(session, 0, old[:4096]).good()
    leave_free(site, 0.001)
    overwrite_until_full(session, model).check(scsi.DATA_PROTECT, 0x27, 0x07)
    leave_free(site, 0)
    calm(session)
    # A flush that fails would mean that an acknowledged write to a shared block had no space.
    session.run(scsi.synchronize_cache10()).good()
    assert read(session, 0, 8) == model[:4096]
    site.run("snapshot", "delete", "disk", "first")
    leave_free(site, 0)
    site.restart(crash=True)
    assert disk.read() == model
    assert Path(second["path"]).read_bytes()[: len(old)] == old
    site.run("snapshot", "delete", "disk", "second")
    assert site.run("snapshot", "list") == []


@pytest.mark.parametrize(("kind", "thin"), [("xfs", False), ("btrfs", True)])
def test_full_file_system(new_site, kind, thin):
    check_full_file_system(new_site(kind, 320 * MIB), "write-back", thin)


@pytest.mark.parametrize("cache", ["none", "write-through", "write-back"])
@pytest.mark.parametrize(
    ("kind", "thin"), [("xfs", True), ("xfs", False), ("btrfs", True), ("btrfs", False), ("ext4", True)]
)
def test_long_full_file_system_in_each_cache_mode(new_site, kind, thin, cache):
    check_full_file_system(new_site(kind, 320 * MIB), cache, thin)


def test_long_a_device_that_must_save_its_sidecar_file_opens_when_full(site):
    image = site.images / "disk.img"
    site.run("device", "create", "image", "disk", "--path", image, "--size", MIB)
    site.run("snapshot", "create", "disk", "first")
    site.run("device", "delete", "disk")
    leave_free(site, 0)
    site.run("device", "create", "image", "disk", "--path", image, "--existing", "--serial", "changed")
    site.run("snapshot", "delete", "disk", "first")
    assert site.run("snapshot", "list") == []


@on("btrfs")
def test_btrfs_files_have_no_copy_on_write(site):
    site.disk().write(0, pattern(MIB))
    [snapshot] = site.run("snapshot", "create", "disk", "first")
    site.run("snapshot", "clone", "disk", "first", "copy")
    assert snapshot["method"] == "reflink"
    for file in (site.images / "disk.img", snapshot["path"], site.images / "copy.img"):
        assert "C" in subprocess.check_output(["lsattr", file], text=True).split()[0]
    # An image from an older release lacks the attribute.
    (site.images / "old.img").write_bytes(pattern(MIB))
    site.disk("old", MIB)
    assert site.run("snapshot", "create", "old", "first")[0]["method"] == "reflink"
