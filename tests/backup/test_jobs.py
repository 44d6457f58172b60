"""Backups and restores through the service."""

import codecs
import os
import shlex
import subprocess
import time
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from backup import worker
from backup.jobs import Repository, output, running
from backup.servers import SECRET, USER, rest_server, s3_server
from backup.worker import PASSWORD
from harness import wait
from harness.model import MIB
from manual import pages
from snapshots.site import on


@on("xfs", "ext4")
def test_restic_and_dd_restore_an_incremental_backup_as_the_manual_says(site):
    disk, repository = site.disk("data", 41 * MIB + 512), Repository(site, new="xfs" in site.images.name)
    disk.write(0, os.urandom(MIB) * 24)
    first, old = repository.back_up("data"), disk.read()
    site.restart()
    disk.write(disk.size - 512, os.urandom(512))
    disk.unmap(4 * MIB, 5 * MIB)
    # Two pieces with changes, and at most one sample.
    assert repository.run("run", "data")["read_bytes"] <= 10 * MIB
    assert site.run("snapshot", "list") == []
    repository.restic("check", "--read-data")
    for command in pages.commands("backup", "Restore without Sanctum"):
        line = command.line.replace("/srv/backup/san1", shlex.quote(str(repository.path)))
        environment = {**os.environ, "RESTIC_CACHE_DIR": str(site.directory / "cache")}
        subprocess.run(["sh", "-ec", line], cwd=site.directory, env=environment, check=True, timeout=120)
    assert (site.directory / "restored/disk.img").read_bytes() == disk.read()
    assert repository.restored(first[:8]) == old


def test_a_new_host_restores_an_encrypted_device_sparse_and_encrypted(site, new_site):
    site.run("device", "create", "image", "data", "--size", "16M", "--encrypt", "--path", site.images / "data.img")
    disk, secret = site.serve("data"), b"confidential 123"
    disk.write(5 * MIB, secret * 4096)
    Repository(site).back_up("data")
    original = site.run("device", "show", "data")["live"]

    fresh = new_site("ext4")
    repository = Repository(fresh)
    assert not repository.created
    assert repository.run("restore", "data", "--keep-identity")["device"] == "data"
    assert "still has the identity" in repository.refused("restore", "data", "--keep-identity")
    assert "already exists" in repository.refused("restore", "data", "data")
    assert "must not contain" in repository.refused("restore", "data", "../escape")
    assert repository.run("restore", "data", "--no-encrypt")["device"] == "data-restored"
    fresh.restart()
    kept, plain = (fresh.run("device", "show", name)["live"] for name in ("data", "data-restored"))
    assert (kept["naa"], kept["serial"]) == (original["naa"], original["serial"])
    assert plain["naa"] != original["naa"]
    assert secret not in Path(kept["path"]).read_bytes()
    assert Path(kept["path"]).stat().st_blocks * 512 < MIB
    assert fresh.serve("data").read() == Path(plain["path"]).read_bytes() == disk.read()
    fresh.run("device", "delete", "data-restored")
    repository.run("restore", "data")
    assert fresh.run("device", "show", "data-restored")["live"]["path"] != plain["path"]


@on("xfs", "ext4", "btrfs")
def test_hosts_with_the_same_name_restore_their_own_device(site, new_site):
    first, second = Repository(site), Repository(new_site("ext4"))
    assert "has no backups" in first.refused("restore", "disk")
    data = (os.urandom(MIB), os.urandom(MIB))
    for repository, content in zip((first, second), data, strict=True):
        repository.site.disk(size=MIB).write(0, content)
        repository.back_up("disk")
    assert first.restored("disk") == data[0]
    assert "several devices named disk" in Repository(new_site("ext4")).refused("restore", "disk")


def test_the_image_of_a_replaced_device_is_added_with_a_new_identity(site):
    image = site.images / "data.img"
    site.run("device", "create", "image", "data", "--size", "1M", "--encrypt", "--path", image)
    repository = Repository(site)
    repository.back_up("data")
    site.run("device", "delete", "data")
    repository.run("restore", "data", "--keep-identity")
    add = ("device", "create", "image", "old", "--existing", "--path", image)
    assert "Keep its sidecar file" in site.refused(*add).text
    site.run(*add, "--serial", "OLD", "--naa", "6" + "a" * 31)
    assert site.serve("old").read() == site.serve("data").read()


