"""Pools with real clusters."""

from __future__ import annotations

import os
import struct
import tarfile
from collections.abc import Callable
from pathlib import Path

from ceph.cluster import POOL
from cluster.clustered import ask, sanctum, token
from cluster.gateways import gateway_site
from cluster.guests import boot_sector, owner
from cluster.machine import DATA, Machine
from cluster.site import Site, site
from compat import release
from harness import wait
from harness.model import MIB
from harness.runner import Context, case
from vms import images
from vms.site import disk_file, pool_disks, pooled, refused


def _form_alone(place: Site, node: Machine, name: str) -> None:
    """A cluster of one node, with its own pool of 16 MiB and a disk of 8 MiB."""
    sanctum(node, "cluster", "create", f"--name={name}", "--yes")
    sanctum(place.san, "pool", "create", name, f"--path={DATA}/images/{name}", "--quota=16M")
    sanctum(node, "cluster", "pool", "add", name, "--san", token(place.san, "pool"))
    sanctum(node, "cluster", "disk", "create", f"{name}-data", "--size=8M")


@case(seconds=240)
def test_two_clusters_share_a_san(context: Context) -> None:
    with site(context) as place:
        place.start_san()
        place.start_nodes()
        blue, red = place.nodes
        _form_alone(place, blue, "blue")
        _form_alone(place, red, "red")
        theirs = pool_disks(blue, "blue")["blue-data"]["id"]
        target = next(one["name"] for one in place.san.cli.targets() if "blue-data" in one.get("alias", ""))
        grant = ["cluster", "pool", "add", "blue", "--san", token(place.san, "pool")]
        assert "already granted to cluster blue" in refused(red, *grant)
        assert "belongs to pool blue" in refused(
            red, "cluster", "disk", "add", "x", "--target", target, "--san", token(place.san, "disk")
        )
        assert "no orphan" in refused(red, "cluster", "pool", "adopt", "red", theirs)
        assert "quota" in refused(red, "cluster", "disk", "create", "more", "--size=9M")
        assert "quota" in refused(red, "cluster", "disk", "resize", "red-data", "--size=17M")
        sanctum(red, "cluster", "disk", "resize", "red-data", "--size=15M")
        (image,) = (place.san.data / "images/red").glob("*.img")
        with image.open("r+b") as file:
            file.write(os.urandom(MIB))
        sanctum(red, "cluster", "disk", "snapshot", "create", "red-data", "one")
        assert "quota" in refused(red, "cluster", "disk", "snapshot", "create", "red-data", "two")
        assert list(pool_disks(red, "red")) == ["red-data"]

        sanctum(place.san, "pool", "release", "blue", "--yes")
        sanctum(red, *grant)
        assert "not granted" in refused(blue, "cluster", "disk", "resize", "blue-data", "--size=9M")
        assert pool_disks(red, "blue")["blue-data"]["state"] == "orphan"
        sanctum(red, "cluster", "pool", "adopt", "blue", "blue-data")
        assert pool_disks(red, "blue")["blue-data"]["state"] == "ready"


@case(seconds=240)
def test_stored_pools_open(context: Context) -> None:
    """A SAN and a node with a pool and a disk. `SANCTUM_RECORD=DIRECTORY` records them first."""
    fixtures = Path(os.environ.get("SANCTUM_RECORD", release.FIXTURES.with_name("pools-1")))
    if "SANCTUM_RECORD" in os.environ:
        with site(context, 1) as place:
            place.start_san()
            place.start_nodes()
            _form_alone(place, place.nodes[0], "main")
            sanctum(place.nodes[0], "cluster", "disk", "create", "gone", "--size=1M")
            sanctum(place.nodes[0], "cluster", "disk", "delete", "gone", "--yes")
            for host in place.machines:
                place.power_off(host)
                with tarfile.open(fixtures / f"{host.label}.tar.xz", "w:xz") as tar:
                    tar.add(host.data, ".")
        context.directory /= "restored"
    with site(context, 1) as place:
        for host in place.machines:
            with tarfile.open(fixtures / f"{host.label}.tar.xz") as tar:
                tar.extraction_filter = lambda member, _: member
                tar.extractall(host.data)
            host.serve()
        (node,) = place.nodes
        wait.until(
            "the pool answers", lambda: "16 MiB" in sanctum(node, "cluster", "pool", "list", check=False), 90, 0.2
        )
        sanctum(node, "cluster", "disk", "resize", "main-data", "--size=12M")
        pool = ask(place.san, "pool", "show", "main")
        assert (pool["cluster"], pool["quota"], pool["provisioned"]) == ("main", 16 * MIB, 12 * MIB)


def _import_counter(node: Machine) -> None:
    (node.srv / "counter.raw").write_bytes(boot_sector().ljust(4 * MIB, b"\0"))
    sanctum(node, "vm", "import", "vm", "/srv/counter.raw", "--memory=64M", "--cpus=1", "--bus=virtio", seconds=120)


def _keeps_running(content: Callable[[], bytes]) -> None:
    wanted = struct.unpack_from("<I", content(), 512)[0] + 20
    wait.until("the guest writes", lambda: struct.unpack_from("<I", content(), 512)[0] >= wanted, 90, 0.2)
    assert struct.unpack_from("<I", content(), 516) == (1,), "the guest was restarted"


