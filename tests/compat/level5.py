"""Records the cluster stores at feature level 5, with maintenance state, a shared user and a shared alert."""

from __future__ import annotations

import sys
import tempfile
from pathlib import Path

from compat import hosts, level4
from compat.hosts import Network
from harness import programs, wait

FIXTURES = level4.FIXTURES.with_name("cluster-level-5")
PASSWORD = "test-only-password"


def _fill(network: Network) -> None:
    for name in level4.MEMBERS:
        network.restore(name, level4.FIXTURES).start()
    node, other = network.hosts["node1"], network.hosts["node2"]
    wait.until("the upgrade", lambda: node.run(["sanctum", "cluster", "upgrade"]).returncode == 0, 60, step=0.5)
    node.sanctum("cluster role start web")
    node.sanctum("user add oncall --role operator --password-stdin", PASSWORD)
    node.sanctum("alert create log --type syslog --server 127.0.0.1:5514 --severity critical")
    wait.until("the shared user", lambda: "oncall" in other.check("sanctum user list"), 60)
    for line in (
        "resource stop db files",
        "resource start web address",
        "maintenance on web",
        "stop --yes",
        "maintenance on",
    ):
        node.sanctum(f"cluster {line}")


if __name__ == "__main__":
    programs.use(Path(sys.argv[1]))
    with tempfile.TemporaryDirectory(prefix="compat-") as directory, hosts.network(Path(directory)) as running:
        _fill(running)
        FIXTURES.mkdir()
        for member in level4.MEMBERS:
            assert running.hosts[member].stop() == 0
            running.hosts[member].pack(FIXTURES / f"{member}.tar.xz")
