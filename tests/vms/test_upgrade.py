"""A rolling upgrade of a cluster and its SAN from release 30bc503b, whose programs `SANCTUM_PREVIOUS` names."""

import os
from pathlib import Path

import pytest

from cluster.clustered import ask, sanctum, status
from cluster.test_saving import FILLED, has_memory
from harness import programs, wait
from vms import changing, images
from vms.protection import SMALL, grant_repository, hardware, read, write
from vms.site import disk_file, pool_disks, pooled, refused
from vms.test_slow_work import filling_guest


def upgrade(place, host):
    host.kill_service()
    host.install(programs.directory())
    host.serve()

    def is_whole(node):
        view = status(node)
        return view["quorum"] and all(one["state"] == "up" for one in view["nodes"])

    wait.until("the cluster is whole again", lambda: all(map(is_whole, place.nodes)), 90)


def use(place, node, name):
    """Sends each kind of request to the SAN, and to the node of the running VM `busy`."""
    sanctum(node, "vm", "create", name, "--disk=8M", *SMALL)
    image = disk_file(place, f"{name}-disk0", node=node)
    write(image, b"old")
    sanctum(node, "vm", "snapshot", name, "one", "--yes")
    sanctum(node, "vm", "backup", "run", name)
    write(image, b"new")
    sanctum(node, "vm", "rollback", name, "one", "--yes")
    assert read(image) == b"old"
    sanctum(node, "vm", "delete-snapshot", name, "one")
    sanctum(node, "vm", "disk", "resize", name, "0", "--size=16M")
    sanctum(node, "vm", "delete", name, "--delete-disks", "--yes")
    sanctum(node, "vm", "restore", name)
    assert read(disk_file(place, f"{name}-disk0", node=node)) == b"old"
    [backup] = ask(node, "vm", "backup", "list", name)
    sanctum(node, "vm", "backup", "delete", backup["id"], "--yes")
    sanctum(node, "vm", "delete", name, "--delete-disks", "--yes")
    for schedule in ("snapshots", "backups"):
        sanctum(node, "vm", "schedule", "run", schedule)
    assert len(ask(node, "vm", "snapshots", "busy")) == len(ask(node, "vm", "backup", "list", "busy")) == 1
    assert list(pool_disks(node)) == ["busy-disk0"]


@pytest.mark.timeout(900)
@pytest.mark.parametrize("first", ["san", "nodes"])
def test_long_every_mix_of_releases_works(context, first):
    if not (previous := os.environ.get("SANCTUM_PREVIOUS")):
        pytest.skip("SANCTUM_PREVIOUS is not set")
    with pooled(context, secure_boot=False, programs=Path(previous)) as place:
        one, two = place.nodes
        grant_repository(place.san, context.directory / "repository")
        sanctum(one, "vm", "create", "busy", "--disk=8M", "--memory=64M", "--cpus=1")
        for name, options in (("snapshots", []), ("backups", ["--repository=nas"])):
            sanctum(one, "vm", "schedule", "create", name, "busy", "--every=year", "--keep-last=1", *options)
        for stage, host in enumerate((place.san, one, two) if first == "san" else (one, two, place.san)):
            upgrade(place, host)
            wait.until("the VM runs", lambda: ask(two, "vm", "show", "busy")["state"] == "online", 120)
            for node in place.nodes:
                use(place, node, f"{node.label}-{stage}")
            if host is one:
                assert "earlier release" in refused(one, "task", "show", f"{two.label}:1")
                assert "upgrade all nodes" in refused(one, "vm", "schedule", "set", "snapshots", "--lock-days=1")


@pytest.mark.timeout(600)
def test_long_a_power_off_discards_saved_memory_on_both_releases(context):
    if not (previous := os.environ.get("SANCTUM_PREVIOUS")):
        pytest.skip("SANCTUM_PREVIOUS is not set")
    with pooled(context, secure_boot=False, programs=Path(previous)) as place:
        new, old = place.nodes
        upgrade(place, new)
        sanctum(new, "cluster", "node", "drain", new.label)
        sanctum(new, "cluster", "disk", "create", "memory", "--size=128M")
        sanctum(new, "vm", "create", "guest", "--disk=8M", "--memory=64M", "--cpus=1", "--state-disk=memory", "--offline")
        with disk_file(place, "guest-disk0").open("r+b", buffering=0) as disk:
            disk.write(filling_guest(FILLED))
            sanctum(new, "vm", "start", "guest")
            wait.until("the guest fills its memory", lambda: has_memory(old), 120, 0.5)
            disk.seek(0)
            disk.write(bytes(512))
        for force in (False, True):
            sanctum(new, "vm", "stop", "guest")
            if force:
                sanctum(new, "vm", "stop", "guest", "--force")
            sanctum(new, "vm", "start", "guest")
            assert has_memory(old) != force


@pytest.mark.timeout(900)
@pytest.mark.parametrize("preset", ["linux", "windows"])
def test_long_a_vm_has_the_same_hardware_on_both_releases(context, preset):
    if not (previous := os.environ.get("SANCTUM_PREVIOUS")):
        pytest.skip("SANCTUM_PREVIOUS is not set")
    with pooled(context, secure_boot=False, programs=Path(previous)) as place:
        new, old = place.nodes
        images.iso(new.srv / "disc.iso")
        changing.start_counter(place, f"--os={preset}", "--iso=/srv/disc.iso", f"--preferred-owner={old.label}")
        before = hardware(old, changing.VM)
        upgrade(place, new)
        for node in (new, old, new):
            sanctum(node, "vm", "migrate", changing.VM, node.label, seconds=180)
            assert (changing.keeps_writing(place), hardware(node, changing.VM)) == (1, before)
        for words in (["tag", changing.VM, "--add=a"], ["disk", "limit", changing.VM, "0", "--iops=99"], ["save", changing.VM]):
            refusal = refused(new, "vm", *words)
            # A leader of the previous release refuses the command before it can check the feature level.
            assert "cluster upgrade" in refusal or "cannot read a command from a different release" in refusal
        assert hardware(new, changing.VM) == hardware(old, changing.VM) == before
        assert not ask(new, "vm", "show", changing.VM).get("tags")
        assert changing.keeps_writing(place) == 1
