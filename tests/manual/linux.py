"""The manual's host `linux1`: a guest, because open-iscsi and multipath need their own kernel."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from guest.machine import Guest
from harness.runner import Context
from manual.site import NETWORKS, Site
from packages.tree import Tree
from units.machine import booted, furnish

NAME = "iqn.2026-01.com.example:linux1"
_MODULES = ["dm_multipath", "dm_service_time", "crc32c_generic"]


def install(tree: Tree) -> None:
    """Installs the packages beforehand, because the guest reaches no mirror."""
    furnish(tree)
    tree.apt("install", "udev", "open-iscsi", "multipath-tools")
    tree.place("/etc/iscsi/initiatorname.iscsi").write_text(f"InitiatorName={NAME}\n")
    tree.run("sh", "-c", "rm -r /var/lib/apt/lists/*")


@contextlib.contextmanager
def linux1(context: Context, site: Site, tree: Tree) -> Iterator[Guest]:
    """Boots the tree with a NIC in each network of the site."""
    node, taps = site.fabric.node("linux1"), [f"tap{number}" for number in range(len(NETWORKS))]
    for switch, tap in zip(site.switches, taps, strict=True):
        node.command("ip", "link", "add", f"br{tap}", "up", "type", "bridge", "forward_delay", "0")
        node.command("ip", "link", "set", "dev", switch.plug(node).left.name, "master", f"br{tap}")
        node.command("ip", "tuntap", "add", tap, "mode", "tap")
        node.command("ip", "link", "set", tap, "master", f"br{tap}", "up")
    with booted(context, tree, _MODULES, within=node.words, taps=taps) as guest:
        # udev renames the NICs.
        guest.run("systemctl start systemd-udev-trigger && udevadm settle", 180).good()
        # The first NIC is QEMU's own network, whose addresses overlap the manual's.
        first, *others = guest.run("ls -d /sys/bus/virtio/devices/*/net/* | xargs -n1 basename").good().split()
        guest.run(f"/opt/busybox ifconfig {first} 0.0.0.0 down").good()
        for nic, network in zip(others, NETWORKS, strict=True):
            guest.run(f"/opt/busybox ifconfig {nic} {network}.22 netmask 255.255.255.0 up").good()
        yield guest
