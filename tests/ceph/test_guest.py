"""A Linux guest with open-iscsi and dm-multipath loses the owner of its LUN."""

import hashlib

import pytest

from ceph.group import SECONDS
from guest import blocks, multipathd, setting
from guest.machine import booted
from harness import wait
from initiator import reservations as pr
from wire.support import pattern, write

SPAN = 256
OPTIMIZED, NON_OPTIMIZED = 50, 10
#: Each pass writes all slots with a new seed and reads them back. It logs the seed and a hash, or an error.
LOAD = (
    f"(n=0; while [ ! -e /tmp/stop ]; do n=$((n+1)); writer {multipathd.DEVICE} $n 0 {SPAN} {SPAN} direct /dev/null w 2>&1; "
    f"echo $n $(dd if={multipathd.DEVICE} bs={SPAN * blocks.BLOCK} count=1 iflag=direct 2>/dev/null | md5sum); "
    "done >/tmp/passes; touch /tmp/stopped)"
)


def content(seed):
    return b"".join(blocks.content(seed, number) for number in range(SPAN))


def wait_for_paths(guest, **wanted):
    wait.until(f"multipathd shows {wanted}", lambda: multipathd.priorities(guest) == wanted, 2 * SECONDS, 1)


def progress(guest):
    def passes():
        return int(guest.run("touch /tmp/passes; wc -l </tmp/passes").good())

    goal = passes() + 2
    wait.until("the guest's load continues", lambda: passes() >= goal, SECONDS, 0.5)


@pytest.mark.timeout(600)
def test_long_guest_loses_the_owner(group, context, record_property):
    """The owner loses power and gets its LUN back under load. Then it freezes, and thaws after the last write."""
    owner, other = group.gateways
    target = group.disk(owner)
    with booted(setting.debian_kernel(), [multipathd.initramfs(context.directory)], context.directory) as (guest,):
        multipathd.start(guest)
        for gateway, node in ((owner, "/dev/sda"), (other, "/dev/sdb")):
            guest.log_in(target.name, gateway.port, host=gateway.host).good()
            guest.run(f"sg_persist --out --register --param-sark=7 {guest.device(node)}").good()
        guest.run("sg_persist --out --reserve --param-rk=7 --prout-type=5 /dev/sda").good()
        wait_for_paths(guest, sda=OPTIMIZED, sdb=NON_OPTIMIZED)
        guest.background(LOAD)
        progress(guest)
        with owner.powered_off():
            wait_for_paths(guest, sdb=OPTIMIZED)
            progress(guest)
        owner.start()
        wait_for_paths(guest, sda=OPTIMIZED, sdb=NON_OPTIMIZED)
        progress(guest)
        with owner.frozen():
            wait_for_paths(guest, sdb=OPTIMIZED)
            progress(guest)
            guest.run("touch /tmp/stop").good()
            guest.until("[ -e /tmp/stopped ]")
        wait_for_paths(guest, sda=OPTIMIZED, sdb=NON_OPTIMIZED)
        passes = guest.run("cat /tmp/passes").good().splitlines()
        assert [line for line in guest.kernel_complaints() if "dm-0" in line] == []
    assert passes == [f"{seed} {hashlib.md5(content(seed)).hexdigest()} -" for seed in range(1, len(passes) + 1)]
    assert group.ceph.export(target.luns[0].device.name).startswith(content(len(passes)))
    stranger = group.log_in(other, target)
    assert pr.read_keys(stranger)[1] == [7, 7]
    write(stranger, 0, pattern(512)).conflict()
    record_property("note", f"{len(passes) * SPAN} verified writes")
