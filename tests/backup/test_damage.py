"""Missing and damaged repository files are reported, stop expiry, and can be repaired."""

import json
import os
import pty
import select
import shutil
import subprocess
from datetime import datetime
from pathlib import Path

import pytest

from backup import worker
from backup.jobs import Repository, expect_check, output
from backup.worker import fake_clock, fill_up, flip_bit
from harness import wait
from harness.model import MIB
from snapshots.clock import Clock
from snapshots.site import mount
from unattended.health_client import request


def nightly(site, keep):
    site.run("schedule", "create", "nightly", "disk", "--repository", "nas", "--every", "year", "--keep-last", keep)


def filled(site, size=MIB):
    disk = site.disk(size=size)
    disk.write(0, os.urandom(size))
    return disk, Repository(site)


def test_a_new_host_that_backs_up_into_an_unfinished_copy_frees_nothing(site, new_site):
    disk, repository = filled(site)
    first = repository.back_up("disk")
    away = (repository.path / "snapshots" / first).rename(site.directory / "away")
    _, copy = filled(new := new_site("ext4"))
    copy.back_up("disk")
    new.restart(crash=True)
    assert "data but no backups" in copy.refused("prune", "--free-now")
    expect_check(new, "backup-missing")
    away.rename(repository.path / "snapshots" / first)
    copy.run("prune", "--free-now")
    assert repository.restored(first) == disk.read()


def test_missing_backups_stop_prune_and_fail_verification_until_confirmed(site, new_site):
    disk, repository = filled(site)
    lost = repository.back_up("disk")
    site.restart(crash=True)
    away = (repository.path / "snapshots").rename(site.directory / "away")
    for words in (["prune"], ["prune", "--dry-run"], ["prune", "--free-now"], ["verify"], ["repair"]):
        assert f"missing: {lost[:8]}" in repository.refused(*words)
    assert f"missing: {lost[:8]}" in output(repository.start("restore", "disk"), fails=True)
    assert f"missing: {lost[:8]}" in output(repository.start("list"), fails=False)
    assert "data but no backups" in Repository(new_site("ext4")).refused("prune", "--free-now")
    expect_check(site, "backup-missing")
    away.rename(repository.path / "snapshots")
    (repository.path / "data").rename(away)
    assert "fully mounted or copied" in repository.refused("repair")
    away.rename(repository.path / "data")
    assert repository.restored("disk") == disk.read()
    repository.run("verify")

    (repository.path / "snapshots" / lost).unlink()
    nightly(site, 1)
    for _ in range(2):
        assert "old backups are kept" in site.refused("schedule", "run", "nightly").text
    repository.run("repair", "--accept-loss", "--quick")
    assert len(repository.ids()) == 2
    site.run("schedule", "run", "nightly")
    assert len(repository.ids()) == 1


def test_verification_fails_when_every_backup_is_gone_from_a_moved_repository(site):
    _, repository = filled(site)
    lost = repository.back_up("disk")
    copy = shutil.copytree(repository.path, site.directory / "copy", ignore=shutil.ignore_patterns(lost))
    assert lost[:8] in Repository(site, "--replace", path=copy).refused("verify", "--test-restore")


def test_connecting_again_under_another_name_hides_no_fault(site):
    disk, repository = filled(site)
    first = repository.back_up("disk")
    flip_bit(repository.packs()[-1])
    repository.refused("verify")
    site.run("backup", "repository", "delete", "nas")
    site.restart(crash=True)
    (repository.path / "snapshots" / first).unlink()
    again = Repository(site, name="again", path=repository.path)
    assert f"missing: {first[:8]}" in again.refused("prune", "--free-now")
    assert again.restored(again.back_up("disk")) == disk.read()
    assert "without --quick" in again.refused("repair", "--quick", "--accept-loss")
    again.run("repair")


def test_data_without_backups_is_freed_after_a_confirmation(site):
    repository = Repository(site)
    worker.Repository(repository.path).backup(worker.Lun(MIB))
    for folder in ("snapshots", "index"):
        shutil.rmtree(repository.path / folder)
    assert "--accept-loss" in repository.refused("prune", "--free-now")
    repository.run("repair", "--accept-loss")
    repository.run("prune", "--free-now")
    assert repository.packs() == []


def test_deleting_a_repository_that_a_pool_grants_fails_health(site):
    Repository(site)
    site.run("pool", "create", "main", "--path", site.images, "--repository", "nas")
    site.run("backup", "repository", "delete", "nas")
    expect_check(site, "backup-unavailable")


def test_a_deletion_by_another_host_is_no_loss(site, new_site):
    _, repository = filled(site)
    other = Repository(new_site("ext4"))
    *old, newest = (repository.back_up("disk") for _ in range(3))
    for backup in old:
        other.run("prune", backup)
    repository.run("verify")
    assert repository.ids() == [newest]


