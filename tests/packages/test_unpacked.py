"""The Debian packages, unpacked. `test_packages.py` installs and upgrades them in a fresh Debian."""

import os

from harness.model import MIB
from harness.runner import Context, case
from harness.sanctum import SanctumServer
from packages.build import build
from qemu_tools.test_programs import run
from wire.support import log_in, read, serve, simple, write


@case(seconds=400)
def test_the_packaged_programs_serve_a_lun(context: Context) -> None:
    root = context.directory / "root"
    for package in build(context, "0.1.0"):
        run("dpkg-deb", "--extract", package, root)
    units = {unit.stem for unit in root.glob("**/systemd/system/*.service")}
    assert units == {f"sanctum-{name}" for name in ("san", "node", "witness", "branch", "host", "smart", "files@", "mon", "mgr", "osd@")}
    assert {file.parent.name for file in root.glob("**/sanctum-shutdown.conf")} == {"poweroff.target.d", "reboot.target.d"}
    assert "sanctum-backup" in run(root / "usr/bin/sanctum-backup", "--version")
    assert "sanctum-host" in run(root / "usr/bin/sanctum-host", "--version")

    server = SanctumServer(context.directory, root / "usr/bin")
    context.cleanup.callback(server.stop)
    server.start()
    packaged = Context(server, context.directory, context.cleanup)
    session, data = log_in(packaged, serve(packaged, simple("packaged"))), os.urandom(MIB)
    write(session, 0, data)
    assert read(session, 0, MIB // 512) == data
