"""The stored data of a site at feature level 8. `SANCTUM_RECORD=DIRECTORY` records it first."""

import os
import shutil
from pathlib import Path

import pytest

from compat import release
from harness import wait
from manual.site import PASSWORD
from manual.test_site import SECONDS, wait_until_online
from manual.test_vms import query

ARCHIVE = "node1.tar.xz"
STORED = "var/lib/sanctum/node var/lib/sanctum/san srv/pool srv/backup"


def record(node, fixtures):
    node.check("sanctum site create office --pool-path /srv/pool")
    node.check("sanctum vm create mail --disk 1M --memory 64M --offline --bus ide --boot disk0")
    node.check("sanctum vm nic add mail br0,model=vmxnet3 && sanctum vm nic disconnect mail 0")
    node.check("sanctum vm disk limit mail 0 --iops 500 && sanctum vm tag mail --add office && sanctum vm notes mail text")
    node.check("sanctum site add-repository nas --path /srv/backup --password-file phrase")
    node.check("sanctum vm backup run mail")
    node.check("sanctum vm schedule create nightly tag:office --repository nas --every day --prove-every week --paused true")
    node.check("sanctum site backup set nas --passphrase-file phrase")
    node.check("systemctl stop sanctum-node sanctum-san")
    node.check(f"tar -cJf {ARCHIVE} --sparse -C / {STORED} && cd / && rm -r {STORED}")
    shutil.copy(node.home / ARCHIVE, fixtures)


@pytest.mark.timeout(300)
def test_a_site_at_level_8_opens(site):
    fixtures = Path(os.environ.get("SANCTUM_RECORD", release.FIXTURES.with_name("cluster-level-8")))
    node = site.host("node1")
    node.write("phrase", PASSWORD).chmod(0o600)
    if "SANCTUM_RECORD" in os.environ:
        record(node, fixtures)
    shutil.copy(fixtures / ARCHIVE, node.home)
    node.check(f"tar -xf {ARCHIVE} -C / && systemctl start sanctum-san sanctum-node")
    wait_until_online(node, {("node1", "node"), ("node1", "san")})

    def disks():
        return [(disk["name"], disk["state"]) for pool in query(node, "cluster pool list") if "error" not in pool for disk in pool["disks"]]

    wait.until("the pool has the VM's disk", lambda: ("mail-disk0", "ready") in disks(), SECONDS)
    assert query(node, "site backup show")["repository"] == "nas"
    node.check("sanctum backup get-config cluster:office stored.backup")
    node.check("sanctum cluster restore stored.backup --check --passphrase-file phrase")
    assert query(node, "vm schedule list")[0]["schedule"]["prove"] == "week"
    node.check("sanctum vm restore mail copy")
    for vm in query(node, "vm list"):
        assert (vm["notes"], vm["machine"]["drives"][0]["limits"]["iops"]) == ("text", 500)
        # A copy must not join the schedules of its source.
        assert vm.get("tags") == (["office"] if vm["role"] == "mail" else None)
