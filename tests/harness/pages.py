"""Which pages of a file exist only in memory: what a power cut would take."""

from __future__ import annotations

import ctypes
import mmap
import os
import struct
from pathlib import Path

_DIRTY, _WRITEBACK, _HEAD, _TAIL = 1 << 4, 1 << 8, 1 << 15, 1 << 16
_PRESENT, _FRAME = 1 << 63, (1 << 55) - 1


class CannotTell(Exception):
    """The kernel does not say, or the file system keeps everything in memory."""


def unstable(path: Path) -> set[int]:
    """The pages of a file that are dirty or being written, noted by folio: neighbours may be among them."""
    size = path.stat().st_size
    libc = ctypes.CDLL(None, use_errno=True)
    libc.mmap.restype = ctypes.c_void_p
    libc.mmap.argtypes = [ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int, ctypes.c_int, ctypes.c_int, ctypes.c_long]
    libc.munmap.argtypes = [ctypes.c_void_p, ctypes.c_size_t]
    file = os.open(path, os.O_RDONLY)
    try:
        begin = libc.mmap(None, size, mmap.PROT_READ, mmap.MAP_SHARED, file, 0)
        if begin in (None, ctypes.c_void_p(-1).value):
            raise CannotTell(f"cannot map {path}")
        try:
            return _look(begin, size)
        finally:
            libc.munmap(begin, size)
    finally:
        os.close(file)


def _look(begin: int, size: int) -> set[int]:
    page = mmap.PAGESIZE
    try:
        with (
            open("/proc/self/pagemap", "rb", buffering=0) as frames,
            open("/proc/kpageflags", "rb", buffering=0) as flags,
        ):
            places = {at: _frame(frames.fileno(), begin + at * page) for at in range(-(-size // page))}
            return {at for at, frame in places.items() if _flags(flags.fileno(), frame) & (_DIRTY | _WRITEBACK)}
    except OSError as problem:
        raise CannotTell(str(problem)) from problem


def _frame(file: int, address: int) -> int:
    """The frame of a page. A kernel that is short of memory may take a clean one away at once."""
    for _ in range(100):
        ctypes.string_at(address, 1)  # maps the page, so that it has a frame
        entry = int(struct.unpack("<Q", os.pread(file, 8, address // mmap.PAGESIZE * 8))[0])
        if entry & _PRESENT:
            break
    if not entry & _PRESENT or not entry & _FRAME:
        raise CannotTell("the kernel shows no page frames")
    return entry & _FRAME


def _flags(file: int, frame: int) -> int:
    while True:
        value = int(struct.unpack("<Q", os.pread(file, 8, frame * 8))[0])
        if not value & _TAIL or value & _HEAD:
            return value
        frame -= 1


def check_usable(directory: Path) -> None:
    """Raises `CannotTell` where a write does not show, or a sync does not help (tmpfs)."""
    probe = directory / "probe"
    with probe.open("wb", buffering=0) as file:
        file.write(bytes(mmap.PAGESIZE))
        written = unstable(probe)
        os.fsync(file.fileno())
        synced = unstable(probe)
    probe.unlink()
    if not written or synced:
        raise CannotTell(f"the file system of {directory} does not tell memory from disk")
