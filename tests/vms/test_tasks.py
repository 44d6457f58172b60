"""The tasks of a cluster: any node lists and cancels them, and a kill does not change their outcome."""

import os

import pytest

from cluster.clustered import ask, sanctum
from harness import wait
from vms.browser import console
from vms.protection import SMALL, write
from vms.site import disk_file, pool_disks, pooled, refused


@pytest.fixture
def place(context):
    with pooled(context) as place:
        yield place


def latest(node, kind, name):
    """The newest task of this kind on the object `name`, with its ID in the cluster."""
    tasks = [task for task in ask(node, "task", "list") if task["kind"] == kind and task["objects"][0]["name"] == name]
    return tasks and tasks[-1] | {"id": f"{tasks[-1]['host']}:{tasks[-1]['id']}"}


def start_creation(place, name):
    """Starts a task on the first node that waits for the SAN, which must be down."""
    one, two = place.nodes
    one.start([str(one.programs / "sanctum"), "cluster", "disk", "create", name, "--size=8M"])
    return wait.until("the other node lists the task", lambda: latest(two, "create", name), 30)["id"]


def test_any_node_lists_and_cancels_tasks_and_a_kill_keeps_their_outcome(place):
    one, two = place.nodes
    sanctum(one, "vm", "create", "mail", "--disk=8M", *SMALL)
    created = latest(two, "create", "mail")
    assert "created VM mail" in sanctum(two, "task", "wait", created["id"])
    assert "creating disks" in sanctum(two, "task", "show", created["id"])
    assert any(task["objects"][0]["type"] == "cluster" for task in ask(two, "task", "list"))

    place.san.kill_service()
    canceled = start_creation(place, "canceled")
    sanctum(two, "task", "cancel", canceled)
    assert "root via " in sanctum(one, "event", "list")
    killed = start_creation(place, "killed")
    one.kill_service()
    assert "are unknown" in refused(two, "task", "show", killed)
    place.san.serve()
    one.serve()
    assert "stopped before the task was complete" in refused(one, "task", "wait", killed)
    assert ask(one, "task", "show", canceled)["state"] == "cancelled"
    assert latest(one, "create", "mail") == created
    wait.until("the cluster cleans up", lambda: list(pool_disks(one)) == ["mail-disk0"], 60, 1)


def test_the_console_lists_and_cancels_a_task_of_another_node(place, context):
    with console(context, place) as desk:
        two, window = place.nodes[1], desk.window("anna")
        place.san.kill_service()
        two.start([str(two.programs / "sanctum"), "cluster", "disk", "create", "slow", "--size=8M"])
        wait.until("the task runs", lambda: latest(two, "create", "slow"), 30)
        window.open("/machines")
        window.press("Tasks (1)")
        window.act("create disk slow", "Cancel task", "tasks")
        window.sees("Canceled")
        assert not window.barriers()
        assert latest(two, "create", "slow")["state"] == "cancelled"


def test_a_vm_schedule_locks_its_snapshots(place):
    node = place.nodes[0]
    sanctum(node, "vm", "create", "mail", "--disk=8M", "--disk=8M", *SMALL)
    sanctum(node, "vm", "schedule", "create", "yearly", "mail", "--every=year", "--lock-days=1")
    sanctum(node, "vm", "schedule", "run", "yearly")
    sanctum(node, "vm", "schedule", "set", "yearly", "--lock-days=0")
    for _ in range(2):
        sanctum(node, "vm", "schedule", "run", "yearly")
    locked, unlocked, _ = (snapshot["name"] for snapshot in ask(node, "vm", "snapshots", "mail"))
    assert [one["name"] for one in ask(node, "vm", "schedule", "preview", "yearly", "--keep-last=1")] == [unlocked]
    assert "is locked" in refused(node, "vm", "delete-snapshot", "mail", locked)
    assert "is locked" in refused(node, "vm", "delete", "mail", "--delete-disks", "--yes")


@pytest.mark.timeout(600)
def test_long_a_full_pool_costs_the_oldest_snapshot_only_if_the_schedule_allows_it(context):
    with pooled(context, secure_boot=False, ext4_bytes=280 << 20) as place:
        node = place.nodes[0]
        sanctum(node, "vm", "create", "mail", "--disk=64M", *SMALL)
        write(disk_file(place, "mail-disk0", node=node), os.urandom(64 << 20))
        sanctum(node, "vm", "schedule", "create", "yearly", "mail", "--every=year")
        for _ in range(2):
            sanctum(node, "vm", "schedule", "run", "yearly")
        oldest, newest = (one["name"] for one in ask(node, "vm", "snapshots", "mail"))
        assert "space" in refused(node, "vm", "schedule", "run", "yearly")
        sanctum(node, "vm", "schedule", "set", "yearly", "--delete-when-full=true")
        sanctum(node, "vm", "schedule", "run", "yearly", seconds=200)
        kept, _ = (one["name"] for one in ask(node, "vm", "snapshots", "mail"))
        assert kept == newest
        assert f"deleted snapshot {oldest} of VM mail early" in sanctum(node, "event", "list")
