"""A Linux guest with qemu-guest-agent and a mounted ext4 disk, whose freeze hook a test controls."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

from guest.image import find
from guest.newc import Archive
from guest.setting import debian_kernel
from harness import wait
from machines import bootable
from machines.host import _add_agent

MEMORY = 256
#: Blocks of 4 KiB on the system disk: the hook's orders, and the argument of its last call.
_ORDER, _CALL = 15000, 15001

_INIT = """#!/bin/sh
/bin/busybox --install -s /bin
mkdir /proc /mnt
mount -t devtmpfs dev /dev
mount -t proc proc /proc
for module in {modules}; do insmod /$module.ko; done
echo 0 > /proc/sys/vm/dirty_writeback_centisecs
mount -t ext4 -o commit=3600 /dev/vdb /mnt
qemu-ga --path=$(echo /dev/vport*p1) --statedir=/run --fsfreeze-hook=/hook
"""

# The file "note" reaches the disk only if the file system is then frozen.
_HOOK = f"""#!/bin/sh
order() {{ dd if=/dev/vda bs=4096 skip={_ORDER} count=1 | head -n 1; }}
echo $1 | dd of=/dev/vda bs=4096 seek={_CALL} conv=sync,fsync
[ $1 = thaw ] && case $(order) in [0-9]*) exec sleep $(order) ;; *) exit 0 ;; esac
while now=$(order); [ $now = wait ]; do usleep 50000; done
echo $now >> /mnt/note
[ $now != fail ]
"""


def is_clean(image: Path) -> bool:
    """Whether an ext4 image needs no journal recovery. A mounted file system is clean only while it is frozen."""
    with image.open("rb") as file:
        return not os.pread(file.fileno(), 1, 1024 + 0x60)[0] & 4


class AgentGuest:
    """Installs the guest on two images of 64 MiB."""

    def __init__(self, directory: Path, system: Path, data: Path) -> None:
        self.system, self.data = system, data
        kernel, archive = debian_kernel(), Archive()
        archive.directory("dev")
        archive.node("dev/console", 5, 1)
        archive.copy(find("busybox"), "bin/busybox")
        archive.link("bin/sh", "/bin/busybox")
        modules = kernel.load_order(["virtio_pci", "virtio_blk", "virtio_console", "crc32c_generic", "ext4"])
        for name, content in modules:
            archive.file(f"{name}.ko", content)
        _add_agent(archive)
        archive.file("hook", _HOOK.encode(), 0o755)
        archive.file("init", _INIT.format(modules=" ".join(name for name, _ in modules)).encode(), 0o755)
        initramfs = directory / "guest.cpio"
        initramfs.write_bytes(archive.bytes())
        self._write(0, bootable.beginning(kernel, initramfs, directory, MEMORY))
        subprocess.run(["mkfs.ext4", "-q", "-F", data], check=True, timeout=60)

    def _write(self, block: int, data: bytes) -> None:
        with self.system.open("r+b") as file:
            os.pwrite(file.fileno(), data, block * 4096)
            os.fsync(file)

    def order(self, word: str) -> None:
        """Makes the hook `wait` or `fail`; a number delays each thaw by that many seconds. Otherwise it succeeds."""
        self._write(_ORDER, f"{word}\n".encode())

    def await_hook(self, argument: str) -> None:
        """Waits until the hook's last call was for `freeze` or `thaw`."""
        with self.system.open("rb") as file:
            wanted = argument.encode()
            wait.until(
                f"the hook's {argument}", lambda: os.pread(file.fileno(), len(wanted), _CALL * 4096) == wanted, 30
            )
