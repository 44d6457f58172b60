"""A seeded run of backup jobs in a real service, with two mishaps at a time.

After each round, a backup must be restorable if one was before the jobs. A job that meets damage must fail health.
"""

from __future__ import annotations

import contextlib
import os
import random
import shutil
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path

from backup import worker
from backup.jobs import Repository, expect_check, workers
from harness import wait
from harness.cli import CommandFailed
from snapshots.clock import Clock
from snapshots.site import Site

NOW = "2030-06-01T12:00:00"
#: The device has one full piece and a short one, so that backups share some data.
_BLOCK = 4096
_SIZE = worker.PIECE + _BLOCK
_FOLDERS = ("data", "data", "index", "snapshots")
_SCHEDULE = "schedule run nightly"
_JOBS = (
    _SCHEDULE,
    _SCHEDULE,
    "backup run disk",
    "backup run disk --full",
    "backup prune",
    "backup prune --keep-last 1",
    "backup prune --keep-last 1 --free-now",
    "backup verify",
    "backup repair",
    "backup restore disk --in-place",
    "snapshot rollback disk start",
)


def _shell(*words: object) -> None:
    subprocess.run([str(word) for word in words], check=True, timeout=60)


class Run:
    """The seed sets the jobs and the mishaps. The moment of a kill also depends on timing."""

    def __init__(self, site: Site, seed: int) -> None:
        self.site, self.chance, self.clock = site, random.Random(seed), Clock(site, NOW)
        self.place = site.directory / "backup-disk"
        self.place.mkdir()
        _shell("mount", "-t", "tmpfs", "-o", "size=4m", "none", self.place)
        site.context.cleanup.callback(_shell, "umount", "--lazy", self.place)
        self.disk, self.repository = site.disk(size=_SIZE), Repository(site, path=self.place / "nas")
        self.reader = worker.Repository(self.repository.path)
        self.undo, self.kills = contextlib.ExitStack(), False
        #: The device's data at the time of each backup.
        self.contents: dict[str, list[bytes]] = {}
        site.run("snapshot", "create", "disk", "start")
        site.run("schedule", "create", "nightly", "disk", "--repository=nas", "--every=year", "--keep-last=2")
        self.write()
        self.job(_SCHEDULE)
        self.earlier = shutil.copytree(self.repository.path, site.directory / "earlier")
        self.write()
        self.job(_SCHEDULE)

    def write(self) -> None:
        self.disk.write(self.chance.choice([0, worker.PIECE]), self.chance.randbytes(_BLOCK))

    def job(self, command: str) -> None:
        print(command)
        data = [self.disk.read(offset, _BLOCK) for offset in (0, worker.PIECE)]
        before = set(self.reader.files("snapshots"))
        try:
            if self.kills and command.startswith("backup"):
                self._kill_during(command.split()[1:])
                return
            said = str(self.site.run(*command.split()))
        except CommandFailed as failure:
            said = failure.text
        finally:
            self.contents |= {file.name: data for file in set(self.reader.files("snapshots")) - before}
        print("   ", said[:300])
        if "is damaged" in said or "are missing" in said:
            self.check_reported()

    def check_reported(self) -> None:
        status = self.repository.status()
        assert {"damage", "mismatch"} & set(status) or "error" in status.get("verification", {}), "damage is forgotten"
        expect_check(self.site, "backup-damage", "backup-missing", "backup-verification")

    def _kill_during(self, words: list[str]) -> None:
        """Kills the worker, and perhaps the service, after a random number of changes to the repository."""
        self.kills, changes, states = False, self.chance.randrange(1, 6), set()
        client = self.repository.start(*words)

        def is_due() -> bool:
            states.add(frozenset(name for _, _, names in os.walk(self.repository.path) for name in names))
            return len(states) > changes or client.poll() is not None

        wait.until("the moment of the kill", is_due, 60, 0.002)
        for pid in workers(self.site):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        client.communicate(timeout=60)
        if self.chance.random() < 0.5:
            self.site.restart(crash=True)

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
        files.sort(key=lambda file: file.stat().st_mtime_ns)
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

    def hide_folder(self) -> None:
        folder, away = self.repository.path / self.chance.choice(_FOLDERS), self.site.directory / "away"
        shutil.move(folder, away)
        self.undo.callback(shutil.rmtree, away)
        self.undo.callback(shutil.copytree, away, folder, dirs_exist_ok=True)

    def fill(self) -> None:
        filler = self.place / "filler"
        filler.write_bytes(bytes(shutil.disk_usage(self.place).free - self.chance.randrange(6) * _BLOCK))
        self.undo.callback(filler.unlink)

    def unmount(self) -> None:
        _shell("mount", "-t", "tmpfs", "none", self.repository.path)
        self.undo.callback(_shell, "umount", "--lazy", self.repository.path)

    def jump_clock(self) -> None:
        self.clock.jump_to(self.chance.choice(["2030-02-01T00:00:00", "2030-11-01T00:00:00"]))

    def kill(self) -> None:
        self.kills = True

    def round(self) -> None:
        lasting = [self.corrupt, self.truncate, self.delete, self.add_stale_files]
        passing = [self.hide_folder, self.fill, self.unmount, self.jump_clock, self.kill]
        chosen = self.chance.sample(lasting + passing, 2)
        print([mishap.__name__ for mishap in chosen])
        for mishap in filter(chosen.__contains__, lasting):
            mishap()

        def jobs() -> None:
            with self.undo:
                for mishap in filter(chosen.__contains__, passing):
                    mishap()
                for command in self.chance.choices(_JOBS, k=4):
                    if self.chance.random() < 0.4:
                        self.write()
                    self.job(command)

        self.check_survival(jobs)
        if self.chance.random() < 0.5:
            self.check_survival(self._recover)

    def check_survival(self, jobs: Callable[[], object]) -> None:
        had_backup = self.has_backup(undamaged=False)
        jobs()
        assert self.has_backup(undamaged=False) or not had_backup, "the last restorable backup is gone"

    def _recover(self) -> None:
        """The manual's steps must always lead to a good repository."""
        self.kills = False
        self.job("backup verify")
        self.job("backup run disk")
        self.repository.run("repair", "--accept-loss")
        assert self.has_backup(undamaged=True)
