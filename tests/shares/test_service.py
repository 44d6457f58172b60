"""The SMB server as a whole: listeners, status, server-wide limits, memory and hung disks."""

import ctypes
import os
import resource
import select
import socket
from contextlib import ExitStack
from pathlib import Path

import pytest

from harness.ports import free_port
from harness.wait import connectable, until
from shares import messages
from shares.client import Client, status_of
from shares.server import Sanctum, content, put


def counts(server):
    status = server.status()["smb"]
    return status["connections"], status["sessions"], status["opens"]


def problems(server):
    return [problem["what"] for problem in server.status()["problems"]]


def connect(server, source="127.0.0.1"):
    return socket.create_connection(("127.0.0.1", server.port), 60, (source, 0))


def test_listeners_follow_the_settings_and_report_problems(tmp_path):
    port = free_port()
    with (
        socket.create_server(("127.0.0.1", port)) as occupant,
        Sanctum(tmp_path, port=port, smb={"keytab": "AAAA"}) as server,
    ):
        keytab = "the SMB keytab is unusable; domain users cannot log on"
        assert problems(server) == [f"the SMB server is not listening on 127.0.0.1:{port}", keytab]
        occupant.close()
        server.apply()
        assert problems(server) == [keytab]
        assert server.status()["smb"]["listen"] == [f"127.0.0.1:{port}"]
        with Client(port) as client:
            client.open("")
            assert counts(server) == (1, 1, 1)
            server.apply(smb={"listen": [f"127.0.0.1:{free_port()}"]})
            until("the connection has ended", lambda: counts(server) == (0, 0, 0))
        assert not connectable("127.0.0.1", port)
        server.apply(smb={})
        assert "smb" not in server.status()


def test_a_missing_directory_is_reported_until_it_returns(tmp_path):
    with Sanctum(tmp_path) as server:
        moved = server.files.rename(tmp_path / "moved")
        assert status_of(Client, server.port) == "BAD_NETWORK_NAME"
        until("the share is reported", lambda: problems(server) == ["share files is unavailable"], 60, 0.2)
        moved.rename(server.files)
        server.apply()
        until("the problem has cleared", lambda: not problems(server), 60, 0.2)


def test_a_missing_directory_without_a_share_is_reported(tmp_path):
    with Sanctum(tmp_path, {"path": "/web", "directory": str(tmp_path / "missing")}) as server:
        until("the content is reported", lambda: problems(server) == ["content /web is unavailable"], 60, 0.2)


def test_hashing_ahead_covers_shares_and_savings_are_counted(tmp_path):
    put(tmp_path / "files/file", os.urandom(500_000))
    with Sanctum(tmp_path, publish={}) as server, Client(server.port) as client:
        assert server.ask("publish") is True
        file = client.open("file")
        assert file.read_hash(2).status == file.read_hash(1).status == "SUCCESS"
        file.read(0, 1000)
        figures = server.figures()
        assert (figures["hashed"], figures["published"], figures["spared"]) == (2, 1000, 499_000)


@pytest.mark.parametrize(("sources", "limit"), [(1, 64), (8, 256)])
def test_connections_without_a_session_replace_each_other(tmp_path, sources, limit):
    with Sanctum(tmp_path) as server, Client(server.port) as client, ExitStack() as stack:
        silent = [stack.enter_context(connect(server, f"127.0.0.{1 + n % sources}")) for n in range(limit + 3)]
        assert [connection.recv(1) for connection in silent[:3]] == [b""] * 3
        assert select.select(silent[3:], [], [], 0)[0] == []
        assert client.names() == []
        assert status_of(Client, server.port) == "SUCCESS"


