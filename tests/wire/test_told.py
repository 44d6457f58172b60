"""What a unit tells of itself: the ways to it, its cache, its space, and thousands of them under one target."""

from __future__ import annotations

import tomllib

from harness import pages, ports, wait
from harness.cli import CommandFailed
from harness.model import MIB, Device, Lun, Target
from harness.runner import Context, Skip, case, expect, expect_equal
from initiator import scsi, telling
from initiator.session import Session
from wire.storage import small
from wire.support import calm, disk, log_in, options, own, pattern, raw_session, read, sanctum, serve, write

_CHANGED = (0x2A, 0x06)
_STANDBY = (scsi.NOT_READY, 0x04, 0x0B)


def _second_group(context: Context, target: Target) -> tuple[Session, Session]:
    """Serves a target at a second portal, of a group of its own; a session through each."""
    cli, port, name = sanctum(context).cli, ports.free_port(), ports.unique("far")
    cli.add_portal(name, f"127.0.0.1:{port}", 2)
    context.cleanup.callback(cli.remove_portal, name)
    serve(context, target)
    far = raw_session(context, options(target.name), port)
    calm(far)
    return log_in(context, target), far


def _say(context: Context, target: Target, state: str) -> None:
    sanctum(context).cli.run("target", "group", target.name, "2", state)


def _paths(context: Context, explicit: bool = False) -> tuple[Target, Session, Session]:
    device = Device(ports.unique("paths"))
    target = Target(ports.iqn("paths"), (Lun(1, device),), more={"explicit_alua": explicit})
    near, far = _second_group(context, target)
    return target, near, far


def _codes(session: Session) -> list[tuple[int, int]]:
    return [sense.code for sense in calm(session)]


@case(seconds=60, needs=("sanctum",))
def test_operator_moves_initiators_to_another_path(context: Context) -> None:
    """A portal group in standby takes no blocks and says why; everybody is told of each change; a restart keeps it."""
    target, near, far = _paths(context)
    expect_equal(telling.groups(near), {1: telling.ACTIVE, 2: telling.ACTIVE}, "groups at first")
    _say(context, target, "standby")
    expect_equal(_codes(near), [_CHANGED], "what the other path is told")
    far.run(scsi.read10(0, 1), expect_in=512).check(scsi.UNIT_ATTENTION, *_CHANGED)
    far.run(scsi.read10(0, 1), expect_in=512).check(*_STANDBY)
    far.run(scsi.read_capacity16(), expect_in=32).good()
    read(near, 0, 1)
    for session in (near, far):
        expect_equal(telling.groups(session), {1: telling.ACTIVE, 2: telling.STANDBY}, "groups")
    context.server.kill()
    context.server.restart()
    near = log_in(context, target)
    expect_equal(telling.groups(near)[2], telling.STANDBY, "state after a restart")
    _say(context, target, "active-optimized")
    expect_equal(_codes(near), [_CHANGED], "what is told when it is active again")
    telling.set_groups(near, (2, telling.STANDBY)).check(scsi.ILLEGAL_REQUEST, 0x20)


@case(seconds=60, needs=("sanctum",))
def test_initiators_change_paths_where_they_may(context: Context) -> None:
    """SET TARGET PORT GROUPS holds over kill -9, until the operator says something else; what he takes out stays out."""
    target, near, far = _paths(context, explicit=True)
    expect_equal(near.run(scsi.inquiry(36), expect_in=36).good().data[5] & 0x30, 0x30, "TPGS")
    telling.set_groups(near, (2, telling.STANDBY)).good()
    read(near, 0, 1)
    expect_equal(far.run(scsi.test_unit_ready()).check(scsi.UNIT_ATTENTION).sense.code, _CHANGED, "told to others")  # type: ignore[union-attr]
    far.run(scsi.test_unit_ready()).check(*_STANDBY)
    context.server.kill()
    context.server.restart()
    near = log_in(context, target)
    expect_equal(telling.groups(near), {1: telling.ACTIVE, 2: telling.STANDBY}, "groups after kill -9")
    _say(context, target, "active-non-optimized")
    calm(near)
    expect_equal(telling.groups(near)[2], telling.NON_OPTIMIZED, "the operator's word")
    _say(context, target, "offline")
    calm(near)
    telling.set_groups(near, (2, telling.ACTIVE)).check(0x4, 0x67, 0x0A)
    _say(context, target, "active-optimized")
    calm(near)
    expect_equal(telling.groups(near)[2], telling.ACTIVE, "an earlier choice does not come back")


@case(seconds=60, needs=("sanctum",))
def test_write_cache_off(context: Context) -> None:
    """With WCE at 0 a write is on the disk when it is answered, also after kill -9; others are told."""
    try:
        pages.check_usable(context.directory)
    except pages.CannotTell as reason:
        raise Skip(str(reason)) from None
    path = context.directory / "cache.img"
    target = disk(context, stem="cache", size=8 * MIB, cache="write-back", path=path)
    session, other = log_in(context, target), log_in(context, target)
    expect(telling.write_cache(session), "write-back tells of a cache")
    write(session, 0, pattern(MIB)).good()
    expect(pages.unstable(path), "a write stays in memory")
    telling.set_write_cache(session, False, save=True).good()
    expect_equal(pages.unstable(path), set(), "pages only in memory after MODE SELECT")
    expect_equal(_codes(other), [(0x2A, 0x01)], "what others are told")
    for writer in (session, other):
        write(writer, 64, pattern(4096)).good()
        expect_equal(pages.unstable(path), set(), "pages only in memory after a write")
    telling.set_write_cache(session, True).good()
    # The kernel may write one out before it is looked at.
    wait.until(
        "a write stays in memory again", lambda: write(session, 128, pattern(MIB)).good() and pages.unstable(path)
    )
    context.server.kill()
    context.server.restart()
    session = log_in(context, target)
    expect(not telling.write_cache(session), "the saved value holds after kill -9")
    expect_equal(pages.unstable(path), set(), "pages only in memory after the restart")


