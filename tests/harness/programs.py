"""Where the programs under test are: one place for all suites, the option `--bin-dir`."""

from __future__ import annotations

import os
from pathlib import Path

_ROOT = Path(__file__).resolve().parents[2]


def target_dir() -> Path:
    """Cargo's target directory."""
    return _ROOT / os.environ.get("CARGO_TARGET_DIR", "target")


_directory = target_dir() / "debug"


def directory() -> Path:
    """The directory of the binaries; examples are in `examples` in it."""
    return _directory


def use(path: Path) -> None:
    """Takes programs from here from now on."""
    global _directory
    _directory = path.resolve()


def xtask() -> list[str]:
    """The command that runs xtask: the program that started this run, or else through Cargo."""
    running = os.environ.get("SANCTUM_XTASK")
    return [running] if running else ["cargo", "xtask"]


def example(name: str, package: str) -> Path:
    """An example program of a crate; it must have been built."""
    path = _directory / "examples" / name
    if not path.exists():
        raise AssertionError(f"{path} is not built: cargo build -p {package} --example {name}")
    return path
