"""Records the cluster stores at feature level 4: those of the release, after `cluster upgrade`."""

from __future__ import annotations

import sys
import tempfile
from pathlib import Path

from compat import hosts, release, scenes
from compat.hosts import Host, Network
from harness import programs, wait

FIXTURES = release.FIXTURES.with_name("cluster-level-4")
MEMBERS = ("witness", "node2", "node1")
DISK_TIMEOUT = 1234


def upgrade(network: Network) -> Host:
    """Upgrades the released cluster and stores what needs level 4. Returns node2."""
    node = scenes.stored_cluster(network)
    network.restore("node1", release.FIXTURES).start()
    wait.until("the upgrade", lambda: node.run(["sanctum", "cluster", "upgrade"]).returncode == 0, 60, step=0.5)
    node.check(f"sanctum cluster disk-timeout {DISK_TIMEOUT}")
    definition = node.check("sanctum cluster role show mail --definition")
    node.check("sanctum cluster role edit mail --file -", definition.replace(" memory =", " hardware = 1, memory =", 1))
    return node


if __name__ == "__main__":
    programs.use(Path(sys.argv[1]))
    FIXTURES.mkdir()
    with tempfile.TemporaryDirectory(prefix="compat-") as directory, hosts.network(Path(directory)) as running:
        upgrade(running)
        for name in MEMBERS:
            assert running.hosts[name].stop() == 0
            running.hosts[name].pack(FIXTURES / f"{name}.tar.xz")
