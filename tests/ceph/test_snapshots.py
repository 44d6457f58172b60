"""Snapshots, clones, rollback, changed blocks, exports and backups of RBD devices."""

import contextlib
import itertools
import json
import random
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from backup.worker import FIXTURE, PASSWORD
from ceph.cluster import POOL
from ceph.group import SECONDS, Group
from harness import ports, wait
from harness.cli import CommandFailed
from harness.model import MIB, Target
from initiator import reservations, scsi
from snapshots.test_export import BLOCK, DIRTY, extents, tool
from unattended import health_client
from vms.pool_client import PoolClient, Refused, volume
from wire.clusters import key
from wire.support import pattern, read, write

SIZE = 16 * MIB
OBJECT = 4 * MIB


@pytest.fixture(scope="module")
def group(ceph, work_directory):
    with contextlib.ExitStack() as cleanup:
        yield Group(ceph, work_directory / ports.unique("group"), cleanup)


def refused(gateway, *words):
    with pytest.raises(CommandFailed) as failure:
        gateway.cli.run(*words)
    return failure.value.text


class Disk:
    """A device behind its own target. Commands and I/O go through the gateway that does not own it."""

    def __init__(self, group, *flags, name=None, owner=0):
        self.group, self.name = group, name or ports.unique("disk")
        self.owner, self.other = group.gateways[owner], group.gateways[1 - owner]
        self.run, self.target = self.other.cli.run, Target(ports.iqn("disk"), ())
        if not name:
            self.run("device", "create", "rbd", self.name, "--pool", POOL, "--size", str(SIZE), *flags)
        self.other.add_target(self.target)
        self.run("lun", "add", self.target.name, self.name, "--number", "1")
        self.run("gateway", "move", self.name, self.owner.name)
        wait.until("the owner has the target", lambda: self.target.name in str(self.owner.cli.targets()), SECONDS)
        group.settle()

    @contextlib.contextmanager
    def session(self, gateway=None):
        session = self.group.log_in(gateway or self.other, self.target)
        yield session
        session.logout()

    def write(self, offset, length):
        with self.session() as session:
            write(session, offset // 512, pattern(length)).good()

    def unmap(self, offset, length):
        ranges = scsi.unmap_list([(offset // 512, length // 512)])
        with self.session() as session:
            session.run(scsi.unmap(len(ranges)), out=ranges).good()

    def read(self, size=SIZE):
        with self.session() as session:
            return b"".join(read(session, offset // 512, MIB // 512) for offset in range(0, size, MIB))

    def snapshot(self, verb, *words):
        return self.run("snapshot", verb, self.name, *words)

    def refused(self, verb, *words):
        return refused(self.other, "snapshot", verb, self.name, *words)

    def in_ceph(self):
        return [one["name"] for one in json.loads(self.group.ceph.rbd("snap", "ls", "--format", "json", self.name))]

    def image_id(self):
        return json.loads(self.group.ceph.rbd("info", "--format", "json", self.name))["id"]

    def rados(self, *words):
        return self.group.ceph.run("rados", "-p", POOL, *words).decode()

    def identities(self):
        devices = [gateway.cli.device(self.name)["live"] for gateway in self.group.gateways]
        return {(live["serial"], live["naa"]) for live in devices}

    def restore(self, backup, *flags):
        """Restores in place, and waits until all gateways serve the new image."""
        backup("restore", self.name, "--in-place", "--yes", *flags)
        image = self.other.cli.device(self.name)["image"]
        wait.until("the image is shared", lambda: image in str(self.owner.cli.run("device", "list")), SECONDS, 0.2)
        wait.until("the LUN is shared", lambda: self.name in self.owner.owners(), SECONDS, 0.2)
        self.group.settle()

    def wait_for_error(self, text):
        def errors():
            return [lun.get("error") for lun in self.other.status()["luns"] if lun["device"] == self.name]

        wait.until(f"the error {text!r}", lambda: text in str(errors()), SECONDS, 0.2)


def wait_for_check(gateway, name, subject, severity):
    def found():
        failing = {(one["name"], one["subject"]): one["severity"] for one in health_client.checks(gateway.cli)}
        return failing.get((name, subject))

    wait.until(f"{name} is {severity}", lambda: found() == severity, 2 * SECONDS, 0.5)


@contextlib.contextmanager
def stopped(group):
    for gateway in group.gateways:
        gateway.stop()
    try:
        yield
    finally:
        for gateway in group.gateways:
            gateway.start()


def repository(gateway):
    """Adds a repository whose key is cheap to derive, and returns a function that runs backup commands."""
    name = ports.unique("nas")
    path = gateway.directory.parent / name
    shutil.copytree(FIXTURE / "keys", path / "keys")
    shutil.copy(FIXTURE / "config", path)
    for folder in ("data", "index", "snapshots", "locks"):
        (path / folder).mkdir()
    password = path.with_suffix(".txt")
    password.write_text(PASSWORD)
    gateway.cli.run("backup", "repository", "create", name, "--password-file", str(password), "--path", str(path))
    return lambda *words: gateway.cli.run("backup", *words, "--repository", name)


def test_a_full_pool_is_reported_and_expires_no_usable_snapshot(group):
    disk, ratios = Disk(group), {"nearfull": "0.85", "backfillfull": "0.9", "full": "0.95"}
    disk.write(0, MIB)
    disk.run("schedule", "create", disk.name, disk.name, "--every", "year", "--keep-last", "1")
    disk.run("schedule", "run", disk.name)
    disk.run("device", "create", "rbd", "spare", "--pool", POOL, "--size", "1M")
    [good] = disk.snapshot("list")
    disk.snapshot("clone", good["name"], "layered")
    # The previous release left snapshots without an object map.
    disk.snapshot("create", "old")
    prefix = f"rbd_object_map.{disk.image_id()}."
    disk.rados("rm", max(name for name in disk.rados("ls").split() if name.startswith(prefix)))
    try:
        for name in ratios:
            group.ceph.ceph("osd", f"set-{name}-ratio", "0.00001")
        wait_for_check(disk.other, "ceph-pool-space", POOL, "critical")
        wait_for_check(disk.other, "snapshot-lost", disk.name, "critical")
        assert "object map is missing" in disk.refused("rollback", "old")
        assert "is full" in refused(disk.other, "schedule", "run", disk.name)
        assert "is full" in disk.refused("rollback", good["name"])
        assert "is full" in disk.refused("clone", good["name"], "clone")
        disk.snapshot("delete", "old")
        for name in ("spare", "layered"):
            disk.run("device", "delete", name, "--delete-file", "--yes")
            assert name not in group.ceph.rbd("ls").split()
        assert disk.in_ceph() == [good["path"].split("@")[1]]
        assert disk.read() == group.ceph.export(good["path"])
    finally:
        for name, ratio in ratios.items():
            group.ceph.ceph("osd", f"set-{name}-ratio", ratio)
        # The write waits until the pool has room.
        disk.rados("create", disk.name)
    disk.run("schedule", "delete", disk.name)


def test_a_pool_is_charged_for_the_data_that_snapshots_keep(group, context):
    gateway = group.gateways[0]
    run = gateway.cli.run
    run("pool", "create", "main", "--ceph-pool", POOL, "--quota", str(SIZE + 2 * MIB))
    cluster = PoolClient(context.directory).grant(gateway)
    disk = cluster.create(volume(SIZE))
    cluster.own(disk, 5)
    [device] = (one["device"] for one in run("pool", "show", "main")["disks"])
    with cluster.log_in(disk) as session:
        reservations.register_and_ignore(session, key(5)).good()
        write(session, 0, pattern(2 * MIB)).good()
        for name, length in (("mon", MIB), ("tue", BLOCK)):
            run("snapshot", "create", device, name)
            write(session, 0, pattern(length)).good()
        write(session, OBJECT // 512, pattern(MIB)).good()

    def measured():
        [space] = (one for one in run("capacity")["devices"] if one["name"] == device)
        return space["used"], space.get("snapshot_bytes"), run("pool", "show", "main")["snapshots"]

    wait.until("the disk is measured", lambda: measured() == (2 * OBJECT, MIB + BLOCK, MIB + BLOCK), SECONDS, 0.5)
    with pytest.raises(Refused, match="exceed its quota"):
        cluster.create(volume(MIB))
    run("snapshot", "delete", device, "mon")
    assert run("pool", "show", "main")["snapshots"] == BLOCK
    cluster.create(volume(MIB))
    run("pool", "release", "main", "--yes")
    run("pool", "delete", "main", "--delete-disks", "--yes")


def test_a_damaged_image_is_not_served_and_is_restored_in_place(group):
    disks = stateless, deleted, shrunk = [Disk(group) for _ in range(3)]
    backup, state = repository(deleted.other), f"sanctum.lun.{stateless.image_id()}"
    deleted.write(0, MIB)
    model, identity = deleted.read(), deleted.identities()
    backup("run", deleted.name)
    with stopped(group):
        stateless.rados("rm", state)
        group.ceph.rbd("snap", "purge", deleted.name)
        group.ceph.rbd("rm", deleted.name)
        group.ceph.rbd("resize", "--allow-shrink", "--size", "4M", shrunk.name)
    for disk, error in zip(disks, ("is missing", "does not exist", "was shrunk"), strict=True):
        disk.wait_for_error(error)
    group.ceph.rbd("image-meta", "remove", stateless.name, "sanctum.served")
    group.ceph.rbd("resize", "--size", f"{SIZE}B", shrunk.name)
    deleted.restore(backup, "--salvage")
    assert (deleted.read(), deleted.identities()) == (model, identity)


def test_a_restore_in_place_retires_the_previous_image_on_all_gateways(group):
    disk = Disk(group, "--encrypt")
    backup = repository(disk.other)
    disk.run("schedule", "create", disk.name, disk.name, "--every", "year", "--keep-last", "1")
    disk.write(0, MIB)
    model, identity = disk.read(), disk.identities()
    backup("run", disk.name)
    disk.write(0, 512)
    previous = disk.read()
    with disk.session(disk.owner), pytest.raises(CommandFailed, match="logged in on another gateway"):
        disk.restore(backup)
    revision = str(disk.other.cli.settings()["generation"])
    disk.restore(backup)
    assert "delete the device and create it again" in refused(disk.other, "settings", "rollback", revision)
    assert (disk.read(), disk.identities()) == (model, identity)
    disk.run("schedule", "run", disk.name)
    assert "retired" in disk.rados("listomapkeys", f"sanctum.lun.{disk.image_id()}")
    disk.run("device", "create", "rbd", "previous", "--pool", POOL, "--image", disk.name)
    kept = Disk(group, name="previous")
    assert kept.read() == previous
    assert not kept.identities() & identity
    disk.run("schedule", "delete", disk.name)
    for each in (kept, disk):
        disk.other.cli.remove_lun(each.target.name, 1)
        disk.other.cli.remove_device(each.name, delete_file=False)
    disk.run("device", "create", "rbd", disk.name, "--pool", POOL)
    assert Disk(group, name=disk.name).read() == previous


def test_long_a_restore_in_place_that_is_refused_late_keeps_its_copy(group):
    disk = Disk(group, "--encrypt")
    backup = repository(disk.other)
    disk.write(0, MIB)
    model, identity = disk.read(), disk.identities()
    backup("run", disk.name)
    with stopped(group):
        group.ceph.rbd("lock", "add", disk.name, "foreign")
    disk.wait_for_error("lock")
    with pytest.raises(CommandFailed, match="kept as the new device"):
        disk.restore(backup)
    [name] = (name for name in disk.other.owners() if name.startswith(f"{disk.name}-"))
    disk.other.cli.remove_lun(disk.target.name, 1)
    disk.other.cli.remove_device(disk.name, delete_file=False)
    kept = Disk(group, name=name)
    assert kept.read() == model and not kept.identities() & identity


def test_long_changes_to_a_served_image_are_repaired_or_reported(group):
    disk = Disk(group)
    state, identity = f"sanctum.lun.{disk.image_id()}", disk.identities()
    [snapshot] = disk.snapshot("create", "mon")
    with disk.session() as session:
        reservations.register(session, 7).good()
        reservations.reserve(session, 7, reservations.WRITE_EXCLUSIVE).good()
    disk.rados("rm", state)
    wait.until("the state is restored", lambda: state in disk.rados("ls"), 2 * SECONDS, 1)
    group.ceph.rbd("snap", "rm", snapshot["path"])
    wait_for_check(disk.other, "snapshot-lost", disk.name, "critical")
    group.ceph.rbd("rename", disk.name, "elsewhere")
    wait_for_check(disk.other, "rbd-image", disk.name, "critical")
    group.ceph.rbd("rename", "elsewhere", disk.name)
    group.ceph.rbd("snap", "create", f"{disk.name}@sanctum.{'1' * 32}")
    wait_for_check(disk.owner, "rbd-image", disk.name, "warning")
    disk.owner.kill()
    disk.owner.start()
    group.settle()
    assert disk.identities() == identity
    with disk.session() as session:
        assert reservations.read_reservation(session) == reservations.Holder(7, reservations.WRITE_EXCLUSIVE, 0)


def test_long_the_ceph_client_checks_its_requests_twice_a_second(group):
    """The timer that asks for a new OSD map also pings the watch of each image. Its default is 5 s."""
    header, log = f"rbd_header.{Disk(group).image_id()}", group.ceph.directory / "osd.0.log"

    def pings():
        lines = log.read_text(errors="replace").splitlines()
        return sum("osd_op_reply" in line and header in line and "watch ping" in line for line in lines)

    group.ceph.ceph("config", "set", "osd", "debug_ms", "1")
    try:
        wait.until("ten pings", lambda: pings() >= 10, 30, 1)
    finally:
        group.ceph.ceph("config", "rm", "osd", "debug_ms")


def test_an_export_has_the_data_and_changes_and_protects_its_snapshot(group):
    disk = Disk(group, "--encrypt")
    disk.write(0, 2 * MIB)
    disk.snapshot("create", "mon")
    disk.write(BLOCK - 512, 1024)
    disk.unmap(MIB, MIB)
    model = disk.read()
    [created] = disk.snapshot("create", "tue")
    disk.write(OBJECT, 512)
    assert (created["method"], created["size"]) == ("rbd", SIZE)
    assert disk.owner.cli.run("snapshot", "list", disk.name) == disk.snapshot("list")
    assert group.ceph.export(created["path"])[:512] != model[:512]

    export = disk.snapshot("export", "tue")
    assert extents(export, DIRTY + "mon") == [(0, 2 * BLOCK), (MIB, MIB)]
    assert extents(export, "base:allocation", state=3) == [(OBJECT, SIZE - OBJECT)]
    assert "in use" in refused(disk.owner, "snapshot", "delete", disk.name, "tue")
    disk.run("gateway", "move", disk.name, disk.other.name)
    assert tool("nbdcopy", export["uri"], "-") == model
    disk.snapshot("unexport", "tue")
    disk.snapshot("delete", "--all")
    assert disk.in_ceph() == []


def test_an_encrypted_clone_outlives_its_snapshot(group):
    disk, name = Disk(group, "--encrypt"), ports.unique("clone")
    disk.write(OBJECT - 512, MIB)
    model = disk.read()
    disk.snapshot("create", "mon")
    disk.write(OBJECT, 512)
    disk.snapshot("clone", "mon", name)
    disk.snapshot("delete", "mon")
    clone, source = Disk(group, name=name), disk.read()
    assert clone.read() == model
    clone.write(OBJECT, MIB)
    assert disk.read() == source
    for each in (disk, clone):
        each.run("target", "delete", each.target.name, "--yes")
    assert "rbd flatten" in refused(disk.other, "device", "delete", disk.name, "--delete-file", "--yes")
    for each in (clone, disk):
        each.run("device", "delete", each.name, "--delete-file", "--yes")
    assert not {name, disk.name} & set(group.ceph.rbd("ls").split())


def test_a_rollback_keeps_the_size_and_the_previous_data(group):
    disk = Disk(group)
    disk.write(0, MIB)
    model = disk.read()
    disk.snapshot("create", "mon")
    disk.owner.cli.run("device", "grow", disk.name, str(2 * SIZE))
    wait.until("the image grows", lambda: len(group.ceph.export(disk.name)) == 2 * SIZE, SECONDS)
    disk.write(0, 512)
    disk.write(SIZE, MIB)
    previous = disk.read(2 * SIZE)
    for gateway in group.gateways:
        with disk.session(gateway):
            assert "is logged in" in disk.refused("rollback", "mon")
    disk.snapshot("rollback", "mon")
    assert disk.read(2 * SIZE) == model + bytes(SIZE)
    [_, safety] = disk.snapshot("list")
    assert group.ceph.export(safety["path"]) == previous
    disk.snapshot("create", "tue")
    assert disk.snapshot("changes", "tue", "--since", safety["name"])["everything"]


def test_a_group_with_two_owners_shows_one_moment(group):
    disks, stop = [Disk(group, owner=0), Disk(group, owner=1)], threading.Event()

    def count():
        with disks[0].session() as first, disks[1].session() as second:
            for number in itertools.takewhile(lambda _: not stop.is_set(), itertools.count(1)):
                for session in (first, second):
                    write(session, 0, number.to_bytes(512, "big")).good()

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(count)
        try:
            groups = [disks[0].snapshot("create", disks[1].name, f"s{number}") for number in range(4)]
        finally:
            stop.set()
        writer.result()
    counters = [[int.from_bytes(group.ceph.export(one["path"])[:512], "big") for one in each] for each in groups]
    assert all(first - second in (0, 1) for first, second in counters), counters
    assert counters[0] < counters[-1]


def test_backups_are_incremental_and_restore_into_ceph(group):
    disk = Disk(group, "--encrypt")
    backup = repository(disk.other)
    for offset in range(0, SIZE, MIB):
        disk.write(offset, MIB)
    backup("run", disk.name)
    disk.write(OBJECT, 512)
    disk.unmap(2 * OBJECT, OBJECT)
    model = disk.read()
    assert "incremental" in str(backup("run", disk.name)["summary"])
    assert (disk.snapshot("list"), len(disk.in_ceph())) == ([], 1)
    name = backup("restore", disk.name)["device"]
    assert Disk(group, name=name).read() == model != group.ceph.export(name)

    disk.run("target", "delete", disk.target.name, "--yes")
    disk.run("device", "delete", disk.name, "--delete-file", "--yes")
    backup("restore", disk.name, "--pool", POOL, "--no-encrypt", "--keep-identity")
    assert group.ceph.export(disk.name) == model


def test_schedules_locks_and_snapshots_of_other_clients(group):
    disk, local = Disk(group), ports.unique("local")
    group.ceph.rbd("snap", "create", f"{disk.name}@foreign")
    disk.run("schedule", "create", "daily", disk.name, "--every", "day", "--keep-last", "1")
    for _ in range(2):
        disk.run("schedule", "run", "daily")
    [kept] = disk.snapshot("list")
    assert disk.in_ceph() == ["foreign", kept["path"].split("@")[1]]
    assert "already has" in disk.refused("create", kept["name"])
    disk.snapshot("lock", kept["name"], "--until", "1d", "--yes")
    assert "locked until" in refused(disk.owner, "snapshot", "delete", disk.name, kept["name"])
    group.ceph.rbd("create", "--size", "1M", "taken")
    assert "already exists" in disk.refused("clone", kept["name"], "taken")
    disk.run("device", "create", "image", local, "--size", str(MIB))
    assert "stored in Ceph" in disk.refused("create", local, "mixed")
    group.ceph.rbd("snap", "rm", kept["path"])
    assert "another Ceph client deleted" in disk.refused("rollback", kept["name"])
    assert disk.snapshot("show", kept["name"])["state"] == "lost"


@pytest.mark.parametrize("features", [(), ("object-map",)], ids=["fast-diff", "no-object-map"])
def test_long_changes_of_a_clone_cover_every_difference(group, features):
    source, name, chance = Disk(group), ports.unique("clone"), random.Random(1)
    for offset in range(0, 3 * OBJECT, 2 * MIB):
        source.write(offset, MIB)
    source.snapshot("create", "base")
    source.snapshot("clone", "base", name)
    disk = Disk(group, name=name)
    for feature in features:
        group.ceph.rbd("feature", "disable", name, feature)
    models = {}
    for now in map(str, range(24)):
        disk.snapshot("create", now)
        new = disk.read()
        assert tool("nbdcopy", disk.snapshot("export", now)["uri"], "-") == new
        disk.snapshot("unexport", now)
        for since, old in models.items():
            changes, patched = disk.snapshot("changes", now, "--since", since), bytearray(old)
            for extent in changes["extents"]:
                part = slice(extent["offset"], extent["offset"] + extent["length"])
                patched[part] = new[part]
            assert (changes["everything"], patched == new) == (False, True), (since, now)
        models[now] = new
        if len(models) > 3:
            disk.snapshot("delete", deleted := chance.choice(list(models)))
            del models[deleted]
        for length in chance.choices((512, BLOCK, MIB, OBJECT), k=3):
            chance.choice((disk.write, disk.unmap))(chance.randrange(0, SIZE, length), length)


def large_disk(group):
    disk = Disk(group)
    # RBD visits every object, so the rollback of a large image takes seconds.
    disk.owner.cli.run("device", "grow", disk.name, "64G")
    wait.until("the image grows", lambda: "64 GiB" in group.ceph.rbd("info", disk.name), SECONDS)
    group.ceph.rbd("feature", "disable", disk.name, "object-map")
    return disk


def last_rollback(gateway):
    return [task for task in gateway.cli.run("task", "list") if task["kind"] == "roll-back"][-1]


@pytest.mark.parametrize(("asked", "killed"), [("other", "owner"), ("other", "other"), ("owner", "owner")])
def test_long_a_rollback_completes_when_a_gateway_is_killed(group, asked, killed):
    disk = large_disk(group)
    asked, killed = getattr(disk, asked), getattr(disk, killed)
    model, last = disk.read(), (64 << 30) - 512
    disk.snapshot("create", "mon")
    disk.write(0, MIB)
    disk.write(last, 512)
    with ThreadPoolExecutor() as pool:
        rollback = pool.submit(asked.cli.run, "snapshot", "rollback", disk.name, "mon")
        wait.until("the rollback starts", lambda: disk.snapshot("show", "mon")["in_use"], SECONDS)
        wait.until("the task reports progress", lambda: last_rollback(asked)["total"], SECONDS)
        killed.kill()
        try:
            if killed is not asked:
                assert disk.snapshot("show", "mon")["in_use"]
                rollback.result()
            else:
                assert rollback.exception()
                survivor = disk.other if killed is disk.owner else disk.owner
                wait.until("the rollback ends", lambda: not survivor.cli.run("snapshot", "show", disk.name, "mon")["in_use"], SECONDS)
                killed.start(SECONDS)
                group.settle()
            wait.until("the task ends", lambda: last_rollback(asked)["state"] != "running", SECONDS)
            assert last_rollback(asked)["state"] == "done", last_rollback(asked)
            assert disk.read() == model
            with disk.session() as session:
                assert read(session, last // 512, 1) == bytes(512)
        finally:
            if killed is not asked:
                killed.start(SECONDS)
    group.settle()


def test_long_an_interrupted_rollback_is_no_success_after_another_one(group):
    disk = large_disk(group)
    disk.snapshot("create", "mon")
    disk.write(0, MIB)
    disk.snapshot("create", "tue")
    with ThreadPoolExecutor() as pool:
        pool.submit(disk.snapshot, "rollback", "mon")
        wait.until("the rollback starts", lambda: disk.snapshot("show", "mon")["in_use"], SECONDS)
        wait.until("the task reports progress", lambda: last_rollback(disk.other)["total"], SECONDS)
        disk.other.kill()
    try:
        run = disk.owner.cli.run
        wait.until("the rollback ends", lambda: not run("snapshot", "show", disk.name, "mon")["in_use"], SECONDS)
        run("snapshot", "rollback", disk.name, "tue")
    finally:
        disk.other.start(SECONDS)
    group.settle()
    wait.until("the task ends", lambda: last_rollback(disk.other)["state"] != "running", SECONDS)
    assert "another rollback" in str(last_rollback(disk.other)["problem"])


def test_long_the_lease_of_a_dead_gateway_expires(group):
    disk = Disk(group)
    for gateway in group.gateways:
        disk.snapshot("create", gateway.name)
        gateway.cli.run("snapshot", "export", disk.name, gateway.name)
    disk.other.kill()
    disk.other.start(SECONDS)
    group.settle()
    assert "in use" in disk.refused("delete", disk.other.name)
    wait.until("the lease expires", lambda: not disk.snapshot("show", disk.other.name)["in_use"], 2 * SECONDS, 2)
    disk.snapshot("delete", disk.other.name)
    assert "in use" in disk.refused("delete", disk.owner.name)
