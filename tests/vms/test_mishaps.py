"""VM snapshots, rollbacks, schedules and restores when space, the clock or the configuration is wrong."""

import json
import os
import shutil
from pathlib import Path

import pytest

from cluster.clustered import add_disk, ask, form, role, sanctum, status, token
from cluster.judge import image_of
from cluster.site import site
from harness import wait
from harness.model import MIB
from snapshots.site import mount
from unattended.test_host_backup import with_passphrase
from vms.protection import SMALL, failing, grant_repository, read, write
from vms.site import BRIDGE, add_pool, disk_file, refused
from vms.test_import import request

pytestmark = pytest.mark.timeout(300)


def cluster_of_one(context, file_system=None, spare=0):
    """Returns the site and its node, which has the pool `main` and the stopped VM `mail`."""
    directory = file_system and mount(context, file_system, 320 * MIB) / "main"
    place = context.cleanup.enter_context(site(context, 1 + spare, bridge=BRIDGE))
    place.start_san()
    place.start_nodes()
    form(place, without=spare, witness=False)
    add_pool(place, "main", directory=directory)
    create_vm(place.nodes[0], "mail")
    return place, place.nodes[0]


def create_vm(node, name):
    wait.until("the node reports QEMU", lambda: "machines" in status(node)["nodes"][0], 60)
    sanctum(node, "vm", "create", name, "--disk=16M", *SMALL)


def snapshots(node):
    return [one["name"] for one in ask(node, "vm", "snapshots", "mail")]


def test_a_rollback_keeps_the_current_data_and_needs_room(context):
    place, node = cluster_of_one(context, "ext4")
    image = disk_file(place, "mail-disk0")
    write(image, b"old" * 5 * MIB)
    sanctum(node, "vm", "snapshot", "mail", "monday")
    os.truncate(image, 0)
    os.truncate(image, 16 * MIB)
    write(image, b"new")
    filler = image.parent.with_name("filler")
    rollback = ("vm", "rollback", "mail", "monday", "--yes")
    with filler.open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(image).free - 8 * MIB)
    for flags in ([], ["--no-safety-snapshot"]):
        assert "of free space" in refused(node, *rollback, *flags)
        assert (read(image), snapshots(node)) == (b"new", ["monday"])
    filler.unlink()

    sanctum(place.san, "pool", "set", "main", "--quota=16M")
    assert "--no-safety-snapshot" in refused(node, *rollback)
    assert read(image) == b"new"
    sanctum(place.san, "pool", "set", "main", "--quota=none")
    output = sanctum(node, *rollback)
    _, safety = snapshots(node)
    assert read(image) == b"old" and safety in output
    sanctum(node, "vm", "rollback", "mail", safety, "--yes", "--no-safety-snapshot")
    assert (read(image), snapshots(node)) == (b"new", ["monday", safety])


def test_the_quota_counts_shared_blocks_once_and_a_lower_retention_frees_it(context):
    place, node = cluster_of_one(context, "xfs")
    image = disk_file(place, "mail-disk0")
    write(image, os.urandom(8 * MIB))
    sanctum(place.san, "pool", "set", "main", "--quota=22M")
    sanctum(node, "vm", "schedule", "create", "often", "mail", "--every=year", "--keep-last=24")

    def await_usage(size):
        wait.until("the usage", lambda: ask(place.san, "pool", "show", "main")["snapshots"] == size, 60, 0.2)

    for size in (4 * MIB, 8 * MIB):
        for _ in range(2):
            sanctum(node, "vm", "schedule", "run", "often")
        write(image, os.urandom(4 * MIB))
        await_usage(size)
    assert "quota" in refused(node, "vm", "schedule", "run", "often")
    before = snapshots(node)
    assert len(before) == 4
    sanctum(node, "vm", "schedule", "set", "often", "--keep-last=2")
    sanctum(node, "vm", "schedule", "run", "often")
    assert snapshots(node)[:-1] == before[-1:]


def with_clock(host, monkeypatch):
    """Restarts a host's service, and returns a function that sets the offset of its clock."""

    def jump(offset):
        (host.srv / "next").write_text(f"{offset}\n")
        (host.srv / "next").replace(host.srv / "clock")

    jump("+0")
    host.kill_service()
    with monkeypatch.context() as patch:
        patch.setenv("LD_PRELOAD", str(next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))))
        patch.setenv("FAKETIME_TIMESTAMP_FILE", "/srv/clock")
        for name in ("FAKETIME_NO_CACHE", "FAKETIME_DONT_FAKE_MONOTONIC", "NO_FAKE_STAT"):
            patch.setenv(name, "1")
        host.serve()
    return jump


