"""Our service as the host's side in a guest whose kernel has ublk: a disk that outlives its process."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager

from guest import image, newer
from guest.host_side import DATA, Host, add_programs, check_files, kill_process, kill_target, write_under
from guest.machine import HOST
from harness import ports
from harness.model import MIB, Device, Lun, Target
from harness.runner import Context, case, expect, expect_equal

_SIZE = 64 * MIB


@contextmanager
def _host(context: Context) -> Iterator[Host]:
    kernel = newer.kernel()
    initramfs = image.build(kernel, context.directory, ports.iqn("ublk-host"), ["ublk_drv"])
    add_programs(context, initramfs)
    guest = newer.Newer(kernel, initramfs, context.directory, f"guest-{os.getpid()}")
    try:
        guest.attach(90)
        yield Host(guest)
    finally:
        guest.close()
        initramfs.unlink(missing_ok=True)


def _unmount_that_waits(context: Context, host: Host, attachment: str) -> None:
    """An unmount with much to write while the target is away is a use, although it is in no mount table."""
    guest = host.guest
    guest.run("dd if=/dev/urandom of=/tmp/data bs=1M count=8 2>/dev/null; cat /tmp/data >/mnt/data").good()
    context.server.kill()
    guest.background("( umount /mnt; echo unmounted $? >/dev/ttyS1 )")
    guest.until("! grep -q ' /mnt ' /proc/mounts")
    refusal = host.run("disk", "offline", attachment, good=False)
    expect_equal(refusal["code"], "in-use", f"offline under an unmount: {refusal}")
    context.server.restart()
    ended = guest.await_line("the unmount", lambda line: line.startswith("unmounted "), 60)
    expect_equal(ended, "unmounted 0", "it")


def _kill_both_under_a_write(host: Host) -> None:
    """Without service and process a write waits; it ends once both are back."""
    host.guest.run("kill -9 $(pidof sanctumd)").good()
    host.guest.until("! pidof sanctumd >/dev/null")
    write = "dd if=/dev/urandom of=/mnt/late bs=64k count=2 conv=fsync 2>/dev/null"
    host.guest.background(f"( {write}; echo late $? >/dev/ttyS1 )")
    # Even the creation of the file waits if a journal commit has begun.
    host.guest.until("grep -q '(dd) D' /proc/[0-9]*/stat")
    host.start()
    expect_equal(host.guest.await_line("the late write", lambda line: line.startswith("late "), 60), "late 0", "it")


@case(seconds=240, needs=("sanctum",))
def test_the_ublk_way(context: Context) -> None:
    """Connect, initialize, mount; process, target and service killed; growth; offline and online; no rest."""
    name = ports.iqn("ublk-disk")
    device = Device(ports.unique("ublkdisk"), _SIZE)
    with context.server.serving(Target(name, (Lun(1, device),))), _host(context) as host:
        guest = host.guest
        words = [
            "initiator",
            "connect",
            name,
            "--portal",
            f"{HOST}:{context.server.port}",
            "--lun",
            "1",
            "--via",
            "ublk",
        ]
        made = host.run(*words)["attachments"][0]
        attachment, status = made["attachment"]["id"], made["status"]
        expect_equal((status["way"], status["state"]), ("ublk", "online"), f"way and state: {made}")
        node = status["device"]
        expect(node.startswith("/dev/ublkb"), f"a ublk device: {node}")

        part = host.run("disk", "initialize", attachment, "--file-system", "ext4")["partition"]
        guest.run(f"mount -t ext4 {part} /mnt").good()
        write_under(host, lambda: kill_process(host))
        write_under(host, lambda: kill_target(context))
        host.until("online")
        refusal = host.run("disk", "offline", attachment, good=False)
        expect_equal(refusal["code"], "in-use", f"offline while mounted: {refusal}")

        _kill_both_under_a_write(host)
        expect_equal(host.until("online")["device"], node, "the same disk after a restart of the service")

        context.server.grow(name, device.name, 2 * _SIZE)
        _unmount_that_waits(context, host, attachment)
        host.run("disk", "offline", attachment)
        expect(guest.run(f"[ -e {node} ]").code != 0, f"{node} is gone while it is offline")
        host.run("disk", "online", attachment)
        part = part.replace(node, host.until("online")["device"])
        expect_equal(host.run("disk", "list")[0]["size"], 2 * _SIZE, "the size after growth")
        guest.run(f"e2fsck -f -n {part}", 60).good()
        guest.run(f"mount -t ext4 {part} /mnt").good()
        check_files(host)
        guest.run("cmp /tmp/data /mnt/data && umount /mnt").good()
        expect_equal(guest.kernel_complaints(), [], "kernel complaints")

        host.run("initiator", "disconnect", attachment)
        expect(guest.run("ls /dev/ublkb* /dev/ublkc*").code != 0, "no device is left")
        guest.until(f'[ -z "$(ls {DATA}/s/attachments)" ]', 30)
