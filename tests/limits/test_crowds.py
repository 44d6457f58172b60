"""As many connections as there may be, and then more."""

from __future__ import annotations

import socket

from harness import wait
from harness.runner import Context, case, expect, expect_equal
from initiator import scsi
from initiator.connection import Closed, Connection
from initiator.session import Session
from limits.support import have_files, narrow
from wire.support import alive, connect, disk, log_in, options, raw_session, read, resident, sanctum

#: `crates/san/iscsi-target/src/limits.rs` at CONNECTIONS_PER_SHARD_MAX and LOGINS_PER_SHARD_MAX.
_CONNECTIONS, _LOGINS = 4096, 512
#: Logins that are begun and not gone on with, and the addresses that they come from.
_HALF_OPEN, _ADDRESSES = 10_000, 200


def _all_serve(sessions: list[Session]) -> None:
    """Each has a command under way at the same time, and each is answered."""
    commands = [session.start(scsi.inquiry(36), expect_in=36) for session in sessions]
    for session, command in zip(sessions, commands, strict=True):
        session.wait(command).good()


@case(seconds=120, needs=("sanctum",))
def test_thousands_of_sessions(context: Context) -> None:
    """4,096 on one shard, though the service may have 1,024 files at first; one more is closed, others go on."""
    have_files(_CONNECTIONS + 1000)
    context = narrow(context)
    target, before = disk(context), resident(context.server.pid())
    sessions: list[Session] = []
    while len(sessions) < _CONNECTIONS:
        sessions += [raw_session(context, options(target.name)) for _ in range(_CONNECTIONS // 4)]
        # Those that have waited meanwhile answer the target's pings.
        _all_serve(sessions)
    expect(connect(context).at_end(), "one more is closed")
    context.note(f"{(resident(context.server.pid()) - before) / _CONNECTIONS:.0f} KiB for each session")
    sessions.pop().logout()
    wait.until("room for another one", lambda: not connect(context).at_end(0.1))
    _all_serve(sessions)


@case(seconds=60, needs=("sanctum",))
def test_few_files(context: Context) -> None:
    """Where the system allows 1,024 files, a quarter is kept for the service itself; who is turned away is told why."""
    files = 1024
    have_files(2 * files)
    context = narrow(context, (files, files))
    target = disk(context)
    sessions: list[Session] = []
    try:
        while len(sessions) < files:
            sessions.append(raw_session(context, options(target.name)))
    except Closed:
        pass
    expect_equal(len(sessions), files - files // 4, "sessions")
    _all_serve(sessions)

    def told() -> bool:
        events = sanctum(context).cli.events()
        return any(event["code"] == "connections-refused" and "RLIMIT_NOFILE" in str(event) for event in events)

    wait.until("the event", told)


def _is_open(connection: Connection) -> bool:
    try:
        return connection.socket.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT) != b""
    except BlockingIOError:
        return True
    except OSError:
        return False


@case(seconds=90, needs=("sanctum",))
def test_thousands_of_half_open_logins(context: Context) -> None:
    """10,000 from 200 addresses: all but 512 are closed at once, memory stays flat, and who is there does not notice."""
    have_files(_HALF_OPEN + 1000)
    context = narrow(context)
    target = disk(context)
    session = log_in(context, target)
    before, idle = resident(context.server.pid()), []
    for number in range(_HALF_OPEN):
        source = f"127.7.7.{1 + number % _ADDRESSES}"
        idle.append(Connection(context.server.host, context.server.port, source=source))
        context.cleanup.callback(idle[-1].close)
    read(session, 0, 8)
    wait.until("the end of most of them", lambda: sum(map(_is_open, idle)) <= _LOGINS)
    grown = resident(context.server.pid()) - before
    expect(grown < 32 * 1024, f"memory grew by {grown} KiB")
    for connection in idle:
        connection.close()
    wait.until("room for a login", lambda: not connect(context).at_end(0.1))
    alive(context, target)
