"""Gateway hosts in network namespaces. Ceph and the initiators stay in the caller's namespace, which must be private."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from testbed.fabric import Fabric, Node, command

#: Ceph's address. Initiators connect from the bridge's first address, so the two can be cut separately.
CEPH = "10.66.0.2"
#: The addresses of all gateways.
PEERS = "10.66.0.16/28"
EVERYTHING = "10.66.0.0/24"
_BRIDGE = "gateways"


@contextlib.contextmanager
def bridge() -> Iterator[None]:
    """The switch between the caller and the gateways."""
    # A bridge without a fixed hardware address changes it when ports come and go.
    command("ip", "link", "add", _BRIDGE, "address", "02:00:0a:42:00:01", "up", "type", "bridge")
    try:
        for address in ("10.66.0.1", CEPH):
            command("ip", "address", "add", f"{address}/24", "dev", _BRIDGE)
        yield
    finally:
        command("ip", "link", "delete", _BRIDGE)


@contextlib.contextmanager
def host(fabric: Fabric, number: int) -> Iterator[tuple[Node, str]]:
    """A namespace on the bridge, and its address."""
    node, address = fabric.node(f"gw{number}"), f"10.66.0.{20 + number}"
    peer = ["peer", "name", "eth0", "address", f"02:00:0a:42:01:{number:02x}", "netns", node.namespace]
    command("ip", "link", "add", node.label, "master", _BRIDGE, "up", "type", "veth", *peer)
    try:
        node.add_address("eth0", f"{address}/24")
        node.command("ip", "link", "set", "dev", "eth0", "up")
        yield node, address
    finally:
        command("ip", "link", "delete", node.label)


@contextlib.contextmanager
def cut(node: Node, addresses: str) -> Iterator[None]:
    """Drops all IP packets between a host and `addresses` on the wire, so that no sender sees an error."""
    table = f"bridge cut_{node.label}"
    rules = [
        f"add table {table}",
        f"add chain {table} sent {{ type filter hook prerouting priority 0; }}",
        f"add chain {table} received {{ type filter hook postrouting priority 0; }}",
        f"add rule {table} sent iifname {node.label} ip daddr {addresses} drop",
        f"add rule {table} received oifname {node.label} ip saddr {addresses} drop",
    ]
    command("nft", "; ".join(rules))
    try:
        yield
    finally:
        command("nft", f"delete table {table}")
