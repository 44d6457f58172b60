"""A small Debian guest: its raw disk image, and a shell on its serial console.

Partition 1 is the EFI system partition, with Debian's signed shim, GRUB and kernel, and SYSLINUX for BIOS. Partition 2 is
the ext4 root. The packages are only unpacked, and init is a shell script, so that the guest boots quickly under emulation.
"""

from __future__ import annotations

import base64
import contextlib
import hashlib
import os
import re
import secrets
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from cluster.site import Site
from guest.kernel import Kernel
from guest.newc import Archive
from harness import isolation, wait
from harness.model import MIB
from harness.runner import Skip, expect

CACHE = Path(__file__).parents[2] / "target/guest/debian"
SIZE = 512 * MIB
ESP_OFFSET, ROOT_OFFSET = MIB, 48 * MIB
#: Enough for UEFI and cloud-init.
MEMORY = "384M"
BOOT_SECONDS = 400.0

_PACKAGES = (
    "base-files base-passwd busybox-static dash mount util-linux e2fsprogs iproute2 ifupdown passwd "
    "qemu-guest-agent tpm2-tools cloud-init"
).split()
_BOOT_PACKAGES = ("shim-signed", "grub-efi-amd64-signed", "syslinux", "mtools")
_UNUSED = ("usr/share/doc", "usr/share/man", "usr/share/locale", "usr/share/i18n", "usr/lib/x86_64-linux-gnu/gconv")
_MODULES = (
    "virtio_pci virtio_blk virtio_scsi virtio_console virtio_rng virtio_net e1000e crct10dif_generic "
    "crc64_rocksoft_generic ahci sd_mod sr_mod crc32c_generic ext4 isofs vfat nls_cp437 nls_ascii button evdev efivarfs"
).split()
_KERNEL_OPTIONS = (
    "console=ttyS0 quiet loglevel=2 mitigations=off cryptomgr.notests no_timer_check tsc=reliable nowatchdog "
    "init_on_alloc=0 initcall_blacklist=tracer_init_tracefs,trace_eval_init,ftrace_check_for_weak_functions"
)

_INITRAMFS = """#!/bin/busybox sh
/bin/busybox mount -t proc proc /proc
mount -t devtmpfs dev /dev
for module in /modules/*; do insmod $module 2>/dev/null; done
while :; do
    for partition in /dev/[vs]d?2; do mount -t ext4 -o noatime $partition /root 2>/dev/null && break 2; done
    sleep 0.2
done
exec switch_root /root /sbin/init
"""

_INIT = """#!/bin/sh
export PATH=/usr/sbin:/usr/bin:/sbin:/bin TPM2TOOLS_TCTI=device:/dev/tpmrm0
busybox mount -t proc proc /proc
busybox mount -t sysfs sysfs /sys
busybox mount -t devtmpfs dev /dev
busybox mount -t tmpfs tmpfs /run
[ -d /sys/firmware/efi ] && busybox mount -t efivarfs efivarfs /sys/firmware/efi/efivars
hostname -F /etc/hostname
busybox ip link set lo up
busybox acpid -l /run/acpid.log -p /run/acpid.pid
if blkid -c /dev/null -s LABEL -o value /dev/sr? /dev/[vs]d? | grep -qix cidata; then
    cloud-init init >/run/cloud-init.log 2>&1
fi
qemu-ga --method=virtio-serial --path=$(echo /dev/vport*p1) --statedir=/run &
while :; do /sbin/serial-shell </dev/ttyS0 >/dev/ttyS0; done
"""

# A request is repeated until it is answered, because output is lost during a migration. Each command runs only once.
_SERIAL_SHELL = """#!/bin/sh
stty raw -echo 115200
while read -r start id command end; do
    [ "$start $end" = "run end" ] || { echo "the guest is ready"; continue; }
    if [ ! -e /run/$id.status ]; then
        echo $command | base64 -d >/run/$id.sh
        sh /run/$id.sh </dev/null >/run/$id.out 2>&1
        echo $? >/run/$id.status
    fi
    read -r status </run/$id.status
    echo "result $id $status $(base64 -w 0 /run/$id.out) end"
done
"""

_SHUTDOWN = """#!/bin/sh
sync
echo u >/proc/sysrq-trigger
sync
case "$*" in *-r*) exec busybox reboot -f ;; *) exec busybox poweroff -f ;; esac
"""

_CLOUD_CONFIG = """datasource_list: [NoCloud]
disable_network_activation: true
ssh_genkeytypes: []
users: [default]
cloud_init_modules: [bootcmd, write-files, set_hostname, update_hostname, users-groups, ssh]
system_info:
  distro: debian
  default_user: {name: debian, lock_passwd: true, shell: /bin/sh}
"""

