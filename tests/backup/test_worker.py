"""The backup worker: what it stores, and that stock restic agrees."""

import contextlib
import json
import os
import random
import shutil
import socket
import subprocess
from pathlib import Path

import pytest

from backup import servers
from backup.worker import FIXTURE, PIECE, Failed, Lun, Repository, fake_clock, flip_bit
from harness import ports, wait
from wire.storage import FaultyFile

RESTORE_WITH_DD = """set -e
for f in pieces/*/*; do dd if=$f of=image bs=4M seek=${f##*/} oflag=seek_bytes conv=notrunc,sparse status=none; done
dd if=/dev/null of=image bs=1 seek=$(cat size) status=none
"""


@pytest.fixture
def repository(tmp_path):
    return Repository.empty(tmp_path / "repository")


def small(seed=1):
    lun = Lun(64 << 10)
    lun.change(0, seed, lun.size)
    return lun


def test_format_1_is_restored(tmp_path):
    repository = Repository(shutil.copytree(FIXTURE, tmp_path / "repository"))
    (backup,) = repository.run("List")
    assert backup["source"]["labels"] == {"schedule": "daily"}
    assert repository.run({"Describe": {"id": backup["id"]}}) == {"block_size": 512}
    assert repository.restore(backup) == Lun.sample().data()
    assert repository.run({"Restore": {"id": backup["id"], "test": True}}) == {"bytes": PIECE + 512}


@pytest.mark.parametrize("origin", [servers.debian, servers.recent])
def test_stock_restic_checks_and_restores_an_incremental_backup(repository, tmp_path, origin):
    lun = Lun.sample()
    first = repository.backup(lun)
    lun.change(1, seed=1)
    lun.change(3, seed=None)
    assert repository.backup(lun)["incremental"]
    assert lun.reads == [1]
    repository.prune(first["backup"])
    assert "no errors were found" in repository.restic("check", "--read-data", program=origin("restic"))
    repository.restic("restore", "latest", "--tag", "device=disk", "--target", tmp_path, program=origin("restic"))
    subprocess.run(["sh", "-c", RESTORE_WITH_DD], cwd=tmp_path, check=True)
    assert (tmp_path / "image").read_bytes() == b"".join(map(lun.piece, range(4)))
    assert (repository.path / "config").read_bytes() == (FIXTURE / "config").read_bytes()


