"""The Secure Boot template, which the service looks for beside its program."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from harness import programs
from harness.runner import Skip

OVMF = Path("/usr/share/OVMF")


def firmware_tool(*words: str | Path) -> str:
    """The output of virt-fw-vars."""
    command = [Path(sys.executable).with_name("virt-fw-vars"), *words]
    return subprocess.run(command, capture_output=True, text=True, timeout=120, check=True).stdout


def provide_template() -> Path:
    """Creates the template as `cargo xtask secure-boot` does. Call this before the nodes start."""
    if not OVMF.exists():
        raise Skip("ovmf is not installed")
    template = programs.directory() / "secure-boot-vars.fd"
    if not template.exists():
        new = template.with_suffix(f".{os.getpid()}")
        firmware_tool("--input", OVMF / "OVMF_VARS_4M.fd", "--enroll-microsoft", "--secure-boot", "--output", new)
        new.rename(template)
    return template
