"""A new host serves a group that an earlier release left in Ceph.

`format-1.json.xz` has a join token and `rados export` of a pool with an encrypted LUN, a reservation and a snapshot.
`format-2.json.xz` has a recovery key instead, a rotated secret, a shared schedule and repository, and the image
`restored`, which was served and then retired by a restore.
`SANCTUM_RECORD=FILE` records such a file first. Never replace the file of a released format.
"""

import base64
import json
import lzma
import os
import tempfile
from pathlib import Path

from ceph import network
from ceph.cluster import POOL, Ceph
from ceph.group import Gateway, Group
from ceph.test_settings import add_repository
from harness import wait
from harness.model import MIB, Device, Lun, Target
from initiator import reservations as pr
from wire.support import LUN, read, write

DATA = b"kept" * 128


def _record(context, path):
    with Ceph(context.directory / "old", network.CEPH) as ceph:
        group = Group(ceph, context.directory / "old", context.cleanup)
        owner, other = group.gateways
        device = "disk"
        target = Target("iqn.2026-12.test:stored", (Lun(LUN, Device(device, MIB)),))
        owner.cli.run("device", "create", "rbd", device, "--pool", POOL, "--size", "1M", "--encrypt")
        owner.add_target(Target(target.name, ()))
        owner.cli.add_lun(target.name, device, LUN)
        group.wait_for(target)
        group.move(target, owner)
        winner, loser = (group.log_in(gateway, target) for gateway in group.gateways)
        write(winner, 0, DATA).good()
        pr.register(loser, 1).good()
        pr.register(winner, 2).good()
        pr.reserve(loser, 1, pr.WRITE_EXCLUSIVE).good()
        pr.preempt(winner, 2, 1, pr.WRITE_EXCLUSIVE).good()
        owner.cli.run("snapshot", "create", device, "kept")
        with tempfile.TemporaryDirectory(dir="/tmp") as directory:
            os.chmod(directory, 0o755)
            add_repository(owner, Path(directory) / "nas")
            owner.cli.run("schedule", "create", "yearly", device, "--repository", "nas", "--every", "year")
            owner.cli.run("schedule", "run", "yearly")
            owner.cli.run("device", "create", "rbd", "restored", "--pool", POOL, "--size", "1M")
            owner.cli.run("backup", "run", "restored")
            owner.cli.run("backup", "restore", "restored", "--in-place", "--yes")
        stored = {"token": owner.cli.run("gateway", "recovery-key")["token"], "target": target.name, "device": device}
        owner.kill()
        other.kill()
        stored["pool"] = base64.b64encode(ceph.run("rados", "-p", POOL, "export", "-")).decode()
    path.write_bytes(lzma.compress(json.dumps(stored).encode()))


def test_format_1_is_served(bridge, context):
    _serve(context, Path(__file__).with_name("format-1.json.xz"))


def test_long_format_2_is_served(bridge, context):
    path = Path(os.environ.get("SANCTUM_RECORD", Path(__file__).with_name("format-2.json.xz")))
    if "SANCTUM_RECORD" in os.environ:
        _record(context, path)
    group = _serve(context, path)
    run = group.gateways[0].cli.run
    assert run("schedule", "show", "yearly")["last_success"]

    def has_results():
        return any(device.get("last_success") for device in run("backup", "repository", "list")[0]["devices"])

    wait.until("the repository has its results", has_results, 60, 0.1)
    _check_image_marks(group)


def _check_image_marks(group):
    """The stored keys `retired` and `sanctum.served` keep an image closed."""
    ceph, [gateway] = group.ceph, group.gateways
    old, new = json.loads(ceph.rbd("info", "--format", "json", "restored"))["id"], gateway.cli.device("restored")
    settings = group.directory / "retired.toml"
    settings.write_text(gateway.cli.settings()["text"].replace(new["image"], "restored").replace(new["id"], old))
    gateway.cli.remove_device("restored", delete_file=False)
    gateway.cli.run("settings", "apply", str(settings))
    wait.until("the image is retired", lambda: "out of service" in str(gateway.status()), 60, 0.1)
    ceph.run("rados", "-p", POOL, "rm", f"sanctum.lun.{old}")
    wait.until("the state is missed", lambda: "sanctum.served" in str(gateway.status()), 60, 0.1)


def _serve(context, path):
    stored, dump = json.loads(lzma.decompress(path.read_bytes())), context.directory / "pool"
    dump.write_bytes(base64.b64decode(stored["pool"]))
    ceph = context.cleanup.enter_context(Ceph(context.directory / "ceph"))
    ceph.run("rados", "-p", POOL, "import", str(dump))
    group = Group(ceph, context.directory, context.cleanup, 0)
    gateway = Gateway(context.directory / "gw1", "gw1", None, "127.0.0.1")
    context.cleanup.callback(gateway.kill)
    gateway.start()
    gateway.cli.run("gateway", "join", stored["token"], "--name", "gw1", "--address", gateway.link, *ceph.flags)
    group.gateways.append(gateway)
    group.settle()
    session = group.log_in(gateway, Target(stored["target"], ()))
    assert read(session, 0, 1) == DATA
    assert pr.read_reservation(session) == pr.Holder(2, pr.WRITE_EXCLUSIVE, 0)
    write(session, 0, DATA).conflict()
    assert "kept" in json.dumps(gateway.cli.run("snapshot", "list", stored["device"]))
    return group
