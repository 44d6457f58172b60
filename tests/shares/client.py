"""An SMB client on smbprotocol, with what that library lacks: share flags, lease breaks and hash requests.

with Client(server.port, dialect="3.0.2", encrypt=True) as client:
    data = client.open("folder\\\\file").read_all()
"""

from __future__ import annotations

import queue
import struct
import threading
import uuid
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, Self

from smbprotocol.connection import Connection  # type: ignore[import-untyped]
from smbprotocol.exceptions import SMBResponseException  # type: ignore[import-untyped]
from smbprotocol.header import NtStatus, SMB2HeaderRequest  # type: ignore[import-untyped]
from smbprotocol.session import Session  # type: ignore[import-untyped]
from smbprotocol.tree import TreeConnect  # type: ignore[import-untyped]

from branch.smb import FSCTL_SRV_READ_HASH, ReadHash
from harness.wait import until
from shares import messages
from shares.messages import Message
from shares.server import PASSWORD, SHARE, USER

DIALECTS = {"2.0.2": 0x202, "2.1": 0x210, "3.0": 0x300, "3.0.2": 0x302, "3.1.1": 0x311}
FLAG_HASH_V1, FLAG_HASH_V2, FLAG_ENCRYPT = 0x2000, 0x4000, 0x8000
TIMEOUT = 60
_UNSOLICITED = 2**64 - 1
_STATUS_NAMES = {value: name[7:] for name, value in vars(NtStatus).items() if name.startswith("STATUS_")} | {
    0xC0000023: "BUFFER_TOO_SMALL",
    0xC0000098: "FILE_INVALID",
    0xC000035C: "NETWORK_SESSION_EXPIRED",
    0xC000A100: "HASH_NOT_SUPPORTED",
    0xC000A101: "HASH_NOT_PRESENT",
}


def status_name(status: int) -> str:
    return _STATUS_NAMES.get(status, f"{status:#010x}")


def status_of(function: Callable[..., object], *arguments: Any, **options: Any) -> str:
    """Calls the function, and returns the server's status, such as "SUCCESS" or "ACCESS_DENIED"."""
    try:
        result = function(*arguments, **options)
    except SMBResponseException as error:
        return status_name(error.status)
    if isinstance(result, Client):
        result.close()
    return result.status if isinstance(result, Response) else "SUCCESS"


def chain(data: bytes) -> Iterator[bytes]:
    """Splits entries that each begin with the offset of the next entry."""
    start = 0
    while start < len(data):
        length = struct.unpack_from("<I", data, start)[0] or len(data)
        yield data[start : start + length]
        start += length


class Response:
    """A response with any status."""

    def __init__(self, header: Any):
        self.header = header
        self.status = status_name(header["status"].get_value())
        self.body: bytes = header["data"].get_value()

    def check(self) -> Self:
        if self.status != "SUCCESS":
            raise SMBResponseException(self.header)
        return self

    @property
    def output(self) -> bytes:
        """The data of a READ, IOCTL, QUERY_DIRECTORY, CHANGE_NOTIFY or QUERY_INFO response."""
        offset, length = struct.unpack_from("<32xII" if self.body[0] == 49 else "<2xHI", self.body)
        return self.body[offset - 64 :][:length]


@dataclass(frozen=True)
class LeaseBreak:
    epoch: int
    needs_acknowledgment: int
    key: bytes
    old: int
    new: int


class _Unsolicited:
    """The request that smbprotocol looks up when a break notification arrives."""

    def __init__(self) -> None:
        self.session_id = 0
        self.message = SMB2HeaderRequest()
        self.message["command"] = 18  # OPLOCK_BREAK
        self.encrypted = self.signed = False
        self.response_event = threading.Event()
        self.response_event_lock = threading.Lock()
        self.bodies: queue.Queue[bytes] = queue.Queue()

    response = property(fset=lambda self, header: self.bodies.put(header["data"].get_value()))


class _Connection(Connection):  # type: ignore[misc]
    """Sends `Message`s, and rejects unprotected responses."""

    tree_response = b""

    def _calculate_credit_charge(self, message: Any) -> Any:
        if isinstance(message, Message) and self.supports_multi_credit:
            return max(0, message.payload - 1) // 65536 + 1
        return super()._calculate_credit_charge(message)

    def verify_signature(self, header: Any, session_id: int, force: bool = False) -> None:
        """smbprotocol calls this for each response that is not encrypted."""
        session = self.session_table.get(session_id)
        exempt = ("PENDING", "USER_SESSION_DELETED", "NETWORK_SESSION_EXPIRED")
        if session and header["command"].get_value() > 1 and Response(header).status not in exempt:
            assert not session.encrypt_data, "the response to an encrypted request is not encrypted"
            assert header["flags"].has_flag(8), "the response is not signed"
        # The server has no key for a session that it has deleted.
        if header["flags"].has_flag(8) or Response(header).status != "USER_SESSION_DELETED":
            super().verify_signature(header, session_id, force)

    def receive(self, request: Any, wait: bool = True, timeout: float | None = None, **_: object) -> Any:
        header = super().receive(request, wait, timeout or TIMEOUT, resolve_symlinks=False)
        if header["command"].get_value() == 3:
            self.tree_response = header["data"].get_value()
        return header