def test_nothing_expires_after_a_clock_jump_and_skipped_vms_are_named(context, monkeypatch):
    place, node = cluster_of_one(context)
    jump = with_clock(place.san, monkeypatch)
    grant_repository(place.san, Path("/srv/nas"))
    add_disk(place, "outside")
    sanctum(node, "vm", "create", "payroll", "--disk=outside", *SMALL)
    schedules = {"snapshots": [], "backups": ["--repository=nas"]}
    outputs = []
    for name, words in schedules.items():
        sanctum(node, "vm", "schedule", "create", name, "--all", "--every=year", "--keep-last=1", *words)
        outputs.append(sanctum(node, "vm", "schedule", "run", name))
    jump("+3d")
    for name in schedules:
        assert "clock" in refused(node, "vm", "schedule", "run", name)
    assert (len(snapshots(node)), len(ask(node, "vm", "backup", "list"))) == (2, 2)
    assert all("skipped VM payroll" in output for output in outputs)
    wait.until("health names the VM", lambda: "vm-unprotected" in failing(node), 90, 1)


def test_long_a_schedule_retries_only_the_vm_that_failed(context, monkeypatch):
    _, node = cluster_of_one(context)
    create_vm(node, "web")
    sanctum(node, "vm", "schedule", "create", "both", "mail", "web", "--every=year")
    sanctum(node, "vm", "delete", "web", "--delete-disks", "--yes")
    refused(node, "vm", "schedule", "run", "both")
    create_vm(node, "web")
    with_clock(node, monkeypatch)("+16m")
    wait.until("the retry", lambda: any(one["last_success"] for one in ask(node, "vm", "schedule", "list")), 90, 1)
    assert (len(snapshots(node)), len(ask(node, "vm", "snapshots", "web"))) == (1, 1)


def test_the_backups_of_another_cluster_need_a_grant(context):
    place, node = cluster_of_one(context, spare=1)
    other = place.nodes[1]
    grant_repository(place.san, Path("/srv/nas"))
    sanctum(node, "vm", "backup", "run", "mail")
    sanctum(other, "cluster", "create", "--name=other", "--yes")
    sanctum(place.san, "pool", "create", "other", "--path=/srv/other", "--repository=nas")
    sanctum(other, "cluster", "pool", "add", "other", "--san", token(place.san, "pool"))
    assert ask(other, "vm", "backup", "list") == []
    assert "--other-clusters" in refused(other, "vm", "restore", "mail")
    sanctum(place.san, "pool", "set", "other", "--other-clusters=true")
    assert ask(other, "vm", "backup", "list") == ask(node, "vm", "backup", "list")
    session = request(other, "POST", "/file-sessions", {"vm": "mail"})["id"]
    sanctum(place.san, "pool", "set", "other", "--other-clusters=false")
    listing = {"id": "1", "path": "/", "download": False, "part": 0}
    assert "was closed" in request(other, "POST", f"/file-sessions/{session}/read", listing)["what"]


def test_a_restored_cluster_does_not_start_a_vm_on_the_old_copy_of_its_disk(context):
    place, old = cluster_of_one(context, spare=1)
    new = place.nodes[1]
    add_pool(place, "fast")
    sanctum(old, "vm", "start", "mail")
    with_passphrase(old, "cluster", "backup", "/srv/backup")
    shutil.copy(old.srv / "backup", new.srv)
    sanctum(old, "vm", "disk", "move", "mail", "mail-disk0", "--pool=fast", "--keep-source")
    sanctum(old, "vm", "stop", "mail", "--force")
    wait.until("the sessions end", lambda: not ask(place.san, "session", "list"), 90, 0.5)
    place.power_off(old)
    output = with_passphrase(new, "cluster", "restore", "/srv/backup", "--yes")
    assert "mail stays stopped: disk mail-disk0 was moved" in output
    assert role(new, "mail")["state"] == "offline"


def test_a_lost_cluster_disk_is_not_restored_without_its_fencing(context):
    place, _ = cluster_of_one(context)
    grant_repository(place.san, Path("/srv/nas"))
    add_disk(place, "data")
    sanctum(place.san, "backup", "run", "data")
    image = image_of(place, "data")
    place.san.kill_service()
    for file in (image, Path(f"{image}.sanctum")):
        file.unlink()
    place.san.serve()
    assert "belongs to a cluster" in refused(place.san, "backup", "restore", "data", "--in-place", "--yes")


def test_a_vm_leaves_the_mtu_and_address_of_its_bridge_alone(context):
    _, node = cluster_of_one(context)

    def links(*words):
        found = json.loads(node.run(["ip", "-json", "link", "show", *words]).stdout)
        return {link["ifname"]: (link["mtu"], link["address"]) for link in found if link}

    (uplink,) = links("master", BRIDGE)
    node.run(["ip", "link", "set", uplink, "mtu", "9000", "address", "fc:ff:00:00:00:01"])
    before = links(BRIDGE)
    sanctum(node, "vm", "nic", "add", "mail", BRIDGE)
    sanctum(node, "vm", "start", "mail")
    assert links(BRIDGE) == before
    assert {mtu for mtu, _ in links("master", BRIDGE).values()} == {9000}
