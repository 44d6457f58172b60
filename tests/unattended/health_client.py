"""Reads a service's health through its socket."""

from __future__ import annotations

import json
import subprocess
from typing import Any

from harness import wait
from harness.cli import Cli


def request(cli: Cli, path: str, body: object = None) -> str:
    """The response to a GET, or to a POST of `body`."""
    words = ["curl", "-sS", "--fail-with-body", "--unix-socket", str(cli.socket), "-H", "Accept: text/plain"]
    if body is not None:
        words += ["--json", json.dumps(body)]
    done = subprocess.run([*words, f"http://localhost/api/v1/{path}"], capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def checks(cli: Cli) -> list[dict[str, Any]]:
    """The failing checks."""
    return list(json.loads(request(cli, "health"))["checks"])


def expect_checks(cli: Cli, *wanted: str, cluster: bool = False) -> list[dict[str, Any]]:
    """Waits for exactly these checks, each as "NAME SEVERITY". Fails if another check starts in the meantime.

    The hosts of a `cluster` share the test machine's disk, whose checks are ignored.
    """
    ignored = ("file-system-space", "overcommitted", "disk-health") if cluster else ()
    found: list[dict[str, Any]] = []

    def names() -> list[str]:
        found[:] = [one for one in checks(cli) if one["name"] not in ignored or "/mnt/" in one["subject"]]
        return sorted(f"{one['name']} {one['severity']}" for one in found)

    allowed = {*names(), *wanted}

    def matches() -> bool:
        now = names()
        assert allowed.issuperset(now), found
        return now == sorted(wanted)

    try:
        wait.until(f"the checks {wanted}", matches, 60, step=0.25)
    except wait.TimedOut as error:
        raise AssertionError(f"wanted {wanted}, saw {found}") from error
    assert all(one["cause"] and one["remedy"] for one in found), found
    return found
