"""A verifying load from hosts that use all gateways in turn and fail over like a multipath driver.

Each host reads a slot back before it overwrites it, so a lost write, a late write and a stale read all show as a wrong
version. A failed path's connection stays open: its gateway cannot tell that the commands were retried elsewhere.
"""

from __future__ import annotations

import contextlib
import itertools
import struct
import threading
import time
from collections.abc import Callable, Sequence
from functools import partial

from ceph.group import SECONDS, Gateway, Group
from harness import ports, wait
from harness.model import Target
from initiator import scsi
from initiator.connection import Silent
from initiator.session import Pending, Session

_SLOT, _SLOTS, _DEPTH = 4096, 32, 4
#: A path fails after this much silence, and the same again for a NOP-Out.
_SILENCE = 1.5
_TRANSITIONING, _UNAVAILABLE = (0x04, 0x0A), (0x04, 0x0C)


def retryable(result: scsi.Result) -> bool:
    """Whether a multipath initiator repeats the command instead of reporting an I/O error."""
    if result.sense:
        return result.sense.key == scsi.UNIT_ATTENTION or result.sense.code in (_TRANSITIONING, _UNAVAILABLE)
    return result.status in (scsi.BUSY, scsi.TASK_SET_FULL)


def attentions(session: Session) -> list[tuple[int, int]]:
    """Waits until the LUN answers, and returns the unit attentions that came first."""
    seen = []

    def ready() -> bool:
        result = session.run(scsi.test_unit_ready())
        if result.sense and result.sense.key == scsi.UNIT_ATTENTION:
            seen.append(result.sense.code)
        assert retryable(result) or result.status in (scsi.GOOD, scsi.RESERVATION_CONFLICT), result
        return not retryable(result)

    wait.until("the LUN is ready", ready, SECONDS)
    return seen


