"""The page about two servers and an array, with Linux's own iSCSI target."""

import contextlib
import subprocess
import tempfile
from pathlib import Path

import pytest

from cluster.appliance import BRIDGE
from cluster.guests import boot_sector
from cluster.lio import CHAP_SECRET, Array
from harness import programs, wait
from harness.model import MIB
from manual import pages
from manual.test_cluster import owner
from manual.test_site import problems, refusal
from manual.test_vms import query

SECTIONS = ("Create the site", "Run and back up VMs", "The pool", "A pool on NFS")
SECONDS = 90

pytestmark = pytest.mark.timeout(900)


def follow(site, section):
    return site.follow(pages.commands("array", section))


@contextlib.contextmanager
def shares(nodes):
    """Stands in for NFS, which the test machine's kernel may lack. `vms/test_nfs_pool.py` has the real server."""
    with tempfile.TemporaryDirectory(dir=programs.target_dir()) as directory:
        for name in ("backup", "vms"):
            Path(directory, name).mkdir()
            Path(directory, name).chmod(0o777)
        for node in nodes:
            # A slow request is sent again over each network.
            node.write("mount.nfs", f'#!/bin/sh\nsleep 2\nexec mount --bind "{directory}/${{1##*/}}" "$2"\n')
            node.check("install mount.nfs /sbin && mount --make-shared /srv")
        yield


def counter(site, disk):
    """The guest's counter and number of boots, in the pool's image."""
    node = site.host(owner(site, "pool-main"))
    volume = next(it["id"] for it in query(node, "cluster pool show main")["disks"] if it["name"] == disk)
    return [int(word) for word in node.check(f"od -An -tu4 -j512 -N8 /srv/sanctum/pool-main/disks/{volume}.img").split()]


def test_array(site, tmp_path_factory):
    assert [one for section in SECTIONS for one in pages.commands("array", section)] == pages.commands("array")
    directory, nodes = tmp_path_factory.mktemp("lio"), [site.host("node1"), site.host("node2")]
    node = nodes[0]
    (directory / "raw").write_bytes(boot_sector().ljust(8 * MIB, b"\0"))
    (node.machine.srv / "import").mkdir()
    subprocess.run(["qemu-img", "convert", "-Ovhdx", directory / "raw", node.machine.srv / "import/mail.vhdx"], check=True)
    cabled = site.fabric.node("array")
    cabled.command("ip", "link", "add", BRIDGE, "up", "type", "bridge", "forward_delay", "0")
    cabled.command("ip", "link", "set", "dev", site.switches[1].plug(cabled).left.name, "master", BRIDGE)
    served = Array(cabled, directory, ("10.0.2.20", "10.0.2.21"), {"witness": 2048 * MIB, "pool": 4096 * MIB})
    site.values["CHAP_SECRET"] = CHAP_SECRET
    with served.running(), shares(nodes):
        follow(site, "Create the site")
        follow(site, "Run and back up VMs")
        restored = counter(site, "mail-test-disk0")
        assert restored[0] > 0 and restored[1] == 1

        before = owner(site, "pool-main")
        follow(site, "The pool")
        assert owner(site, "pool-main") != before
        assert site.host(owner(site, "pool-main")).check("ps -o user:20= -p $(pgrep -f 'sanctumd [p]ool-server')").strip() == "sanctum-san"
        node.check("sanctum vm backup run mail")
        node.check("sanctum pool set main --quota 3G --on pool-main")
        assert "moves between nodes" in refusal(node, "site add-repository local --path /srv/backup --password-file /etc/machine-id")
        assert counter(site, "mail-disk0")[1] == 1
        wait.until("health is clear", lambda: not problems(node), SECONDS, 1)
        node.check("sanctum vm stop mail --force && sanctum vm rollback mail before-update --yes")
        assert counter(site, "mail-disk0")[0] <= restored[0]

        follow(site, "A pool on NFS")
        node.check("sanctum cluster disk create logs --size 8M --pool nfs")
