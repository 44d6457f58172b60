"""Task management: every function, what it ends and tells, and that "complete" comes once the disk is done."""

from __future__ import annotations

from harness import ports, wait
from harness.model import Device, Lun, Rule, Target
from harness.runner import Context, case, expect, expect_equal
from initiator import functions, scsi
from initiator.connection import Connection, Silent
from initiator.farewell import SESSION_DROP, told
from initiator.functions import (
    COMPLETE,
    NEWER,
    NEXUS_RESET,
    NO_LUN,
    NOT_AUTHORIZED,
    NOT_SUPPORTED,
    QUERY_EVENT,
    QUERY_TASK,
    QUERY_TASK_SET,
    SUCCEEDED,
)
from initiator.login import LoginFailed
from initiator.session import (
    ABORT_TASK,
    ABORT_TASK_SET,
    CLEAR_ACA,
    CLEAR_TASK_SET,
    COLD_RESET,
    LUN_RESET,
    WARM_RESET,
    Session,
)
from wire.support import calm, disk, log_in, options, pattern, raw_login, raw_session, read, serve, write
from wire.test_failing import Bed

_BLOCKS = 8
_ENDING = (ABORT_TASK, ABORT_TASK_SET, CLEAR_TASK_SET, LUN_RESET, WARM_RESET, NEXUS_RESET)


@case(needs=("sanctum",))
def test_what_is_told_is_what_is_answered(context: Context) -> None:
    """REPORT SUPPORTED TMFs lists a function exactly where the target carries it out."""
    target = disk(context)
    session = log_in(context, target, keys=NEWER)
    expect_equal(session.keys.get("iSCSIProtocolLevel"), "2", "protocol level")
    listed = session.run(functions.report_supported_functions(), expect_in=4).good().data
    for function, (byte, bit) in functions.BITS.items():
        if function == COLD_RESET:
            continue
        answer = session.manage(function)
        calm(session)
        expect_equal(answer != NOT_SUPPORTED, bool(listed[byte] & bit), f"function {function}, answered {answer}")
    older = log_in(context, target)
    for function in (QUERY_TASK_SET, NEXUS_RESET, QUERY_EVENT):
        expect_equal(older.manage(function), NOT_SUPPORTED, f"function {function} without the newer level")


@case(needs=("sanctum",))
def test_questions(context: Context) -> None:
    """Tasks are there until they are answered; a unit attention is told of, and still comes."""
    target = disk(context)
    session = log_in(context, target, keys={**NEWER, "InitialR2T": "Yes", "ImmediateData": "No"})
    expect_equal(session.manage(QUERY_TASK_SET), COMPLETE, "no task")
    task = session.start(scsi.write10(0, 1), out=pattern(512), hold=True)
    while not task.held:
        session.pump()
    expect_equal(session.manage(QUERY_TASK_SET), SUCCEEDED, "a task")
    expect_equal(session.manage(QUERY_TASK, task=task), SUCCEEDED, "the task")
    session.supply(task, task.held[0])
    session.wait(task).good()
    expect_equal(session.manage(QUERY_TASK, task=task), COMPLETE, "the task, once answered")
    expect_equal(session.manage(QUERY_TASK_SET, lun=77), NO_LUN, "a LUN that is not there")
    expect_equal(functions.waiting(session), (COMPLETE, bytes(3)), "nothing waits")
    fresh = raw_session(context, options(target.name, keys=NEWER))
    for _ in range(2):
        expect_equal(functions.waiting(fresh), (SUCCEEDED, bytes((0x16, 0x29, 0x00))), "power on waits")
    fresh.run(scsi.test_unit_ready()).check(scsi.UNIT_ATTENTION, 0x29, 0x00)


