"""The SMB server's checks and limits on the wire. A violation closes its own connection and no other."""

import mmap
import struct

import pytest

from shares import messages
from shares.client import Client, status_name
from shares.messages import NO_FILE, Message, close, create, echo, ioctl, lock, notify, query_info, read
from shares.raw import (
    ASYNC,
    CANCEL,
    CAPABILITIES,
    DISCONNECT,
    LOGOFF,
    RELATED,
    Raw,
    negotiate,
    ntlm,
    session_setup,
    tree_connect,
)
from shares.server import PASSWORD, Sanctum, content, put

KIB, MIB = 1 << 10, 1 << 20
OK = "SUCCESS"
NO_RESOURCES, TOO_MANY_OPENS = status_name(0xC000009A), status_name(0xC000011F)
NOT_LOCKED, INVALID_LOCK_RANGE = status_name(0xC000007E), status_name(0xC00001A1)


@pytest.fixture(scope="module")
def server(work_directory):
    files = work_directory / "protocol" / "files"
    put(files / "small", b"content")
    put(files / "large", bytes(MIB))
    put(files / "odd" / "12:30?.", b"noon")
    shared = content(files)
    shared["account"].append({"user": "other", "secret": PASSWORD})
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("RUST_LOG", "warn")
        server = Sanctum(files.parent, shared, content(files, "private", encrypt=True))
    with server:
        yield server


@pytest.fixture(autouse=True)
def bystander(server):
    """Another connection keeps its open file throughout each test."""
    with Raw(server.port).start() as other:
        file = other.open("small")
        yield
        assert other.call(read(file, 0, 100)).body[16:] == b"content"


@pytest.fixture
def raw(server):
    with Raw(server.port).start() as raw:
        yield raw


def assert_closes(raw, frame):
    with pytest.raises(ConnectionError):
        raw.send(frame)
        raw.receive_frame()


def flipped(data, at):
    return data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]


def altered(message, at, value):
    return Message(message.COMMAND, message.body[:at] + value + message.body[at + len(value) :])


def repeat(raw, message, count):
    """Sends a request `count` times, and returns the set of statuses."""
    batches = [[message] * min(128, count - done) for done in range(0, count, 128)]
    return {status for batch in batches for status in raw.compound(*batch, flags=0)}


@pytest.mark.parametrize("dialect", ["2.0.2", "2.1", "3.0.2", "3.1.1"])
def test_unsigned_altered_and_replayed_requests(server, dialect):
    faults = [
        lambda raw, request: raw.pack(request, sign=False),
        lambda raw, request: raw.pack(request, more=True) + raw.pack(request, flags=RELATED, sign=False),
        lambda raw, request: flipped(raw.pack(request), 63),
        lambda raw, request: flipped(raw.pack(request), 72),
        lambda raw, _: raw.pack(session_setup(ntlm().step()), sign=False),
        lambda raw, request: raw.pack(echo(), more=True, sign=False) + raw.pack(request, flags=RELATED),
        lambda raw, _: raw.sent,
    ]
    for fault in faults:
        with Raw(server.port, dialect).start() as raw:
            request = read(raw.open("small"), 0, 4)
            assert raw.call(request).status == OK
            assert_closes(raw, fault(raw, request))


@pytest.mark.parametrize("dialect", ["3.0.2", "3.1.1"])
@pytest.mark.parametrize("at", [4, 20, 36, 44, 130, None], ids="tag nonce size session data replay".split())
def test_altered_and_replayed_encrypted_requests(server, dialect, at):
    with Raw(server.port, dialect).start("private") as raw:
        assert raw.call(create("small")).status == "ACCESS_DENIED"
        first, second, third = (raw.encrypt(raw.pack(create("small"), sign=False)) for _ in range(3))
        raw.send(first)
        raw.send(second)
        one, other = raw.receive_frame(), raw.receive_frame()
        assert one[:4] == b"\xfdSMB" and one[20:31] != other[20:31], "each response needs its own nonce"
        assert_closes(raw, flipped(third, at) if at else first)


def test_an_altered_negotiation_is_detected(server):
    def validate(capabilities, *dialects):
        offer = struct.pack(f"<I16xHH{len(dialects)}H", capabilities, 1, len(dialects), *dialects)
        return ioctl(NO_FILE, 0x140204, offer, 24)

    for request in (validate(CAPABILITIES, 0x300, 0x302), validate(0, 0x300)):
        with Raw(server.port, "3.0").start() as raw:
            assert raw.call(validate(CAPABILITIES, 0x300)).status == OK
            assert_closes(raw, raw.pack(request))
    with Raw(server.port) as raw:
        raw.negotiate()
        raw.negotiation[0] = flipped(raw.sent, 72)
        raw.log_on()
        assert_closes(raw, raw.pack(tree_connect()))


