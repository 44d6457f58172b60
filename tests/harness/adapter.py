"""The pytest plugin that runs `@case` functions, and the fixtures `server` and `context`.

Each test file runs in a network namespace of its own, with a server of its own.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import shutil
import signal
import tempfile
from collections.abc import Callable, Generator, Iterator
from pathlib import Path

import pytest
from pytest_timeout import Settings  # type: ignore[import-untyped]

from harness import isolation, programs
from harness.runner import Case, Context, Skip
from harness.sanctum import SanctumServer
from harness.server import NoServer, Server
from harness.tgt import TgtServer

#: Suites whose cases start all that they need.
_SERVERLESS = (
    "hostile",
    "cluster",
    "console",
    "packages",
    "units",
    "branch",
    "machines",
    "vms",
    "shares",
    "snapshots",
    "backup",
    "ceph",
)
#: Suites that install Debian packages, and so stay in the host's network.
_ONLINE = ("packages", "units")
_CLEANUP_SECONDS = 300
_directory_numbers = itertools.count(1)


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("sanctum")
    group.addoption("--bin-dir", type=Path, default=programs.directory(), help="programs to test, with examples/")
    group.addoption("--server", choices=("sanctum", "tgt"), default="sanctum", help="server under test")
    group.addoption("--driver", choices=("uring", "epoll"), help="force an I/O driver of sanctumd")
    group.addoption("--repeat", type=int, default=1, metavar="N", help="run each selected case N times")
    group.addoption("--keep", action="store_true", help="keep the working directory")
    group.addoption("--update", action="store_true", help="libiscsi: write the table instead of comparing it")


def pytest_configure(config: pytest.Config) -> None:
    programs.use(config.option.bin_dir)
    # A terminated run cleans up like an interrupted one.
    signal.signal(signal.SIGTERM, signal.default_int_handler)


@pytest.hookimpl(tryfirst=True)
def pytest_pycollect_makeitem(collector: pytest.Module, name: str, obj: object) -> list[pytest.Item] | None:
    if not isinstance(obj, Case):
        return None
    if obj.function.__module__ != collector.obj.__name__:
        return []

    def run(context: Context, record_property: Callable[[str, object], None]) -> None:
        if missing := obj.needs - context.server.abilities:
            pytest.skip(f"{context.server.kind} lacks {', '.join(sorted(missing))}")
        try:
            obj.function(context)
        except Skip as reason:
            pytest.skip(str(reason))
        finally:
            for note in context.notes:
                record_property("note", note)

    repeat = collector.config.option.repeat
    items: list[pytest.Item] = []
    for each in [name] if repeat == 1 else [f"{name}[{number}]" for number in range(repeat)]:
        item = pytest.Function.from_parent(collector, name=each, callobj=run)
        item.add_marker(pytest.mark.timeout(obj.seconds, func_only=True))
        items.append(item)
    return items


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    context = getattr(item, "funcargs", {}).get("context")
    if report.failed and isinstance(context, Context):
        report.sections.append(("server log", context.server.log_tail()))
        report.sections.append(("working directory, kept", str(context.directory)))
    return report


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Shows a failure at once. Pytest shows it only at the end, which a run that is killed does not reach."""
    if report.failed and "PYTEST_XDIST_WORKER" not in os.environ:
        print(f"\n{report.nodeid}\n{report.longreprtext}", flush=True)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    for report in terminalreporter.getreports("passed"):
        if notes := [str(value) for name, value in report.user_properties if name == "note"]:
            terminalreporter.write_line(f"{report.nodeid}: {'; '.join(notes)}")


@pytest.fixture(scope="session", autouse=True)
def work_directory(request: pytest.FixtureRequest) -> Iterator[Path]:
    """This process's files. The path is short, because the system limits the paths of the sockets below it."""
    directory = Path(tempfile.mkdtemp(prefix="sanctum-tests-"))
    try:
        with isolation.private_mounts(directory):
            yield directory
    finally:
        if not (request.config.option.keep or request.session.testsfailed):
            shutil.rmtree(directory, ignore_errors=True)


@pytest.fixture(scope="module", autouse=True)
def network_namespace(request: pytest.FixtureRequest) -> Iterator[None]:
    """A network namespace for the test file."""
    with contextlib.nullcontext() if request.path.parent.name in _ONLINE else isolation.private_network():
        yield


@pytest.fixture(scope="module")
def server(request: pytest.FixtureRequest, work_directory: Path) -> Iterator[Server]:
    """The running server that the tests of one file share."""
    option = request.config.option
    place = work_directory / f"server-{next(_directory_numbers)}"
    made: Server
    if request.path.parent.name in _SERVERLESS:
        made = NoServer(place, "", 0)
    elif option.server == "tgt":
        made = TgtServer(place)
    else:
        made = SanctumServer(place, programs.directory(), driver=option.driver)
    try:
        made.start()
        yield made
    finally:
        made.stop()


@pytest.fixture
def context(request: pytest.FixtureRequest, server: Server, work_directory: Path) -> Iterator[Context]:
    """The server, a directory, and clean-up."""
    place = work_directory / f"{next(_directory_numbers)}-{request.node.name.removeprefix('test_')}"[:32]
    place.mkdir()
    server.ensure_running()
    made = Context(server, place, contextlib.ExitStack())
    yield made
    # The timer of a case ends with its function: the clean-up gets its own.
    hook = request.config.hook
    hook.pytest_timeout_set_timer(item=request.node, settings=Settings(_CLEANUP_SECONDS, "signal", True, False))
    try:
        made.cleanup.close()
    finally:
        hook.pytest_timeout_cancel_timer(item=request.node)
