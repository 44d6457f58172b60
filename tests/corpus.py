#!/usr/bin/env python3
"""Writes the seed corpora under fuzz/corpus from what our own initiator would send.

Run it again after a harness changed its input; what fuzzing found is added by hand, under a name that says what it was.
"""

from __future__ import annotations

import base64
import re
import struct
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent))

from initiator import chap, scsi  # noqa: E402
from initiator import pdu as wire  # noqa: E402
from initiator import reservations as pr  # noqa: E402
from initiator.blocks import write_atomic16  # noqa: E402
from initiator.erasing import format_list, overwrite_list  # noqa: E402
from initiator.login import DEFAULTS  # noqa: E402
from initiator.pdu import FINAL, Pdu, encode_keys  # noqa: E402
from initiator.telling import log_select_reset, log_sense  # noqa: E402

ROOT = Path(__file__).resolve().parents[1]
CORPUS = ROOT / "fuzz" / "corpus"
_FIRST = [
    ("InitiatorName", "iqn.2026-11.test:seed"),
    ("TargetName", "iqn.2026-11.test:fuzz"),
    ("SessionType", "Normal"),
]
#: Fixed in the harness.
_CHALLENGE, _IDENTIFIER, _SECRET = b"\x5a" * 16, 7, b"secret-of-16-byt"


def save(target: str, name: str, data: bytes) -> None:
    """Writes one seed."""
    directory = CORPUS / target
    directory.mkdir(parents=True, exist_ok=True)
    (directory / name).write_bytes(data)


class Stream:
    """The bytes of one connection, sequence numbers kept."""

    def __init__(self, digests: bool = False) -> None:
        self.bytes = b""
        self.cmd_sn = 1
        self.itt = 0
        self.digests = digests

    def login(self, csg: int, nsg: int, transit: bool, keys: list[tuple[str, str]], more: bool = False) -> Stream:
        """A login request."""
        pdu = Pdu(data=encode_keys(keys))
        pdu.bhs[0] = 0x43
        pdu.bhs[1] = (0x80 | nsg if transit else 0) | (0x40 if more else 0) | csg << 2
        pdu.bhs[8:14] = b"\x80\0\0\0\0\1"
        pdu.put(24, self.cmd_sn)
        self.bytes += pdu.encode()
        return self

    def operational(self) -> Stream:
        """The negotiation that opens the full feature phase."""
        keys = dict(DEFAULTS)
        if self.digests:
            keys["HeaderDigest"] = keys["DataDigest"] = "CRC32C"
        return self.login(1, 3, True, list(keys.items()))

    def send(self, pdu: Pdu) -> Stream:
        """A PDU of the full feature phase."""
        pdu.put(24, self.cmd_sn)
        if not pdu.bhs[0] & wire.IMMEDIATE:
            self.cmd_sn += 1
        self.bytes += pdu.encode(self.digests, self.digests)
        return self

    def command(self, cdb: bytes, out: bytes = b"", expect_in: int = 0, immediate: bool = True) -> Stream:
        """A SCSI command, with its data immediate or in one Data-Out per R2T (whose tag is a guess)."""
        self.itt += 1
        flags = FINAL | (0x20 if out else 0) | (0x40 if expect_in else 0) | 1
        pdu = wire.request(wire.SCSI_COMMAND, flags, self.itt, 0, out if immediate else b"")
        pdu.put(20, len(out) or expect_in)
        pdu.bhs[32:48] = cdb[:16].ljust(16, b"\0")
        self.send(pdu)
        if out and not immediate:
            for tag in range(4):
                data = wire.request(wire.DATA_OUT, FINAL, self.itt, 0, out)
                data.put(20, tag)
                self.bytes += data.encode(self.digests, self.digests)
        return self

    def seed(self, choices: int = 0) -> bytes:
        """The harness's input."""
        return bytes((choices,)) + self.bytes


