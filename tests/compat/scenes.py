"""Running hosts that the generator and the tests both start from."""

from __future__ import annotations

from compat.hosts import Host, Network
from compat.release import FIXTURES


def empty(network: Network, role: str) -> Host:
    """A host with a new data directory."""
    host = network.boot(role)
    host.check(f"sanctumd init --data-dir /var/lib/sanctum --role {role} --size 1048576")
    host.start()
    return host


def _restored(network: Network, name: str) -> Host:
    host = network.restore(name, FIXTURES)
    host.start()
    return host


def stored_san(network: Network) -> Host:
    """The SAN with its stored data."""
    return _restored(network, "san")


def stored_branch(network: Network) -> Host:
    """The branch host with its stored data."""
    return _restored(network, "branch")


def stored_cluster(network: Network) -> Host:
    """The witness and node2, which was stopped before the last role was added. Returns node2; node1 stays off."""
    _restored(network, "witness")
    return _restored(network, "node2")
