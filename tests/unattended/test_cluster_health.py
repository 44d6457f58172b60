"""Health of a cluster: one check for each fault, and the same on every node."""

import json
import re
import statistics
import time

from cluster.clustered import add_disk, form, is_whole, role, sanctum, status
from cluster.site import PRIVATE, STORAGE, site
from harness import wait
from harness.model import MIB
from harness.runner import case
from unattended.health_client import checks, expect_checks, request
from unattended.inbox import Inbox


def everywhere(context, hosts, *wanted):
    started = time.monotonic()
    found = [expect_checks(host.cli, *wanted, cluster=True) for host in hosts]
    identities = [[(one["name"], one["subject"], one.get("host")) for one in each] for each in found]
    assert identities.count(identities[0]) == len(hosts)
    context.note(f"{', '.join(wanted) or 'ok'}: {time.monotonic() - started:.0f} s")
    return found[0]


def start(place):
    place.start_san()
    place.start_nodes()
    form(place)


@case(seconds=300)
def test_nodes_report_their_san_and_networks(context):
    with site(context) as place:
        start(place)
        nodes = place.nodes
        place.san.run(["sh", "-c", "mkdir /mnt/small && mount -t tmpfs -o size=8M small /mnt/small"])
        sanctum(place.san, "device", "create", "image", "big", "--size=1G", "--path=/mnt/small/big.img")
        place.cut(*nodes, PRIVATE)
        network, space = everywhere(context, nodes, "network-down warning", "overcommitted warning")
        assert (network["scope"], space["scope"]) == ("cluster", "member")
        assert len({one["host"] for one in nodes[0].cli.run("capacity")["file_systems"]}) == 3
        place.mend()
        place.san.kill_service()
        everywhere(context, nodes, "overcommitted warning", "witness-lost warning")


@case(seconds=300)
def test_alerts_and_mutes_of_a_cluster_and_its_san(context):
    with site(context) as place:
        start(place)
        nodes, san = place.nodes, place.san
        inbox = Inbox(nodes[0], place.address(nodes[0], STORAGE), context.directory)

        def reports(path):
            return [(one["subject"], one["state"]) for one in inbox.events(path) if one["code"] == "health-overcommitted"]

        for host, name in ((san, "log"), (san, "both"), (nodes[0], "both"), (nodes[0], "admins")):
            sanctum(host, "alert", "create", name, "--type=webhook", f"--url={inbox.url}/{name}")
        mute = ("--until=1h", "--reason=disks ordered", "--force")
        sanctum(san, "health", "mute", "overcommitted", "/mnt/a", *mute)
        sanctum(nodes[0], "health", "mute", "overcommitted", "/mnt/b", *mute)
        for name in "abc":
            san.run(["sh", "-c", f"mkdir /mnt/{name} && mount -t tmpfs -o size=8M small /mnt/{name}"])
            sanctum(san, "device", "create", "image", name, "--size=1G", f"--path=/mnt/{name}/big.img")
        assert everywhere(context, nodes, "overcommitted warning")[0]["subject"] == "/mnt/c"
        assert wait.until("the cluster alerts", lambda: reports("/admins"), 60) == [("/mnt/c", "firing")]

        sanctum(nodes[1], "health", "unmute", "overcommitted", "/mnt/b")
        paths = ("/admins", "/both", "/log")
        wait.until("all have both problems", lambda: all(len(reports(path)) >= 2 for path in paths), 60)
        for path in paths:
            assert sorted(reports(path)) == [("/mnt/b", "firing"), ("/mnt/c", "firing")], path


