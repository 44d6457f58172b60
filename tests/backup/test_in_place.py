"""Restores into an existing device."""

import os
import shutil
from pathlib import Path

from backup.jobs import Repository
from backup.worker import flip_bit
from harness.model import MIB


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
    repository.run("restore", "disk", "--in-place")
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
    stored = image.read_bytes()
    with disk.session():
        assert "is logged in" in repository.refused("restore", good, "--in-place")
    flip_bit(pack)
    assert "damaged" in repository.refused("restore", good, "--in-place")
    assert disk.read() == newer
    flip_bit(pack)
    for _ in range(2):
        repository.run("restore", good, "--in-place")
        assert (disk.read(), identity(site), image.read_bytes()) == (data, before, stored)
    assert data[:512] not in Path(site.run("device", "show", "disk")["live"]["path"]).read_bytes()
    assert repository.restored(repository.back_up("disk")) == data


def test_a_deleted_image_that_is_still_open_is_not_discarded(site):
    image = site.images / "disk.img"
    disk, repository = site.disk(size=MIB, path=image), Repository(site)
    repository.back_up("disk")
    disk.write(0, newer := os.urandom(MIB))
    image.unlink()
    assert "was deleted or moved" in repository.refused("restore", "disk", "--in-place")
    assert disk.read() == newer
