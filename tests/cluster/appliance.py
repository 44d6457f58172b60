"""A Linux guest on a network of the tests, for what the test machine's own kernel may lack."""

from __future__ import annotations

import contextlib
import ipaddress
import os
import signal
import socket
from collections.abc import Iterator, Sequence
from pathlib import Path

from guest import image, setting
from guest.machine import Guest
from harness import wait
from testbed.fabric import Node

#: The bridge of the guest's namespace, which the caller plugs into a network.
BRIDGE = "lan"


class Appliance:
    """A guest whose disks outlive it."""

    def __init__(self, node: Node, directory: Path, addresses: Sequence[str], modules: Sequence[str], programs: Sequence[str] = ()) -> None:
        self.directory, self.addresses, self._node = directory / node.label, addresses, node
        self.directory.mkdir()
        node.command("ip", "tuntap", "add", "tap0", "mode", "tap")
        node.command("ip", "link", "set", "tap0", "master", BRIDGE, "up")
        self.initrd = image.build(setting.debian_kernel(), self.directory, node.label, ("virtio_blk", *modules), programs)
        self.disks: list[Path] = []
        self._guest: Guest | None = None

    @property
    def guest(self) -> Guest:
        assert self._guest is not None, f"{self._node.label} is off"
        return self._guest

    def add_disk(self, name: str, size: int) -> None:
        self.disks.append(self.image(name))
        with self.image(name).open("wb") as file:
            file.truncate(size)

    def image(self, name: str) -> Path:
        """The content of a disk."""
        return self.directory / f"{name}.img"

    def grow_disk(self, name: str, size: int) -> None:
        with socket.socket(socket.AF_UNIX) as monitor:
            monitor.connect(f"{self.directory}/monitor")
            monitor.sendall(f"block_resize virtio{self.disks.index(self.image(name))} {size}B\n".encode())
            wait.until("the disk has grown", lambda: self.image(name).stat().st_size == size, 30)

    def run(self, command: str) -> str:
        """Runs a shell command that must succeed."""
        return self.guest.run(command, 120).good()

    def setup(self) -> list[str]:
        """The commands of a boot. The network comes up after them."""
        return []

    def power_on(self) -> None:
        drives = [word for disk in self.disks for word in ("-drive", f"file={disk},format=raw,if=virtio")]
        drives += ["-monitor", f"unix:{self.directory}/monitor,server=on,wait=off"]
        place = (setting.debian_kernel(), self.initrd, self.directory, self._node.label)
        self._guest = Guest(*place, within=self._node.words, taps=["tap0"], devices=drives)
        self._guest.attach(120)
        hardware = ipaddress.ip_address(self.addresses[0]).packed.hex(":")
        # The guest's first NIC is in a network of the manual.
        network = ["ifconfig eth0 0.0.0.0 down", f"ifconfig eth1 hw ether 02:00:{hardware}"]
        network += [f"ifconfig eth1{alias} {at} netmask 255.255.255.0 up" for alias, at in zip(("", ":1"), self.addresses, strict=False)]
        self.run(" && ".join([*self.setup(), *network]))

    def power_off(self) -> None:
        """The other hosts hear nothing, not even that their connections end."""
        if self._guest is not None:
            self._guest.close()
        self._guest = None

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        try:
            self.power_on()
            yield
        finally:
            self.power_off()
            self.initrd.unlink()

    @contextlib.contextmanager
    def frozen(self) -> Iterator[None]:
        """The guest is paused during the block."""
        os.kill(self.guest.process.pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(self.guest.process.pid, signal.SIGCONT)