def pdus() -> None:
    """Byte streams of connections."""

    def opened(digests: bool = False) -> Stream:
        return Stream(digests).login(0, 1, True, [*_FIRST, ("AuthMethod", "None")]).operational()

    save("pdu", "login", opened().seed())
    save("pdu", "login-straight", Stream().login(1, 3, True, [*_FIRST, *DEFAULTS.items()]).seed())
    stream = Stream().login(0, 0, False, _FIRST[:1], more=True).login(0, 1, True, [*_FIRST[1:], ("AuthMethod", "None")])
    save("pdu", "login-in-pieces", stream.operational().seed(1))
    proof = chap.spell(chap.digest(5, _IDENTIFIER, _SECRET, _CHALLENGE))
    stream = Stream().login(0, 1, False, [*_FIRST, ("AuthMethod", "CHAP")]).login(0, 0, False, [("CHAP_A", "5")])
    stream.login(0, 1, True, [("CHAP_N", "joe"), ("CHAP_R", proof)]).operational().command(scsi.test_unit_ready())
    save("pdu", "login-chap", stream.seed(4))
    stream = opened().command(scsi.inquiry(), expect_in=255).command(scsi.read10(0, 8), expect_in=4096)
    stream.command(scsi.write10(0, 1), out=b"w" * 512).command(scsi.write10(0, 1), out=b"v" * 512, immediate=False)
    save("pdu", "commands", stream.seed(2))
    save(
        "pdu",
        "commands-digests",
        opened(True).command(scsi.write10(0, 1), out=b"d" * 512).command(scsi.read10(0, 1), expect_in=512).seed(3),
    )
    stream = opened()
    for function in range(1, 9):
        stream.itt += 1
        stream.send(wire.request(wire.TASK_MANAGEMENT, FINAL | function, stream.itt, 0, immediate=True))
    save("pdu", "task-management", stream.seed())
    stream = opened().send(wire.request(wire.NOP_OUT, FINAL, 9, data=b"ping", immediate=True))
    stream.send(wire.request(wire.TEXT, FINAL, 10, data=encode_keys([("SendTargets", "")])))
    stream.send(wire.request(wire.TEXT, 0x40, 11)).send(wire.request(wire.SNACK, FINAL | 1, 12))
    save("pdu", "text-nop-logout", stream.send(wire.request(wire.LOGOUT, FINAL, 13, immediate=True)).seed())
    discovery = [_FIRST[0], ("SessionType", "Discovery"), ("AuthMethod", "None")]
    stream = Stream().login(0, 1, True, discovery).login(1, 3, True, [("MaxRecvDataSegmentLength", "8192")])
    save(
        "pdu",
        "discovery",
        stream.send(wire.request(wire.TEXT, FINAL, 1, data=encode_keys([("SendTargets", "All")]))).seed(),
    )
    long = wire.request(wire.SCSI_COMMAND, FINAL | 1, 1, 0)
    long.ahs = b"\x00\x11\x01\x00" + bytes(16)
    save("pdu", "ahs", opened().send(long).seed())


def texts() -> None:
    """Text segments."""
    save("text", "login", encode_keys([*_FIRST, ("AuthMethod", "CHAP,None")]))
    save("text", "operational", encode_keys(list(DEFAULTS.items())))
    save("text", "no-equals", b"novalue\0")
    save("text", "no-end", b"SendTargets=All")
    save("text", "empty-value", b"SendTargets=\0")
    save("text", "vendor", b"X-org.example.key=a,b,c\0Y#1=2~3\0")
    save("text", "number", b"0x7fffffff")
    save("text", "name", b"eui.02004567A425678D")


def chaps() -> None:
    """CHAP values."""
    for number in (5, 6, 7, 8):
        proof = chap.digest(number, _IDENTIFIER, _SECRET, _CHALLENGE)
        save("chap", f"hex-{number}", chap.spell(proof).encode())
        save("chap", f"base64-{number}", chap.spell(proof, "base64").encode())
    save("chap", "odd-digits", b"0xabc")
    save("chap", "bad-base64", b"0b=A==")
    save("chap", "list", b"5,7,8,999,banana")
    save("chap", "identifier", b"255")


