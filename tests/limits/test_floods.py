"""One initiator that sends as fast as it can, and the others beside it."""

from __future__ import annotations

import contextlib
import multiprocessing
import struct
import time
from bisect import bisect
from collections.abc import Iterator
from itertools import accumulate
from threading import Thread

from harness import ports
from harness.runner import Context, case, expect
from initiator import pdu as wire
from initiator import scsi
from initiator.connection import Connection
from initiator.pdu import FINAL, NO_TAG
from initiator.session import ABORT_TASK, Rejected, Session
from limits.support import narrow
from wire.support import disk, log_in, options, raw_session, read, resident, sanctum

#: Milliseconds that a read may take beside a flood; without one it takes less than one.
_PATIENCE = 50.0
#: KiB that one who floods may cost: four times the answers that are kept for who does not read,
#: `crates/san/iscsi-target/src/limits.rs` at SEND_BACKLOG_BYTES_MAX.
_GROWTH = 4 * 8 * 1024
#: Targets, and LUNs of one more, that are asked for.
_MANY = 1000
#: The flag of a command that takes data.
_READ = 0x40


def _read_all(connection: Connection) -> None:
    while connection.socket.recv(1 << 20):
        pass


def _send_for_ever(connection: Connection, data: bytes, listens: bool) -> None:
    connection.socket.settimeout(None)
    if listens:
        Thread(target=_read_all, args=(connection,), daemon=True).start()
    while True:
        connection.socket.sendall(data)


@contextlib.contextmanager
def _flood(session: Session, pdu: wire.Pdu, listens: bool = True) -> Iterator[None]:
    """A process sends the same immediate request over and over; its answers are read, or not."""
    data = session.stamp(pdu).encode() * (1 + 65536 // (48 + len(pdu.data)))
    arguments = (session.connection, data, listens)
    process = multiprocessing.get_context("fork").Process(target=_send_for_ever, args=arguments, daemon=True)
    process.start()
    try:
        yield
    finally:
        process.kill()
        process.join()


def _wait_of(session: Session) -> float:
    """Milliseconds that reads take for half of the time at most, over two seconds.

    Not half of the reads: hundreds of quick ones before a flood has begun would hide one that takes a second.
    """
    times, end = [], time.monotonic() + 2
    while time.monotonic() < end:
        begin = time.monotonic()
        read(session, 0, 1)
        times.append(1000 * (time.monotonic() - begin))
    times.sort()
    return times[bisect(list(accumulate(times)), sum(times) / 2)]


@case(seconds=60, needs=("sanctum",))
def test_floods_leave_others_alone(context: Context) -> None:
    """Pings and functions without end, answers that nobody reads: on the same shard others are served as before."""
    context = narrow(context)
    target = disk(context, kind="ram")
    bystander = log_in(context, target)
    context.note(f"{_wait_of(bystander):.1f} ms without a flood")
    abort = wire.request(wire.TASK_MANAGEMENT, FINAL | ABORT_TASK, 1, immediate=True)
    for name, pdu, listens in (
        ("pings without an answer", wire.request(wire.NOP_OUT, FINAL, NO_TAG, immediate=True), True),
        ("pings", wire.request(wire.NOP_OUT, FINAL, 1, immediate=True), True),
        ("functions", abort, True),
        ("answers that nobody reads", wire.request(wire.NOP_OUT, FINAL, 1, data=bytes(4096), immediate=True), False),
    ):
        flooder, before = log_in(context, target), resident(context.server.pid())
        with _flood(flooder, pdu, listens):
            took = _wait_of(bystander)
            grown = resident(context.server.pid()) - before
        flooder.connection.close()
        context.note(f"{took:.1f} ms beside {name}")
        expect(took < _PATIENCE, f"a read took {took:.1f} ms beside {name}")
        expect(grown < _GROWTH, f"memory grew by {grown} KiB by {name}")


@case(seconds=120, needs=("sanctum",))
def test_floods_of_dear_questions(context: Context) -> None:
    """Short questions that make the target look at a thousand targets, LUNs or blocks, without end: others are served."""
    context = narrow(context)
    target, many, cli = disk(context, kind="ram"), ports.iqn("many"), sanctum(context).cli
    rule, text = '[[iscsi.target.access]]\naction = "allow"\n', cli.settings()["text"]
    for n in range(_MANY):
        text += f'\n[[iscsi.device]]\nname = "d{n}"\nkind = "ram"\nsize = 512\n'
        text += f'[[iscsi.target]]\nname = "{many}-{n}"\n{rule}'
    luns = "".join(f'[[iscsi.target.lun]]\nnumber = {n}\ndevice = "d{n}"\n' for n in range(_MANY))
    cli.run("settings", "apply", "-", stdin=f'{text}[[iscsi.target]]\nname = "{many}"\n{luns}{rule}', seconds=100)
    bystander = log_in(context, target)
    send_targets = wire.request(wire.TEXT, FINAL, 1, data=b"SendTargets=All\0", immediate=True).put(20, NO_TAG)
    report_luns = wire.request(wire.SCSI_COMMAND, FINAL | _READ, 1, immediate=True).put(20, 16)
    report_luns.bhs[32:44] = scsi.report_luns(16)
    verify = wire.request(wire.SCSI_COMMAND, FINAL, 1, 1, immediate=True)
    verify.bhs[32:42] = struct.pack(">BBIBHB", 0x2F, 0, 0, 0, 2048, 0)
    floods = (("SendTargets", None, send_targets), ("REPORT LUNS", many, report_luns), ("VERIFY", target.name, verify))
    for name, where, pdu in floods:
        kind = "Normal" if where else "Discovery"
        flooder = raw_session(context, options(where, session_type=kind, keys={"MaxRecvDataSegmentLength": "512"}))
        with _flood(flooder, pdu):
            took = _wait_of(bystander)
        flooder.connection.close()
        context.note(f"{took:.1f} ms beside {name}")
        expect(took < _PATIENCE, f"a read took {took:.1f} ms beside {name}")


@case(needs=("sanctum",))
def test_text_of_64_kib(context: Context) -> None:
    """Keys as many and as long as they may be are answered; one of 64 KiB is refused, and the session goes on."""
    session = log_in(context, disk(context))
    keys = [(f"X-{number:03}".ljust(63, "k"), "v" * 255) for number in range(128)]
    expect(session.text(keys) == [(key, "NotUnderstood") for key, _ in keys], "an answer to each")
    for key in (("X-" + "k" * 65536, "v"), ("X-key", "v" * 65536)):
        try:
            raise AssertionError(f"answered: {session.text([key])}")
        except Rejected:
            read(session, 0, 1)