def test_another_repository_at_the_location_is_noticed(site):
    _, repository = filled(site)
    other = Repository(site, name="other", new=True)
    assert "repository-created" in [event["code"] for event in site.cli.events()]
    shutil.rmtree(repository.path)
    other.path.rename(repository.path)
    assert "another repository" in repository.run("run", "disk")["summary"][-1]
    assert "another repository" in repository.refused("prune")
    repository.run("repair", "--accept-loss")
    repository.run("prune")


def test_backup_disks_that_take_turns_keep_their_own_damage(site):
    _, repository = filled(site)
    repository.back_up("disk")
    flip_bit(repository.packs()[-1])
    repository.refused("verify")
    other = Repository(site, name="other", new=True)
    site.run("backup", "repository", "delete", "other")
    damaged = repository.path.rename(site.directory / "damaged")
    other.path.rename(repository.path)
    repository.run("repair", "--accept-loss")
    assert "damage" not in repository.status()
    repository.path.rename(other.path)
    damaged.rename(repository.path)
    assert "without --quick" in repository.refused("repair", "--accept-loss", "--quick")
    assert "damage" in repository.status()
    expect_check(site, "backup-verification")


def test_damage_that_a_restore_finds_stops_expiry_and_is_replaced(site):
    disk, repository = site.disk(size=2 * MIB), Repository(site)
    nightly(site, 2)
    for offset in (0, MIB):
        disk.write(offset, os.urandom(MIB))
        site.run("schedule", "run", "nightly")
    # The restore stops at the first of the two packs.
    for pack in repository.packs()[-2:]:
        flip_bit(pack)
    assert "damaged" in repository.refused("restore", "disk")
    site.restart(crash=True)
    assert "old backups are kept" in site.refused("schedule", "run", "nightly").text
    expect_check(site, "backup-damage")
    assert repository.restored("disk") == disk.read()
    assert "damaged" in repository.refused("prune", "--keep-last", 1)
    repository.run("repair")
    assert len(repository.ids()) == 3
    site.run("schedule", "run", "nightly")
    assert len(repository.ids()) == 2


@pytest.mark.parametrize("finder", ["prune", "full backup"])
def test_unnoticed_damage_is_found_before_it_is_relied_on(site, finder):
    disk, repository = site.disk(size=MIB), Repository(site)
    good = repository.back_up("disk")
    disk.write(0, os.urandom(MIB))
    repository.back_up("disk")
    flip_bit(repository.packs()[-1])
    if finder == "prune":
        assert "damaged" in repository.refused("prune", "--keep-last", 1)
        assert good in repository.ids()
    else:
        assert repository.restored(repository.back_up("disk", "--full")) == disk.read()
    assert repository.status()["damage"]


def test_salvage_restores_the_rest_and_repair_keeps_the_last_backup(site):
    disk, repository = filled(site, 3 * MIB)
    damaged, expected = repository.back_up("disk"), bytearray(disk.read())
    flip_bit(repository.packs()[-1])
    assert "--salvage" in repository.refused("restore", "disk")
    assert damaged[:8] in repository.refused("repair", "--accept-loss")

    def salvage(name):
        partial = repository.start("restore", "disk", name, "--salvage")
        assert "only a part was restored" in output(partial, fails=True) and partial.returncode == 1
        return max(json.loads(request(site.cli, "tasks")), key=lambda task: task["id"])["report"]

    report = salvage("rest")
    [lost] = report["lost"]
    assert lost["length"] == MIB
    expected[lost["offset"] : lost["offset"] + MIB] = bytes(MIB)
    assert site.serve(report["device"]).read() == expected
    # These packs also hold the manifest.
    for pack in repository.packs()[-2:]:
        pack.unlink()
    assert salvage("empty")["lost"] == [{"offset": 0, "length": disk.size}]
    good = repository.back_up("disk")
    assert damaged[:8] in repository.refused("repair")
    repository.run("repair", "--accept-loss")
    assert repository.ids() == [good]
    assert "damage" not in repository.status()


@pytest.mark.parametrize("folder", ["snapshots", "index"])
def test_an_empty_file_does_not_block_the_repository(site, folder):
    disk, repository = filled(site)
    repository.back_up("disk")
    [file] = (repository.path / folder).iterdir()
    second = repository.back_up("disk")
    file.write_bytes(b"")
    assert repository.restored(second) == disk.read()
    assert file.name in repository.status()["damage"]
    repository.refused("prune")
    assert repository.restored(repository.back_up("disk")) == disk.read()
    repository.run("repair", *(["--accept-loss"] if folder == "snapshots" else []))
    repository.restic("check", "--read-data")


