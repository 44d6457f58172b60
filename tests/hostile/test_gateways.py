"""The initiator against scripted gateways: RETIRE SESSION, takeovers, and gateways that are dead or cut off."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from harness import wait
from harness.runner import Context
from hostile.driver import Driver
from hostile.support import account, attach, check_read
from hostile.target import BLOCK, BUSY, OPTIMIZED, TRANSITIONING, UNAVAILABLE, Peer, Script, Target, Task
from hostile.test_doubts import all_ready, close_portal, cut_portal, two_controllers
from initiator.pdu import Pdu

_INQUIRY, _WRITE, _RETIRE = 0x12, 0x8A, 0xD7
_LUN_RESET = 5
_OWNER = 1


class Gateways(Script):
    """The owner never answers a write. RETIRE SESSION waits for the test."""

    def __init__(self) -> None:
        self.vendor = b"SANCTUM "
        self.writers: list[Peer] = []
        self.retires: list[tuple[Peer, Task]] = []
        self.access_changes = 0
        self.silent: int | None = None

    def login(self, peer: Peer, pdu: Pdu, keys: dict[str, str]) -> bool:
        return peer.portal == self.silent

    def command(self, peer: Peer, task: Task) -> bool:
        if task.opcode == _RETIRE:
            self.retires.append((peer, task))
        elif task.opcode == _INQUIRY:
            peer.data_in(task, peer.target.inquiry(peer, task.cdb).replace(b"SANCTUM ", self.vendor))
        elif task.opcode == _WRITE and peer.portal == _OWNER:
            self.writers.append(peer)
        elif task.opcode == _WRITE and self.access_changes:
            self.access_changes -= 1
            peer.check(task, 6, 0x2A06)
        else:
            return False
        return True

    def next_retire(self) -> tuple[Peer, Task]:
        return wait.until("RETIRE SESSION arrives", lambda: self.retires).pop(0)


@pytest.fixture
def script() -> Gateways:
    return Gateways()


@pytest.fixture
def target(script: Gateways) -> Iterator[Target]:
    with two_controllers(script) as made:
        yield made


@pytest.fixture
def driver(context: Context) -> Iterator[Driver]:
    with Driver(context.directory) as made:
        yield made


def start_write(script, target, driver):
    attach(driver, target, patience=60.0)
    driver.until_paths("both paths are ready", all_ready)
    write = driver.start("write", lun="a", lba=8, byte=7, blocks=1)
    wait.until("the owner holds the write", lambda: script.writers)
    return write


def test_a_write_is_repeated_only_after_its_session_is_retired(script, target, driver):
    write = start_write(script, target, driver)
    close_portal(target, _OWNER)
    peer, task = script.next_retire()
    assert task.cdb == bytes([_RETIRE, 0]) + script.writers[0].isid + b"\0\2" + bytes(6)
    peer.respond(task, BUSY)
    peer.check(script.next_retire()[1], 2, 0x040A)
    peer.check(script.next_retire()[1], 6, 0x2A06)
    _, task = script.next_retire()
    assert (0, _WRITE) not in target.commands
    peer.respond(task)
    write.result(10)
    assert target.disk[8 * BLOCK] == 7
    assert not target.functions


def test_a_late_response_proves_nothing_about_the_next_session(script, target, driver):
    write = start_write(script, target, driver)
    script.silent = _OWNER
    cut_portal(target, _OWNER)
    peer, late = script.next_retire()
    script.silent = None
    cut_portal(target, _OWNER)
    write.result(10)

    def owner_holds_a_write():
        future = driver.start("write", lun="a", lba=9, byte=9, blocks=1)
        wait.until("the write arrives", lambda: future.done() or len(script.writers) > 1)
        return None if future.done() else future

    write = wait.until("the owner's new session is used", owner_holds_a_write, 30, 0.1)
    close_portal(target, _OWNER)
    _, task = script.next_retire()
    target.commands.clear()
    peer.respond(late)
    peer.respond(task, BUSY)
    _, task = script.next_retire()
    assert (0, _WRITE) not in target.commands
    peer.respond(task)
    write.result(10)


@pytest.mark.parametrize("vendor", ["SANCTUM", "OTHER"])
def test_long_without_retire_session_the_lun_is_reset(script, target, driver, vendor):
    script.vendor = vendor.ljust(8).encode()
    write = start_write(script, target, driver)
    close_portal(target, _OWNER)
    if vendor == "SANCTUM":
        peer, task = script.next_retire()
        peer.check(task, 5, 0x2000)
    write.result(40)
    assert (target.functions, script.retires) == ([_LUN_RESET], [])


def test_access_changes_do_not_fail_a_write(script, target, driver):
    script.silent, script.access_changes = _OWNER, 70
    attach(driver, target)
    driver.call("write", lun="a", lba=8, byte=7, blocks=1)
    assert (script.access_changes, target.disk[8 * BLOCK]) == (0, 7)


@pytest.mark.parametrize("state", [UNAVAILABLE, TRANSITIONING])
def test_attaching_waits_for_a_gateway_with_an_owner(target, driver, state):
    target.states = {1: state, 2: state}
    attach(driver, target, later=True)
    driver.until_paths("both paths wait", lambda paths: all("not ready" in (path["trouble"] or "") for path in paths))
    target.states = {1: state, 2: OPTIMIZED}
    check_read(driver)
    target.states = {1: OPTIMIZED, 2: state}
    check_read(driver)
    assert not driver.seen("PathDown")


def test_luns_are_listed_although_the_first_gateway_is_silent(script, target, driver):
    script.silent = 0
    assert len(driver.call("luns", 10, **account(target))) == 1


def test_the_last_path_can_be_registered_after_the_registered_path_is_lost(script, target, driver):
    script.silent = 0
    attach(driver, target)
    driver.call("register", lun="a", old=0, new=5)
    close_portal(target, _OWNER)
    script.silent = None
    cut_portal(target, 0)
    driver.until_paths("one path is left", lambda paths: paths[0]["state"] == "unregistered")
    read = driver.start("read", lun="a", lba=0, blocks=1)
    assert driver.call("keys", lun="a")["keys"] == [5]
    driver.call("register", lun="a", old=0, new=5)
    read.result(10)
