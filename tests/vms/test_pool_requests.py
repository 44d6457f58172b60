"""The SAN's side of pools, request by request."""

from __future__ import annotations

import contextlib
import copy
import http.client
import json
import os
import resource
import subprocess
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest

from ceph import cluster as ceph_cluster
from ceph.group import Group
from harness import wait
from harness.cli import CommandFailed
from harness.model import MIB
from harness.runner import Context
from initiator import reservations as pr
from initiator import scsi
from initiator.login import LoginFailed
from snapshots.site import Site
from snapshots.test_export import tool
from unattended import health_client
from vms.pool_client import PoolClient, Refused, volume
from wire.clusters import key
from wire.support import calm, read, write

DATA = os.urandom(4096)


def _pool(site: Site, *options: str, name: str = "main") -> PoolClient:
    site.run("pool", "create", name, "--path", site.images / name, *options)
    return PoolClient(site.directory, name).grant(site.server)


def _ceph_pool(context: Context) -> tuple[ceph_cluster.Ceph, list[PoolClient]]:
    """A pool on Ceph, and one cluster's client at each of two gateways."""
    if reason := ceph_cluster.unavailable():
        pytest.skip(reason)
    ceph = context.cleanup.enter_context(ceph_cluster.Ceph(context.directory / "ceph"))
    first, second = Group(ceph, context.directory, context.cleanup).running()
    with pytest.raises(CommandFailed, match="missing"):
        first.cli.run("pool", "create", "main", "--ceph-pool", "missing")
    first.cli.run("pool", "create", "main", "--ceph-pool", ceph_cluster.POOL, "--quota", "64M")
    cluster = PoolClient(context.directory).grant(first)
    wait.until("the pool is shared", lambda: [pool["cluster"] for pool in second.cli.run("pool", "list")] == ["mock"])
    return ceph, [cluster, copy.copy(cluster).grant(second)]