def record(cdb: bytes, out: bytes = b"", choices: int = 4) -> bytes:
    """One command of the cdb harness."""
    return bytes((choices,)) + cdb[:16].ljust(16, b"\0") + struct.pack(">H", len(out)) + out


def cdbs() -> None:
    """Sequences of commands."""
    ready = record(scsi.test_unit_ready()) * 2
    pages = b"".join(record(scsi.inquiry(255, page)) for page in (0, 0x80, 0x83, 0x86, 0xB0, 0xB1, 0xB2))
    save("cdb", "inquiry", b"\x02" + ready + record(scsi.inquiry()) + pages)
    modes = b"".join(record(scsi.mode_sense6(page)) for page in (1, 2, 8, 0xA, 0x1C, 0x3F))
    save(
        "cdb",
        "mode",
        b"\x02" + ready + modes + record(scsi.mode_select6(16), bytes((0, 0, 0, 0, 0x0A, 0x0A)) + bytes(10)),
    )
    io = record(scsi.write10(0, 2), b"w" * 1024) + record(scsi.read10(0, 2)) + record(scsi.write16(62, 2), b"x" * 1024)
    io += record(scsi.synchronize_cache10()) + record(scsi.compare_and_write(0, 1), b"w" * 512 + b"n" * 512)
    save("cdb", "reads-writes", b"\x02" + ready + io + record(scsi.read10(63, 2)))
    listing = scsi.unmap_list([(0, 8), (32, 16)])
    thin = record(scsi.unmap(len(listing)), listing) + record(scsi.write_same16(0, 64, unmap=True), bytes(512))
    thin += record(scsi.get_lba_status(0)) + record(scsi.write_same16(8, 8), b"s" * 512)
    save("cdb", "thin", b"\x02" + ready + thin)
    ids = pr.transport_id("iqn.2026-11.test:1", b"\x80\0\0\0\0\1")
    spec = pr.out_list(0, 5, flags=8) + struct.pack(">I", len(ids)) + ids
    move = struct.pack(">QQBBHI", 1, 2, 0, 0, 1, len(ids)) + ids
    steps = record(pr.out_cdb(6, 0, 24), pr.out_list(0, 1)) + record(pr.out_cdb(1, 5, 24), pr.out_list(1, 0))
    steps += record(pr.out_cdb(7, 0, len(move)), move) + record(pr.out_cdb(0, 0, len(spec)), spec)
    steps += record(pr.out_cdb(6, 0, 24), pr.out_list(0, 9), 5) + record(pr.out_cdb(5, 1, 24), pr.out_list(9, 2), 5)
    steps += b"".join(record(struct.pack(">BBBBBBBHB", 0x5E, action, 0, 0, 0, 0, 0, 255, 0)) for action in range(4))
    save("cdb", "reservations", b"\x02" + ready + record(scsi.test_unit_ready(), choices=5) * 2 + steps)
    media = record(scsi.start_stop(False, True)) + record(scsi.test_unit_ready()) + record(scsi.start_stop(True, True))
    save("cdb", "media", b"\x09" + ready + record(bytes((0x1E, 0, 0, 0, 1, 0))) + media)
    optical = b"".join(
        record(bytes((opcode,)).ljust(10, b"\xff")) for opcode in (0x43, 0x46, 0x4A, 0x51, 0x52, 0xAD, 0x23)
    )
    save("cdb", "optical", b"\x01" + ready + record(scsi.read10(0, 1)) + optical)
    atomic = record(write_atomic16(8, 8), b"a" * 4096) + record(bytes((0x8B,)) + bytes(12) + b"\2", b"o" * 1024)
    buffers = record(b"\x3b\2\0\0\0\7\0\0\4", b"kept") + record(b"\x3c\2\0\0\0\7\0\0\4")
    buffers += record(b"\x3b\x0a\0\0\0\0\0\0\4", b"echo") + record(b"\x3c\x0a\0\0\0\0\0\1") + record(b"\x1c\0\0\0\xff")
    logs = b"".join(record(log_sense(page)) for page in (0, 2, 3, 0x0C, 0x19, 0x2F)) + record(log_select_reset())
    save("cdb", "newer", b"\x02" + ready + atomic + buffers + logs)
    pattern = overwrite_list(b"pattern." * 64, 2, invert=True)
    erases = record(struct.pack(">BB5xHB", 0x48, 1, len(pattern), 0), pattern) + record(b"\x48\2") + record(b"\x48\x1f")
    erases += record(b"\x04\x10", format_list()) + record(scsi.request_sense()) + record(scsi.read10(0, 2))
    save("cdb", "erases", b"\x02" + ready + erases)
    tables = b"".join(record(scsi.report_supported_opcodes(option, 0x5F, 1, 512)) for option in range(4))
    save(
        "cdb",
        "tables",
        b"\x06" + ready + tables + record(scsi.report_luns()) + record(scsi.report_target_port_groups()),
    )


