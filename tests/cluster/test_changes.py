"""Changes to a running cluster: addresses, sizes, mounts, and a node that is restored from a backup."""

import shutil

from cluster.clustered import add_disk, ask, form, is_whole, role, sanctum, status
from cluster.guests import owner
from cluster.site import NETS, ROLE, site
from harness import wait
from harness.model import MIB
from harness.runner import case

MOUNT = "/mnt/data"


def with_file_system(place, *words, file_system="ext4", size=64 * MIB):
    """A cluster with the role `data`, which mounts a disk. Returns its owner and the other node."""
    place.start_san()
    place.start_nodes()
    form(place)
    add_disk(place, "data", "--format", file_system, size=size)
    sanctum(place.nodes[0], "cluster", "role", "add", "data", "--disk=data", f"--mount={MOUNT}", *words)
    first = owner(place, "data")
    return first, next(node for node in place.nodes if node is not first)


def warnings(node):
    """The status up to its list of events."""
    return sanctum(node, "cluster", "status", check=False).partition("\nTIME ")[0]


def events(node):
    return str(ask(node, "cluster", "events"))


@case(seconds=240)
def test_nodes_learn_a_new_portal(context):
    with site(context) as place:
        first, other = with_file_system(place)
        old, new = place.san.cli.portals()[0]["name"], f"{place.address(place.san)}:3261"
        place.san.cli.add_portal("new", new)
        place.san.cli.remove_portal(old)
        wait.until("the new portal", lambda: ask(first, "cluster", "disk", "show", "data")["portals"] == [new], 30)

        def is_writable():
            writes = ["timeout", "2", "sh", "-c", f"mountpoint -q {MOUNT} && date >{MOUNT}/x && sync {MOUNT}/x"]
            return (
                role(first, "data")["state"] == "online"
                and owner(place, "data").run(writes, check=False).returncode == 0
            )

        wait.until("the role restarts", lambda: "a new login" in events(other), 90, step=1)
        wait.until("the role uses the new portal", is_writable, 90, step=1)


@case(seconds=240)
def test_a_leftover_mount_is_reported(context):
    with site(context) as place:
        first, other = with_file_system(place)
        first.run(["sh", "-c", f"mkdir /mnt/bound && mount --bind {MOUNT} /mnt/bound"])
        sanctum(first, "cluster", "role", "move", "data", "--to", other.label.upper())
        wait.until("a warning", lambda: "/mnt/bound" in warnings(other), 30)
        back = [str(first.programs / "sanctum"), "cluster", "role", "move", "data", "--to", first.label]
        assert first.run(back, check=False, seconds=90).returncode == 1
        first.run(["umount", "/mnt/bound"])
        wait.until("no warning", lambda: "/mnt/bound" not in warnings(other), 30)
        holder = other.start(["sh", "-c", f"cd {MOUNT} && echo ready && exec tail -f /dev/null"])
        wait.until("a process uses the mount", lambda: "ready" in holder.output())
        first.run(back, seconds=90)
        wait.until("an event about the process", lambda: "tail (" in events(first))
        assert "root" in str([event for event in ask(first, "cluster", "events") if "move" in str(event).lower()])


@case(seconds=240)
def test_a_file_system_grows_with_its_disk(context):
    with site(context) as place:
        first, _ = with_file_system(place, file_system="xfs", size=320 * MIB)
        place.san.cli.grow("data", 640 * MIB)
        size = ["df", "--block-size=1M", "--output=size", MOUNT]
        wait.until("more space", lambda: int(first.run(size).stdout.split()[1]) > 500, 120, step=1)
        wait.until("an event", lambda: f"{MOUNT} is now" in events(first))


@case(seconds=240)
def test_a_restored_node_says_why_it_is_out_and_can_forget(context):
    with site(context) as place:
        place.start_san()
        place.start_nodes()
        form(place)
        node, backup = place.nodes[0], context.directory / "backup"
        node.kill_service()
        shutil.copytree(node.data, backup, ignore=shutil.ignore_patterns("*.sock"))
        node.serve()
        sanctum(node, "cluster", "role", "add", "web", f"--ip={ROLE}/24")
        for lost in place.nodes:
            place.power_off(lost)
        shutil.rmtree(node.data)
        backup.rename(node.data)
        place.power_on(node)
        node.serve()
        command = [str(node.programs / "sanctum"), "cluster", "status"]
        wait.until("the reason", lambda: "restored from a backup" in str(node.run(command, check=False)), 60, step=0.5)
        sanctum(node, "cluster", "forget", "--yes", seconds=30)


@case(seconds=240)
def test_a_node_gets_new_addresses_and_a_new_host_name(context):
    with site(context) as place:
        first, other = with_file_system(place)
        for address, cause in ((place.address(other), other.label), ("10.88.1.255", "broadcast")):
            add = [str(first.programs / "sanctum"), "cluster", "role", "add", "web", f"--ip={address}/24"]
            assert cause in first.run(add, check=False).stderr
        sanctum(first, "cluster", "node", "drain", other.label)
        other.run(["hostname", "renamed"])
        addresses = [f"{net}.77" for net in NETS.values()]
        for network, address in zip(NETS, addresses, strict=True):
            card = place.segments[network].cables[other.label].left.name
            other.run(["sh", "-c", f"ip address flush dev {card} && ip address add {address}/24 dev {card}"])
        sanctum(other, "host", "listen", *addresses)
        wait.until("the new addresses", lambda: addresses[0] in str(status(first)["nodes"]), 60, step=0.5)
        sanctum(first, "cluster", "node", "resume", other.label)
        wait.until("all nodes take part", lambda: is_whole(place), 60, step=0.5)
        sanctum(first, "cluster", "role", "move", "data", "--to", other.label)


@case(seconds=300)
def test_long_commands_work_while_a_node_applies_a_heartbeat_timeout(context):
    with site(context) as place:
        first, _ = with_file_system(place)
        sanctum(first, "cluster", "set", "--heartbeat-timeout", "relaxed")

        def has_restarted():
            assert first.cli.run("cluster", "show")["sensitivity"] == "wide"
            return "restarted the cluster service" in first.service.output()

        wait.until("the node has restarted", has_restarted, 60, 0)