def test_long_a_group_holds_the_data_of_its_cut(site):
    disks, repository = [site.disk("a"), site.disk("b")], Repository(site, "--device-rate", "8M")
    before = os.urandom(16 * MIB)
    for disk in disks:
        disk.write(0, before)
    with repository.paused("run", "a", "b") as client:
        for disk in disks:
            disk.write(MIB, os.urandom(11 * MIB))
            disk.unmap(12 * MIB, 4 * MIB)
    output(client, fails=False)
    assert len({backup["group"] for backup in repository.run("list")}) == 1
    assert repository.restored("a") == repository.restored("b") == before
    repository.back_up("a")
    assert repository.restored("a") == disks[0].read()


@on("xfs", "ext4")
def test_long_old_snapshots_rollback_growth_and_two_repositories(site):
    disk, one, two = site.disk(), Repository(site), Repository(site, name="other")
    disk.write(0, old := os.urandom(disk.size))
    site.run("snapshot", "create", "disk", "old")
    two.back_up("disk")
    for piece in range(3):
        disk.write(piece * 4 * MIB, os.urandom(512))
        one.back_up("disk")
    assert one.restored(one.back_up("disk", "--snapshot", "old")) == old
    assert one.restored("disk") == disk.read()
    for repository in (one, two):
        assert "incremental" in repository.run("run", "disk")["summary"][0]
        assert repository.restored("disk") == disk.read()
    site.run("snapshot", "rollback", "disk", "old")
    site.server.grow(disk.target.name, "disk", 21 * MIB)
    assert one.restored(one.back_up("disk")) == old + bytes(5 * MIB)
    assert "backup-tracking-mismatch" not in str(site.cli.events())


def test_schedules_and_prune_delete_only_what_they_preview(site):
    disk, repository = site.disk(size=MIB), Repository(site)
    site.disk("other", MIB, block_size=4096)
    other, manual = repository.back_up("other"), repository.back_up("disk")
    site.run("schedule", "create", "nightly", "disk", "--repository", "nas", "--every", "year", "--keep-last", 2)
    for _ in range(3):
        disk.write(0, os.urandom(4096))
        site.run("schedule", "run", "nightly")
    *unscheduled, older, newest = repository.ids()
    assert unscheduled == [other, manual]
    assert [one["name"] for one in site.run("schedule", "preview", "nightly", "--keep-last", 1)] == [older[:8]]
    assert [one["id"] for one in repository.run("prune", "--keep-last", 1, "--dry-run")] == [manual, older]
    assert repository.run("prune")["backups"] == []
    assert "no backup has the ID" in repository.refused("prune", manual, "00000000")
    assert len(repository.ids()) == 4
    repository.run("prune", "--keep-last", 1)
    assert repository.ids() == [other, newest]
    assert repository.restored("disk") == disk.read()
    assert site.run("device", "show", repository.run("restore", "other")["device"])["live"]["block_size"] == 4096
    assert "last backup of other" in repository.refused("prune", other)
    repository.run("prune", other, "--yes")
    assert {"device": "other"} in repository.status()["devices"]

    site.run("schedule", "create", "check", "--repository", "nas", "--verify", "--every", "year")
    site.run("schedule", "run", "check")
    assert "test restore of 1 backup succeeded" in str(site.cli.events())
    assert site.refused("backup", "repository", "delete", "nas").code == "in-use"
    for schedule in ("nightly", "check"):
        site.run("schedule", "delete", schedule)
    site.run("backup", "repository", "delete", "nas")
    for path in site.server.data_dir.parent.rglob("*"):
        assert not path.is_file() or PASSWORD.encode() not in path.read_bytes(), path
    assert len(list((repository.path / "snapshots").iterdir())) == 1


def test_version_1_of_the_last_results_is_read(site):
    site.run("device", "create", "image", "data", "--size", "1M", "--naa", "6" + "1" * 31)
    repository = Repository(site)
    stored = Path(__file__).with_name("backup-results-1.json").read_text()
    (site.server.data_dir / "backup-results.json").write_text(stored.replace("/srv/backup", str(repository.path)))
    site.restart()
    assert repository.status()["verification"]["error"] == "a pack is missing"
    assert repository.status()["devices"][0]["last_success"] == "2026-01-02T01:30:00Z"
    site.run("device", "delete", "data", "--delete-file")
    site.disk("data")
    assert repository.status()["devices"] == []


