"""Disks that are slow, fail, answer in part or not at all: what initiators hear of it, and that nobody else does."""

from __future__ import annotations

import time

from harness import ports, wait
from harness.model import MIB, Device, Lun, Target
from harness.runner import Context, case, expect, expect_equal
from initiator import scsi
from initiator.session import ABORT_TASK, LUN_RESET, Pending, Session
from wire.storage import FaultyFile, Loop
from wire.support import calm, log_in, own, pattern, read, sanctum, write

_SIZE = 16 * MIB
#: 4 KiB, which reach the disk in one piece.
_BLOCKS = 8
#: The LUN on a disk that is well, beside the other one.
_WELL = 2
_HARDWARE_ERROR = 4
#: The answer "function rejected" to a task management request (RFC 7143, 11.6.1).
_REJECTED = 255
#: Reads and writes of which the slowest but one in a hundred counts.
_LOOKS = 1000
#: Promised: beside a disk in trouble that one takes at most so many times as long.
_SLOWER_MAX = 2.0


class Bed:
    """A service of the case's own, with a LUN on a disk that gets into trouble and another one on a disk that is well."""

    def __init__(self, context: Context, physical: bool = False, cache: str = "none") -> None:
        self.file = FaultyFile(context, _SIZE)
        path, kind = self.file.path, "image"
        if physical:
            path, kind = Loop(context, _SIZE, self.file.path).node, "block"
        self.context = own(context)
        self.device = Device(ports.unique("faulty"), _SIZE, kind=kind, path=path, cache=cache)
        well = Device(ports.unique("well"), _SIZE, cache="write-back")
        self.target = Target(ports.iqn("failing"), (Lun(1, self.device), Lun(_WELL, well)))
        # It goes with the service: what something is mounted on cannot be removed.
        self.context.server.add_target(self.target)
        self.session = self.log_in()
        self.old = pattern(_BLOCKS * 512)
        write(self.session, 0, self.old).good()
        self.times: list[float] = []

    def log_in(self) -> Session:
        """A session that was told all there is to tell."""
        session = log_in(self.context, self.target)
        calm(session, _WELL)
        return session

    def load(self) -> None:
        """Opens the device anew."""
        sanctum(self.context).cli.load(self.device.name)

    def look(self) -> None:
        """Takes the time of the other LUN, in the same session: what happens to one happens on the same shard."""
        times = []
        for number in range(_LOOKS):
            begin = time.perf_counter()
            if number % 2:
                read(self.session, 8 * number, _BLOCKS, _WELL)
            else:
                write(self.session, 8 * number, self.old, _WELL).good()
            times.append(time.perf_counter() - begin)
        self.times.append(1000 * sorted(times)[_LOOKS * 99 // 100])
        # A thread that waits for one disk is none that another one needs.
        self.session.run(scsi.synchronize_cache10(), _WELL).good()

    def compared(self, trouble: str) -> str:
        """What the last three looks say: before, during and after the trouble."""
        before, during, after = self.times[-3:]
        quiet = max(before, after)
        verdict = "held" if during <= _SLOWER_MAX * quiet else "NOT HELD"
        return f"beside a disk that {trouble} 99 of 100 within {during:.2f} ms, else {quiet:.2f} ms: {verdict}"


def _settled(session: Session) -> tuple[scsi.Result, list[scsi.Sense]]:
    """How the unit is once it has told everything, and what that was."""
    told: list[scsi.Sense] = []
    for _ in range(12):
        result = session.run(scsi.test_unit_ready())
        if result.sense is None or (result.sense.key != scsi.UNIT_ATTENTION and not result.sense.deferred):
            return result, told
        told.append(result.sense)
    raise AssertionError(f"told without end: {told}")


#: What the disk says to which operation, and what an initiator hears: sense key, code and qualifier.
_ERRORS = (
    ("read", "EIO", scsi.MEDIUM_ERROR, 0x11, 0x00),
    ("write", "EIO", scsi.MEDIUM_ERROR, 0x0C, 0x00),
    ("write", "ENOSPC", scsi.DATA_PROTECT, 0x27, 0x07),
    ("write", "EDQUOT", scsi.DATA_PROTECT, 0x27, 0x07),
    ("write", "EROFS", scsi.DATA_PROTECT, 0x27, 0x00),
    ("read", "ENODEV", scsi.NOT_READY, 0x04, 0x00),
    ("write", "EOVERFLOW", _HARDWARE_ERROR, 0x44, 0x00),
)


@case(seconds=60, needs=("sanctum",))
def test_errors_of_a_disk(context: Context) -> None:
    """Each error has its sense data, with the block where it is the medium's, and ends with its cause."""
    bed = Bed(context)
    session, lba = bed.session, 64
    for kind, error, *wanted in _ERRORS:
        before, after = pattern(_BLOCKS * 512), pattern(_BLOCKS * 512)
        write(session, lba, before).good()
        bed.file.tell(f"fail {kind} {error}")
        if kind == "read":
            result = session.run(scsi.read10(lba, _BLOCKS), expect_in=_BLOCKS * 512)
        else:
            result = write(session, lba, after)
        result.check(*wanted)
        if wanted[0] == scsi.MEDIUM_ERROR:
            assert result.sense is not None
            expect_equal(result.sense.information, lba, f"the block of {error}")
        read(session, lba, _BLOCKS, _WELL)
        bed.file.tell("heal")
        expect(read(session, lba, _BLOCKS) == before, f"contents after {kind} {error}")
        write(session, lba, after).good()
        expect(read(session, lba, _BLOCKS) == after, f"what was written after {kind} {error}")
        lba += _BLOCKS


@case(seconds=60, needs=("sanctum",))
def test_flush_that_fails(context: Context) -> None:
    """After one no flush succeeds, however well the disk is, until the device is opened anew and who wrote was told."""
    bed = Bed(context)
    session = bed.session
    bed.file.tell("fail sync EIO")
    session.run(scsi.synchronize_cache10()).check(_HARDWARE_ERROR, 0x44, 0x00)
    bed.file.tell("heal")
    session.run(scsi.synchronize_cache10()).check(_HARDWARE_ERROR, 0x44, 0x00)
    expect(read(session, 0, _BLOCKS) == bed.old, "what can be read meanwhile")
    session.run(scsi.synchronize_cache10(), _WELL).good()
    bed.load()
    last, told = _settled(session)
    last.good()
    expect([sense for sense in told if sense.deferred], f"a deferred error for who wrote, among {told}")
    session.run(scsi.synchronize_cache10()).check(_HARDWARE_ERROR, 0x0C, 0x00)
    session.run(scsi.synchronize_cache10()).good()
    write(session, 0, pattern(_BLOCKS * 512)).good()
    session.run(scsi.synchronize_cache10()).good()


@case(seconds=60, needs=("sanctum",))
def test_disk_that_answers_in_part(context: Context) -> None:
    """The rest is asked for until all is there. Where nothing comes the file has ended, and no zeros are made up."""
    bed = Bed(context)
    session, data = bed.session, pattern(MIB // 4)
    bed.file.tell("short 4096")
    write(session, 0, data).good()
    expect(read(session, 0, len(data) // 512) == data, "what was written and read in parts")
    bed.file.tell("heal")
    with bed.file.image.open("rb") as image:
        expect(image.read(len(data)) == data, "what the disk holds")
    bed.file.tell("short 0")
    for _ in range(2):
        session.run(scsi.read10(0, _BLOCKS), expect_in=_BLOCKS * 512).check(scsi.NOT_READY)
        # Whether the file has its bytes again is for a person to say.
        bed.file.tell("heal")
    read(session, 0, _BLOCKS, _WELL)
    bed.load()
    _settled(session)[0].good()
    expect(read(session, 0, len(data) // 512) == data, "contents once the device was loaded")


def _crowd(session: Session) -> list[Pending]:
    """More at once than a shard has threads for a file: reads, writes and flushes."""
    tasks = [session.start(scsi.read10(_BLOCKS * at, _BLOCKS), expect_in=_BLOCKS * 512) for at in range(24)]
    data = bytes(_BLOCKS * 512)
    tasks += [session.start(scsi.write10(1024 + _BLOCKS * at, _BLOCKS), out=data) for at in range(24)]
    return tasks + [session.start(scsi.synchronize_cache10()) for _ in range(8)]


@case(seconds=120, needs=("sanctum",))
def test_slow_and_stuck_disks_hold_nobody_up(context: Context) -> None:
    """An image and a physical disk with many commands under way, each slow, then stuck: the LUN beside them stays quick."""
    for number, (physical, cache) in enumerate(((False, "none"), (True, "none"), (True, "write-through"))):
        place = context.directory / str(number)
        place.mkdir()
        bed = Bed(Context(context.server, place, context.cleanup), physical, cache)
        for trouble, line in (("is slow", "delay 300"), ("does not answer", "hold")):
            bed.look()
            bed.file.tell(line)
            tasks = _crowd(bed.session)
            bed.file.stuck()
            bed.look()
            ended = [task for task in tasks if task.out and task.result]
            expect(line != "hold" or not ended, "a write ended on a disk that does not answer")
            bed.file.tell("heal")
            for task in tasks:
                bed.session.wait(task, 30).good()
            bed.look()
            what = "physical" if physical else "image"
            context.note(bed.compared(f"{trouble} ({what}, {cache})"))
        bed.context.server.stop()


@case(seconds=120, needs=("sanctum",))
def test_tasks_on_a_disk_that_does_not_answer(context: Context) -> None:
    """An abort is complete when the write has ended and not before; a reset fails at its bound, and the LUN is NOT READY
    until the disk answers, which is all that it needs."""
    bed = Bed(context, physical=True)
    session, new = bed.session, pattern(_BLOCKS * 512)
    bed.file.tell("hold")
    hanging = session.start(scsi.write10(0, _BLOCKS), out=new)
    bed.file.stuck()
    abort = session.start_manage(ABORT_TASK, task=hanging)
    bed.look()
    expect(abort not in session.answers, "an abort was answered while the write could still land")
    bed.file.tell("heal")
    expect_equal(session.await_answer(abort, 20).bhs[2], 0, "answer to the abort")
    expect(hanging.result is None, "an aborted write was answered")
    expect(read(session, 0, _BLOCKS) in (bed.old, new), "what became of the aborted write")

    resetter = bed.log_in()
    bed.file.tell("hold")
    session.start(scsi.read10(0, _BLOCKS), expect_in=_BLOCKS * 512)
    bed.file.stuck()
    reset = resetter.start_manage(LUN_RESET)
    bed.look()
    expect_equal(resetter.await_answer(reset, 30).bhs[2], _REJECTED, "answer to the reset")
    _settled(resetter)[0].check(scsi.NOT_READY)
    write(resetter, 0, new).check(scsi.NOT_READY)
    bed.look()
    bed.file.tell("heal")
    wait.until("the LUN ready by itself", lambda: _settled(resetter)[0].status == scsi.GOOD, 20)
    write(resetter, 0, new).good()
    expect(read(resetter, 0, _BLOCKS) == new, "what is written once the disk answers")