class Client:
    """A connection with an NTLM session and, unless `share` is None, a tree. Refusals raise `SMBResponseException`."""

    def __init__(
        self,
        port: int,
        share: str | None = SHARE,
        *,
        address: str = "127.0.0.1",
        dialect: str = "3.1.1",
        encrypt: bool = False,
        user: str = USER,
        password: str = PASSWORD,
        ciphers: list[int] | None = None,
        signing: list[int] | None = None,
    ):
        self.connection = _Connection(uuid.uuid4(), address, port)
        self.connection.client_capabilities |= 2  # SMB2_GLOBAL_CAP_LEASING
        self.connection.outstanding_requests[_UNSOLICITED] = unsolicited = _Unsolicited()
        #: The bodies of lease and oplock break notifications.
        self.breaks = unsolicited.bodies
        try:
            self.connection.connect(DIALECTS[dialect], TIMEOUT, ciphers, signing)
            self.session = Session(self.connection, user, password, require_encryption=encrypt)
            self.session.connect()
            if share is not None:
                self.connect(share)
        except BaseException:
            self.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the socket without logging off."""
        self.connection.disconnect(close=False)

    def connect(self, share: str) -> None:
        """Connects to a share, to which all later requests go."""
        tree = TreeConnect(self.session, rf"\\{self.connection.server_name}\{share}")
        tree.connect()
        self.tree = tree
        fields: tuple[int, ...] = struct.unpack_from("<2xBxIII", self.connection.tree_response)
        self.share_type, self.share_flags, self.share_capabilities, self.maximal_access = fields

    def send(self, message: Message) -> Any:
        """Sends a request without waiting. The result is for `receive`, and has a method `cancel`."""
        return self.connection.send(message, self.session.session_id, self.tree.tree_connect_id, credit_request=64)

    def receive(self, request: Any) -> Response:
        try:
            return Response(self.connection.receive(request))
        except SMBResponseException as error:
            return Response(error.header)

    def call(self, message: Message) -> Response:
        return self.receive(self.send(message))

    def pending(self, message: Message) -> Any:
        """Sends a request, and waits for its first response, which may be an interim one."""
        request = self.send(message)
        assert request.response_event.wait(TIMEOUT), "no response"
        return request

    def compound(self, *requests: Message, related: bool = True) -> list[Response]:
        sent = self.connection.send_compound(requests, self.session.session_id, self.tree.tree_connect_id, related)
        return [self.receive(request) for request in sent]

    def open(self, name: str, *, lease: int | None = None, key: bytes | None = None, **fields: Any) -> File:
        """Opens a file or directory. `lease` is the state to request; `fields` go to `messages.create`."""
        if lease is not None:
            request = messages.lease(key or uuid.uuid4().bytes, lease, 2 if self.connection.dialect >= 0x300 else 1)
            fields["contexts"] = fields.get("contexts", {}) | request
        return File(self, self.call(messages.create(name, **fields)))

    def read(self, name: str) -> bytes:
        with self.open(name) as file:
            return file.read_all()

    def names(self, directory: str = "", pattern: str = "*") -> list[str]:
        """The sorted names in a directory, without "." and ".."."""
        names = []
        with self.open(directory) as file:
            query = messages.query_directory(file.id, pattern)
            while (response := self.call(query)).status not in ("NO_MORE_FILES", "NO_SUCH_FILE"):
                for entry in chain(response.check().output):
                    names.append(entry[104:][: struct.unpack_from("<I", entry, 60)[0]].decode("utf-16-le"))
        return sorted(name for name in names if name not in (".", ".."))

    def lease_break(self, seconds: float = TIMEOUT) -> LeaseBreak:
        """Waits for the next lease break."""
        return LeaseBreak(*struct.unpack_from("<2xHI16sII", self.breaks.get(timeout=seconds)))


class File:
    """An open file or directory. Times are FILETIMEs; `lease` is the granted state, or 0."""

    def __init__(self, client: Client, response: Response):
        self.client = client
        body = response.check().body
        self.oplock, self.action, self.written, self.changed = struct.unpack_from("<2xBxI16xQQ", body)
        self.size, self.attributes, self.id, offset, length = struct.unpack_from("<QI4x16sII", body, 48)
        self.contexts: dict[bytes, bytes] = {}
        for entry in chain(body[offset - 64 :][:length]):
            name, name_length, data, data_length = struct.unpack_from("<4xHH2xHI", entry)
            self.contexts[entry[name:][:name_length]] = entry[data:][:data_length]
        self.key, self.lease = struct.unpack_from("<16sI", self.contexts.get(b"RqLs", bytes(20)))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self.client.call(messages.close(self.id)).check()

    def read(self, offset: int, length: int) -> bytes:
        return self.client.call(messages.read(self.id, offset, length)).check().output

    def read_all(self) -> bytes:
        step = min(self.client.connection.max_read_size, 1 << 20)
        return b"".join(self.read(offset, step) for offset in range(0, self.size, step))

    def read_hash(self, version: int, offset: int = 0, length: int = 0xFFFFFFFF, room: int = 65536) -> Response:
        """Sends one FSCTL_SRV_READ_HASH, with the retrieval type that belongs to the version."""
        request = ReadHash(version, version, length, offset).encode()
        return self.client.call(messages.ioctl(self.id, FSCTL_SRV_READ_HASH, request, room))

    def wait_for_hashes(self, version: int) -> bytes:
        """Waits until the server has hashed the file, and returns the output of `read_hash`."""
        until("the file is hashed", lambda: self.read_hash(version).status != "HASH_NOT_PRESENT", TIMEOUT, 0.05)
        return self.read_hash(version).check().output