def random_history(repository, seed, steps):
    chance, lun, models = random.Random(seed), Lun(255 * PIECE + 512), []
    for _ in range(steps):
        lun.change(chance.choice([0, 2, lun.size // PIECE]), chance.choice([None, 1, 2, 3, 4]))
        # The clock can stand still or go back.
        repository.time_ms -= chance.choice([0, 1000, 2000])
        report = repository.backup(lun)
        assert report["mismatch"] is None
        models.append((report["backup"], lun.data()))
        lun.size += chance.choice([0, 512, PIECE])
        if chance.random() < 0.3:
            repository.prune(models.pop(chance.randrange(len(models)))[0])
    assert repository.verify() == len(models)
    for backup, model in models:
        assert repository.restore(backup) == model


def test_every_backup_of_a_random_history_equals_its_model(repository):
    random_history(repository, seed=1, steps=4)


@pytest.mark.parametrize("seed", range(2, 5))
def test_long_random_histories(repository, seed):
    random_history(repository, seed, steps=15)


def test_a_change_is_stored_although_the_clock_stands_still(repository):
    lun = small()
    repository.backup(lun)
    lun.change(0, seed=2)
    repository.time_ms -= 1000
    assert repository.restore(repository.backup(lun)["backup"]) == lun.data()


def test_the_rotating_sample_finds_an_untracked_change(repository):
    lun = Lun(2 * PIECE + 512, {1: bytes(PIECE), 2: b"a" * 512})
    repository.backup(lun)
    lun.pieces[2] = b"b" * 512
    assert (repository.backup(lun)["mismatch"], lun.reads) == (None, [1])
    report = repository.backup(lun)
    assert (report["mismatch"], report["incremental"], lun.reads) == (2 * PIECE, False, [2, 1, 2])
    assert repository.restore(report["backup"]) == lun.data()


def test_a_read_error_fails_the_job_and_keeps_the_base(repository):
    lun = Lun(PIECE + 512)
    base = repository.backup(lun)["backup"]
    lun.change(1, seed=1)

    def fail(_):
        raise OSError("medium error")

    lun.before_read = fail
    with pytest.raises(Failed, match=f"Device: cannot read the device at byte {PIECE}: medium error"):
        repository.backup(lun)
    assert [file.name for file in repository.files("snapshots")] == [base["id"]]
    lun.before_read = lambda _: None
    report = repository.backup(lun)
    assert report["incremental"]
    assert repository.restore(report["backup"]) == lun.data()


@pytest.mark.parametrize("killed", [False, True])
def test_an_interrupted_backup_is_not_listed_and_blocks_nothing(repository, killed):
    def interrupt(_):
        if killed:
            repository.process.kill()
        repository.socket.shutdown(socket.SHUT_RDWR)
        repository.process.wait(30)

    lun = small()
    lun.before_read = interrupt
    with pytest.raises(ConnectionError):
        repository.backup(lun)
    assert len(repository.files("locks")) == killed
    assert repository.run("List") == []
    repository.prune()
    assert repository.files("locks") == repository.files("data") == []


def test_the_lock_of_a_killed_worker_is_stale_before_the_worker_is_reaped(repository):
    def kill_and_prune(_):
        repository.process.kill()
        os.waitid(os.P_PID, repository.process.pid, os.WEXITED | os.WNOWAIT)
        Repository(repository.path).prune()

    lun = small()
    lun.before_read = kill_and_prune
    with pytest.raises(ConnectionError):
        repository.backup(lun)
    assert repository.files("locks") == []


def test_nothing_prunes_during_a_backup(repository):
    def prune(_):
        with pytest.raises(Failed, match="already locked"):
            repository.restic("prune")
        with pytest.raises(Failed, match=f"Locked: .* process {repository.process.pid} "):
            Repository(repository.path).prune()

    lun = small()
    lun.before_read = prune
    assert repository.restore(repository.backup(lun)["backup"]) == lun.data()


def test_long_a_lock_is_renewed(repository):
    def outlast(_):
        first = set(repository.path.glob("locks/*"))
        wait.until("a new lock", lambda: first.isdisjoint(repository.path.glob("locks/*")), 30)

    lun = small()
    lun.before_read = outlast
    with fake_clock(repository, "+0 x200"):
        repository.backup(lun)
    assert repository.files("locks") == []


def test_a_server_that_is_down_at_the_start_gets_the_whole_retry_time(tmp_path):
    destination = {"Rest": {"url": f"http://127.0.0.1:{ports.free_port()}/"}}
    repository = Repository(tmp_path, destination=destination, retry_seconds=900)
    with fake_clock(repository, "+0 x1000"), pytest.raises(Failed, match=r"refused .*retried for 9\d\d s"):
        repository.backup(small())


def test_a_backup_whose_lock_expired_fails(repository):
    lun, later = small(), Repository(repository.path)
    lun.before_read = lambda _: later.prune()
    with fake_clock(later, "+31m"), pytest.raises(Failed, match="Locked: another program removed"):
        repository.backup(lun)
    assert repository.run("List") == []


def test_prune_respects_the_locks_and_snapshots_of_restic(repository):
    ours = repository.backup(small())["backup"]
    with repository.start_restic("backup", "--stdin", "--tag", "sanctum") as restic:
        wait.until("restic's lock", lambda: list(repository.path.glob("locks/" + "?" * 64)), 60)
        with pytest.raises(Failed, match=f"Locked: .* process {restic.pid} "):
            repository.prune(ours)
        restic.communicate("other data")
    assert repository.run("List") == [ours]
    (other,) = {file.name for file in repository.files("snapshots")} - {ours["id"]}
    with pytest.raises(Failed, match="NotFound: .* no Sanctum backup"):
        repository.prune(ours, {"id": other})
    assert repository.prune(ours) > 64 << 10
    assert repository.run("List") == []
    assert repository.restic("dump", "--no-lock", other, "stdin") == "other data"


def test_a_lock_of_another_host_with_the_same_name_is_kept(repository):
    # The lock of a killed restic has this host's name and an unknown process, but not this kernel's boot ID.
    with repository.start_restic("backup", "--stdin") as restic:
        wait.until("restic's lock", lambda: list(repository.path.glob("locks/" + "?" * 64)), 60)
        restic.kill()
    with pytest.raises(Failed, match=f"Locked: .* process {restic.pid} "):
        repository.prune()


def test_a_derived_key_does_not_hide_a_wrong_password(repository):
    assert not repository.run("Create")["created"]
    repository.job["password"] = "wrong"
    with pytest.raises(Failed, match="WrongPassword: wrong password"):
        repository.run("List")


@pytest.mark.parametrize("folder", ["config", "keys", "index", "data", "snapshots"])
def test_damage_is_reported(repository, folder):
    backup = repository.backup(small())["backup"]
    file = repository.path / folder if folder == "config" else repository.files(folder)[-1]
    data = bytearray(file.read_bytes())
    data[len(data) // 2] ^= 1
    for content in (data, data[:20], None):
        if content:
            file.write_bytes(content)
        elif folder != "snapshots":
            file.unlink()
        jobs = [repository.verify, lambda: repository.restore(backup)]
        if folder == "index":
            # The packs' own headers replace the index.
            assert jobs.pop()() == small().data()
            assert repository.met_damage
        for job in jobs:
            with pytest.raises(Failed, match=r"^Damaged: the repository \S+ is damaged: (?!.*(rustic|marked to))\w.*$"):
                job()


def test_a_backup_does_not_build_on_lost_data(repository):
    lun = small()
    first = repository.backup(lun)["backup"]
    repository.files("data")[-1].unlink()
    second = repository.backup(lun)["backup"]
    assert repository.met_damage
    assert repository.run("List") == [first, second]
    assert repository.restore(second) == lun.data()


def test_a_backup_after_damage_deletes_index_files_only_when_alone(repository):
    lun = small()
    repository.backup(lun)
    [index] = repository.files("index")
    flip_bit(repository.files("data")[-1])
    repository.job["known"] = {"damage": "a corrupt pack", "needs_scan": True}
    with repository.start_restic("backup", "--stdin") as restic:
        wait.until("restic's lock", lambda: list(repository.path.glob("locks/" + "?" * 64)), 60)
        backup = repository.backup(lun)["backup"]
        restic.communicate("other data")
    assert restic.returncode == 0
    assert index.exists()
    # Another host does not know which of the two copies is corrupt.
    with contextlib.suppress(Failed):
        Repository(repository.path).prune()
    assert repository.restore(backup) == lun.data()

    flip_bit(index := repository.files("index")[-1])
    lun.change(0, seed=2)
    # The lock is shared again while the device is read.
    lun.before_read = lambda _: Repository(repository.path).restore(backup)
    repository.backup(lun)
    assert not index.exists()
    assert "no errors were found" in repository.restic("check", "--read-data")


def test_a_prune_keeps_an_unused_pack_with_the_only_good_copy(repository):
    backup = repository.backup(small())["backup"]
    old = repository.files("data")
    repository.prune(backup, grace_hours=20)
    backup = repository.backup(small())["backup"]
    flip_bit([pack for pack in repository.files("data") if pack not in old][-1])
    with pytest.raises(Failed, match="Damaged: .* corrupt"):
        repository.prune()
    assert repository.restore(backup) == small().data()


@pytest.mark.parametrize("folder", ["data", "index", "snapshots"])
def test_a_repair_after_an_io_error_deletes_no_backup(context, folder):
    repository, lun = Repository.empty(context.directory / "repository"), small()
    first = repository.backup(lun)["backup"]
    file = repository.files(folder)[-1]
    lun.change(0, seed=2)
    second = repository.backup(lun)["backup"]
    # A symbolic link can be deleted, unlike a mount point.
    faulty = FaultyFile(context, file.stat().st_size, "repository/faulty")
    faulty.image.write_bytes(file.read_bytes())
    file.unlink()
    file.symlink_to(os.path.relpath(faulty.path, file.parent))
    faulty.tell("fail read EIO")
    repair = {"Repair": {"read_data": True, "accept_loss": True}}
    if folder == "index":
        assert repository.run(repair) == {"deleted": []}
    else:
        with pytest.raises(Failed, match=f"{file.name} cannot be read reliably"):
            repository.run(repair)
        with pytest.raises(Failed, match="Damaged: "):
            repository.prune()
    faulty.tell("heal")
    assert repository.run(repair) == {"deleted": []}
    assert repository.run("List") == [first, second]
    assert repository.restore(first) == small().data()


@pytest.mark.parametrize("origin", [servers.debian, servers.recent])
def test_stock_restic_accepts_a_repaired_repository_and_the_grace_period(repository, origin):
    lun = small()
    first = repository.backup(lun)["backup"]
    # Only the header is damaged, so every blob moves to a new pack.
    for pack in repository.files("data"):
        flip_bit(pack, -10)
    assert repository.run({"Repair": {"read_data": True, "accept_loss": False}}) == {"deleted": []}
    assert "no errors were found" in repository.restic("check", "--read-data", program=origin("restic"))
    lun.change(0, seed=2)
    repository.backup(lun)
    assert repository.prune(first, grace_hours=20) == 0
    assert "no errors were found" in repository.restic("check", "--read-data", program=origin("restic"))
    repository.restic("prune", program=origin("restic"))
    repository.prune(grace_hours=20)
    assert repository.verify() == 1


def test_a_repair_without_the_data_folder_loses_nothing(repository, tmp_path):
    backup = repository.backup(small())["backup"]
    flip_bit(repository.files("data")[-1], -10)
    away = shutil.move(repository.path / "data", tmp_path)
    outcome = repository.run({"Repair": {"read_data": True, "accept_loss": True}})
    assert outcome["incomplete"] and not outcome["deleted"]
    shutil.move(away, repository.path)
    assert repository.restore(backup) == small().data()


def test_unused_data_stays_for_the_grace_period(repository, tmp_path):
    first = repository.backup(small())["backup"]
    other = small(2)
    other.identity = "naa.2"
    repository.backup(other)
    file = repository.path / "snapshots" / first["id"]
    away = shutil.move(file, tmp_path)
    assert repository.prune(grace_hours=20) == repository.prune(grace_hours=20) == 0
    shutil.move(away, file)
    assert repository.restore(first) == small().data()
    repository.run({"Repair": {"read_data": True, "accept_loss": False}})
    assert repository.prune(first, grace_hours=20) == 0
    with fake_clock(repository, "+21h"):
        assert repository.prune(grace_hours=20) > 64 << 10


def test_a_corrupt_pack_can_be_repaired_with_restic(repository):
    lun = small()
    damaged = repository.backup(lun)["backup"]
    pack = repository.files("data")[-1]
    pack.write_bytes(bytes(32) + pack.read_bytes()[32:])
    with pytest.raises(Failed, match=pack.name[:8]):
        repository.restic("check", "--read-data")
    pack.unlink()
    repository.restic("rebuild-index")
    assert repository.restore(repository.backup(lun)["backup"]) == lun.data()
    repository.prune(damaged)
    assert repository.verify() == 1


def test_long_a_backup_that_restic_repaired_is_not_restored_with_zeros(repository):
    lun = small()
    repository.backup(lun)
    lost = repository.files("data")[-1]
    repository.backup(lun)
    repository.prune(repository.run("List")[0])
    lost.unlink()
    repository.restic("repair", "index", program=servers.recent("restic"))
    repository.restic("repair", "snapshots", "--forget", program=servers.recent("restic"))
    with pytest.raises(Failed, match="Damaged: .* lacks the data at byte 0"):
        repository.restore(repository.run("List")[0])
    assert repository.restore(repository.backup(lun)["backup"]) == lun.data()


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
@pytest.mark.parametrize(("owner", "capabilities"), [(0, 0), (1234, 2)])
def test_a_worker_of_root_is_confined_to_the_repository(repository, tmp_path, owner, capabilities):
    def inspect(_):
        for thread in Path(f"/proc/{repository.process.pid}/task").iterdir():
            try:
                status = dict(line.split(":", 1) for line in (thread / "status").read_text().splitlines())
            except OSError:
                continue
            assert status["Uid"].split() == ["65534"] * 3 + [str(owner)]
            assert int(status["CapPrm"], 16) == capabilities
        assert Path(f"/proc/{repository.process.pid}/root").samefile(repository.path)

    subprocess.run(["chmod", "-R", "go=", tmp_path], check=True)
    os.chown(repository.path, owner, owner)
    lun = small()
    lun.before_read = inspect
    repository.backup(lun)
    assert {file.stat().st_uid for file in repository.files("data")} == {owner}


@pytest.mark.parametrize("version", ["1", "2"])
def test_long_a_repository_that_restic_created(tmp_path, version):
    repository = Repository(tmp_path / "repository")
    repository.restic("init", "--repository-version", version)
    assert not repository.run("Create")["created"]
    backup = repository.backup(small())["backup"]
    repository.restic("prune")
    repository.restic("check", "--read-data")
    assert json.loads(repository.restic("dump", "latest", "/manifest.json"))["version"] == 1
    assert repository.restore(backup) == small().data()