def sessions() -> None:
    """Steps of three initiators: who and what, two values. The numbers are those of `Player::step`."""
    log_in, log_out, lose, hold, supply, late, abort, abort_set, clear_set, reset = range(10)
    ping, ask, nonsense, elsewhere, ready, inquiry, sense, unknown, register, unregister = range(10, 20)
    reserve, release, clear, preempt, keys, take, leave, swap = range(20, 28)
    unmap, repeat, write, read = 32, 36, 40, 50
    a, b, c = 0, 0x40, 0x80
    in_turn = 2  # type 5: registrants write, all read

    def play(name: str, *steps: tuple[int, ...]) -> None:
        save("session", name, b"".join(bytes((*step, 0, 0))[:3] for step in steps))

    def come(*who: int) -> list[tuple[int, ...]]:
        # The second command is the first one that is not answered with an attention.
        return [step for one in who for step in ((one | log_in, 1), (one | ready,), (one | ready,))]

    play(
        "reads-writes", *come(a), (write, 3, 7), (read, 0, 3), (swap, 3, 5), (repeat, 60, 11), (read, 60, 3), (unmap, 3, 1),
        (read, 2, 3), (write, 66, 7), (read, 63, 1), (unknown,), (elsewhere, 9), (ping, 200), (ask,), (log_out,),
    )  # fmt: skip
    play(
        "reservations", *come(a, b, c), (register,), (b | register,), (reserve, in_turn), (write, 1, 4), (b | write, 1, 8),
        (c | write, 1, 4), (c | read, 1), (keys,), (b | preempt, in_turn, 1), (ready,), (write, 1, 4), (b | clear,),
        (c | take,), (write, 1, 4), (c | lose,), (write, 1, 4), (b | unregister,), (keys,),
    )  # fmt: skip
    play(
        "held-back", *come(a, b), (hold, 5, 7), (hold, 9, 11), (read, 5), (b | register,), (b | reserve, 0), (supply, 0),
        (b | release, 0), (supply, 0), (read, 9, 3), (hold, 5, 7), (abort, 0), (late, 0), (read, 5), (abort, 40),
    )  # fmt: skip
    play(
        "task-management", *come(a, b), (hold, 1, 7), (b | hold, 2, 7), (clear_set,), (b | ready,), (b | late, 0), (hold, 3, 7),
        (b | reset,), (ready,), (ready,), (b | sense,), (late, 0), (hold, 4, 4), (abort_set,), (inquiry,), (read, 0, 3),
    )  # fmt: skip
    play(
        "reinstated", *come(a, b), (hold, 1, 7), (take,), (b | read, 1), (log_in, 0), (b | read, 1), (sense,), (hold, 1, 7),
        (supply, 0), (nonsense, 3, 9), (lose,), *come(a), (read, 1),
    )  # fmt: skip
    play(
        "everything", *come(a, b, c), *((who | step, 7 * step & 0xFF, 5 * step & 0xFF) for step in range(3, 64) for who in (a, b, c)),
    )  # fmt: skip


