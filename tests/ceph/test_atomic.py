"""WRITE ATOMIC across two RADOS objects."""

import json

from ceph.cluster import POOL
from ceph.group import SECONDS
from harness import wait
from harness.model import MIB
from initiator.blocks import write_atomic16
from wire.support import pattern, read, write

OFFSET = 4 * MIB - 4096
LBA = OFFSET // 512


def pool_flags(ceph):
    return ceph.ceph("osd", "dump")["pools"][0]["flags_names"].split(",")


def test_the_next_owner_undoes_only_an_unfinished_write(ceph, group):
    first, second = group.gateways
    target, data = group.disk(first), pattern(8192)
    group.log_in(second, target).run(write_atomic16(LBA, 16), out=data).good()
    group.move(target, second)
    session = group.log_in(second, target)
    assert read(session, LBA, 16) == data

    # The state after an owner has died with one of the two objects written.
    write(session, LBA, pattern(4096)).good()
    log = "sanctum.undo." + json.loads(ceph.rbd("info", "--format", "json", target.luns[0].device.name))["id"]
    ceph.run("rados", "-p", POOL, "stat", log)
    ceph.run("rados", "-p", POOL, "setomapval", log, str(OFFSET), "x" * 8192)
    group.move(target, first)
    assert read(group.log_in(first, target), LBA, 16) == b"x" * 8192
    assert ceph.run("rados", "-p", POOL, "listomapkeys", log) == b""


def test_long_a_write_that_half_fits_a_full_pool_changes_nothing(ceph, group):
    target, old = group.disk(group.gateways[0]), pattern(4096)
    session = group.log_in(group.gateways[0], target)
    # Creates the undo log, and only the first of the two objects.
    session.run(write_atomic16(LBA + 16 * MIB // 512, 16), out=pattern(8192)).good()
    write(session, LBA, old).good()
    ratios = ("set-nearfull-ratio", "set-backfillfull-ratio", "set-full-ratio")
    try:
        for ratio in ratios:
            ceph.ceph("osd", ratio, "0.0001")
        wait.until("the pool is full", lambda: "full" in pool_flags(ceph), SECONDS, 1)
        sense = session.run(write_atomic16(LBA, 16), out=pattern(8192)).sense
        assert sense.code == (0x27, 0x07)
        assert read(session, LBA, 16) == old + bytes(4096)
    finally:
        for ratio in ratios:
            ceph.ceph("osd", ratio, "0.95")
