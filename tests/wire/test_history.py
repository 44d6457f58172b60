"""What is left of the security history of iSCSI targets, beside `test_security.py`: `docs/reference/conformance.md` has the table."""

from __future__ import annotations

import threading
import time
from concurrent.futures import ThreadPoolExecutor

from harness import ports, wait
from harness.model import MIB, Device, Lun, Target
from harness.runner import Context, case, expect, expect_equal
from initiator import pdu as wire
from initiator import scsi
from initiator.connection import Closed, Connection, Silent
from initiator.login import OPERATIONAL, SECURITY, LoginFailed, Options
from initiator.pdu import FINAL, Pdu, encode_keys
from initiator.session import Rejected, Session
from wire.support import LUN, alive, calm, disk, log_in, options, pattern, raw_login, read, resident, sanctum, write

#: How an initiator's end of a connection may end.
_ENDS = (LoginFailed, Closed, Silent, Rejected)


@case(needs=("sanctum",))
def test_ram_disks_show_nothing_of_others(context: Context) -> None:
    """CVE-2014-4027: a new RAM disk is all zeros, whatever its memory held, and a read brings what its CDB names, no more."""
    size = 8 * MIB
    for _ in range(3):
        device = Device(ports.unique("ram"), size, kind="ram")
        with context.server.serving(Target(ports.iqn("ram"), (Lun(LUN, device),))) as target:
            session = log_in(context, target)
            for lba in range(0, size // 512, MIB // 512):
                expect(read(session, lba, MIB // 512) == bytes(MIB), f"something was there at block {lba}")
            block = pattern(512)
            write(session, 3, block).good()
            more = session.run(scsi.read10(3, 1), expect_in=64 * 1024).good()
            expect_equal((more.data, more.residual), (block, 64 * 1024 - 512), "a read with room for more")
            write(session, 0, pattern(MIB)).good()
            session.connection.close()


@case(seconds=60, needs=("hardened", "digests"))
def test_text_under_digests(context: Context) -> None:
    """Text requests of each length around a word are read whole and not beyond; damaged ones are not, nor freed twice (LIO)."""
    target = disk(context)
    keys = {"HeaderDigest": "CRC32C", "DataDigest": "CRC32C"}
    session = log_in(context, target, keys=keys)
    for length in (*range(1, 9), *range(50, 56)):
        asked = "X-test." + "k" * length
        expect_equal(session.text([(asked, "v")]), [(asked, "NotUnderstood")], f"a key of {len(asked)} bytes")
    for length in range(1, 9):
        session = log_in(context, target, keys=keys)
        for _ in range(4):
            request = wire.request(wire.TEXT, FINAL, session.tag(), data=b"X-a=" + b"v" * length, immediate=True)
            damaged = bytearray(session.stamp(request).encode(True, True))
            damaged[-5] ^= 1  # the last byte of text or padding, before its digest
            try:
                session.connection.send_raw(bytes(damaged))
                answer = session.connection.receive(5)
            except Closed:
                break
            expect_equal(answer.opcode, wire.REJECT, "the answer to damaged text")
            session.note_numbers(answer)
    alive(context, target)


@case(seconds=90, needs=("hardened",))
def test_logouts_race_with_logins(context: Context) -> None:
    """CVE-2026-23216: sessions end by logout, reset and their successor at the same moment, with writes under way."""
    target = disk(context)
    before = resident(context.server.pid())
    initiator = ports.iqn("racer")

    def race(runner: int) -> int:
        done = 0
        for turn in range(40):
            # Two names of a port for four: each login is also the reinstatement of another one's session.
            wanted = Options(initiator, target.name, isid=b"\x80\0\0\0\0" + bytes((turn % 2,)))
            try:
                session = Session(context.server.host, context.server.port, wanted, 20.0)
            except _ENDS:
                continue
            try:
                session.start(scsi.write10(8 * runner, 8), out=bytes(4096))
                if (turn + runner) % 3 == 0:
                    session.connection.reset()
                elif (turn + runner) % 3 == 1:
                    session.logout()
                done += 1
            except _ENDS:
                pass
            finally:
                session.connection.close()
        return done

    with ThreadPoolExecutor(4) as pool:
        ended = sum(pool.map(race, range(4)))
    expect(ended > 20, f"{ended} sessions came to their own end")
    if context.server.kind == "sanctum":
        cli = sanctum(context).cli
        wait.until("all gone", lambda: not [s for s in cli.sessions() if s["initiator"] == initiator], 20)
    grown = resident(context.server.pid()) - before
    expect(grown < 32 * 1024, f"memory grew by {grown} KiB")
    alive(context, target)


@case(seconds=60, needs=("hardened",))
def test_flood_before_login(context: Context) -> None:
    """CVE-2014-0255, -0256: who is not logged in sends all it can; others are answered, and memory stays flat."""
    target = disk(context)
    session = log_in(context, target)
    before = resident(context.server.pid())
    login = raw_login(context, options(target.name))
    first = login.request(SECURITY, 0, False, encode_keys(login.first_keys()), more=True).encode()
    ping = Pdu()
    ping.bhs[0:2] = bytes((0x40, FINAL))
    floods = (first * 200, login.request(OPERATIONAL, 0, False, b"").encode() * 2000, ping.encode() * 2000)
    enough = threading.Event()

    def flood(bytes_: bytes) -> int:
        sent = 0
        while not enough.is_set():
            try:
                connection = Connection(context.server.host, context.server.port, 2.0)
            except OSError:
                continue
            try:
                while not enough.is_set():
                    connection.send_raw(bytes_)
                    sent += len(bytes_)
            except (Closed, Silent):
                pass
            finally:
                connection.close()
        return sent

    with ThreadPoolExecutor(len(floods)) as pool:
        running = [pool.submit(flood, each) for each in floods]
        slowest = 0.0
        try:
            for lba in range(300):
                begin = time.monotonic()
                read(session, lba, 8)
                slowest = max(slowest, time.monotonic() - begin)
        finally:
            enough.set()
        sent = sum(each.result() for each in running)
    grown = resident(context.server.pid()) - before
    expect(slowest < 1, f"a read took {slowest:.2f} s beside the flood")
    expect(grown < 32 * 1024, f"memory grew by {grown} KiB")
    calm(session)
    alive(context, target)
    context.note(f"{sent // MIB} MiB of it, reads within {1000 * slowest:.0f} ms")
