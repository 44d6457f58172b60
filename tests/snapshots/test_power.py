"""Power cuts on real file systems: an atomic copy of the medium lacks everything that was only in the page cache."""

import os
import subprocess
from functools import partial
from pathlib import Path

import pytest

from harness.model import MIB
from initiator import scsi
from snapshots.site import FILE_SYSTEMS
from wire.support import BLOCK

SIZE = 80 * MIB
run = partial(subprocess.run, check=True, timeout=60, stdout=subprocess.DEVNULL)


def mount_with_power_switch(site, kind):
    """Moves `site.images` to a nested file system, and returns a function that cuts its power."""
    medium, copy = site.images / "medium", site.images / "copy"
    site.images /= "nested"
    site.images.mkdir()
    medium.touch()
    os.truncate(medium, 512 * MIB)
    run([f"mkfs.{kind}", "-q", medium])
    mount = partial(run, ["mount", "-o", "loop", medium, site.images])
    mount()
    site.context.cleanup.callback(run, ["umount", "--lazy", site.images])

    def cut_power():
        site.server.kill()
        run(["cp", "--reflink=always", medium, copy])
        run(["umount", site.images])
        copy.replace(medium)
        mount()
        site.server.start()

    return cut_power


@pytest.mark.parametrize("kind", FILE_SYSTEMS)
@pytest.mark.parametrize("cache", ["none", "write-back"])
@pytest.mark.parametrize("thin", [True, False])
def test_completed_operations_survive_a_power_cut(site, kind, cache, thin):
    cut_power = mount_with_power_switch(site, kind)
    disk, model = site.disk(size=SIZE, cache=cache, thin=thin), bytearray(SIZE)

    def create(name):
        return Path(site.run("snapshot", "create", "disk", name)[0]["path"])

    def is_model(path):
        return path.read_bytes() == model

    def is_tracked(since, name):
        create(name)
        extents = site.run("snapshot", "changes", "disk", name, "--since", since)["extents"]
        return all(any(0 <= at - one["offset"] < one["length"] for one in extents) for at in (70 * MIB, 75 * MIB))

    # The unaligned write spans 257 pages: see `BTRFS_DIRECT_WRITE_BYTES`.
    for offset in (512, 70 * MIB):
        model[offset : offset + MIB] = data = os.urandom(MIB)
        disk.write(offset, data)
    first = create("first")
    cut_power()
    assert [snapshot["state"] for snapshot in site.run("snapshot", "list", "disk")] == ["complete"]
    assert is_model(first)

    with disk.session() as session:
        for offset in (70 * MIB, 75 * MIB):
            session.run(scsi.write16(offset // BLOCK, 1, fua=True), out=b"x" * BLOCK).good()
    cut_power()
    assert disk.read(70 * MIB, BLOCK) == b"x" * BLOCK
    assert is_model(first)
    assert is_tracked("first", "second")

    site.run("snapshot", "rollback", "disk", "first", "--yes")
    cut_power()
    assert is_model(site.images / "disk.img")
    assert is_tracked("second", "third")

    site.run("snapshot", "clone", "disk", "first", "copy")
    cut_power()
    assert is_model(site.images / "copy.img")
