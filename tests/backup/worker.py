"""Runs `sanctum-backup` without the service, on a LUN in memory. The crate `backup-protocol` defines the messages."""

from __future__ import annotations

import contextlib
import json
import os
import random
import shutil
import socket
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from backup import servers
from harness import programs

PIECE = 4 << 20
PASSWORD = "pässword of the tests"
#: A repository with one backup of `Lun.sample()` in format 1. Its key has cheap scrypt parameters, to save time.
FIXTURE = Path(__file__).with_name("format-1")


class Failed(Exception):
    """A job's error, as `KIND: MESSAGE`."""


@dataclass
class Lun:
    """A LUN with changed-block tracking, and the service's answers about it."""

    size: int
    pieces: dict[int, bytes] = field(default_factory=dict)
    identity: str = "naa.1"
    #: The pieces that changed since each checkpoint.
    changed: dict[str, set[int]] = field(default_factory=dict)
    #: The pieces that the last backup read, and those that it released.
    reads: list[int] = field(default_factory=list)
    released: set[int] = field(default_factory=set)
    #: Runs before a piece is read. An `OSError` becomes a read error.
    before_read: Callable[[int], object] = lambda _: None

    @classmethod
    def sample(cls) -> Lun:
        """Holes, allocated zeros, and a short last piece."""
        return cls(3 * PIECE + 512, {0: b"first".ljust(PIECE, b"\0"), 2: bytes(PIECE), 3: b"last" * 128})

    def change(self, piece: int, seed: int | None, length: int = 4096) -> None:
        """Fills a piece with `length` random bytes and then zeros. Without a seed, unmaps it."""
        self.pieces.pop(piece, None)
        if seed is not None:
            self.pieces[piece] = random.Random(seed).randbytes(length).ljust(PIECE, b"\0")[: self.size - piece * PIECE]
        for pieces in self.changed.values():
            pieces.add(piece)

    def piece(self, number: int) -> bytes:
        return self.pieces.get(number, b"").ljust(min(PIECE, self.size - number * PIECE), b"\0")

    def data(self) -> dict[int, bytes]:
        """The pieces that are not all zeros."""
        return {number: self.piece(number) for number, data in self.pieces.items() if data != bytes(len(data))}

    def answer(self, name: str, value: Any, receive: Callable[[int], bytes]) -> bytes:
        if name == "Plan":
            changed = _ranges(self.changed[value]) if value in self.changed else None
            return _frame({"Ok": {"allocated": _ranges(set(self.pieces)), "changed": changed}})
        pieces = range(value["start"] // PIECE, -(-value["end"] // PIECE))
        assert self.released.isdisjoint(pieces), f"{name} {value}: the worker was done with these bytes"
        if name == "Read":
            try:
                self.before_read(pieces[0])
            except OSError as error:
                return _frame({"Err": str(error)})
            self.reads.append(pieces[0])
            return _frame({"Ok": None}) + self.piece(pieces[0])
        self.released.update(pieces)
        if name == "Write":
            self.pieces[pieces[0]] = receive(value["end"] - value["start"])
        return b"" if name == "Release" else _frame({"Ok": None})


def flip_bit(path: Path, offset: int | None = None) -> None:
    """Damages a file, by default in its middle."""
    data = bytearray(path.read_bytes())
    data[len(data) // 2 if offset is None else offset] ^= 1
    path.write_bytes(data)


@contextlib.contextmanager
def fake_clock(repository: Repository, clock: str) -> Iterator[None]:
    library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None) or pytest.skip("needs libfaketime")
    repository.environment |= {"LD_PRELOAD": str(library), "FAKETIME": clock, "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
    try:
        yield
    finally:
        # A confined worker cannot remove libfaketime's shared memory.
        for file in Path("/dev/shm").glob(f"*faketime_*_{repository.process.pid}"):
            file.unlink()


def fill_up(directory: Path) -> None:
    """Leaves no free block in a file system."""
    subprocess.run(["sync", "--file-system", directory], check=True, timeout=60)
    with (directory / "filler").open("ab") as filler:
        for step in (16 << 20, 1 << 20, 64 << 10, 4096):
            with contextlib.suppress(OSError):
                while True:
                    os.posix_fallocate(filler.fileno(), os.fstat(filler.fileno()).st_size, step)


def _ranges(pieces: set[int]) -> list[dict[str, int]]:
    return [{"start": piece, "end": piece + 1} for piece in pieces]


def _frame(message: object) -> bytes:
    text = json.dumps(message).encode()
    return len(text).to_bytes(4) + text


class Repository:
    """Runs jobs on the repository whose files are in `path`. `job` overrides fields of each job."""

    def __init__(self, path: Path, **job: Any) -> None:
        self.path = path
        self.job: dict[str, Any] = {"destination": {"Directory": {"path": str(path)}}, "password": PASSWORD}
        self.job |= {"retry_seconds": 15, "known": {}, **job}
        #: Whether the last job reported damage.
        self.met_damage = False
        self.environment = {"TZ": "UTC0"}
        self.time_ms = 1_790_000_000_000

    @classmethod
    def empty(cls, path: Path) -> Repository:
        """A repository without backups, with the fixture's key."""
        shutil.copytree(FIXTURE, path, ignore=shutil.ignore_patterns("data", "index", "snapshots"))
        return cls(path)

    def run(self, operation: object, lun: Lun | None = None) -> Any:
        self.socket, theirs = socket.socketpair()
        self.met_damage = False
        self.socket.settimeout(180)
        with theirs:
            program = programs.directory() / "sanctum-backup"
            self.process = subprocess.Popen([program], stdin=theirs.fileno(), env=self.environment)
        with self.process, self.socket, self.socket.makefile("rb") as stream:
            self.socket.sendall(_frame(2) + _frame({**self.job, "operation": operation}))
            while length := int.from_bytes(stream.read(4)):
                ((name, value),) = json.loads(stream.read(length)).items()
                if name == "Done":
                    if "Err" in value:
                        raise Failed("{kind}: {message}".format(**value["Err"]))
                    return next(iter(value["Ok"].values()))
                if name == "Key":
                    self.job["key"] = value
                elif name == "Finding":
                    self.met_damage |= "Damage" in value
                elif name != "Progress":
                    assert lun, f"unexpected request {name}"
                    if reply := lun.answer(name, value, stream.read):
                        self.socket.sendall(reply)
        raise ConnectionError("the worker ended without a result")

    def backup(self, lun: Lun) -> Any:
        checkpoint = f"cut-{len(lun.changed)}"
        lun.changed[checkpoint], lun.reads, lun.released = set(), [], set()
        self.time_ms += 1000
        source = {"host": "san1", "device": "disk", "identity": lun.identity, "size": lun.size, "time_ms": self.time_ms}
        source |= {"checkpoint": checkpoint, "labels": {"schedule": "daily"}}
        return self.run({"Backup": {"source": source, "details": {"block_size": 512}, "full": False}}, lun)

    def restore(self, backup: Any) -> dict[int, bytes]:
        lun = Lun(backup["source"]["size"])
        self.run({"Restore": {"id": backup["id"], "test": False}}, lun)
        assert len(lun.released) == -(-lun.size // PIECE), "a restore writes or zeroes every piece"
        return lun.pieces

    def verify(self) -> Any:
        return self.run({"Verify": {"read_data": True}})["backups"]

    def prune(self, *backups: Any, grace_hours: int = 0) -> Any:
        forget = [backup["id"] for backup in backups]
        return self.run({"Prune": {"forget": forget, "grace_hours": grace_hours}})["freed_bytes"]

    def files(self, folder: str) -> list[Path]:
        """The files below a folder, smallest first."""
        files = [path for path in (self.path / folder).rglob("*") if path.is_file()]
        return sorted(files, key=lambda path: path.stat().st_size)

    def start_restic(self, *words: str | Path, program: str | None = None) -> subprocess.Popen[str]:
        command = [program or servers.debian("restic"), "--no-cache", "--repo", self.path, *words]
        pipe, variables = subprocess.PIPE, {"RESTIC_PASSWORD": PASSWORD}
        return subprocess.Popen(command, env=variables, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True)

    def restic(self, *words: str | Path, program: str | None = None) -> str:
        with self.start_restic(*words, program=program) as restic:
            output = restic.communicate()[0]
        if restic.returncode:
            raise Failed(f"restic: {output}")
        return output
