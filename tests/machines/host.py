"""A node's end of a machine, the disk that nodes share, and what the guest has written to it."""

from __future__ import annotations

import contextlib
import json
import os
import socket
import struct
import subprocess
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from guest.image import find, libraries
from guest.kernel import ARGUMENTS, unpack
from guest.newc import Archive
from guest.setting import CACHE, debian_kernel
from harness import programs, wait
from harness.ports import unique
from harness.runner import Context, expect

HERE = Path(__file__).parent
BLOCK = 4096
#: Of the disk, in bytes: more records than a case has time for.
SIZE = 512 << 20
LOST = 2**64 - 1
IDENTITY = "5f0c1e9a-7a3e-4b5b-9d0e-3c1f2a4b5c6d"

_INIT = """#!/bin/sh
mount -t devtmpfs dev /dev
for module in $(cat /modules/order); do insmod /modules/$module.ko; done
{agent}exec /counter /dev/vda {mebibytes}
"""


_AGENT = "hostname counter\nqemu-ga --method=virtio-serial --path=$(echo /dev/vport*p1) --statedir=/run --pidfile=/run/agent &\n"


def _add_agent(archive: Archive) -> None:
    """The agent that guests have, with what it needs."""
    files = unpack(CACHE / "agent", lambda: "qemu-guest-agent")
    program = files / "usr/sbin/qemu-ga"
    archive.copy(program, "bin/qemu-ga")
    for library in libraries(program):
        archive.copy(library, str(library).lstrip("/"))
    archive.file("etc/os-release", b'PRETTY_NAME="Counter 1"\n')
    archive.directory("run")
    # Without it the agent sets no clock at all.
    archive.link("sbin/hwclock", "/bin/busybox")


def image(context: Context, mebibytes: int, *, agent: bool = False) -> Path:
    """The guest: a kernel's modules, a shell, and what counts."""
    kernel, directory = debian_kernel(), context.directory
    binary = directory / "counter"
    command = ["rustc", "--edition", "2024", "-O", "-C", "target-feature=+crt-static", "-o", str(binary)]
    subprocess.run([*command, str(HERE / "counter.rs")], timeout=120, check=True)
    archive = Archive()
    archive.directory("dev")
    archive.node("dev/console", 5, 1)
    archive.copy(find("busybox"), "bin/busybox")
    for applet in ("sh", "mount", "insmod", "cat", "hostname"):
        archive.link(f"bin/{applet}", "/bin/busybox")
    order = kernel.load_order(["virtio_pci", "virtio_blk", *(["virtio_console"] if agent else [])])
    for name, content in order:
        archive.file(f"modules/{name}.ko", content)
    archive.file("modules/order", "\n".join(name for name, _ in order).encode())
    archive.copy(binary, "counter")
    if agent:
        _add_agent(archive)
    archive.file("init", _INIT.format(mebibytes=mebibytes, agent=_AGENT if agent else "").encode(), 0o755)
    path = directory / "guest.cpio"
    path.write_bytes(archive.bytes())
    return path


class Disk:
    """A disk of the machine, served by qemu-nbd to all who may have it."""

    def __init__(self, context: Context, name: str = "disk", size: int = SIZE) -> None:
        self.path, self.socket = context.directory / f"{name}.img", context.directory / f"{name}.sock"
        with self.path.open("wb") as file:
            file.truncate(size)
        words = ["qemu-nbd", "--format=raw", "--persistent", "--shared=8", f"--socket={self.socket}", str(self.path)]
        server = subprocess.Popen(words, start_new_session=True)
        context.cleanup.callback(server.wait, 10)
        context.cleanup.callback(server.kill)
        wait.until("qemu-nbd listens", self.socket.exists)
        self._file = context.cleanup.enter_context(self.path.open("rb"))
        self._seen, self._counting = 0, threading.Lock()

    def _number(self, place: int) -> int:
        return int(struct.unpack("<Q", os.pread(self._file.fileno(), 8, place * BLOCK))[0])

    def count(self) -> int:
        """The last record. Fails where one is not what it should be."""
        with self._counting:
            while number := self._number(self._seen + 1):
                expect(number != LOST, f"memory was lost before record {self._seen + 1}")
                expect(number == self._seen + 1, f"record {number} in place {self._seen + 1}")
                self._seen += 1
            return self._seen

    def goes_on(self, seconds: float = 20.0, more: int = 20) -> None:
        """Waits until the guest has written some records more."""
        wanted = self.count() + more
        wait.until(f"record {wanted}", lambda: self.count() >= wanted, seconds)


