"""Sanctum's initiator on a gateway LUN, with writers that verify their data and time each command."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from ceph.group import SECONDS, Gateway, Group
from harness import ports, wait
from harness.model import Target
from hostile.driver import Driver

WRITERS = 4
_BLOCKS = 8
_SLOTS = 64


class Attached:
    """An attachment with default settings and one path to each gateway."""

    def __init__(self, driver: Driver) -> None:
        self.driver = driver
        self.stopped = threading.Event()
        self.writers: list[Future[None]] = []
        self._times: list[list[float]] = [[] for _ in range(WRITERS)]

    def write(self, writer: int) -> None:
        """Writes this writer's slots in turn, and verifies each before overwriting it and at the end."""
        written: dict[int, str] = {}

        def call(verb: str, **fields: Any) -> Any:
            began = time.monotonic()
            answer = self.driver.call(verb, 2 * SECONDS, lun="a", **fields)
            self._times[writer].append(time.monotonic() - began)
            return answer

        def verify(lba: int) -> None:
            assert call("read", lba=lba, blocks=_BLOCKS)["data"] == written[lba], f"block {lba} is stale"

        count = 0
        while not self.stopped.is_set():
            count += 1
            lba = (writer * _SLOTS + count % _SLOTS) * _BLOCKS
            if lba in written:
                verify(lba)
            written[lba] = f"{count:016x}" * (_BLOCKS * 64)
            call("write", lba=lba, data=written[lba])
        for lba in written:
            verify(lba)

    def longest_pause(self) -> float:
        """Waits until every writer makes progress. Returns the longest command since the last call, in seconds."""
        wanted = [len(times) + 20 for times in self._times]

        def progresses() -> bool:
            for writer in filter(Future.done, self.writers):
                writer.result()
            return all(len(times) >= count for times, count in zip(self._times, wanted, strict=True))

        wait.until("all writers make progress", progresses, SECONDS)
        times, self._times = self._times, [[] for _ in range(WRITERS)]
        return max(map(max, times))

    def paths(self) -> list[dict[str, Any]]:
        """The status of each path."""
        return list(self.driver.call("paths", lun="a"))

    def prefers(self, owner: Gateway, ready: int = 2) -> None:
        """Waits until `ready` paths work and all I/O goes to `owner`."""
        seen = self.paths()

        def holds() -> bool:
            before, seen[:] = list(seen), self.paths()
            used = [new for old, new in zip(before, seen, strict=True) if new["commands"] > old["commands"]]
            is_whole = sum(path["state"] == "ready" for path in seen) == ready
            return is_whole and [(path["portal"], path["access"]) for path in used] == [(owner.portal, "Optimized")]

        try:
            wait.until(f"all I/O goes to {owner}", holds, SECONDS, 0.3)
        except wait.TimedOut as error:
            raise wait.TimedOut(f"{error}: {seen}") from None


@contextlib.contextmanager
def attached(group: Group, target: Target) -> Iterator[Attached]:
    """Attaches a target's first LUN and writes to it for the length of the block."""
    with ThreadPoolExecutor(WRITERS) as pool, Driver(group.directory) as driver:
        portals = [gateway.portal for gateway in group.gateways]
        login = {"portals": portals, "target": target.name, "initiator": ports.iqn("host")}
        driver.call("attach", SECONDS, lun="a", number=target.luns[0].number, **login)
        disk = Attached(driver)
        disk.writers = [pool.submit(disk.write, writer) for writer in range(WRITERS)]
        try:
            yield disk
        finally:
            disk.stopped.set()
            (group.directory / "initiator-events").write_text("\n".join(event["text"] for event in driver.events))
        for writer in disk.writers:
            writer.result(SECONDS)
        driver.call("flush", lun="a")
        driver.call("detach", lun="a")
