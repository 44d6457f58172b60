"""The pytest plugin that divides the long cases into shards of similar duration (`--shard K/N`)."""

from __future__ import annotations

import json
import os
from collections import defaultdict
from collections.abc import Iterator
from itertools import groupby
from pathlib import Path

import pytest

#: Measured seconds of the long cases. They only balance the shards: a case that is not listed runs too.
_DURATIONS = Path(__file__).with_name("durations.json")
_UNLISTED_SECONDS = 30
#: Cases that are not marked `alone` run on this many workers.
_WORKERS = 3
#: What xtask adds: rustdoc to the first shard, and the long Rust tests to the last.
_RUSTDOC_SECONDS = 290
_RUST_SECONDS = 170
#: Cases of one file share fixtures, so they stay together until they add this much to a shard.
_GROUP_SECONDS = 50

_measured: defaultdict[str, float] = defaultdict(float)


def _groups(seconds: dict[str, float]) -> Iterator[dict[str, float]]:
    for _, names in groupby(sorted(seconds), key=lambda name: name.partition("::")[0]):
        group: dict[str, float] = {}
        for name in names:
            if group and sum(group.values()) + seconds[name] > _GROUP_SECONDS:
                yield group
                group = {}
            group[name] = seconds[name]
        yield group


def divide(seconds: dict[str, float], count: int) -> list[set[str]]:
    """Gives each group of cases, longest first, to the shard with the least work."""
    shards: list[set[str]] = [set() for _ in range(count)]
    loads = [0.0] * count
    loads[0] += _RUSTDOC_SECONDS
    loads[-1] += _RUST_SECONDS
    for group in sorted(_groups(seconds), key=lambda group: -sum(group.values())):
        index = loads.index(min(loads))
        shards[index].update(group)
        loads[index] += sum(group.values())
    return shards


def shard(text: str) -> tuple[int, int]:
    """Parses `K/N`."""
    number, count = map(int, text.split("/"))
    if not 1 <= number <= count:
        raise ValueError(text)
    return number, count


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("sanctum")
    group.addoption("--shard", type=shard, metavar="K/N", help="of the long cases, run only part K of N")
    group.addoption("--store-durations", action="store_true", help="update harness/durations.json")


# This runs after `schedule` has set the marks and before `-m` deselects cases, so all stages divide the same cases.
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if not config.option.shard:
        return
    number, count = config.option.shard
    known = json.loads(_DURATIONS.read_text())
    seconds = {
        item.nodeid: known.get(item.nodeid, _UNLISTED_SECONDS) / (1 if item.get_closest_marker("alone") else _WORKERS)
        for item in items
        if item.get_closest_marker("long")
    }
    others = seconds.keys() - divide(seconds, count)[number - 1]
    config.hook.pytest_deselected(items=[item for item in items if item.nodeid in others])
    items[:] = [item for item in items if item.nodeid not in others]


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    if "long" in report.keywords:
        _measured[report.nodeid] += report.duration


def pytest_sessionfinish(session: pytest.Session) -> None:
    if session.config.option.store_durations and "PYTEST_XDIST_WORKER" not in os.environ:
        known = json.loads(_DURATIONS.read_text()) | {name: max(1, round(took)) for name, took in _measured.items()}
        _DURATIONS.write_text(json.dumps(known, indent=0, sort_keys=True) + "\n")
