"""Runs every test of `iscsi-test-cu` on the LUNs it needs, and keeps the table of where it passed.

Each test runs in a process of its own with a time bound, several at once on one service: each lane has a target and a
device for itself. A test that runs must pass: one that is skipped, or that says it would need something else, has the
wrong LUN. The table in `docs/reference/conformance.md` is written by `--update`, and has to be that of the run.
"""

from __future__ import annotations

import contextlib
import itertools
import threading
from collections import deque
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

from harness import ports
from harness.model import Authentication, Lun, Target
from harness.runner import Context, Skip
from harness.sanctum import SanctumServer
from harness.server import Server
from libiscsi import program
from libiscsi.configurations import IMPOSSIBLE, Configuration
from libiscsi.program import Outcome
from wire.storage import FaultyFile, Loop

#: Programs that run at once. They wait more than they work.
PROCESSES = 8


@dataclass
class Run:
    """All outcomes of one configuration."""

    configuration: Configuration
    outcomes: list[Outcome]


def judged(outcome: Outcome) -> Outcome:
    """Of a test that no target can pass, the verdict whether it fails for that reason alone."""
    known = IMPOSSIBLE.get(outcome.test)
    if known is None:
        return outcome
    if outcome.verdict == "failed" and known.says in outcome.reason:
        return replace(outcome, verdict="impossible")
    return replace(outcome, verdict="failed", reason=f"should say {known.says!r}: {outcome.verdict} {outcome.reason}")


class Bench:
    """The service with what is served for the program."""

    def __init__(self, server: Server, context: Context) -> None:
        self.server = server
        self.context = context
        self.variables = program.shorter_pauses(context.directory)
        self.names = itertools.count(1)
        #: One lane at a time looks after the service.
        self.turn = threading.Lock()

    @contextlib.contextmanager
    def serving(self, configuration: Configuration) -> Iterator[list[str]]:
        """A target with the LUN; the URLs by which the program reaches it."""
        device = replace(configuration.device, name=f"{configuration.device.name}-{next(self.names)}")
        if configuration.delay:
            file = FaultyFile(self.context, device.size)
            device = replace(device, path=Loop(self.context, device.size, file.path).node)
            file.tell(f"delay {configuration.delay}")
        account = configuration.account
        target = Target(
            ports.iqn(configuration.name),
            (Lun(1, device, configuration.lun_read_only),),
            authentication=Authentication((account,) if account else ()),
        )
        credentials = f"{account.user}%{account.secret}@" if account else ""
        with self.server.serving(target):
            places = [self.server.port, *(self.portal() for _ in range(1, configuration.portals))]
            yield [self.server.url(target.name, 1, credentials, port) for port in places]

    def portal(self) -> int:
        """One more portal, of a group of its own: another port of the same targets. It stays until the service ends."""
        assert isinstance(self.server, SanctumServer)
        port = ports.free_port(self.server.host)
        self.server.cli.add_portal(ports.unique("path"), f"{self.server.host}:{port}", group=2)
        return port

    def lane(self, tests: deque[str], urls: list[str]) -> list[Outcome]:
        """Runs tests until none is left."""
        outcomes = []
        while True:
            try:
                test = tests.popleft()
            except IndexError:
                return outcomes
            outcome = judged(program.run_test(test, urls, self.variables))
            if outcome.verdict == "failed":
                with self.turn:
                    self.server.ensure_running()
            outcomes.append(outcome)


def run(bench: Bench, plan: dict[str, list[str]], configurations: tuple[Configuration, ...]) -> list[Run]:
    """All tests of the plan, those of several configurations at once."""
    waiting: list[tuple[Run, deque[str], list[str]]] = []
    runs = [Run(configuration, []) for configuration in configurations if plan[configuration.name]]
    # What is served goes after the last program has ended.
    with contextlib.ExitStack() as served, ThreadPoolExecutor(PROCESSES) as pool:
        # The one disk that is slow keeps its test the longest.
        for entry in sorted(runs, key=lambda entry: -entry.configuration.delay):
            tests = deque(plan[entry.configuration.name])
            for _ in range(min(entry.configuration.lanes, len(tests))):
                try:
                    urls = served.enter_context(bench.serving(entry.configuration))
                except Skip as reason:
                    entry.outcomes += [Outcome(test, "skipped", str(reason)) for test in tests]
                    break
                waiting.append((entry, tests, urls))
        # All is served before the first test: a portal that is added meanwhile is news to all initiators.
        lanes = [(entry, pool.submit(bench.lane, tests, urls)) for entry, tests, urls in waiting]
        for entry, lane in lanes:
            entry.outcomes += lane.result()
    return runs
