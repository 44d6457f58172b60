"""One LUN through three gateways: identity, discovery, ALUA, reservations and COMPARE AND WRITE."""

import contextlib
import itertools
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from ceph.group import Group, rbd_device
from ceph.load import attentions
from harness import ports, wait
from harness.model import MIB, Lun, Target
from initiator import copying, scsi, telling
from initiator import reservations as pr
from initiator.login import LoginFailed
from initiator.session import CLEAR_TASK_SET, LUN_RESET, Session, discover
from wire.support import calm, options, pattern, read, write


@pytest.fixture(scope="module")
def group(ceph, work_directory):
    with contextlib.ExitStack() as cleanup:
        yield Group(ceph, work_directory / ports.unique("group"), cleanup, 3)


def page(session, code):
    return session.run(scsi.inquiry(1024, code), expect_in=1024).good().data


def designators(session):
    """Page 83h, by association and type."""
    rest, found = page(session, 0x83)[4:], {}
    while rest:
        found[rest[1] >> 4 & 3, rest[1] & 15] = rest[4 : 4 + rest[3]]
        rest = rest[4 + rest[3] :]
    return found


def test_data_and_identity_are_the_same_on_every_path(group):
    target = group.disk(group.gateways[0])
    sessions = [group.log_in(gateway, target) for gateway in group.gateways]
    for writer, size in itertools.product(sessions, (512, MIB)):
        data = pattern(size)
        write(writer, 0, data).good()
        assert all(read(session, 0, size // 512) == data for session in sessions)
    assert group.ceph.export(target.luns[0].device.name)[:MIB] == data
    for code in (None, 0x80, 0xB0, 0xB1, 0xB2):
        assert len({page(session, code) for session in sessions}) == 1, code
    for cdb in (scsi.read_capacity16(), scsi.report_luns(), scsi.mode_sense6(0x3F)):
        assert len({session.run(cdb, expect_in=4096).good().data for session in sessions}) == 1, cdb
    naa, port = ({designators(session)[key] for session in sessions} for key in ((0, 3), (1, 4)))
    assert (len(naa), len(port)) == (1, 3)


def test_send_targets_lists_all_gateways(group):
    target = group.disk(group.gateways[0])
    wanted = [f"{gateway.portal},{1 + 1000 * index}" for index, gateway in enumerate(group.gateways)]
    for gateway, address in zip(group.gateways, wanted, strict=True):
        assert sorted(discover(gateway.host, gateway.port, options(None))[target.name]) == wanted
        assert group.log_in(gateway, target).keys["TargetPortalGroupTag"] == address.split(",")[1]


def test_alua_follows_the_owner(group):
    target = group.disk(group.gateways[-1])
    sessions = {gateway: group.log_in(gateway, target) for gateway in group.gateways}
    tags = {gateway: int.from_bytes(designators(session)[1, 5], "big") for gateway, session in sessions.items()}
    assert len(set(tags.values())) == 3
    for owner in group.gateways:
        group.move(target, owner)
        wanted = {tag: telling.ACTIVE if gateway is owner else telling.NON_OPTIMIZED for gateway, tag in tags.items()}
        for session in sessions.values():
            assert set(attentions(session)) == {(0x2A, 0x06)}
            assert page(session, None)[5] >> 4 & 3 == 1, "implicit ALUA only"
            assert telling.groups(session) == wanted
            write(session, 0, pattern(512)).good()
        assert group.owner(target) is owner


def test_unit_attentions_reach_every_path(group):
    target = group.disk(group.gateways[0])
    sessions = [group.log_in(gateway, target) for gateway in group.gateways]
    assert sessions[2].manage(LUN_RESET) == 0
    assert [attentions(session) for session in sessions[:2]] == [[(0x29, 0x03)]] * 2
    group.gateways[1].cli.grow(target.luns[0].device.name, 64 * MIB)
    for session in sessions:
        wait.until("the capacity changes", lambda session=session: (0x2A, 0x09) in attentions(session))
        write(session, 64 * MIB // 512 - 1, pattern(512)).good()


@pytest.mark.parametrize("blocks", [1, 8])
def test_compare_and_write_counters_are_exact(group, blocks):
    target, increments = group.disk(group.gateways[0]), 60
    sessions = [group.log_in(gateway, target) for gateway in group.gateways]

    def counter(value):
        return value.to_bytes(8, "big") * (64 * blocks)

    def count(session):
        won, lost = [], 0
        while len(won) < increments:
            value = int.from_bytes(read(session, 0, blocks)[:8], "big")
            result = session.run(scsi.compare_and_write(0, blocks), out=counter(value) + counter(value + 1))
            if result.status == scsi.GOOD:
                won.append(value)
            else:
                result.check(scsi.MISCOMPARE)
                lost += 1
                assert lost <= 2 * increments, "more miscompares than increments by the others"
        return won, lost

    with ThreadPoolExecutor(3) as pool:
        won, lost = zip(*pool.map(count, sessions), strict=True)
    assert sum(lost), "the initiators never competed"
    assert sorted(itertools.chain(*won)) == list(range(3 * increments))
    assert all(read(session, 0, blocks) == counter(3 * increments) for session in sessions)


def test_registrations_name_the_ports_of_other_gateways(group):
    """ALL_TG_PT and REGISTER AND MOVE."""
    target = group.disk(group.gateways[0])
    first, heir = (group.log_in(gateway, target) for gateway in group.gateways[1:])
    first.run(pr.out_cdb(pr.REGISTER, 0, 24), out=pr.out_list(0, 5, flags=4)).good()
    pr.reserve(first, 5, pr.WRITE_EXCLUSIVE_REGISTRANTS).good()
    for gateway in group.gateways[::2]:
        write(group.log_in(gateway, target, first.options.initiator, isid=first.options.isid), 0, pattern(512)).good()
    write(heir, 0, pattern(512)).conflict()
    port = int.from_bytes(designators(heir)[1, 4], "big")
    pr.register_and_move(first, 5, 6, port, pr.transport_id(heir.options.initiator, heir.options.isid)).good()
    write(heir, 0, pattern(512)).good()
    assert [(each.key, each.port) for each in pr.read_full_status(first) if each.holder] == [(6, port)]


def test_single_initiator_target_serves_one_host_in_the_group(group):
    target = group.serve(Target(ports.iqn("single"), (Lun(1, rbd_device()),), allow_multiple=False))
    group.move(target, group.gateways[0])
    name = ports.iqn("host")
    sessions = [group.log_in(gateway, target, name) for gateway in group.gateways[:2]]

    def another_writes():
        """A login that comes before the gateway knows of the first host succeeds, but its commands conflict."""
        try:
            with Session(group.gateways[2].host, group.gateways[2].port, options(target.name)) as other:
                attentions(other)
                result = write(other, 0, pattern(512))
                return result.status != scsi.RESERVATION_CONFLICT and result.good()
        except LoginFailed as refusal:
            assert refusal.status == 0x0302
            return False

    for session in sessions:
        assert not another_writes()
        write(session, 0, pattern(512)).good()
        session.logout()
    wait.until("another initiator may write", another_writes, step=0.2)


def test_copy_between_owners_is_refused(group):
    target = group.serve(Target(ports.iqn("copy"), (Lun(1, rbd_device()), Lun(2, rbd_device()))))
    for number, owner in enumerate(group.gateways[:2]):
        group.move(replace(target, luns=target.luns[number:]), owner)
    session = group.log_in(group.gateways[2], target)
    calm(session, 2)
    write(session, 0, pattern(512)).good()
    devices = [copying.device(copying.name_of(session, lun), 512) for lun in (1, 2)]
    copying.copy(session, devices, [copying.blocks(0, 0, 1, 0, 1)]).check(copying.COPY_ABORTED)
    assert read(session, 0, 1, 2) == bytes(512)


@pytest.mark.parametrize("function", [LUN_RESET, CLEAR_TASK_SET], ids=["lun_reset", "clear_task_set"])
def test_abort_ends_a_write_that_waits_for_data_on_another_gateway(group, function):
    target = group.disk(group.gateways[0])
    manager = group.log_in(group.gateways[1], target)
    writer = group.log_in(group.gateways[2], target, keys={"InitialR2T": "Yes", "ImmediateData": "No"})
    task = writer.start(scsi.write10(0, 1), out=pattern(512), hold=True)
    while not task.held:
        writer.pump()
    assert manager.manage(function) == 0
    attentions(writer)
    writer.supply(task, task.held[0])
    write(writer, 8, pattern(512)).good()
    assert read(writer, 0, 1) == bytes(512)


def test_every_gateway_shows_the_holder_of_reserve6(group):
    target = group.disk(group.gateways[0])
    session, device = group.log_in(group.gateways[1], target), target.luns[0].device.name
    session.run(scsi.reserve6()).good()

    def holders():
        return {gateway.cli.device(device)["live"]["reservations"]["holder"] for gateway in group.gateways}

    wait.until("all show the holder", lambda: holders() == {session.options.initiator})
