"""Snapshots together with sessions, clusters, encryption, erasing, growth and removal of their device."""

from harness.model import MIB
from initiator import reservations as pr
from initiator import scsi
from initiator.erasing import BLOCK_ERASE, CRYPTOGRAPHIC_ERASE, sanitize
from snapshots.site import FILE_SYSTEMS, on
from wire.clusters import Cluster, key
from wire.storage import Loop
from wire.support import calm, pattern, raw_session, write


def test_a_clone_has_a_new_identity_and_no_reservations_or_gate(site):
    disk, data = site.disk(more={"serial": "original"}), pattern(MIB)
    disk.write(0, data)
    cluster, owner = Cluster(site.context, "disk"), disk.session()
    assert cluster.enrol() == "ok"
    cluster.give(1, owner)
    pr.register(owner, key(1), aptpl=True).good()
    site.run("snapshot", "create", "disk", "first")
    site.run("snapshot", "clone", "disk", "first", "copy")
    site.run("snapshot", "mount", "disk", "first", "view")
    for field in ("serial", "naa"):
        assert len({site.cli.device(name)["live"][field] for name in ("disk", "copy", "view")}) == 3
    assert [lun["device"] for target in site.cli.targets() for lun in target["lun"]] == ["disk"]
    copy, view = site.serve("copy"), site.serve("view")
    copy.write(0, bytes(MIB))
    site.run("snapshot", "delete", "disk", "first")
    assert view.read(0, MIB) == data
    assert pr.read_keys(copy.session())[1] == []
    write(view.session(), 0, bytes(512)).check(scsi.DATA_PROTECT)


def test_rollback_is_refused_with_a_session_or_a_running_role(site):
    disk = site.disk()
    site.run("snapshot", "create", "disk", "first")
    cluster = Cluster(site.context, "disk")
    with disk.session() as owner:
        assert owner.options.initiator in str(site.refused("snapshot", "rollback", "disk", "first"))
        assert cluster.enrol() == "ok"
        cluster.give(1, owner)
        pr.register(owner, key(1)).good()
    assert "role" in str(site.refused("snapshot", "rollback", "disk", "first"))
    assert len(site.run("snapshot", "list")) == 1
    # A role that stops removes its registration, but stays the last writer in the epoch gate.
    with raw_session(site.context, owner.options) as owner:
        calm(owner)
        pr.register(owner, 0, old=key(1)).good()
    site.run("snapshot", "rollback", "disk", "first")


@on(*FILE_SYSTEMS)
def test_long_rollback_after_growth_keeps_identity_and_newer_data(site):
    disk, old, new = site.disk(size=4 * MIB), pattern(MIB), pattern(8 * MIB)
    disk.write(MIB, old)
    naa = site.cli.device("disk")["live"]["naa"]
    site.run("snapshot", "create", "disk", "small")
    site.cli.grow("disk", 8 * MIB)
    disk.write(0, new)
    site.run("snapshot", "rollback", "disk", "small")
    assert disk.read(0, 8 * MIB) == bytes(MIB) + old + bytes(6 * MIB)
    site.run("snapshot", "rollback", "disk", site.run("snapshot", "list")[1]["name"])
    assert disk.read(0, 8 * MIB) == new
    assert site.cli.device("disk")["live"]["naa"] == naa


def test_sanitize_is_refused_and_a_clone_keeps_its_key(site):
    disk, data = site.disk(more={"encrypt": None}), pattern(MIB)
    disk.write(0, data)
    site.run("snapshot", "create", "disk", "first")
    site.run("snapshot", "clone", "disk", "first", "copy")
    assert data[:512] not in (site.images / "copy.img").read_bytes()
    with disk.session() as session:
        for action in (BLOCK_ERASE, CRYPTOGRAPHIC_ERASE):
            sanitize(session, action).check(scsi.ILLEGAL_REQUEST)
        site.run("snapshot", "delete", "disk", "first")
        sanitize(session, CRYPTOGRAPHIC_ERASE).good()
    site.server.remove_target(disk.target.name)
    assert not list(site.images.glob("disk*"))
    site.restart()
    assert site.serve("copy").read(0, MIB) == data


def test_long_snapshots_stay_with_the_image_and_a_lock_holds_while_it_is_closed(site):
    image = site.images / "disk.img"
    site.run("device", "create", "image", "disk", "--path", image, "--size", MIB)
    site.run("snapshot", "create", "disk", "first")
    site.run("device", "delete", "disk")
    site.run("device", "create", "image", "renamed", "--path", image, "--existing")
    site.run("snapshot", "lock", "renamed", "first", "--until", "1d", "--yes")
    site.server.stop()
    image.rename(site.images / "moved")
    site.server.start()
    assert "locked" in str(site.refused("device", "delete", "renamed"))
    (site.images / "moved").rename(image)
    site.cli.load("renamed")
    site.run("snapshot", "create", "renamed", "second")
    assert [snapshot["state"] for snapshot in site.run("snapshot", "list")] == ["complete"] * 2


def test_block_device(site):
    disk, data = site.disk(kind="block", path=Loop(site.context, 16 * MIB).node), pattern(MIB)
    disk.write(0, data)
    assert site.run("snapshot", "create", "disk", "first")[0]["method"] == "copy"
    disk.write(0, pattern(2 * MIB))
    site.run("snapshot", "clone", "disk", "first", "copy")
    site.run("snapshot", "rollback", "disk", "first")
    assert disk.read() == site.serve("copy").read() == data + bytes(15 * MIB)


def test_ram_disks_and_iso_images_are_refused(site):
    site.disk()
    site.run("device", "create", "ram", "ram", "--size", MIB)
    (site.images / "cd.iso").write_bytes(bytes(32768) + b"\x01CD001".ljust(32768, b"\0"))
    site.run("device", "create", "iso", "cd", "--path", site.images / "cd.iso")
    assert "RAM disk" in str(site.refused("snapshot", "create", "disk", "ram", "first"))
    assert "ISO image" in str(site.refused("snapshot", "create", "cd", "first"))
    assert site.run("snapshot", "list") == []


def test_a_group_has_at_most_64_devices(site):
    names = [f"d{number}" for number in range(65)]
    body = {"devices": names, "name": "first"}
    assert Cluster(site.context, "d0").ask("POST", "/snapshots", body) == "invalid-request"