def _filled(cluster: PoolClient, size: int = 4 * MIB, group: str = "") -> dict:
    """A disk that has data and its owner's reservation."""
    disk = cluster.create(volume(size), group)
    cluster.own(disk, 5)
    with cluster.log_in(disk) as session:
        pr.register_and_ignore(session, key(5), aptpl=True).good()
        pr.reserve(session, key(5), pr.WRITE_EXCLUSIVE_REGISTRANTS).good()
        write(session, size // 512 - 8, DATA).good()
    return disk


def _is_whole(cluster: PoolClient, disk: dict, size: int = 4 * MIB) -> bool:
    with cluster.log_in(disk) as session:
        return read(session, size // 512 - 8, 8) == DATA


def _device(cluster: PoolClient, disk: dict) -> str:
    disks = cluster.san.cli.run("pool", "show", cluster.pool)["disks"]
    return next(one["device"] for one in disks if one["id"] == disk["id"])


def _checks(site: Site) -> set[str]:
    command = [site.cli.program, "--socket", site.cli.socket, "health", "--json"]
    output = subprocess.run(command, capture_output=True, text=True, check=False, timeout=30).stdout
    return {check["name"] for check in json.loads(output)["checks"]}


def _race(*calls: partial) -> int:
    """Runs requests at once, and returns how many fit the quota."""
    with ThreadPoolExecutor(len(calls)) as threads:
        errors = [future.exception() for future in [threads.submit(call) for call in calls]]
    assert all("exceed its quota" in str(error) for error in errors if error), errors
    return errors.count(None)


def _snapshot(cluster: PoolClient, disk: dict, name: str = "one") -> None:
    task = cluster.call("snapshot", route="vm-backup", volume=disk["id"], name=name)
    while task["state"] == "running":
        task = cluster.call("follow", route="vm-backup", task=[task["id"], task["what"]], cancel=False)
    assert task["state"] == "done", task["problem"]["what"]


def _race_snapshots(both: list[PoolClient]) -> None:
    """New snapshots use no space. The quota refuses them once the existing ones keep too much data."""
    disks = [_filled(cluster, 32 * MIB) for cluster in both]
    wait.until("the disks are shared", lambda: all(len(cluster.ids()) == 2 for cluster in both))
    assert _race(*(partial(_snapshot, *pair) for pair in zip(both, disks, strict=True))) == 2
    with both[0].log_in(disks[0]) as session:
        pr.register_and_ignore(session, key(5)).good()
        write(session, 32 * MIB // 512 - 8, DATA[::-1]).good()
    shows = [partial(one.san.cli.run, "pool", "show", "main") for one in both]
    wait.until("the snapshot is measured", lambda: all(show()["snapshots"] for show in shows), 60, 0.5)
    assert _race(*(partial(_snapshot, *pair, "two") for pair in zip(both, disks, strict=True))) == 0
    for cluster, disk in zip(both, disks, strict=True):
        cluster.call("delete", id=disk["id"], epoch=5)
    wait.until("the disks are gone", lambda: all(not one.san.cli.run("pool", "show", "main")["disks"] for one in both))


def _life_cycle(cluster: PoolClient, other: PoolClient, used_max: int = MIB - 1) -> None:
    """`other` is the same cluster, possibly at another gateway. `used_max` limits the space of a disk with one written block."""
    size, cli = 9 * MIB + 512, cluster.san.cli
    source = _filled(cluster, size, "a")
    new = volume(16 * MIB, {"volume": {"id": source["id"]}})
    clone = other.create(new, "a")
    assert cluster.create(new, "a")["disk"]["identity"] == clone["disk"]["identity"] != source["disk"]["identity"]
    assert (clone["lun"], clone["disk"]["target"]) == (1, source["disk"]["target"])

    def allocated():
        return [one["allocated"] for one in cluster.call("status")["volumes"]]

    wait.until("both disks are measured", lambda: [bool(used) for used in allocated()] == [True, True], 60, 0.5)
    assert max(allocated()) <= used_max
    with cluster.log_in(clone) as session:
        write(session, 0, DATA).conflict()
        cluster.own(clone)
        cli.run("snapshot", "create", _device(cluster, source), "one", "--yes")
        with pytest.raises(Refused, match="owner at epoch 5"):
            other.call("delete", id=source["id"], epoch=4)
        other.call("delete", id=source["id"], epoch=5)
        cluster.call("grow", id=clone["id"], size=32 * MIB)
        calm(session)
        write(session, 32 * MIB // 512 - 8, DATA).good()
        other.call("seal", id=clone["id"])
        cluster.call("seal", id=clone["id"])
        calm(session)
        assert write(session, 0, DATA).sense.key == scsi.DATA_PROTECT
    with contextlib.ExitStack() as sessions:
        for _ in range(70):
            assert read(sessions.enter_context(cluster.log_in(clone)), size // 512 - 8, 8) == DATA
    for _ in range(2):
        cluster.call("delete", id=clone["id"], epoch=5)
    with pytest.raises(Refused, match="has deleted it"):
        other.create(new, "a")
    assert not cluster.ids()
    assert cli.run("device", "list") == cli.run("target", "list") == []
    assert {account["user"] for account in cli.run("chap", "list")} == {"initiator", "target"}


def test_layered_clones(context: Context) -> None:
    """Clones keep their content when the source changes or is deleted. The last clone frees the source."""
    ceph, both = _ceph_pool(context)
    cluster, run = both[0], both[0].san.cli.run

    def clone(source: dict, client: PoolClient = cluster) -> dict:
        wait.until("the source is shared", lambda: _device(client, source))
        return client.create(volume(12 * MIB, {"volume": {"id": source["id"], "template": True}}))

    def image(disk: dict) -> str:
        return next(name for name in ceph.rbd("ls").split() if disk["id"] in name)

    def delete(disk: dict, client: PoolClient = cluster) -> None:
        client.call("delete", id=disk["id"], epoch=5)

    def trash() -> list[str]:
        return ceph.rbd("trash", "ls", "--all").split()[1::2]

    template, old = _filled(cluster, 8 * MIB), DATA.rjust(8 * MIB, b"\0") + bytes(4 * MIB)
    delete(clone(template))
    wait.until("Ceph frees the snapshot", lambda: not ceph.rbd("snap", "ls", "--all", image(template)).strip())
    with ThreadPoolExecutor() as threads:
        twins = list(threads.map(partial(clone, template), both))
    with cluster.log_in(template) as session:
        pr.register_and_ignore(session, key(5)).good()
        write(session, 0, DATA).good()
    child, new = clone(template), DATA + old[len(DATA) :]
    grandchild, parents = clone(child), {image(template), image(child)}
    assert not ceph.rbd("snap", "ls", image(template)).strip()
    delete(template)
    delete(child)
    assert set(trash()) == parents
    assert len(run("pool", "show", "main")["disks"]) == 3
    assert [ceph.export(image(disk)) for disk in (*twins, grandchild)] == [old, old, new]

    device = _device(cluster, grandchild)
    _snapshot(cluster, grandchild)
    cluster.own(grandchild)
    with cluster.log_in(grandchild) as session:
        ranges = scsi.unmap_list([(0, 4 * MIB // 512)])
        session.run(scsi.unmap(len(ranges)), out=ranges).good()
    assert ceph.export(image(grandchild)) == old
    assert tool("nbdcopy", run("snapshot", "export", device, "one")["uri"], "-") == new
    run("snapshot", "unexport", device, "one")
    assert not [check for one in both for check in health_client.checks(one.san.cli) if "rbd-image" in check["name"]]

    # Sanctum must not purge an image that an administrator has moved to the trash.
    kept = f"{image(grandchild)}-kept"
    ceph.rbd("create", "--size=1M", kept)
    ceph.rbd("trash", "mv", kept)
    delete(grandchild)
    with ThreadPoolExecutor() as threads:
        list(threads.map(delete, twins, both))
    wait.until("the source is freed", lambda: trash() == [kept])
    wait.until("the disks are gone", lambda: all(not one.san.cli.run("pool", "show", "main")["disks"] for one in both))
    assert not ceph.rbd("ls").split()


@pytest.mark.parametrize("kind", ["xfs", "ext4"])
def test_life_cycle(context: Context, kind: str) -> None:
    site = Site(context, kind)
    cluster = _pool(site)
    _life_cycle(cluster, cluster)
    assert os.listdir(site.images / "main") == [".sanctum-pool"]


def test_long_life_cycle_across_gateways(context: Context) -> None:
    ceph, both = _ceph_pool(context)
    cluster, first, second = both[0], both[0].san, both[1].san
    # An RBD image counts in whole objects, and each disk has one.
    _life_cycle(*both, used_max=4 * MIB)
    _race_snapshots(both)
    assert not ceph.rbd("ls").split()
    same = volume()
    _race(*(partial(one.create, same) for one in both))
    assert len(ceph.rbd("ls").split()) == 1
    disk = _filled(cluster)
    assert _race(*(partial(one.create, volume(40 * MIB)) for one in both)) == 1
    first.cli.run("pool", "release", "main", "--yes")
    _adopt(PoolClient(context.directory).grant(first), disk)
    first.cli.run("pool", "release", "main", "--yes")
    first.cli.run("pool", "delete", "main", "--delete-disks", "--yes")
    wait.until("the pool is gone everywhere", lambda: not second.cli.run("pool", "list"))
    assert not ceph.rbd("ls").split()


def test_long_every_gateway_serves_volumes_immediately_after_a_grant(context: Context) -> None:
    _, (first, second) = _ceph_pool(context)
    # A gateway also polls for changes, which could hide the fault in a single round.
    for _ in range(5):
        first.san.cli.run("pool", "release", "main", "--yes")
        wait.until("the release is shared", lambda: not second.san.cli.run("pool", "list")[0]["cluster"])
        with pytest.raises(Refused, match="not granted"):
            second.ids()
        first.grant(first.san)
        assert not second.ids()


def test_a_cluster_cannot_touch_the_disks_of_another(context: Context) -> None:
    site = Site(context)
    blue, red = _pool(site), _pool(site, name="red")
    disk, own = _filled(blue), _filled(red)
    theirs = disk["id"]
    clone = {"group": "a", "volumes": [volume(source={"volume": {"id": theirs}})]}
    requests = {
        "grow": {"id": theirs, "size": 8 * MIB},
        "seal": {"id": theirs},
        "adopt": {"id": theirs},
        "create": clone,
    }
    for verb, fields in requests.items():
        with pytest.raises(Refused, match="not-found"):
            red.call(verb, **fields)
    for verb, fields in {**requests, "status": {}, "delete": {"id": theirs, "epoch": 9}}.items():
        for cluster in (red.id, blue.id):
            with pytest.raises(Refused, match="forbidden"):
                red.call(verb, pool="main", cluster=cluster, **fields)
    assert red.create(volume(id=theirs))["disk"]["target"] != disk["disk"]["target"]
    red.call("delete", id=theirs, epoch=9)
    with pytest.raises(Refused, match="invalid disk ID"):
        red.call("delete", id=f"../main/{theirs}", epoch=9)
    for bad in (volume(id="../x"), volume(0), volume(513), volume(2**64 - 512), volume(label="a\nb")):
        with pytest.raises(Refused, match="invalid-request"):
            red.create(bad, "a")
    with pytest.raises(Refused, match="may not use repository"):
        red.create(volume(source={"backup": {"repository": "nas", "id": "0"}}))
    with pytest.raises(Refused, match="not signed"):
        red.own(disk, 9)
    for changes in ({}, {"initiator": blue.initiator}, {"initiator": blue.initiator, "credentials": None}):
        with pytest.raises(LoginFailed):
            red.log_in(own, target=disk["disk"]["target"], **changes)
    for purpose, reason in (("pool", "already granted"), ("disk", "forbidden")):
        with pytest.raises(Refused, match=reason):
            PoolClient(site.directory).grant(site.server, purpose)
    assert _is_whole(blue, disk)
    blue.signer = red.signer
    with pytest.raises(Refused, match="forbidden"):
        blue.call("status")


def test_the_quota_holds_under_concurrent_requests(context: Context) -> None:
    site = Site(context)
    cluster = _pool(site, "--quota", "40M")
    disk = _filled(cluster)
    assert _race(*(partial(cluster.create, volume(8 * MIB)) for _ in range(12))) == 4
    others = cluster.ids() - {disk["id"]}
    assert _race(*(partial(cluster.call, "grow", id=one, size=11 * MIB) for one in others)) == 1
    site.run("snapshot", "create", _device(cluster, disk), "one")
    assert cluster.call("status")["provisioned"] == 39 * MIB
    with cluster.log_in(disk) as session:
        pr.register_and_ignore(session, key(5), aptpl=True).good()
        write(session, 4 * MIB // 512 - 8, DATA).good()
    subprocess.run(["sync", "--file-system", site.images], check=True, timeout=60)
    wait.until(
        "the overwritten block counts", lambda: cluster.call("status")["provisioned"] == 39 * MIB + len(DATA), 60
    )
    assert _race(partial(cluster.create, volume(MIB))) == 0
    site.run("pool", "create", "large", "--path", site.images / "large", "--quota", "1T")
    wait.until("both warnings", lambda: {"pool-quota", "pool-overcommitted"} <= _checks(site), 30, 0.5)
    command = ["curl", "-s", "--unix-socket", site.cli.socket, "http://localhost/api/v1/metrics"]
    assert f'sanctum_pool_quota_bytes{{pool="main"}} {40 * MIB}' in subprocess.check_output(
        command, text=True, timeout=30
    )
    site.run("pool", "set", "main", "--quota", "none")
    cluster.create(volume(MIB))


def test_san_commands_do_not_break_pool_disks(context: Context) -> None:
    site = Site(context)
    cluster = _pool(site)
    gone = cluster.create(volume())
    site.run("schedule", "create", "daily", _device(cluster, gone), "--every", "day")
    revision, old = site.run("status")["generation"], site.directory / "old.toml"
    site.run("settings", "export", old)
    site.run("device", "create", "ram", "later", "--size", "1M")
    disk = _filled(cluster)
    cluster.call("delete", id=gone["id"], epoch=1)
    device, target = _device(cluster, disk), disk["disk"]["target"]
    assert device.startswith("main-web-disk0-")
    for command in (
        f"device delete {device} --delete-file --yes",
        f"device release {device}",
        f"device resize {device} 8M",
        f"lun remove {target} 0 --force",
        f"target delete {target} --force",
        f"access remove {target} 2",
        f"chap set {disk['disk']['chap_user']} --generate",
        f"settings apply {old}",
        "pool delete main --delete-disks --yes",
    ):
        assert "pool main" in site.refused(*command.split()).text, command
    site.run("settings", "rollback", revision)
    assert [one["name"] for one in site.run("device", "list")] == [device]
    site.run("snapshot", "create", device, "kept")
    site.run("snapshot", "lock", device, "kept", "--until", "1d", "--yes")
    with pytest.raises(Refused, match="locked"):
        cluster.call("delete", id=disk["id"], epoch=5)
    assert _is_whole(cluster, disk)
    for path, reason in (
        (site.images / "main/../main", "already has"),
        (site.server.data_dir, "data directory"),
        ("x", "absolute"),
    ):
        assert reason in site.refused("pool", "create", "second", "--path", path).text


def _adopt(heir: PoolClient, disk: dict) -> None:
    adopted = heir.call("adopt", id=disk["id"])
    heir.own(adopted, 1)
    assert heir.call("adopt", id=disk["id"]) == adopted
    assert _is_whole(heir, adopted)
    with heir.log_in(adopted) as session:
        write(session, 0, DATA).good()


def test_release_adoption_and_a_reinstalled_san(context: Context) -> None:
    site = Site(context)
    cluster = _pool(site)
    disk = _filled(cluster)
    site.run("pool", "release", "main", "--yes")
    with pytest.raises(LoginFailed):
        cluster.log_in(disk)
    with pytest.raises(Refused, match="not granted"):
        cluster.call("status")
    assert _is_whole(cluster.grant(site.server), disk)
    site.run("pool", "release", "main", "--yes")
    _adopt(PoolClient(site.directory).grant(site.server), disk)
    with pytest.raises(LoginFailed):
        cluster.log_in(disk)
    site.server.stop()
    new = Site(context)
    new.images = site.images
    heir = _pool(new)
    with pytest.raises(Refused, match="already has an image"):
        heir.create(volume(id=disk["id"]))
    _adopt(heir, disk)
    new.run("pool", "release", "main", "--yes")
    assert "has disks" in new.refused("pool", "delete", "main").text
    new.run("pool", "delete", "main", "--delete-disks", "--yes")
    assert os.listdir(site.images / "main") == [".sanctum-pool"]


def test_long_a_directory_that_is_not_mounted(context: Context) -> None:
    site = Site(context)
    cluster, directory = _pool(site), site.images / "main"
    disk = _filled(cluster)
    site.server.stop()
    away = directory.rename(site.images / "away")
    directory.mkdir()
    site.server.start()
    cluster.wait_for_san()
    for request in (
        cluster.ids,
        partial(cluster.create, volume()),
        partial(cluster.call, "delete", id=disk["id"], epoch=5),
    ):
        with pytest.raises(Refused, match="not mounted"):
            request()
    wait.until("the health check", lambda: "pool-unavailable" in _checks(site), 30, 0.5)
    away.rename(directory)
    device = _device(cluster, disk)
    wait.until("the device is loaded", lambda: site.cli.device(device)["live"]["state"] == "ready", 30, 0.5)
    assert _is_whole(cluster, disk)


def test_only_an_administrator_confirms_the_repair_of_a_sidecar_file(context: Context) -> None:
    site = Site(context)
    cluster = _pool(site)
    disk = _filled(cluster)
    device = _device(cluster, disk)
    image = site.cli.device(device)["live"]["path"]
    site.server.stop()
    Path(f"{image}.sanctum").unlink()
    site.server.start()
    # The pool's metrics appear after the monitor has tried to load its devices.
    wait.until("the pool is measured", lambda: 'pool="main"' in str(health_client.request(site.cli, "metrics")), 30, 0.2)
    assert "outdated reservations" in site.cli.device(device)["live"]["reason"]
    site.run("device", "load", device)
    assert _is_whole(cluster, disk)


def _kill_at(site: Site, step: int, request: partial) -> bool:
    """Kills and restarts the SAN after `step` visible changes of its files. Returns whether the request was cut off."""
    places = [site.images / "main", *(Path(place) for place, _, _ in os.walk(site.server.data_dir))]
    seen = [list(map(os.listdir, places))]
    with ThreadPoolExecutor(1) as threads:
        running = threads.submit(request)
        while len(seen) <= step and not running.done():
            if (now := list(map(os.listdir, places))) != seen[-1]:
                seen.append(now)
        site.restart(crash=True)
    assert isinstance(running.exception(), OSError | http.client.HTTPException | None)
    return running.exception() is not None


def test_long_kills_leave_a_disk_whole_or_absent(context: Context) -> None:
    site = Site(context, "ext4")
    cluster, cuts = _pool(site), 0
    source = _filled(cluster)
    for round_ in range(28):
        new = volume(source={"volume": {"id": source["id"]}})
        create, delete = partial(cluster.create, new), partial(cluster.call, "delete", id=new["id"], epoch=5)
        for request in (create, delete):
            cuts += _kill_at(site, 1 + round_ // 2, request)
            cluster.wait_for_san()
            devices = [one["live"] for one in site.run("device", "list")]
            assert all(live["state"] == "ready" and live["cluster"]["id"] == cluster.id for live in devices)
            assert {file.name[:32] for file in (site.images / "main").glob("*.img*")} == cluster.ids()
            if len(devices) == 2 or (request is create and round_ % 2):
                assert _is_whole(cluster, create())
        delete()
        assert cluster.ids() == {source["id"]}
    site.restart(crash=True)
    cluster.wait_for_san()
    with pytest.raises(Refused, match="has deleted it"):
        create()
    context.note(f"{cuts} requests were cut off")
    assert cuts >= 10


def test_long_a_lock_protects_an_image_that_the_settings_lack(context: Context) -> None:
    site, new = Site(context, "btrfs"), Site(context)
    cluster = _pool(site)
    disk = _filled(cluster)
    site.run("snapshot", "create", _device(cluster, disk), "kept")
    site.run("snapshot", "lock", _device(cluster, disk), "kept", "--until", "1d", "--yes")
    site.server.stop()
    new.images = site.images
    heir = _pool(new)
    with pytest.raises(Refused, match="locked"):
        heir.call("delete", id=disk["id"], epoch=5)
    _adopt(heir, disk)
    assert _is_whole(heir, heir.create(volume(source={"volume": {"id": disk["id"]}})))


def test_long_limits(context: Context) -> None:
    site = Site(context)
    cluster = _pool(site)
    disk = cluster.create(volume())
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    with contextlib.ExitStack() as cleanup:
        sessions = []
        for number in range(2048):
            sessions.append(cleanup.enter_context(cluster.log_in(disk)))
            # The target closes a session that is silent for 30 seconds.
            for session in sessions[number % 256 :: 256]:
                session.ping()
        with pytest.raises(LoginFailed):
            cluster.log_in(disk)
    deleted = [volume() for _ in range(257)]
    for one in deleted:
        cluster.call("delete", id=one["id"], epoch=1)
    cluster.create(deleted[0])
    with pytest.raises(Refused, match="has deleted it"):
        cluster.create(deleted[1])
    for number in range(63):
        site.run("pool", "create", f"p{number}", "--path", site.images / str(number))
    assert "the limit is 64" in site.refused("pool", "create", "more", "--path", site.images / "more").text
