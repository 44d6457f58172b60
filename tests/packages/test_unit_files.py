"""Settings of the systemd units that matter only with physical disks or network mounts."""

import os
import subprocess
from pathlib import Path

import pytest

UNITS = Path(__file__).resolve().parents[2] / "packaging/systemd"


def values(unit: str, key: str) -> list[str]:
    lines = (UNITS / f"sanctum-{unit}.service").read_text().splitlines()
    return [word for line in lines if line.startswith(f"{key}=") for word in line.partition("=")[2].split()]


def test_services_start_after_network_mounts() -> None:
    for role in ("san", "node", "witness", "branch"):
        assert "remote-fs.target" in values(role, "After"), role


def test_the_smart_unit_can_open_a_disk_of_another_user(tmp_path: Path) -> None:
    if os.geteuid() != 0:
        pytest.skip("changing the owner of a file needs root")
    disk = tmp_path / "disk"
    disk.touch(0o600)
    os.chown(disk, 65534, 65534)
    kept = "".join(f",+{name.removeprefix('CAP_').lower()}" for name in values("smart", "CapabilityBoundingSet"))
    subprocess.run(["setpriv", f"--bounding-set=-all{kept}", "sh", "-c", ': <> "$0"', disk], check=True, timeout=60)
