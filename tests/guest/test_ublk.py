"""A volume as a ublk block device, on a kernel that has the driver: `export-demo ublk` inside a guest."""

from __future__ import annotations

import contextlib
import json
import os
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from guest import blocks, image, newer
from guest.machine import HOST, Guest
from guest.newc import Archive
from harness import ports, programs
from harness.runner import Context, case, expect, expect_equal

MIB = 1 << 20
#: Slots of the writer, and its seed.
_SPAN, _SEED = 256, 0x0B1C


def _initramfs(context: Context) -> Path:
    """The usual initramfs, and a second archive behind it with the demonstration program, stripped."""
    program = programs.example("export-demo", "export")
    path = image.build(newer.kernel(), context.directory, ports.iqn("ublk"), ["ublk_drv"])
    stripped = context.directory / "export-demo"
    subprocess.run(["strip", "-o", str(stripped), str(program)], timeout=60, check=True)
    archive = Archive()
    archive.copy(stripped, "bin/export-demo")
    for applet in ("mkfifo", "nc", "stat"):
        archive.link(f"bin/{applet}", "/bin/busybox")
    for library in image.libraries(program):
        archive.copy(library)
    with path.open("ab") as file:
        file.write(b"\0" * (-file.tell() % 512))
        file.write(archive.bytes())
    return path


class Server:
    """`export-demo ublk` in the guest: commands through a FIFO, events in a file."""

    def __init__(self, guest: Guest) -> None:
        self.guest = guest
        self.starts = 0

    @property
    def events(self) -> str:
        """The file with the events of the process that was started last."""
        return f"/run/events{self.starts}"

    def start(self, *words: str) -> dict[str, Any]:
        """Starts one and waits until it is ready."""
        self.starts += 1
        command = f"export-demo ublk --file /run/image --size {64 * MIB} --state /run/state {' '.join(words)}"
        # The FIFO is held open for writing by the process's own descriptor 4: no end of the input.
        self.guest.run(f"rm -f /run/commands; mkfifo /run/commands; touch {self.events}").good()
        self.guest.run(f"( exec {command} <>/run/commands >{self.events} 2>>/run/errors ) &").good()
        self.until("ready")
        return self.event("ready")

    def until(self, word: str) -> None:
        """Waits until there is an event of that kind, and fails with what the program says when it ends before."""
        wanted = f'grep -q \'"event":"{word}"\' {self.events}'
        self.guest.until(f"{wanted} || ! pidof export-demo >/dev/null")
        done = self.guest.run(wanted)
        expect(done.code == 0, f"no event {word}: {self.guest.run(f'cat {self.events} /run/errors').output}")

    def event(self, word: str) -> dict[str, Any]:
        """The last event of that kind."""
        lines = self.guest.run(f"cat {self.events}").good().splitlines()
        return [found for found in map(json.loads, filter(None, lines)) if found["event"] == word][-1]

    def command(self, text: str) -> None:
        """Sends a command."""
        self.guest.run(f"echo '{text}' >/run/commands").good()

    def ended(self) -> None:
        """Waits until the process is gone."""
        self.guest.until("! pidof export-demo >/dev/null")

    def kill(self) -> None:
        """kill -9; it is gone afterwards, with all that it had begun."""
        self.guest.run("kill -9 $(pidof export-demo)").good()
        self.ended()


@contextlib.contextmanager
def _guest(context: Context) -> Iterator[tuple[Guest, Server]]:
    """A guest with the driver, and what is served in it."""
    kernel, initrd = newer.kernel(), _initramfs(context)
    guest = newer.Newer(kernel, initrd, context.directory, f"guest-{os.getpid()}")
    try:
        guest.attach(90)
        yield guest, Server(guest)
    finally:
        guest.close()
        initrd.unlink(missing_ok=True)


def _file_system(guest: Guest, device: str) -> None:
    """ext4 on it: made, written, synced, checked; what it discards comes back."""
    guest.run(f"mkfs.ext4 -F -q {device} && mkdir -p /m && mount -t ext4 -o discard {device} /m").good()
    guest.run("dd if=/dev/urandom of=/m/a bs=64k count=64 conv=fsync && sha256sum /m/a >/run/sum").good()
    guest.run("dd if=/dev/urandom of=/m/b bs=1M count=16 conv=fsync 2>/dev/null").good()
    taken = int(guest.run("stat -c %b /run/image").good())
    guest.run("rm /m/b && sync").good()
    # ext4 discards in the background, and an unmount drops the discards that it has not sent.
    guest.until(f"[ $(stat -c %b /run/image) -lt {taken * 3 // 4} ]")
    guest.run("umount /m").good()
    guest.run(f"e2fsck -f -n {device}").good()
    guest.run(f"mount -t ext4 {device} /m && sha256sum -c -s /run/sum && umount /m").good()


