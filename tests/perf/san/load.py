"""One load on one server: what its client says, and what it cost the server."""

from __future__ import annotations

import contextlib
import json
import os
import re
import resource
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness import programs
from perf.report import on_cores

#: Who asks: our own load generator, or libiscsi's, which only reads.
LOADGEN, ISCSI_PERF = "loadgen", "iscsi-perf"
#: Longer than any client needs beyond its time.
_PATIENCE = 60.0
#: Longest run of `during`.
_DURING_SECONDS_MAX = 300
#: Of the flags of a process: a thread of the kernel.
_KERNEL_THREAD = 0x00200000


class LoadFailed(Exception):
    """A client did not measure; the text is what it said."""


@dataclass(frozen=True)
class Load:
    """What a client asks for."""

    bytes: int = 4096
    #: Commands of each session in flight.
    depth: int = 32
    write: bool = False
    sequential: bool = False
    sessions: int = 1
    #: LUNs that the sessions go to in turn.
    luns: int = 1
    digests: bool = False
    #: Commands a second over all sessions, each due at its time; none: as many as the depth allows.
    rate: int | None = None
    client: str = LOADGEN
    fua: bool = False
    #: Whether a flush follows each write; the pair counts as one command.
    flush: bool = False


@dataclass(frozen=True)
class Place:
    """A LUN, and who serves it."""

    host: str
    port: int
    target: str
    lun: int = 1
    #: Whose processor time counts; none where nobody of this machine serves it.
    pid: int | None = None
    #: Bytes of disks in the server's own memory.
    contents: int = 0
    #: KiB of that memory for each idle session, where that was measured.
    session: float | None = None
    #: The LUN's file, if it is served from the page cache.
    cached_file: Path | None = None
    #: The medium that a LUN of `--also` stands for, if its URL names one.
    medium: str = ""

    def url(self) -> str:
        """As libiscsi's programs want it."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"iscsi://{host}:{self.port}/{self.target}/{self.lun}"


def words(load: Load, place: Place, seconds: int) -> list[str]:
    """The client's command line."""
    if load.client == ISCSI_PERF:
        assert not load.write and load.sessions == 1 and load.rate is None and not load.digests, f"{load}"
        said = ["iscsi-perf", "-m", str(load.depth), "-b", str(load.bytes // 512), "-t", str(seconds)]
        return [*said, *([] if load.sequential else ["-r"]), place.url()]
    host = f"[{place.host}]" if ":" in place.host else place.host
    said = [str(programs.directory() / "loadgen"), "bench", "--output", "json", "--seconds", str(seconds)]
    said += ["--portal", f"{host}:{place.port}", "--target", place.target, "--lun", str(place.lun)]
    said += ["--luns", str(load.luns), "--sessions", str(load.sessions)]
    said += ["--depth", str(load.depth), "--bytes", str(load.bytes)]
    said += ["--rate", str(load.rate)] if load.rate else []
    flags = {"--write": load.write, "--sequential": load.sequential, "--digests": load.digests}
    flags |= {"--fua": load.fua, "--flush": load.flush}
    return said + [flag for flag, wanted in flags.items() if wanted]


def told(load: Load, text: str, seconds: int, busy: float) -> tuple[int, dict[str, float]]:
    """What a client says: commands answered, and figures by measure. `busy` is the share of a core that it had."""
    if load.client == ISCSI_PERF:
        # It rewrites one line; the average over the whole run is the last.
        averages = re.findall(r"iops average (\d+)", text)
        if not averages or not int(averages[-1]):
            raise LoadFailed(f"iscsi-perf told no average: {text[-500:]!r}")
        iops = float(averages[-1])
        return int(iops * seconds), {"iops": iops, "rate": iops * load.bytes / 1e6, "client": busy * 100}
    figures: dict[str, Any] = json.loads(text)
    if not figures["commands"]:
        raise LoadFailed("no command was answered")
    if load.digests and not figures["agreed"]["data_digest"]:
        raise LoadFailed("the target takes no digests")
    return figures["commands"], {
        "iops": figures["iops"],
        "rate": figures["megabytes"],
        "p50": figures["p50_us"],
        "p99": figures["p99_us"],
        "p999": figures["p999_us"],
        "client": figures["client_busy"] * 100,
    }


def clients_core() -> contextlib.AbstractContextManager[None]:
    """What is started meanwhile has the second core alone, where there is one: servers have the first."""
    return on_cores(1, first=1) if len(os.sched_getaffinity(0)) > 1 else contextlib.nullcontext()


def _asked(command: list[str], seconds: int, pinned: bool) -> tuple[str, float]:
    """Runs a client: what it said, and which share of a core it had."""
    before, begin = resource.getrusage(resource.RUSAGE_CHILDREN), time.monotonic()
    try:
        with clients_core() if pinned else contextlib.nullcontext():
            done = subprocess.run(
                command, capture_output=True, text=True, errors="replace", timeout=seconds + _PATIENCE, check=False
            )
    except subprocess.TimeoutExpired:
        raise LoadFailed(f"{command[0]} did not end") from None
    took, after = time.monotonic() - begin, resource.getrusage(resource.RUSAGE_CHILDREN)
    if done.returncode != 0:
        last = ((done.stderr.strip() or done.stdout.strip()).splitlines() or ["it said nothing"])[-1]
        raise LoadFailed(f"exit {done.returncode}: {last[-300:]}")
    return done.stdout, (after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime) / took


def processor_time(pid: int) -> float:
    """Seconds that all threads of a process have had, those that ended too, without the rounding of /proc/PID/stat."""
    # The id of another process's clock, as the C library makes it (clock_getcpuclockid).
    return time.clock_gettime(~pid << 3 | 2)


def resident(pid: int) -> int:
    """Bytes of a process that are in memory."""
    status = Path(f"/proc/{pid}/status").read_text()
    return int(re.findall(r"VmRSS:\s+(\d+) kB", status)[0]) * 1024


def _scheduled(task: Path) -> float:
    return int((task / "schedstat").read_text().split()[0]) / 1e9


def _shards(pid: int) -> list[float]:
    """Processor seconds of each thread of our data path; of others none."""
    found = []
    for task in sorted(Path(f"/proc/{pid}/task").iterdir()):
        # Other threads of the service end at any time.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if (task / "comm").read_text().startswith("shard-"):
                found.append(_scheduled(task))
    return found


def _kernel_threads() -> dict[str, float]:
    """Processor seconds of the kernel's own threads, by what they are for."""
    found: dict[str, float] = {}
    for process in Path("/proc").iterdir():
        # Threads of the kernel end at any time.
        with contextlib.suppress(OSError):
            if not process.name.isdigit():
                continue
            head, _, rest = (process / "stat").read_text().rpartition(")")
            if int(rest.split()[6]) & _KERNEL_THREAD:
                name = head.partition("(")[2].partition("/")[0]
                found[name] = found.get(name, 0.0) + _scheduled(process)
    return found


class Meter:
    """What a server uses from now on."""

    def __init__(self, pid: int) -> None:
        self._pid = pid
        self._kernel = _kernel_threads()
        self._shards = _shards(pid)
        self._spent = processor_time(pid)

    def read(self) -> tuple[float, float | None, dict[str, float]]:
        """Processor seconds; the least busy shard's over the busiest one's, in per cent, where there are several; and
        seconds of the kernel's threads by name."""
        spent = processor_time(self._pid) - self._spent
        shards = [after - before for before, after in zip(self._shards, _shards(self._pid), strict=True)]
        even = 100 * min(shards) / max(shards) if len(shards) > 1 and max(shards) > 0 else None
        kernel = {name: after - self._kernel.get(name, 0.0) for name, after in _kernel_threads().items()}
        return spent, even, {name: seconds for name, seconds in kernel.items() if seconds > 0}


def _rest(place: Place, seconds: int) -> dict[str, float]:
    """What a server uses while nobody asks it for anything."""
    assert place.pid is not None
    before, begin = processor_time(place.pid), time.monotonic()
    # Nothing is waited for: this is the time that is measured.
    time.sleep(seconds)
    figures = {"idle": 100 * (processor_time(place.pid) - before) / (time.monotonic() - begin)}
    return figures if place.session is None else figures | {"session": place.session}


def run(load: Load | None, place: Place, seconds: int, pinned: bool) -> tuple[dict[str, float], dict[str, float]]:
    """One run: figures by measure, and processor time of the kernel's threads as shares of the server's own.

    The server's time is taken from just before the client starts until it has ended, so the logins are in it. Without a
    load it is left alone.
    """
    if load is None:
        return _rest(place, seconds), {}
    meter = Meter(place.pid) if place.pid else None
    text, busy = _asked(words(load, place, seconds), seconds, pinned)
    read = meter.read() if meter else None
    commands, figures = told(load, text, seconds, busy)
    if read is None or place.pid is None:
        return figures, {}
    spent, even, kernel = read
    figures["cpu"] = spent / commands * 1e6
    figures["memory"] = (resident(place.pid) - place.contents) / (1 << 20)
    if even is not None:
        figures["even"] = even
    return figures, {name: used / spent for name, used in kernel.items()} if spent else {}


def during(load: Load, place: Place, begin: Callable[[], object], end: Callable[[], object]) -> dict[str, float]:
    """Runs a load around both functions, and measures it from the return of `begin` to the return of `end`."""
    command = [*words(load, place, _DURING_SECONDS_MAX), "--until-eof"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client:
        assert client.stdin is not None
        try:
            begin()
            print(file=client.stdin, flush=True)
            end()
            text, _ = client.communicate(timeout=_PATIENCE)
        finally:
            client.kill()
    if client.returncode != 0:
        raise LoadFailed(f"the load generator failed with exit status {client.returncode}")
    figures = json.loads(text)
    return told(load, text, 0, 0)[1] | {"seconds": figures["seconds"], "longest": figures["max_us"]}


def counted(text: str) -> int | None:
    """The number in what `perf stat -x,` writes of one event."""
    found = re.search(r"^(\d+),[^,]*,raw_syscalls:sys_enter", text, re.MULTILINE)
    return int(found.group(1)) if found else None


def system_calls(load: Load, place: Place, pinned: bool) -> float:
    """System calls of the server for each command, counted by the kernel in a run of its own, which lasts a second."""
    with tempfile.TemporaryDirectory(prefix="sanctum-calls-") as directory:
        file = Path(directory) / "calls"
        command = ["perf", "stat", "-x,", "-o", str(file), "-e", "raw_syscalls:sys_enter", "-p", str(place.pid), "--"]
        try:
            text, busy = _asked(command + words(load, place, 1), 1, pinned)
        except OSError as problem:
            raise LoadFailed(str(problem)) from problem
        calls = counted(file.read_text())
    if calls is None:
        raise LoadFailed("perf has counted nothing")
    commands, _ = told(load, text, 1, busy)
    return calls / commands


def listener(host: str, port: int) -> int | None:
    """The process of this machine that serves there; none where it is another machine, or its kernel."""
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as probe:
        try:
            probe.bind((host, 0))
        except OSError:
            return None
    command = ["ss", "--tcp", "--listening", "--numeric", "--processes", f"sport = :{port}"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=20, check=False)
    # Another process may listen on the same port of another address.
    addresses = (f"[{host}]", "[::]", "*") if ":" in host else (host, "0.0.0.0", "*")
    found = re.findall(rf"(\S+):{port} .*?pid=(\d+)", done.stdout)
    return next((int(pid) for address, pid in found if address in addresses), None)
