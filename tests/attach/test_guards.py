"""What keeps a disk from being lost to a change of settings, a death at a bad moment, or somebody else's program."""

from __future__ import annotations

import os
import re
import socket
import subprocess
import sys
import time
from pathlib import Path

from attach.support import Host, pattern, run, target, tgt, write_synced
from harness import wait
from harness.block_device import BlockDevice
from harness.model import MIB
from harness.runner import Context, case, expect, expect_equal


def _edited(host: Host, context: Context, old: str, new: str) -> str:
    """The settings with a text replaced, as a file."""
    text = host.server.cli.table("settings", "show")
    expect(old in text, f"{old} is in the settings")
    file = context.directory / "edited.toml"
    file.write_text(text.replace(old, new))
    return str(file)


def _another_process(host: Host, name: str, old: int) -> None:
    wait.until("another process", lambda: host.status(name).get("pid") not in (None, old), 40)


@case(seconds=120)
def test_offline_without_target_while_mounted(context: Context) -> None:
    """Target away and process killed: the successor has no disk yet, and what is mounted waits for it all the same."""
    server = tgt(context)
    wanted = target(context, server)
    host = Host(context)
    name = host.connect(server, wanted)
    place = host.mount(host.initialize(name))
    write_synced(place / "a", b"x" * 100)
    server.kill()
    _another_process(host, name, host.kill(name))
    refusal = host.refused("disk", "offline", name)
    expect_equal(refusal.code, "in-use", f"offline while mounted: {refusal}")
    server.restart()
    write_synced(place / "b", b"y")
    host.unmount(place)