@case(seconds=60, needs=("sanctum",))
def test_space_runs_short(context: Context) -> None:
    """Below the threshold initiators get 38/07 once, and the operator an event; LOG SENSE tells how much there is."""
    place = small(context, 16 * MIB)
    target = disk(context, stem="short", size=64 * MIB, path=place / "short.img")
    device = target.luns[0].device.name
    session = log_in(context, target)
    write(session, 0, pattern(2 * MIB)).good()
    exponent = session.run(scsi.inquiry(8, 0xB2), expect_in=8).good().data[4]
    expect_equal(512 << exponent, MIB, "bytes of a threshold set")
    cli = sanctum(context).cli
    cli.run("device", "update", device, "--space-threshold", "4M")
    expect_equal(_codes(session), [(0x2A, 0x01)], "with enough space")
    cli.run("device", "update", device, "--space-threshold", "1G")
    expect_equal(sorted(_codes(session)), [(0x2A, 0x01), (0x38, 0x07)], "with too little")
    threshold = session.run(bytes((0x1A, 8, 0x1C, 2, 255, 0)), expect_in=255).good().data[20:]
    expect_equal((threshold[0] & 0x80, int.from_bytes(threshold[4:], "big")), (0x80, 1024), "the threshold")
    resources = {code: int.from_bytes(value[:4], "big") for code, value in telling.log(session, 0x0C).items()}
    expect(0 < resources[1] <= 16, f"MiB available: {resources[1]}")
    told = [event["code"] for event in cli.events() if event["subject"] == device]
    expect_equal(told.count("device-space-short"), 1, "events")
    expect_equal(_codes(session), [], "told once")


@case(needs=("sanctum",))
def test_log_counts(context: Context) -> None:
    """The statistics page counts commands and blocks; LOG SELECT begins anew and tells others."""
    target = disk(context)
    session, other = log_in(context, target), log_in(context, target)
    session.run(telling.log_select_reset()).good()
    expect_equal(_codes(other), [(0x2A, 0x02)], "what others are told")
    write(session, 0, pattern(4096)).good()
    for _ in range(3):
        read(session, 0, 2)
    figures = telling.log(session, 0x19)[1]
    numbers = [int.from_bytes(figures[at : at + 8], "big") for at in range(0, 32, 8)]
    expect_equal(numbers, [3, 1, 8, 6], "reads, writes, blocks received and sent")


@case(needs=("sanctum",))
def test_an_old_host_is_told_spc3(context: Context) -> None:
    """A device may claim SPC-3; that can be changed while it is used."""
    target = disk(context, stem="old", more={"spc3": True})
    session = log_in(context, target)
    version = lambda: session.run(scsi.inquiry(36), expect_in=36).good().data[2]  # noqa: E731
    expect_equal(version(), 5, "VERSION")
    sanctum(context).cli.run("device", "update", target.luns[0].device.name, "--spc3", "false")
    expect_equal(_codes(session), [(0x3F, 0x03)], "what is told")
    expect_equal(version(), 6, "VERSION")


_LUNS = 4096


@case(seconds=120, needs=("sanctum",))
def test_thousands_of_luns(context: Context) -> None:
    """4,096 LUNs on one target, with numbers up to 16,383: all are listed, each is reached, one more is refused."""
    context = own(context, small(context, 256 * MIB) / "data")
    server, name = sanctum(context), ports.iqn("many")
    numbers = [n * 4 + 3 for n in range(_LUNS)]
    before = server.cli.settings()["text"]
    devices = "".join(f'[[iscsi.device]]\nname = "d{n}"\nkind = "ram"\nsize = {512 * (1 + n % 7)}\n' for n in numbers)
    luns = "".join(f'[[iscsi.target.lun]]\nnumber = {n}\ndevice = "d{n}"\n' for n in numbers)
    rule = '[[iscsi.target.access]]\naction = "allow"\n'
    text = f'{before}\n{devices}[[iscsi.target]]\nname = "{name}"\n{luns}{rule}'
    server.cli.run("settings", "apply", "-", stdin=text, seconds=100)
    session = raw_session(context, options(name))
    listed = session.run(scsi.report_luns(8 + 8 * _LUNS), 3, expect_in=8 + 8 * _LUNS).good().data[8:]
    seen = [int.from_bytes(listed[at : at + 2], "big") & 0x3FFF for at in range(0, len(listed), 8)]
    expect_equal(seen, numbers, "numbers listed")
    for lun in (3, 251, 259, 8191, 16383):
        calm(session, lun)
        expect_equal(len(read(session, 0, 1, lun)), 512, f"a block of LUN {lun}")
        last = session.run(scsi.read_capacity10(), lun, expect_in=8).good().data[:4]
        expect_equal(int.from_bytes(last, "big"), lun % 7, f"size of LUN {lun}")
    session.run(scsi.test_unit_ready(), 4).check(scsi.ILLEGAL_REQUEST, 0x25)
    expect_equal(len(tomllib.loads(server.cli.settings()["text"])["iscsi"]["device"]), _LUNS, "devices")
    try:
        server.cli.run("device", "create", "ram", "more", "--size", "512")
        raise AssertionError("one more device was taken")
    except CommandFailed:
        pass
    wait.until("a second session", lambda: raw_session(context, options(name)).tsih, 10)
