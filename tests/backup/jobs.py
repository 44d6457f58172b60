"""Runs backup jobs through the command line."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from backup.servers import debian
from backup.worker import FIXTURE, PASSWORD
from harness import ports, wait
from snapshots.site import Site
from unattended.health_client import checks, request


class Repository:
    """A repository of a site. Sites of one test share the directory of a repository with the same name."""

    def __init__(
        self, site: Site, *options: object, name: str = "nas", path: Path | None = None, new: bool = False
    ) -> None:
        self.site, self.name = site, name
        self.path = path or site.directory / name
        self.password_file = site.directory / "password.txt"
        self.password_file.write_text(PASSWORD + "\n")
        if not {"--rest", "--s3"} & set(options):
            options = (*options, "--path", self.path)
            if not new and not self.path.exists():
                # The fixture's key is cheap to derive.
                shutil.copytree(FIXTURE / "keys", self.path / "keys")
                shutil.copy(FIXTURE / "config", self.path)
                for folder in ("data", "index", "snapshots", "locks"):
                    (self.path / folder).mkdir()
        added = site.run("backup", "repository", "create", name, "--password-file", self.password_file, *options)
        self.created = added["created"]

    def run(self, *words: object) -> Any:
        return self.site.run("backup", *words, "--repository", self.name)

    def refused(self, *words: object) -> str:
        return self.site.refused("backup", *words, "--repository", self.name).text

    def back_up(self, *words: object) -> str:
        """Returns the ID of the new backup."""
        return str(self.run("run", *words)["backups"][0]["id"])

    def ids(self) -> list[str]:
        return [backup["id"] for backup in self.run("list")]

    def restored(self, backup: str) -> bytes:
        """Restores a backup and reads the new device over iSCSI."""
        return self.site.serve(self.run("restore", backup, ports.unique("restored"))["device"]).read()

    def status(self) -> Any:
        views = self.site.run("backup", "repository", "list")
        return next(view for view in views if view["settings"]["name"] == self.name)

    def packs(self) -> list[Path]:
        """The pack files, smallest first."""
        return sorted(self.path.glob("data/*/*"), key=lambda path: path.stat().st_size)

    def restic(self, *words: str) -> None:
        options = ["--no-cache", "--repo", str(self.path), "--password-file", str(self.password_file)]
        subprocess.run([debian("restic"), *options, *words], check=True, timeout=120)

    def start(self, *words: str) -> subprocess.Popen[str]:
        cli = self.site.cli
        command = [str(cli.program), "--socket", str(cli.socket), "backup", *words, "--repository", self.name]
        client = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        )
        self.site.context.cleanup.enter_context(client)
        self.site.context.cleanup.callback(client.kill)
        return client

    @contextlib.contextmanager
    def paused(self, *words: str) -> Iterator[subprocess.Popen[str]]:
        """Starts a job, and stops its worker after the first piece. The repository needs a rate limit."""
        client = self.start(*words)
        wait.until("the first piece", lambda: any(0 < one["done"] < one["total"] for one in running(self.site)), 60)
        [pid] = workers(self.site)
        worker = os.pidfd_open(pid)
        signal.pidfd_send_signal(worker, signal.SIGSTOP)
        try:
            yield client
        finally:
            with contextlib.suppress(ProcessLookupError):
                signal.pidfd_send_signal(worker, signal.SIGCONT)
            os.close(worker)


def expect_check(site: Site, *names: str) -> None:
    """Waits until one of these health checks fails."""
    wait.until(" or ".join(names), lambda: any(check["name"] in names for check in checks(site.cli)), 60, 0.1)


def running(site: Site) -> list[dict[str, Any]]:
    return [task for task in json.loads(request(site.cli, "tasks")) if task["state"] == "running"]


def workers(site: Site) -> list[int]:
    """The worker processes of this site's service."""
    words = ["pgrep", "--parent", str(site.server.pid()), "--exact", "sanctum-backup"]
    return [int(pid) for pid in subprocess.run(words, capture_output=True, timeout=30, check=False).stdout.split()]


def output(client: subprocess.Popen[str], *, fails: bool) -> str:
    text = client.communicate(timeout=60)[0]
    assert bool(client.returncode) == fails, text
    return text