def orders() -> None:
    """PERSISTENT RESERVE OUT as the reference model spells it: who, action, type, keys, flags, who else."""
    own = 8
    three = b"".join(bytes((who, 0, 0, 0, who + 1, own, 0)) for who in range(3))
    for kind in (1, 3, 5, 7, 8):
        reserved = three + bytes((0, 1, kind, 0, 0, own, 0))
        ends = bytes((1, 4, kind, 0, 1, own, 0, 2, 5, 5, 0, 2, own, 0, 0, 2, kind, 0, 0, own, 0, 2, 3, 0, 0, 0, own, 0))
        save("reservations", f"type-{kind}", reserved + ends)
    save(
        "reservations", "moved", three + bytes((0, 1, 5, 0, 0, own, 0, 0, 7, 0, 0, 3, own | 5, 3, 3, 2, 5, 3, 0, 0, 0))
    )
    save("reservations", "named", bytes((0, 0, 0, 0, 1, 3, 0x86, 1, 6, 0, 0, 2, 1, 0, 0, 0, 0, 1, 0, 2, 0)))


def copies() -> None:
    """Lists of third-party copies, each after its service action and length."""

    def item(action: int, data: bytes) -> bytes:
        return struct.pack(">BH", action, len(data)) + data

    name = bytes((0x01, 0x03, 0, 16)) + b"\x60" * 16
    target = (bytes((0xE4, 0, 0, 0)) + name).ljust(28, b"\0") + bytes((0, 0, 2, 0))
    segment = struct.pack(">BBHHHHHQQ", 2, 0, 24, 0, 0, 0, 4, 0, 32)
    short = struct.pack(">BBHIII", 1, 0, len(target), 0, len(segment), 0) + target + segment
    save("copy", "short-list", item(0, short))
    save("copy", "cut-off", item(0, short[:40]) + item(0, short[:-1]) + item(0, b""))
    # Its header looks like a descriptor; by its list identifier the harness asks for results.
    long = struct.pack(">BBH12xB3xI18xHHH", 1, 0, 32, 0xFF, 0x01000001, len(target), len(segment), 0)
    save("copy", "long-list", item(1, long + target + segment))
    extents = struct.pack(">QIIQII", 0, 8, 0, 32, 4, 0)
    populate = struct.pack(">HBBIIHH", 14 + len(extents), 0, 0, 0, 0, 0, len(extents)) + extents
    save("copy", "token", item(0x10, populate))
    head, tail = struct.pack(">HBB4xQ", 534 + len(extents), 0, 0, 0), struct.pack(">6xH", len(extents)) + extents
    zeros = struct.pack(">IHH", 0xFFFF0001, 0, 0x1F8).ljust(512, b"\x55")
    save("copy", "zeros", item(0x11, head + zeros + tail))
    # The harness makes tokens of sevens, so that one can be known here: for 12 blocks of its one disk.
    known = struct.pack(">IHH", 0x00800001, 0, 0x1F8) + b"\7" * 8 + target + struct.pack(">QQ", 0, 12 * 512)
    known = (known.ljust(96, b"\0") + struct.pack(">I", 512)).ljust(128, b"\0") + b"\7" * 24
    there = struct.pack(">6xHQII", 16, 40, 12, 0)
    use = struct.pack(">HBB4xQ", 534 + 16, 0, 0, 0) + known.ljust(512, b"\0") + there
    save("copy", "use-token", item(0x10, populate) + item(0x11, use) + item(0x11, head + known.ljust(512, b"x") + tail))