_FILES = {
    "sbin/init": _INIT,
    "sbin/serial-shell": _SERIAL_SHELL,
    "sbin/shutdown": _SHUTDOWN,
    "etc/acpi/PWRF/00000080": _SHUTDOWN,
    "etc/cloud/cloud.cfg": _CLOUD_CONFIG,
    "etc/hostname": "debian\n",
    "etc/hosts": "127.0.0.1 localhost debian\n",
    "etc/nsswitch.conf": "passwd: files\ngroup: files\nhosts: files\n",
    "etc/network/interfaces": "source /etc/network/interfaces.d/*\n",
}


def _run(*words: str | Path, cwd: Path | None = None, stdin: str = "") -> str:
    done = subprocess.run(words, cwd=cwd, input=stdin, capture_output=True, text=True, timeout=600, check=False)
    expect(done.returncode == 0, f"{words} failed: {done.stdout[-500:]} {done.stderr[-500:]}")
    return done.stdout


def _unpack(directory: Path, *request: str) -> Path:
    """Unpacks the packages that an apt-get request selects on a system with nothing installed."""
    archives = directory.with_suffix(".debs")
    (archives / "partial").mkdir(parents=True)
    options = ["APT::Sandbox::User=root", "Dir::State::status=/dev/null", f"Dir::Cache::archives={archives}"]
    options += ["Dir::Cache::pkgcache=", "Dir::Cache::srcpkgcache=", "Debug::NoLocking=true"]
    _run("apt-get", *(f"-o{option}" for option in options), *request, cwd=archives)
    for package in sorted(archives.glob("*.deb")):
        _run("dpkg-deb", "-x", package, directory)
    return directory


def _root_tree(work: Path) -> Path:
    root = _unpack(work / "root", "install", "--yes", "--download-only", "--no-install-recommends", *_PACKAGES)
    for name in _UNUSED:
        shutil.rmtree(root / name, ignore_errors=True)
    for name, text in _FILES.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
        (root / name).chmod(0o755 if text.startswith("#!") else 0o644)
    for name in ("passwd", "group"):
        shutil.copy(root / f"usr/share/base-passwd/{name}.master", root / "etc" / name)
    for applet in _run(root / "bin/busybox", "--list").split():
        if not os.path.lexists(root / "bin" / applet):
            (root / "bin" / applet).symlink_to("busybox")
    (root / "mnt").mkdir(exist_ok=True)
    (root / "etc/mtab").symlink_to("/proc/mounts")
    libraries = [f"/{path.relative_to(root)}" for path in root.glob("usr/lib/python3*")]
    _run("chroot", root, "/usr/bin/python3", "-m", "compileall", "-q", *libraries)
    return root


def _initramfs(kernel: Kernel, root: Path) -> bytes:
    archive = Archive()
    archive.directory("proc")
    archive.directory("root")
    archive.node("dev/console", 5, 1)
    archive.copy(root / "bin/busybox", "bin/busybox")
    archive.file("init", _INITRAMFS.encode(), 0o755)
    for number, (name, content) in enumerate(kernel.load_order(_MODULES)):
        archive.file(f"modules/{number:02}-{name}.ko", content)
    return archive.bytes()


