"""The data disks of a host: loop devices on sparse files in RAM, whose kernel names can change at each boot."""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
import tempfile
import uuid
from pathlib import Path

from cluster.machine import Machine

GIB = 1 << 30
_LOOP_CLR_FD = 0x4C01


class Disks:
    """Only the host sees the files, so only it takes the devices for local disks."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.files: list[Path] = []
        self._directory = Path(tempfile.mkdtemp(prefix="sanctum-disks-", dir="/dev/shm"))
        #: The devices of the files, while the host is on.
        self.devices: list[str] = []
        self._open = contextlib.ExitStack()

    def add(self, size: int = 16 * GIB) -> str:
        """Plugs in an empty disk, and returns it as `HOST:DEVICE`."""
        file = self._directory / f"disk-{uuid.uuid4().hex}"
        with file.open("wb") as opened:
            opened.truncate(size)
        self.files.append(file)
        self._attach(file)
        return f"{self.machine.label}:{self.devices[-1]}"

    def _attach(self, file: Path) -> None:
        device = self.machine.run(["losetup", "--find", "--show", f"/srv/disks/{file.name}"]).stdout.strip()
        self._open.callback(os.close, os.open(device, os.O_RDONLY))
        # The device now goes away with its last user, even if the test is killed.
        with open(device, "rb") as second:
            fcntl.ioctl(second, _LOOP_CLR_FD)
        Path("/sys/block", Path(device).name, "queue/rotational").write_text("0")
        self.devices.append(device)

    def boot(self) -> None:
        """Attaches the disks in reverse order, and keeps Ceph's logs and device nodes on the host."""
        places = "mkdir -p /dev/sanctum-osd; mount -t tmpfs -o mode=755 nodes /dev/sanctum-osd; install -d -o ceph /srv/ceph-log"
        self.machine.run(["sh", "-ec", f"{places}; mount --bind /srv/ceph-log /var/log/ceph"])
        self.machine.run(["mount", "--mkdir", "--bind", str(self._directory), "/srv/disks"])
        for file in reversed(self.files):
            self._attach(file)
        self.devices.reverse()

    def detach(self) -> None:
        """For a host that has lost its power."""
        self._open.close()
        self.devices.clear()

    def delete(self) -> None:
        """Frees the space of the files."""
        self.detach()
        shutil.rmtree(self._directory)
