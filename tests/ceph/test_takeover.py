"""What a LUN keeps when its owner changes, and planned changes under load."""

import contextlib
import shutil
from collections import Counter

import pytest

from ceph.group import SECONDS, Gateway
from ceph.load import Load, attentions
from harness import wait
from initiator import reservations as pr
from initiator import scsi, telling
from wire.clusters import Cluster
from wire.support import pattern, write

ALUA_CHANGED, PREEMPTED = (0x2A, 0x06), (0x2A, 0x05)


@pytest.mark.parametrize("how", ["kill", "drain"])
def test_state_moves_to_the_new_owner(group, context, how):
    """A reservation without APTPL, a pending unit attention, RESERVE(6), and the epoch gate."""
    owner, other = group.gateways
    persistent, classic, gated = (group.disk(owner) for _ in range(3))
    winner, loser, holder, stranger, writer, fenced = (
        group.log_in(other, target) for target in (persistent, classic, gated) for _ in range(2)
    )
    context.server = other
    cluster = Cluster(context, gated.luns[0].device.name)
    assert cluster.enrol() == "ok"
    old_epoch = cluster.call(1, fenced)
    cluster.give(2, writer)
    holder.run(scsi.reserve6()).good()
    pr.register(loser, 1).good()
    pr.register(winner, 2).good()
    pr.reserve(loser, 1, pr.WRITE_EXCLUSIVE).good()
    pr.preempt(winner, 2, 1, pr.WRITE_EXCLUSIVE).good()
    keys = pr.read_keys(winner)

    if how == "kill":
        owner.kill()
    else:
        other.cli.run("gateway", "drain", owner.name)
    group.settle()
    assert set(other.owners().values()) == {other.name}

    assert set(attentions(winner)) == {ALUA_CHANGED}
    assert set(attentions(loser)) == {ALUA_CHANGED, PREEMPTED}
    assert list(telling.groups(winner).values()).count(telling.ACTIVE) == 1
    assert pr.read_keys(loser) == keys
    assert pr.read_reservation(loser) == pr.Holder(2, pr.WRITE_EXCLUSIVE, 0)
    # The refused session goes first: the new owner has not seen a command from the other one yet.
    for refused, allowed in ((loser, winner), (stranger, holder), (fenced, writer)):
        attentions(refused)
        write(refused, 0, pattern(512)).conflict()
        attentions(allowed)
        write(allowed, 0, pattern(512)).good()
    assert cluster.bring(old_epoch) != "ok"
    holder.logout()
    wait.until("RESERVE(6) ends with its session", lambda: write(stranger, 0, pattern(512)).status == scsi.GOOD)


@pytest.mark.parametrize("role", ["owner", "forwarder"])
def test_long_reserve6_ends_with_the_gateway_of_its_session(group, role):
    lost, other = group.gateways
    target = group.disk(lost if role == "owner" else other)
    holder, stranger = (group.log_in(gateway, target) for gateway in group.gateways)
    holder.run(scsi.reserve6()).good()
    write(stranger, 0, pattern(512)).conflict()
    lost.kill()
    wait.until("the reservation ends", lambda: write(stranger, 0, pattern(512)).status == scsi.GOOD, SECONDS, 0.1)


def test_moves_under_load(group, record_property):
    target = group.disk()
    with Load(group, target) as load:
        for gateway in group.gateways * 3:
            group.move(target, gateway)
            assert group.owner(target) is gateway
            load.progress()
    assert [host.failed_paths for host in load.hosts] == [0, 0]
    record_property("note", str(load))


def test_long_drain_add_failback_and_rebuild_under_load(group, context):
    first, second = group.gateways
    loads = [Load(group, target, hosts=1) for target in [group.disk() for _ in range(6)]]

    def owned(**counts):
        wait.until(
            f"the LUNs are spread as {counts}", lambda: Counter(second.owners().values()) == counts, SECONDS, 0.2
        )
        for load in loads:
            load.progress()

    with contextlib.ExitStack() as running:
        for load in loads:
            running.enter_context(load)
        owned(gw1=3, gw2=3)
        second.cli.run("gateway", "drain", first.name)
        owned(gw2=6)
        assert not any(load.hosts[0].failed_paths for load in loads)
        assert first.stop() == 0
        first.start()
        second.cli.run("gateway", "resume", first.name)
        owned(gw1=3, gw2=3)
        third = group.add()
        owned(gw1=2, gw2=2, gw3=2)
        first.kill()
        owned(gw2=3, gw3=3)
        first.start()
        owned(gw1=2, gw2=2, gw3=2)
        third.kill()
        owned(gw1=3, gw2=3)
        shutil.rmtree(third.data_dir)
        rebuilt = Gateway(third.directory, third.name, third.node, third.host)
        context.cleanup.callback(rebuilt.kill)
        group.join(rebuilt)
        owned(gw1=2, gw2=2, gw3=2)
