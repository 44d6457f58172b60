"""A service whose images lie on a file system of their own. The fixture `site` starts one."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from harness import ports, programs
from harness.cli import CommandFailed
from harness.model import MIB, Device, Lun, Target
from harness.runner import Context
from harness.sanctum import SanctumServer
from initiator import scsi
from initiator.session import Session
from wire.support import BLOCK, LUN, log_in

FILE_SYSTEMS = ("xfs", "btrfs", "ext4")
_SIZE = 2048 * MIB
_run = partial(subprocess.run, check=True, timeout=60, stdout=subprocess.DEVNULL)


def mount(context: Context, kind: str, size: int = _SIZE) -> Path:
    """Mounts a new, sparse file system until the test ends. XFS needs 300 MiB, and btrfs 128 MiB."""
    if os.geteuid() != 0 or not Path("/dev/loop-control").exists():
        pytest.skip("mounting a file system needs root and loop devices")
    place = context.directory / ports.unique(kind)
    place.mkdir()
    image = place.with_suffix(".fs")
    image.touch()
    try:
        os.truncate(image, size)
        _run([f"mkfs.{kind}", "-q", *(["-m", "0", "-b", "4096"] if kind == "ext4" else []), image])
        # Unmounting releases the loop device, and with it the unlinked file.
        _run(["mount", "-o", "loop,noatime", image, place])
    finally:
        image.unlink()
    context.cleanup.callback(_run, ["umount", "--lazy", place])
    return place


@dataclass
class Disk:
    """A device with 512-byte blocks, as LUN 1 of its own target. No session stays open between calls."""

    context: Context
    name: str
    target: Target
    size: int

    @property
    def url(self) -> str:
        return self.context.server.url(self.target.name, LUN)

    def session(self) -> Session:
        return log_in(self.context, self.target)

    def write(self, offset: int, data: bytes) -> None:
        with self.session() as session:
            for start in range(0, len(data), MIB):
                piece = data[start : start + MIB]
                session.run(scsi.write16((offset + start) // BLOCK, len(piece) // BLOCK), out=piece).good()

    def unmap(self, offset: int, length: int) -> None:
        extents = scsi.unmap_list([(offset // BLOCK, length // BLOCK)])
        with self.session() as session:
            session.run(scsi.unmap(len(extents)), out=extents).good()

    def read(self, offset: int = 0, length: int | None = None) -> bytes:
        end = self.size if length is None else offset + length
        pieces = []
        with self.session() as session:
            for start in range(offset, end, MIB):
                count = min(MIB, end - start)
                pieces.append(session.run(scsi.read16(start // BLOCK, count // BLOCK), expect_in=count).good().data)
        return b"".join(pieces)


class Site:
    """A running service. Its data directory is outside the file system `images`, so a test can fill that."""

    def __init__(self, context: Context, kind: str = "xfs", size: int = _SIZE, driver: str | None = None) -> None:
        self.directory = context.directory
        self.images = mount(context, kind, size)
        self.server = SanctumServer(context.directory / ports.unique("s"), programs.directory(), driver=driver)
        context.cleanup.callback(self.server.kill)
        self.server.start()
        self.cli = self.server.cli
        self.context = replace(context, server=self.server)
        # A failure report shows the log of the newest service.
        context.server = self.server

    def run(self, *words: object, **options: Any) -> Any:
        """Runs `sanctum` and returns its JSON output."""
        return self.cli.run(*map(str, words), **options)

    def refused(self, *words: object) -> CommandFailed:
        """Runs a `sanctum` command that must fail."""
        with pytest.raises(CommandFailed) as failure:
            self.run(*words)
        return failure.value

    def disk(self, name: str = "disk", size: int = 16 * MIB, **device: Any) -> Disk:
        """Creates and serves the image `images/NAME.img`. `device` holds further fields of `Device`."""
        device.setdefault("path", self.images / f"{name}.img")
        target = Target(ports.iqn(name), (Lun(LUN, Device(name, size, **device)),))
        self.server.add_target(target)
        return Disk(self.context, name, target, size)

    def serve(self, name: str) -> Disk:
        """Serves an existing device, such as a clone."""
        target = Target(ports.iqn(name), ())
        self.server.add_target(target)
        self.cli.add_lun(target.name, name, LUN, False)
        with log_in(self.context, target) as session:
            capacity = session.run(scsi.read_capacity16(), expect_in=32).good().data
        return Disk(self.context, name, target, (int.from_bytes(capacity[:8], "big") + 1) * BLOCK)

    def restart(self, crash: bool = False) -> None:
        if crash:
            self.server.kill()
        else:
            self.server.stop()
        self.server.start()


@pytest.fixture
def new_site(request: pytest.FixtureRequest, context: Context) -> Callable[..., Site]:
    """Starts services: `new_site("ext4", size)`."""
    return partial(Site, context, driver=request.config.option.driver)


@pytest.fixture
def site(request: pytest.FixtureRequest, new_site: Callable[..., Site]) -> Site:
    """A service on XFS, or on the file systems that `@on` names."""
    return new_site(getattr(request, "param", "xfs"))


def on(*kinds: str) -> pytest.MarkDecorator:
    """Runs a test with its `site` on each of these file systems."""
    return pytest.mark.parametrize("site", kinds, indirect=True)
