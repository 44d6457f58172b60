"""Records the stores of a cluster with shared accounts: a second factor, directory settings and a name clash."""

from __future__ import annotations

import json
import shutil
import sys
import tempfile
from pathlib import Path

from compat import hosts, release
from compat.hosts import Host, Network
from compat.level4 import MEMBERS
from harness import programs, wait
from unattended import accounts
from unattended.domain import PASSWORD
from unattended.openldap import openldap

FIXTURES = release.FIXTURES.with_name("accounts-2")


def upgrade(network: Network) -> tuple[Host, Host]:
    """Upgrades the released cluster. node1 has the users and tokens of the released SAN, and node2 another `admin`."""
    san = network.restore("san", release.FIXTURES)
    witness, second, first = (network.restore(name, release.FIXTURES) for name in MEMBERS)
    shutil.copy(san.data / "people/people.json", first.data / "people")
    for host in (witness, second, first):
        accounts.start(host)
    accounts.add_user(second, "admin", "operator")
    assert (accounts.users(first), accounts.users(second)) == ({"admin", "auditor"}, {"admin"})
    wait.until("the upgrade", lambda: first.run(["sanctum", "cluster", "upgrade"]).returncode == 0, 60, step=0.5)
    merged = {"admin", "auditor", "admin.node2"}
    wait.until("shared users", lambda: accounts.users(first) == accounts.users(second) == merged, 60)
    return first, second


def _record(network: Network, directory: Path) -> None:
    first, _ = upgrade(network)
    assert first.machine.node is not None
    with openldap(directory / "ldap", "127.0.0.1", first.machine.node) as server:
        server.add_group("staff", "sanctum")
        (first.srv / "ca.pem").write_text(server.ca.read_text())
        first.sanctum(f"directory set {server.flags} --ca-file ca.pem --password-file -", PASSWORD)
        first.sanctum("directory map staff --role viewer")
        accounts.session(first, "sanctum")
    key, recovery = accounts.enroll(first, "admin.node2")
    expected = {"key": key, "recovery": recovery, "directory": first.get("/directory")}
    (FIXTURES / "expected.json").write_text(json.dumps(expected, indent=1) + "\n")
    for name in MEMBERS:
        assert network.hosts[name].stop() == 0
        network.hosts[name].pack(FIXTURES / f"{name}.tar.xz")


if __name__ == "__main__":
    programs.use(Path(sys.argv[1]))
    FIXTURES.mkdir()
    with tempfile.TemporaryDirectory(prefix="compat-") as temporary, hosts.network(Path(temporary)) as running:
        _record(running, Path(temporary))
