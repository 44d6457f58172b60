"""How a host loads and runs librbd."""

import base64
import contextlib
import os
import struct
from pathlib import Path

import pytest

from ceph.cluster import POOL, USER
from harness import programs
from harness.cli import CommandFailed
from harness.sanctum import SanctumServer


class WithoutLibrbd(SanctumServer):
    """The service finds an empty file in place of the library."""

    def command(self):
        return ["env", f"LD_LIBRARY_PATH={self.directory.parent}", *super().command()]


def test_only_rbd_devices_need_the_library(context):
    conf = context.directory / "ceph.conf"
    conf.write_text("[global]\nmon host = 127.0.0.1:1\n")
    (context.directory / "librbd.so.1").touch()
    host = WithoutLibrbd(context.directory / "host", programs.directory())
    context.cleanup.callback(host.kill)
    host.start()
    with pytest.raises(CommandFailed, match="install the package librbd1"):
        host.cli.run("device", "create", "rbd", "disk", "--pool", POOL, "--size", "1M", "--ceph-conf", str(conf))
    host.cli.run("device", "create", "image", "disk", "--size", "1M")
    assert "librados" not in Path(f"/proc/{host.pid()}/maps").read_text()


def test_long_thread_pools_use_at_most_half_the_cores(group, context):
    gateway = group.gateways[0]
    # Without a value of its own, librados aborts at this change.
    group.ceph.ceph("config", "set", f"client.{USER}", "librados_thread_count", "64")
    context.cleanup.callback(group.ceph.ceph, "config", "rm", f"client.{USER}", "librados_thread_count")
    group.disk(gateway)
    names = []
    for thread in Path(f"/proc/{gateway.pid()}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            names.append((thread / "comm").read_text())
    clients, most = names.count("msgr-worker-0\n"), max(1, len(os.sched_getaffinity(0)) // 2)
    for pool in ("msgr-worker-", "io_context_pool"):
        assert 1 <= sum(name.startswith(pool) for name in names) <= clients * most, names


def test_a_key_of_a_newer_type_is_named(context):
    conf, keyring = context.directory / "ceph.conf", context.directory / "keyring"
    conf.write_text("[global]\nmon host = 127.0.0.1:1\n")
    key = base64.b64encode(struct.pack("<HIIH", 2, 0, 0, 32) + os.urandom(32)).decode()
    keyring.write_text(f"[client.{USER}]\nkey = {key}\n")
    host = SanctumServer(context.directory / "host", programs.directory())
    context.cleanup.callback(host.kill)
    host.start()
    files = ("--ceph-conf", str(conf), "--keyring", str(keyring))
    with pytest.raises(CommandFailed, match=r"aes256k.*librbd1 19\.2\.6.*--key-type aes"):
        host.cli.run("device", "create", "rbd", "disk", "--pool", POOL, "--size", "1M", *files)
