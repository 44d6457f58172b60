"""A small Linux that a machine starts from its disk: a loader, the kernel, and an initramfs with what the guest does."""

from __future__ import annotations

import struct
import subprocess
from collections.abc import Sequence
from pathlib import Path

from guest.image import find
from guest.kernel import ARGUMENTS, Kernel
from guest.newc import Archive
from guest.setting import debian_kernel

HERE = Path(__file__).parent
SECTOR = 512
#: What the loader copies at a time.
_CHUNK = 64 * SECTOR
_MIB = 1 << 20
#: Where the loader lies, and its end: the command line follows the parts and ends before the mark of a boot sector.
_LOADER, _MARK = 0x7C00, 0x1FE
#: Where a kernel's two halves go.
_SETUP, _KERNEL = 0x90000, 0x100000

_INIT = """#!/bin/sh
mount -t devtmpfs dev /dev
for module in $(cat /modules/order); do insmod /modules/$module.ko; done
{script}
"""


def initramfs(directory: Path, script: str, modules: Sequence[str] = ()) -> Path:
    """A guest that has a disk, a shell and the program that counts; `script` is what it does."""
    kernel, binary = debian_kernel(), directory / "counter"
    command = ["rustc", "--edition", "2024", "-O", "-C", "strip=symbols", "-C", "target-feature=+crt-static"]
    subprocess.run([*command, "-o", str(binary), str(HERE / "counter.rs")], timeout=120, check=True)
    archive = Archive()
    archive.directory("dev")
    archive.node("dev/console", 5, 1)
    archive.copy(find("busybox"), "bin/busybox")
    for applet in ("sh", "mount", "insmod", "cat", "ifconfig"):
        archive.link(f"bin/{applet}", "/bin/busybox")
    order = kernel.load_order(["virtio_pci", "virtio_blk", *modules])
    for name, content in order:
        archive.file(f"modules/{name}.ko", content)
    archive.file("modules/order", "\n".join(name for name, _ in order).encode())
    archive.copy(binary, "counter")
    archive.file("init", _INIT.format(script=script).encode(), 0o755)
    path = directory / "guest.cpio"
    path.write_bytes(archive.bytes())
    return path


def _loader(directory: Path) -> bytes:
    """The loader alone, assembled."""
    parts, code = directory / "loader.o", directory / "loader"
    subprocess.run(["as", "--32", "-o", str(parts), str(HERE / "loader.s")], timeout=60, check=True)
    place = [f"-Ttext={_LOADER:#x}", "--oformat=binary"]
    subprocess.run(["ld", "-m", "elf_i386", *place, "-o", str(code), str(parts)], timeout=60, check=True)
    return code.read_bytes()


def beginning(kernel: Kernel, archive: Path, directory: Path, memory: int) -> bytes:
    """What a disk begins with from which a machine with so many MiB of memory starts this kernel."""
    image, initial = kernel.image.read_bytes(), archive.read_bytes()
    # The boot protocol of Linux for x86: a header in the kernel's first sectors, which the loader fills in.
    halves = (image[0x1F1] or 4) + 1
    setup, rest = bytearray(image[: halves * SECTOR]), image[halves * SECTOR :]
    assert setup[0x202:0x206] == b"HdrS", f"{kernel.image} is no kernel"
    (wants,) = struct.unpack_from("<I", setup, 0x260)
    # The BIOS keeps the end of the memory for itself.
    place = (memory * _MIB - _MIB - len(initial)) // _MIB * _MIB
    assert place > 16 * _MIB + wants, f"{memory} MiB are not enough for {kernel.image}"
    loader = _loader(directory)
    parts, data = b"", b""
    for to, content in ((_SETUP, bytes(setup)), (_KERNEL, rest), (place, initial)):
        chunks = -(-len(content) // _CHUNK)
        parts += struct.pack("<III", 1 + len(data) // SECTOR, to, chunks)
        data += content.ljust(chunks * _CHUNK, b"\0")
    code = loader + parts + bytes(12)
    setup[0x210] = 0xFF  # a loader that has no number
    setup[0x211] |= 0x80  # there is room for a heap
    struct.pack_into("<H", setup, 0x224, 0xDE00)
    struct.pack_into("<II", setup, 0x218, place, len(initial))
    struct.pack_into("<I", setup, 0x228, _LOADER + len(code))
    code += f"{ARGUMENTS} nokaslr".encode() + b"\0"
    assert len(code) <= _MARK, "the command line is too long"
    return code.ljust(_MARK, b"\0") + b"\x55\xaa" + bytes(setup) + data[len(setup) :]
