"""Devices whose image, sidecar file or disk disappears, changes or returns."""

import os
import shutil
from pathlib import Path

import pytest

from harness import wait
from harness.model import MIB
from initiator import reservations as pr
from snapshots.site import Disk, Site, on
from unattended.health_client import checks
from wire.storage import Loop
from wire.support import write

ENCRYPTED = {"encrypt": None}
SIZE = 2 * MIB


def filled(site: Site, name: str = "disk", **device: object) -> tuple[Disk, bytes]:
    """A device with random data, which is also in its snapshot `monday`."""
    disk, data = site.disk(name, SIZE, **device), os.urandom(SIZE)
    disk.write(0, data)
    site.run("snapshot", "create", name, "monday")
    return disk, data


def delete(site: Site, disk: Disk) -> None:
    site.cli.delete_target(disk.target.name)
    site.run("device", "delete", disk.name)


def existing(name: str, image: Path) -> tuple[object, ...]:
    return ("device", "create", "image", name, "--existing", "--path", image)


def cloned(site: Site, device: str, snapshot: str) -> bytes:
    site.run("snapshot", "clone", device, snapshot, "clone")
    return site.serve("clone").read()


def test_an_encrypted_image_and_its_snapshots_return_without_the_sidecar_file(site):
    (disk, old), image = filled(site, more=ENCRYPTED), site.images / "disk.img"
    disk.write(0, new := os.urandom(SIZE))
    delete(site, disk)
    Path(f"{image}.sanctum").unlink()
    moved = image.rename(site.images / "moved.img")
    assert "--encrypt" in str(site.refused(*existing("back", moved)))
    moved.rename(image)
    site.run(*existing("back", image), "--encrypt")
    site.restart()
    assert site.serve("back").read() == new
    assert cloned(site, "back", "monday") == old


