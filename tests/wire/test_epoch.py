"""LUNs of a failover cluster: they are written by those alone that the cluster names, whatever is reserved."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

from harness import ports, wait
from harness.model import Target
from harness.runner import Context, case, expect, expect_equal
from initiator import reservations as pr
from initiator import scsi
from initiator.session import Session
from wire.clusters import Cluster, key
from wire.support import calm, disk, log_in, pattern, read, write

_NEEDS = ("sanctum", "aptpl")
#: Writes that a host has under way at once, a block each.
_AT_ONCE = 8


def _enrolled(context: Context) -> tuple[Target, Cluster]:
    target = disk(context)
    cluster = Cluster(context, target.luns[0].device.name)
    expect_equal(cluster.enrol(), "ok", "enrolment")
    return target, cluster


@case(needs=_NEEDS)
def test_nobody_takes_a_disk_from_its_cluster(context: Context) -> None:
    """Strangers and late nodes read; they neither write, nor reserve, nor preempt, registered or not."""
    target, cluster = _enrolled(context)
    owner, other = log_in(context, target), log_in(context, target)
    for session in (owner, other):
        write(session, 0, pattern(512)).conflict()
        read(session, 0, 1)
    cluster.give(5, owner)
    pr.register_and_ignore(owner, key(5), aptpl=True).good()
    pr.reserve(owner, key(5), pr.WRITE_EXCLUSIVE_REGISTRANTS).good()
    data = pattern(512)
    write(owner, 0, data).good()
    for foreign in (0x77, key(4, node=2)):
        pr.register_and_ignore(other, foreign).conflict()
    pr.register_and_ignore(other, key(6, node=2)).good()
    other.run(scsi.reserve6()).conflict()
    pr.preempt(other, key(6, node=2), key(5), pr.WRITE_EXCLUSIVE_REGISTRANTS, abort=True).conflict()
    pr.clear(other, key(6, node=2)).conflict()
    write(other, 0, pattern(512)).conflict()
    expect(read(other, 0, 1) == data, "what the owner wrote")

    cluster.give(6, other)
    pr.preempt(other, key(6, node=2), key(5), pr.WRITE_EXCLUSIVE_REGISTRANTS, abort=True).good()
    write(other, 0, pattern(512)).good()
    calm(owner)
    write(owner, 0, pattern(512)).conflict()
    pr.register_and_ignore(owner, key(5)).conflict()


@case(needs=_NEEDS)
def test_calls_that_are_late_or_altered(context: Context) -> None:
    """A call works once more and never later; one that the cluster has not signed, or for another LUN, does not."""
    target, cluster = _enrolled(context)
    one, two = log_in(context, target), log_in(context, target)
    first, second = cluster.call(5, one), cluster.call(7, two)
    expect_equal([cluster.bring(first), cluster.bring(first)], ["ok", "ok"], "the same call twice")
    altered = {**second, "call": {**second["call"], "epoch": 9}}
    expect_equal(cluster.bring(altered), "forbidden", "another epoch than was signed")
    stranger = Cluster(context, cluster.device)
    expect_equal(stranger.bring(stranger.call(9, two)), "forbidden", "another cluster's call")
    expect_equal(stranger.enrol(), "in-use", "another cluster's enrolment")
    elsewhere = _enrolled(context)[1]
    lun = {**second["call"], "lun": f"naa.{elsewhere.shown()['naa']}"}
    expect_equal(cluster.bring({**second, "call": lun}), "forbidden", "a call for another LUN")
    write(one, 0, pattern(512)).good()
    cluster.give(7, two)
    expect_equal(cluster.bring(first), "refused", "an old call")
    wanted = {"id": cluster.id, "epoch": 7, "writers": [two.options.initiator]}
    expect_equal(cluster.shown()["cluster"], wanted, "what is shown")
    told = [event["code"] for event in cluster.server.cli.events() if event["subject"] == cluster.device]
    expect({"owner-changed", "owner-refused"} <= set(told), f"events of the device: {told}")


def _write_until_fenced(session: Session, data: bytes) -> None:
    """Many writes at once, again and again, until the unit takes none of them."""
    statuses = [scsi.GOOD]
    while set(statuses) != {scsi.RESERVATION_CONFLICT}:
        tasks = [session.start(scsi.write10(lba, 1), out=data) for lba in range(_AT_ONCE)]
        statuses = [session.wait(task).status for task in tasks]


def _hand_over(pool: ThreadPoolExecutor, cluster: Cluster, epoch: int, old: Session, new: Session) -> None:
    """The disk goes from one host to the other while the first writes; what the other writes then stays."""
    stale, fresh = pattern(512), pattern(512) * _AT_ONCE
    writing = pool.submit(_write_until_fenced, old, stale)
    wait.until("the old owner's writes", lambda: read(new, 0, 1) == stale)
    cluster.give(epoch, new)
    write(new, 0, fresh).good()
    writing.result(30)
    expect(read(new, 0, _AT_ONCE) == fresh, f"an old owner's write landed in epoch {epoch}")
    calm(old)


@case(seconds=120, needs=_NEEDS)
def test_no_old_write_lands_after_the_answer(context: Context) -> None:
    """The disk goes to and fro under load."""
    target, cluster = _enrolled(context)
    one, two = log_in(context, target), log_in(context, target)
    cluster.give(1, one)
    with ThreadPoolExecutor(1) as pool:
        for epoch in range(2, 42, 2):
            _hand_over(pool, cluster, epoch, one, two)
            _hand_over(pool, cluster, epoch + 1, two, one)


@case(seconds=60, needs=_NEEDS)
def test_owners_outlive_the_service_and_the_target(context: Context) -> None:
    """After kill -9, and under another target, the disk has the same owner; released, it is everybody's."""
    target, cluster = _enrolled(context)
    owner, other = log_in(context, target), log_in(context, target)
    names = owner.options.initiator, other.options.initiator
    cluster.give(5, owner)
    cluster.server.kill()
    cluster.server.restart()
    owner, other = (log_in(context, target, name) for name in names)
    write(owner, 0, pattern(512)).good()
    write(other, 0, pattern(512)).conflict()

    cli = cluster.server.cli
    cli.remove_lun(target.name, target.luns[0].number)
    second = ports.iqn("second")
    moved = Target(second, ())
    cluster.server.add_target(moved)
    context.cleanup.callback(cluster.server.remove_target, second)
    cli.add_lun(second, cluster.device, 1)
    owner, other = (log_in(context, moved, name) for name in names)
    write(other, 0, pattern(512)).conflict()
    write(owner, 0, pattern(512)).good()
    cli.run("device", "release", cluster.device)
    write(other, 0, pattern(512)).good()
    # Only a gate can fence a cluster's VM, so it does not write without one.
    vm = f"iqn.2026-11.local.sanctum:cluster.{cluster.id}.node1.01234567-89ab-cdef-0123-456789abcdef.1"
    write(log_in(context, moved, vm), 0, pattern(512)).conflict()
