"""A guest whose root file system is a tree of `packages`, and whose first process is systemd."""

from __future__ import annotations

import contextlib
import shutil
import subprocess
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from guest import image, setting
from guest.machine import Guest, Within
from guest.newc import Archive
from harness import ports
from harness.runner import Context
from packages.tree import Tree

_MODULES = ["virtio_pci", "virtio_blk", "virtio_net", "ext4", "fuse", "loop", "iscsi_tcp", "sd_mod"]
_APPLETS = "sh mount insmod ifconfig switch_root cat mkdir".split()
#: systemd under QEMU's own translation takes its time.
_BOOT_SECONDS = 300.0
_DISK_SIZE = "3G"

#: Loads what the disk needs, gives the network card its address, and hands over to systemd.
_INIT = """#!/bin/sh
mount -t proc proc /proc
mount -t devtmpfs dev /dev
for module in $(cat /modules/order); do insmod /modules/$module.ko; done
ifconfig lo up
ifconfig eth0 10.0.2.15 netmask 255.255.255.0 up
mkdir /root
mount -t ext4 /dev/vda /root
exec switch_root /root /sbin/init
"""

_AGENT = """[Unit]
Description=Commands from outside
DefaultDependencies=no
After=basic.target

[Service]
ExecStart=/bin/sh /opt/agent
# What it starts is no part of it.
KillMode=process

[Install]
WantedBy=multi-user.target
"""


def furnish(tree: Tree) -> None:
    """Adds systemd as the first process, and who takes commands."""
    tree.apt("install", "systemd-sysv", "kmod", "e2fsprogs", "fdisk")
    tree.place("/opt").mkdir(exist_ok=True)
    shutil.copy(image.find("busybox"), tree.place("/opt/busybox"))
    tree.run("ln", "-s", "/opt/busybox", "/usr/local/bin/usleep")
    tree.place("/opt/agent").write_text(image.AGENT)
    tree.place("/etc/systemd/system/agent.service").write_text(_AGENT)
    tree.run("systemctl", "enable", "agent.service")
    tree.place("/etc/hostname").write_text("guest\n")
    tree.place("/etc/fstab").write_text("/dev/vda / ext4 defaults 0 0\n")


def _disk(tree: Tree, path: Path) -> Path:
    """The tree as a file system."""
    # Once more, without what is mounted in it.
    tree.run("mount", "--bind", "/", "/mnt")
    words = ["mkfs.ext4", "-q", "-d", str(tree.place("/mnt")), str(path), _DISK_SIZE]
    done = subprocess.run(words, capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 0, f"mkfs.ext4: {done.stderr}"
    return path


def _initrd(path: Path, modules: Sequence[str]) -> Path:
    archive = Archive()
    for name in ("proc", "dev"):
        archive.directory(name)
    archive.node("dev/console", 5, 1)
    archive.copy(image.find("busybox"), "bin/busybox")
    for applet in _APPLETS:
        archive.link(f"bin/{applet}", "/bin/busybox")
    order = setting.debian_kernel().load_order([*_MODULES, *modules])
    for name, content in order:
        archive.file(f"modules/{name}.ko", content)
    archive.file("modules/order", "\n".join(name for name, _ in order).encode())
    archive.file("init", _INIT.encode(), 0o755)
    path.write_bytes(archive.bytes())
    return path


@contextlib.contextmanager
def installed(
    context: Context, tree: Tree, modules: Sequence[str] = (), within: Within = list, taps: Sequence[str] = (), devices: Sequence[str] = ()
) -> Iterator[Callable[[], Guest]]:
    """The tree as a disk. Each call of the result cuts the power of the previous guest, and boots the disk."""
    disk = _disk(tree, context.directory / "root.img")
    initrd = _initrd(context.directory / "initrd.cpio", modules)
    with contextlib.ExitStack() as power:

        def boot() -> Guest:
            power.close()
            port = ports.free_port("127.0.0.1")
            guest = Guest(setting.debian_kernel(), initrd, context.directory, "units", disk, port, within, taps, devices)
            power.callback(guest.close)
            guest.attach(_BOOT_SECONDS)
            return guest

        try:
            yield boot
        finally:
            disk.unlink()


@contextlib.contextmanager
def booted(
    context: Context, tree: Tree, modules: Sequence[str] = (), within: Within = list, taps: Sequence[str] = ()
) -> Iterator[Guest]:
    """The tree as a machine; its port 3260 is `guest.port` of this one."""
    with installed(context, tree, modules, within, taps) as boot:
        yield boot()
