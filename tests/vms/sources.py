"""Builds the folders that ESXi and Hyper-V leave behind."""

from __future__ import annotations

import json
import struct
from pathlib import Path

from vms.images import patch, qemu_img

UUID = "564d0102-0304-0506-0708-090a0b0c0d0e"
MAC = "00:50:56:00:00:01"
GRAIN = 4096


def copy(source: Path, target: Path, *options: str) -> Path:
    """Converts a raw disk; `options` follow `-O`."""
    target.parent.mkdir(parents=True, exist_ok=True)
    qemu_img("convert", "-f", "raw", "-O", *(options or ["raw"]), source, target)
    return target


def descriptor(path: Path, extent: str, cid: int, parent: str = "") -> None:
    kind = {"VMFS": "vmfs", "VMFSSPARSE": "vmfsSparse", "SESPARSE": "seSparse"}[extent.split()[1]]
    link = f'parentCID={cid - 1:08x}\nparentFileNameHint="{parent}"' if parent else "parentCID=ffffffff"
    path.write_text(f'# Disk DescriptorFile\nversion=1\nCID={cid:08x}\n{link}\ncreateType="{kind}"\nRW {extent}\n')


def delta(sectors: int, first: bytes) -> bytes:
    """A snapshot of VMFS 5 that replaces the start of the disk."""
    tables, grains = -(-sectors // 4096), len(first) // 512
    header = struct.pack("<4s7I", b"COWD", 1, 3, sectors, 1, 4, tables, 96 + grains).ljust(2048, b"\0")
    table = struct.pack(f"<{grains}I", *range(96, 96 + grains)).ljust(32 * 512, b"\0")
    return header + struct.pack("<I", 64).ljust(60 * 512, b"\0") + table + first


def sesparse(sectors: int, offset: int, grain: bytes) -> bytes:
    """A snapshot of VMFS 6 that replaces one grain in the first 16 MiB."""
    regions = (1, 1, 2, 2, 4, 4, 8, 56, 64, 64, 128, 1, 129, 7, 136, 16)
    header = struct.pack("<5Q40x16Q", 0xCAFEBABE, 0x200000001, sectors, 8, 64, *regions).ljust(512, b"\0")
    header += struct.pack("<Q", 0xCAFECAFE).ljust(7 * 512, b"\0") + struct.pack("<Q", 1 << 60).ljust(56 * 512, b"\0")
    table = bytes(offset // GRAIN * 8) + struct.pack("<Q", 3 << 60 | 1 << 48)
    return header + table.ljust(80 * 512, b"\0") + grain


def esxi(folder: Path, raw: Path, **settings: str) -> Path:
    """A VM with two snapshots. Only the whole chain has the contents of `raw`. In `settings`, `_` stands for `.`."""
    sectors, offset, flat = raw.stat().st_size // 512, 1 << 20, copy(raw, folder / "db-flat.vmdk")
    with raw.open("rb") as file:
        start = file.read(offset + GRAIN)
    for stale in (0, offset):
        patch(flat, stale, b"old " * (GRAIN // 4))
    (folder / "db-000001-delta.vmdk").write_bytes(delta(sectors, start[:GRAIN]))
    (folder / "db-000002-sesparse.vmdk").write_bytes(sesparse(sectors, offset, start[offset:]))
    descriptor(folder / "db.vmdk", f'{sectors} VMFS "db-flat.vmdk"', 1)
    descriptor(folder / "db-000001.vmdk", f'{sectors} VMFSSPARSE "db-000001-delta.vmdk"', 2, "db.vmdk")
    descriptor(folder / "db-000002.vmdk", f'{sectors} SESPARSE "db-000002-sesparse.vmdk"', 3, "db-000001.vmdk")
    vmx = {
        "displayName": "db",
        "memSize": "64",
        "guestOS": "debian12-64",
        "uuid.bios": "56 4d 01 02 03 04 05 06-07 08 09 0a 0b 0c 0d 0e",
        "scsi0:0.present": "TRUE",
        "scsi0:0.fileName": "db-000002.vmdk",
        "ethernet0.present": "TRUE",
        "ethernet0.virtualDev": "vmxnet3",
        "ethernet0.networkName": "VM Network",
        "ethernet0.generatedAddress": MAC,
    } | {key.replace("_", "."): value for key, value in settings.items()}
    (folder / "db.vmx").write_text("".join(f'{key} = "{value}"\n' for key, value in vmx.items()))
    for name in ("db.nvram", "db-Snapshot1.vmsn", "db-ctk.vmdk", "vmware.log"):
        (folder / name).write_text("not a disk")
    return folder


def hyper_v(folder: Path, disks: dict[str, Path], **hardware: object) -> Path:
    """An export with these disks. With `hardware`, it has the JSON file as Windows PowerShell writes it."""
    for name, raw in disks.items():
        copy(raw, folder / "Virtual Hard Disks" / name, "vhdx", "-o", "block_size=1M")
    (folder / "Virtual Machines").mkdir()
    for ending in ("vmcx", "VMRS", "vmgs"):
        (folder / "Virtual Machines" / f"{UUID.upper()}.{ending}").write_bytes(bytes(4096))
    if hardware:
        drives = [{"Path": f"D:\\Hyper-V\\{name}", "DiskNumber": None} for name in disks]
        vm = {"Name": "mail", "ProcessorCount": 1, "BiosGuid": f"{{{UUID.upper()}}}", "HardDrives": drives} | hardware
        (folder / "hyper-v.json").write_text(json.dumps(vm, indent=4), encoding="utf-16", newline="\r\n")
    return folder
