"""Request sequences in the style of Windows Explorer, with the responses that they need.

They are modelled on [MS-SMB2] and on public reports of what Windows sends. They are not a capture of Windows.
"""

from __future__ import annotations

import struct
import uuid
from pathlib import Path

from shares import messages, sample
from shares.client import Client, File, Response, status_of
from shares.messages import INFO_FILE, INFO_FILESYSTEM, NO_FILE, create, ioctl, query_directory, query_info, utf16
from shares.server import put

_UNSUPPORTED = ("NOT_SUPPORTED", "INVALID_DEVICE_REQUEST")
_ATTRIBUTES, _LIST, _READ_EXECUTE = 0x100080, 0x100081, 0x1200A9
_DIRECTORY, _NON_DIRECTORY, _OPEN_REPARSE_POINT = 0x1, 0x40, 0x200000
_DFS_REFERRALS, _NETWORK_INTERFACES, _TRANSCEIVE = 0x60194, 0x1401FC, 0x11C017
_OBJECT_ID, _REPARSE_POINT, _SNAPSHOTS, _RESUME_KEY, _OFFLOAD_READ = 0x900C0, 0x900A8, 0x144064, 0x140078, 0x94264
_SRVSVC = ("4b324fc8-1670-01d3-1278-5a47bf6ee188", 3)
#: NDR, NDR64, and bind time feature negotiation.
_SYNTAXES = [
    ("8a885d04-1ceb-11c9-9fe8-08002b104860", 2),
    ("71710533-beba-4937-8319-b5dbef9ccc36", 1),
    ("6cb71c2c-9812-4540-0300-000000000000", 1),
]


def _expect(responses: list[Response], *statuses: str) -> list[Response]:
    seen = tuple(response.status for response in responses)
    assert seen == statuses, seen
    return responses


def _contexts() -> dict[bytes, bytes]:
    """Windows asks for a durable handle, the maximal access and the file id."""
    return {b"DH2Q": bytes(16) + uuid.uuid4().bytes, b"MxAc": b"", b"QFid": b""}


def _pdu(kind: int, call: int, body: bytes) -> bytes:
    return struct.pack("<BxBBIH2xI", 5, kind, 3, 0x10, 16 + len(body), call) + body


def _syntax(name: str, version: int) -> bytes:
    return uuid.UUID(name).bytes_le + struct.pack("<I", version)


def _string(text: str) -> bytes:
    data = struct.pack("<III", len(text) + 1, 0, len(text) + 1) + utf16(text + "\0")
    return data + bytes(-len(data) % 4)


def browse_server(client: Client) -> None:
    """Asks for DFS referrals and interfaces, then lists the shares through the pipe `srvsvc`."""
    client.connect("IPC$")
    referral = client.call(ioctl(NO_FILE, _DFS_REFERRALS, b"\4\0" + utf16("\\127.0.0.1\\files\0"), 4096))
    assert referral.status in ("NOT_FOUND", "FS_DRIVER_REQUIRED"), referral.status
    assert client.call(ioctl(NO_FILE, _NETWORK_INTERFACES)).status in ("SUCCESS", *_UNSUPPORTED)
    assert status_of(client.open, "MsFteWds", access=0x12019F) == "OBJECT_NAME_NOT_FOUND"
    with client.open("srvsvc", access=0x12019F, options=0x400040) as pipe:
        client.call(query_info(pipe.id, INFO_FILE, 5, 24)).check()
        bind = struct.pack("<HHII", 4280, 4280, 0, len(_SYNTAXES))
        for number, syntax in enumerate(_SYNTAXES):
            bind += struct.pack("<HH", number, 1) + _syntax(*_SRVSVC) + _syntax(*syntax)
        client.call(messages.write(pipe.id, _pdu(11, 2, bind))).check()
        results = [result for (result,) in struct.iter_unpack("<H22x", pipe.read(0, 1024)[-72:])]
        assert results in ([0, 2, 2], [0, 2, 3]), results
        share_enum = struct.pack("<7I", 1, 1, 0x20004, 0, 0, 0xFFFFFFFF, 0)
        share_get_info = _string("files") + struct.pack("<I", 1)
        for operation, arguments in ((15, share_enum), (16, share_get_info)):
            stub = struct.pack("<I", 0x20000) + _string("\\\\127.0.0.1") + arguments
            request = _pdu(0, operation, struct.pack("<IHH", len(stub), 0, operation) + stub)
            # What does not fit into the first response is read from the pipe.
            (first,) = _expect([client.call(ioctl(pipe.id, _TRANSCEIVE, request, 64))], "BUFFER_OVERFLOW")
            reply = first.output + pipe.read(0, 4280)
            assert utf16("files\0") in reply and reply.endswith(bytes(4)), reply


