"""Whole media that initiators have erased, and devices that keep what they hold under a key."""

from __future__ import annotations

import re
from pathlib import Path

from harness import ports, wait
from harness.cli import CommandFailed
from harness.model import MIB, Device, Lun, Rule, Target
from harness.runner import Context, case, expect, expect_equal
from initiator import erasing, scsi
from initiator import reservations as pr
from initiator.erasing import BLOCK_ERASE, CRYPTOGRAPHIC_ERASE, EXIT_FAILURE_MODE, OVERWRITE, sanitize
from initiator.session import LUN_RESET, Session
from wire.storage import FaultyFile
from wire.support import calm, disk, log_in, options, own, pattern, raw_session, read, sanctum, write

_SIZE = 4 * MIB
#: Devices are encrypted where their flag says so.
_ENCRYPTED = {"encrypt": None}
#: Sense codes: sanitize in progress, sanitize command failed.
_SANITIZING, _FAILED = (0x04, 0x1B), (0x31, 0x03)


def _holds(path: Path, data: bytes) -> bool:
    """Whether a file has one of the blocks."""
    stored = path.read_bytes()
    blocks = {data[at : at + 512] for at in range(0, len(data), 512)}
    return any(stored[at : at + 512] in blocks for at in range(0, len(stored), 512))


def _state(session: Session) -> scsi.Result:
    """How the unit is once it has told its unit attentions."""
    while True:
        result = session.run(scsi.test_unit_ready())
        if result.sense is None or result.sense.key != scsi.UNIT_ATTENTION:
            return result


def _wait_until_ready(session: Session) -> None:
    wait.until("the end of the erasing", lambda: _state(session).status == scsi.GOOD, 20)


def _wait_until_told(context: Context, device: Device, times: int = 1) -> None:
    """The event comes once every session has its unit attention; the unit is ready a moment before that."""

    def ended() -> int:
        told = [event["code"] for event in sanctum(context).cli.events() if event["subject"] == device.name]
        return told.count("device-erased")

    wait.until("the event of the erasing's end", lambda: ended() >= times, 20)


