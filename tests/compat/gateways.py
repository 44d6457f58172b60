"""The Ceph gateway of format 2. Its archive also holds `rados export` of the pool, and the key of the Ceph user."""

from __future__ import annotations

import shutil
from pathlib import Path

from ceph.cluster import POOL, Ceph
from compat import format2, stored, transcript
from compat.hosts import TIMEOUT, Host, Network
from harness import wait
from initiator import reservations


def _start_ceph(network: Network, gateway: Host) -> Ceph:
    assert gateway.machine.node is not None
    ceph = Ceph(network.directory / "ceph", gateway.address, prefix=gateway.machine.node.words([]))
    network.cleanup.enter_context(ceph)
    shutil.copy(ceph.conf, gateway.srv)
    return ceph


def create(network: Network, fixtures: Path) -> None:
    """Writes an encrypted LUN with a reservation, and archives the gateway."""
    gateway = network.boot("gw1")
    ceph = _start_ceph(network, gateway)
    shutil.copy(ceph.keyring, gateway.srv / "keyring")
    transcript.run(network, "write-gateway-2")
    with stored.log_in(gateway, stored.HOLDER, stored.RESERVED) as session:
        stored.write(session, stored.pattern("gateway")).good()
        reservations.register(session, stored.KEYS[stored.HOLDER], aptpl=True).good()
        reservations.reserve(session, stored.KEYS[stored.HOLDER], stored.RESERVATION).good()
    gateway.sanctum("snapshot create disk monday")
    assert gateway.stop() == 0
    ceph.run("rados", "-p", POOL, "export", str(gateway.srv / "pool"))
    (gateway.srv / "ceph.conf").unlink()
    gateway.pack(fixtures / "gw1.tar.xz")


def stored_gateway(network: Network) -> Host:
    """gw1 with its stored data, on a new Ceph cluster with the stored pool. gw2 is an empty host that can reach Ceph."""
    gateway, other = network.restore("gw1", format2.FIXTURES), network.boot("gw2")
    ceph = _start_ceph(network, gateway)
    ceph.ceph("auth", "import", "-i", str(gateway.srv / "keyring"))
    ceph.run("rados", "-p", POOL, "import", str(gateway.srv / "pool"))
    for name in ("ceph.conf", "keyring"):
        shutil.copy(gateway.srv / name, other.srv)
    gateway.start()
    wait.until(
        "gw1 serves the LUN", lambda: b"optimized" in gateway.request("GET", "/api/v1/gateways").body, TIMEOUT, 0.2
    )
    return gateway