@case(seconds=60, needs=("sanctum",))
def test_complete_means_that_the_disk_is_done(context: Context) -> None:
    """Each function that ends a write is answered when the write has ended, not before."""
    bed = Bed(context, physical=True)
    session = log_in(bed.context, bed.target, keys=NEWER)
    other = bed.session
    for function in _ENDING:
        new = pattern(_BLOCKS * 512)
        bed.file.tell("hold")
        write_ = session.start(scsi.write10(0, _BLOCKS), out=new)
        bed.file.stuck()
        sent = session.start_manage(function, task=write_ if function == ABORT_TASK else None)
        # A reset ends the write at its barrier, which brings an attention.
        if function in (LUN_RESET, WARM_RESET, NEXUS_RESET):
            wait.until("the reset", lambda: functions.waiting(session)[0] == SUCCEEDED)
        # The session goes on, long enough for an answer that comes too early.
        for _ in range(20):
            session.ping()
        expect(sent not in session.answers, f"function {function} was answered while the write could still land")
        bed.file.tell("heal")
        expect_equal(session.await_answer(sent, 20).bhs[2], COMPLETE, f"function {function}")
        expect(write_.result is None, f"function {function}: an aborted write was answered")
        calm(session)
        calm(session, 2)
        calm(other)
        calm(other, 2)
        expect(read(session, 0, _BLOCKS) in (bed.old, new), f"function {function}: what became of the write")
        write(session, 0, bed.old).good()


@case(seconds=60, needs=("sanctum",))
def test_reinstatement_waits_for_the_disk(context: Context) -> None:
    """A login with the ISID of a session whose write hangs is let in when the write has ended, and not before."""
    bed = Bed(context, physical=True)
    old = log_in(bed.context, bed.target)
    bed.file.tell("hold")
    old.start(scsi.write10(0, _BLOCKS), out=pattern(_BLOCKS * 512))
    bed.file.stuck()
    login = raw_login(bed.context, options(bed.target.name, old.options.initiator, isid=old.options.isid))
    login.step(0, 1, True, [*login.first_keys(), ("AuthMethod", "None")])
    last = login.request(1, 3, True, b"")
    login.connection.send(last)
    expect(old.connection.at_end(), "the old connection ends for it")
    read(bed.session, 0, _BLOCKS, 2)
    expect(_is_silent(login.connection), "let in while the old session's write could still land")
    bed.file.tell("heal")
    expect_equal(int.from_bytes(login.connection.receive().bhs[36:38], "big"), 0, "login status in the end")


def _is_silent(connection: Connection) -> bool:
    """Whether nothing has come."""
    try:
        connection.receive(0.05)
    except Silent:
        return True
    return False


@case(needs=("sanctum",))
def test_nexus_reset(context: Context) -> None:
    """What a nexus loses with its session goes now, and it is told; others are not."""
    target = disk(context)
    session, other = log_in(context, target, keys=NEWER), log_in(context, target)
    session.run(scsi.reserve6()).good()
    write(other, 0, pattern(512)).conflict()
    expect_equal(session.manage(NEXUS_RESET), COMPLETE, "answer")
    write(other, 0, pattern(512)).good()
    session.run(scsi.test_unit_ready()).check(scsi.UNIT_ATTENTION, 0x29, 0x07)


@case(needs=("sanctum",))
def test_cold_reset(context: Context) -> None:
    """It is answered, then all sessions of the target end; not for who sees only a part of it."""
    luns = (Lun(1, Device(ports.unique("cold"))), Lun(2, Device(ports.unique("cold"))))
    guest = ports.iqn("guest")
    access = (Rule(initiator=guest, luns=((1, 1),)), Rule())
    target = serve(context, Target(ports.iqn("cold"), luns, access=access))
    partly, session, other = log_in(context, target, guest), log_in(context, target), log_in(context, target)
    expect_equal(partly.manage(COLD_RESET), NOT_AUTHORIZED, "by who does not see all")
    expect_equal(partly.manage(CLEAR_ACA), COMPLETE, "there is never one to clear")
    expect_equal(session.manage(COLD_RESET), COMPLETE, "by who does")
    for each in (session, other, partly):
        told(each, SESSION_DROP)
        expect(each.connection.at_end(), "the session ends")

    def back() -> Session | None:
        try:
            return raw_session(context, options(target.name, guest))
        except LoginFailed:
            return None

    calm(wait.until("a login after it", back), 1)
