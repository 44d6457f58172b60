"""Cluster disks: one host at a time writes, whatever happens to the others, to processes and to the SAN."""

from __future__ import annotations

import os
import signal
import threading
import time

from attach.owned import Node, Refused, Unit, Writer, contents, key, keys, unit
from attach.support import needs_root
from harness import programs, wait
from harness.runner import Context, case, expect, expect_equal
from multipath.site import Site

#: WRITE EXCLUSIVE, REGISTRANTS ONLY.
REGISTRANTS_ONLY = 5


def _refused(node: Node, epoch: int) -> Refused:
    try:
        node.claim(epoch)
    except Refused as refused:
        return refused
    raise AssertionError(f"node {node.number} was let in with epoch {epoch}")


@case(seconds=120)
def test_takeover_while_the_owner_writes(context: Context) -> None:
    """The next owner's first write is later than everything that the last one's ever does."""
    disk = unit(context)
    one, two = Node(context, disk, 1), Node(context, disk, 2)
    with disk.seen_by("judge") as judge:
        old = Writer(one.take(1), 0x11)
        old.until(50)
        new = Writer(two.take(2), 0x22)
        # A whole round: each block of the region is the new owner's.
        new.until(600)
        expect_equal(contents(judge), {0x22}, "what stands on the disk")
        old.until_failed()
        expect("another host" in one.lost(), f"the old owner says: {one.lost()}")
        new.until(600)
        new.stop()
        old.stop()
        expect_equal(contents(judge), {0x22}, "what stands on the disk")
        expect_equal(keys(judge), [key(2, 2)], "the keys")
        # Back again, as after a failover that was a mistake.
        back = Writer(one.take(3), 0x33)
        back.until(600)
        back.stop()
        expect_equal(contents(judge), {0x33}, "what stands on the disk")
        expect_equal(keys(judge), [key(1, 3)], "the keys")
    context.note(f"claimed in {two.seconds['claim'] * 1000:.0f} ms, there {two.seconds['raise'] * 1000:.0f} ms later")


@case(seconds=60)
def test_late_claim_goes_back(context: Context) -> None:
    """Who comes with an old epoch is refused and leaves nothing; the owner does not notice."""
    disk = unit(context)
    one, two = Node(context, disk, 1), Node(context, disk, 2)
    with disk.seen_by("judge") as judge:
        owner = Writer(two.take(5), 0x22)
        refused = _refused(one, 3)
        expect(refused.lasting and "node 2 (epoch 5)" in str(refused), str(refused))
        expect("node 2 (epoch 5)" in str(_refused(one, 5)), "two of one epoch cannot be")
        expect_equal(keys(judge), [key(2, 5)], "the keys")
        # One that froze after it had registered: its key is taken away.
        with disk.seen_by("late") as late:
            late.call("register", lun="a", old=0, new=key(1, 4))
            wait.until("the late key is gone", lambda: keys(judge) == [key(2, 5)], 10)
        owner.until(100)
        owner.stop()
        expect_equal(two.lost(), "", "what the owner says")


@case(seconds=60)
def test_claims_at_once(context: Context) -> None:
    """Of two hosts that claim at the same moment, the later epoch has the disk, and alone."""
    disk = unit(context)
    one, two = Node(context, disk, 1), Node(context, disk, 2)
    with disk.seen_by("judge") as judge:
        for epoch in range(10, 20, 2):
            refused: list[str] = []

            def late(epoch: int = epoch, refused: list[str] = refused) -> None:
                try:
                    one.take(epoch)
                except Refused as why:
                    refused.append(str(why))

            other = threading.Thread(target=late)
            other.start()
            two.take(epoch + 1)
            other.join(40)
            expect(not other.is_alive(), "a claim hangs")
            wait.until("one key", lambda epoch=epoch: keys(judge) == [key(2, epoch + 1)], 10)
            wait.until("the earlier epoch is out", lambda refused=refused: refused or one.lost(), 10)
            expect_equal(two.lost(), "", "what the later one says")


@case(seconds=60)
def test_strangers_stay(context: Context) -> None:
    """A key of somebody else's is told and not touched; one that takes the disk from its owner is noticed."""
    disk = unit(context)
    node = Node(context, disk, 1)
    stranger = 0x5EED
    with disk.seen_by("stranger") as other:
        other.call("register", lun="a", old=0, new=stranger)
        refused = _refused(node, 1)
        expect(refused.lasting and "iqn.2026-11.test:stranger" in str(refused), str(refused))
        expect_equal(keys(other), [stranger], "the keys")
        other.call("register", lun="a", old=stranger, new=0)
        writer = Writer(node.take(1), 0x11)
        writer.until(20)
        other.call("register", lun="a", old=0, new=stranger)
        writer.until(20)
        other.call("preempt_and_abort", lun="a", key=stranger, victim=key(1, 1), kind=REGISTRANTS_ONLY)
        writer.until_failed()
        wait.until("the loss is told", node.lost, 5)


