"""This build's `sanctumd` beside the one in the directory `SANCTUM_PREVIOUS`, in interleaved rounds."""

from __future__ import annotations

import contextlib
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from branch import messages
from branch.client import content_info
from harness import cli, programs, wait
from harness.isolation import private_network
from harness.model import Device
from harness.ports import free_port
from harness.sanctum import SanctumServer
from perf import hosted_cache, snapshots
from perf.report import OURS, Measure, Promise, Section, in_turn, on_cores, random_file
from perf.san.load import Load, run
from perf.san.servers import CACHE_LIMIT
from shares.samba import smbclient
from shares.server import PASSWORD, SHARE, USER

PREVIOUS = "previous release"
_GOAL = 0.95
#: Runs in each round. Consecutive runs differ by more than the 5 % that the goal allows.
_RUNS = 3
_BYTES = 256 << 20
_LISTS = ("status", "targets", "devices", "sessions", "performance")
_LIST_MS_MAX = 100

#: The measurements of one running build, by the name of their case.
Cases = dict[str, Callable[[], float]]
Setup = Callable[[contextlib.ExitStack, Path, Path], Cases]


def _san(stack: contextlib.ExitStack, binaries: Path, directory: Path) -> SanctumServer:
    server = SanctumServer(directory, binaries)
    stack.callback(server.stop)
    with on_cores(1):
        server.start()
    return server


def _iops(stack: contextlib.ExitStack, binaries: Path, directory: Path) -> Cases:
    server = _san(stack, binaries, directory)
    ram = snapshots.filled(server, Device("ram", _BYTES, kind="ram"))
    image = snapshots.filled(server, Device("image", _BYTES, cache="write-back", more={"cache_limit": CACHE_LIMIT}))
    return {
        "RAM, read": lambda: run(Load(), ram, 1, True)[0]["iops"],
        "RAM, write": lambda: run(Load(write=True), ram, 1, True)[0]["iops"],
        "page cache, read": lambda: run(Load(), image, 1, True)[0]["iops"],
        "page cache, write": lambda: run(Load(write=True), image, 1, True)[0]["iops"],
    }


@contextlib.contextmanager
def _branch_host(binaries: Path, data: Path) -> Iterator[cli.Cli]:
    setup = [str(binaries / "sanctum"), "setup", "--non-interactive", "--role", "branch", "--data-dir", str(data)]
    subprocess.run(setup, check=True, capture_output=True, timeout=30)
    log = data.with_suffix(".log")
    with on_cores(1), log.open("w") as output:
        service = subprocess.Popen(cli.service_command(binaries, data), stdout=output, stderr=output)
    try:
        wait.until("the service is ready", lambda: "ready portal=" in log.read_text(), 30)
        yield cli.Cli(binaries, data / "api.sock")
    finally:
        service.kill()
        service.wait()


def _content(directory: Path) -> str:
    (directory / "files").mkdir()
    random_file(directory / "files/large", _BYTES)
    return str(directory / "files")


def _smb(stack: contextlib.ExitStack, binaries: Path, directory: Path) -> Cases:
    server, port = stack.enter_context(_branch_host(binaries, directory / "server")), free_port()
    share = ("--share", SHARE, "--smb-at", f"127.0.0.1:{port}", "--user", USER, "--password-file", "-")
    server.run("branch", "serve", _content(directory), *share, stdin=PASSWORD)

    def read(dialect: str, encrypt: bool) -> float:
        start = time.monotonic()
        with on_cores(1, first=1):
            done = smbclient(port, "get large /dev/null; get large /dev/null", dialect=dialect, encrypt=encrypt)
        assert done.returncode == 0 and "NT_STATUS" not in done.stdout, done.stdout
        return 2 * _BYTES / 1e6 / (time.monotonic() - start)

    kinds = (("signed", False), ("encrypted", True))
    return {f"{one}, {kind}": partial(read, one, encrypt) for one in ("3.0.2", "3.1.1") for kind, encrypt in kinds}


