"""A host that attaches: a `sanctumd` of its own, its attachments and mounts, all taken away at the end."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
from pathlib import Path
from typing import Any

from harness import ports, wait
from harness.cli import CommandFailed
from harness.model import MIB, Device, Lun, Target
from harness.runner import Context, Skip
from harness.sanctum import SanctumServer
from harness.server import Server
from harness.tgt import TgtServer

_SECONDS = 60.0
SIZE = 64 * MIB


def needs_root() -> None:
    """Skips where block devices cannot be made."""
    if os.geteuid() != 0:
        raise Skip("mounts and loop devices need root")
    for path in ("/dev/fuse", "/dev/loop-control"):
        if not Path(path).exists():
            raise Skip(f"this machine has no {path}")


def run(*words: str, seconds: float = _SECONDS) -> str:
    """Runs a program of the system; what it printed."""
    done = subprocess.run(words, capture_output=True, text=True, timeout=seconds, check=False)
    if done.returncode != 0:
        raise AssertionError(f"{' '.join(words)}: exit {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout.strip()


def tgt(context: Context) -> TgtServer:
    """A tgt of the case's own."""
    if not TgtServer.available():
        raise Skip("this machine has no tgtd")
    server = TgtServer(context.directory / "tgt")
    server.start()
    context.cleanup.callback(server.stop)
    return server


def target(context: Context, server: Server, size: int = SIZE, number: int = 1) -> Target:
    """A target with one disk until the case ends."""
    made = Target(ports.iqn("disk"), (Lun(number, Device(ports.unique("disk"), size)),))
    server.add_target(made)
    context.cleanup.callback(server.remove_target, made.name)
    return made


class HostServer(SanctumServer):
    """Its service, which may run in a network of its own."""

    def __init__(self, prefix: tuple[str, ...], directory: Path, programs: Path) -> None:
        super().__init__(directory, programs)
        self.prefix = prefix

    def command(self) -> list[str]:
        return [*self.prefix, *super().command()]


class Host:
    """The initiator's side."""

    def __init__(self, context: Context, prefix: tuple[str, ...] = ()) -> None:
        needs_root()
        self.context = context
        self.server = HostServer(prefix, context.directory / ports.unique("h"), context.server.programs)  # type: ignore[attr-defined]
        self.mounts: list[Path] = []
        context.cleanup.callback(self.clear)
        self.server.start()

    # -- the command line --

    def cli(self, *words: str, seconds: float = _SECONDS) -> Any:
        """Runs `sanctum`; its JSON."""
        return self.server.cli.run(*words, seconds=seconds)

    def refused(self, *words: str) -> CommandFailed:
        """Runs `sanctum`, which has to refuse."""
        try:
            said = self.cli(*words)
        except CommandFailed as failure:
            return failure
        raise AssertionError(f"sanctum {' '.join(words)} was not refused: {said}")

    def connect(self, server: Server, wanted: Target, *words: str) -> str:
        """Connects the target's one disk; its id, once it is online."""
        portal = f"{server.host}:{server.port}"
        answer = self.cli("initiator", "connect", wanted.name, "--portal", portal, *words)
        found = [view["attachment"]["id"] for view in answer["attachments"]]
        assert len(found) == 1, answer
        self.until_online(found[0])
        return str(found[0])

    def attachment(self, name: str) -> dict[str, Any]:
        """How an attachment stands."""
        for view in self.cli("initiator", "list"):
            if view["attachment"]["id"] == name:
                return dict(view)
        raise AssertionError(f"no attachment {name}")

    def status(self, name: str) -> dict[str, Any]:
        """Its status alone."""
        return dict(self.attachment(name)["status"])

    def until_online(self, name: str, seconds: float = 30.0) -> dict[str, Any]:
        """Waits until an attachment is online."""

        def online() -> dict[str, Any] | None:
            status = self.status(name)
            return status if status["state"] == "online" else None

        return wait.until(f"{name} online", online, seconds)

    def device(self, name: str) -> Path:
        """Its block device."""
        return Path(self.status(name)["device"])

    def disk(self, name: str) -> dict[str, Any]:
        """The disk of an attachment as `disk list` tells it."""
        for disk in self.cli("disk", "list"):
            if disk.get("known", {}).get("attachment") == name:
                return dict(disk)
        raise AssertionError(f"no disk of {name}")

    def initialize(self, name: str, *words: str) -> Path:
        """Initializes it; its partition."""
        made = self.cli("disk", "initialize", name, *words)
        return Path(made["partition"])

    # -- mounts --

    def mount(self, partition: Path) -> Path:
        """Mounts it until the case ends."""
        place = self.context.directory / ports.unique("mnt")
        place.mkdir()
        run("mount", str(partition), str(place))
        self.mounts.append(place)
        return place

    def unmount(self, place: Path) -> None:
        """Unmounts it."""
        run("umount", str(place))
        self.mounts.remove(place)

    # -- the end --

    def process(self, name: str) -> int:
        """The number of its process."""
        return int(self.status(name)["pid"])

    def kill(self, name: str) -> int:
        """kill -9 of its process."""
        pid = self.process(name)
        os.kill(pid, signal.SIGKILL)
        return pid

    def clear(self) -> None:
        """Takes everything away, whatever state it is in: a mount that nobody serves would hang others."""
        for place in reversed(self.mounts):
            subprocess.run(["umount", "-l", str(place)], capture_output=True, timeout=_SECONDS, check=False)
        self.mounts.clear()
        with contextlib.suppress(Exception):
            self.server.ensure_running()
            for view in self.cli("initiator", "list"):
                with contextlib.suppress(CommandFailed):
                    self.cli("initiator", "disconnect", view["attachment"]["id"])
        directory = self.server.data_dir / "attachments"
        with contextlib.suppress(Exception):
            self.server.stop()
        for left in directory.glob("*") if directory.is_dir() else []:
            clear_away(left)


def clear_away(left: Path) -> None:
    """Takes away by force what an attachment's directory still has: process, mount, loop device."""
    with contextlib.suppress(Exception):
        for entry in Path("/proc").iterdir():
            if entry.name.isdigit() and str(left) in (entry / "cmdline").read_text(errors="replace"):
                os.kill(int(entry.name), signal.SIGKILL)
    table = Path("/proc/self/mountinfo").read_text()
    for line in table.splitlines():
        fields = line.split(" ")
        if fields[4] == str(left / "mnt"):
            major, minor = (int(number) for number in fields[2].split(":"))
            abort = Path(f"/sys/fs/fuse/connections/{(major << 20) | minor}/abort")
            with contextlib.suppress(OSError):
                abort.write_text("1")
            subprocess.run(["umount", "-l", fields[4]], capture_output=True, timeout=_SECONDS, check=False)
    listed = json.loads(run("losetup", "--json", "--list") or '{"loopdevices": []}')
    for device in listed["loopdevices"]:
        if str(left) in str(device.get("back-file")):
            subprocess.run(["losetup", "-d", device["name"]], capture_output=True, timeout=_SECONDS, check=False)


def write_synced(path: Path, data: bytes) -> None:
    """Writes a file and makes it stable."""
    with path.open("wb") as file:
        file.write(data)
        file.flush()
        os.fsync(file.fileno())


def pattern(size: int, seed: int = 1) -> bytes:
    """Bytes that look like no other's."""
    word = seed
    out = bytearray()
    while len(out) < size:
        word = (word * 6364136223846793005 + 1442695040888963407) % (1 << 64)
        out += word.to_bytes(8, "little")
    return bytes(out[:size])