class Pauses:
    """Looks at the disk every few milliseconds: the longest time without a new record."""

    def __init__(self, disk: Disk) -> None:
        self.longest = 0.0
        self._disk, self._stop = disk, threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def _run(self) -> None:
        last, count = time.monotonic(), self._disk.count()
        while not self._stop.wait(0.005):
            now, found = time.monotonic(), self._disk.count()
            self.longest = max(self.longest, now - last)
            if found != count:
                last, count = now, found

    def __enter__(self) -> Pauses:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join(10)


class Refused(Exception):
    """Something was not done; the text says why."""


class Host:
    """A machine on one node."""

    def __init__(self, context: Context, name: str) -> None:
        self.directory = context.directory / unique(name)
        self.directory.mkdir()
        program = programs.example("machine", "vm")
        words = [str(program), str(self.directory)]
        self.process = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        context.cleanup.callback(self.end)

    def call(self, do: str, **fields: Any) -> Any:
        """One request to the node's service."""
        assert self.process.stdin is not None and self.process.stdout is not None
        self.process.stdin.write(json.dumps({"do": do, **fields}) + "\n")
        self.process.stdin.flush()
        line = self.process.stdout.readline()
        expect(line, f"the driver has ended: {self.log()}")
        answer = json.loads(line)
        if "error" in answer:
            raise Refused(f"{answer['error']}: {self.log()}")
        return answer["ok"]

    def log(self) -> str:
        """What QEMU has said, and its guest."""
        said = ""
        for name in ("qemu.log", "console.log"):
            with contextlib.suppress(OSError):
                said += (self.directory / name).read_text(errors="replace").strip()[-1000:]
        return said

    def start(
        self,
        disk: Disk,
        guest: Path,
        *,
        arrives: bool = False,
        model: str = "qemu64",
        optical: Disk | None = None,
        variables: Disk | None = None,
        more: Sequence[str] = (),
    ) -> None:
        """Starts QEMU, whose guest stands still; with UEFI where there is a disk for its variables."""
        drives: list[dict[str, Any]] = [{"number": 0, "on": "system"}]
        disks = [[0, str(disk.socket), ""]]
        if optical is not None:
            drives.append({"number": 1, "on": "installer", "bus": "optical"})
            disks.append([1, str(optical.socket), ""])
        uefi = {}
        if variables is not None:
            files = unpack(CACHE / "ovmf", lambda: "ovmf") / "usr/share/OVMF"
            uefi = {"uefi": str(files), "variables": [str(variables.socket), ""]}
        machine = {
            "identity": IDENTITY, "kind": "pc-q35-7.2", "processors": 1, "model": model, "memory": 256,
            "drives": drives,
        }  # fmt: skip
        boot = ["-kernel", str(debian_kernel().image), "-initrd", str(guest), "-append", ARGUMENTS]
        self.call(
            "start", name="counter", machine=machine, disks=disks, arrives=arrives, more=[*boot, *more], **uefi,
        )  # fmt: skip

        console = socket.socket(socket.AF_UNIX)
        console.connect(str(self.directory / "serial.sock"))
        threading.Thread(target=self._listen, args=(console,), daemon=True).start()

    def _listen(self, console: socket.socket) -> None:
        with console, (self.directory / "console.log").open("wb", buffering=0) as file:
            while data := console.recv(4096):
                file.write(data)

    def running(self) -> bool:
        """Whether its guest runs."""
        return bool(self.call("status")["running"])

    def end(self) -> None:
        """Ends its QEMU at once."""
        if self.process.stdin is not None:
            self.process.stdin.close()
        try:
            self.process.wait(10)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait(10)