def _hosted(stack: contextlib.ExitStack, binaries: Path, directory: Path) -> Cases:
    origin, at, package = f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}", str(directory / "package")
    with _branch_host(binaries, directory / "server") as server:
        server.run("branch", "serve", _content(directory), "--listen", origin)
        server.run("branch", "package", "export", package)
        info = content_info(f"http://{origin}/large", 2)
    assert info is not None
    cache = stack.enter_context(_branch_host(binaries, directory / "cache"))
    cache.run("branch", "hosted-cache", "enable", "--listen", at)
    cache.run("branch", "package", "import", package)
    bodies = [messages.GetBlocks(one.identifier, ((index, 1),)).encode() for one, index in info.blocks()]
    served = hosted_cache.Served("", at, 0, hosted_cache.write_posts(directory / "posts", at, bodies))
    script = directory / "blocks.lua"
    script.write_text(hosted_cache.SCRIPT)

    def read(connections: int) -> float:
        result = hosted_cache.load(served, script, connections, seconds=1)[0]
        assert result["bytes"] / result["requests"] > 0.9 * _BYTES / len(bodies), "the cache lacks blocks"
        return result["bytes"] / 1e6 / result["seconds"]

    return {"1 connection": partial(read, 1), "16 connections": partial(read, 16)}


def _lists(stack: contextlib.ExitStack, binaries: Path, directory: Path) -> Cases:
    server = _san(stack, binaries, directory)
    lines = [server.cli.table("settings", "show")]
    for target in range(50):
        names = [f"d{target}-{number}" for number in range(20)]
        lines += [f'[[iscsi.device]]\nname = "{name}"\nkind = "ram"\nsize = 1048576' for name in names]
        lines.append(f'[[iscsi.target]]\nname = "iqn.2026-11.com.example:t{target}"')
        lines += [f'[[iscsi.target.lun]]\nnumber = {number}\ndevice = "{name}"' for number, name in enumerate(names)]
    server.cli.run("settings", "apply", "-", stdin="\n".join(lines))
    assert len(server.cli.run("device", "list")) == 1000

    def get(path: str) -> float:
        curl = ["curl", "-sSf", "-o", "/dev/null", "-w", "%{time_total}", "--unix-socket", str(server.cli.socket)]
        return 1000 * float(subprocess.check_output([*curl, f"http://localhost/api/v1/{path}"], timeout=30))

    return {f"/{path}": partial(get, path) for path in _LISTS}


def _compare(title: str, measure: Measure, setup: Setup, directory: Path, _charts: Path, rounds: int) -> Section:
    section = Section(title, "Each server has one core.", {"value": measure}, PREVIOUS)
    builds = {OURS: programs.directory(), PREVIOUS: Path(os.environ["SANCTUM_PREVIOUS"])}
    cases: dict[str, Cases] = {}

    def record(case: str, name: str) -> None:
        os.sync()
        section.add(case, name, value=cases[name][case]())

    with private_network(), contextlib.ExitStack() as stack:
        for number, (name, binaries) in enumerate(builds.items()):
            (directory / str(number)).mkdir()
            cases[name] = setup(stack, binaries, directory / str(number))
        for case in cases[OURS]:
            in_turn(_RUNS * rounds, [partial(record, case, name) for name in builds])
            if measure.more:
                section.promise(case, "value", _GOAL)
            else:
                slowest = max(section.rounds[case][OURS]["value"])
                section.promises.append(Promise(f"{title}, {case}: slowest, ms", slowest, _LIST_MS_MAX, at_least=False))
    return section


_THROUGHPUT = Measure("throughput", "MB/s", swings=True)
PARTS: dict[str, Callable[[Path, Path, int], Section]] = {
    "iops": partial(_compare, "4 KiB at depth 32", Measure("rate", "IOPS", swings=True), _iops),
    "smb": partial(_compare, "SMB", _THROUGHPUT, _smb),
    "hosted": partial(_compare, "Hosted cache", _THROUGHPUT, _hosted),
    "lists": partial(_compare, "API with 1,000 LUNs", Measure("time", "ms", 1, more=False), _lists),
}