def test_an_unfinished_logon_gives_no_access(server):
    with Raw(server.port) as raw:
        raw.negotiate()
        logons = [raw.call(session_setup(ntlm().step())) for _ in range(5)]
        assert [each.status for each in logons] == ["MORE_PROCESSING_REQUIRED"] * 4 + [NO_RESOURCES]
        for session in (0, logons[0].session):
            raw.session = session
            assert raw.call(tree_connect("IPC$")).status == "USER_SESSION_DELETED"
        assert raw.granted - raw.next_id == 64


def test_reauthentication_keeps_opens_and_cannot_change_the_user(raw):
    request = read(raw.open("small"), 0, 4)
    assert raw.log_on(session=raw.session) == OK
    assert raw.call(request).status == OK
    assert raw.log_on("other", raw.session) == "ACCESS_DENIED"
    assert raw.call(request).status == "USER_SESSION_DELETED"


def test_sessions_of_one_connection_are_separate(raw):
    request = read(raw.open("small"), 0, 4)
    of_first_session = raw.pack(request, sign=False)
    assert raw.log_on("other") == OK
    assert raw.call(request).status == "NETWORK_NAME_DELETED"
    assert raw.call(request, tree=raw.call(tree_connect()).tree).status == "FILE_CLOSED"
    assert_closes(raw, raw.encrypt(of_first_session))


def test_credits(raw):
    file = raw.open("large")
    assert raw.call(echo(), credits=0).credits == 1
    raw.call(echo(), credits=65535)
    assert raw.granted - raw.next_id == 8192
    assert len(raw.call(read(file, 0, MIB)).body) == 16 + MIB
    assert raw.call(read(file, 0, MIB), charge=15).status == "INVALID_PARAMETER"
    assert raw.call(read(file, 0, MIB + 1)).status == "INVALID_PARAMETER"
    assert raw.call(echo(), id=raw.granted - 1).status == OK
    assert_closes(raw, raw.pack(echo(), id=raw.granted))


@pytest.mark.parametrize(("prepare", "limit"), [(Raw.negotiate, 68 * KIB), (Raw.start, 132 * KIB)])
def test_message_size(server, prepare, limit):
    with Raw(server.port) as raw:
        prepare(raw)
        assert raw.call(altered(echo(), 4, bytes(limit - 68))).status == OK
        raw.socket.sendall(struct.pack(">I", limit + 1))
        with pytest.raises(ConnectionError):
            raw.receive_frame()
    assert "message is too large" in server.log_text()


MALFORMED = {
    "short header": lambda raw: raw.pack(echo())[:40],
    "compressed": lambda raw: b"\xfc" + raw.pack(echo())[1:],
    "unknown command": lambda raw: raw.pack(Message(19, echo().body)),
    "response": lambda raw: raw.pack(echo(), flags=1),
    "structure size": lambda raw: raw.pack(altered(create("small"), 0, b"\x38")),
    "short body": lambda raw: raw.pack(Message(5, create("small").body[:50])),
    "name outside": lambda raw: raw.pack(altered(create("small"), 46, b"\xfe\xff")),
    "contexts outside": lambda raw: raw.pack(altered(create("small"), 48, b"\xff" * 8)),
    "unfinished compound": lambda raw: raw.pack(echo(), more=True),
    "long compound": lambda raw: b"".join(raw.pack(echo(), more=n < 128) for n in range(129)),
    "second negotiate": lambda raw: raw.pack(negotiate(0x210)),
    "late SMB1": lambda _: b"\xffSMBr" + bytes(28) + b"\x0b\0\2SMB 2.002\0",
}


@pytest.mark.parametrize("name", MALFORMED)
def test_a_malformed_message_closes_its_connection(raw, name):
    assert_closes(raw, MALFORMED[name](raw))


def test_negotiate_comes_first(server):
    with Raw(server.port) as raw:
        assert raw.call(negotiate(0x400)).status == "NOT_SUPPORTED"
        assert raw.call(altered(negotiate(0x311), 32, b"\0")).status == "INVALID_PARAMETER"
        assert_closes(raw, raw.pack(echo()))


