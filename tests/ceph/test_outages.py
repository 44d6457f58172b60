"""A Ceph cluster that is full, slow, or without its monitor."""

import time

import pytest

from ceph import network
from ceph.cluster import POOL, Ceph
from ceph.group import SECONDS, Group
from ceph.load import Load, attentions, retryable
from harness import wait
from harness.cli import CommandFailed
from harness.model import MIB
from initiator import scsi
from initiator.connection import Silent
from initiator.session import ABORT_TASK, LUN_RESET, Session
from wire import support
from wire.support import pattern, read, simple, write


@pytest.fixture
def ceph(bridge, context):
    """A cluster for each test."""
    return context.cleanup.enter_context(Ceph(context.directory / "ceph", network.CEPH))


def set_full(ceph, full):
    for ratio in ("nearfull", "backfillfull", "full"):
        ceph.ceph("osd", f"set-{ratio}-ratio", "0.00001" if full else "0.95")

    def flagged():
        return "full" in ceph.ceph("osd", "dump")["pools"][0]["flags_names"].split(",")

    wait.until("the pool's full flag changes", lambda: flagged() == full, SECONDS, 0.5)


def test_long_full_cluster_refuses_writes_and_serves_reads(ceph, group):
    target, data = group.disk(group.gateways[0]), pattern(MIB)
    write(group.log_in(group.gateways[0], target), 0, data).good()
    set_full(ceph, True)
    for gateway in group.gateways:
        session = group.log_in(gateway, target)
        # SPACE ALLOCATION FAILED WRITE PROTECT, as on a thin image.
        write(session, 16 * MIB // 512, data).check(scsi.DATA_PROTECT, 0x27, 0x07)
        assert read(session, 0, MIB // 512) == data
    set_full(ceph, False)
    attentions(session)
    write(session, 16 * MIB // 512, data).good()
    assert group.owner(target) is group.gateways[0]


def test_long_frozen_osd_is_a_pause_for_rbd_luns_only(ceph, group, record_property):
    """The outage lasts as long as Ceph takes to notice a dead OSD host."""
    owner, outage = group.gateways[0], 22
    target, local = group.disk(owner), simple("local")
    owner.add_target(local)
    session, latencies = group.log_in(owner, local), []
    with Load(group, target) as load:
        with ceph.frozen():
            end = time.monotonic() + outage

            def use_the_file():
                begin, data = time.monotonic(), pattern(4096)
                write(session, 0, data).good()
                assert read(session, 0, 8) == data
                latencies.append(time.monotonic() - begin)
                return begin > end

            wait.until("the end of the outage", use_the_file, 2 * outage)
        load.recover()
    assert all(host.longest_pause > outage - 1 for host in load.hosts)
    assert [host.failed_paths for host in load.hosts] == [0, 0]
    assert max(latencies) < 1
    record_property("note", f"{load}; longest write and read on the file LUN: {max(latencies) * 1000:.0f} ms")


def test_long_takeover_waits_for_the_monitor(ceph, group):
    owner, other = group.gateways
    target = group.disk(owner)
    with Load(group, target) as load:
        ceph.kill("mon.a")
        load.progress()
        session = group.log_in(other, target)
        owner.kill()

        def not_ready():
            result = write(session, 8192, pattern(512))
            assert result.status != scsi.GOOD, "the LUN was taken over without blocklisting its owner"
            return result.sense and result.sense.key == scsi.NOT_READY

        wait.until("the LUN is not ready", not_ready, SECONDS)
        ceph.start("mon.a")
        load.progress()


@pytest.mark.parametrize("function", [ABORT_TASK, LUN_RESET], ids=["abort_task", "lun_reset"])
def test_long_forwarded_write_does_not_land_after_its_abort(ceph, group, function):
    target = group.disk(group.gateways[0])
    direct, forwarded = (group.log_in(gateway, target) for gateway in group.gateways)
    data = pattern(512)
    with ceph.frozen():
        task = forwarded.start(scsi.write10(0, 1), out=pattern(512))
        with pytest.raises(Silent):
            forwarded.wait(task, 0.5)
        abort = forwarded.start_manage(function, task=task if function == ABORT_TASK else None)
        # The write is in the OSD's queue, so the abort cannot complete.
        with pytest.raises(Silent):
            forwarded.await_answer(abort, 0.5)
    assert forwarded.await_answer(abort).bhs[2] == 0
    for session in (direct, forwarded):
        attentions(session)
    write(direct, 0, data).good()
    assert read(forwarded, 0, 1) == data
    assert task.result is None


def test_long_lun_leaves_a_gateway_that_cannot_open_it(ceph, context):
    """The second gateway's key has no access to the images' pool."""
    ceph.create_pool("images")
    group = Group(ceph, context.directory, context.cleanup, 1)
    targets = [group.disk(more={"pool": "images"}) for _ in range(2)]
    caps = ["mon", "profile rbd", "osd", f"profile rbd pool={POOL}"]
    ceph.keyring.write_bytes(ceph.run("ceph", "auth", "get-or-create", "client.limited", *caps))
    ceph.user = "limited"
    first, limited = group.gateways[0], group.add()
    session = group.log_in(first, targets[0])
    with pytest.raises(CommandFailed):
        first.cli.run("gateway", "move", targets[0].luns[0].device.name, limited.name)
    attentions(session)
    write(session, 0, pattern(512)).good()
    assert all(group.owner(target) is first for target in targets)


@pytest.mark.timeout(600)
def test_long_slow_osd_still_serves_io(ceph, group, record_property):
    """A heartbeat takes longer than an owner's normal lease."""
    target = group.disk(group.gateways[0])
    ceph.ceph("config", "set", "osd", "osd_debug_inject_dispatch_delay_duration", "0.25")
    ceph.ceph("config", "set", "osd", "osd_debug_inject_dispatch_delay_probability", "1")
    wait.until("Ceph is slow", lambda: group.gateways[0].status()["ceph_latency_us"] > 1_500_000, SECONDS, 0.1)

    def run(session, cdb, **data):
        def attempt():
            result = session.run(cdb, **data)
            return not retryable(result) and result.good()

        # The OSD handles four messages a second, so a health probe of the image can delay a command by a minute.
        return wait.until("the command completes", attempt, 3 * SECONDS)

    begin = time.monotonic()
    for gateway in group.gateways * 2:
        # A session that waited for its turn would not answer the target's pings.
        session = Session(gateway.host, gateway.port, support.options(target.name), 3 * SECONDS)
        group.cleanup.callback(session.connection.close)
        data = pattern(512)
        run(session, scsi.write10(0, 1), out=data)
        assert run(session, scsi.read10(0, 1), expect_in=512).data == data
        session.connection.close()
    assert group.owner(target) is group.gateways[0]
    record_property("note", f"8 commands in {time.monotonic() - begin:.1f} s")