def _shape(guest: Guest, device: str) -> None:
    """What the kernel was told of the disk."""
    name = device.removeprefix("/dev/")
    told = {
        "size": str(64 * MIB // 512), "queue/logical_block_size": "512", "queue/physical_block_size": "4096",
        "queue/write_cache": "write back", "queue/fua": "1", "queue/max_hw_sectors_kb": "256", "ro": "0",
    }  # fmt: skip
    for attribute, value in told.items():
        expect_equal(guest.run(f"cat /sys/block/{name}/{attribute}").good().strip(), value, attribute)


def _killed_under_a_writer(guest: Guest, server: Server, device: str) -> int:
    """kill -9 twice under a writer, a successor each time; the last block that was acknowledged."""
    guest.background(f"writer {device} {_SEED} 0 100000000 {_SPAN} flush:16 /dev/ttyS1 w")
    acknowledged = -1
    for _ in range(2):
        for further in (0, 40):
            line = guest.await_line(
                "acknowledged blocks",
                lambda line: line.startswith("w ack ") and int(line.split()[2]) > acknowledged + further,
                60,
            )
            acknowledged = int(line.split()[2])
        server.kill()
        server.start("--resume")
    goal = acknowledged + _SPAN
    guest.await_line("a whole round more", lambda line: line.startswith("w ack ") and int(line.split()[2]) > goal, 120)
    guest.run("kill -9 $(pidof writer)").good()
    guest.until("! pidof writer >/dev/null")
    expect_equal([line for line in guest.take("w error")], [], "errors that the writer saw")
    return max([goal + 1, *(int(line.split()[2]) for line in guest.take("w ack "))])


def _read_back(guest: Guest, device: str) -> bytes:
    """The writer's slots, sent over the network: the console would take minutes."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(60)
        port = listener.getsockname()[1]
        number = guest.send(f"dd if={device} bs=4096 count={_SPAN} iflag=direct 2>/dev/null | nc {HOST} {port}")
        connection, _ = listener.accept()
        received = bytearray()
        with connection:
            connection.settimeout(60)
            while len(received) < _SPAN * blocks.BLOCK:
                piece = connection.recv(1 << 20)
                expect(piece, f"the connection ended after {len(received)} bytes")
                received += piece
        guest.finish(number)
    return bytes(received)


def _growth(guest: Guest, server: Server, ready: dict[str, Any]) -> None:
    """The device grows where the kernel can do that; elsewhere it is said."""
    server.command(f"grow {96 * MIB}")
    size = f"/sys/block/{ready['device'].removeprefix('/dev/')}/size"
    if ready["grows"]:
        server.until("done")
        expect_equal(guest.run(f"cat {size}").good().strip(), str(96 * MIB // 512), "the size after growth")
    else:
        server.until("error")
        expect("6.16" in server.event("error")["text"], f"the reason: {server.event('error')}")
        expect_equal(guest.run(f"cat {size}").good().strip(), str(64 * MIB // 512), "the size stays")


def _faults(guest: Guest, server: Server, device: str) -> None:
    """An error of the disk is an error of the device, and no more than that."""
    read = f"dd if={device} of=/dev/null bs=4096 count=1 iflag=direct"
    guest.run(read).good()
    server.command("fail read medium")
    guest.until(f"! {read} 2>/dev/null")
    server.command("heal")
    guest.until(f"{read} 2>/dev/null")


def _removal(guest: Guest, server: Server, device: str) -> None:
    """Not while it is mounted; then it is gone, with its process."""
    guest.run(f"mount -t ext4 {device} /m").good()
    server.command("quit")
    server.until("error")
    expect("in use" in server.event("error")["text"], f"the reason: {server.event('error')}")
    guest.run("umount /m").good()
    server.command("quit")
    server.ended()
    expect(guest.run(f"[ -e {device} ]").code != 0, f"{device} is gone")
    warnings = [line for line in guest.run("dmesg").good().splitlines() if "WARNING:" in line or "BUG:" in line]
    expect_equal(warnings, [], "warnings of the kernel")


@case(seconds=180)
def test_a_device_outlives_its_server(context: Context) -> None:
    """ext4, discard, kill -9 under a writer and resume, faults, what this kernel cannot do, removal."""
    with _guest(context) as (guest, server):
        ready = server.start()
        device = ready["device"]
        _shape(guest, device)
        _file_system(guest, device)
        last = _killed_under_a_writer(guest, server, device)
        wrong = blocks.check(_read_back(guest, device), _SEED, _SPAN, last, last + 2)
        expect_equal(wrong, [], "damage after two deaths")
        expect_equal(guest.kernel_complaints(), [], "kernel complaints")
        _faults(guest, server, device)
        guest.run(f"mkfs.ext4 -F -q {device}").good()
        _removal(guest, server, device)
        context.note(f"kernel {newer.kernel().release}, {last + 1} blocks acknowledged over two deaths")


@case(seconds=120)
def test_a_silent_device_ends(context: Context) -> None:
    """Cut with requests in flight; removed when nobody serves it; growth."""
    with _guest(context) as (guest, server):
        ready = server.start("--queues", "2")
        device = ready["device"]
        _growth(guest, server, ready)
        server.command("hold")
        server.until("done")
        guest.background(f"( dd if={device} of=/dev/null bs=4096 count=1 iflag=direct; echo read $? >/dev/ttyS1 )")
        guest.until(f"grep -qv '^ *0 *0$' /sys/block/{device.removeprefix('/dev/')}/inflight")
        server.command("cut")
        expect_equal(guest.await_line("the end of the read", lambda line: line.startswith("read "), 30), "read 1", "it")
        server.ended()
        expect(guest.run(f"[ -e {device} ]").code != 0, f"{device} is gone after the cut")
        device = server.start()["device"]
        server.kill()
        expect(guest.run(f"[ -e {device} ]").code == 0, f"{device} waits for a successor")
        guest.run("export-demo ublk-remove --state /run/state").good()
        expect(guest.run(f"[ -e {device} ]").code != 0, f"{device} is gone after the removal")
