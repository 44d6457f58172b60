"""The time that the branch cache adds for the first reader: small files, and a large file without hashes."""

from __future__ import annotations

import contextlib
import http.client
import os
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from branch.client import Connection
from branch.serving import inside
from branch.site import CACHE, LAN, Site
from harness import programs, wait
from perf.report import OURS, Measure, Promise, Section, in_turn
from testbed.fabric import Node

FILES, FILE_BYTES = 30, 100_000
IMAGE_BYTES, RANGE_BYTES = int(4.3 * 2**30), 1_000_000
RATIO_MAX, EXTRA_SECONDS_MAX = 1.2, 1.0
#: The link determines the times, so they vary little.
ROUNDS_MAX = 3
DIRECT, MODES = "direct", ("distributed", "hosted")
_PROXY = "127.0.0.1:7281"


@dataclass(frozen=True)
class Case:
    """Downloads all files of a published folder, one after another."""

    name: str
    folder: str
    reconnects: bool = False
    hashed: bool = False


SMALL = (
    Case(f"{FILES} files", "small"),
    Case(f"{FILES} hashed files", "small", hashed=True),
    Case(f"{FILES} connections", "small", reconnects=True),
)
RANGE = Case("first 1 MB of 4.3 GiB", "large")
FIRST_BYTE = Case("first byte of all 4.3 GiB", "large")


class Bench:
    """The hosts. Each run starts new services, so that no block, hash or connection is left from another run."""

    def __init__(self, site: Site, published: Path, section: Section) -> None:
        self.site, self.published, self.section = site, published, section
        self.client, self.cache = site.node("client", "10.1.0.10"), site.node("cache", CACHE)

    @contextlib.contextmanager
    def service(self, node: Node) -> Iterator[Callable[..., object]]:
        """Runs a service; yields a function that runs `sanctum branch WORDS` on it."""
        sanctum, sanctumd = (str(programs.directory() / name) for name in ("sanctum", "sanctumd"))
        with tempfile.TemporaryDirectory(dir=self.site.caches) as data:
            command = partial(node.command, "env", f"SANCTUM_SOCKET={data}/api.sock", sanctum)
            command("setup", "--non-interactive", "--role", "branch", "--data-dir", data)
            with node.running([sanctumd, "run", "--data-dir", data]) as process:
                wait.until("the service is ready", lambda: "\nready" in "\n" + process.output(), 30)
                yield partial(command, "branch")

    def run(self, case: Case, mode: str) -> None:
        """Measures a case once."""
        with contextlib.ExitStack() as stack:
            server = stack.enter_context(self.service(self.site.headquarters))
            server("content", "add", str(self.published / case.folder), "--listen", "80")
            if case.hashed:
                server("content", "hash", "/")
            if mode == "hosted":
                stack.enter_context(self.service(self.cache))("hosted-cache", "enable", "--network", LAN)
            if mode != DIRECT:
                client = stack.enter_context(self.service(self.client))
                client("set", "--mode", mode, *(["--server", CACHE] if mode == "hosted" else []))
            before = self.site.link_bytes()
            seconds = inside(self.client.namespace, lambda: self.download(case, mode))
            link = (self.site.link_bytes() - before) / 1e3
        for row in MODES if mode == DIRECT else [mode]:
            self.section.add(f"{case.name}, {row}", DIRECT if mode == DIRECT else OURS, time=seconds, link=link)

    def download(self, case: Case, mode: str) -> float:
        """Downloads and compares the files; returns the seconds."""
        address, base = (self.site.address, "") if mode == DIRECT else (_PROXY, f"http://{self.site.address}")
        if case is FIRST_BYTE:
            return self.first_byte(address, f"{base}/image")
        headers = {"Range": f"bytes=0-{RANGE_BYTES - 1}"} if case is RANGE else {}
        with contextlib.closing(Connection(address, 60)) as connection:
            begin = time.monotonic()
            for path in sorted((self.published / case.folder).iterdir()):
                reply = connection.exchange("GET", f"{base}/{path.name}", None, headers)
                with path.open("rb") as file:
                    assert reply.body == file.read(RANGE_BYTES), f"{mode}: wrong data, status {reply.status}"
                if case.reconnects:
                    connection.close()
            return time.monotonic() - begin

    def first_byte(self, address: str, url: str) -> float:
        """Requests the whole image and compares its start; returns the seconds until the first byte of the body."""
        with contextlib.closing(http.client.HTTPConnection(address, timeout=60)) as connection:
            begin = time.monotonic()
            connection.request("GET", url)
            with connection.getresponse() as reply, (self.published / "large/image").open("rb") as file:
                first = reply.read(1)
                seconds = time.monotonic() - begin
                assert first + reply.read(RANGE_BYTES - 1) == file.read(RANGE_BYTES), f"wrong data, status {reply.status}"
        return seconds


def _publish(directory: Path) -> None:
    for folder in ("small", "large"):
        (directory / folder).mkdir(parents=True)
    for number in range(FILES):
        (directory / "small" / str(number)).write_bytes(os.urandom(FILE_BYTES))
    # Holes take as long to hash as cached data.
    image = directory / "large/image"
    image.write_bytes(os.urandom(2 * RANGE_BYTES))
    os.truncate(image, IMAGE_BYTES)
    wait.until("the server regards the files as settled", lambda: time.time() > image.stat().st_ctime + 3)


def measure(directory: Path, _charts: Path, rounds: int) -> Section:
    """Each case directly and in both modes, in alternating order."""
    section = Section(
        "First reader",
        "A client downloads files that its branch does not have, over a link of 20 Mbit/s with a round trip of 100 ms. "
        "The small files have 100 kB each, and use one connection or one for each file. "
        "The content server has no hashes yet, except where the case says so.",
        {"time": Measure("time", "s", 2, more=False), "link": Measure("WAN traffic", "kB", more=False)},
        DIRECT,
    )
    _publish(directory / "published")
    with Site(directory, "20mbit", 100.0) as site:
        bench = Bench(site, directory / "published", section)
        for case in (*SMALL, RANGE, FIRST_BYTE):
            in_turn(min(rounds, ROUNDS_MAX), [partial(bench.run, case, mode) for mode in (DIRECT, *MODES)])
    for mode in MODES:
        for case in SMALL:
            section.promise(f"{case.name}, {mode}", "time", RATIO_MAX, at_least=False)
        for row in (f"{case.name}, {mode}" for case in (RANGE, FIRST_BYTE)):
            ours, direct = (section.rounds[row][who]["time"] for who in (OURS, DIRECT))
            extra = statistics.median(one - other for one, other in zip(ours, direct, strict=True))
            what = f"{section.title}, {row}: seconds longer than directly"
            section.promises.append(Promise(what, extra, EXTRA_SECONDS_MAX, at_least=False))
    return section
