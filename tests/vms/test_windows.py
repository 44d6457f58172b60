"""The hardware of Windows guests, tested with Debian: Secure Boot, pinned firmware and the TPM."""

from __future__ import annotations

import contextlib
import os
import signal
import socket
import struct
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from cluster import efi
from cluster.clustered import add_disk, sanctum
from cluster.guests import BRIDGE, form_for_machines, owner, there_is
from cluster.judge import image_of
from cluster.machine import Machine
from cluster.moving import NAME, is_copied, is_handed_over
from cluster.scene import told
from cluster.site import PRIVATE, Site, site
from harness import wait
from harness.model import MIB
from harness.runner import Context, case
from machines.outside import give_newer_qemu
from vms import debian
from vms.secure_boot import OVMF, firmware_tool, provide_template
from vms.site import pooled, refused

_SECRET = "correct-horse"
#: Seals to the firmware (PCR 0) and the Secure Boot state (PCR 7). The sealed object exists only in the TPM.
_SEAL = f"""set -e; cd /run
tpm2_createprimary -Q -G ecc -c primary
tpm2_createpolicy -Q --policy-pcr -l sha256:0,7 -L policy
printf {_SECRET} | tpm2_create -Q -C primary -L policy -i - -c sealed
tpm2_evictcontrol -Q -c sealed 0x81000010"""
_UNSEAL = "tpm2_unseal -c 0x81000010 -p pcr:sha256:0,7"
_IDENTITY = """set -e; cat /sys/class/dmi/id/product_uuid /sys/class/net/eth0/address
tpm2_createek -G ecc -c /run/ek -u /run/ek.pub; sha256sum /run/ek.pub"""
_SECURE = 'firmware = "uefi"\nefi-disk = "efi"\nsecure-boot = true\n'
_VARIABLE = "/sys/firmware/efi/efivars/Note-0a0c1e9a-7a3e-4b5b-9d0e-3c1f2a4b5c6d"
_TPM_SLOTS = (4096, 512 << 10)


@contextlib.contextmanager
def _cluster(context: Context, **sizes: int) -> Iterator[Site]:
    """Two nodes, and cluster disks of these sizes in MiB."""
    provide_template()
    with site(context) as place, told(context, place):
        place.start_san()
        place.start_nodes()
        form_for_machines(place)
        for name, size in sizes.items():
            add_disk(place, name, size=size * MIB)
        yield place


def _install_debian(place: Site) -> None:
    words = ["qemu-img", "convert", "-n", "--target-is-zero", "-f", "raw", "--target-image-opts"]
    target = f"driver=file,locking=off,filename={image_of(place, 'system')}"
    subprocess.run([*words, debian.image(), target], check=True, timeout=120)


def _create(place: Site, keys: str, *words: str) -> None:
    common = f'cpus = 1\nmemory = "{debian.MEMORY}"\nmachine-type = "pc-q35-7.2"\ncpu-model = "qemu64"\n'
    (place.nodes[0].srv / "vm.toml").write_text(f'{common}graphics = false\n{keys}[[disks]]\ndisk = "system"\n')
    _vm(place, "create", "--file", "/srv/vm.toml", *words)


def _vm(place: Site, verb: str, *words: str) -> str:
    node = next(node for node in place.nodes if node.service)
    return sanctum(node, "vm", verb, NAME, *words, seconds=300)


def _ends(place: Site) -> tuple[Machine, Machine]:
    here = owner(place, NAME)
    return here, next(node for node in place.nodes if node is not here)


def _pids(node: Machine, program: str) -> list[int]:
    assert node.node is not None
    found = []
    for pid in node.node.pids():
        with contextlib.suppress(OSError):
            if Path(f"/proc/{pid}/comm").read_text().startswith(program):
                found.append(pid)
    return found


