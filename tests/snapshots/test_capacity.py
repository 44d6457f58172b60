"""The space of snapshots in `sanctum capacity`."""

import os
from pathlib import Path

import pytest

from harness.model import MIB
from harness.wait import until
from snapshots.site import on
from wire.support import write


@on("xfs", "btrfs", "ext4")
def test_shared_blocks_count_once(site):
    disk = site.disk()
    disk.write(0, os.urandom(8 * MIB))
    # More extents than one ioctl returns.
    with disk.session() as session:
        for index in range(512):
            write(session, (8 * MIB + index * 8192) // 512, b"x" * 4096).good()
    for name in ("first", "second"):
        site.run("snapshot", "create", "disk", name)
    disk.write(0, os.urandom(3 * MIB))
    with (site.images / "disk.img").open("rb") as image:
        os.fsync(image.fileno())
    snapshots = site.run("snapshot", "list")
    copied = sum(Path(one["path"]).stat().st_blocks * 512 for one in snapshots)
    expected = pytest.approx(3 * MIB if snapshots[0]["method"] == "reflink" else copied, rel=0.05)

    def is_measured():
        capacity = site.run("capacity")
        (device,) = capacity["devices"]
        (space,) = (one for one in capacity["file_systems"] if one["mount_point"] == str(site.images))
        return (device["snapshots"], device.get("snapshot_bytes"), space["snapshot_bytes"]) == (2, expected, expected)

    until("the snapshots are measured", is_measured, 120, 0.5)