def open_folder(client: Client) -> None:
    """Shows the root of the sample tree."""
    client.connect("files")
    with client.open("", access=_ATTRIBUTES, options=_OPEN_REPARSE_POINT, contexts=_contexts(), lease=7) as root:
        assert root.lease == 0 and b"DH2Q" not in root.contexts and len(root.contexts[b"QFid"]) == 32
        assert struct.unpack("<II", root.contexts[b"MxAc"]) == (0, _READ_EXECUTE)
        volume = [query_info(root.id, INFO_FILESYSTEM, 1, 88), query_info(NO_FILE, INFO_FILESYSTEM, 5, 80)]
        _expect(client.compound(*volume), "SUCCESS", "SUCCESS")
    for name in ("desktop.ini", "AutoRun.inf", "Folder\\Thumbs.db"):
        probe = client.compound(create(name), query_info(NO_FILE, INFO_FILE, 34, 56), messages.close())
        _expect(probe, *["OBJECT_NAME_NOT_FOUND"] * 3)
    listing = [create("", _LIST, options=_DIRECTORY), query_directory(NO_FILE), query_directory(NO_FILE, room=1024)]
    opened, entries, _ = _expect(client.compound(*listing), "SUCCESS", "SUCCESS", "NO_MORE_FILES")
    assert all(utf16(name) in entries.output for name in sample.ROOT)
    File(client, opened).close()
    space = [create("", 0x100000, options=0x800021), query_info(NO_FILE, INFO_FILESYSTEM, 7, 32), messages.close()]
    _expect(client.compound(*space), *["SUCCESS"] * 3)


def show_properties(client: Client) -> None:
    client.connect("files")
    with client.open("readme.txt", options=_OPEN_REPARSE_POINT, contexts=_contexts()) as file:
        small = client.call(query_info(file.id, messages.INFO_SECURITY, 0, 0, additional=7))
        _expect([small], "BUFFER_TOO_SMALL")
        (needed,) = struct.unpack_from("<I", small.body, 16 if small.body[2] else 8)
        assert len(client.call(query_info(file.id, messages.INFO_SECURITY, 0, needed, 7)).check().output) == needed
        for code in (_OBJECT_ID, _SNAPSHOTS, _RESUME_KEY):
            assert client.call(ioctl(file.id, code, room=64)).status in ("SUCCESS", *_UNSUPPORTED), hex(code)
        _expect([client.call(ioctl(file.id, _REPARSE_POINT))], "NOT_A_REPARSE_POINT")
    zone = status_of(client.open, "ReadMe.txt:Zone.Identifier")
    assert zone in ("OBJECT_NAME_NOT_FOUND", "OBJECT_NAME_INVALID"), zone


def copy_file(client: Client) -> None:
    client.connect("files")
    file = client.open("data.bin", options=_NON_DIRECTORY | 4, sharing=5, contexts=_contexts(), lease=7)
    assert file.lease == 7
    queries = [query_info(file.id, INFO_FILE, kind, room) for kind, room in ((7, 4), (22, 32768), (34, 56))]
    _expect(client.compound(*queries, related=False), *["SUCCESS"] * 3)
    offload = client.call(ioctl(file.id, _OFFLOAD_READ, struct.pack("<I20xQ", 32, 1 << 20), 528))
    assert offload.status in _UNSUPPORTED, offload.status
    client.call(messages.lock(file.id, 0, 1, 0x11)).check()
    reads = [client.send(messages.read(file.id, offset, 1 << 20)) for offset in range(0, file.size, 1 << 20)]
    assert b"".join(client.receive(read).check().output for read in reads) == sample.FILES["data.bin"]
    client.call(messages.lock(file.id, 0, 1, 0x4)).check()
    closed = client.call(messages.close(file.id, flags=1)).check()
    assert struct.unpack_from("<Q", closed.body, 48) == (file.size,)


def watch_folder(client: Client, scratch: Path) -> None:
    """Keeps a window on the share `scratch` open while a publisher replaces a file in its directory."""
    client.connect("scratch")
    path = put(scratch / uuid.uuid4().hex, b"first")
    upload = put(scratch.parent / path.name, b"second")
    with client.open("", access=_LIST) as folder, client.open(path.name, lease=3) as file:
        idle = client.pending(messages.notify(folder.id, room=32))
        idle.cancel()
        _expect([client.receive(idle)], "CANCELLED")
        watch = client.pending(messages.notify(folder.id))
        upload.rename(path)
        change = client.receive(watch)
        assert change.status == "NOTIFY_ENUM_DIR" or utf16(path.name) in change.check().output
        broken = client.lease_break()
        assert (broken.key, broken.new) == (file.key, 0), broken
        client.call(messages.acknowledge_lease(file.key, 0)).check()
