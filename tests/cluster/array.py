"""Another vendor's array: Linux's own iSCSI target, in a guest on the storage network."""

from __future__ import annotations

import contextlib
import os
import signal
from collections.abc import Iterator, Mapping
from pathlib import Path

from cluster.site import NETS, STORAGE, Site
from guest import image, setting
from guest.machine import Guest

TARGET = "iqn.2026-11.test:array"
#: Two portals of one portal group, as a NAS with two NICs has them.
PORTALS = (f"{NETS[STORAGE]}.2", f"{NETS[STORAGE]}.3")
CHAP_USER, CHAP_SECRET = "nodes", "secret-of-the-nodes"
_MODULES = ("virtio_blk", "target_core_mod", "target_core_iblock", "iscsi_target_mod")
_CONFIG = "/sys/kernel/config/target"
_GROUP = f"{_CONFIG}/iscsi/{TARGET}/tpgt_1"


class Array:
    """One target that admits every initiator with the CHAP secret. Its LUNs outlive it, but their reservations do not."""

    def __init__(self, place: Site, sizes: Mapping[str, int]) -> None:
        """`sizes` names the LUNs, in the order of their numbers."""
        self._directory = place.directory / "array"
        self._directory.mkdir()
        self.luns = list(sizes)
        for name, size in sizes.items():
            with self.image(name).open("wb") as file:
                file.truncate(size)
        self._node = place.fabric.node("array")
        place.segments[STORAGE].plug_bridge(self._node, "lan")
        self._node.command("ip", "tuntap", "add", "tap0", "mode", "tap")
        self._node.command("ip", "link", "set", "tap0", "master", "lan", "up")
        self.initrd = image.build(setting.debian_kernel(), self._directory, TARGET, _MODULES)
        self._guest: Guest | None = None

    def image(self, lun: str) -> Path:
        """The content of a LUN."""
        return self._directory / f"{lun}.img"

    def options(self, lun: str, portals: int = 1) -> list[str]:
        """The options of `sanctum` that lead to a LUN of the target. The secret is in `/srv/chap`."""
        words = [f"--lun={self.luns.index(lun)}", f"--chap-user={CHAP_USER}", "--chap-secret-file=/srv/chap"]
        return [*words, *(f"--portal={portal}" for portal in PORTALS[:portals])]

    def run(self, command: str) -> str:
        """Runs a shell command on the array."""
        assert self._guest is not None
        return self._guest.run(command).good()

    def power_on(self) -> None:
        """Boots the array. Its portals open last."""
        drives = [word for lun in self.luns for word in ("-drive", f"file={self.image(lun)},format=raw,if=virtio")]
        kernel, within = setting.debian_kernel(), self._node.words
        self._guest = Guest(kernel, self.initrd, self._directory, "array", within=within, taps=["tap0"], devices=drives)
        self._guest.attach(120)
        steps = ["mkdir -p /var/target/pr", "mount -t configfs none /sys/kernel/config"]
        for number in range(len(self.luns)):
            disk, lun = f"{_CONFIG}/core/iblock_0/disk{number}", f"{_GROUP}/lun/lun_{number}"
            steps += [
                f"mkdir -p {disk} {lun}",
                f"echo udev_path={self._guest.device(f'/dev/vd{chr(97 + number)}')} > {disk}/control",
                f"echo 1 > {disk}/enable",
                f"echo a77a1{number} > {disk}/wwn/vpd_unit_serial",
                f"ln -s {disk} {lun}/port",
            ]
        attributes = {"generate_node_acls": 1, "cache_dynamic_acls": 1, "demo_mode_write_protect": 0}
        steps += [f"echo {value} > {_GROUP}/attrib/{name}" for name, value in attributes.items()]
        steps += [f"echo -n {CHAP_USER} > {_GROUP}/auth/userid", f"echo -n {CHAP_SECRET} > {_GROUP}/auth/password"]
        steps += [f"mkdir {_GROUP}/np/0.0.0.0:3260", f"echo 1 > {_GROUP}/enable"]
        steps += [f"ifconfig eth1{alias} {at} netmask 255.255.255.0 up" for alias, at in zip(("", ":1"), PORTALS)]
        self.run(" && ".join(steps))

    def power_off(self) -> None:
        """The nodes hear nothing, not even that their connections end."""
        if self._guest is not None:
            self._guest.close()
        self._guest = None

    @contextlib.contextmanager
    def frozen(self) -> Iterator[None]:
        """The array stands still during the block."""
        assert self._guest is not None
        os.kill(self._guest.process.pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(self._guest.process.pid, signal.SIGCONT)

    def holder(self, lun: str) -> str:
        """What the array says about a LUN's reservation."""
        return self.run(f"cat {_CONFIG}/core/iblock_0/disk{self.luns.index(lun)}/pr/res_holder")


@contextlib.contextmanager
def array(place: Site, sizes: Mapping[str, int]) -> Iterator[Array]:
    """A running array. Each node gets its CHAP secret."""
    for node in place.nodes:
        (node.srv / "chap").write_text(f"{CHAP_SECRET}\n")
    made = Array(place, sizes)
    try:
        made.power_on()
        yield made
    finally:
        made.power_off()
        made.initrd.unlink()
