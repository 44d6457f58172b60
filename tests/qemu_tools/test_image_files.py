"""Existing image files beside QEMU: other formats are refused, and each side honours the other's locks."""

import subprocess
from pathlib import Path

import pytest

from harness.cli import CommandFailed
from harness.runner import Context, case
from wire.support import sanctum


def _qemu(*words):
    return subprocess.run([str(word) for word in words], capture_output=True, text=True, timeout=60, check=False)


def _add(context: Context, name: str, path: Path, *flags: str):
    cli = sanctum(context).cli
    cli.run("device", "create", "image", name, "--existing", "--path", str(path), *flags)
    context.cleanup.callback(cli.remove_device, name, delete_file=False)


@case(needs=("sanctum",))
def test_other_formats_are_refused_by_name(context: Context):
    formats = [
        ("qcow2", "qcow2", ()),
        ("vhdx", "VHDX", ()),
        ("vmdk", "VMDK", ()),
        ("vmdk", "VMDK", ("-o", "subformat=monolithicFlat")),
        ("vpc", "VHD", ()),
        ("vpc", "VHD", ("-o", "subformat=fixed")),
        ("vdi", "VDI", ()),
        ("qed", "QED", ()),
        ("parallels", "Parallels", ()),
    ]
    for number, (driver, name, options) in enumerate(formats):
        path = context.directory / f"{number}.disk"
        assert _qemu("qemu-img", "create", "-f", driver, *options, path, "16M").returncode == 0
        before = path.read_bytes()
        with pytest.raises(CommandFailed, match=f"a {name} image.*qemu-img convert -f {driver} "):
            _add(context, "foreign", path)
        assert path.read_bytes() == before
        assert not Path(f"{path}.sanctum").exists()


@case(needs=("sanctum",))
def test_force_raw_serves_the_file_as_it_is(context: Context):
    path = context.directory / "forced.vhdx"
    assert _qemu("qemu-img", "create", "-f", "vhdx", path, "16M").returncode == 0
    _add(context, "forced", path, "--force-raw")
    assert sanctum(context).cli.device("forced")["live"]["size"] == path.stat().st_size


@case(needs=("sanctum",))
def test_locks_keep_qemu_and_the_service_apart(context: Context):
    path = context.directory / "shared.img"
    path.write_bytes(bytes(1 << 20))
    machine = ["qemu-system-x86_64", "-S", "-m", "16", "-display", "none", "-nodefaults", "-qmp", "stdio"]
    machine += ["-drive", f"file={path},format=raw,if=virtio"]
    with subprocess.Popen(machine, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as qemu:
        try:
            # QEMU answers a command only after it has opened its drives.
            print('{"execute": "qmp_capabilities"}', file=qemu.stdin, flush=True)
            assert any("return" in line for line in qemu.stdout)
            with pytest.raises(CommandFailed, match="in use"):
                _add(context, "shared", path)
        finally:
            qemu.kill()
    _add(context, "shared", path)
    refused = _qemu("qemu-io", "-f", "raw", "-c", "write 0 512", path)
    assert refused.returncode != 0
    assert "lock" in refused.stderr
    assert _qemu("qemu-img", "info", "-U", path).returncode == 0