def test_invalid_repositories_change_nothing(site):
    file, path = site.directory / "password", site.directory / "new"
    (site.images / "san1").mkdir()
    for content, words, reason in [
        (b" \r\n", ["nas", "--path", path], "empty"),
        (b"one\ntwo\n", ["nas", "--path", path], "more than one line"),
        (b"caf\xe9", ["nas", "--path", path], "UTF-8"),
        ("no mark".encode("utf-16-le"), ["nas", "--path", path], "byte order mark"),
        (b"good", ["a/b", "--path", path], "invalid name for repository"),
        (b"good", ["nas", "--path", site.images], "neither empty nor a repository"),
        (b"good", ["nas", "--path", path, "--device-rate", "100"], "at least"),
        (b"good", ["nas", "--path", "sftp:localhost:/backup"], "local directory"),
        (b"good", ["nas", "--path", site.server.data_dir / "secrets/new"], "data directory"),
        (b"good", ["nas", "--rest", "http://user:hidden@127.0.0.1:1/"], "credentials"),
    ]:
        file.write_bytes(content)
        text = site.refused("backup", "repository", "create", *words, "--password-file", file).text
        assert reason in text
        assert "hidden" not in text
    assert site.run("backup", "repository", "list") == []
    assert not path.exists()


def test_long_a_password_file_means_the_same_to_restic(site):
    repository = Repository(site)
    for content in [
        PASSWORD.encode(),
        f"\n \t{PASSWORD}\u00a0 \r\n\r\n".encode("utf-8-sig"),
        codecs.BOM_UTF16_LE + f"{PASSWORD}\r\n".encode("utf-16-le"),
        codecs.BOM_UTF16_BE + f"{PASSWORD}\r".encode("utf-16-be"),
    ]:
        repository.password_file.write_bytes(content)
        repository.restic("cat", "config")
        options = ["--replace", "--path", repository.path, "--password-file", repository.password_file]
        assert not site.run("backup", "repository", "create", "nas", *options)["created"]


@pytest.mark.parametrize(("flag", "serve"), [("--rest", rest_server), ("--s3", s3_server)])
def test_long_a_server_that_goes_down_fails_only_the_job(site, flag, serve):
    disk, secret = site.disk(), site.directory / "secret"
    secret.write_text(SECRET + "\r\n")
    disk.write(MIB, os.urandom(MIB))
    with serve(site.directory / "served") as url:
        repository = Repository(site, flag, url, "--user", USER, "--secret-file", secret)
        assert repository.restored(repository.back_up("disk")) == disk.read()
    client = repository.start("run", "disk")
    wait.until("a retry", lambda: "retrying: Connection refused" in str(running(site)), 60)
    disk.write(0, data := os.urandom(disk.size))
    assert "unreachable" in repository.refused("list")
    with rest_server(site.directory / "other", "--pass", "another secret", port=urlsplit(url).port):
        assert "denies access" in output(client, fails=True)
    assert repository.status()["devices"][0]["last_failure"]
    assert disk.read() == data
    assert SECRET not in str([site.run("settings", "show"), site.cli.events(), repository.status()])


def test_long_a_block_device_is_restored_as_an_image(site):
    (site.images / "backing").write_bytes(os.urandom(16 * MIB))
    loop = subprocess.check_output(["losetup", "-f", "--show", site.images / "backing"], text=True, timeout=30).strip()
    site.context.cleanup.callback(subprocess.run, ["losetup", "--detach", loop], check=True, timeout=30)
    disk, repository = site.disk(kind="block", path=Path(loop)), Repository(site)
    repository.back_up("disk")
    disk.write(MIB, os.urandom(512))
    assert repository.run("run", "disk")["read_bytes"] <= 8 * MIB
    assert repository.restored("disk") == disk.read()


def test_a_backup_dated_in_the_future_displaces_no_other(site):
    repository = Repository(site)
    writer = worker.Repository(repository.path)
    for days in (-2, -1, 365):
        writer.time_ms = int(time.time() + days * 86400) * 1000
        writer.backup(worker.Lun(MIB))
    oldest, *kept = repository.ids()
    assert [one["id"] for one in repository.run("prune", "--keep-last", 1)["backups"]] == [oldest]
    assert repository.ids() == kept
    assert "dated in the future" in repository.refused("restore", "disk")


def test_the_password_outlives_settings_without_the_repository(site):
    before, after = site.directory / "before.toml", site.directory / "after.toml"
    before.write_text(site.cli.table("settings", "show"))
    repository = Repository(site)
    after.write_text(site.cli.table("settings", "show"))
    site.run("settings", "apply", before)
    assert site.run("backup", "repository", "list") == []
    site.run("settings", "apply", after)
    assert repository.ids() == []
