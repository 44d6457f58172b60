"""What a machine has beside its disks: firmware that notes things, an optical drive, and an agent in its guest."""

from __future__ import annotations

import os

from harness import wait
from harness.runner import Context, case, expect, expect_equal
from machines.host import Disk, Host, Refused, image

#: Where variables say what they are.
_SIGNATURE = (40, b"_FVH")


def _is_begun(variables: Disk) -> bool:
    place, signature = _SIGNATURE
    return variables.path.read_bytes()[place : place + len(signature)] == signature


@case(seconds=240)
def test_uefi_keeps_its_variables(context: Context) -> None:
    """They begin on an empty disk, and are written on both sides of a move; nothing else is written over."""
    disk, guest = Disk(context), image(context, 8)
    variables = Disk(context, "variables", 1 << 20)
    here = Host(context, "node")
    here.start(disk, guest, variables=variables)
    expect(_is_begun(variables), "an empty disk has not got any variables")
    first = variables.path.read_bytes()
    here.call("run")
    disk.goes_on(120)
    noted = variables.path.read_bytes()
    expect(noted != first, "UEFI has noted nothing")

    there = Host(context, "node")
    there.start(disk, guest, variables=variables, arrives=True)
    expect_equal(variables.path.read_bytes(), noted, "variables while the other node may write them")
    port = there.call("receive", host="127.0.0.1")
    here.call("send", host="127.0.0.1", port=port)
    here.call("copied")
    here.call("release")
    there.call("arrived")
    there.call("run")
    disk.goes_on()
    for host in (here, there):
        host.call("quit")
    expect_equal(variables.path.read_bytes(), noted, "variables after a move")

    other = Disk(context, "other", 1 << 20)
    with other.path.open("r+b") as file:
        file.write(os.urandom(4096))
    try:
        Host(context, "node").start(disk, guest, variables=other)
    except Refused as why:
        expect("contains other data" in str(why), str(why))
    else:
        raise AssertionError("UEFI writes over a disk with something else on it")


@case(seconds=120)
def test_optical_drive(context: Context) -> None:
    """Its disk is taken out and put in again, however often that is asked for."""
    host = Host(context, "node")
    host.start(Disk(context), image(context, 8), optical=Disk(context, "installer", 1 << 20))
    expect("drive1" in host.call("drives"), "the drive is empty at first")
    for _ in range(2):
        host.call("eject", number=1)
        expect("drive1" not in host.call("drives"), "the drive is not empty")
    for _ in range(2):
        host.call("insert", number=1)
        expect("drive1" in host.call("drives"), "the drive is empty")


@case(seconds=180)
def test_memory_is_kept(context: Context) -> None:
    """A machine that was off goes on where it was, once; its guest would tell if a page of its memory was another one."""
    disk, guest, memory = Disk(context), image(context, 64), Disk(context, "memory", 512 << 20)
    kept = {"disk": [str(memory.socket), ""], "since": 3}
    host = Host(context, "node")
    host.start(disk, guest)
    expect(not host.call("restore", **kept), "an empty disk has memory")
    host.call("run")
    disk.goes_on(60)
    host.call("save", **kept)
    host.call("quit")
    last = disk.count()

    other = Host(context, "node")
    other.start(disk, guest)
    expect(not other.call("restore", **{**kept, "since": 4}), "memory is used that may be old")
    expect(other.call("restore", **kept), "the memory is not there")
    expect(not other.running(), "the guest runs before it is told to")
    expect_equal(disk.count(), last, "records while it was off")
    other.call("run")
    disk.goes_on()
    again = Host(context, "node")
    again.start(disk, guest)
    expect(not again.call("restore", **kept), "the same memory is used twice")


@case(seconds=180)
def test_agent_of_a_guest(context: Context) -> None:
    """A guest says who it is, and its clock is set where it is wrong."""
    disk, host = Disk(context), Host(context, "node")
    host.start(disk, image(context, 8, agent=True), more=["-rtc", "base=2001-02-03T04:05:06"])
    host.call("run")
    disk.goes_on(60)

    def answers() -> bool:
        try:
            return bool(host.call("inside"))
        except Refused:
            return False

    wait.until("the agent answers", answers, 60)
    expect_equal(host.call("inside"), {"name": "counter", "system": "Counter 1", "addresses": []}, "the guest")
    expect(host.call("set-clock") > 20 * 365 * 24 * 3600 * 1000, "its clock was right")
    behind = host.call("set-clock")
    expect(abs(behind) < 1000, f"its clock is {behind} ms behind after it was set")
