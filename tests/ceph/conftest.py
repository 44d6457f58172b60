"""Fixtures: a Ceph cluster for each test file, and a gateway group for each test."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from ceph import cluster, network
from ceph.cluster import Ceph
from ceph.group import Group
from harness import ports
from harness.runner import Context
from testbed import fabric


@pytest.fixture(scope="module")
def bridge() -> Iterator[None]:
    """The network of the gateways."""
    if reason := cluster.unavailable() or fabric.available():
        pytest.skip(reason)
    with network.bridge():
        yield


@pytest.fixture(scope="module")
def ceph(bridge: None, work_directory: Path) -> Iterator[Ceph]:
    """A cluster with one memstore OSD."""
    with Ceph(work_directory / ports.unique("ceph"), network.CEPH) as started:
        yield started


@pytest.fixture
def group(ceph: Ceph, context: Context) -> Group:
    """Two gateways in namespaces."""
    return Group(ceph, context.directory, context.cleanup)
