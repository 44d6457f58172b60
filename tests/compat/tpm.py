"""Writes and reads a value in the TPM of a running VM whose firmware is `tpm_firmware.s`.

A VM copies its node's firmware to its EFI disk. With this firmware, the fixtures contain no OVMF, and no guest has to boot.
"""

from __future__ import annotations

import socket
import struct
from pathlib import Path

from compat.hosts import TIMEOUT, Host

_NO_SESSIONS, _SESSIONS = 0x8001, 0x8002
_STARTUP, _NV_DEFINE_SPACE, _NV_WRITE, _NV_READ = 0x144, 0x12A, 0x137, 0x14E
_OWNER, _INDEX = struct.pack(">I", 0x4000_0001), struct.pack(">I", 0x0100_0001)
_EMPTY_PASSWORD = struct.pack(">IIHBH", 9, 0x4000_0009, 0, 0, 0)
_SHA256, _OWNER_READ_WRITE = 0x0B, 0x0002_0002
_HEADER = struct.Struct(">HII")


def install_firmware(node: Host) -> None:
    """Replaces OVMF on a node until it powers off."""
    node.check("mount -t tmpfs -o mode=755 firmware /usr/share/OVMF")
    node.check("as --32 -o /run/firmware.o", Path(__file__).with_name("tpm_firmware.s").read_text())
    node.check("objcopy -O binary -j .text /run/firmware.o /usr/share/OVMF/OVMF_CODE_4M.fd")
    # The service recognizes a variable store by this signature.
    node.check("dd of=/usr/share/OVMF/OVMF_VARS_4M.fd", ("\0" * 40 + "_FVH").ljust(64 << 10, "\0"))


def write(node: Host, value: bytes) -> None:
    """Stores a value in the TPM of the node's only VM, which must have just started."""
    public = _INDEX + struct.pack(">HIHH", _SHA256, _OWNER_READ_WRITE, 0, len(value))
    _execute(
        node,
        (_SESSIONS, _NV_DEFINE_SPACE, _OWNER + _EMPTY_PASSWORD + _sized(b"") + _sized(public)),
        (_SESSIONS, _NV_WRITE, _OWNER + _INDEX + _EMPTY_PASSWORD + _sized(value) + bytes(2)),
    )


def read(node: Host, length: int) -> bytes:
    """Reads the value from the TPM of the node's only VM, which must have just started."""
    response = _execute(node, (_SESSIONS, _NV_READ, _OWNER + _INDEX + _EMPTY_PASSWORD + struct.pack(">HH", length, 0)))
    return response[6 : 6 + length]


def _sized(data: bytes) -> bytes:
    return struct.pack(">H", len(data)) + data


def _execute(node: Host, *commands: tuple[int, int, bytes]) -> bytes:
    """Sends TPM2_Startup and the commands. Returns the body of the last response."""
    assert node.machine.node is not None
    consoles = (Path(f"/proc/{pid}/cwd/serial.sock") for pid in node.machine.node.pids())
    with socket.socket(socket.AF_UNIX) as console, console.makefile("rb") as responses:
        console.settimeout(TIMEOUT)
        console.connect(str(next(filter(Path.exists, consoles))))
        for tag, code, body in ((_NO_SESSIONS, _STARTUP, bytes(2)), *commands):
            size = _HEADER.size + len(body)
            console.sendall(bytes([size]) + _HEADER.pack(tag, size, code) + body)
            _, size, result = _HEADER.unpack(responses.read(_HEADER.size))
            assert result == 0, f"TPM command {code:#x} failed with {result:#x}"
            response = responses.read(size - _HEADER.size)
    return response