def besides() -> None:
    """Documents beside a device, without what frames them."""
    naa = '"naa":"' + "60" * 16 + '"'
    plain = '{"serial":"0123456789ABCDEF",' + naa
    nexus = '{"initiator":"iqn.2026-11.test:0","isid":[128,0,0,0,0,0],"port":1}'
    save("beside", "identity", (plain + "}").encode())
    save("beside", "contents", (plain + ',"contents":{"boot_id":"b","process":"p"}}').encode())
    save("beside", "writers", (plain + ',"writers":{"boot_id":"b","nexuses":["a","b"],"owed":["c"]}}').encode())
    seat = '{"nexus":' + nexus + ',"key":7}'
    held = (
        ',"reservations":{"generation":9,"registrations":['
        + seat
        + '],"reservation":{"type":"write-exclusive","holder":'
    )
    modes = ',"mode":{"write_protect":true,"descriptor_sense":true}}'
    save("beside", "reserved", (plain + held + nexus + "}}" + modes).encode())
    save("beside", "reserved-by-nobody", (plain + held + nexus.replace(":0", ":9") + "}}" + modes).encode())
    save("beside", "odd-field", (plain + ',"more":1}').encode())
    save("beside", "odd-nexus", (plain + ',"reservations":{"registrations":[' + nexus + "]}}").encode())


def registrars() -> None:
    """What an iSNS server answers to the registration that the harness has sent."""
    version, answer, server, last, first, period = 1, 0x8001, 0x4000, 0x0800, 0x0400, 6

    def pdu(payload: bytes, flags: int = first | last, number: int = 0, length: int | None = None) -> bytes:
        length = len(payload) if length is None else length
        return struct.pack(">HHHHHH", version, answer, length, server | flags, 1, number) + payload

    def attribute(tag: int, value: bytes, length: int | None = None) -> bytes:
        return struct.pack(">II", tag, len(value) if length is None else length) + value

    agreed = bytes(4) + attribute(1, b"san1\0\0\0\0") + attribute(period, (3600).to_bytes(4, "big"))
    save("isns", "registered", pdu(agreed))
    save("isns", "in-pieces", pdu(agreed[:13], first) + pdu(agreed[13:20], 0, 1) + pdu(agreed[20:], last, 2))
    save("isns", "formats", pdu(agreed + attribute(32, b"%s%n%x%n\0\0\0\0")))
    save("isns", "odd-refused", pdu((8).to_bytes(4, "big")))
    save("isns", "odd-length", pdu(agreed + attribute(32, b"x" * 8, 0xFFFF_FFF8)))
    save("isns", "odd-header", pdu(agreed, length=0xFFFF))


def journals() -> None:
    """Records of atomic writes: place in half sectors, sectors, which were written, old contents, damage."""

    def play(name: str, *records: tuple[int, ...]) -> None:
        save("journal", name, b"".join(struct.pack(">BBBBH", *record) for record in records))

    play("whole", (20, 9, 0xFF, 0xEE, 0))
    play("half", (0, 32, 0x55, 0xEE, 0))
    play("overlapping", (20, 9, 0xFF, 0x20, 0), (26, 40, 0xFF, 0xDD, 0), (26, 9, 0xFF, 0xCC, 0))
    play("outside", (196, 9, 0xFF, 0xEE, 0), (21, 2, 0xFF, 0xEE, 0), (254, 255, 0xFF, 0xEE, 0), (0, 0, 0xFF, 0xEE, 0))
    play(
        "damaged",
        *((20 * number, 9, 0xFF, 0xEE, damage) for number, damage in enumerate((1, 9, 13, 17, 25, 500, 5120, 9999))),
    )


