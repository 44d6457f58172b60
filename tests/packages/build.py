"""The packages under test."""

from __future__ import annotations

import subprocess
from pathlib import Path

from harness import programs
from harness.runner import Context

_ROOT = Path(__file__).resolve().parents[2]


def build(context: Context, version: str) -> list[Path]:
    """The packages, of the programs under test; the client's first."""
    place = context.directory / f"packages-{version}"
    words = ["--bin-dir", str(programs.directory()), "--package-version", version, "--to", str(place)]
    words += ["--signing-key", str(context.directory / "apt.key")]
    done = subprocess.run(
        [*programs.xtask(), "package", *words],
        cwd=_ROOT, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=400, check=False,
    )  # fmt: skip
    assert done.returncode == 0, f"cargo xtask package: exit {done.returncode}:\n{done.stdout}{done.stderr}"
    return [Path(line) for line in done.stdout.splitlines() if line.endswith(".deb")]