@case(needs=("sanctum",))
def test_overwrite(context: Context) -> None:
    """The last pass leaves the pattern in each block, in the file's own place; what it cannot be is refused."""
    target = disk(context, size=_SIZE, thin=False)
    session, other = log_in(context, target), log_in(context, target)
    path = context.server.path_of(target.luns[0].device)
    before, old = path.stat(), pattern(8 * 512)
    write(session, 64, old).good()
    whole = pattern(512)
    for wanted, out in (
        (b"\x5a" * 512, erasing.overwrite_list(b"\x5a")),
        ((b"\x00\xff\x17" * 171)[:512], erasing.overwrite_list(b"\x00\xff\x17", passes=2, invert=True, test=1)),
        (whole, erasing.overwrite_list(whole)),
    ):
        sanitize(session, OVERWRITE, out).good()
        stored = path.read_bytes()
        expect(stored == wanted * (_SIZE // 512), "the pattern in all blocks")
        expect(read(session, 64, 1) == wanted, "what an initiator reads")
    expect_equal((path.stat().st_ino, path.stat().st_blocks >= before.st_blocks), (before.st_ino, True), "the file")
    _wait_until_told(context, target.luns[0].device, times=3)
    expect_equal([str(sense) for sense in calm(other)], ["sense 6/28/00"], "what others hear")
    for out in (
        erasing.overwrite_list(b""),
        erasing.overwrite_list(b"x", passes=0),
        erasing.overwrite_list(b"x", test=3),
        erasing.overwrite_list(b"x" * 513),
        erasing.overwrite_list(b"xyz")[:-1],
    ):
        sanitize(session, OVERWRITE, out).check(scsi.ILLEGAL_REQUEST)
    # Space that stays reserved cannot be given back, and what is not encrypted has no key.
    for action in (BLOCK_ERASE, CRYPTOGRAPHIC_ERASE):
        sanitize(session, action).check(scsi.ILLEGAL_REQUEST, 0x24, 0)
    expect(read(session, 64, 1) == whole, "contents after what was refused")


@case(needs=("sanctum",))
def test_block_erase(context: Context) -> None:
    """Nothing of the old data is in the file, and its space is the file system's again."""
    target = disk(context, size=_SIZE)
    session = log_in(context, target)
    path = context.server.path_of(target.luns[0].device)
    old = pattern(MIB)
    write(session, 1024, old).good()
    session.run(scsi.synchronize_cache10()).good()
    used = path.stat().st_blocks
    sanitize(session, BLOCK_ERASE).good()
    expect(not any(path.read_bytes()), "zeros in the whole file")
    expect(path.stat().st_blocks <= used - MIB // 512, "the space of what was erased")
    expect(not any(read(session, 1024, 2048)), "zeros for initiators")
    write(session, 1024, old).good()
    expect(read(session, 1024, 2048) == old, "what is written afterwards")


@case(needs=("sanctum",))
def test_format(context: Context) -> None:
    """FORMAT UNIT leaves zeros and the capacity; what asks for defects or another layout is refused."""
    target = disk(context, size=_SIZE, thin=False)
    session = log_in(context, target)
    capacity = session.run(scsi.read_capacity16(), expect_in=32).good().data
    for out in (b"", erasing.format_list(), erasing.format_list(immediate=True)):
        write(session, 0, pattern(4096)).good()
        erasing.format_unit(session, out).good()
        _wait_until_ready(session)
        expect(not any(read(session, 0, 8)), "zeros")
    expect_equal(session.run(scsi.read_capacity16(), expect_in=32).good().data, capacity, "the capacity")
    write(session, 0, b"x" * 512).good()
    erasing.format_unit(session, bytes((0, 0x80, 0, 8)) + bytes(8)).check(scsi.ILLEGAL_REQUEST, 0x26, 0)
    expect(read(session, 0, 1) == b"x" * 512, "contents after what was refused")


@case(needs=("sanctum",))
def test_who_may_erase(context: Context) -> None:
    """Reservations and write protection hold for what erases everything, too."""
    target = disk(context, size=_SIZE)
    holder, other = log_in(context, target), log_in(context, target)
    old = pattern(512)
    write(holder, 0, old).good()
    pr.register_and_ignore(holder, 0x11).good()
    pr.reserve(holder, 0x11, pr.WRITE_EXCLUSIVE).good()
    sanitize(other, BLOCK_ERASE).conflict()
    erasing.format_unit(other).conflict()
    expect(read(other, 0, 1) == old, "what the holder wrote")
    sanitize(holder, BLOCK_ERASE).good()
    keys = holder.run(bytes((0x5E, pr.READ_KEYS, 0, 0, 0, 0, 0, 0, 64, 0)), expect_in=64).good().data
    expect_equal(int.from_bytes(keys[8:16], "big"), 0x11, "the registration afterwards")
    pr.clear(holder, 0x11).good()
    context.server.set_access(target.name, (Rule(action="read-only"),))
    reader = log_in(context, target)
    sanitize(reader, BLOCK_ERASE).check(scsi.DATA_PROTECT, 0x27)
    erasing.format_unit(reader).check(scsi.DATA_PROTECT, 0x27)


class Slow:
    """A LUN on a disk that can be held, with 2 MiB of data, under a service of the case's own."""

    def __init__(self, context: Context) -> None:
        self.file = FaultyFile(context, _SIZE)
        self.context = own(context)
        self.device = Device(ports.unique("slow"), _SIZE, path=self.file.path)
        self.target = Target(ports.iqn("erase"), (Lun(1, self.device),))
        self.context.server.add_target(self.target)
        self.session = log_in(self.context, self.target)
        self.old = pattern(2 * MIB)
        write(self.session, 0, self.old).good()

    def live(self) -> dict[str, object]:
        """The state of the device."""
        return dict(sanctum(self.context).cli.device(self.device.name)["live"])

    def is_erased(self, by: bytes) -> None:
        """Its blocks hold the pattern, and the disk nothing else."""
        expect(read(self.session, 0, 4096) == by * (2 * MIB // len(by)), "the pattern")
        expect(not _holds(self.file.image, self.old), "nothing of the old data on the disk")


@case(seconds=60, needs=("sanctum",))
def test_while_it_runs(context: Context) -> None:
    """The progress is told, all else is refused, and no reset, logout or other session ends it."""
    bed = Slow(context)
    session, other = bed.session, log_in(bed.context, bed.target)
    bed.file.tell("delay 200")
    sanitize(session, OVERWRITE, erasing.overwrite_list(b"\x11", passes=3), immediate=True).good()
    first = erasing.told(other)
    expect_equal((first.key, first.code), (scsi.NOT_READY, _SANITIZING), "REQUEST SENSE")
    wait.until("some progress", lambda: (erasing.progress(erasing.told(other)) or 0) > 0)
    bed.file.tell("hold")
    bed.file.stuck()
    for cdb, length in ((scsi.test_unit_ready(), 0), (scsi.read10(0, 1), 512), (scsi.read_capacity10(), 8)):
        result = other.run(cdb, expect_in=length).check(scsi.NOT_READY, *_SANITIZING)
        assert result.sense is not None
        expect(erasing.progress(result.sense), "the progress in the sense data")
    other.run(scsi.inquiry(), expect_in=255).good()
    sanitize(other, OVERWRITE, erasing.overwrite_list(b"\x22")).check(scsi.NOT_READY, *_SANITIZING)
    sanitize(other, EXIT_FAILURE_MODE).check(scsi.NOT_READY, *_SANITIZING)
    live = bed.live()
    expect_equal(live["state"], "not-ready", "state")
    expect("SANITIZE, overwrite" in str(live["reason"]) and "%" in str(live["reason"]), f"{live['reason']}")
    session.logout()
    session.connection.close()
    expect_equal(other.manage(LUN_RESET), 0, "the answer to a reset")
    _state(other).check(scsi.NOT_READY, *_SANITIZING)
    bed.file.tell("heal")
    _wait_until_told(bed.context, bed.device)
    _wait_until_ready(other)
    bed.session = other
    bed.is_erased(b"\x11")
    codes = [event["code"] for event in sanctum(bed.context).cli.events()]
    for code in ("device-erase-begun", "device-erased"):
        expect_equal(codes.count(code), 1, f"events {code}")


@case(seconds=60, needs=("sanctum",))
def test_after_a_kill(context: Context) -> None:
    """The service dies in the middle: the next one goes on, and lets nobody at what is left meanwhile."""
    bed = Slow(context)
    bed.file.tell("hold")
    sanitize(bed.session, OVERWRITE, erasing.overwrite_list(b"\x33", passes=2), immediate=True).good()
    bed.file.stuck()
    process, bed.context.server.process = bed.context.server.process, None
    assert process is not None
    process.kill()
    bed.file.tell("heal")
    process.wait(10)
    bed.file.tell("delay 200")
    bed.context.server.start()
    session = raw_session(bed.context, options(bed.target.name))
    expect(_state(session).status != scsi.GOOD, "not ready after the start")
    bed.file.tell("heal")
    _wait_until_told(bed.context, bed.device)
    _wait_until_ready(session)
    bed.session = session
    bed.is_erased(b"\x33")


@case(seconds=60, needs=("sanctum",))
def test_failure(context: Context) -> None:
    """A disk that fails keeps everybody out until it is done again, or left by who was allowed to."""
    bed = Slow(context)
    session, out = bed.session, erasing.overwrite_list(b"\x44")
    bed.file.tell("fail write EIO")
    sanitize(session, OVERWRITE, out).check(scsi.MEDIUM_ERROR, *_FAILED)
    session.run(scsi.read10(0, 1), expect_in=512).check(scsi.MEDIUM_ERROR, *_FAILED)
    # It was not to be left like that.
    sanitize(session, EXIT_FAILURE_MODE).check(scsi.ILLEGAL_REQUEST, 0x24, 0)
    sanitize(session, OVERWRITE, out, unrestricted=True).check(scsi.ILLEGAL_REQUEST, 0x24, 0)
    bed.context.server.kill()
    bed.context.server.start()
    session = bed.session = raw_session(bed.context, options(bed.target.name))
    expect_equal(_state(session).check(scsi.MEDIUM_ERROR).sense.code, _FAILED, "after a restart")  # type: ignore[union-attr]
    bed.file.tell("heal")
    sanitize(session, OVERWRITE, out).good()
    bed.is_erased(b"\x44")
    bed.file.tell("fail write EIO")
    sanitize(session, OVERWRITE, out, unrestricted=True).check(scsi.MEDIUM_ERROR, *_FAILED)
    bed.file.tell("heal")
    sanitize(session, EXIT_FAILURE_MODE).good()
    _state(session).good()


def _add(context: Context, device: Device) -> Target:
    """Serves a device for as long as the case's own service."""
    target = Target(ports.iqn("key"), (Lun(1, device),))
    context.server.add_target(target)
    return target


def _remove(context: Context, target: Target, delete_file: bool = False) -> None:
    cli = sanctum(context).cli
    cli.delete_target(target.name)
    cli.remove_device(target.luns[0].device.name, delete_file=delete_file)


@case(seconds=60, needs=("sanctum",))
def test_encrypted(context: Context) -> None:
    """Nothing that is written is in the file. A cryptographic erase takes all of it at once, for good, and the key stays a secret."""
    own_context = own(context)
    server = sanctum(own_context)
    device = Device(ports.unique("disk"), _SIZE, more=_ENCRYPTED)
    target = _add(own_context, device)
    session, old, new = log_in(own_context, target), pattern(MIB), pattern(MIB)
    path = server.path_of(device)
    write(session, 8, old).good()
    write(session, 4096, bytes(512)).good()
    session.run(scsi.synchronize_cache10()).good()
    expect(read(session, 8, 2048) == old and not any(read(session, 4090, 16)), "what an initiator reads")
    expect(any(path.read_bytes()) and not _holds(path, old), "no plain text in the file")
    keys = server.data_dir / "secrets" / "secrets.toml"
    before = keys.read_text()
    sanitize(session, CRYPTOGRAPHIC_ERASE).good()
    expect(not any(read(session, 0, 4096)), "zeros")
    after = keys.read_text()
    name = server.cli.device(device.name)["encryption"]
    expect(f'"{name}" = "aes-256-xts:' in after and after != before, "another key of that name")
    write(session, 8, new).good()
    session.run(scsi.synchronize_cache10()).good()
    server.kill()
    server.start()
    expect(read(log_in(own_context, target), 8, 2048) == new, "what was written with the new key, after a restart")
    key = after.partition("aes-256-xts:")[2][:128]
    told = [
        str(server.cli.settings()),
        str(server.cli.events()),
        str(server.cli.device(device.name)),
        server.log.read_text(),
    ]
    expect(not any(key in text for text in told), "the key in what people and logs are told")


@case(seconds=60, needs=("sanctum",))
def test_key_that_is_gone(context: Context) -> None:
    """Without its key a device is not ready, with the reason; with it all is there again. An image that comes back finds it."""
    own_context = own(context)
    server = sanctum(own_context)
    image = context.directory / "kept.img"
    device = Device(ports.unique("disk"), _SIZE, path=image, more=_ENCRYPTED)
    target, old = _add(own_context, device), pattern(4096)
    session = log_in(own_context, target)
    write(session, 0, old).good()
    server.stop()
    keys = server.data_dir / "secrets" / "secrets.toml"
    kept = keys.read_text()
    lost = "".join(line for line in kept.splitlines(keepends=True) if "aes-256-xts:" not in line)
    other = re.sub("(aes-256-xts:)[0-9a-f]{128}", r"\g<1>" + "5a" * 64, kept)
    for wrong in (lost, other):
        keys.write_text(wrong)
        server.start()
        live = server.cli.device(device.name)["live"]
        expect(live["state"] == "not-ready" and "key" in live["reason"], f"the reason: {live}")
        _state(raw_session(own_context, options(target.name))).check(scsi.NOT_READY)
        server.stop()
    keys.write_text(kept)
    server.start()
    expect(read(log_in(own_context, target), 0, 8) == old, "contents with the key")

    _remove(own_context, target)
    expect("aes-256-xts:" in keys.read_text(), "the key of an image that stays")
    again = Device(ports.unique("disk"), _SIZE, path=image)
    target = _add(own_context, again)
    expect(read(log_in(own_context, target), 0, 8) == old, "contents under another name")
    _remove(own_context, target, delete_file=True)
    expect("aes-256-xts:" not in keys.read_text(), "no key of an image that is deleted")


@case(needs=("sanctum",))
def test_what_holds_data_is_not_encrypted(context: Context) -> None:
    """An image with data in it stays as it is."""
    cli, image = sanctum(context).cli, context.directory / "plain.img"
    image.write_bytes(bytes(2 * MIB) + b"data" + bytes(2 * MIB - 4))
    before = image.read_bytes()
    device = Device(ports.unique("disk"), _SIZE, path=image, more=_ENCRYPTED)
    try:
        cli.create_device(device)
    except CommandFailed as failed:
        expect("already holds unencrypted data" in str(failed), f"the reason: {failed}")
    else:
        cli.remove_device(device.name, delete_file=False)
        raise AssertionError("an image with data was taken as an encrypted device")
    expect(image.read_bytes() == before, "the image")
    cli.create_device(Device(device.name, _SIZE, path=image))
    cli.remove_device(device.name, delete_file=False)