def documents() -> None:
    """Settings documents."""
    head = 'version = 1\n\n[service]\nname = "san1"\n'
    portal = '\n[[iscsi.portal]]\nname = "storage"\naddress = "192.0.2.1"\n'
    device = '\n[[iscsi.device]]\nname = "disk1"\nkind = "image"\npath = "/srv/disk1.img"\nsize = 10737418240\n'
    target = (
        '\n[[iscsi.target]]\nname = "iqn.2026-11.example:disk1"\n[[iscsi.target.lun]]\nnumber = 0\ndevice = "disk1"\n'
    )
    rule = '[[iscsi.target.access]]\ninitiator = "iqn.*"\nnetwork = "10.0.0.0/8"\naction = "read-only"\n'
    save("settings", "smallest", b"version = 1\n")
    save("settings", "whole", (head + portal + device + target + rule).encode())
    save("settings", "unknown-key", (head + "banana = 1\n").encode())
    save("settings", "syntax", (head + "[[iscsi.target]\n").encode())
    save("settings", "wrong-type", (head + '\n[[iscsi.portal]]\nname = 1\naddress = "x"\nport = 99999\n').encode())
    ram = '\n[[iscsi.device]]\nname = "ram"\nkind = "ram"\nsize = 1048576\nblock_size = 4096\ncache = "write-back"\n'
    chaps = '\n[[iscsi.chap]]\nuser = "joe"\nsecret = "joe"\n\n[iscsi.discovery]\naccounts = ["joe"]\nalgorithms = ["sha3-256"]\n'
    save("settings", "ram-chap", (head + ram + chaps).encode())
    save("settings", "not-text", b"\xff\xfe\x00version = 1\n")


def initiators() -> None:
    """Steps of the initiator's harness: what happens (bits 0-2), on which path (3), after how long (4-7)."""
    read, write, flush, hear, lie, close, rescan, key = range(8)
    load = bytes((read, 0, write, 8, read, 16, flush, read, 200, rescan, 0, write, 24, flush))
    save("initiator", "load", b"\x00" + load)
    save("initiator", "digests", b"\x10" + load)
    save("initiator", "two-paths", b"\x14" + load + bytes((close, read, 3, close | 8, write, 9, 0x80 | flush)))
    save("initiator", "in-pieces", b"\x13" + load)
    lies = b"".join(
        bytes((lie, at, 0, kind, read, at, 0x60 | write, at)) for at in (0, 5, 48, 90) for kind in (1, 2, 3)
    )
    save("initiator", "lies", b"\x04" + lies)
    save("initiator", "lies-digests", b"\x1d" + lies)
    ping, flood = bytes((0x20, 0x80)) + bytes(14) + b"\xff" * 4 + bytes(28), bytes((0x32, 0x80)) + bytes(46)
    said = b"".join(bytes((hear, len(piece))) + piece for piece in (ping, ping[:20], ping[20:], flood))
    save("initiator", "heard", b"\x08" + said + load)
    save("initiator", "key", b"\x04" + bytes((read, 0, key, 7, write, 1, 0xA0 | read, 2)))
    save("initiator", "clocks", b"\x0c" + bytes((write, 0, 0xF0 | flush, close, 0xF0 | write, 0, 0xC0 | read, 1)))


def vectors() -> dict[str, str]:
    """The vectors of the branch cache's protocols, by the names that the crate's tests give them."""
    text = (ROOT / "crates/branch/peerdist/src/tests/vectors.rs").read_text()
    found = re.findall(r'const (\w+): &str =\s*"([^"]*)";', text)
    return {name: re.sub(r"\\\s+", "", digits) for name, digits in found}


def peerdists() -> None:
    """Messages of the branch cache, after a byte that says which parser reads them."""
    known = vectors()
    information, request, response, offer_v1, offer_v2, headers, hashes, key = range(8)
    for kind, names in (
        (information, "WINDOWS_V1 WINDOWS_V2 SMALL_V1 THREE_V2 RANGE_V2 FORTY_V1"),
        (request, "NEGO_REQ GETBLKLIST GETBLKS GETSEGLIST"),
        (response, "NEGO_RESP BLKLIST BLKLIST_EMPTY BLK_128 BLK_192 BLK_256 BLK_ABSENT SEGLIST"),
        (offer_v1, "INITIAL_OFFER SEGMENT_INFO"),
        (offer_v2, "BATCHED_OFFER"),
        (key, "EXPORTED_KEY"),
    ):
        for name in names.split():
            seed = bytes((kind,)) + bytes.fromhex(known[name])
            save("peerdist", name.lower().replace("_", "-"), seed)
    both = "MinContentInformation=1.0, MaxContentInformation=2.0"
    for name, lines in (
        ("headers", ("gzip, deflate, peerdist;q=0.5", "Version=1.1", both)),
        ("headers-again", ("identity", "Version=1.1", both + ", HashRequest=true")),
        ("headers-missing", ("identity", "Version=1.1, MissingDataRequest=true", both)),
        ("odd-headers", ("peerdist", "Version=999.999, ContentLength=1", both)),
    ):
        save("peerdist", name, bytes((headers,)) + "\n".join(lines).encode())
    name = "disk.img".encode("utf-16-le")
    content = bytes.fromhex(known["SMALL_V1"])
    for version, data in ((1, content), (2, b"")):
        head = struct.pack("<IIQQIIHH", 1, version, 0, 128_000, len(data), 36 + len(name), 0, len(name))
        asked = bytes.fromhex(known[f"SMB_V{version}"])
        save("peerdist", f"hashes-{version}", bytes((hashes,)) + asked + head + name + data)


