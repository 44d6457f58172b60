"""Changed-block tracking when another program writes to a device."""

import mmap
import struct

import pytest

from harness.model import MIB
from harness.wait import until
from snapshots.site import FILE_SYSTEMS, Site, on
from wire.storage import Loop

SIZE, TRACKED = 2 * MIB, 64 << 10


def changed(site: Site, device: str = "disk") -> int:
    """Takes a snapshot, and returns the bytes that changed since the previous one."""
    last = site.run("snapshot", "list", device)[-1]["name"]
    site.run("snapshot", "create", device, name := f"{last}x")
    return sum(one["length"] for one in site.run("snapshot", "changes", device, name, "--since", last)["extents"])


@pytest.mark.parametrize(
    ("site", "kind"), [*((system, "image") for system in FILE_SYSTEMS), ("ext4", "block")], indirect=["site"]
)
def test_a_write_to_a_served_device_changes_everything_once(site, kind):
    path = Loop(site.context, SIZE).node if kind == "block" else site.images / "disk.img"
    disk, _ = site.disk(size=SIZE, kind=kind, path=path), site.disk("other", SIZE)
    for device in ("disk", "other"):
        site.run("snapshot", "create", device, "s")
    with path.open("r+b", buffering=0) as file:
        file.write(b"outside")
        disk.write(MIB, b"a" * 512)
        assert (changed(site), changed(site, "other")) == (SIZE, 0)
        path.read_bytes()
        disk.write(MIB, b"b" * 512)
        assert changed(site) == TRACKED


def test_writes_through_a_memory_mapping(site):
    disk = site.disk(size=SIZE)
    site.run("snapshot", "create", "disk", "s")
    with (site.images / "disk.img").open("r+b") as file, mmap.mmap(file.fileno(), 0) as memory:
        memory[0] = 1
        assert changed(site) == SIZE
        memory[0] = 2
        disk.write(MIB, b"a" * 512)
    assert changed(site) == SIZE


@on("ext4")
@pytest.mark.parametrize("moment", ["before a stop", "before a crash", "after a crash", "never"])
def test_a_write_near_a_restart(site, moment):
    disk, image = site.disk(size=128 * MIB), site.images / "disk.img"
    site.run("snapshot", "create", "disk", "s")

    def write_if(when: str) -> None:
        if moment.startswith(when):
            with image.open("r+b") as file:
                file.write(b"outside")

    def is_recorded() -> bool:
        header = (site.images / "disk.img.snapshots/tracking.intent").read_bytes()
        return struct.unpack_from("<qq", header, 40) == divmod(image.stat().st_ctime_ns, 10**9)

    write_if("before")
    for data in (b"a", b"b"):
        disk.write(70 * MIB, data * 512)
    if moment == "never":
        until("the change time is recorded", is_recorded)
    (site.server.stop if moment.endswith("stop") else site.server.kill)()
    write_if("after")
    site.server.start()
    assert changed(site) == (64 * MIB if moment == "never" else disk.size)
