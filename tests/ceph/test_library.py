"""A host that cannot load librbd."""

from pathlib import Path

import pytest

from ceph.cluster import POOL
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
