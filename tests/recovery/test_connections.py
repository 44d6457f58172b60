"""Who may join a session, who leaves it, and who takes whose place."""

from __future__ import annotations

from dataclasses import replace

from harness import wait
from harness.runner import Context, case, expect, expect_equal
from initiator import pdu as wire
from initiator import scsi
from initiator.connection import Closed
from initiator.links import CLOSE_CONNECTION, CLOSE_SESSION, COMPLETE, RECOVER, Link
from initiator.login import LoginFailed
from recovery.support import another, blocks, connect, first, read, target, write
from wire.support import sanctum


def _status(context: Context, of: Link, cid: int, **changed: object) -> int:
    """The login status of a connection that may not join."""
    options = replace(of.options, cid=cid, **changed)  # type: ignore[arg-type]
    try:
        connect(context, options, of.numbers)
    except LoginFailed as failure:
        return failure.status
    raise AssertionError(f"connection {cid} was let in")


def _sessions(context: Context, link: Link) -> list[dict[str, object]]:
    all_ = sanctum(context).cli.sessions()
    return [session for session in all_ if session["initiator"] == link.options.initiator]


@case(needs=("sanctum",))
def test_as_many_as_agreed(context: Context) -> None:
    """MC: what MaxConnections says holds; a strange ISID, name or TSIH finds no session."""
    one = first(context, target(context, connections=2))
    expect_equal(one.keys["MaxConnections"], "2", "what was agreed on")
    two = another(context, one, 1)
    expect_equal(_status(context, one, 2), 0x0206, "one too many")
    expect_equal(_status(context, one, 2, isid=b"\x80\0\0\0\xff\xff"), 0x020A, "another ISID")
    expect_equal(_status(context, one, 2, initiator="iqn.2026-11.test:stranger"), 0x020A, "another initiator")
    told = _sessions(context, one)
    expect_equal([(it["connections"], it["error_recovery_level"]) for it in told], [(2, 2)], "connections, level")
    data = blocks(1)
    write(one, 0, data)
    expect_equal(read(two, 0, 1), data, "they see the same")


@case(needs=("sanctum",))
def test_lost_connections_are_counted(context: Context) -> None:
    """Who loses connection after connection, each with a command that waits, is let in again once it has taken one over."""
    lost = 16
    one = first(context, target(context, connections=2), DefaultTime2Wait="600")
    data, commands = blocks(2), []
    # The second place of the session counts, too.
    for cid in range(1, lost + 2):
        link = another(context, one, cid)
        commands.append(link.send(link.command(scsi.write10(2 * cid, 2), data)))
        link.expect(wire.R2T)
        link.connection.reset()
        expect_equal(one.log_out(RECOVER, cid), 0, "the logout")
    expect_equal(_status(context, one, 100), 0x0206, "one too many")
    expect_equal(one.reassign(commands[0]), COMPLETE, "the reassignment")
    one.supply(one.expect(wire.R2T), data)
    one.result(commands[0]).good()

    def joins() -> bool:
        try:
            another(context, one, 100)
        except LoginFailed:
            return False
        return True

    wait.until("there is room again", joins, 20)
    expect_equal(read(one, 2, 2), data, "what it wrote")


@case(needs=("sanctum",))
def test_logout_of_one_by_another(context: Context) -> None:
    """MC: a connection closes another one; its command in progress ends, and the session is told so."""
    one = first(context, target(context))
    two = another(context, one, 1)
    two.send(two.command(scsi.write10(0, 8), blocks(8)))
    two.expect(wire.R2T)
    expect_equal(one.log_out(CLOSE_CONNECTION, 9), 1, "a CID that is not there")
    expect_equal(one.log_out(CLOSE_CONNECTION, 1), 0, "the logout")
    expect(two.connection.at_end(), "it is closed")
    one.run(scsi.test_unit_ready()).check(scsi.UNIT_ATTENTION, 0x47, 0x7F)
    one.run(scsi.test_unit_ready()).good()
    expect_equal(one.log_out(CLOSE_CONNECTION, 1), 1, "it is gone")


@case(needs=("sanctum",))
def test_logout_of_itself_and_of_all(context: Context) -> None:
    """A connection leaves, and the session goes on; the session is closed, and all go."""
    one = first(context, target(context))
    two, three = (another(context, one, cid) for cid in (1, 2))
    expect_equal(two.log_out(CLOSE_CONNECTION), 0, "its own logout")
    expect(two.connection.at_end(), "it is closed")
    three.run(scsi.test_unit_ready()).good()
    expect_equal(three.log_out(CLOSE_SESSION, 0), 0, "the session's logout")
    for link in (one, three):
        expect(link.connection.at_end(), "all are closed")
    expect_equal(_sessions(context, one), [], "sessions left")


@case(needs=("sanctum",))
def test_one_is_lost(context: Context) -> None:
    """A connection that breaks takes its own commands with it; the gap that it leaves is filled over another one."""
    one = first(context, target(context, level=1), level=1)
    two = another(context, one, 1)
    missing = two.command(scsi.test_unit_ready())
    waits = one.send(one.command(scsi.test_unit_ready()))
    two.connection.reset()
    one.send(missing)
    answers = [one.expect(wire.SCSI_RESPONSE).itt for _ in range(2)]
    expect_equal(answers, [missing.itt, waits.itt], "in the order of their numbers")


@case(needs=("sanctum",))
def test_connection_reinstatement(context: Context) -> None:
    """A login with the CID of a connection takes its place, also of the only one: the session stays."""
    for level in (0, 1):
        one = first(context, target(context, connections=1, level=level), level=level)
        one.send(one.command(scsi.write10(0, 8), blocks(8)))
        one.expect(wire.R2T)
        new = another(context, one, 0)
        expect(one.connection.at_end(), "the old one is closed")
        new.run(scsi.test_unit_ready()).check(scsi.UNIT_ATTENTION, 0x47, 0x7F)
        new.run(scsi.test_unit_ready()).good()
        expect_equal(len(_sessions(context, new)), 1, "sessions")


@case(needs=("sanctum",))
def test_session_reinstatement(context: Context) -> None:
    """A login without a TSIH ends the old session with all its connections."""
    served = target(context)
    one = first(context, served)
    two = another(context, one, 1)
    new = Link(context.server.host, context.server.port, one.options, type(one.numbers)())
    context.cleanup.callback(new.connection.close)
    for link in (one, two):
        expect(link.connection.at_end(), "both are closed")
    expect(new.numbers.tsih != one.numbers.tsih, "a session of its own")
    try:
        another(context, one, 1)
    except LoginFailed as failure:
        expect_equal(failure.status, 0x020A, "the old session is gone")
    else:
        raise AssertionError("a connection joined a session that had ended")


@case(needs=("sanctum",))
def test_rules_hold_for_each_connection(context: Context) -> None:
    """A connection must see what the session sees; when a rule goes, so do all."""
    served = target(context)
    one = first(context, served)
    two = another(context, one, 1)
    sanctum(context).cli.remove_rule(served.name, 1)
    for link in (one, two):
        expect(link.connection.at_end(), "it has no right to be there any more")
    try:
        another(context, one, 2)
    except (LoginFailed, Closed):
        return
    raise AssertionError("let in without a rule")
