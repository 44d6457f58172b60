"""Another vendor's array: Linux's own iSCSI target, in a guest on the storage network."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from cluster.appliance import BRIDGE, Appliance
from cluster.site import NETS, STORAGE, Site
from testbed.fabric import Node

TARGET = "iqn.2026-11.com.example:array"
#: Two portals of one portal group, as a NAS with two NICs has them.
PORTALS = (f"{NETS[STORAGE]}.2", f"{NETS[STORAGE]}.3")
CHAP_USER, CHAP_SECRET = "nodes", "secret-of-the-nodes"
_MODULES = ("target_core_mod", "target_core_iblock", "iscsi_target_mod")
_CONFIG = "/sys/kernel/config/target"
_GROUP = f"{_CONFIG}/iscsi/{TARGET}/tpgt_1"


class Array(Appliance):
    """One target that admits initiators with the CHAP secret. Its LUNs outlive it, but their reservations do not."""

    def __init__(self, node: Node, directory: Path, portals: Sequence[str], sizes: Mapping[str, int]) -> None:
        """`sizes` names the LUNs, in the order of their numbers."""
        super().__init__(node, directory, portals, _MODULES)
        self.luns = list(sizes)
        self._access: list[str] = []
        for name, size in sizes.items():
            self.add_disk(name, size)

    def options(self, lun: str, portals: int = 1) -> list[str]:
        """The options of `sanctum` that lead to a LUN of the target. The secret is in `/srv/chap`."""
        words = [f"--lun={self.luns.index(lun)}", f"--chap-user={CHAP_USER}", "--chap-secret-file=/srv/chap"]
        return [*words, *(f"--portal={portal}" for portal in self.addresses[:portals])]

    def setup(self) -> list[str]:
        steps = ["mkdir -p /var/target/pr", "mount -t configfs none /sys/kernel/config"]
        for number in range(len(self.luns)):
            disk, lun = f"{_CONFIG}/core/iblock_0/disk{number}", f"{_GROUP}/lun/lun_{number}"
            steps += [
                f"mkdir -p {disk} {lun}",
                f"echo udev_path={self.guest.device(f'/dev/vd{chr(97 + number)}')} > {disk}/control",
                f"echo 1 > {disk}/enable",
                f"echo a77a1{number} > {disk}/wwn/vpd_unit_serial",
                f"ln -s {disk} {lun}/port",
            ]
        attributes = {"generate_node_acls": 1, "cache_dynamic_acls": 1, "demo_mode_write_protect": 0}
        steps += [f"echo {value} > {_GROUP}/attrib/{name}" for name, value in attributes.items()]
        steps += [f"echo -n {CHAP_USER} > {_GROUP}/auth/userid", f"echo -n {CHAP_SECRET} > {_GROUP}/auth/password"]
        return [*steps, *self._access, f"mkdir {_GROUP}/np/0.0.0.0:3260", f"echo 1 > {_GROUP}/enable"]

    def admit_only(self, initiators: Sequence[str]) -> None:
        """Gives each initiator its own ACL, and refuses all others."""
        self._access = [f"echo 0 > {_GROUP}/attrib/{name}" for name in ("generate_node_acls", "cache_dynamic_acls")]
        for acl in (f"{_GROUP}/acls/{name}" for name in initiators):
            for number in range(len(self.luns)):
                self._access += [f"mkdir -p {acl}/lun_{number}", f"ln -s {_GROUP}/lun/lun_{number} {acl}/lun_{number}/map"]
            self._access += [f"echo -n {CHAP_USER} > {acl}/auth/userid", f"echo -n {CHAP_SECRET} > {acl}/auth/password"]
        self.run(" && ".join(self._access))

    def holder(self, lun: str) -> str:
        """What the array says about a LUN's reservation."""
        return self.run(f"cat {_CONFIG}/core/iblock_0/disk{self.luns.index(lun)}/pr/res_holder")


def on_storage_network(place: Site, label: str) -> Node:
    """A namespace for an appliance."""
    node = place.fabric.node(label)
    place.segments[STORAGE].plug_bridge(node, BRIDGE)
    return node


@contextlib.contextmanager
def array(place: Site, sizes: Mapping[str, int]) -> Iterator[Array]:
    """A running array. Each node gets its CHAP secret."""
    for node in place.nodes:
        (node.srv / "chap").write_text(f"{CHAP_SECRET}\n")
    made = Array(on_storage_network(place, "array"), place.directory, PORTALS, sizes)
    with made.running():
        yield made
