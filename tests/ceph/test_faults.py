"""Faults under a verifying load: no write or reservation is lost, no late write lands, and no read is stale."""

import contextlib

import pytest

from ceph import network
from ceph.cluster import Ceph
from ceph.group import SECONDS, Group
from ceph.load import Load, attentions, retryable
from harness import wait
from initiator import reservations as pr
from initiator import scsi
from initiator.connection import Closed, Silent
from wire.support import pattern, read, write

#: A block that the load does not use.
SPARE = 8192


@pytest.fixture
def loaded(record_property):
    @contextlib.contextmanager
    def run(group):
        """A load with a reservation, on a LUN that the first gateway owns."""
        target = group.disk(group.gateways[0])
        load = Load(group, target)
        for key, host in enumerate(load.hosts, 1):
            for session in host.sessions.values():
                pr.register(session, key).good()
        pr.reserve(session, key, pr.WRITE_EXCLUSIVE_REGISTRANTS).good()
        before = set(pr.read_full_status(session))
        with load:
            yield target, load
            group.settle()
            load.recover()
        # No failback may interrupt the checks.
        group.move(target, group.owner(target))
        for gateway in group.gateways:
            stranger = group.log_in(gateway, target)
            assert set(pr.read_full_status(stranger)) == before
            write(stranger, SPARE, pattern(512)).conflict()
        record_property("note", str(load))

    return run


def wait_for_lost_link(gateway, peer):
    def lost():
        return any(each["name"] == peer.name and not each["linked"] for each in gateway.status()["gateways"])

    wait.until(f"{gateway} loses its link to {peer}", lost, SECONDS, 0.1)


def test_owner_is_killed(group, loaded):
    owner, other = group.gateways
    with loaded(group) as (target, load):
        owner.kill()
        load.progress()
        assert group.owner(target) is other
        owner.start()


FAULTS = {
    "frozen": lambda gateway: gateway.frozen(),
    "cut_from_ceph": lambda gateway: gateway.cut(network.CEPH),
    "cut_from_everything": lambda gateway: gateway.cut(network.EVERYTHING),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_long_owner_returns_after_the_takeover(group, loaded, fault):
    owner = group.gateways[0]
    with loaded(group) as (target, load), FAULTS[fault](owner):
        group.owner(target, other_than=owner)
        load.progress()


@pytest.mark.parametrize("gateways", [2, 3])
def test_long_owner_is_cut_from_its_peers(ceph, context, loaded, gateways):
    group = Group(ceph, context.directory, context.cleanup, gateways)
    owner, other = group.gateways[:2]
    with loaded(group) as (target, load), owner.cut(network.PEERS):
        wait_for_lost_link(other, owner)
        load.progress()
        if gateways == 2:
            assert group.owner(target) is owner
        else:
            group.owner(target, other_than=owner)
        load.progress()


def test_long_forwarder_is_frozen(group, loaded):
    owner, forwarder = group.gateways
    with loaded(group) as (target, load), forwarder.frozen():
        load.progress()
        assert group.owner(target, other_than=forwarder) is owner


def test_long_osd_is_killed(bridge, context, loaded):
    ceph = context.cleanup.enter_context(Ceph(context.directory / "ceph", network.CEPH, osds=2, store="bluestore"))
    with loaded(Group(ceph, context.directory, context.cleanup)) as (_, load):
        ceph.kill("osd.0")
        load.progress()
        ceph.start("osd.0")
        wait.until("the OSD is back", lambda: ceph.ceph("osd", "stat")["num_up_osds"] == 2, SECONDS, 0.5)
    assert [host.failed_paths for host in load.hosts] == [0, 0]


@pytest.mark.parametrize("how", ["kill", "stop"])
def test_long_all_gateways_restart(group, loaded, how):
    with loaded(group) as (_, load):
        for gateway in group.gateways:
            getattr(gateway, how)()
        for gateway in reversed(group.gateways):
            gateway.start()
            load.progress()


@pytest.mark.parametrize("role", ["owner", "forwarder"])
def test_commands_queued_at_a_frozen_gateway(group, role):
    """The connection stays open, and the initiator repeats its writes elsewhere and then overwrites them."""
    frozen, other = group.gateways
    target = group.disk(frozen if role == "owner" else other)
    stalled = group.log_in(frozen, target)
    live = group.log_in(other, target, stalled.options.initiator)
    old, new = pattern(4096), pattern(4096)
    write(stalled, 0, old).good()
    assert read(stalled, 0, 8) == old
    with frozen.frozen():
        writes = [stalled.start(scsi.write10(lba, 1), out=pattern(512)) for lba in range(8)]
        # The initiator's timeout must be longer than the 1.8 s after which a silent gateway is cut off.
        with pytest.raises(Silent):
            stalled.wait(writes[0], 2)
        group.owner(target, other_than=frozen)
        attentions(live)
        write(live, 0, new).good()
        reading = stalled.start(scsi.read10(0, 8), expect_in=4096)
    with contextlib.suppress(Closed):
        results = [stalled.wait(task) for task in writes]
        assert all(map(retryable, results)), results
        result = stalled.wait(reading)
        assert retryable(result) or result.good().data == new
    group.settle()
    assert read(group.log_in(frozen, target), 0, 8) == new
    assert group.ceph.export(target.luns[0].device.name)[:4096] == new


def test_long_owner_without_ceph_and_peers_serves_nothing_stale(group):
    """Librbd can answer a read of an unwritten object from its object map, without asking an OSD."""
    owner, other = group.gateways
    target = group.disk(owner)
    stale, live = (group.log_in(gateway, target) for gateway in group.gateways)
    assert read(stale, SPARE, 1) == bytes(512)
    with owner.cut(f"{{ {network.CEPH}, {network.PEERS} }}"):
        group.owner(target, other_than=owner)
        attentions(live)
        write(live, SPARE, pattern(512)).good()

        def unavailable():
            result = stale.run(scsi.read10(SPARE, 1), expect_in=512)
            assert retryable(result), result
            return result.sense and result.sense.code == (0x04, 0x0C)

        wait.until("the path is unavailable", unavailable, SECONDS)


def test_long_load_detects_a_late_write(group):
    target = group.disk(group.gateways[0])
    session = group.log_in(group.gateways[1], target)
    with pytest.raises(AssertionError, match=r"slot \d+, version"), Load(group, target) as load:
        earlier = read(session, 0, 64)
        load.progress()
        write(session, 0, earlier).good()
        load.progress()


def test_long_commands_with_unknown_outcome_lose_their_connection(group):
    """A status that asks for a retry could make the initiator apply them twice."""
    owner, other = group.gateways
    target = group.disk(owner)
    comparing, registering = (group.log_in(other, target) for _ in range(2))
    with owner.frozen():
        tasks = {
            comparing: comparing.start(scsi.compare_and_write(0, 1), out=bytes(512) + pattern(512)),
            registering: registering.start(pr.out_cdb(pr.REGISTER, 0, 24), out=pr.out_list(0, 1)),
        }
        for session, task in tasks.items():
            with pytest.raises(Closed):
                session.wait(task)
        group.owner(target, other_than=owner)
    group.settle()
    session = group.log_in(owner, target)
    assert (read(session, 0, 1), pr.read_keys(session)[1]) == (bytes(512), [])