@case(seconds=60)
def test_held_and_given_back(context: Context) -> None:
    """A claim alone shows no disk, and goes with the service that made it; a disk in use is not given back."""
    disk = unit(context)
    node = Node(context, disk, 1)
    with disk.seen_by("judge") as judge:
        for end in (lambda: node.call("abandon"), node.crash):
            node.claim(1)
            expect_equal(keys(judge), [key(1, 1)], "the keys")
            expect(not (node.directory / "mnt").exists(), "there is a disk already")
            end()
            wait.until("the claim is given back", lambda: not keys(judge), 10)
        device = node.take(2)
        with device.open("rb+") as used:
            used.write(b"\x77" * 4096)
            # Whoever has it open has a while to close it.
            threading.Timer(0.5, used.close).start()
            node.give_back()
        expect_equal(keys(judge), [], "the keys")
        expect(not device.exists() or not (node.directory / "mnt" / "disk").exists(), "the disk is there still")
        first = bytes.fromhex(judge.call("read", lun="a", lba=0, blocks=8)["data"])
        expect_equal(set(first), {0x77}, "what was written last")
        expect("not been started" in node.lost(), node.lost())
        # Again, and of another epoch: done without effect.
        node.give_back()
        node.call("drop_now", epoch=1)
    context.note(f"given back in {node.seconds['give_back'] * 1000:.0f} ms")


@case(seconds=120)
def test_san_killed_and_restarted(context: Context) -> None:
    """The SAN's service dies and comes back: a pause, and nobody else gets in."""
    disk = unit(context)
    node = Node(context, disk, 1)
    writer = Writer(node.take(1), 0x11)
    for _ in range(2):
        writer.until(50)
        context.server.kill()
        # The disk is not lost by that.
        expect_equal(node.lost(), "", "what the node says")
        context.server.restart()
        writer.until(50)
    writer.stop()
    with disk.seen_by("judge") as judge:
        expect_equal(keys(judge), [key(1, 1)], "the keys")
        expect("node 1 (epoch 1)" in str(_refused(Node(context, disk, 2), 0)), "an older epoch is refused as before")
    context.note(f"longest pause {writer.longest:.1f} s")


@case(seconds=120)
def test_dropped_while_the_san_is_frozen(context: Context) -> None:
    """Without an answer from the SAN: errors at once, and nothing that is written after that."""
    disk = unit(context)
    node = Node(context, disk, 1)
    with disk.seen_by("judge") as judge:
        writer = Writer(node.take(1), 0x11)
        writer.until(600)
        os.kill(context.server.pid(), signal.SIGSTOP)
        try:
            began = time.monotonic()
            node.drop_now()
            writer.until_failed()
            took = time.monotonic() - began
        finally:
            os.kill(context.server.pid(), signal.SIGCONT)
        expect(took < 2, f"it took {took:.1f} s")
        writer.stop()
        expect_equal(contents(judge), {0x11}, "what stands on the disk")
        # In the same epoch, too: what was on its way has ended before that.
        again = Writer(node.take(1), 0x12)
        again.until(600)
        again.stop()
        expect_equal(contents(judge), {0x12}, "what stands on the disk")
    context.note(f"errors after {took * 1000:.0f} ms")


@case(seconds=120)
def test_claimed_again_in_the_same_epoch(context: Context) -> None:
    """The registration stands already: the disk comes as soon as in a new epoch, each time."""
    node = Node(context, unit(context), 1)
    longest = 0.0
    for _ in range(20):
        node.take(1)
        longest = max(longest, node.seconds["raise"])
        node.drop_now()
    expect(longest < 20, f"it took {longest:.1f} s")
    context.note(f"at most {longest * 1000:.0f} ms")


@case(seconds=120)
def test_processes_killed(context: Context) -> None:
    """The service killed: its next run finds the disk. The disk's own process killed, or frozen: a new claim."""
    disk = unit(context)
    node = Node(context, disk, 1)
    with disk.seen_by("judge") as judge:
        device = node.take(1)
        writer = Writer(device, 0x11)
        node.crash()
        writer.until(50)
        expect_equal(node.look(), device, "its device")
        os.kill(node.process(), signal.SIGKILL)
        writer.until_failed()
        wait.until("the loss is told", node.lost, 5)
        writer.stop()
        writer = Writer(node.take(1), 0x12)
        writer.until(600)
        expect_equal(contents(judge), {0x12}, "what stands on the disk")
        frozen = node.process()
        os.kill(frozen, signal.SIGSTOP)
        node.drop_now()
        writer.until_failed()
        writer.stop()
        expect_equal(keys(judge), [key(1, 1)], "the keys that the next owner finds")
        Node(context, disk, 2).take(2)
        expect_equal(keys(judge), [key(2, 2)], "the keys")


@case(needs=("sanctum",), seconds=180)
def test_paths_lost_and_back(context: Context) -> None:
    """A path that is away when the disk is claimed, or later: the other carries on, and it is registered again."""
    needs_root()
    site = Site(context, programs.directory())
    host = site.host()
    cables = site.cables_of(host)
    disk = Unit(context, site.target, 0, site.portals, site.host().words([]))
    node = Node(context, disk, 1, host.words([]))
    with disk.seen_by("judge") as judge:
        cables[1].swallow()
        writer = Writer(node.take(1), 0x11)
        writer.until(50)
        expect_equal(keys(judge), [key(1, 1)], "the keys of one path")
        cables[1].mend()
        wait.until("the other one is registered", lambda: keys(judge) == [key(1, 1)] * 2, 60)
        cables[0].swallow()
        writer.until(50)
        cables[0].mend()
        writer.until(50)
        writer.stop()
        # Its own registrations of earlier epochs are in nobody's way, whichever path comes first.
        for epoch in range(2, 8):
            node.take(epoch)
            wait.until("both paths", lambda epoch=epoch: keys(judge) == [key(1, epoch)] * 2, 10)
            expect_equal(node.lost(), "", "what the node says")
    context.note(f"longest pause {writer.longest:.1f} s")
