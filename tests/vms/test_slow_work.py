"""A live migration, a disk move and an import at 1 MiB/s each. `SANCTUM_SLOW_SECONDS` sets how long they take."""

import os
import re
import struct
import time
from pathlib import Path

import pytest

from cluster.clustered import ask, role, sanctum
from cluster.site import PRIVATE, STORAGE
from harness import wait
from harness.model import MIB
from vms.changing import process
from vms.site import add_pool, disk_file, pooled

SECONDS = int(os.environ.get("SANCTUM_SLOW_SECONDS", "20"))
BLOCK = bytes(range(256)) * (MIB // 256)


def filling_guest(mebibytes):
    """A boot sector that fills memory from 16 MiB on, and halts."""
    to_32_bits = bytes.fromhex("fa 31c0 8ed8 0f0116787c 0f20c0 40 0f22c0 ea207c0800")
    # es = the data segment; edi = 16 MiB; eax = -1; ecx = the count; rep stosd; hlt
    fill = bytes.fromhex("6a10 07 fc bf00000001 83c8ff b9") + struct.pack("<I", mebibytes * MIB // 4) + b"\xf3\xab\xf4"
    segments = struct.pack("<3QHI", 0, 0xCF9A000000FFFF, 0xCF92000000FFFF, 23, 0x7C60)
    return (to_32_bits.ljust(0x20, b"\0") + fill.ljust(0x40, b"\0") + segments).ljust(510, b"\0") + b"\x55\xaa"


def write_blocks(path, mode, count):
    with path.open(mode) as file:
        file.writelines(BLOCK for _ in range(count))


def has_blocks(path, count):
    with path.open("rb") as file:
        return all(file.read(MIB) == BLOCK for _ in range(count))


def begin(place, size):
    """Starts the three commands, each with `size` MiB to copy."""
    one, two, three = place.nodes
    add_pool(place, "other")
    options = ["--pool=main", "--cpus=1", "--no-graphics", "--offline", f"--preferred-owner={one.label}"]
    sanctum(one, "vm", "create", "large", "--disk=8M", f"--memory={size + 32}M", *options)
    sanctum(one, "vm", "create", "files", f"--disk={size}M", "--memory=32M", *options)
    with disk_file(place, "large-disk0").open("r+b") as image:
        image.write(filling_guest(size))
    write_blocks(disk_file(place, "files-disk0"), "r+b", size)
    write_blocks(three.srv / "new.raw", "wb", size)
    for name in ("large", "files"):
        sanctum(one, "vm", "start", name)
    qemu = Path(f"/proc/{process(one, 'qemu-system-x86_64', 'guest=large')}/smaps")
    resident = re.compile(rf"^Size: +{(size + 32) << 10} kB.*?^Rss: +(\d+)", re.MULTILINE | re.DOTALL)
    wait.until("the guest fills its memory", lambda: int(resident.search(qemu.read_text())[1]) >= size << 10, 300, 0.5)
    sanctum(one, "vm", "migration-settings", "--bandwidth=1MiB")
    place.slow(three, STORAGE, "8mbit")
    lines = {
        "migration": (one, f"migrate large {two.label}"),
        "disk move": (one, "disk move files files-disk0 --pool=other --bandwidth=1MiB"),
        "import": (three, "import new /srv/new.raw --memory=32M --pool=main"),
    }
    return {
        name: node.start([str(node.programs / "sanctum"), "vm", *line.split()]) for name, (node, line) in lines.items()
    }


@pytest.mark.timeout(2 * SECONDS + 500)
def test_long_slow_work_finishes(context, record_property):
    # QEMU's mirror job sends 16 MiB before its rate limit applies.
    size = SECONDS + SECONDS // 50 + 16
    with pooled(context, 3) as place:
        commands, took = begin(place, size), {}
        began = time.monotonic()

        def have_ended():
            for name, command in commands.items():
                if not command.running():
                    assert command.popen.returncode == 0, command.output()
                    took.setdefault(name, round(time.monotonic() - began))
            return len(took) == len(commands)

        wait.until("the commands end", have_ended, 2 * SECONDS + 120, 1)
        record_property("note", f"seconds: {took}")
        assert min(took.values()) >= SECONDS, took
        assert role(place.nodes[0], "large")["node"] == place.nodes[1].label
        assert has_blocks(disk_file(place, "files-disk0", "other"), size) and has_blocks(
            disk_file(place, "new-disk0"), size
        )


@pytest.mark.timeout(600)
def test_long_stalled_work_fails_with_its_cause(context, record_property):
    with pooled(context, 3) as place:
        one, two, _ = place.nodes
        sanctum(one, "cluster", "set", "--disk-timeout=10")
        commands = begin(place, 128)

        def copies():
            disks = [disk for pool in ask(place.san, "pool", "list") for disk in pool["disks"]]
            return sum((disk["allocated"] or 0) > 4 * MIB for disk in disks) == 3

        def error_of(name):
            assert commands[name].popen.wait(300) != 0
            record_property("note", f"{name}: {commands[name].output()[-400:]}")
            return commands[name].output()

        wait.until("the copies are under way", copies, 60, 0.5)
        place.cut(one, two, PRIVATE)
        assert "no data reached the destination" in error_of("migration")
        for node in place.nodes:
            place.segments[STORAGE].cut(node.label, place.san.label, "tcp dport 3260")
        assert "did not respond within the disk timeout" in error_of("import")
        assert "files-disk0" in error_of("disk move")
        assert has_blocks(disk_file(place, "files-disk0"), 128)
