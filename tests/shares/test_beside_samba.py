"""Sanctum and Samba on one directory, which a publisher changes through Samba."""

import os
import struct

import pytest

from harness.wait import until
from shares import messages
from shares.client import Client, status_of
from shares.samba import Samba, smbclient
from shares.server import Sanctum, put

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")

READ_WRITE, FULL, READ, WRITE_DATA = 0x12019F, 0x1F01FF, 0x1200A9, 2
ALLOW, DENY = 0, 1
EVERYONE, STAFF = (1, 0), (22, 2, 4242)
DATA = bytes(range(256)) * 400
WRITABLE = {"read only": "no"}
STORES = {
    "posix": {},
    "both": {"vfs objects": "acl_xattr"},
    "windows": {"vfs objects": "acl_xattr", "acl_xattr:ignore system acls": "yes"},
}


@pytest.fixture
def server(tmp_path):
    with Sanctum(tmp_path) as server:
        yield server


@pytest.fixture
def client(server):
    with Client(server.port) as client:
        yield client


def set_acl(publisher, name, *entries):
    aces = b""
    for kind, rights, (authority, *parts) in entries:
        sid = struct.pack(f"<BB5xB{len(parts)}I", 1, len(parts), authority, *parts)
        aces += struct.pack("<BxHI", kind, 8 + len(sid), rights) + sid
    descriptor = struct.pack("<BxH12xIBxHH2x", 1, 0x9004, 20, 2, 8 + len(aces), len(entries)) + aces
    with publisher.open(name, access=0x60080) as file:
        publisher.call(messages.set_info(file.id, messages.INFO_SECURITY, 0, descriptor, 4)).check()


@pytest.mark.parametrize("store", STORES)
def test_files_that_an_acl_restricts_are_withheld(tmp_path, server, client, store):
    for name in ("public", "denied", "staff-only", "folder/file"):
        put(server.files / name, DATA)
    earlier = client.open(r"folder\file")
    earlier.wait_for_hashes(2)
    options = WRITABLE | STORES[store]
    with Samba(tmp_path / "samba", server.files, options=options) as samba, Client(samba.port) as publisher:
        set_acl(publisher, "public", (DENY, WRITE_DATA, STAFF), (ALLOW, READ, EVERYONE))
        set_acl(publisher, "denied", (DENY, FULL, STAFF), (ALLOW, READ, EVERYONE))
        for name in ("staff-only", "folder"):
            set_acl(publisher, name, (ALLOW, FULL, STAFF))
    assert client.names() == ["public"]
    assert client.read("public") == DATA
    for name in ("denied", "STAFF-ONLY", "folder", r"folder\file", r"FOLDER\missing"):
        assert status_of(client.open, name) == "ACCESS_DENIED", name
    assert client.names("", "denied") == []
    assert earlier.read_hash(2).status == status_of(earlier.read_all) == "ACCESS_DENIED"

    def counts():
        server.apply()
        return [(found["files"], found["directories"]) for found in server.status().get("restricted", [])]

    until("the files are counted", lambda: counts() == [(3, 1)], 120, 0.2)


def test_a_share_whose_acls_are_in_a_database_is_withheld(tmp_path, monkeypatch):
    monkeypatch.setenv("SMB_CONF_PATH", str(tmp_path / "samba/smb.conf"))
    options = WRITABLE | {"vfs objects": "acl_tdb", "acl_tdb:ignore system acls": "yes"}
    with Sanctum(tmp_path) as server, Client(server.port) as client:
        for name in ("public", "staff/denied"):
            put(server.files / name, DATA)
        with Samba(tmp_path / "samba", server.files / "staff", options=options) as samba, Client(samba.port) as publisher:
            set_acl(publisher, "denied", (ALLOW, FULL, STAFF))
        until("the directory is withheld", lambda: client.names() == ["public"], 30)
        assert status_of(client.open, r"staff\denied") == "ACCESS_DENIED"
        assert client.read("public") == DATA


@pytest.mark.parametrize("padded", [True, False])
def test_an_upload_can_be_read_only_when_it_has_ended(tmp_path, server, client, padded):
    with (
        Samba(tmp_path / "samba", server.files, options=WRITABLE) as samba,
        Client(samba.port) as publisher,
        Client(samba.port) as reference,
    ):
        put(server.files / "existing", b"old")
        for name in ("new", "existing"):
            with publisher.open(name, access=READ_WRITE, disposition=messages.OVERWRITE_IF, sharing=0) as file:
                if padded:
                    publisher.call(
                        messages.set_info(file.id, messages.INFO_FILE, 20, struct.pack("<Q", len(DATA)))
                    ).check()
                publisher.call(messages.write(file.id, DATA[:5000])).check()
                for reader in (reference, client):
                    assert status_of(reader.open, name) == "SHARING_VIOLATION", name
                    reader.open(name, access=messages.READ_ATTRIBUTES).close()
                publisher.call(messages.write(file.id, DATA)).check()
            assert client.read(name) == DATA


def write_opens(client, _port):
    names = ("file", "missing", r"missing\file", r"file\below")
    return {
        (name, how): client.call(messages.create(name, READ_WRITE, how)).status for name in names for how in range(6)
    }


def dot_files(client, port):
    hidden = [client.open(name).attributes & 2 for name in ("", "file", ".disk", r".disk\info", ".product")]
    rows = [line.split() for line in smbclient(port, "ls; ls .disk/*").stdout.splitlines() if line.startswith("  ")]
    return client.names(), hidden, sorted((row[0], "H" in row[1]) for row in rows)


def exclusive_locks(client, _port):
    file = client.open("file")
    ranges = ((1 << 30, 1), (0, 2**64 - 1))
    return [client.call(messages.lock(file.id, *span, flags)).status for span in ranges for flags in (0x12, 4, 2, 4, 4)]


@pytest.mark.parametrize("observe", [write_opens, dot_files, exclusive_locks])
def test_a_share_responds_like_a_read_only_samba_share(tmp_path, server, client, observe):
    for name in ("file", ".disk/info", ".product"):
        put(server.files / name, b"data")
    with Samba(tmp_path / "samba", server.files) as samba, Client(samba.port) as reference:
        assert observe(client, server.port) == observe(reference, samba.port)
