"""What users of other targets complain of and no other case has: `docs/reference/conformance.md` has the list with its answers."""

from __future__ import annotations

import struct

from harness.runner import Context, case, expect, expect_equal
from initiator import scsi
from initiator.session import ABORT_TASK
from wire.support import BLOCK, calm, disk, log_in, pattern, read, write

#: Defaults of Microsoft's initiator, as its guide has them for the registry.
_WINDOWS = {
    "HeaderDigest": "None,CRC32C",
    "DataDigest": "None,CRC32C",
    "MaxRecvDataSegmentLength": "65536",
    "MaxBurstLength": "262144",
    "FirstBurstLength": "65536",
    "MaxOutstandingR2T": "16",
    "DefaultTime2Retain": "60",
    "ErrorRecoveryLevel": "2",
}


def _mode_sense10(page: int, length: int) -> bytes:
    return struct.pack(">BBBBBBBHB", 0x5A, 0, page, 0, 0, 0, 0, length, 0)


@case()
def test_a_host_with_windows_finds_its_disk(context: Context) -> None:
    """With the keys and the rooms that Windows has a disk is found, asked and used (openwrt #8389)."""
    target = disk(context)
    session = log_in(context, target, keys=_WINDOWS)
    luns = session.run(scsi.report_luns(), 0, expect_in=4096).good().data
    expect(bytes((0, 1, 0, 0, 0, 0, 0, 0)) in (luns[at : at + 8] for at in range(8, len(luns), 8)), "the LUN is listed")
    session.run(scsi.inquiry(36), expect_in=36).good()
    pages = session.run(scsi.inquiry(255, 0), expect_in=255).good().data[4:]
    for page in pages:
        session.run(scsi.inquiry(255, page), expect_in=255).good()
    session.run(scsi.read_capacity10(), expect_in=8).good()
    session.run(scsi.read_capacity16(), expect_in=32).good()
    for page in (0x3F, 0x08, 0x0A, 0x1C):
        for room in (4, 192, 255):
            session.run(scsi.mode_sense6(page, room), expect_in=room).good()
            session.run(_mode_sense10(page, room), expect_in=room).good()
    data = pattern(256 * BLOCK)
    write(session, 0, data).good()
    expect(read(session, 0, 256) == data, "contents")


@case(needs=("compare-and-write", "unmap"))
def test_hosts_with_esxi_share_a_datastore(context: Context) -> None:
    """Page 86h, RESERVE(6), locks by COMPARE AND WRITE, zeros by WRITE SAME, UNMAP: what a datastore lives on (SPDK #405, #1414)."""
    target = disk(context)
    one, other = log_in(context, target), log_in(context, target)
    expect_equal(one.run(scsi.inquiry(64, 0x86), expect_in=64).good().data[1], 0x86, "the page that tells of itself")
    limits = one.run(scsi.inquiry(64, 0xB0), expect_in=64).good().data
    expect(limits[5] >= 1 and limits[20:28] != bytes(8), "locks of a block, and UNMAP, are offered")
    one.run(scsi.reserve6()).good()
    other.run(scsi.reserve6()).conflict()
    one.run(scsi.release6()).good()
    free, mine, theirs = bytes(BLOCK), b"1" * BLOCK, b"2" * BLOCK
    one.run(scsi.compare_and_write(7, 1), out=free + mine).good()
    lost = other.run(scsi.compare_and_write(7, 1), out=free + theirs).check(scsi.MISCOMPARE, 0x1D, 0)
    assert lost.sense is not None
    expect_equal(lost.sense.information, 0, "where the lock differs from a free one")
    one.run(scsi.compare_and_write(7, 1), out=mine + free).good()
    other.run(scsi.compare_and_write(7, 1), out=free + theirs).good()
    write(one, 64, pattern(64 * BLOCK)).good()
    other.run(scsi.write_same16(64, 32), out=bytes(BLOCK)).good()
    listing = scsi.unmap_list([(96, 32)])
    other.run(scsi.unmap(len(listing)), out=listing).good()
    expect(read(one, 64, 64) == bytes(64 * BLOCK), "zeros written and space given back")
    calm(one)


@case(seconds=60, needs=("task-management",))
def test_a_storm_of_aborts(context: Context) -> None:
    """Hosts that give up all they have asked for, over and over: each abort is answered, no aborted write is (SCST #41, #122)."""
    target = disk(context)
    sessions = [log_in(context, target, keys={"InitialR2T": "Yes", "ImmediateData": "No"}) for _ in range(4)]
    data, ended = pattern(8 * BLOCK), 0
    for _ in range(10):
        # Of every other one the data is kept back.
        storm = [
            (session, session.start(scsi.write10(8 * number, 8), out=data, hold=number % 2 == 0))
            for number in range(60)
            for session in sessions
        ]
        for session, task in storm:
            answer = session.manage(ABORT_TASK, task=task)
            expect_equal(answer, 0 if task.result is None else 1, "answer to an abort")
            ended += answer == 0
    expect(ended >= 10 * 30 * len(sessions), f"{ended} writes were aborted")
    for session in sessions:
        write(session, 0, data).good()
        expect(read(session, 0, 8) == data, "contents afterwards")


@case(seconds=60)
def test_transfers_up_to_the_greatest(context: Context) -> None:
    """One command moves as much as page B0h promises, in both directions; one block more is refused whole (SPDK #428, #457)."""
    target = disk(context)
    session = log_in(context, target)
    limits = session.run(scsi.inquiry(64, 0xB0), expect_in=64).good().data
    greatest = int.from_bytes(limits[8:12], "big") or 32 * 1024
    expect(greatest * BLOCK >= 1 << 20, f"{greatest} blocks in one transfer")
    for blocks in (128, 2048, greatest):
        data = pattern(blocks * BLOCK)
        session.run(scsi.write16(0, blocks), out=data).good()
        seen = session.run(scsi.read16(0, blocks), expect_in=len(data)).good().data
        expect(seen == data, f"contents of {blocks} blocks")
    if limits[8:12] != bytes(4):
        session.run(scsi.write16(0, greatest + 1), out=bytes((greatest + 1) * BLOCK)).check(scsi.ILLEGAL_REQUEST, 0x24)
        expect(read(session, 0, 128) == data[: 128 * BLOCK], "a transfer that is too long writes nothing")
