"""A seeded run of backup and snapshot jobs in a real service, with two mishaps at a time.

After each round, a backup and a scheduled snapshot must be restorable if one was before the jobs. A job that meets
damage must fail health. A restore or rollback gives the right data or changes nothing, and keeps the data it replaces.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import random
import shutil
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from backup import worker
from backup.api_site import ApiSite, Refused
from backup.jobs import Repository, workers
from harness import wait
from harness.model import MIB
from harness.runner import Context

NOW = "2030-06-01T12:00:00"
#: The device has one full piece and a short one, so that backups share some data.
_BLOCK = 4096
_SIZE = worker.PIECE + _BLOCK
_OFFSETS = (0, worker.PIECE)
_FOLDERS = ("data", "data", "index", "snapshots")
_DAMAGE_CHECKS = {"backup-damage", "backup-missing", "backup-verification"}

#: The path and the body of a request that starts a task.
Job = tuple[str, dict[str, Any]]
#: The device's blocks at `_OFFSETS`.
Content = list[bytes]

_HOURLY = {"name": "hourly", "devices": ["disk"], "every": "year", "keep": {"last": 2}}
_NIGHTLY = {**_HOURLY, "name": "nightly", "job": "backup", "repository": "nas"}
_SCHEDULED_BACKUP: Job = ("schedules/nightly/run", {})
_SCHEDULED_SNAPSHOT: Job = ("schedules/hourly/run", {})
_BACKUP: Job = ("repositories/nas/backups", {"devices": ["disk"]})
_VERIFY: Job = ("repositories/nas/verify", {})
_RESTORE: Job = ("repositories/nas/restore", {"backup": "disk", "in_place": True})
_ROLLBACK: Job = ("devices/disk/snapshots/{}/rollback", {})
_JOBS: list[Job] = [
    _SCHEDULED_BACKUP,
    _SCHEDULED_BACKUP,
    _SCHEDULED_SNAPSHOT,
    _BACKUP,
    ("repositories/nas/backups", {"devices": ["disk"], "full": True}),
    ("repositories/nas/prune", {}),
    ("repositories/nas/prune", {"keep": {"last": 1}}),
    ("repositories/nas/prune", {"keep": {"last": 1}, "free_now": True}),
    _VERIFY,
    ("repositories/nas/repair", {}),
    _RESTORE,
    _ROLLBACK,
]
#: Methods of `Run`, in the order in which they are applied. A passing mishap destroys nothing.
_LASTING = ("corrupt", "truncate", "delete", "add_stale_files", "lose_snapshot")
_PASSING = ("hide_folder", "fill", "fill_images", "unmount", "jump_clock", "kill")


def rounds(seed: int) -> list[tuple[list[str], list[Job]]]:
    """The mishaps and the jobs of each round. A reconnection is a third mishap, because it matters only after another."""
    chance = random.Random(f"rounds {seed}")
    chosen = [(chance.sample(_LASTING + _PASSING, 2), chance.choices(_JOBS, k=5)) for _ in range(2)]
    for mishaps, _ in chosen:
        if "unmount" not in mishaps and chance.random() < 0.4:
            mishaps.append("reconnect")
    return chosen


def _content(image: Path) -> Content | None:
    with contextlib.suppress(FileNotFoundError), image.open("rb") as file:
        return [os.pread(file.fileno(), _BLOCK, offset) for offset in _OFFSETS]
    return None


def _shell(*words: object) -> None:
    subprocess.run([str(word) for word in words], check=True, timeout=60)


class Run:
    """The seed sets the jobs and the mishaps. The moment of a kill also depends on timing."""

    def __init__(self, context: Context, seed: int, flaw: str | None = None) -> None:
        self.seed, self.chance = seed, random.Random(seed)
        variables = {"SANCTUM_TEST_BACKUP_FLAW": flaw} if flaw else {}
        self.site = site = ApiSite(context, "xfs" if seed % 2 else "ext4", NOW, variables)
        self.place = site.directory / "backup-disk"
        self.place.mkdir()
        _shell("mount", "-t", "tmpfs", "-o", "size=4m", "none", self.place)
        site.context.cleanup.callback(_shell, "umount", "--lazy", self.place)
        self.disk, self.repository = site.disk(size=_SIZE), Repository(site, path=self.place / "nas")
        self.reader = worker.Repository(self.repository.path)
        self.undo, self.kills, self.has_jumped = contextlib.ExitStack(), False, False
        #: What the device must hold, and what it held at the time of each backup and snapshot.
        self.data: Content = [bytes(_BLOCK)] * 2
        self.contents: dict[str, Content] = {}
        self.snapshots: dict[Path, Content] = {}
        self.scheduled: set[Path] = set()
        #: The repository's files, in an order that depends neither on their random names nor on timing.
        self.order: dict[Path, int] = {}
        site.call("schedules", _HOURLY)
        site.call("schedules", _NIGHTLY)
        self._protect()
        self.earlier = shutil.copytree(self.repository.path, site.directory / "earlier")
        self._protect()

    def _protect(self) -> None:
        self.write()
        assert self.job(_SCHEDULED_SNAPSHOT) and self.job(_SCHEDULED_BACKUP)

    def write(self) -> None:
        number, block = self.chance.randrange(2), self.chance.randbytes(_BLOCK)
        self.disk.write(_OFFSETS[number], block)
        self.data = [block if index == number else old for index, old in enumerate(self.data)]

    def job(self, job: Job) -> bool:
        """Runs a job and checks its effects. Returns whether it succeeded."""
        (path, body), before, was_killed, report = job, self.data, self.kills, None
        wanted = [before]
        if job == _ROLLBACK:
            listed = self.site.call("snapshots")
            if not listed:
                return False
            snapshot = listed[int(self.chance.random() * len(listed))]
            path, wanted = path.format(snapshot["name"]), [self.snapshots.get(Path(snapshot["path"]), [])]
        replaced = [Path(self.site.call("devices/disk")["path"])] if job == _RESTORE else []
        print(path, body)
        try:
            task = self.site.call(path, body)["id"]
            report = self._kill_during(task) if self.kills else self.site.finish(task)
            said = str(report)
        except Refused as failure:
            said = str(failure)
        print("   ", said[:500])
        self._record()
        if job == _RESTORE:
            wanted = [self.contents[report["backups"][0]["id"]]] if report else list(self.contents.values())
        if report is None:
            wanted = [before, *wanted] if was_killed else [before]
        self.data = [self.disk.read(offset, _BLOCK) for offset in _OFFSETS]
        assert self.data in wanted, "the device has the wrong data"
        if self.data != before:
            assert before in map(_content, replaced or self.snapshots), "the replaced data is gone"
        if "is damaged" in said or ("are missing" in said and "accept_loss" not in body):
            self.check_reported()
        if job == _ROLLBACK and not was_killed and Path(snapshot["path"]) in self.snapshots.keys() - self.good_snapshots():
            self._expect_check({"snapshot-lost"})
        return report is not None

    def _record(self) -> None:
        """Notes the new backups, snapshots and repository files."""
        for file in self.reader.files("."):
            self.order.setdefault(file, len(self.order))
            if file.parent.name == "snapshots":
                self.contents.setdefault(file.name, self.data)
        for snapshot in self.site.call("snapshots"):
            file = Path(snapshot["path"])
            if snapshot["state"] == "complete" and file not in self.snapshots:
                assert _content(file) == self.data, "a new snapshot has the wrong data"
                self.snapshots[file] = self.data
                if snapshot.get("schedule"):
                    self.scheduled.add(file)

    def check_reported(self) -> None:
        [status] = self.site.call("repositories")
        assert {"damage", "mismatch"} & set(status) or "error" in status.get("verification", {}), "damage is forgotten"
        self._expect_check(_DAMAGE_CHECKS)

    def _expect_check(self, names: set[str]) -> None:
        def fails_health() -> bool:
            return any(check["name"] in names for check in self.site.call("health")["checks"])

        wait.until(" or ".join(names), fails_health, 60, 0.25)

    def _kill_during(self, task: int) -> Any:
        """Kills the worker, and perhaps the service, after a random number of changes to the files."""
        self.kills, changes, states = False, self.chance.randrange(1, 6), set()
        polls = itertools.count(1)

        def is_due() -> bool:
            folders = itertools.chain(os.walk(self.repository.path), os.walk(self.site.images))
            states.add(frozenset(name for _, _, names in folders for name in names))
            return len(states) > changes or (next(polls) % 20 == 0 and self.site.ended(task) is not None)

        wait.until("the moment of the kill", is_due, 120, 0.002)
        # A stopped service starts no further worker.
        os.kill(self.site.server.pid(), signal.SIGSTOP)
        for pid in workers(self.site):
            os.kill(pid, signal.SIGKILL)
        if self.chance.random() < 0.5:
            return self.site.restart(crash=True)
        os.kill(self.site.server.pid(), signal.SIGCONT)
        return self.site.finish(task)

    def good_snapshots(self) -> set[Path]:
        return {file for file, data in self.snapshots.items() if _content(file) == data}

    def has_backup(self, *, undamaged: bool) -> bool:
        """Whether a backup restores, which must then give the right data."""
        for file in self.reader.files("snapshots"):
            with contextlib.suppress(worker.Failed):
                pieces = self.reader.restore({"id": file.name, "source": {"size": _SIZE}})
                assert [pieces.get(number, bytes(_BLOCK))[:_BLOCK] for number in (0, 1)] == self.contents[file.name]
                if not (undamaged and self.reader.met_damage):
                    return True
        return False

    def _victim(self) -> list[Path]:
        files = [file for file in self.reader.files(self.chance.choice(_FOLDERS)) if file.stat().st_size]
        files.sort(key=lambda file: self.order.get(file, 0))
        return files[int(self.chance.random() * len(files)) :][:1]

    def corrupt(self) -> None:
        for file in self._victim():
            worker.flip_bit(file, int(self.chance.random() * file.stat().st_size))

    def truncate(self) -> None:
        for file in self._victim():
            os.truncate(file, self.chance.choice([0, file.stat().st_size // 2]))

    def delete(self) -> None:
        for file in self._victim():
            file.unlink()

    def add_stale_files(self) -> None:
        folder = self.chance.choice(["index", "snapshots"])
        shutil.copytree(self.earlier / folder, self.repository.path / folder, dirs_exist_ok=True)

    def lose_snapshot(self) -> None:
        good = self.good_snapshots()
        for file in [file for file in self.snapshots if file in good][-1:]:
            if self.chance.random() < 0.5:
                file.unlink()
            else:
                os.truncate(file, _BLOCK)

    def hide_folder(self) -> None:
        folder, away = self.repository.path / self.chance.choice(_FOLDERS), self.site.directory / "away"
        shutil.move(folder, away)
        self.undo.callback(shutil.rmtree, away)
        self.undo.callback(shutil.copytree, away, folder, dirs_exist_ok=True)

    def fill(self) -> None:
        filler = self.place / "filler"
        if self.chance.random() < 0.5:
            (self.repository.path / ".sanctum-reserve").unlink(missing_ok=True)
        filler.write_bytes(bytes(shutil.disk_usage(self.place).free - self.chance.choice([0, 0, *range(6)]) * _BLOCK))
        self.undo.callback(filler.unlink)

    def fill_images(self) -> None:
        filler = self.site.images / "filler"
        with filler.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(filler).free - 4 * MIB)
        self.undo.callback(filler.unlink)

    def unmount(self) -> None:
        _shell("mount", "-t", "tmpfs", "none", self.repository.path)
        self.undo.callback(_shell, "umount", "--lazy", self.repository.path)

    def jump_clock(self) -> None:
        now = self.chance.choice(["2030-02-01T00:00:00", "2030-11-01T00:00:00"])
        self.site.clock.jump_to(now)
        self.has_jumped = True
        # The retry of a failed run can be due now. It must not start by itself between a write and its check.
        if self.site.call("schedules/nightly")["next_run"] < now:
            self.job(_SCHEDULED_BACKUP)

    def kill(self) -> None:
        self.kills = True

    def reconnect(self) -> None:
        """Disconnects the repository and connects it again, which must hide no fault."""
        call = self.site.call
        call("repositories/nas/backups")
        [before] = call("repositories")
        call("schedules/nightly", method="DELETE")
        call("repositories/nas", method="DELETE")
        call("repositories", {"settings": before["settings"], "password": worker.PASSWORD, "existing": True})
        call("schedules", _NIGHTLY)
        [after] = call("repositories")
        for fault in ("damage", "mismatch"):
            assert after.get(fault) == before.get(fault), f"a reconnection changed the {fault}"

    def play(self) -> None:
        for mishaps, jobs in rounds(self.seed):
            print(mishaps)
            for name in filter(mishaps.__contains__, _LASTING):
                getattr(self, name)()
            with self._checking_survival(), self.undo:
                for name in filter(mishaps.__contains__, _PASSING):
                    getattr(self, name)()
                for number, job in enumerate(jobs):
                    if "reconnect" in mishaps and number % 2:
                        self.reconnect()
                    if self.chance.random() < 0.4:
                        self.write()
                    self.job(job)
            if self.chance.random() < 0.5:
                self._recover()

    @contextlib.contextmanager
    def _checking_survival(self) -> Iterator[None]:
        had_backup, before = self.has_backup(undamaged=False), self.good_snapshots()
        yield
        assert self.has_backup(undamaged=False) or not had_backup, "the last restorable backup is gone"
        after = self.good_snapshots()
        assert after & self.scheduled or not before & self.scheduled, "the last scheduled snapshot is gone"
        assert before - self.scheduled <= after, "a safety snapshot is gone"

    def _recover(self) -> None:
        """The manual's steps must always lead to a good repository."""
        self.kills = False
        self.job(_VERIFY)
        self.job(_BACKUP)
        repair: Job = ("repositories/nas/repair", {"accept_loss": True})
        if not self.job(repair):
            # After the clock has jumped back, the new backup is not the newest one.
            backups = self.site.call("repositories/nas/backups")
            assert self.has_jumped and backups[-1].get("damaged")
            assert self.job(("repositories/nas/prune", {"backups": [it["id"] for it in backups if it.get("damaged")]}))
            assert self.job(repair)
        assert self.has_backup(undamaged=True)