def test_compounds(raw):
    data = read(NO_FILE, 0, 3)
    assert raw.compound(create("small"), data, close(), data) == [OK, OK, OK, "FILE_CLOSED"]
    assert raw.compound(create("none"), data, close()) == ["OBJECT_NAME_NOT_FOUND"] * 3
    assert raw.compound(create("small"), query_info(NO_FILE, 1, 200), close()) == [OK, "INVALID_INFO_CLASS", OK]
    assert raw.compound(create("small"), data, flags=0) == [OK, "FILE_CLOSED"]
    assert raw.compound(tree_connect("IPC$"), create("srvsvc")) == [OK, OK]
    assert raw.call(create("small"), flags=RELATED).status == "INVALID_PARAMETER"
    reads = [read(NO_FILE, 0, MIB)] * 6
    assert raw.compound(create("large"), *reads, close()) == [OK] * 5 + [NO_RESOURCES] * 2 + [OK]


@pytest.mark.parametrize(("share", "name", "limit"), [("files", "small", 4096), ("IPC$", "srvsvc", 16)])
def test_open_limit(server, share, name, limit):
    with Raw(server.port).start(share) as raw:
        first = raw.open(name)
        assert repeat(raw, create(name), limit - 1) == {OK}
        assert raw.compound(create(name), close(first), create(name), flags=0) == [TOO_MANY_OPENS, OK, OK]
        with Raw(server.port).start(share) as other:
            other.open(name)
        assert raw.compound(DISCONNECT, tree_connect(share), create(name)) == [OK] * 3


def test_tree_and_session_limits(raw):
    first = raw.session
    assert repeat(raw, tree_connect(), 255) == {OK}
    assert raw.call(tree_connect()).status == NO_RESOURCES
    assert [raw.log_on() for _ in range(64)] == [OK] * 63 + [NO_RESOURCES]
    raw.session = first
    assert [raw.call(LOGOFF).status, raw.log_on(), raw.call(tree_connect()).status] == [OK] * 3


def test_watch_limit(raw):
    statuses = [raw.compound(create(""), notify(NO_FILE))[1] for _ in range(257)]
    assert statuses == ["PENDING"] * 256 + [NO_RESOURCES]


def test_pending_requests_are_limited_and_all_completed(raw):
    request = notify(raw.open(""))
    interim = [raw.call(request) for _ in range(17)]
    assert [each.status for each in interim] == ["PENDING"] * 16 + [NO_RESOURCES]
    assert interim[0].data[48:64] == bytes(16), "a second signature would reuse the GMAC nonce"
    raw.send(flipped(raw.pack(CANCEL, id=interim[2].id), 63))
    final = raw.call(CANCEL, id=interim[3].id)
    assert (final.status, final.credits, final.flags & ASYNC) == ("CANCELLED", 0, ASYNC)
    assert final.data[24:48] == interim[3].data[24:48]
    assert raw.call(LOGOFF).status == OK
    assert {raw.receive()[0].status for _ in range(15)} == {"NOTIFY_CLEANUP"}


def test_locks(raw):
    shared, exclusive, unlock = 1, 2, 4
    file = raw.open("small")
    assert raw.call(lock(file, 0, 4, exclusive)).status == raw.call(lock(file, 0, 4, unlock)).status == OK
    assert raw.call(lock(file, 2**64 - 1, 2, shared)).status == INVALID_LOCK_RANGE
    assert repeat(raw, lock(file, 0, 4, shared), 128) == {OK}
    assert raw.call(lock(file, 0, 4, shared)).status == NO_RESOURCES
    assert repeat(raw, lock(file, 0, 4, unlock), 128) == {OK}
    assert raw.call(lock(file, 0, 4, unlock)).status == NOT_LOCKED


def test_a_malformed_rpc_request_closes_only_its_pipe(server):
    with Raw(server.port).start("IPC$") as raw:
        pipe = raw.open("srvsvc")
        assert raw.compound(messages.write(pipe, bytes(24)), close()) == ["PIPE_DISCONNECTED", OK]


def test_names_that_windows_forbids_are_substituted(server):
    name = "12\uf02230\uf025\uf029"
    with Client(server.port) as client:
        assert client.names("odd") == client.names("odd", name) == [name]
        assert client.read(f"odd\\{name}") == b"noon"


def test_handle_caching_is_limited(raw):
    def granted(number):
        return raw.call(create("small", contexts=messages.lease(number.to_bytes(16), 3))).body[-16]

    assert [granted(number) for number in range(1025)] == [3] * 1024 + [1]


def test_reopening_a_file_that_changed_without_an_event_breaks_its_lease(server):
    path = put(server.files / "mapped", b"old")
    with Client(server.port) as client, path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as pages:
        first = client.open("mapped", lease=7)
        assert first.lease == 7
        pages[:] = b"new"
        assert client.open("mapped", lease=7, key=first.key).lease == 0
        assert client.lease_break().new == 0
