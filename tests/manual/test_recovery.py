"""The page about backup and recovery: both nodes are wiped, and then the SAN is reinstalled."""

import json
import os

from harness import wait
from manual import pages
from manual.site import PASSWORD

SECONDS = 90
SECTIONS = ("Back up the configuration", "Restore a cluster", "Restore a host")


def ask(host, command):
    return json.loads(host.check(f"sanctum {command} --json"))


def is_online(host, owner):
    view = ask(host, "cluster status")
    roles = {role["name"]: role for role in view["roles"]}
    voters = [voter for voter in view["voters"] if not voter.get("silent")]
    return (
        len(voters) == 3 and all(role["state"] == "online" for role in roles.values()) and roles["db"]["node"] == owner
    )


def configuration(host):
    view = ask(host, "cluster status")
    roles = {role["name"]: role["role"] for role in view["roles"]}
    networks = [(network["subnet"], network["role"]) for network in view["networks"]]
    return view["name"], view["addresses"], roles, networks, [disk["name"] for disk in view["disks"]]


def signs_in(host, address):
    body = json.dumps({"user": "anna", "password": PASSWORD})
    request = f"curl -sk -H 'Content-Type: application/json' -d '{body}' https://{address}:7260/api/v1/session"
    return "administrator" in host.check(request)


def refuses_bad_input(site, backup, restore):
    """The same tokens must still work afterwards."""
    node = site.host("node1")
    middle = len(backup) // 2
    flipped = backup[:middle] + (b"B" if backup[middle : middle + 1] == b"A" else b"A") + backup[middle + 1 :]
    state = (
        "test ! -e /var/lib/sanctum/node/cluster && sanctum host show && sanctum user list && sanctum settings history"
    )
    before = node.check(state)
    for content, passphrase in ((backup, "not the passphrase"), (flipped, PASSWORD), (backup[:middle], PASSWORD)):
        node.write("site.backup", content)
        assert "damaged" in node.check(
            f"! echo {passphrase} | {site.fill_in(restore.line)} --passphrase-stdin --yes 2>&1"
        )
        assert node.check(state) == before


def test_recovery(site):
    back_up, restore_cluster, restore_host = (pages.commands("recovery", name) for name in SECTIONS)
    assert back_up + restore_cluster + restore_host == pages.commands("recovery")
    site.follow(pages.commands("cluster", "Create a cluster") + pages.commands("cluster", "Add a cluster disk"))
    node1, node2, san = site.host("node1"), site.host("node2"), site.host("san1")
    wait.until("all members vote", lambda: len(ask(node1, "cluster status")["voters"]) == 3, SECONDS, step=0.5)
    node1.check(
        "sanctum cluster role create db --ip 10.0.1.50/24 --disk data --mount /srv/data --preferred-owner node2"
    )
    site.follow([pages.Command(name, "sanctum user create anna --role administrator") for name in ("node1", "san1")])
    site.follow(back_up)
    node1.check(f"mkdir /mnt/backup && echo {PASSWORD} >/etc/sanctum-passphrase")
    node1.check(pages.file("recovery", "/etc/cron.d/sanctum-backup").partition(" root ")[2])
    backup, saved, key = (node1.home / "site.backup").read_bytes(), configuration(node1), ask(node1, "host show")

    # The data and the disk's epoch are newer than the backup.
    node1.check("sanctum cluster role move db node1")
    data = node1.write("data", os.urandom(1 << 20).hex()).read_text()
    node1.check("cp data /srv/data && sync -f /srv/data")
    site.wipe("node2")
    site.wipe("node1")

    site.follow(restore_cluster[:-2])
    node1, node2 = site.host("node1"), site.host("node2")
    assert ask(node1, "host show")["fingerprint"] != key["fingerprint"]
    refuses_bad_input(site, backup, restore_cluster[-2])
    wait.until("the old sessions end", lambda: not ask(san, "session list"), SECONDS, step=0.5)
    wait.until("the witness has no quorum", lambda: not ask(san, "cluster status")["quorum"], SECONDS, step=0.5)
    node1.write("site.backup", backup)
    site.follow(restore_cluster[-2:])
    wait.until("the role runs on its preferred owner", lambda: is_online(node1, "node2"), SECONDS, step=0.5)
    assert configuration(node2) == saved
    assert node2.check("cat /srv/data/data") == data
    wait.until("the user is back", lambda: ask(node2, "user list"), SECONDS, step=0.5)
    assert signs_in(san, "10.0.1.12")

    # The SAN loses everything but its images.
    san.check("systemctl stop sanctum-san && cd /var/lib/sanctum/san && ls | grep -vx images | xargs rm -r")
    site.follow(restore_host)
    node1.check("sanctum cluster role move db node1")
    wait.until("the cluster uses the restored SAN", lambda: is_online(node1, "node1"), SECONDS, step=0.5)
    assert node1.check("cat /srv/data/data") == data
    assert signs_in(san, "127.0.0.1")