def test_stored_results_are_compared_with_the_repository(site):
    site.run("device", "create", "image", "data", "--size", "1M", "--naa", "6" + "1" * 31)
    repository, file = Repository(site), site.server.data_dir / "backup-results.json"
    own_id = json.loads(file.read_text())["repositories"][0]["integrity"]["id"]
    for fixture, missing in [("1", "all of device data"), ("1-former", "33333333"), ("1-integrity", "11111111")]:
        stored = Path(__file__).with_name(f"backup-results-{fixture}.json").read_text()
        file.write_text(stored.replace("/srv/backup", str(repository.path)).replace("REPOSITORY-ID", own_id))
        site.restart()
        assert f"missing: {missing}" in repository.refused("prune")
    assert repository.status()["damage"] == "a pack is corrupt"
    file.write_text("")
    site.restart()
    assert "was unreadable" in repository.refused("prune")


def test_connecting_never_creates_a_repository(site):
    _, repository = filled(site)
    repository.back_up("disk")
    options = ["nas", "--replace", "--password-file", repository.password_file, "--path"]
    moved = repository.path.rename(site.directory / "moved")
    repository.path.mkdir()
    for command in ("create", "connect"):
        assert "no repository" in site.refused("backup", "repository", command, *options, repository.path).text
    site.refused("backup", "repository", "connect", *options, repository.path / "typo")
    assert not list(repository.path.iterdir())
    assert "already holds" in site.refused("backup", "repository", "create", "--new", *options, moved).text
    assert not site.run("backup", "repository", "connect", *options, moved)["created"]
    assert site.run("backup", "repository", "create", *options, site.directory / "next-quarter")["created"]


def test_create_asks_on_a_terminal_before_it_creates_a_repository(site):
    (ours, theirs), path = pty.openpty(), site.directory / "typo"
    command = [site.cli.program, "--socket", site.cli.socket, "backup", "repository", "create", "nas", "--path", path]
    with open(ours, "r+b", buffering=0) as terminal, open(theirs, "r+b", buffering=0) as program:
        client = site.context.cleanup.enter_context(subprocess.Popen(command, stdin=program, stderr=program))
        site.context.cleanup.callback(client.kill)
        dialog = [("new, empty repository", ""), ("password", "test"), ("Retype", "test"), ("you saved", "yes")]
        for question, answer in [*dialog, ("cannot open the directory", "")]:
            shown = ""
            while question not in shown:
                assert select.select([terminal], [], [], 60)[0], shown
                shown += terminal.read(4096).decode()
            terminal.write(f"{answer}\n".encode())
        assert client.wait(60) == 1
    assert not path.exists()


def test_a_schedule_frees_expired_data_on_a_full_backup_disk(site):
    place, disk = mount(site.context, "ext4", 24 * MIB), site.disk(size=MIB)
    repository = Repository(site, path=place / "nas")
    direct, lun = worker.Repository(repository.path), worker.Lun(4 * MIB)
    lun.change(0, 1, lun.size)
    with fake_clock(direct, "-22h"):
        old = direct.backup(lun)["backup"]
    kept = repository.back_up("disk")
    with fake_clock(direct, "-21h"):
        direct.prune(old, grace_hours=20)
    disk.write(0, os.urandom(MIB))
    nightly(site, 2)
    fill_up(place)
    assert site.refused("schedule", "run", "nightly").code == "no-space"
    assert repository.ids() == [kept]
    site.run("schedule", "run", "nightly")


def test_a_nearly_full_or_unmounted_backup_disk_fails_health(site):
    place = mount(site.context, "ext4", 24 * MIB)
    (place / "filler").write_bytes(bytes(shutil.disk_usage(place).free - 2 * MIB))
    site.disk()
    repository = Repository(site, path=place / "nas")
    expect_check(site, "backup-space")
    shutil.rmtree(repository.path)
    nightly(site, 1)
    expect_check(site, "backup-unavailable")


def test_a_failed_run_is_retried_and_a_clock_jump_stops_a_manual_policy(site):
    clock = Clock(site, "2030-06-01T12:00:00")
    _, repository = filled(site)
    nightly(site, 1)
    away = repository.path.rename(site.directory / "away")
    site.refused("schedule", "run", "nightly")
    away.rename(repository.path)
    [view] = site.run("schedule", "list")
    assert datetime.fromisoformat(view["next_run"]) < datetime.fromisoformat("2030-06-01T12:10:00Z")
    clock.restart_at("2030-06-01T12:10:00")
    wait.until("the retry", lambda: site.run("schedule", "list")[0]["last_success"], 60, 0.1)
    assert site.run("schedule", "list")[0]["next_run"].startswith("2031")
    clock.jump_to("2030-09-01T12:00:00")
    assert "clock jumped" in repository.refused("prune", "--keep-last", 1)