def test_connections_and_opens_leave_descriptors_for_the_rest(tmp_path):
    put(tmp_path / "files/file", b"data")
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (128, before[1]))
    try:
        server = Sanctum(tmp_path)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)
    with server, ExitStack() as stack:
        clients = [stack.enter_context(Client(server.port)) for _ in range(16)]
        assert stack.enter_context(connect(server)).recv(1) == b""
        files = [client.open("file") for client in clients * 4]
        assert status_of(clients[0].open, "file") == "INSUFFICIENT_RESOURCES"
        assert files[0].read_all() == b"data"
        clients[-1].close()
        until("the connection's resources are free", lambda: counts(server) == (15, 15, 60))
        assert stack.enter_context(Client(server.port)).read("file") == b"data"


def test_wrong_passwords_block_one_user(tmp_path):
    shared = content(tmp_path / "files")
    shared["account"].append({"user": "second", "secret": "second-password"})
    with Sanctum(tmp_path, shared) as server, Client(server.port) as client:
        for user in ["reader", "READER"] * 45:
            assert status_of(Client, server.port, user=user, password="wrong") == "LOGON_FAILURE"
        assert server.status()["smb"]["failed_logons"] == 90
        assert status_of(Client, server.port) == "SUCCESS"

        def blocks():
            assert status_of(Client, server.port, password="wrong") == "LOGON_FAILURE"
            return status_of(Client, server.port) == "LOGON_FAILURE"

        # The limit is 100, and one failure is forgotten every six seconds.
        assert any(blocks() for _ in range(40))
        assert status_of(Client, server.port, user="second", password="second-password") == "SUCCESS"
        assert client.names() == []


def test_long_the_logon_timeout_and_the_block_of_an_address(tmp_path):
    with Sanctum(tmp_path) as server, Client(server.port) as client, connect(server) as silent:
        for number in range(100):
            assert status_of(Client, server.port, user=f"user{number}") == "LOGON_FAILURE"
        assert status_of(Client, server.port) == "LOGON_FAILURE"
        assert silent.recv(1) == b""
        until("the block has ended", lambda: status_of(Client, server.port) == "SUCCESS", 90, 2)
        assert client.names() == []


def test_long_idle_connections_keep_no_large_buffers(tmp_path):
    put(tmp_path / "files/file", bytes(2 << 20))
    with Sanctum(tmp_path) as server, ExitStack() as stack:

        def memory_after(connections):
            for _ in range(connections):
                stack.enter_context(Client(server.port)).read("file")
            return int(Path(f"/proc/{server.pid}/statm").read_text().split()[1]) * resource.getpagesize()

        before = memory_after(5)
        each = (memory_after(100) - before) // 100
        print(f"{each} bytes per connection")
        assert each <= 256 << 10


def test_long_a_hung_disk_affects_only_its_share(tmp_path):
    if os.geteuid() != 0 or not Path("/dev/fuse").exists():
        pytest.skip("needs root and FUSE")
    contents = [content(tmp_path / name, name) for name in ("files", "healthy")]
    put(tmp_path / "healthy/file", b"data")
    (hung := tmp_path / "files/hung").mkdir()
    libc = ctypes.CDLL(None)
    with Sanctum(tmp_path, *contents) as server, ExitStack() as stack:
        clients = [stack.enter_context(Client(server.port)) for _ in range(65)]
        # A FUSE file system without a server blocks every call until its device is closed.
        with Path("/dev/fuse").open("r+b", buffering=0) as device:
            options = f"fd={device.fileno()},rootmode=40000,user_id=0,group_id=0".encode()
            assert libc.mount(b"hung", bytes(hung), b"fuse", 0, options) == 0
            stack.callback(libc.umount2, bytes(hung), 2)
            requests = [client.send(messages.create(r"hung\file")) for client in clients]
            until("the share is reported", lambda: problems(server) == ["share files is unavailable"], 60, 0.5)
            assert status_of(Client, server.port) == "IO_TIMEOUT"
            assert stack.enter_context(Client(server.port, "healthy")).read("file") == b"data"
        statuses = [client.receive(request).status for client, request in zip(clients, requests, strict=True)]
        assert statuses.count("IO_TIMEOUT") == 1
        assert problems(server) == []
