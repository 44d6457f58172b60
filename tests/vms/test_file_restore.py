"""Single files from backups and snapshots, with the real libguestfs."""

import hashlib
import subprocess
import tarfile
from pathlib import Path

import pytest

from cluster.clustered import ask, sanctum
from guest import appliance
from harness import wait
from vms import file_systems
from vms.browser import TASK_TIMEOUT, console
from vms.file_systems import ODD_NAME, VOLUMES
from vms.protection import SMALL, grant_repository
from vms.site import disk_file, pooled, refused

pytestmark = pytest.mark.timeout(1200)


@pytest.fixture
def place(context, monkeypatch):
    monkeypatch.setenv("LIBGUESTFS_PATH", str(appliance.directory()))
    # A test machine can have a /dev/kvm on which no guest boots.
    monkeypatch.setenv("LIBGUESTFS_BACKEND_SETTINGS", "force_tcg")
    with pooled(context, nodes=1, secure_boot=False) as place:
        grant_repository(place.san, context.directory / "repository")
        yield place


def back_up(context, place, filler):
    node = place.nodes[0]
    sanctum(node, "vm", "create", "mail", f"--disk={file_systems.size(filler) >> 20}M", *SMALL)
    file_systems.build(disk_file(place, "mail-disk0"), context.directory, filler)
    sanctum(node, "vm", "backup", "run", "mail", seconds=600)
    return node


def files(node, *words):
    return ask(node, "vm", "files", "mail", *words, seconds=400)


def one_file_of_each(node):
    """Returns the bytes that were read from the backup."""
    for volume in VOLUMES:
        saved = files(node, f"/{volume}/etc/hosts", f"--to=/srv/{volume}")
        assert (node.srv / volume).read_text() == volume
    return saved["read_bytes"]


def test_files_come_back_and_damage_is_reported(context, place):
    node = back_up(context, place, 3)
    assert {entry["name"]: entry["detail"] for entry in files(node)}["sda1"] == "ext4, label my data"
    one_file_of_each(node)
    assert sorted(int(entry["name"]) for entry in files(node, "/sda2/many")) == list(range(1, 601))
    files(node, "/sda2/filler", "--to=/srv")
    assert hashlib.sha256((node.srv / "filler").read_bytes()).hexdigest() in (context.directory / "sda2.sum").read_text()
    assert sanctum(node, "vm", "files", "mail", f"sda3\\ETC\\{ODD_NAME}", "--to=-") == "odd"
    files(node, "/sda1/link", "--to=/srv")
    with tarfile.open(node.srv / "link.tar") as archive:
        assert sorted(archive.getnames()) == [".", f"./{ODD_NAME}", "./hosts"]
    for words, reason in (
        (["/sda1/etc/hosts", "--to=/srv/sda2"], "never overwritten"),
        (["/sda1/missing"], "no such file"),
        (["/etc/hosts"], "/sda1"),
        (["/sda5"], "is damaged"),
        (["/sda6/many"], "is damaged"),
        (["/sda6/many", "--to=/srv"], "is damaged"),
    ):
        assert reason in refused(node, "vm", "files", "mail", *words)
    assert not (node.srv / "many.tar").exists()
    assert sanctum(node, "vm", "files", "mail", "/sda6/etc/hosts", "--to=-") == "sda6"

    with console(context, place) as desk:
        window = desk.window("anna")
        window.open("/vm-backups")
        window.act("mail", "Restore files", "backups")
        window.page.set_default_timeout(TASK_TIMEOUT)
        for name in ("sda1", "etc"):
            window.press(name)
        with window.page.expect_download() as download:
            window.press("Download hosts")
        assert Path(download.value.path()).read_text() == "sda1"
        assert not window.barriers()
        window.confirm("Done")
        wait.until("the reader ends", lambda: "qemu" not in place.san.run(["ps", "-eo", "comm"]).stdout, 60)


def test_long_a_tenth_of_a_large_backup_is_enough(context, place, record_property):
    node = back_up(context, place, 1024)
    assert ask(node, "vm", "backup", "list")[0]["stored_bytes"] >= 4 << 30
    read = one_file_of_each(node)
    # The kernel counts everything that the worker has read, including the index.
    counters = place.san.run(["sh", "-c", "cat /proc/$(pgrep -x sanctum-backup)/io"]).stdout.split()
    record_property("read", (read, counters[1]))
    assert max(read, int(counters[1])) < (4 << 30) // 10


def test_long_snapshots_luns_and_mishaps(context, place):
    node, san = back_up(context, place, 32), place.san
    sanctum(node, "vm", "snapshot", "mail", "one", "--yes")
    assert files(node, "/sda1/etc/hosts", "--snapshot=one")[0]["size"] == 4
    assert "file restore" in refused(node, "vm", "delete-snapshot", "mail", "one")
    san.run(["pkill", "-KILL", "qemu"])
    assert "file reader failed" in refused(node, "vm", "files", "mail", "/sda1/filler", "--snapshot=one", "--to=/srv")
    assert files(node, "/sda1/filler", "--snapshot=one", "--to=/srv")["size"] == 32 << 20
    files(node, "--snapshot=one", "--close")
    sanctum(node, "vm", "delete-snapshot", "mail", "one")

    image = context.directory / "lun.img"
    subprocess.run(["mkfs.ext4", "-q", "-b4096", "-d", node.srv, image, "128M"], check=True)
    sanctum(san, "device", "create", "image", "lun", f"--path={image}", "--existing", "--block-size=4096")
    sanctum(san, "backup", "run", "lun", "--repository=nas")
    assert ask(san, "device", "files", "lun", "/sda/filler", seconds=400)[0]["size"] == 32 << 20
    for pack in (context.directory / "repository/data").glob("*/*"):
        pack.write_bytes(bytes(pack.stat().st_size))
    assert "backup verify" in refused(san, "device", "files", "lun", "/sda/filler", "--to=/srv")
    assert not (san.srv / "filler").exists()
