"""A verifying iSCSI load on two LUNs, with a model of their contents at every moment.

Each writer has its own session and its own slots on both LUNs, and sends one command at a time. Slots of
different writers share snapshot pieces and tracked blocks.
"""

from __future__ import annotations

import errno
import math
import os
import random
import time
from dataclasses import dataclass
from pathlib import Path

from harness.model import MIB
from initiator import copying, scsi
from initiator.session import Session

BLOCK = 4096
LUNS = (1, 2)
WRITERS = 3
#: Three regions of the write-intent bitmap.
SIZE = 160 * MIB
KINDS = ("write", "write-fua", "unmap", "write-same", "write-zeros", "extended-copy", "token-copy")
_ZEROS = bytes(BLOCK)
_SLOT = 40
#: The load uses the start and the end of each LUN, and both sides of a region boundary.
_SLOTS = [start * MIB // BLOCK // _SLOT + index for start in (0, 61, 154) for index in range(38)]

#: Contents by LUN and block number. Missing blocks hold zeros.
Blocks = dict[tuple[int, int], bytes]


def read_files(paths: list[Path]) -> Blocks:
    """The contents of one raw file for each LUN."""
    blocks: Blocks = {}
    for lun, path in zip(LUNS, paths, strict=True):
        with path.open("rb", buffering=0) as file:
            end = 0
            while True:
                try:
                    start = file.seek(end, os.SEEK_DATA)
                except OSError as error:
                    if error.errno != errno.ENXIO:
                        raise
                    break
                end = file.seek(start, os.SEEK_HOLE)
                for number in range(start // BLOCK, end // BLOCK):
                    blocks[lun, number] = os.pread(file.fileno(), BLOCK, number * BLOCK)
    return blocks


def differences(first: Blocks, second: Blocks) -> set[tuple[int, int]]:
    """The blocks whose contents differ."""
    return {key for key in first.keys() | second.keys() if first.get(key, _ZEROS) != second.get(key, _ZEROS)}


@dataclass
class Change:
    """A command that changes blocks."""

    kind: str
    blocks: Blocks
    sent: float
    acknowledged: float = math.inf


class Writer:
    """One initiator of the load."""

    def __init__(self, number: int, seed: int) -> None:
        self.number = number
        self.random = random.Random(seed * WRITERS + number)
        self.slots = [slot for slot in _SLOTS if slot % WRITERS == number]
        self.model: Blocks = {}
        self.log: list[Change] = []

    def attach(self, session: Session) -> None:
        """Uses a new session, and reads which blocks of an interrupted command were written."""
        self.session = session
        self.devices = [copying.device(copying.name_of(session, lun), BLOCK) for lun in LUNS]
        if self.log and self.log[-1].acknowledged == math.inf:
            change = self.log[-1]
            for key, new in change.blocks.items():
                found = self._read(*key, 1)
                assert found in (new, self.model.get(key, _ZEROS)), f"block {key} after an interrupted {change.kind}"
                self.model[key] = change.blocks[key] = found
            change.acknowledged = time.monotonic()

    def step(self) -> None:
        """Verifies a range on one LUN, and changes a range on the other."""
        count = self.random.randint(1, _SLOT)
        lba, source = (self.random.choice(self.slots) * _SLOT + self.random.randint(0, _SLOT - count) for _ in LUNS)
        lun, other = self.random.sample(LUNS, 2)
        data = [self.model.get((other, source + index), _ZEROS) for index in range(count)]
        assert self._read(other, source, count) == b"".join(data), f"LUN {other} differs from the model at {source}"
        kind = KINDS[len(self.log) % len(KINDS)]
        if kind in ("write", "write-fua"):
            data = [self.random.randbytes(BLOCK) for _ in range(count)]
        elif not kind.endswith("copy"):
            data = [self.random.randbytes(BLOCK) if kind == "write-same" else _ZEROS] * count
        change = Change(kind, {(lun, lba + index): block for index, block in enumerate(data)}, time.monotonic())
        self.log.append(change)
        self._send(kind, lun, lba, data, (other, source)).good()
        change.acknowledged = time.monotonic()
        self.model.update(change.blocks)

    def _read(self, lun: int, lba: int, count: int) -> bytes:
        return self.session.run(scsi.read16(lba, count), lun, expect_in=count * BLOCK).good().data

    def _send(self, kind: str, lun: int, lba: int, data: list[bytes], source: tuple[int, int]) -> scsi.Result:
        session, count = self.session, len(data)
        if kind == "unmap":
            half = count // 2
            extents = scsi.unmap_list([(lba + half, count - half), (lba, half)])
            return session.run(scsi.unmap(len(extents)), lun, out=extents)
        if kind in ("write-same", "write-zeros"):
            unmap = kind == "write-zeros" and self.random.random() < 0.5
            return session.run(scsi.write_same16(lba, count, unmap), lun, out=data[0])
        if kind == "extended-copy":
            segment = copying.blocks(LUNS.index(source[0]), source[1], LUNS.index(lun), lba, count)
            return copying.copy(session, self.devices, [segment], lun)
        if kind == "token-copy":
            token = copying.populate(session, [(source[1], count)], lun=source[0])
            parameters = copying.write_list(token, [(lba, count)], delete=True)
            return session.wait(copying.start(session, copying.WRITE_USING_TOKEN, parameters, 2, lun))
        return session.run(scsi.write16(lba, count, kind == "write-fua"), lun, out=b"".join(data))

    def moments(self, contents: Blocks) -> list[tuple[float, float]]:
        """The intervals of time in which this writer's slots could hold `contents`.

        WRITE SAME and copies run in steps, so a cut can include some blocks of such a command.
        """
        own = {key: data for key, data in contents.items() if key[1] // _SLOT % WRITERS == self.number}
        wrong, since, intervals = differences(own, {}), -math.inf, []
        for change in self.log:
            matching = {key for key, data in change.blocks.items() if own.get(key, _ZEROS) == data}
            if not wrong:
                intervals.append((since, change.acknowledged))
            elif change.kind in ("write-same", "extended-copy", "token-copy") and wrong <= matching:
                intervals.append((change.sent, change.acknowledged))
            wrong.update(change.blocks)
            wrong -= matching
            since = change.sent
        return intervals if wrong else [*intervals, (since, math.inf)]


def is_cut(writers: list[Writer], contents: Blocks, start: float, end: float) -> bool:
    """Whether both LUNs held `contents` at one moment between `start` and `end`, for all writers."""
    common = [(start, end)]
    for writer in writers:
        overlaps = [(max(a, c), min(b, d)) for a, b in writer.moments(contents) for c, d in common]
        common = [(first, last) for first, last in overlaps if first <= last]
    return bool(common)
