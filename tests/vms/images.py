"""Builds disk images, OVAs and ISO images for import tests."""

from __future__ import annotations

import hashlib
import io
import random
import struct
import subprocess
import tarfile
import uuid
from pathlib import Path

from cluster.guests import boot_sector
from harness.model import MIB

#: File name, and the arguments of `qemu-img convert -O`.
FORMATS = {
    "dynamic.vhdx": "vhdx",
    "fixed.vhd": "vpc -o subformat=fixed,force_size=on",
    "dynamic.vhd": "vpc",
    "sparse.vmdk": "vmdk",
    "plain.qcow2": "qcow2",
    "plain.raw": "raw",
}
VARIANTS = {
    "fixed.vhdx": "vhdx -o subformat=fixed,block_size=1M",
    "stream.vmdk": "vmdk -o subformat=streamOptimized",
    "compressed.qcow2": "qcow2 -c",
    "old.qcow2": "qcow2 -o compat=0.10,cluster_size=4096",
    "subclusters.qcow2": "qcow2 -o extended_l2=on",
    "preallocated.qcow2": "qcow2 -o preallocation=metadata",
    "esxi-flat.vmdk": "raw",
    "dynamic.vdi": "vdi",
    "fixed.vdi": "vdi -o static=on",
}


def qemu_img(*words: str | Path) -> None:
    subprocess.run(["qemu-img", *words], check=True, timeout=300, stdout=subprocess.DEVNULL)


def convert(source: Path, target: Path) -> Path:
    qemu_img("convert", "-f", "raw", "-O", *(FORMATS | VARIANTS)[target.name].split(), source, target)
    return target


def patch(path: Path, offset: int, data: bytes) -> None:
    with path.open("r+b") as file:
        file.seek(offset, io.SEEK_SET if offset >= 0 else io.SEEK_END)
        file.write(data)


def make_differencing(path: Path, parent: str) -> None:
    """Marks a VHDX as having a parent. qemu-img cannot create such an image."""
    vhdx = path.read_bytes()
    entry = vhdx.index(uuid.UUID("caa16737-fa36-4d43-b3b6-33f0aa44e76b").bytes_le)
    patch(path, vhdx.index(b"metadata") + struct.unpack_from("<I", vhdx, entry + 16)[0] + 4, b"\2")
    table, key, value = vhdx.index(b"metadata"), "relative_path".encode("utf-16-le"), parent.encode("utf-16-le")
    locator = struct.pack("<18xHIIHH", 1, 32, 32 + len(key), len(key), len(value)) + key + value
    patch(path, table + (128 << 10), locator)
    kind = uuid.UUID("a8d35f2d-b30b-454d-abf7-d3d84834ab0c").bytes_le
    patch(path, table + 10, b"\6")
    patch(path, table + 6 * 32, kind + struct.pack("<III", 128 << 10, len(locator), 4))


def counter_disk(path: Path, size: int = 32 * MIB) -> Path:
    """The counting guest, one partition, and 1 MiB of data between holes."""
    path.write_bytes(boot_sector())
    patch(path, 446, struct.pack("<4xB3xII", 0x83, 2048, size // 512 - 2048))
    for offset in (size // 3, size - MIB // 2):
        patch(path, offset, random.Random(offset).randbytes(MIB // 2))
    return path


def gpt_disk(path: Path, *types: str) -> Path:
    """A disk with boot code and partitions of these type GUIDs."""
    counter_disk(path, 4 * MIB)
    patch(path, 450, b"\xee")
    patch(path, 512, struct.pack("<8s24xQ32xQII", b"EFI PART", 4 * MIB // 512 - 1, 2, 128, 128))
    patch(path, 1024, b"".join(uuid.UUID(kind).bytes_le.ljust(128, b"\0") for kind in types))
    return path


def vmware_stream(source: Path, directory: Path) -> bytes:
    """A stream-optimized VMDK that locates its grain directory in a footer, as VMware's do."""
    data = convert(source, directory / "stream.vmdk").read_bytes()
    data += bytes(-len(data) % 512)
    return data[:56] + b"\xff" * 8 + data[64:] + struct.pack("<QII496x", 1, 0, 3) + data[:512] + bytes(512)


def item(kind: int, tag: str = "Item", attributes: str = "", **fields: object) -> str:
    children = "".join(f"<rasd:{name}>{value}</rasd:{name}>\n" for name, value in fields.items())
    return f"<{tag} {attributes}>\n{children}<rasd:ResourceType>{kind}</rasd:ResourceType></{tag}>\n"


def descriptor(files: list[str], hardware: str, system: str = "", sections: str = "") -> str:
    """An OVF with the disks `d0`, `d1`, ... for the files, and `blank`."""
    references = "".join(f'<File ovf:href="{name}" ovf:id="f{n}"/>' for n, name in enumerate(files))
    disks = "".join(f'<Disk ovf:capacity="1" ovf:diskId="d{n}" ovf:fileRef="f{n}"/>' for n in range(len(files)))
    return f"""<?xml version="1.0" encoding="UTF-8"?>
<Envelope xmlns="http://schemas.dmtf.org/ovf/envelope/1" xmlns:ovf="http://schemas.dmtf.org/ovf/envelope/1"
 xmlns:rasd="http://schemas.dmtf.org/wbem/wscim/1/cim-schema/2/CIM_ResourceAllocationSettingData"
 xmlns:vmw="http://www.vmware.com/schema/ovf" xmlns:vbox="http://www.virtualbox.org/ovf/machine">
<References>{references}</References>
<DiskSection>{disks}<Disk ovf:capacity="2" ovf:capacityAllocationUnits="byte * 2^30" ovf:diskId="blank"/></DiskSection>
{sections}<VirtualSystem ovf:id="vm"><VirtualHardwareSection>{hardware}</VirtualHardwareSection>{system}</VirtualSystem>
</Envelope>
"""


def ova(path: Path, ovf: str, files: dict[str, bytes]) -> Path:
    """An archive with a manifest."""
    members = {"vm.ovf": ovf.encode(), **files}
    sums = "".join(f"SHA256({name})= {hashlib.sha256(data).hexdigest()}\n" for name, data in members.items())
    with tarfile.open(path, "w", format=tarfile.USTAR_FORMAT) as archive:
        for name, data in (members | {"vm.mf": sums.encode()}).items():
            member = tarfile.TarInfo(name)
            member.size = len(data)
            archive.addfile(member, io.BytesIO(data))
    return path


def iso(path: Path, seed: int = 0, size: int = 5 * MIB + 2048) -> Path:
    """Random data with an ISO 9660 volume descriptor."""
    path.write_bytes(random.Random(seed).randbytes(size))
    patch(path, 32768, struct.pack(">6s78xI42xH", b"\x01CD001", size // 2048, 2048))
    return path
