"""NBD with qemu-nbd, qemu-img, qemu-io and libnbd's programs, and what these never send."""

from __future__ import annotations

import contextlib
import json
import os
import stat
import struct
import subprocess
from pathlib import Path

from export.nbd_client import (
    BLOCK_STATUS,
    DISC,
    FAST_ZERO,
    FLUSH,
    FUA,
    NO_HOLE,
    READ,
    REQ_ONE,
    TRIM,
    WRITE,
    WRITE_ZEROES,
    Client,
)
from export.support import MIB, Nbd, needs, run
from harness import programs, wait
from harness.runner import Context, case, expect, expect_equal

EPERM, EIO, EINVAL, ENOSPC, ENOTSUP, ESHUTDOWN = 1, 5, 22, 28, 95, 108


def connect(context: Context, nbd: Nbd, **words: bool) -> Client:
    """A raw client in the transmission phase, closed at the end."""
    client = Client(nbd.socket)
    context.cleanup.callback(client.close)
    client.go(**words)
    return client


def _image(path: Path, size: int) -> None:
    with path.open("wb") as image:
        image.write(os.urandom(MIB))
        image.seek(size // 2)
        image.write(os.urandom(300_032))
        image.truncate(size)


@case(seconds=30)
def test_listed_and_described(context: Context) -> None:
    """`qemu-nbd --list` and `nbdinfo` see the export as it is; socket and directory are private."""
    needs("qemu-nbd", "nbdinfo")
    nbd = Nbd(context)
    seen = run("qemu-nbd", "--list", "-k", nbd.socket)
    expect("'disk'" in seen and str(64 * MIB) in seen, seen)
    for word in ("flush", "fua", "trim", "zeroes", "df", "multi", "fast-zero", "base:allocation"):
        expect(word in seen, f"{word} in {seen}")
    told = json.loads(run("nbdinfo", "--json", nbd.url))
    export = told["exports"][0]
    expect_equal(export["export-size"], 64 * MIB, "size")
    expect_equal(told["structured"], True, "structured replies")
    expect_equal((export["block_size_minimum"], export["is_read_only"], export["can_multi_conn"]), (512, False, True))
    expect_equal(stat.S_IMODE(nbd.socket.stat().st_mode), 0o600, "mode of the socket")
    expect_equal(stat.S_IMODE(nbd.socket.parent.stat().st_mode), 0o700, "mode of its directory")


@case(seconds=60)
def test_qemu_img_converts_and_compares(context: Context) -> None:
    """An image there and back is the same, and its holes stay holes."""
    nbd = Nbd(context)
    source = context.directory / "source"
    _image(source, 64 * MIB)
    expect("raw" in run("qemu-img", "info", nbd.url), "info")
    run("qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", source, nbd.url)
    expect("identical" in run("qemu-img", "compare", "-f", "raw", "-F", "raw", source, nbd.url), "compared")
    expect(nbd.file.stat().st_blocks * 512 < 8 * MIB, "holes stay holes")
    extents = json.loads(run("qemu-img", "map", "--output=json", "-f", "raw", nbd.url))
    expect(any(extent["data"] for extent in extents), f"data: {extents}")
    expect(any(extent["zero"] for extent in extents), f"holes: {extents}")


@case(seconds=30)
def test_qemu_io_reads_and_writes(context: Context) -> None:
    """Patterns, zeroes, discards and forced unit access; unaligned ones QEMU rounds by the block size it is told."""
    for block in ("512", "4096"):
        place = context.directory / block
        place.mkdir(exist_ok=True)
        nbd = Nbd(Context(context.server, place, context.cleanup), "--block", block)
        nbd.io(
            "write -P 0x5a 0 1M", "write -z 256k 128k", "write -z -u 384k 64k", "discard 512k 128k", "flush",
            "write -f -P 0x77 2M 64k", "write -P 9 4194305 70001", "read -P 9 4194305 70001",
            "read -P 0x5a 0 256k", "read -P 0 256k 192k", "read -P 0x5a 640k 384k", "read -P 0x77 2M 64k",
            "read -P 0 4194304 1", "discard 641k 15k", "read -P 0x5a 640k 1k", "read -P 0 644k 12k",
        )  # fmt: skip


@case(seconds=60)
def test_nbdcopy_over_several_connections(context: Context) -> None:
    """nbdcopy uses four connections both ways; nbdinfo --map shows what is there."""
    needs("nbdcopy", "nbdinfo")
    nbd = Nbd(context)
    source, back = context.directory / "source", context.directory / "back"
    _image(source, 64 * MIB)
    run("nbdcopy", "--connections=4", "--flush", source, nbd.url)
    run("nbdcopy", "--connections=4", nbd.url, back)
    expect(source.read_bytes() == back.read_bytes(), "the same there and back")
    extents = json.loads(run("nbdinfo", "--map", "--json", nbd.url))
    expect_equal(sum(extent["length"] for extent in extents), 64 * MIB, "all of it is mapped")
    kinds = {extent["type"] for extent in extents}
    expect_equal(kinds, {0, 3}, "data, and holes that read as zeroes")


@case(seconds=30)
def test_errors_keep_the_stream_in_step(context: Context) -> None:
    """What cannot be done is answered with its own error, and the next request is understood."""
    nbd = Nbd(context, size=MIB)
    client = connect(context, nbd)
    block = os.urandom(512)
    requests = [
        (READ, MIB, 512, b"", 0, EINVAL),
        (READ, 1, 512, b"", 0, EINVAL),
        (READ, 0, 0, b"", 0, EINVAL),
        (READ, 0, 33 * MIB, b"", 0, EINVAL),
        (READ, (1 << 64) - 512, 1024, b"", 0, EINVAL),
        (READ, 0, 512, b"", 0x8000, EINVAL),
        (WRITE, MIB, 512, block, 0, ENOSPC),
        (WRITE, 7, 512, block, 0, EINVAL),
        (WRITE, 0, 100, block[:100], 0, EINVAL),
        (WRITE, 0, 33 * MIB, bytes(33 * MIB), 0, EINVAL),
        (WRITE, 0, 512, block, NO_HOLE, EINVAL),
        (TRIM, MIB - 512, 1024, b"", 0, ENOSPC),
        (WRITE_ZEROES, 0, 512, b"", FAST_ZERO, ENOTSUP),
        (BLOCK_STATUS, 0, 512, b"", 0, EINVAL),
        (77, 0, 512, b"", 0, EINVAL),
    ]
    for command, offset, length, data, flags, error in requests:
        expect_equal(client.ask(command, offset, length, data, flags), error, f"command {command} at {offset}+{length}")
        expect_equal(client.ask(WRITE, 0, 512, block, FUA), 0, "the next request")
    client.send(READ, 0, 512)
    expect_equal(client.simple(512)[2], block, "what was written")
    expect_equal(client.ask(FLUSH), 0, "flush")
    client.send(DISC)
    expect(client.closed(), "closed after DISC")


@case(seconds=30)
def test_faults_are_told_as_what_they_are(context: Context) -> None:
    """Failures of the disk and a read-only disk have their own numbers, with a text where replies are structured."""
    nbd = Nbd(context, size=MIB)
    client = connect(context, nbd, structured=True, status=True)
    for how, error in (("medium", EIO), ("nospace", ENOSPC), ("unreachable", EIO)):
        nbd.demo.command(f"fail all {how}")
        expect_equal(client.ask(WRITE, 0, 512, bytes(512)), error, how)
        client.send(READ, 0, 512)
        kind, flags, payload = client.chunk()
        expect_equal((kind, flags, struct.unpack(">I", payload[:4])[0]), (0x8001, 1, error), "read")
        expect(len(payload) > 6, "a text for people")
    nbd.demo.command("heal")
    expect_equal(client.ask(WRITE, 0, 512, bytes(512)), 0, "healed")
    client.send(BLOCK_STATUS, 0, MIB, flags=REQ_ONE)
    kind, _flags, payload = client.chunk()
    expect_equal((kind, len(payload)), (5, 12), "one extent")
    place = context.directory / "ro"
    place.mkdir(exist_ok=True)
    frozen = Nbd(Context(context.server, place, context.cleanup), "--read-only", "--thick", size=MIB)
    client = connect(context, frozen)
    expect(client.flags & 2, "told to be read-only")
    for command in (WRITE, TRIM, WRITE_ZEROES):
        data = bytes(512) if command == WRITE else b""
        expect_equal(client.ask(command, 0, 512, data), EPERM, f"command {command}")
    expect_equal(client.ask(READ, 0, 512), 0, "a read")


@case(seconds=30)
def test_handshakes_that_are_no_good(context: Context) -> None:
    """Options that are malformed, unknown, too long or too many; names that are not there."""
    nbd = Nbd(context, size=MIB)
    client = Client(nbd.socket)
    context.cleanup.callback(client.close)
    client.greet()
    unsup, invalid, unknown, too_big = (1 << 31 | number for number in (1, 3, 6, 9))
    expect_equal(client.option(999, b"x")[-1][0], unsup, "unknown option")
    expect_equal(client.option(5)[-1][0], unsup, "TLS")
    expect_equal(client.option(3, b"x")[-1][0], invalid, "LIST with data")
    expect_equal(client.option(7, b"\xff" * 6)[-1][0], invalid, "GO with a wild length")
    expect_equal(client.option(7, struct.pack(">I4sH", 4, b"none", 0))[-1][0], unknown, "an unknown export")
    expect_equal(client.option(10, struct.pack(">II", 0, 0))[-1][0], invalid, "contexts before structured replies")
    expect_equal(client.option(7, bytes(100_000))[-1][0], too_big, "an option too long")
    expect_equal(client.option(8)[-1][0], 1, "structured replies")
    wild = struct.pack(">II", 0, 0xFFFFFFFF)
    expect_equal(client.option(9, wild)[-1][0], invalid, "queries that are not there")
    expect_equal(client.option(9, struct.pack(">II", 0, 0)), [(4, bytes(4) + b"base:allocation"), (1, b"")], "all")
    expect_equal(client.option(2)[-1][0], 1, "ABORT")
    expect(client.closed(), "closed after ABORT")
    for first in (
        struct.pack(">I", 0x80000001),
        struct.pack(">I", 3) + b"NOTANOPTION.....",
        b"\0\0\0\3IHAVEOPT\0\0\0\7\xff\xff\xff\xff",
    ):
        wrong = Client(nbd.socket)
        context.cleanup.callback(wrong.close)
        wrong.take(18)
        wrong.socket.sendall(first)
        expect(wrong.closed(), f"closed after {first!r}")
    many = Client(nbd.socket)
    context.cleanup.callback(many.close)
    many.greet()
    with contextlib.suppress(EOFError, ConnectionError):
        for _ in range(300):
            many.option(3)
        raise AssertionError("options without end")
    old = Client(nbd.socket)
    context.cleanup.callback(old.close)
    old.greet(flags=1)
    old.socket.sendall(b"IHAVEOPT" + struct.pack(">II", 1, 4) + b"disk")
    size, _flags = struct.unpack(">QH", old.take(10))
    expect_equal((size, old.take(124)), (MIB, bytes(124)), "EXPORT_NAME with its zeroes")
    expect_equal(old.ask(READ, 0, 512), 0, "and on")


@case(seconds=60)
def test_a_client_cannot_take_more_than_its_share(context: Context) -> None:
    """Requests without end against a disk that stands still: memory stays bounded, others are served on."""
    nbd = Nbd(context, "--connections", "3")
    nbd.demo.command("hold")
    clients = [connect(context, nbd) for _ in range(2)]
    for client in clients:
        client.socket.settimeout(0.5)
        sent = 0
        with contextlib.suppress(TimeoutError):
            for cookie in range(1000):
                client.send(WRITE, 0, MIB, bytes(MIB), cookie=cookie)
                sent += 1
        expect(sent < 80, f"{sent} MiB taken from one client")
    resident = Path(f"/proc/{nbd.demo.process.pid}/statm").read_text().split()[1]
    context.note(f"{int(resident) * 4096 // MIB} MiB resident")
    expect(int(resident) * 4096 < 400 * MIB, "memory stays bounded")
    third = connect(context, nbd)
    refused = Client(nbd.socket)
    context.cleanup.callback(refused.close)
    expect(refused.closed(), "a fourth connection is closed")
    for client in clients:
        client.close()
    nbd.demo.command("release")
    third.socket.settimeout(20)
    expect_equal(third.ask(WRITE, 0, 512, b"z" * 512), 0, "a write of the third")
    wait.until("the others have left", lambda: nbd.demo.statistics()["connections"] == 1)


@case(seconds=30)
def test_an_old_write_never_lands_after_a_newer_one(context: Context) -> None:
    """A client goes with a write on its way; its next connection's writes wait until that has ended."""
    nbd = Nbd(context, size=MIB)
    for round_ in range(10):
        first = connect(context, nbd)
        nbd.demo.command("hold")
        before = nbd.demo.statistics()["counts"][1]
        # The second write stays in the socket: half of its data never comes.
        first.send(WRITE, 0, 4096, b"a" * 4096)
        wait.until("the old write is at the disk", lambda b=before: nbd.demo.statistics()["counts"][1] == b + 1)
        first.send(WRITE, 0, 4096, b"A" * 4096)
        first.close()
        second = connect(context, nbd)
        second.send(WRITE, 0, 4096, b"b" * 4096)
        second.socket.settimeout(0.05)
        with contextlib.suppress(TimeoutError):
            second.simple()
            raise AssertionError("answered while the old write is on its way")
        second.socket.settimeout(10)
        nbd.demo.command("release")
        expect_equal(second.simple()[0], 0, "the newer write")
        second.send(READ, 0, 4096)
        expect_equal(second.simple(4096)[2], b"b" * 4096, f"what the disk holds (round {round_})")
        second.close()


@case(seconds=30)
def test_killed_and_back_on_the_same_socket(context: Context) -> None:
    """kill -9 leaves a dead socket, which the next server replaces; a second server is refused; nothing is lost."""
    nbd = Nbd(context)
    nbd.io("write -f -P 0x11 0 1M")
    second = subprocess.run(
        [str(programs.example("export-demo", "export")), *map(str, nbd.words)],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=10,
    )
    expect(second.returncode != 0 and "another server" in second.stderr, second.stderr)
    nbd.demo.kill()
    expect(nbd.socket.exists(), "a dead socket stays")
    nbd.demo = nbd.start()
    nbd.io("read -P 0x11 0 1M")
    nbd.demo.end()
    expect(not nbd.socket.exists(), "an orderly end removes it")


@case(seconds=60)
def test_qemu_comes_back_by_itself(context: Context) -> None:
    """QEMU with reconnect-delay sees a pause when the server is killed under it, and no error."""
    nbd = Nbd(context)
    options = f"driver=nbd,server.type=unix,server.path={nbd.socket},export=disk,reconnect-delay=20"
    qemu = subprocess.Popen(
        ["qemu-io", "--image-opts", options], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    )  # fmt: skip
    context.cleanup.callback(qemu.kill)
    assert qemu.stdin is not None and qemu.stdout is not None
    qemu.stdin.write("write -P 0x21 0 1M\n")
    qemu.stdin.flush()
    wait.until("the first write", lambda: nbd.demo.statistics()["counts"][1] >= 4)
    nbd.demo.kill()
    qemu.stdin.write("write -P 0x22 0 1M\nread -P 0x22 0 1M\nflush\nquit\n")
    qemu.stdin.flush()
    nbd.demo = nbd.start()
    seen = qemu.communicate(timeout=30)[0]
    expect(qemu.returncode == 0 and "failed" not in seen.lower() and "error" not in seen.lower(), seen)
    nbd.io("read -P 0x22 0 1M")


@case(seconds=30)
def test_shutdown_finishes_what_is_in_flight(context: Context) -> None:
    """What was begun is answered, what comes later is refused with ESHUTDOWN, and the server ends."""
    nbd = Nbd(context, size=MIB)
    client = connect(context, nbd)
    nbd.demo.command("delay 1500")
    client.send(WRITE, 0, 512, b"x" * 512, cookie=1)
    wait.until("the write is at the disk", lambda: nbd.demo.statistics()["counts"][1] == 1)
    nbd.demo.send("stop")
    wait.until("the socket is gone", lambda: not nbd.socket.exists())
    client.send(READ, 0, 512, cookie=2)
    answers = {}
    for _ in range(2):
        error, cookie, _data = client.simple()
        answers[cookie] = error
    expect_equal(answers, {1: 0, 2: ESHUTDOWN}, "answers")
    expect(client.closed(), "closed")
    nbd.demo.process.wait(10)


@case(seconds=30)
def test_growth_is_seen_by_new_connections(context: Context) -> None:
    """A disk that grew has its new size for who connects, and for requests of who is connected."""
    nbd = Nbd(context, size=MIB)
    client = connect(context, nbd)
    expect_equal(client.ask(WRITE, MIB, 512, bytes(512)), ENOSPC, "before")
    nbd.demo.command(f"grow {2 * MIB}")
    expect_equal(client.ask(WRITE, MIB, 512, bytes(512)), 0, "after")
    expect_equal(connect(context, nbd).size, 2 * MIB, "told")
