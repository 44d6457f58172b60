"""The pages about the cluster."""

import json

from harness import wait
from manual import pages
from manual.site import PASSWORD

SECONDS = 60


def owner(site, name):
    roles = json.loads(site.host("node1").check("sanctum cluster role list --json"))
    return next(role.get("node") for role in roles if role["name"] == name and role["state"] == "online")


def follow_maintenance(site):
    """The maintenance page, on a cluster that runs PostgreSQL on node2."""
    node, client = site.host("node1"), site.host("desk")
    drain, *rest = pages.commands("maintenance")
    site.follow([drain])
    wait.until("node2 is drained", lambda: "drained" in node.check("sanctum cluster node list"), SECONDS)
    node.check("sanctum cluster role start db")
    outputs = site.follow(rest)
    assert "non-contiguous" in outputs["node1# e2fsck -f -p BLOCK_DEVICE"]
    client.check("pg_isready -h 10.0.1.50 -p 5433")

    node.write("ups.sh", pages.file("maintenance", "/etc/sanctum-ups.sh"))
    output = node.check("shutdown() { echo power off; }; . ./ups.sh")
    assert "is stopped" in output
    assert output.endswith("power off\n")
    node.check("! mountpoint /srv/data")
    unit = "sanctum-ups-start.service"
    node.write(unit, pages.file("maintenance", f"/etc/systemd/system/{unit}"))
    node.check(f"cp {unit} /run/units && systemctl daemon-reload && systemctl start {unit}")
    wait.until(
        "the unit has finished", lambda: "stopped-by-ups" not in node.check("ls /var/lib/sanctum"), SECONDS
    )
    client.check("pg_isready -h 10.0.1.50 -p 5433")


def test_cluster(site):
    site.follow(pages.commands("cluster", "Create a cluster"))
    site.follow(pages.commands("cluster", "Add a cluster disk"))
    site.follow(pages.commands("cluster", "Run PostgreSQL"))
    assert owner(site, "db") == "node2"
    query = "cd / && runuser -u postgres -- psql -p 5433 -Atc 'show data_directory'"
    assert site.host("node2").check(query).strip() == "/srv/data/db"
    client = site.host("desk")
    client.check("pg_isready -h 10.0.1.50 -p 5433")

    site.follow(pages.commands("cluster", "Share files over SMB"))
    share = f"smbclient //10.0.1.51/files -U anna%{PASSWORD} -c"
    client.write("letter", "written on node1")
    client.check(f"{share} 'mkdir folder; put letter folder/letter'")
    site.host("node1").check("sanctum cluster role move files node2")
    assert "written on node1" in client.check(f"{share} 'get folder/letter -'")

    follow_maintenance(site)

    rest = ("Roles", "Timeouts and outages")
    first = ("Create a cluster", "Add a cluster disk", "Run PostgreSQL", "Share files over SMB")
    assert [one for name in first + rest for one in pages.commands("cluster", name)] == pages.commands("cluster")
    outputs = site.follow(one for name in rest for one in pages.commands("cluster", name))
    assert "relaxed" in outputs["node1# sanctum cluster show"]