@case(seconds=900)
def test_a_sealed_secret_survives_migration_and_failover(context: Context) -> None:
    """The nodes get different firmware, which would change PCR 0 if the VM used it."""
    with _cluster(context, system=debian.SIZE // MIB, efi=16, tpm=1) as place:
        _install_debian(place)
        generation = 'generation-id = "0a0c1e9a-7a3e-4b5b-9d0e-3c1f2a4b5c6d"\n'
        _create(place, f'{_SECURE}{generation}tpm-disk = "tpm"\nhyperv = true\n')
        boot = debian.wait_for_boot(place, NAME)
        assert "Secure boot enabled" in debian.run(place, NAME, "dmesg | grep -i 'secure boot'")
        assert "QEMUVGID" in debian.run(place, NAME, "ls /sys/bus/acpi/devices")
        names = debian.run(place, NAME, "cd /sys/firmware/efi/efivars; cat db-* KEK-* | strings | grep 'CA 20'")
        for name in ("KEK CA 2011", "PCA 2011", "UEFI CA 2011", "KEK 2K CA 2023", "Windows UEFI CA 2023"):
            assert name in names
        debian.run(place, NAME, _SEAL)
        source, destination = _ends(place)
        assert [Path(f"/proc/{pid}").stat().st_uid != 0 for pid in _pids(source, "swtpm")] == [True]
        for node in place.nodes:
            node.run(["mount", "--bind", f"{OVMF}/OVMF_CODE_4M.fd", f"{OVMF}/OVMF_CODE_4M.secboot.fd"])

        _vm(place, "migrate", destination.label)
        assert (owner(place, NAME), debian.wait_for_boot(place, NAME)) == (destination, boot)
        assert debian.run(place, NAME, _UNSEAL) == _SECRET
        wait.until("the source's TPM is gone", lambda: not _pids(source, "swtpm"), 30)
        debian.run(place, NAME, rf"printf '\7\0\0\0migrated' >{_VARIABLE}")

        place.power_off(destination)
        assert debian.wait_for_boot(place, NAME) != boot
        assert debian.run(place, NAME, f"cat {_VARIABLE}").endswith("migrated")
        assert debian.run(place, NAME, _UNSEAL) == _SECRET
        debian.run(place, NAME, f"tpm2_pcrextend 7:sha256={'0' * 64} && ! {_UNSEAL}")


def _loader_runs(place: Site) -> bool:
    """Resets the VM, and tells whether the firmware runs its loader or refuses it."""
    (pid,) = _pids(owner(place, NAME), "qemu-system")
    with socket.socket(socket.AF_UNIX) as console:
        console.settimeout(120)
        console.connect(f"/proc/{pid}/cwd/serial.sock")
        _vm(place, "reset")
        output, deadline = b"", time.monotonic() + 120
        while b"Access Denied" not in output and efi.FIRST.encode() * 4 not in output:
            assert time.monotonic() < deadline, output
            output += console.recv(4096)
        return b"Access Denied" not in output


@case(seconds=900)
def test_long_an_unsigned_loader_runs_only_without_secure_boot(context: Context) -> None:
    """Turning Secure Boot off and on keeps the other UEFI variables."""
    with _cluster(context, system=8, efi=16) as place:
        efi.install(place, "system")
        _create(place, _SECURE)
        assert not _loader_runs(place)
        _vm(place, "stop", "--force")
        copy = context.directory / "variables.fd"

        def variables(*words: str | Path) -> str:
            copy.write_bytes(image_of(place, "efi").read_bytes()[: (OVMF / "OVMF_VARS_4M.fd").stat().st_size])
            return firmware_tool("--input", copy, *words)

        variables("--append-boot-filepath", "\\marker.efi", "--output", copy)
        with image_of(place, "efi").open("r+b") as disk:
            disk.write(copy.read_bytes())
        for setting in ("off", "on"):
            _vm(place, "set", "--secure-boot", setting)
            _vm(place, "start")
            assert _loader_runs(place) == (setting == "off")
            _vm(place, "stop", "--force")
            listed = variables("--print", "--verbose")
            assert "marker.efi" in listed
            assert ("Windows UEFI CA 2023" in listed) == (setting == "on")


@case(seconds=600)
def test_long_unsuitable_nodes_and_disks_are_refused(context: Context) -> None:
    with _cluster(context, system=8, efi=16, tpm=1, used=1, small=1) as place:
        _create(place, _SECURE + 'tpm-disk = "tpm"\n')
        here, other = _ends(place)
        old = other.srv / "2011.fd"
        old.write_bytes(provide_template().read_bytes().replace(b"CA 2023", b"CA 2011"))
        templates = [provide_template(), OVMF / "OVMF_VARS_4M.ms.fd"]
        for source, targets, reason in (
            ("/dev/null", [Path("/usr/bin/swtpm")], "apt-get install swtpm"),
            ("/srv/2011.fd", templates, "2011 and 2023 certificates"),
        ):
            for target in targets:
                other.run(["mount", "--bind", source, str(target)])
            wait.until(f"the node reports: {reason}", lambda reason=reason: reason in _vm(place, "show"), 60, 0.5)
            assert reason in refused(here, "vm", "migrate", NAME, other.label)
        assert owner(place, NAME) is here

        efi.install(place, "used")
        data = image_of(place, "used").read_bytes()
        for flag, disk, reason in (("--tpm-disk", "used", "contains other data"), ("--efi-disk", "small", "enlarge")):
            _vm(place, "stop", "--force")
            _vm(place, "set", flag, disk)
            _start_fails(place, reason)
        assert image_of(place, "used").read_bytes() == data


def _start_fails(place: Site, reason: str) -> None:
    _vm(place, "start", "--wait", "0")
    wait.until(f"the start fails: {reason}", lambda: reason in sanctum(place.nodes[0], "cluster", "events"), 90, 0.5)


@case(seconds=900)
def test_long_a_clone_has_its_own_tpm_uuid_and_mac_address(context: Context) -> None:
    with pooled(context) as place:
        node = place.nodes[0]
        debian.convert(node.srv / "debian.raw")
        hardware = ["--os", "windows11", "--memory", debian.MEMORY, "--cpus", "1", "--nic", BRIDGE]
        _vm(place, "import", "/srv/debian.raw", "--start", *hardware)
        original = debian.run(place, NAME, _IDENTITY).splitlines()
        debian.run(place, NAME, _SEAL)
        _vm(place, "stop")
        _vm(place, "clone", "copy", "--start")
        clone = debian.run(place, "copy", _IDENTITY).splitlines()
        assert [one != other for one, other in zip(original, clone, strict=True)] == [True] * 3
        assert debian.run(place, "copy", "tpm2_getcap handles-persistent") == ""
        debian.run(place, "copy", "dmesg | grep 'Secure boot enabled'")
        _vm(place, "start")
        assert debian.run(place, NAME, _IDENTITY).splitlines() == original
        assert debian.run(place, NAME, _UNSEAL) == _SECRET


class _Register:
    """A Debian VM with a value in its TPM's non-volatile memory."""

    def __init__(self, place: Site, keys: str) -> None:
        self.place, self.count = place, 0
        _install_debian(place)
        _create(place, f'tpm-disk = "tpm"\n{keys}')
        self.boot = debian.wait_for_boot(place, NAME)
        debian.run(place, NAME, "tpm2_nvdefine -Q -s 10 -a 'ownerread|ownerwrite' 1")
        self.write()

    @property
    def value(self) -> str:
        return f"value-{self.count:04}"

    def next_command(self) -> str:
        self.count += 1
        return f"printf {self.value} | tpm2_nvwrite -C o -i - 1"

    def write(self) -> None:
        debian.run(self.place, NAME, self.next_command())
        assert self.value.encode() in image_of(self.place, "tpm").read_bytes()

    def check(self, *, rebooted: bool = False) -> None:
        """The TPM has the last value, and accepts the next."""
        before, self.boot = self.boot, debian.wait_for_boot(self.place, NAME)
        assert (before != self.boot) == rebooted
        assert debian.run(self.place, NAME, "tpm2_nvread -C o -s 10 1") == self.value
        self.write()


@contextlib.contextmanager
def _copying(place: Site) -> Iterator[tuple[Machine, Machine]]:
    """Holds a live migration in its copy phase."""
    here, there = _ends(place)
    wait.until("the destination is empty", lambda: not there_is(there), 60)
    place.slow(here, PRIVATE, "8mbit")
    _vm(place, "migrate", there.label, "--wait", "0")
    wait.until("memory is being copied", lambda: is_copied(here, there), 60)
    yield here, there
    place.slow(here, PRIVATE, None)


@case(seconds=1200)
def test_long_the_tpm_survives_failed_migrations_and_a_saved_state(context: Context) -> None:
    with _cluster(context, system=debian.SIZE // MIB, efi=16, tpm=1, state=512) as place:
        register = _Register(place, _SECURE + 'state-disk = "state"\n')
        with _copying(place):
            _vm(place, "cancel-migration")
        register.check()

        # The destination fails while it loads the TPM's state, after the hand-over.
        with _copying(place) as (here, there):
            (emulator,) = _pids(there, "swtpm")
            os.kill(emulator, signal.SIGSTOP)
        wait.until("the VM is handed over", lambda: is_handed_over(here, there), 120)
        os.kill(emulator, signal.SIGKILL)
        register.check()
        assert owner(place, NAME) is here

        _vm(place, "migrate", "--saved")
        register.check()

        # Commands are in flight at the switchover.
        loop = "until [ -e /run/stop ]; do head -c 10 /dev/urandom | tpm2_nvwrite -C o -i - 1 || exit; done"
        debian.run(place, NAME, f"({loop}; touch /run/stopped) &")
        _vm(place, "migrate")
        debian.run(place, NAME, "touch /run/stop; until [ -e /run/stopped ]; do sleep 0.1; done", seconds=60)
        register.write()

        _vm(place, "migrate")
        place.power_off(owner(place, NAME))
        register.check(rebooted=True)


@case(seconds=900)
def test_long_the_tpm_migrates_between_qemu_versions(context: Context) -> None:
    with _cluster(context, system=debian.SIZE // MIB, efi=16, tpm=1) as place:
        register = _Register(place, _SECURE)
        here, there = _ends(place)
        give_newer_qemu(there)
        for node in (there, here):
            _vm(place, "migrate", node.label)
            register.check()


@case(seconds=300)
def test_long_vm_set_adds_and_removes_the_hardware(context: Context) -> None:
    with _cluster(context, system=8, efi=16, tpm=1) as place:
        _create(place, "", "--offline")
        before = _vm(place, "show", "--definition")
        switches = ("--uefi", "--secure-boot", "--hyperv", "--generation-id")
        _vm(place, "set", "--efi-disk=efi", "--tpm-disk=tpm", *(f"{flag}=on" for flag in switches))
        shown = _vm(place, "show")
        for text in ("EFI disk efi", "Secure Boot", "TPM disk tpm", "enlightenments on", "generation ID"):
            assert text in shown
        _vm(place, "set", "--remove-tpm", *(f"{flag}=off" for flag in switches))
        assert _vm(place, "show", "--definition") == before


def _damage_slots(place: Site, count: int) -> None:
    """Overwrites a sector of the newest copies of the TPM's state."""
    with image_of(place, "tpm").open("r+b") as disk:
        data = disk.read()
        for slot in sorted(_TPM_SLOTS, key=lambda slot: struct.unpack_from(">Q", data, slot + 12))[-count:]:
            os.pwrite(disk.fileno(), b"\xa5" * 512, slot + 512)


@case(seconds=1200)
def test_long_the_tpm_survives_outages_and_torn_writes(context: Context) -> None:
    with _cluster(context, system=debian.SIZE // MIB, tpm=1) as place:
        register, here = _Register(place, 'firmware = "uefi"\n'), owner(place, NAME)
        here.kill_service()
        here.serve()
        register.check()

        # The guest gets no response while the change exists only on the node.
        (emulator,) = _pids(here, "swtpm")
        debian.run(place, NAME, "sync")
        place.san.kill_service()
        debian.run(place, NAME, f"({register.next_command()}; echo $? >/run/answered) &")
        local = Path(f"/proc/{emulator}/cwd/tpm/tpm2-00.permall")
        wait.until("swtpm has executed the command", lambda: register.value.encode() in local.read_bytes(), 60)
        debian.run(place, NAME, "! busybox timeout 10 sh -c 'until [ -e /run/answered ]; do busybox sleep 1; done'")
        place.san.serve()
        assert debian.run(place, NAME, "until [ -s /run/answered ]; do sleep 0.1; done; cat /run/answered") == "0"
        register.check()

        (qemu,) = _pids(here, "qemu-system")
        os.kill(emulator, signal.SIGKILL)
        wait.until("the VM restarts", lambda: qemu not in _pids(here, "qemu-system"), 180)
        register.check(rebooted=True)

        _vm(place, "stop", "--force")
        _damage_slots(place, 1)
        register.count -= 1
        _vm(place, "start")
        register.check(rebooted=True)

        _vm(place, "stop", "--force")
        _damage_slots(place, 2)
        _start_fails(place, "both copies")