def _content(slot: int, version: int) -> bytes:
    return struct.pack(">II", slot if version else 0, version) * (_SLOT // 8)


def _await(session: Session, task: Pending, deadline: float) -> scsi.Result:
    while True:
        assert time.monotonic() < deadline, "a command hangs on a live path"
        try:
            return session.wait(task, _SILENCE)
        except Silent:
            session.ping(seconds=_SILENCE)


class Host:
    """An initiator with a path to each gateway, and a range of slots."""

    def __init__(self, group: Group, target: Target, number: int) -> None:
        name, self._cleanup = ports.iqn("load"), group.cleanup
        #: The paths that are in use.
        self.sessions = {gateway: group.log_in(gateway, target, name) for gateway in group.running()}
        self.logins = {gateway: session.options for gateway, session in self.sessions.items()}
        self.versions = dict.fromkeys(range(number * _SLOTS, (number + 1) * _SLOTS), 0)
        self.rounds = self.failed_paths = 0
        self.longest_pause = 0.0
        self._slots = itertools.cycle(self.versions)
        self._reads, self._writes = itertools.cycle(self.logins), itertools.cycle(reversed(self.logins))
        self._unavailable: dict[Gateway, Session] = {}

    def restore(self, gateway: Gateway) -> None:
        """Checks a failed path, and puts it back into use if it works."""
        if gateway in self.sessions:
            return
        with contextlib.suppress(OSError):
            session = self._unavailable.pop(gateway, None)
            if session is None:
                session = Session(gateway.host, gateway.port, self.logins[gateway], 2 * _SILENCE)
                self._cleanup.callback(session.connection.close)
            result = _await(session, session.start(scsi.test_unit_ready()), time.monotonic() + SECONDS)
            assert result.status == scsi.GOOD or retryable(result), f"path check on {gateway}: {result}"
            (self._unavailable if retryable(result) else self.sessions)[gateway] = session

    def _run(self, commands: Sequence[tuple[bytes, bytes]], write: bool) -> list[scsi.Result]:
        begin, paths = time.monotonic(), self._writes if write else self._reads
        # The first retries stay on the same path, unless it has failed.
        choices = itertools.chain([next(paths)] * 3, paths)

        def attempt() -> list[scsi.Result] | None:
            gateway = next(choices)
            if not (session := self.sessions.get(gateway)):
                return None
            try:
                tasks = [session.start(cdb, out=out, expect_in=0 if write else _SLOT) for cdb, out in commands]
                results = [_await(session, task, begin + SECONDS) for task in tasks]
            except OSError:
                self.failed_paths += 1
                del self.sessions[gateway]
                return None
            for result in results:
                assert result.status == scsi.GOOD or retryable(result), f"I/O error on {gateway}: {result}"
            if any(result.sense and result.sense.code == _UNAVAILABLE for result in results):
                self._unavailable[gateway] = session
                del self.sessions[gateway]
            return None if any(map(retryable, results)) else results

        results = wait.until("I/O succeeds on some path", attempt, SECONDS, 0.005)
        self.longest_pause = max(self.longest_pause, time.monotonic() - begin)
        return results

    def step(self) -> None:
        """Verifies the next slots and overwrites them."""
        slots, blocks = list(itertools.islice(self._slots, _DEPTH)), _SLOT // 512
        found = self._run([(scsi.read10(slot * blocks, blocks), b"") for slot in slots], write=False)
        for slot, result in zip(slots, found, strict=True):
            self.verify(slot, result.data)
            self.versions[slot] += 1
        writes = [(scsi.write10(slot * blocks, blocks), _content(slot, self.versions[slot])) for slot in slots]
        self._run(writes, write=True)
        self.rounds += 1

    def verify(self, slot: int, data: bytes) -> None:
        """Fails unless `data` is the last acknowledged version of a slot."""
        version = self.versions[slot]
        assert data == _content(slot, version), (
            f"slot {slot}, version {version}: {set(struct.iter_unpack('>II', data))}"
        )


class Load:
    """Runs on a new, unencrypted LUN for the length of a `with` block, then checks the image in Ceph."""

    def __init__(self, group: Group, target: Target, hosts: int = 2) -> None:
        self.hosts = [Host(group, target, number) for number in range(hosts)]
        self._export = partial(group.ceph.export, target.luns[0].device.name)
        self._stop = threading.Event()
        self._failures: list[Exception] = []
        steps: list[tuple[Callable[[], None], float]] = [(host.step, 0.005) for host in self.hosts]
        steps += [(partial(host.restore, gateway), 0.2) for host in self.hosts for gateway in host.logins]
        self._threads = [threading.Thread(target=self._repeat, args=step, daemon=True) for step in steps]

    def _repeat(self, step: Callable[[], None], interval: float) -> None:
        try:
            while not self._stop.wait(interval):
                step()
        except Exception as failure:
            self._failures.append(failure)
            self._stop.set()

    def __enter__(self) -> Load:
        for thread in self._threads:
            thread.start()
        self.progress()
        return self

    def __exit__(self, error: object, *_: object) -> None:
        self._stop.set()
        if error:
            return
        self._until("the load stops", lambda: not any(thread.is_alive() for thread in self._threads))
        image = self._export()
        for host in self.hosts:
            for slot in host.versions:
                host.verify(slot, image[slot * _SLOT : (slot + 1) * _SLOT])

    def _until(self, what: str, condition: Callable[[], bool]) -> None:
        wait.until(what, lambda: self._failures or condition(), 2 * SECONDS)
        if self._failures:
            raise self._failures[0]

    def progress(self) -> None:
        """Waits until every slot was verified and overwritten twice more."""
        goals = {host: host.rounds + 2 * _SLOTS // _DEPTH for host in self.hosts}
        self._until("the load continues", lambda: all(host.rounds > goal for host, goal in goals.items()))

    def recover(self) -> None:
        """Waits until the load runs on all paths again."""
        self.progress()
        self._until("all paths work", lambda: all(len(host.sessions) == len(host.logins) for host in self.hosts))
        self.progress()

    def __str__(self) -> str:
        writes, pause = sum(host.rounds for host in self.hosts) * _DEPTH, max(host.longest_pause for host in self.hosts)
        return f"{writes} verified writes, longest pause {pause:.2f} s"
