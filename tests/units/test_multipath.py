"""The manual's multipath.conf, with Debian's open-iscsi and multipath-tools under systemd."""

import re
import time
from pathlib import Path

from harness import ports, programs, wait
from harness.model import MIB, Device, Lun, Target
from harness.runner import case
from harness.sanctum import SanctumServer
from packages.tree import fresh, needs_root
from units.machine import booted, furnish

MANUAL = Path(__file__).resolve().parents[2] / "docs/linux.md"
MODULES = ["dm_multipath", "dm_service_time", "crc32c_generic"]
OUTAGE = 60


@case(seconds=1200)
def test_an_outage_of_a_minute_is_no_io_error(context):
    needs_root()
    server, name = SanctumServer(context.directory / "san", programs.directory()), ports.iqn("multipath")
    context.cleanup.callback(server.kill)
    server.start()
    second = ports.free_port()
    server.cli.add_portal("second", f"{server.host}:{second}", 2)
    server.add_target(Target(name, (Lun(1, Device("disk", 16 * MIB)),)))
    with fresh(context) as tree:
        furnish(tree)
        tree.apt("install", "udev", "open-iscsi", "multipath-tools")
        tree.place("/etc/multipath.conf").write_text(
            re.search("```multipath.conf\n(.*?)```", MANUAL.read_text(), re.S)[1]
        )
        with booted(context, tree, MODULES) as guest:
            guest.run("systemctl start multipathd iscsid", 120).good()
            for port in (server.port, second):
                guest.log_in(name, port, seconds=120).good()
            guest.until("[ $(multipath -ll | grep -c 'active ready') = 2 ]", 120)
            write = "dd if=/dev/urandom of=/dev/dm-0 bs=4096 count=4 oflag=direct conv=fsync"
            guest.run(write).good()
            server.kill()
            command, end = guest.send(write), time.monotonic() + OUTAGE
            wait.until("the end of the outage", lambda: time.monotonic() > end, 2 * OUTAGE, step=1)
            server.restart()
            guest.finish(command, 180).good()