@case(seconds=120)
def test_settings_name_another_unit(context: Context) -> None:
    """A mounted disk stays the one it was, whatever the settings say of its name; the other one comes after it."""
    one, two = target(context, context.server), target(context, context.server)
    host = Host(context)
    name = host.connect(context.server, one)
    place = host.mount(host.initialize(name))
    write_synced(place / "a", pattern(MIB))
    identity = host.disk(name)["known"]["identity"]
    edited = Path(_edited(host, context, one.name, two.name))
    edited.write_text(re.sub(r"(?m)^identity = .*\n", "", edited.read_text()))
    host.cli("settings", "apply", str(edited))
    other = context.server.path_of(two.luns[0].device)
    before = other.read_bytes()
    old = host.kill(name)
    for number in range(8):
        write_synced(place / f"n{number}", pattern(MIB // 4, number + 5))
    expect(other.read_bytes() == before, "the other unit was written")
    _another_process(host, name, old)
    host.unmount(place)
    # Who takes it offline and online in between gets the new one, too.
    host.cli("disk", "offline", name)
    host.cli("disk", "online", name)

    def other_is_there() -> bool:
        disks = [disk for disk in host.cli("disk", "list") if disk.get("known", {}).get("attachment") == name]
        return bool(disks) and disks[0]["known"]["identity"] != identity

    wait.until("the other unit", other_is_there, 40, step=0.3)
    expect_equal(host.disk(name)["partitions"], [], "what the other unit holds")


@case(seconds=60)
def test_initiator_name_stays(context: Context) -> None:
    """The SAN knows what a dead process left by the name: it does not change under a disk."""
    host = Host(context)
    host.connect(context.server, target(context, context.server))
    name = host.cli("initiator", "show")["name"]
    refusal = host.refused("settings", "apply", _edited(host, context, name, f"{name}-x"))
    expect("disconnect them first" in str(refusal), f"why: {refusal}")


@case(seconds=60)
def test_data_without_a_name(context: Context) -> None:
    """Data of a kind that no tool knows are data."""
    host = Host(context)
    name = host.connect(context.server, target(context, context.server))
    with host.device(name).open("r+b", buffering=0) as disk:
        disk.write(pattern(64 * 1024))
        os.fsync(disk.fileno())
    refusal = host.refused("disk", "initialize", name)
    expect("contains data" in str(refusal), f"why: {refusal}")
    host.initialize(name, "--destroy-data", host.disk(name)["serial"])


@case(seconds=60)
def test_open_in_a_program(context: Context) -> None:
    """A program that has the disk open without having asked to be alone, as virtual machines do."""
    host = Host(context)
    name = host.connect(context.server, target(context, context.server))
    code = "import os,sys;os.open(sys.argv[1],os.O_RDWR);print(flush=True);sys.stdin.read()"
    words = [sys.executable, "-c", code, str(host.device(name))]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as program:
        assert program.stdout is not None
        program.stdout.readline()
        for verb in ("initialize", "wipe"):
            refusal = host.refused("disk", verb, name, "--destroy-data", host.disk(name)["serial"])
            expect_equal(refusal.code, "in-use", f"{verb}: {refusal}")
            expect(str(program.pid) in str(refusal), f"by whom: {refusal}")
        program.communicate()
    host.initialize(name)


@case(seconds=90)
def test_lazy_unmount(context: Context) -> None:
    """An unmount that waits for an open file: the refused offline leaves the disk as it is."""
    host = Host(context)
    name = host.connect(context.server, target(context, context.server))
    place = host.mount(host.initialize(name))
    device = BlockDevice(host.device(name))
    with (place / "a").open("wb") as file:
        file.write(b"1" * 10000)
        file.flush()
        run("umount", "-l", str(place))
        host.mounts.remove(place)
        refusal = host.refused("disk", "offline", name)
        expect_equal(refusal.code, "in-use", f"why: {refusal}")
    expect(device.exists(), "the kernel has detached it meanwhile")
    expect_equal(host.device(name), device.node, "the disk after the file was closed")
    host.cli("disk", "offline", name)


@case(seconds=60)
def test_taken_away_by_somebody(context: Context) -> None:
    """Who detaches our loop device by hand is told, and the number's next owner is not taken for our disk."""
    host = Host(context)
    name = host.connect(context.server, target(context, context.server), "--via", "fuse")
    node = host.device(name)
    run("losetup", "--detach", str(node))
    status = wait.until(
        "it is noticed", lambda: (found := host.status(name))["state"] == "failed" and found, 20
    )
    expect("removed the block device" in status["reason"] and "device" not in status, f"what is told: {status}")
    other = context.directory / "other"
    with other.open("wb") as file:
        file.truncate(32 << 20)
    run("mkfs.ext4", "-q", "-F", str(other))
    # Unless another suite was quicker: then that one has the number.
    if subprocess.run(["losetup", str(node), str(other)], check=False, capture_output=True).returncode == 0:
        context.cleanup.callback(run, "losetup", "--detach", str(node))
        context.cleanup.callback(host.unmount, host.mount(node))
    host.cli("disk", "offline", name)
    host.cli("disk", "online", name)
    host.until_online(name)


@case(seconds=90)
def test_a_process_that_is_handed_nothing(context: Context) -> None:
    """The service dies between the start of a process and what it hands in: the process ends, too."""
    host = Host(context)
    name = host.connect(context.server, target(context, context.server), "--via", "fuse")
    host.cli("disk", "offline", name)
    host.server.kill()
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    directory = host.server.data_dir / "attachments" / name
    words = [str(host.server.programs / "sanctumd"), "attach", "--directory", str(directory)]
    with subprocess.Popen(words, stdin=theirs, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        theirs.close()
        ours.close()
        expect(process.wait(20) != 0, "it ended well without having been told anything")
    host.server.start()
    host.cli("disk", "online", name)
    host.until_online(name)


@case(seconds=90)
def test_patience_counts_at_once(context: Context) -> None:
    """More patience for a planned pause of the target, while the disk is used."""
    server = tgt(context)
    host = Host(context)
    name = host.connect(server, target(context, server), "--patience", "4", "--via", "fuse")
    place = host.mount(host.initialize(name))
    host.cli("initiator", "update", name, "--patience", "600")
    log = host.server.data_dir / "attachments" / name / "attachment.json"
    wait.until("the process is told", lambda: '"patience": 600' in log.read_text(), 20)
    server.kill()
    code = "import os,sys;f=os.open(sys.argv[1],os.O_CREAT|os.O_WRONLY);os.write(f,b'y'*5000);os.fsync(f)"
    with subprocess.Popen([sys.executable, "-c", code, str(place / "b")]) as writer:
        begun = time.monotonic()
        wait.until("more than the old patience has passed", lambda: time.monotonic() > begun + 8, 12)
        expect(writer.poll() is None, "the write does not wait")
        server.restart()
        expect_equal(writer.wait(40), 0, "the write after the pause")
    host.unmount(place)
