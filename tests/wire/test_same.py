"""WRITE SAME: to the end of the medium, within what is told, and in turns with everybody else."""

from __future__ import annotations

import time

from harness import ports
from harness.model import MIB, Device, Lun, Target
from harness.runner import Context, case, expect, expect_equal
from initiator import scsi
from initiator.blocks import limits, write_same10
from initiator.session import ABORT_TASK
from wire.storage import FaultyFile
from wire.support import disk, log_in, own, pattern, read, write

_SIZE = 64 * MIB
_LAST = _SIZE // 512


@case()
def test_write_same_to_the_end(context: Context) -> None:
    """No blocks means all up to the end, where that is not further than MAXIMUM WRITE SAME LENGTH."""
    session = log_in(context, disk(context, size=_SIZE))
    told = limits(session.run(scsi.inquiry(page=0xB0), expect_in=255).good().data)
    expect(not told.write_same_non_zero and 0 < told.write_same < _LAST, f"B0h: {told}")
    block, before = pattern(512), pattern(4096)
    for cdb in (write_same10, scsi.write_same16):
        write(session, _LAST - 16, 2 * before).good()
        session.run(cdb(_LAST - 8, 0), out=block).good()
        expect(read(session, _LAST - 16, 16) == before + 8 * block, f"the end after {cdb.__name__}")
        session.run(cdb(_LAST - told.write_same, 0), out=bytes(512)).good()
        expect(not any(read(session, _LAST - 16, 16)), f"zeros by {cdb.__name__}")
        session.run(cdb(_LAST - told.write_same - 1, 0), out=block).check(scsi.ILLEGAL_REQUEST, 0x24, 0)
        session.run(cdb(0, 0), out=block).check(scsi.ILLEGAL_REQUEST, 0x24, 0)
        session.run(cdb(_LAST, 0), out=block).check(scsi.ILLEGAL_REQUEST, 0x21, 0)


@case(needs=("sanctum", "unmap"))
def test_write_same_that_gives_space_back(context: Context) -> None:
    """With UNMAP zeros give space back, also without data; what has no zeros is written; ANCHOR is refused."""
    target = disk(context, size=_SIZE)
    session = log_in(context, target)
    path = context.server.path_of(target.luns[0].device)
    for lba in range(0, 16384, 2048):
        write(session, lba, pattern(MIB)).good()
    full = path.stat().st_blocks
    session.run(scsi.write_same16(0, 8192, unmap=True, no_data=True)).good()
    expect(
        path.stat().st_blocks <= full - 8192 + 64,
        f"{path.stat().st_blocks} of {full} blocks after 4 MiB were given back",
    )
    expect(not any(read(session, 0, 2048)), "they are zeros")
    block = pattern(512)
    session.run(write_same10(8, 8, unmap=True), out=block).good()
    expect(read(session, 8, 8) == 8 * block, "contents that holes do not have")
    for cdb in (write_same10(0, 8, anchor=True), write_same10(0, 8, unmap=True, anchor=True)):
        session.run(cdb, out=bytes(512)).check(scsi.ILLEGAL_REQUEST, 0x24, 0)


@case(seconds=60, needs=("sanctum", "task-management"))
def test_a_long_write_same_can_be_aborted_and_lets_others_pass(context: Context) -> None:
    """On a slow disk: a read comes between its pieces, and after ABORT TASK no further one is written."""
    file = FaultyFile(context, _SIZE)
    context = own(context)
    device = Device(ports.unique("slow"), _SIZE, path=file.path)
    target = Target(ports.iqn("slow"), (Lun(1, device),))
    context.server.add_target(target)
    session, other = log_in(context, target), log_in(context, target)
    data = pattern(4096)
    write(session, 0, data).good()
    # 32 pieces of a mebibyte.
    file.tell("delay 100")
    begin = time.monotonic()
    task = session.start(write_same10(64, 0xFFFF), out=pattern(512))
    expect(read(other, 0, 8) == data, "a read meanwhile")
    expect_equal(session.manage(ABORT_TASK, task=task), 0, "answer to ABORT TASK")
    expect(time.monotonic() - begin < 2.0, "the abort came before its end")
    expect(task.result is None, "the aborted command was answered")
    file.tell("heal")
    expect(not any(read(other, 64 + 0xFFFF - 2048, 2048)), "its end was written after the abort")
