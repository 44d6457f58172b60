"""Authentication and limits of the peer link."""

import contextlib
import hmac
import os
import socket
import struct
import tomllib


def _connect(gateway, secret):
    host, port = gateway.link.rsplit(":", 1)
    link = socket.create_connection((host, int(port)), 30)
    own = b"sanctgw1" + struct.pack("!H", 8) + os.urandom(32)
    link.sendall(own)
    with link.makefile("rb") as reader:
        other = reader.read(len(own) + 32)[: len(own)]
    link.sendall(hmac.digest(secret, b"\x01" + own + other, "sha256"))
    return link


def _receive(link):
    with contextlib.suppress(ConnectionError):
        return link.recv(65536)
    return b""


def test_only_a_peer_with_the_secret_gets_a_link(group):
    gateway = group.gateways[0]
    secrets = next(gateway.directory.rglob("secrets.toml"))
    name = tomllib.loads((secrets.parent.parent / "settings/current.toml").read_text())["iscsi"]["ceph"]["secret"]
    with _connect(gateway, b"another secret") as link:
        assert _receive(link) == b""
    with _connect(gateway, tomllib.loads(secrets.read_text())[name].encode()) as link:
        assert b"has_lease" in _receive(link)
        size = (16 << 20) + 1
        with contextlib.suppress(ConnectionError):
            link.sendall(struct.pack("!QII", 1, 0, size) + bytes(size))
        response = struct.pack("!QII", 1, 0, 0)
        assert response not in b"".join(iter(lambda: _receive(link), b""))
    group.settle()