@case(seconds=400)
def test_long_a_new_lun_does_not_disturb_a_running_disk(context: Context) -> None:
    with pooled(context) as place:
        node = place.nodes[0]
        _import_counter(node)
        sanctum(node, "vm", "start", "vm")
        image = disk_file(place, "vm-disk0")
        _keeps_running(image.read_bytes)
        sessions = [one["tsih"] for one in place.san.cli.sessions()]
        sanctum(node, "vm", "disk", "add", "vm", "--size=4M")
        assert len({one["target"] for one in place.san.cli.sessions()}) == 1
        _keeps_running(image.read_bytes)
        assert set(sessions) < {one["tsih"] for one in place.san.cli.sessions()}


@case(seconds=500)
def test_long_a_vm_on_a_ceph_pool(context: Context) -> None:
    """The cluster keeps using the pool after the loss of the gateway that granted it."""
    with gateway_site(context) as gateways:
        place, ceph, (first, _) = gateways.place, gateways.ceph, gateways.hosts
        node = place.nodes[0]
        sanctum(first, "pool", "create", "main", "--ceph-pool", POOL, "--quota=1G")
        sanctum(node, "cluster", "pool", "add", "main", "--san", token(first, "pool"))
        _import_counter(node)
        sanctum(node, "vm", "template", "vm")
        sanctum(node, "vm", "clone", "vm", "copy", "--start", seconds=120)
        sanctum(node, "vm", "delete", "vm", "--delete-disks", "--yes")
        wait.until("only the clone's image is left", lambda: len(ceph.rbd("ls").split()) == 1, 90, 0.5)
        image = ceph.rbd("ls").strip()
        assert "parent:" in ceph.rbd("info", image)
        _keeps_running(lambda: ceph.export(image))
        gateways.lose(first)
        _keeps_running(lambda: ceph.export(image))
        there = next(other for other in place.nodes if other is not owner(place, "copy"))
        sanctum(node, "vm", "migrate", "copy", there.label, seconds=120)
        sanctum(node, "vm", "snapshot", "copy", "one", "--yes")
        sanctum(node, "cluster", "disk", "resize", "copy-disk0", "--size=8M")
        sanctum(node, "cluster", "disk", "create", "data", "--size=4M")
        _keeps_running(lambda: ceph.export(image))
        assert len(ceph.export(image)) == 8 * MIB
        sanctum(node, "cluster", "disk", "delete", "data", "--yes")
        wait.until("the image is deleted", lambda: ceph.rbd("ls").split() == [image], 90, 0.5)


@case(seconds=400)
def test_long_a_san_is_restored_from_an_old_backup(context: Context) -> None:
    """After the backup, one disk grew, one was deleted, and a VM and an ISO image were added."""
    with pooled(context) as place:
        node, san = place.nodes[0], place.san
        for name in ("grown", "gone"):
            sanctum(node, "cluster", "disk", "create", name, "--size=4M")
        (san.srv / "passphrase").touch(0o600)
        (san.srv / "passphrase").write_text("a long test passphrase")
        backup = ["/srv/backup", "--passphrase-file=/srv/passphrase"]
        sanctum(san, "host", "backup", *backup)
        sanctum(node, "cluster", "disk", "resize", "grown", "--size=8M")
        sanctum(node, "cluster", "disk", "delete", "gone", "--yes")
        _import_counter(node)
        images.iso(node.srv / "disc.iso")
        sanctum(node, "vm", "iso", "upload", "/srv/disc.iso")
        (iso,) = (name for name in pool_disks(node) if "disc" in name)
        san.kill_service()
        sanctum(san, "host", "restore", *backup, f"--data-dir={DATA}", "--yes")
        san.serve()
        wait.until("the pool answers", lambda: "error" not in ask(node, "cluster", "pool", "show", "main"), 60, 0.5)
        wait.until("the disk has its size", lambda: pool_disks(node)["grown"]["size"] == 8 * MIB, 30, 0.5)
        states = {name: disk["state"] for name, disk in pool_disks(node).items()}
        assert states == {"grown": "ready", "gone": "orphan", "vm-disk0": "missing", iso: "missing"}
        for name in ("vm-disk0", iso):
            sanctum(node, "cluster", "pool", "adopt", "main", name)
        sanctum(node, "cluster", "pool", "delete-orphan", "main", "gone", "--yes")
        sanctum(node, "vm", "start", "vm")
        _keeps_running(disk_file(place, "vm-disk0").read_bytes)
        disks = ask(san, "pool", "show", "main")["disks"]
        sanctum(san, "snapshot", "create", disks[0]["device"], "kept", "--yes")
        sanctum(san, "snapshot", "lock", disks[0]["device"], "kept", "--until=1d", "--yes")
        assert "locked" in refused(node, "cluster", "disk", "delete", "grown", "--yes")
        assert iso in sanctum(node, "vm", "iso", "list")
        assert [disk["sealed"] for disk in disks] == [False, False, True]
