"""Backups through the service, beside `restic backup` of the same image."""

from __future__ import annotations

import contextlib
import os
import random
import re
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor, wait
from functools import partial
from pathlib import Path

from harness import ports, programs
from harness.model import MIB, Device, Lun, Target
from harness.sanctum import SanctumServer
from perf.report import OURS, Measure, Promise, Section, random_file, said

_PIECE = 4 * MIB
_PIECES = 300
_SIZE = _PIECES * _PIECE
_FULL, _INCREMENTAL, _SPARSE = "full", "1 % of the pieces changed", "sparse 1 TiB"
_RESTIC = "restic"
_run = partial(subprocess.run, check=True, timeout=600, stdout=subprocess.DEVNULL)


class _Bench:
    """A service with one LUN of random data."""

    def __init__(self, directory: Path, server: SanctumServer, section: Section) -> None:
        self.directory, self.server, self.section = directory, server, section
        self.image, self.password = directory / "disk.img", directory / "password"
        self.password.write_text(os.urandom(16).hex())
        self.source = directory / "source"
        random_file(self.source, _SIZE)
        self.url = self._serve("disk", _SIZE)
        self.repository = ""

    def _serve(self, name: str, size: int) -> str:
        target = Target(ports.iqn(name), (Lun(1, Device(name, size, path=self.directory / f"{name}.img")),))
        self.server.add_target(target)
        url = self.server.url(target.name, 1)
        _run(["qemu-img", "convert", "-n", "-t", "writeback", "-f", "raw", "-O", "raw", self.source, url])
        return url

    def _restic(self, *words: str | Path) -> None:
        place = self.directory / "repositories"
        _run([_RESTIC, "-r", place / _RESTIC, "--cache-dir", place / "cache", "-p", self.password, "-q", *words])

    def _backup(self, device: str) -> None:
        self.server.cli.run("backup", "run", device, "--repository", self.repository, seconds=600)

    def _new_repositories(self) -> None:
        place = self.directory / "repositories"
        shutil.rmtree(place, ignore_errors=True)
        self.repository = ports.unique("r")
        options = ["--path", str(place / self.repository), "--password-file", str(self.password)]
        self.server.cli.run("backup", "repository", "create", self.repository, *options)
        self._restic("init")

    def _time(self, case: str, who: str) -> None:
        _run(["cat", self.image])
        start = time.monotonic()
        if who == OURS:
            self._backup("disk")
        else:
            self._restic("backup", self.image)
        seconds = time.monotonic() - start
        self.section.add(case, who, rate=_SIZE / seconds / 1e6, seconds=seconds)

    def round(self, number: int) -> None:
        order = [_RESTIC, OURS] if number % 2 else [OURS, _RESTIC]
        self._new_repositories()
        for who in order:
            self._time(_FULL, who)
        change = self.directory / "change"
        for piece in random.Random(number).sample(range(_PIECES), _PIECES // 100):
            random_file(change, _PIECE)
            _run(["qemu-io", "-f", "raw", "-c", f"write -s {change} {piece * _PIECE} {_PIECE}", self.url])
        for who in order:
            self._time(_INCREMENTAL, who)

    def sparse(self) -> None:
        url = self._serve("sparse", 1 << 40)
        _run(["qemu-io", "-f", "raw", *(f"--cmd=write {offset}G 4k" for offset in range(7, 1024, 8)), url])
        self._new_repositories()
        for case in (f"{_SPARSE}, full", f"{_SPARSE}, unchanged"):
            # A restart resets the service's peak, and makes the worker derive the key.
            self.server.stop()
            self.server.start()
            assert self.server.process
            start, peak = time.monotonic(), 0.0
            with ThreadPoolExecutor(1) as pool:
                job = pool.submit(self._backup, "sparse")
                while wait([job], 0.2).not_done:
                    peak = max(peak, _peak_mib(self.server.process.pid))
                job.result()
            self.section.add(case, OURS, seconds=time.monotonic() - start, memory=peak)
            self.section.promises.append(Promise(f"Backup, {case}: peak memory, MiB", peak, 512, at_least=False))


def _peak_mib(pid: int) -> float:
    """The sum of the peak resident memory of a process and its children."""
    total = 0.0
    with contextlib.suppress(OSError):
        total += sum(map(int, re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text()))) / 1024
        children = subprocess.run(["pgrep", "-P", str(pid)], capture_output=True, check=False).stdout
        total += sum(_peak_mib(int(child)) for child in children.split())
    return total


def measure(directory: Path, _charts: Path, rounds: int) -> Section:
    """Full and incremental backups, and the memory for a large LUN."""
    section = Section(
        "Backup",
        f"`sanctum backup run` and `restic backup` save the same cached image of {_SIZE // MIB} MiB of random data to new "
        "repositories on its disk. Then 1 % of the 4 MiB pieces are overwritten completely. The sparse LUN holds the same "
        "data and 128 scattered blocks. Memory is the sum of the service and its worker.",
        {
            "rate": Measure("image size per time", "MB/s", swings=True),
            "seconds": Measure("time", "s", 2, more=False),
            "memory": Measure("peak memory", "MiB", more=False),
        },
        _RESTIC,
        notes=[said(_RESTIC, "version")],
    )
    server = SanctumServer(directory / "service", programs.directory())
    try:
        server.start()
        bench = _Bench(directory, server, section)
        for number in range(rounds):
            bench.round(number)
        bench.sparse()
    finally:
        server.kill()
    section.promise(_FULL, "rate", 0.9)
    section.promise(_INCREMENTAL, "rate", 10)
    return section
