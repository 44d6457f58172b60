"""A cluster of two nodes, one of which is a guest with systemd and our packages."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator

from cluster.clustered import peek, sanctum, token
from cluster.site import CLUSTER, MACHINE_PORT, NETS, Site, site
from guest.machine import Guest
from harness import wait
from harness.runner import Context
from packages.build import build
from packages.tree import fresh, needs_root
from testbed.fabric import Node
from units.machine import booted, furnish

#: Seconds for a step in an emulated guest.
SLOW = 180
_VOTERS = 3


def _plug(place: Site) -> tuple[Node, list[str]]:
    """A namespace with a tap in each network of the site."""
    node, taps = place.fabric.node("vm"), [f"tap{number}" for number in range(len(NETS))]
    for network, tap in zip(NETS, taps, strict=True):
        place.segments[network].plug_bridge(node, network)
        node.command("ip", "tuntap", "add", tap, "mode", "tap")
        node.command("ip", "link", "set", tap, "master", network, "up")
    return node, taps


@contextlib.contextmanager
def guest_node(context: Context, *packages: str) -> Iterator[tuple[Site, Guest]]:
    """The site with its one ordinary node, and the node `guest`, which has these Debian packages too."""
    needs_root()
    with fresh(context) as tree, site(context, nodes=1) as place:
        tree.apt("install", *tree.take(build(context, "0.1.0")), *packages)
        furnish(tree)
        place.start_san()
        place.start_nodes()
        (other,), (node, taps) = place.nodes, _plug(place)
        with booted(context, tree, within=node.words, taps=taps) as guest:
            for number, net in enumerate(NETS.values(), 1):
                guest.run(f"/opt/busybox ifconfig eth{number} {net}.50 netmask 255.255.255.0 up").good()
            listen = " ".join(f"--listen {net}.50:{MACHINE_PORT}" for net in NETS.values())
            guest.run(f"sanctum setup --non-interactive --role node {listen}", SLOW).good()
            guest.run("systemctl enable --now sanctum-node", SLOW).good()
            join = json.loads(guest.run("sanctum --output json host token --for join", SLOW).good())["token"]
            members = (f"--node={join}", f"--witness={token(place.san, 'witness')}")
            create = ("cluster", "create", "--name=site", f"--address={CLUSTER}/24", "--sensitivity=wide", "--yes")
            sanctum(other, *create, *members, seconds=2 * SLOW)
            wait.until("all vote", lambda: len(peek(other)["voters"]) == _VOTERS, SLOW, step=0.5)
            yield place, guest
