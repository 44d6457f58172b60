"""Processes, services and targets that die under a mounted file system: no error reaches it, no sync is lost."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable
from pathlib import Path

from attach.support import Host, needs_root, pattern, run, target, tgt
from harness import wait
from harness.model import MIB, Target
from harness.runner import Context, case, expect, expect_equal
from harness.server import Server


class Load:
    """Writes files one after the other, each synced, and remembers which were acknowledged."""

    def __init__(self, place: Path) -> None:
        self.place = place
        self.synced: list[int] = []
        self.error: OSError | None = None
        self.longest = 0.0
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def _run(self) -> None:
        number = 0
        while not self._stop.is_set():
            number += 1
            begun = time.monotonic()
            try:
                with (self.place / f"f{number % 64}").open("wb") as file:
                    file.write(pattern(64 * 1024, number))
                    file.flush()
                    os.fsync(file.fileno())
            except OSError as error:
                self.error = error
                return
            self.longest = max(self.longest, time.monotonic() - begun)
            self.synced.append(number)

    def until(self, more: int, seconds: float = 60.0) -> None:
        """Waits until `more` further files are stable."""
        wanted = len(self.synced) + more

        def there() -> bool:
            expect(self.error is None, f"an error reached the file system: {self.error}")
            return len(self.synced) >= wanted

        wait.until(f"{more} files more", there, seconds)

    def stop(self) -> None:
        """Ends it."""
        self._stop.set()
        self._thread.join(60)
        expect(not self._thread.is_alive(), "the writer hangs")
        expect(self.error is None, f"an error reached the file system: {self.error}")

    def verify(self, place: Path) -> None:
        """Every file holds what was synced last."""
        last = {number % 64: number for number in self.synced}
        for slot, number in last.items():
            expect((place / f"f{slot}").read_bytes() == pattern(64 * 1024, number), f"file {number}")


def _under_load(context: Context, server: Server, wanted: Target, trouble: Callable[[Host, str, Load], None]) -> None:
    host = Host(context)
    name = host.connect(server, wanted)
    partition = host.initialize(name)
    place = host.mount(partition)
    load = Load(place)
    load.until(5)
    trouble(host, name, load)
    load.until(5)
    load.stop()
    load.verify(place)
    host.unmount(place)
    run("fsck.ext4", "-f", "-n", str(partition))
    host.cli("disk", "offline", name)
    host.cli("disk", "online", name)
    host.until_online(name)
    place = host.mount(Path("/dev") / host.disk(name)["partitions"][0]["name"])
    load.verify(place)
    host.unmount(place)
    context.note(f"{len(load.synced)} files, longest pause {load.longest:.1f} s")


def _killed(host: Host, name: str, load: Load) -> None:
    """kill -9 of the attach process, three times."""
    node = host.device(name)
    for _ in range(3):
        dead = host.kill(name)

        def another(dead: int = dead) -> bool:
            status = host.status(name)
            return status["state"] == "online" and status["pid"] != dead

        wait.until("another process", another, 40)
        expect_equal(host.device(name), node, "its block device")
        load.until(3)


@case(seconds=180)
def test_attach_process_killed(context: Context) -> None:
    """kill -9 of the process that serves the disk: a pause, no error, no acknowledged sync lost, fsck clean."""
    needs_root()
    _under_load(context, context.server, target(context, context.server), _killed)


@case(seconds=180)
def test_attach_process_killed_on_tgt(context: Context) -> None:
    """The same on tgt."""
    needs_root()
    server = tgt(context)
    _under_load(context, server, target(context, server), _killed)


@case(seconds=180)
def test_service_killed_and_then_its_process(context: Context) -> None:
    """sanctumd killed and started again holds the device anew: then the process may be killed, too."""
    needs_root()

    def trouble(host: Host, name: str, load: Load) -> None:
        pid = host.process(name)
        host.server.kill()
        load.until(3)
        host.server.start()
        expect_equal(host.until_online(name)["pid"], pid, "the process of before")
        _killed(host, name, load)

    _under_load(context, context.server, target(context, context.server), trouble)


def _server_dies(server: Server) -> Callable[[Host, str, Load], None]:
    def trouble(host: Host, name: str, load: Load) -> None:
        server.kill()
        wait.until("waiting for paths", lambda: host.status(name)["state"] == "waiting-for-paths", 30)
        server.restart()
        host.until_online(name)

    return trouble


@case(seconds=180)
def test_target_killed_and_back(context: Context) -> None:
    """Our target dies under load and comes back."""
    needs_root()
    _under_load(context, context.server, target(context, context.server), _server_dies(context.server))


@case(seconds=180)
def test_tgt_killed_and_back(context: Context) -> None:
    """tgt dies under load and comes back; what it serves is given to it again before its portal opens."""
    needs_root()
    server = tgt(context)
    _under_load(context, server, target(context, server, 64 * MIB), _server_dies(server))
