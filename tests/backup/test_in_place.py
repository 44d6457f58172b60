"""Restores into an existing device."""

import os
import shutil
from pathlib import Path

from backup.jobs import Repository, output
from backup.worker import flip_bit
from harness.model import MIB
from snapshots.site import LUN

IN_PLACE = ("--in-place", "--yes")


def identity(site):
    live = site.run("device", "show", "disk")["live"]
    return live["serial"], live["naa"]


def test_one_command_brings_back_a_device_whose_disk_is_lost(site):
    (directory := site.images / "lost").mkdir()
    disk, repository = site.disk(size=MIB, path=directory / "disk.img"), Repository(site)
    disk.write(0, data := os.urandom(MIB))
    site.run("schedule", "create", "nightly", "disk", "--repository", "nas", "--every", "year")
    site.run("schedule", "run", "nightly")
    before = identity(site)
    disk.write(0, os.urandom(MIB))
    site.server.stop()
    away = shutil.move(directory, site.directory)
    site.server.start()
    assert repository.restored("disk") == data
    repository.run("restore", "disk", *IN_PLACE)
    assert (disk.read(), identity(site)) == (data, before)
    # The old disk returns.
    shutil.move(away, directory)
    site.restart(crash=True)
    assert (disk.read(), identity(site)) == (data, before)
    site.run("schedule", "run", "nightly")


def test_a_running_device_is_replaced_only_when_idle_and_keeps_its_old_file(site):
    image = site.images / "disk.img"
    site.run("device", "create", "image", "disk", "--size", "1M", "--encrypt", "--path", image)
    disk, repository, before = site.serve("disk"), Repository(site), identity(site)
    disk.write(0, data := os.urandom(MIB))
    good = repository.back_up("disk")
    pack = repository.packs()[-1]
    disk.write(0, newer := os.urandom(MIB))
    repository.back_up("disk")
    site.run("snapshot", "create", "disk", "before")
    site.run("schedule", "create", "nightly", "disk", "--repository", "nas", "--every", "year")
    stored = image.read_bytes()
    revision = site.run("settings", "history")[0]["generation"]
    assert "--yes" in repository.refused("restore", good, "--in-place")
    with disk.session():
        assert "is logged in" in repository.refused("restore", good, *IN_PLACE)
    flip_bit(pack)
    assert "damaged" in repository.refused("restore", good, *IN_PLACE)
    assert disk.read() == newer
    flip_bit(pack)
    for _ in range(2):
        repository.run("restore", good, *IN_PLACE)
        assert (disk.read(), identity(site), image.read_bytes()) == (data, before, stored)
    assert data[:512] not in Path(site.run("device", "show", "disk")["live"]["path"]).read_bytes()
    assert repository.restored(repository.back_up("disk")) == data
    # The manual's steps to undo the restore.
    site.run("schedule", "delete", "nightly")
    site.run("lun", "remove", disk.target.name, LUN)
    site.run("device", "delete", "disk")
    site.run("settings", "rollback", revision)
    assert (disk.read(), identity(site)) == (newer, before)
    assert [snapshot["name"] for snapshot in site.run("snapshot", "list")] == ["before"]
    site.run("schedule", "run", "nightly")
    assert repository.restored("disk") == newer


def test_a_deleted_image_that_is_still_open_is_not_discarded(site):
    image = site.images / "disk.img"
    disk, repository = site.disk(size=MIB, path=image), Repository(site)
    repository.back_up("disk")
    disk.write(0, newer := os.urandom(MIB))
    image.unlink()
    assert "was deleted or moved" in repository.refused("restore", "disk", *IN_PLACE)
    assert disk.read() == newer


def test_a_salvage_with_lost_data_fails_and_holds_the_intact_backup(site):
    disk, repository = site.disk(size=2 * MIB), Repository(site)
    site.run("schedule", "create", "nightly", "disk", "--repository", "nas", "--every", "year", "--keep-last", 2)
    site.run("schedule", "run", "nightly")
    disk.write(0, os.urandom(disk.size))
    site.run("schedule", "run", "nightly")
    intact, damaged = repository.ids()
    offsite = Repository(site, name="offsite")
    complete = offsite.back_up("disk")
    flip_bit(repository.packs()[-1], MIB // 2)
    repository.refused("verify")
    assert [backup["id"] for backup in repository.run("list") if backup.get("damaged")] == [damaged]
    assert damaged[:8] in repository.refused("prune", intact, "--dry-run")
    assert damaged[:8] in repository.refused("repair", "--accept-loss")
    partial = repository.start("restore", "disk", "--salvage", *IN_PLACE)
    assert intact[:8] in output(partial, fails=True) and partial.returncode == 1
    assert disk.read().count(bytes(MIB)) == 1
    site.restart(crash=True)
    site.refused("schedule", "run", "nightly")
    repository.run("repair", "--accept-loss")
    site.run("schedule", "run", "nightly")
    repository.run("prune", "--keep-last", 1)
    assert repository.ids()[:-1] == [intact]
    repository.run("prune", intact)
    offsite.back_up("disk")
    newest = offsite.back_up("disk")
    offsite.run("prune", "--keep-last", 1)
    assert offsite.ids() == [complete, newest]


def test_the_backup_of_another_device_is_not_taken_by_mistake(site):
    site.disk("large", size=2 * MIB)
    repository = Repository(site)
    for file in ("lost.img", "new.img"):
        site.run("device", "create", "image", "disk", "--size", "1M", "--path", site.images / file)
        repository.back_up("disk")
        if file == "lost.img":
            site.run("device", "delete", "disk")
    lost, new = repository.ids()
    assert "2 MiB" in repository.refused("restore", lost, "large", *IN_PLACE)
    assert lost[:8] in repository.refused("restore", "disk", *IN_PLACE)
    site.server.stop()
    for file in site.images.glob("new.img*"):
        shutil.move(file, site.directory)
    site.server.start()
    assert "new.img is missing" in str(repository.run("restore", new, *IN_PLACE))
    assert Path(site.run("device", "show", "disk")["live"]["path"]).parent == site.images


def test_an_offline_device_does_not_take_the_identity_of_its_namesake(site, new_site):
    other = new_site("ext4")
    other.disk(size=MIB).write(0, data := os.urandom(MIB))
    backup = Repository(other).back_up("disk")
    disk, repository, before = site.disk(size=MIB, path=site.images / "disk.img"), Repository(site), identity(site)
    site.server.stop()
    for file in site.images.glob("disk.img*"):
        file.unlink()
    site.server.start()
    assert "is of another device" in repository.refused("restore", "disk", *IN_PLACE)
    repository.run("restore", backup, "disk", *IN_PLACE)
    assert (disk.read(), identity(site)) == (data, before)
