"""The page about Ceph gateways."""

import json

import pytest

from ceph import cluster
from harness import wait
from manual import pages


def ceph_finding(host):
    report = json.loads(host.check("sanctum doctor --json --disk-test off || true"))
    return next(one for one in report["findings"] if one["check"] == "ceph")


def test_ceph(site):
    if reason := cluster.unavailable():
        pytest.skip(reason)
    commands = pages.commands("ceph")
    admin, gateways = site.host("ceph1", installed=False), [site.host("san1"), site.host("san2")]
    monitor = site.fabric.node("monitor")
    site.switches[2].plug(monitor, "10.0.3.51/24")
    with cluster.Ceph(admin.home / "cluster", "10.0.3.51", prefix=monitor.words([])) as ceph:
        admin.write("admin.conf", ceph.conf.read_text().replace(str(admin.home), "/srv/home"))
        admin.check("install -D admin.conf /etc/ceph/ceph.conf")
        site.follow(one for one in commands if one.host == "ceph1")
        for gateway in gateways:
            for name in ("ceph.conf", "gateway.keyring"):
                gateway.write(name, (admin.home / name).read_text())
        site.follow(one for one in commands if one.host != "ceph1")
        assert ceph.rbd("ls").split() == ["vms"]
        row = "vms ceph:rbd 100 GiB 0 B"
        wait.until(row, lambda: row in " ".join(gateways[0].check("sanctum capacity").split()), 30, 0.2)

        def paths():
            views = [json.loads(gateway.check("sanctum gateway status --json")) for gateway in gateways]
            return {lun["path"] for view in views for lun in view["luns"]}

        wait.until(
            "both gateways serve the LUN", lambda: paths() == {"active-optimized", "active-non-optimized"}, 60, 0.2
        )
        discovered = admin.check("iscsi-ls iscsi://10.0.2.20")
        assert all(f"example:vms Portal:{address}:3260" in discovered for address in ("10.0.2.10", "10.0.2.20")), (
            discovered
        )

        assert ceph_finding(gateways[0])["verdict"] == "ok"
        # Root can still read the file, but the service cannot.
        gateways[0].check("chmod 600 /etc/ceph/ceph.conf")
        finding = ceph_finding(gateways[0])
        assert finding["verdict"] == "failure"
        assert "/etc/ceph/ceph.conf" in finding["saw"]