def test_the_contents_decide_whether_a_copy_is_encrypted(site):
    (disk, _), image = filled(site, more=ENCRYPTED), site.images / "disk.img"
    disk.write(0, data := b"text" * (SIZE // 4))
    site.run(*existing("copy", shutil.copy(image, site.images / "copy.img")))
    assert site.cli.device("copy")["encryption"] != site.cli.device("disk")["encryption"]
    delete(site, disk)
    Path(f"{image}.sanctum").unlink()
    assert site.serve("copy").read() == data
    image.write_bytes(data)
    site.run(*existing("plain", image))
    assert site.serve("plain").read() == data
    assert site.run("snapshot", "list") == []


def test_a_new_image_takes_over_the_snapshots_at_its_path(site):
    (disk, data), image = filled(site, more=ENCRYPTED), site.images / "disk.img"
    delete(site, disk)
    image.unlink()
    Path(f"{image}.sanctum").unlink()
    site.run("device", "create", "image", "back", "--path", image, "--size", SIZE, "--encrypt")
    site.run("snapshot", "rollback", "back", "monday")
    assert site.serve("back").read() == data


@on("ext4")
def test_an_image_that_is_deleted_while_open_fails_health_and_is_rolled_back(site):
    (disk, old), image = filled(site, more=ENCRYPTED), site.images / "disk.img"
    disk.write(0, new := os.urandom(SIZE))
    image.unlink()
    Path(f"{image}.sanctum").unlink()

    def failing() -> list[str]:
        return [check["severity"] for check in checks(site.cli) if "deleted or moved" in str(check)]

    wait.until("a critical check", lambda: failing() == ["critical"], 60, step=0.5)
    image.write_bytes(b"another file")
    assert "was replaced" in str(site.refused("snapshot", "rollback", "disk", "monday"))
    image.unlink()
    site.run("snapshot", "rollback", "disk", "monday")
    assert "deleted" not in str(site.cli.device("disk")["live"].get("notes"))
    disk.write(0, new[:512])
    site.restart()
    assert disk.read() == new[:512] + old[512:]
    assert cloned(site, "disk", site.run("snapshot", "list")[-1]["name"]) == new


def test_snapshots_work_after_a_restart_without_the_image(site):
    (disk, data), image = filled(site), site.images / "disk.img"
    site.cli.grow("disk", 2 * SIZE)
    naa = site.cli.device("disk")["live"]["naa"]
    os.truncate(image, 0)
    assert "truncated" in str(site.refused("device", "load", "disk"))
    site.restart(crash=True)
    assert "move it away" in str(site.refused("snapshot", "rollback", "disk", "monday"))
    image.unlink()
    assert "not open" in str(site.refused("snapshot", "delete", "disk", "monday"))
    assert cloned(site, "disk", "monday") == data
    assert "no previous data" in site.run("snapshot", "rollback", "disk", "monday")["step"]
    assert disk.read(0, 2 * SIZE) == data + bytes(SIZE)
    assert site.cli.device("disk")["live"]["naa"] == naa


def test_an_offline_device_keeps_its_identity(site):
    (place := site.images / "mounted").mkdir()
    site.disk("old", SIZE, path=place / "old.img")
    live = site.cli.device("old")["live"]
    site.server.stop()
    away = place.rename(site.images / "away")
    site.server.start()
    create = ("device", "create", "image", "new", "--size", SIZE)
    for words in (
        (*create, "--naa", live["naa"]),
        (*create, "--serial", live["serial"]),
        existing("new", away / "old.img"),
    ):
        assert "identity belongs to device old" in str(site.refused(*words))

    # Earlier releases gave the identity away. The device that got it keeps it.
    (site.server.data_dir / "devices/pin-old.json").unlink()
    site.run(*create, "--naa", live["naa"], "--serial", live["serial"])
    site.server.stop()
    away.rename(place)
    site.server.start()
    site.run("chap", "create", "unrelated", "--generate")
    assert "device new" in site.cli.device("old")["live"]["reason"]
    assert site.cli.device("new")["live"]["state"] == "ready"


@pytest.fixture
def link(site: Site) -> Path:
    """A removable name of a block device."""
    (path := site.directory / "sdb").symlink_to(Loop(site.context, SIZE).node)
    return path


def test_a_block_device_that_changed_while_the_service_was_stopped_counts_as_changed(site, link):
    filled(site, kind="block", path=link)
    site.server.stop()
    with link.open("r+b") as device:
        device.write(b"written by another program")
        device.flush()
        os.fsync(device)
    site.server.start()
    site.run("snapshot", "create", "disk", "tuesday")
    extents = site.run("snapshot", "changes", "disk", "tuesday", "--since", "monday")["extents"]
    assert [extent["offset"] for extent in extents] == [0]


def test_a_block_device_without_its_disk_or_sidecar_file(site, link):
    disk, data = filled(site, kind="block", path=link)
    away = link.rename(link.with_name("away"))
    site.restart()
    assert cloned(site, "disk", "monday") == data
    away.rename(link)
    wait.until("the disk", lambda: site.cli.device("disk")["live"]["state"] == "ready", 60, step=0.5)
    site.server.stop()
    next((site.server.data_dir / "devices").glob("loop-*.json")).unlink()
    site.server.start()
    assert disk.read() == data
    site.server.stop()
    next((site.server.data_dir / "devices").glob("loop-*.json")).unlink()
    shutil.rmtree(site.server.data_dir / "sidecars")
    site.server.start()
    assert "without the sidecar file" in site.cli.device("disk")["live"]["reason"]
    delete(site, disk)
    site.run("device", "create", "block", "back", "--path", link)
    link.unlink()
    site.restart()
    assert [snapshot["name"] for snapshot in site.run("snapshot", "list")] == ["monday"]
    site.run("device", "delete", "back")


@pytest.mark.parametrize("mishap", ["lost", "stale", "added again"])
def test_reservations_snapshots_and_locks_outlive_the_sidecar_file(site, mishap):
    (disk, data), sidecar = filled(site), site.images / "disk.img.sanctum"
    old = sidecar.read_bytes()
    site.run("snapshot", "create", "disk", "tuesday")
    site.run("snapshot", "lock", "disk", "monday", "--until", "2d", "--yes")
    with disk.session() as holder:
        pr.register_and_ignore(holder, 7, aptpl=True).good()
        pr.reserve(holder, 7, pr.WRITE_EXCLUSIVE).good()
    site.server.kill()
    sidecar.unlink()
    if mishap == "stale":
        sidecar.write_bytes(old)
    elif mishap == "added again":
        (site.server.data_dir / "devices/pin-disk.json").unlink()
    site.server.start()
    if mishap == "lost":
        assert "outdated reservations" in site.cli.device("disk")["live"]["reason"]
        site.run("device", "load", "disk")
    if mishap != "added again":
        wait.until("the event", lambda: any(event["code"] == "sidecar-restored" for event in site.cli.events()))
    assert [snapshot["name"] for snapshot in site.run("snapshot", "list")] == ["monday", "tuesday"]
    assert "locked" in str(site.refused("snapshot", "delete", "disk", "monday"))
    write(disk.session(), 0, bytes(512)).conflict()
    assert disk.read() == data


def test_a_stale_sidecar_file_hides_no_snapshot_from_a_host_without_its_copy(site):
    disk, sidecar = site.disk(size=SIZE), site.images / "disk.img.sanctum"
    old = sidecar.read_bytes()
    disk.write(0, data := os.urandom(SIZE))
    site.run("snapshot", "create", "disk", "monday")
    site.server.stop()
    sidecar.write_bytes(old)
    shutil.rmtree(site.server.data_dir / "sidecars", ignore_errors=True)
    site.server.start()
    assert cloned(site, "disk", "monday") == data


def test_a_copy_of_encrypted_random_data_is_not_served_as_plain_data(site):
    (disk, data), image = filled(site, more=ENCRYPTED), site.images / "disk.img"
    naa = site.cli.device("disk")["live"]["naa"]
    delete(site, disk)
    copy = shutil.copy(image, site.images / "copy.img")
    assert "copy of an encrypted device" in str(site.refused(*existing("copy", copy)))
    site.run(*existing("copy", copy), "--encrypt", "--naa", naa)
    assert site.serve("copy").read() == data
    (plain := site.images / "plain.img").write_bytes(data)
    site.run(*existing("plain", plain), "--force-raw")
    site.run("snapshot", "create", "plain", "monday")
    assert cloned(site, "plain", "monday") == data


@pytest.mark.parametrize("offset", [5 * MIB, 300 * MIB])
def test_an_encrypted_block_device_with_a_blank_start_is_not_served_as_plain_data(site, offset):
    (loop := Loop(site.context, MIB)).grow(512 * MIB)
    disk = site.disk(kind="block", path=loop.node, more=ENCRYPTED)
    disk.write(offset, data := os.urandom(512))
    delete(site, disk)
    next((site.server.data_dir / "devices").glob("loop-*.json")).unlink()
    add = ("device", "create", "block", "back", "--path", loop.node)
    assert "--encrypt" in str(site.refused(*add))
    site.run(*add, "--encrypt")
    assert site.serve("back").read(offset, 512) == data


def test_a_deleted_image_is_closed_only_on_request(site):
    site.cli.delete_target(site.disk(size=SIZE).target.name)
    (site.images / "disk.img").unlink()
    assert "check the path" not in site.refused("device", "load", "disk").text
    assert "only copy" in site.refused("device", "delete", "disk").text
    site.run("device", "delete", "disk", "--delete-file")


def test_the_refusal_to_close_a_replaced_image_names_its_remedy(site):
    site.cli.delete_target(site.disk(size=SIZE).target.name)
    Path(shutil.copy(site.images / "disk.img", site.images / "new.img")).replace(site.images / "disk.img")
    assert "restart the service" in site.refused("device", "delete", "disk").text
    site.restart()
    site.run("device", "delete", "disk")