@case(seconds=900)
def test_long_each_fault_is_one_check(context):
    with site(context, san=(STORAGE, PRIVATE)) as place:
        start(place)
        nodes, san = place.nodes, place.san
        san.cli.add_portal("second", f"{place.address(san, PRIVATE)}:3260")
        add_disk(place, "data", "--format=ext4")
        words = ["--disk=data", "--mount=/mnt/data", "--program", "/bin/sleep", "--", "infinity"]
        sanctum(nodes[0], "cluster", "role", "add", "db", *words)
        wait.until("all roles run", lambda: is_whole(place), 60)
        wait.until("the role's file system", lambda: all("/mnt/data" in node.cli.table("capacity") for node in nodes), 30)
        everywhere(context, nodes)

        place.cut(nodes[1], san, PRIVATE)
        everywhere(context, nodes, "path-lost warning")
        place.mend()
        everywhere(context, nodes)

        sanctum(nodes[0], "cluster", "maintenance", "on", "db")
        everywhere(context, nodes, "maintenance-mode warning")
        sanctum(nodes[0], "cluster", "maintenance", "off", "db")
        resources = role(nodes[0], "db")["resources"]
        program = next(one["name"] for one in resources if one["what"].startswith("program"))
        request(nodes[0].cli, "cluster/roles/db/fail", {"resource": program})
        everywhere(context, nodes, "role-failed critical")
        everywhere(context, nodes)
        sanctum(nodes[0], "cluster", "resource", "stop", "db", program)
        everywhere(context, nodes, "resource-stopped warning")
        sanctum(nodes[0], "cluster", "resource", "start", "db", program)
        everywhere(context, nodes)

        name = status(nodes[0])["leader"]
        follower, leader = sorted(nodes, key=lambda node: node.label == name)
        place.power_off(leader)
        assert everywhere(context, [follower, san], "node-down critical")[0]["subject"] == name
        place.power_on(leader)
        leader.serve()
        everywhere(context, [follower, leader])

        san.kill_service()
        both = ("storage-unreachable critical", "witness-lost warning")
        everywhere(context, nodes, *both)
        place.power_off(leader)
        everywhere(context, [follower], "quorum-lost critical", *both)


@case(seconds=1800)
def test_long_benchmark(context):
    """Reports the duration of an evaluation on a node with 1,000 LUNs and 1,000 roles."""
    with site(context, nodes=1) as place:
        place.start_nodes()
        form(place, "wide", witness=False)
        (node,) = place.nodes
        text = node.cli.settings()["text"]
        for number in range(1000):
            with (node.srv / f"{number}.img").open("wb") as image:
                image.truncate(MIB)
            text += f'\n[[iscsi.device]]\nname = "d{number}"\nkind = "image"\npath = "/srv/{number}.img"\nsize = {MIB}\n'
            if number % 100 == 0:
                text += f'[[iscsi.target]]\nname = "iqn.2026-01.test:t{number}"\n'
            text += f'[[iscsi.target.lun]]\nnumber = {number % 100}\ndevice = "d{number}"\n'
        node.cli.run("settings", "apply", "-", stdin=text, seconds=300)
        # A paused node accepts no roles. That is the worst case: every role has a failing check.
        sanctum(node, "cluster", "node", "pause", node.label)
        definition = {"resources": {"main": {"kind": {"type": "program", "program": "/bin/true"}}}}
        for number in range(1000):
            request(node.cli, "cluster/roles", {"name": f"r{number}", "role": definition})
        wait.until("all checks", lambda: sum(one["name"] == "role-failed" for one in checks(node.cli)) >= 1000, 120, step=1)
        assert len(json.loads(request(node.cli, "capacity"))["devices"]) == 1000
        durations = set()

        def sample():
            found = re.search(r"^sanctum_health_evaluation_seconds\S* (\S+)", request(node.cli, "metrics"), re.MULTILINE)
            durations.add(float(found[1]) * 1000)
            return len(durations) >= 10

        wait.until("ten evaluations", sample, 300, step=2)
        context.note(f"ms: least {min(durations):.0f}, median {statistics.median(durations):.0f}, most {max(durations):.0f}")


@case(seconds=400)
def test_long_an_attached_disk_loses_its_paths(context):
    with site(context, nodes=1, san=(STORAGE, PRIVATE)) as place:
        place.start_san()
        place.start_nodes()
        (node,), san = place.nodes, place.san
        second = f"{place.address(san, PRIVATE)}:3260"
        san.cli.add_portal("second", second)
        sanctum(node, "initiator", "connect", place.add_disk("data"), "--portal", place.portal, "--portal", second)
        everywhere(context, [node])
        place.cut(node, san, PRIVATE)
        assert everywhere(context, [node], "path-lost warning")[0]["subject"] == second
        place.cut(node, san, STORAGE)
        everywhere(context, [node], "attachment-down critical", "path-lost warning")
        place.mend()
        everywhere(context, [node])