def _make_bootable(disk: Path, work: Path, root: Path) -> None:
    kernel_package = re.findall(r"Depends: (linux-image-\S+)", _run("apt-cache", "depends", "linux-image-amd64"))[0]
    boot = _unpack(work / "boot", "download", kernel_package, *_BOOT_PACKAGES)
    kernel = Kernel(boot)
    files = {
        "vmlinuz": kernel.image.read_bytes(),
        "initrd": _initramfs(kernel, root),
        "syslinux.cfg": f"default /vmlinuz initrd=/initrd {_KERNEL_OPTIONS}\n".encode(),
        "EFI/BOOT/BOOTX64.EFI": (boot / "usr/lib/shim/shimx64.efi.signed").read_bytes(),
        "EFI/BOOT/grubx64.efi": (boot / "usr/lib/grub/x86_64-efi-signed/grubx64.efi.signed").read_bytes(),
        "EFI/debian/grub.cfg": f"linux /vmlinuz {_KERNEL_OPTIONS}\ninitrd /initrd\nboot\n".encode(),
    }
    for name, content in files.items():
        (work / "esp" / name).parent.mkdir(parents=True, exist_ok=True)
        (work / "esp" / name).write_bytes(content)
    tool, esp = ("env", f"PATH={boot}/usr/bin:{os.environ['PATH']}"), f"{disk}@@{ESP_OFFSET}"
    _run(*tool, "mformat", "-i", esp, "-T", str((ROOT_OFFSET - ESP_OFFSET) // 512), "-h", "64", "-s", "32", "-c", "16")
    _run(*tool, "mcopy", "-i", esp, "-s", *(work / "esp").iterdir(), "::")
    _run(*tool, "syslinux", "--install", "--offset", str(ESP_OFFSET), disk)
    with disk.open("r+b") as file:
        file.write((boot / "usr/lib/SYSLINUX/mbr.bin").read_bytes())


def _build(work: Path) -> Path:
    disk, root = work / "disk.raw", _root_tree(work)
    with disk.open("wb") as file:
        file.truncate(SIZE)
    table = f"{ESP_OFFSET // 512},{(ROOT_OFFSET - ESP_OFFSET) // 512},ef,*\n{ROOT_OFFSET // 512},,83\n"
    _run("sfdisk", "--no-reread", "--no-tell-kernel", disk, stdin=table)
    options, size = f"offset={ROOT_OFFSET},lazy_itable_init=0", f"{(SIZE - ROOT_OFFSET) // MIB}M"
    _run("mkfs.ext4", "-F", "-b", "4096", "-N", "20000", "-L", "root", "-E", options, "-d", root, disk, size)
    _make_bootable(disk, work, root)
    _run("fallocate", "--dig-holes", disk)
    return disk


def image() -> Path:
    """The sparse raw image, built at first use. All tests share it, so change only a copy."""
    if os.geteuid() != 0:
        raise Skip("building the Debian guest needs root")
    recipe = repr((SIZE, _PACKAGES, _BOOT_PACKAGES, _MODULES, _KERNEL_OPTIONS, _INITRAMFS, _FILES))
    path = CACHE / f"{hashlib.sha256(recipe.encode()).hexdigest()[:12]}.raw"
    with isolation.downloading(CACHE):
        if not path.exists():
            CACHE.mkdir(exist_ok=True)
            with tempfile.TemporaryDirectory(dir=CACHE) as work:
                _build(Path(work)).rename(path)
    return path


def convert(destination: Path, image_format: str = "raw", *options: str) -> Path:
    """Copies the image into one of qemu-img's formats. `options` are further arguments of `qemu-img convert`."""
    _run("qemu-img", "convert", "-f", "raw", "-O", image_format, *options, image(), destination)
    return destination


def _consoles(place: Site | Path, vm: str) -> Iterator[Path]:
    """The serial sockets of a VM. There are two during a migration."""
    if isinstance(place, Path):
        yield place
        return
    for pid in [pid for host in place.nodes if host.node for pid in host.node.pids()]:
        with contextlib.suppress(OSError):
            if f"guest={vm}".encode() in Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0"):
                yield Path(f"/proc/{pid}/cwd/serial.sock")


def _exchange(path: Path, request: bytes, answer: bytes) -> re.Match[bytes] | None:
    """Sends a request, and reads until the answer matches or the console is silent for three seconds."""
    with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as console:
        console.settimeout(3)
        console.connect(str(path))
        console.sendall(request)
        received, deadline = b"", time.monotonic() + 30
        while time.monotonic() < deadline and (more := console.recv(65536)):
            received += more
            if found := re.search(answer, received):
                return found
    return None


def run(place: Site | Path, vm: str, command: str, *, seconds: float = BOOT_SECONDS, check: bool = True) -> str:
    """Waits for the guest, on whichever node it runs, and returns the output of a shell command.

    `place` may also be the serial socket of a QEMU outside a cluster.
    """

    def ask(request: str, answer: str) -> re.Match[bytes]:
        def attempt() -> re.Match[bytes] | None:
            answers = (_exchange(path, request.encode(), answer.encode()) for path in _consoles(place, vm))
            return next(filter(None, answers), None)

        return wait.until(f"the guest of {vm} runs `{command}`", attempt, seconds, step=0.3)

    # The firmware and the boot loaders read the console too, so send only line feeds until the shell answers.
    ask("\n", "the guest is ready")
    number, encoded = secrets.token_hex(4), base64.b64encode(command.encode()).decode()
    result = ask(f"\nrun {number} {encoded} end\n", rf"result {number} (\d+) (\S*) end")
    output = base64.b64decode(result[2]).decode(errors="replace").strip()
    expect(not check or result[1] == b"0", f"`{command}` in {vm} exited with status {int(result[1])}: {output}")
    return output


def wait_for_boot(place: Site | Path, vm: str, seconds: float = BOOT_SECONDS) -> str:
    """Waits for the guest and for cloud-init, and returns the kernel's boot ID."""
    return run(place, vm, "cat /proc/sys/kernel/random/boot_id", seconds=seconds)
