"""Connect, initialize, mount, write, sync, unmount, offline, online, verify: against our target and against tgt."""

from __future__ import annotations

import mmap
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from attach.support import SIZE, Host, needs_root, pattern, run, target, tgt, write_synced
from harness import wait
from harness.block_device import BlockDevice
from harness.model import MIB, Target
from harness.runner import Context, case, expect, expect_equal
from harness.server import Server


def _life(context: Context, server: Server, wanted: Target, file_system: str = "ext4") -> None:
    host = Host(context)
    name = host.connect(server, wanted)
    disk = host.disk(name)
    expect_equal(disk["size"], wanted.luns[0].device.size, "size")
    expect_equal(disk["contents"].get("table"), None, "what a new disk holds")
    partition = host.initialize(name, "--file-system", file_system, "--label", "data")
    place = host.mount(partition)
    data = pattern(3 * MIB)
    write_synced(place / "a", data)
    refusal = host.refused("disk", "offline", name)
    expect_equal((refusal.code, refusal.exit), ("in-use", 4), "offline while mounted")
    expect(str(place) in refusal.problem["what"], f"by whom: {refusal.problem}")
    host.unmount(place)
    device = BlockDevice(host.device(name))
    host.cli("disk", "offline", name)
    expect_equal(host.status(name)["state"], "offline", "state")
    expect(not device.exists(), "the block device is still there")
    host.cli("disk", "online", name)
    host.until_online(name)
    disk = host.disk(name)
    part = disk["partitions"][0]
    expect_equal((part["contents"]["holds"], part["contents"]["label"]), (file_system, "data"), "what is on it")
    place = host.mount(Path("/dev") / part["name"])
    expect((place / "a").read_bytes() == data, "contents after offline and online")
    host.unmount(place)
    host.cli("initiator", "disconnect", name)
    expect_equal(host.cli("initiator", "list"), [], "what is attached")
    directory = host.server.data_dir / "attachments" / name
    wait.until("its directory gone", lambda: not directory.exists())


@case(seconds=120)
def test_life_on_our_target(context: Context) -> None:
    """The whole way with ext4, on our own target."""
    needs_root()
    _life(context, context.server, target(context, context.server))


@case(seconds=120)
def test_life_on_tgt(context: Context) -> None:
    """The whole way with ext4, on Debian's tgt."""
    needs_root()
    server = tgt(context)
    _life(context, server, target(context, server))


@case(seconds=120)
def test_life_with_xfs(context: Context) -> None:
    """The whole way with XFS."""
    needs_root()
    _life(context, context.server, target(context, context.server, 320 * MIB), "xfs")


@case(seconds=120)
def test_targets_are_found(context: Context) -> None:
    """Discovery shows targets with their LUNs; connecting by the portal alone takes the one target."""
    needs_root()
    wanted = target(context, context.server)
    host = Host(context)
    portal = f"{context.server.host}:{context.server.port}"
    host.cli("initiator", "portal", "add", portal)
    refusal = host.refused("initiator", "portal", "add", portal)
    expect_equal(refusal.code, "already-exists", "the same portal again")
    found = host.cli("initiator", "target", "list")["targets"]
    expect_equal([entry["name"] for entry in found], [wanted.name], "targets")
    expect_equal(found[0]["luns"][0]["size"], SIZE, "size of its LUN")
    shown = host.cli("initiator", "show")
    expect(shown["name"].startswith("iqn.2026-11.local.sanctum:host."), shown["name"])
    answer = host.cli("initiator", "connect", portal)
    name = answer["attachments"][0]["attachment"]["id"]
    host.until_online(name)
    found = host.cli("initiator", "target", "list")["targets"]
    expect_equal(found[0]["luns"][0]["attachment"], name, "it is known as attached")
    refusal = host.refused("initiator", "connect", wanted.name)
    expect_equal(refusal.code, "already-exists", "the same LUN again")
    refusal = host.refused("initiator", "name", "iqn.2026-11.test:other")
    expect_equal(refusal.code, "in-use", "a new name while something is attached")
    host.disk(name)

    def used() -> bool:
        paths = host.status(name)["paths"]
        return len(paths) == 1 and paths[0]["ready"] and paths[0]["bytes_read"] > 0

    wait.until("statistics of the one path", used)
    expect("ready" in host.server.cli.table("initiator", "sessions"), "the table of sessions")
    expect(name in host.server.cli.table("disk", "list"), "the table of disks")


