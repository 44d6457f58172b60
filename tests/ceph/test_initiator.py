"""Sanctum's initiator through two gateways. `perf/ceph_failover.py` judges the length of the pauses."""

from __future__ import annotations

import pytest

from ceph import network
from ceph.attached import attached
from ceph.group import SECONDS
from harness import wait


def test_io_follows_the_owner_and_survives_its_power_loss(group, context):
    first, second = group.gateways
    target = group.disk(first)
    with attached(group, target) as disk:
        disk.prefers(first)
        disk.longest_pause()
        group.move(target, second)
        disk.prefers(second)
        context.note(f"planned switch {disk.longest_pause():.3f} s")
        with second.powered_off():
            context.note(f"power loss {disk.longest_pause():.2f} s")
            disk.prefers(first, ready=1)
        assert not disk.driver.seen("UnitReset")


def test_long_io_survives_a_frozen_cut_off_or_stopped_owner(group, context):
    first, second = group.gateways
    target = group.disk(first)
    with attached(group, target) as disk:
        disk.prefers(first)
        for name, fault in (("frozen", first.frozen), ("cut from Ceph", lambda: first.cut(network.CEPH))):
            with fault():
                group.owner(target, other_than=first)
                context.note(f"{name} {disk.longest_pause():.2f} s")
            group.settle()
            group.move(target, first)
            disk.prefers(first)
        disk.longest_pause()
        first.stop()
        disk.prefers(second, ready=1)
        context.note(f"clean stop {disk.longest_pause():.3f} s")
        assert not disk.driver.seen("UnitReset")


def test_long_a_slow_ceph_costs_no_session(group):
    target = group.disk(group.gateways[0])
    with attached(group, target) as disk:
        disk.prefers(group.gateways[0])
        with group.ceph.frozen(), pytest.raises(wait.TimedOut):
            wait.until("a session is lost", lambda: disk.driver.seen("PathDown"), SECONDS / 2)
        assert disk.longest_pause() > SECONDS / 3
        assert not disk.driver.seen("PathDown")
