"""Helpers for the tests of VM snapshots and backups."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any

from cluster.clustered import ask, sanctum
from cluster.machine import Machine

SMALL = ("--memory=64M", "--cpus=1", "--offline")


def grant_repository(san: Machine, path: Path, *options: str) -> None:
    """Creates or replaces the repository `nas`, and grants it to the pool `main`."""
    words = ["backup", "repository", "create", "nas", f"--path={path}", "--password-file=-", "--replace", *options]
    san.cli.run(*words, stdin="test-only")
    sanctum(san, "pool", "set", "main", "--repository=nas")


def hardware(node: Machine, vm: str) -> dict[str, Any]:
    return dict(ask(node, "vm", "show", vm)["machine"])


def failing(node: Machine) -> set[str]:
    """The names of the failing health checks."""
    return {check["name"] for check in json.loads(sanctum(node, "health", "--json", check=False))["checks"]}


def write(image: Path, data: bytes) -> None:
    """Writes to the start of an unused disk. Changed-block tracking does not see this."""
    with image.open("r+b") as file:
        file.write(data)
        file.flush()
        os.fsync(file)


def read(image: Path, length: int = 3) -> bytes:
    with image.open("rb") as file:
        return file.read(length)