def datagrams() -> None:
    """Datagrams of discovery."""
    known = vectors()
    names = {
        "soap": "http://www.w3.org/2003/05/soap-envelope",
        "wsa": "http://schemas.xmlsoap.org/ws/2004/08/addressing",
        "wsd": "http://schemas.xmlsoap.org/ws/2005/04/discovery",
        "PeerDist": "http://schemas.microsoft.com/p2p/2007/09/PeerDistributionDiscovery",
    }
    spaces = " ".join(f'xmlns:{prefix}="{space}"' for prefix, space in names.items())

    def envelope(header: str, body: str) -> bytes:
        text = (
            f"<soap:Envelope {spaces}><soap:Header>{header}</soap:Header><soap:Body>{body}</soap:Body></soap:Envelope>"
        )
        return ('<?xml version="1.0" encoding="utf-8"?>' + text).encode()

    def probe(kind: str, scopes: str) -> bytes:
        body = f"<wsd:Probe><wsd:Types>PeerDist:{kind}</wsd:Types><wsd:Scopes>{scopes}</wsd:Scopes></wsd:Probe>"
        return envelope("<wsa:MessageID>urn:uuid:1</wsa:MessageID>", body)

    def match(kind: str, scopes: str, data: str) -> bytes:
        body = f"<wsd:Types>PeerDist:{kind}</wsd:Types><wsd:Scopes>{scopes}</wsd:Scopes>"
        body += f"<wsd:XAddrs>192.0.2.7:80 [2001:db8::7]:80</wsd:XAddrs><PeerDist:PeerDistData>{data}</PeerDist:PeerDistData>"
        body = f"<wsd:ProbeMatches><wsd:ProbeMatch>{body}</wsd:ProbeMatch></wsd:ProbeMatches>"
        return envelope("<wsa:RelatesTo>urn:uuid:1</wsa:RelatesTo>", body)

    one, two = known["FORTY_ID"].upper(), known["SMALL_V1_ID"].upper()
    save("discovery", "probe-1", probe("PeerDistData", f"{one} {two}"))
    save("discovery", "probe-2", probe("PeerDistDataV2", known["THREE_SCOPE"]))
    count = "<PeerDist:BlockCount>0000002A00000001</PeerDist:BlockCount>"
    save("discovery", "match-1", match("PeerDistData", f"{one} {two}", count))
    ages = f"<PeerDist:SegmentAges>{known['PUBLISHED_AGES']}</PeerDist:SegmentAges>"
    save("discovery", "match-2", match("PeerDistDataV2", base64.b64encode(b"\xc8").decode(), ages))
    save("discovery", "odd-type", probe("Printer", one))
    bomb = b"?><!DOCTYPE x [<!ENTITY a 'aa'><!ENTITY b '&a;&a;'>]>"
    save("discovery", "odd-document-type", probe("PeerDistData", "&b;").replace(b"?>", bomb))


if __name__ == "__main__":
    for make in (
        pdus, texts, chaps, cdbs, sessions, orders, copies, besides, registrars, journals, documents, initiators, peerdists,
        datagrams,
    ):  # fmt: skip
        make()
