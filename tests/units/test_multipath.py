"""The manual's Linux examples, with Debian's open-iscsi and multipath-tools under systemd."""

import time

from harness import wait
from harness.runner import case
from manual import linux, pages
from manual import site as sites
from packages.tree import fresh, needs_root

OUTAGE = 60


@case(seconds=1200)
def test_an_outage_of_a_minute_is_no_io_error(context):
    needs_root()
    with fresh(context) as tree, sites.site(context.directory) as site:
        linux.install(tree)
        site.follow(pages.commands("san", "Set up the SAN"))
        site.follow(pages.starting("san", "sanctum lun create", "sanctum portal create"))
        with linux.linux1(context, site, tree) as guest:
            for command in pages.commands("initiators", "Linux"):
                if "multipath-tools" in command.line:
                    text = pages.file("initiators", "/etc/multipath.conf").encode().hex()
                    guest.run(f"echo {text} | /opt/busybox xxd -r -p > /etc/multipath.conf").good()
                guest.run(site.fill_in(command.line), 180).good()
            guest.until("[ $(multipath -ll | grep -c 'active ready') = 2 ]", 120)
            write = "dd if=/dev/urandom of=/dev/dm-0 bs=4096 count=4 oflag=direct conv=fsync"
            guest.run(write).good()
            san = site.host("san1")
            san.check("systemctl kill --signal=KILL sanctum-san && systemctl stop sanctum-san")
            command, end = guest.send(write), time.monotonic() + OUTAGE
            wait.until("the end of the outage", lambda: time.monotonic() > end, 2 * OUTAGE, step=1)
            san.check("systemctl start sanctum-san")
            guest.finish(command, 180).good()