@case(seconds=120)
def test_growth_is_passed_on(context: Context) -> None:
    """A device that grows at its target is larger at the host, and the person is told what to do next."""
    needs_root()
    wanted = target(context, context.server)
    host = Host(context)
    name = host.connect(context.server, wanted)
    partition = host.initialize(name)
    place = host.mount(partition)
    write_synced(place / "a", b"before")
    context.server.grow(wanted.name, wanted.luns[0].device.name, 2 * SIZE)
    seen = host.cli("disk", "rescan", name)
    expect_equal(seen["disk"]["size"], 2 * SIZE, "size after rescan")
    sectors = (Path("/sys/block") / host.device(name).name / "size").read_text()
    expect_equal(int(sectors) * 512, 2 * SIZE, "size of the block device")
    if seen["before"] < 2 * SIZE:
        expect("resize2fs" in seen["next_step"], f"what to do: {seen}")
    expect_equal((place / "a").read_text(), "before", "contents")
    # What the person is told to do works.
    node = str(host.device(name))
    run("sh", "-c", f"echo ', +' | sfdisk -q -N 1 --force --no-reread {node}")
    run("partx", "--update", node)
    # Not while it is mounted: that takes a capability that not every test machine gives.
    host.unmount(place)
    run("e2fsck", "-f", "-y", str(partition))
    run("resize2fs", str(partition))
    place = host.mount(partition)
    room = os.statvfs(place)
    expect(room.f_blocks * room.f_frsize > SIZE, "the file system has grown")
    again = host.cli("disk", "rescan", name)
    expect("next_step" not in again, f"nothing to do: {again}")


@case(seconds=300)
def test_a_disk_grows_while_it_is_read(context: Context) -> None:
    """The new space is readable after each rescan."""
    needs_root()
    wanted = target(context, context.server)
    host = Host(context)
    name = host.connect(context.server, wanted)
    node, done = host.device(name), threading.Event()

    def read() -> None:
        with open(os.open(node, os.O_RDONLY | os.O_DIRECT), "rb", buffering=0) as disk, mmap.mmap(-1, 4096) as block:
            while not done.is_set():
                os.preadv(disk.fileno(), [block], 0)

    with ThreadPoolExecutor(8) as threads:
        readers = [threads.submit(read) for _ in range(8)]
        try:
            for size in range(SIZE + MIB, SIZE + 41 * MIB, MIB):
                context.server.grow(wanted.name, wanted.luns[0].device.name, size)
                host.cli("disk", "rescan", name)
                with node.open("rb") as disk:
                    expect_equal(os.pread(disk.fileno(), 512, size - 512), bytes(512), f"last sector of {size} bytes")
        finally:
            done.set()
    for reader in readers:
        reader.result()


@case(seconds=120)
def test_favourites_come_back(context: Context) -> None:
    """Offline and not-favourite stay away over a restart; what is online stays online, with its process."""
    needs_root()
    wanted = target(context, context.server)
    host = Host(context)
    name = host.connect(context.server, wanted)
    node, pid = host.device(name), host.process(name)
    place = host.mount(host.initialize(name))
    for stop in (host.server.stop, host.server.kill):
        stop()
        write_synced(place / "a", pattern(MIB))
        host.server.start()
        status = host.until_online(name)
        expect_equal((status["pid"], Path(status["device"])), (pid, node), "process and device after a restart")
    host.unmount(place)
    host.cli("disk", "offline", name)
    host.server.stop()
    host.server.start()
    expect_equal(host.status(name)["state"], "offline", "taken offline by a person")
    host.cli("disk", "online", name)
    host.until_online(name)
    host.cli("initiator", "update", name, "--favourite", "false")
    host.cli("disk", "offline", name)
    host.server.stop()
    (host.server.data_dir / "attachments" / name / "offline").unlink()
    host.server.start()
    wait.until("a state", lambda: host.status(name)["state"] != "connecting", 10)
    expect_equal(host.status(name)["state"], "offline", "no favourite")
