"""Fixtures of the compatibility suite."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from compat import hosts
from testbed import fabric


def _network(directory: Path) -> Iterator[hosts.Network]:
    if reason := fabric.available():
        pytest.skip(reason)
    with hosts.network(directory) as made:
        yield made


@pytest.fixture
def network(tmp_path_factory: pytest.TempPathFactory) -> Iterator[hosts.Network]:
    """A network without hosts, for one test. Its directory has a short name because socket paths are limited."""
    yield from _network(tmp_path_factory.mktemp("net"))


@pytest.fixture(scope="module")
def shared_network(tmp_path_factory: pytest.TempPathFactory) -> Iterator[hosts.Network]:
    """A network for the tests of one module that do not disturb each other."""
    yield from _network(tmp_path_factory.mktemp("net"))
