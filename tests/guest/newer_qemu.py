"""QEMU 10 of Debian 13, unpacked with its libraries and run through their own loader.

Unlike Debian 12's QEMU, it has the vhost-user block driver, and copies an emulated guest's memory while the guest runs.
"""

from __future__ import annotations

import functools
import shlex
import subprocess
from pathlib import Path

from guest import backports
from harness.runner import Skip

_CACHE = Path(__file__).resolve().parents[2] / "target/guest/qemu-10"
_LIBRARIES = _CACHE / "usr/lib/x86_64-linux-gnu"
_PROGRAM = "qemu-system-x86_64"


@functools.cache
def script() -> str:
    """A shell script that takes the place of `qemu-system-x86_64`."""
    try:
        backports.next_release(_CACHE, ["qemu-system-x86", "qemu-block-extra"])
    except (backports.Unavailable, subprocess.SubprocessError, OSError) as reason:
        raise Skip(f"no newer QEMU: {reason}") from None
    # Tests find QEMU by the name of its process.
    loader = _CACHE / _PROGRAM
    try:
        loader.symlink_to(_LIBRARIES / "ld-linux-x86-64.so.2")
    except FileExistsError:
        assert loader.exists(), f"{loader} is a broken link: delete {_CACHE}"
    words = [loader, "--library-path", f"{_LIBRARIES}:{_LIBRARIES}/pulseaudio", _CACHE / "usr/bin" / _PROGRAM]
    words += ["-L", _CACHE / "usr/share/qemu", "-L", _CACHE / "usr/share/seabios"]
    modules = shlex.quote(str(_LIBRARIES / "qemu"))
    return f'#!/bin/sh\nQEMU_MODULE_DIR={modules} exec {shlex.join(map(str, words))} "$@"\n'


def install_command() -> list[str]:
    """Replaces the QEMU of the test host that runs this command, until that host is powered off."""
    lines = f'printf %s "$1" >/run/qemu-10; chmod 755 /run/qemu-10; mount --bind /run/qemu-10 /usr/bin/{_PROGRAM}'
    return ["sh", "-ec", lines, "sh", script()]
