"""The pages about the first steps, host networks and Windows clusters, on hosts as Debian installs them."""

import json

import pytest

from harness import wait
from manual import pages
from manual.site import PASSWORD
from manual.test_site import SECONDS, problems, refusal, start
from manual.test_vms import query

pytestmark = pytest.mark.timeout(600)


def addresses(host):
    return {link["name"]: link["addresses"] for link in query(host, "host network show")["links"]}


def test_every_example_is_in_a_tested_section():
    """`test_storage.py` installs the packages, and `test_site.py` starts with one server."""
    sections = ("Install the packages", "Create the site and a VM", "Back up", "Restore and migrate", "One server")
    assert [one for name in sections for one in pages.commands("getting-started", name)] == pages.commands("getting-started")


def test_three_bare_hosts_reach_a_restored_vm(site):
    site.bare = True
    site.host("desk")
    for address, reason in (("10.0.1.30/24", "MAC address"), ("10.0.1.11/24", "this host"), ("10.9.9.9/24", "10.9.9.9")):
        assert reason in refusal(site.host("node1"), f"site create office --address {address}")
    assert len(start(site, "Create the site and a VM")) <= 5
    node, second, san = (site.host(name) for name in ("node1", "node2", "san1"))
    assert addresses(node)["br0"] == ["10.0.1.11/24"]
    assert "via 10.0.1.30 dev br0" in second.check("ip route")
    assert all(place.get("why") is None for place in query(node, "vm show mail")["places"] if place["node"] != query(node, "vm show mail")["node"])

    start(site, "Back up")
    before = query(node, "vm show mail")["node"]
    start(site, "Restore and migrate")
    assert query(node, "vm show mail")["node"] != before
    assert {one["role"] for one in query(node, "vm list")} == {"mail", "mail-test"}
    assert problems(node) == []

    stored = {one["device"] for one in query(san, "backup list") if ":" in one["device"]}
    assert stored == {"cluster:office", "host:node1", "host:node1-san", "host:node2", "host:node2-san", "host:san1"}
    san.write("phrase", PASSWORD)
    for name, noun in (("cluster:office", "cluster"), ("node2", "host")):
        san.check(f"sanctum backup get-config {name} {noun}.backup")
        assert "intact" in san.check(f"sanctum {noun} restore {noun}.backup --check --passphrase-file phrase")
    assert "get-config" in refusal(san, "backup restore cluster:office")
    assert "already exists" in refusal(san, "backup get-config office cluster.backup")
    restic = "restic --no-cache --no-lock -r /srv/backup -p phrase"
    dumped = san.check(f"{restic} dump --path /sanctum/cluster:office latest /pieces/000000/0000000000000000")
    assert dumped == (san.home / "cluster.backup").read_text()
    san.check("sanctum backup verify --test-restore")

    # A host that is down fails the run and the health check, and keeps its last backup.
    second.check("systemctl stop sanctum-san")
    assert "node2-san is not backed up" in refusal(node, "site backup run")
    wait.until("health reports the backup", lambda: ("site-backup", "site") in problems(node), SECONDS)
    assert stored <= {one["device"] for one in query(san, "backup list")}
    second.check("systemctl start sanctum-san")
    wait.until("a run succeeds", lambda: "failed" not in node.check("sanctum site backup run || echo failed"), SECONDS)
    wait.until("health is good", lambda: problems(node) == [], SECONDS)

    # A mistake changes nothing.
    node.write("short", "short")
    node.write("phrase", PASSWORD)
    assert "12" in refusal(node, "site backup set nas --passphrase-file short")
    assert "no SAN" in refusal(node, "site backup set other --passphrase-file phrase")
    assert "password" in refusal(node, "site add-repository nas --path /srv/backup --password-file short")
    assert "in pool main" in refusal(node, "site add-repository bad --path /srv/pool/backup --password-file phrase")
    node.check("sanctum site add-repository nas --path /srv/backup/ --password-file phrase")
    assert query(node, "site backup show")["repository"] == "nas"
    node.check("sanctum site add-pool second --path /srv/second")
    assert [pool["repositories"] for pool in query(node, "cluster pool list")] == [["nas"], ["nas"]]
    assert "vm backup list" in node.check("sanctum backup repository list 2>&1")
    node.check("sanctum site backup off")
    assert "no configuration backup" in refusal(node, "site backup run")
    second.check("systemctl stop sanctum-san")
    assert "cannot use the san service" in refusal(node, "site create office")


def test_network_changes_are_undone_unless_they_are_confirmed(site):
    site.bare = True
    desk, node, san = (site.host(name) for name in ("desk", "node1", "san1"))
    node.check("sanctum site prepare")
    original = addresses(node)
    site.follow(pages.commands("host-setup"))
    assert addresses(node) == original
    assert "mtu 1400" in node.check("ifdown eth2 && ip link set eth2 mtu 1500 && ifup eth2 && ip link show eth2")
    assert "node service" in refusal(node, "host network mtu eth2 1500 --socket /run/sanctum/san/api.sock")

    # The SAN has no privileges of its own.
    san.check("sanctum site prepare --san")
    files, original = san.check("cat /etc/network/interfaces"), addresses(san)

    def is_undone(reason):
        shown = json.loads(san.check("sanctum host network show --json 2>/dev/null || echo {}"))
        return reason in (shown.get("undone") or "") and shown["pending"] is None

    for reason, mishap in (("asked", "sanctum host network undo"), ("restarted", "systemctl kill --kill-who=main --signal=KILL sanctum-host")):
        san.check("sanctum host network bridge br0 eth0")
        assert addresses(san)["br0"] == original["eth0"]
        assert "awaits its confirmation" in refusal(san, "host network mtu eth1 1400")
        san.check(f"echo '# {reason}' >>/etc/network/interfaces; {mishap}")
        wait.until(f"the change is undone: {reason}", lambda reason=reason: is_undone(reason), SECONDS)
        assert (san.check("cat /etc/network/interfaces"), addresses(san)) == (files, original)
        assert reason in san.check("cat /var/lib/sanctum/host/edited/interfaces")
        assert "undone" in refusal(san, "host network confirm")

    # The bridge drops all frames, and the service dies. Only the agent's timer is left.
    san.check("sanctum host network bridge br0 eth0 && bridge link set dev eth0 state 0")
    assert "gateway" in refusal(san, "host network confirm")
    san.check("systemctl stop sanctum-san")
    wait.until("the host is back", lambda: "br0" not in san.check("ip link") and "default" in san.check("ip route"), SECONDS)
    san.check("systemctl start sanctum-san")
    assert is_undone("60 seconds")
    assert san.check("cat /etc/network/interfaces") == files
    desk.check("busybox ping -c1 10.0.1.10")
    stranger = "import socket; s = socket.socket(socket.AF_UNIX); s.connect('/run/sanctum/host/agent.sock'); print(len(s.recv(99)))"
    assert san.check(f'setpriv --reuid 65534 python3 -c "{stranger}"') == "0\n"


def test_the_luns_of_a_windows_cluster(site):
    san = site.host("san1")
    san.check("sanctum site prepare --san")
    site.follow(pages.commands("windows-cluster"))
    for node in ("hv1", "hv2"):
        assert san.check(f"iscsi-ls -i iqn.1991-05.com.microsoft:{node}.example.com iscsi://10.0.2.10").count("10.0.2.10") == 2
