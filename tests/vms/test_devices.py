"""Hot-plug, CD-ROM drives, VLANs and the hardware revision."""

from __future__ import annotations

import re
import subprocess

from cluster.clustered import ask, peek, sanctum
from cluster.guests import add_machine, definition, there_is
from cluster.moving import is_handed_over
from cluster.scene import told
from cluster.site import MACHINE_PORT, NETS, PUBLIC, STORAGE, Site
from harness import wait
from harness.model import MIB
from harness.runner import Context, case
from vms import debian
from vms.changing import DISK, VM, interrupt, keeps_writing, settled, start_counter, two_pools, vm, write_counter
from vms.site import BRIDGE, disk_file, pool_disks, pooled, refused


def iso(place: Site, name: str) -> str:
    """A file on the first node with an ISO 9660 signature. It begins with its name."""
    data = name.encode().ljust(0x8000, b"\0") + b"\x01CD001\x01"
    (place.nodes[0].srv / f"{name}.iso").write_bytes(data.ljust(MIB, b"\0"))
    return f"/srv/{name}.iso"


@case(seconds=300)
def test_an_upgraded_vm_takes_devices_and_survives_failed_changes(context: Context) -> None:
    with pooled(context) as place, told(context, place):
        node = place.nodes[0]
        sanctum(node, "cluster", "disk", "create", DISK, "--size=64M")
        write_counter(disk_file(place, DISK))
        add_machine(place, VM, definition(DISK) + "kind.machine.hardware = 1\n")
        assert keeps_writing(place) == 1
        assert "upgrade-hardware" in refused(node, "vm", "disk", "add", VM, "--size=8M")
        assert "while the VM runs" in refused(node, "vm", "cdrom", VM, "--empty")
        vm(place, "upgrade-hardware", VM)
        vm(place, "stop", VM, "--force")
        vm(place, "cdrom", VM, "--empty")
        vm(place, "disk", "add", VM, "spare", "--size=8M", "--bus=sata")
        vm(place, "disk", "resize", VM, "2", "--size=16M")
        vm(place, "disk", "remove", VM, "spare")
        vm(place, "nic", "add", VM, BRIDGE)
        vm(place, "nic", "remove", VM, "1")
        vm(place, "start", VM)

        before = ask(node, "vm", "show", VM)
        assert "bridge absent does not exist" in refused(node, "vm", "nic", "add", VM, "absent")
        assert "VLAN filtering is off" in refused(node, "vm", "nic", "set", VM, "0", "--vlan=20")
        assert "1 to 4094" in refused(node, "vm", "nic", "set", VM, "0", "--vlan=4095")
        assert "has no NIC 5" in refused(node, "vm", "nic", "remove", VM, "5")
        assert "only virtio" in refused(node, "vm", "disk", "add", VM, "--size=8M", "--bus=sata")
        assert "too small" in refused(node, "vm", "disk", "add", VM, "--size=40")
        assert "--size" in refused(node, "vm", "disk", "add", VM, "10G")
        assert "cannot shrink" in refused(node, "vm", "disk", "resize", VM, DISK, "--size=1M")
        after = ask(node, "vm", "show", VM)
        assert (after["machine"], after.get("next")) == (before["machine"], None)
        assert sorted(pool_disks(node)) == ["spare", DISK]
        assert f"master {BRIDGE}" in settled(place).run(["ip", "link", "show", "type", "tun"]).stdout

        # The disk gets a higher epoch than the running VM has.
        vm(place, "create", "later", "--disk=spare", "--memory=32M", "--cpus=1")
        assert "later" in refused(node, "vm", "disk", "add", VM, "spare")
        vm(place, "stop", "later", "--force")
        vm(place, "disk", "remove", "later", "spare")
        vm(place, "set", VM, "--memory=96M")
        vm(place, "disk", "add", VM, "spare")
        vm(place, "nic", "add", VM, f"{BRIDGE},model=e1000e")
        vm(place, "cdrom", VM, iso(place, "first"))
        after = ask(node, "vm", "show", VM)
        assert after["next"] == after["machine"] | {"memory": 96} != after["machine"]
        vm(place, "migrate", VM)
        settled(place, disks=3, nics=2)
        assert keeps_writing(place) == 2


@case(seconds=400)
def test_long_a_guest_ignores_an_unplug(context: Context) -> None:
    """The VM keeps running and can migrate. The device is gone after the next start."""
    with pooled(context) as place, told(context, place):
        start_counter(place)
        vm(place, "disk", "add", VM, "data", "--size=8M")
        assert "did not release" in refused(place.nodes[0], "vm", "disk", "remove", VM, "data")
        assert VM in refused(place.nodes[0], "cluster", "disk", "delete", "data", "--yes")
        vm(place, "migrate", VM)
        settled(place, disks=2)
        assert keeps_writing(place) == 1
        vm(place, "stop", VM, "--force")
        vm(place, "start", VM)
        settled(place)


@case(seconds=400)
def test_long_a_hot_plugged_disk_returns_from_a_failed_migration(context: Context) -> None:
    """The destination fails after the switchover, so the source takes the VM back."""
    with pooled(context) as place, told(context, place):
        start_counter(place)
        vm(place, "disk", "add", VM, "data", "--size=8M")
        source = settled(place, disks=2)
        (destination,) = set(place.nodes) - {source}
        # The destination can attach the disks, but cannot send its epoch to the SAN.
        place.segments[STORAGE].cut(destination.label, "san", f"tcp dport {MACHINE_PORT}")
        source.start([str(source.programs / "sanctum"), "vm", "migrate", VM])
        wait.until("the VM is handed over", lambda: is_handed_over(source, destination), 90)
        place.power_off(destination)
        assert keeps_writing(place) == 1
        assert settled(place, disks=2) is source
        vm(place, "disk", "add", VM, "more", "--size=8M")
        source.kill_service()
        source.serve()
        wait.until("the quorum is back", lambda: peek(source)["quorum"], 60)
        vm(place, "stop", VM, "--force")
        assert there_is(source) == []


def _linux_sees_the_changes(context: Context, *options: str) -> None:
    image = debian.image()
    with two_pools(context) as place:

        def guest(command: str) -> str:
            return debian.run(place, VM, command, seconds=120)

        def sees(condition: str) -> None:
            guest(f"for try in $(seq 150); do {condition} && exit; sleep 0.2; done; dmesg | tail -20; false")

        def pings(nic: str, host: int) -> None:
            sees(f"ip link set {nic} up")
            guest(f"ip address replace {NETS[PUBLIC]}.{host}/24 dev {nic}")
            sees(f"ping -c1 -W1 -I {nic} {NETS[PUBLIC]}.201")

        sanctum(place.nodes[0], "cluster", "pool", "remove", "other")
        sanctum(place.nodes[0], "cluster", "disk", "create", DISK, f"--size={debian.SIZE // MIB}M")
        copy = ["dd", f"if={image}", f"of={disk_file(place, DISK)}", "bs=1M", "conv=notrunc,sparse,fsync"]
        subprocess.run(copy, check=True, capture_output=True, timeout=120)
        hardware = [f"--disk={DISK}", "--cpus=1", f"--memory={debian.MEMORY}", f"--iso={iso(place, 'first')}"]
        vm(place, "create", VM, *hardware, *options)
        boot = debian.wait_for_boot(place, VM)
        disks = len(pool_disks(place.nodes[0]))

        vm(place, "disk", "add", VM, "data", "--size=16M")
        sees("disk=$(grep -l disk2 /sys/block/vd*/serial) && ln -s /dev/$(basename ${disk%/*}) /dev/data")
        vm(place, "disk", "resize", VM, "data", "--size=32M")
        sees(f"[ $(blockdev --getsize64 /dev/data) = {32 * MIB} ]")
        vm(place, "nic", "add", VM, f"{BRIDGE},model=e1000e")
        pings("eth0", 70)
        sees("head -c 9 /dev/sr0 | grep -q first")
        interrupt(owner := settled(place, disks + 1), "DEVICE_TRAY_MOVED", "cdrom", VM, "--empty")
        owner.serve()
        settled(place, disks)
        sees("! head -c 9 /dev/sr0")
        vm(place, "migrate", VM)
        for name in ("second", "first"):
            vm(place, "cdrom", VM, iso(place, name))
            sees(f"head -c 9 /dev/sr0 | grep -q {name}")
        pings("eth0", 70)
        guest("echo written | dd of=/dev/data bs=1M seek=31 conv=fsync")
        assert disk_file(place, "data").read_bytes()[31 * MIB :].startswith(b"written")

        owner = settled(place, disks + 1)
        owner.run(["ip", "link", "add", "lonely", "up", "type", "bridge"])
        vm(place, "nic", "set", VM, "0", "--bridge=lonely")
        guest(f"! ping -c1 -W1 {NETS[PUBLIC]}.201")
        vm(place, "nic", "set", VM, "0", f"--bridge={BRIDGE}")
        pings("eth0", 70)
        vm(place, "nic", "remove", VM, "0")
        sees("[ ! -e /sys/class/net/eth0 ]")
        address = re.findall(r"52:54:[0-9a-f:]+", vm(place, "nic", "add", VM, BRIDGE))[0]
        sees(f"grep -q {address} /sys/class/net/eth0/address")
        interrupt(owner, "DEVICE_DELETED", "disk", "remove", VM, "data")
        owner.serve()
        settled(place, disks)
        sees("[ ! -e /dev/data ]")
        vm(place, "migrate", VM)
        pings("eth0", 71)
        assert debian.wait_for_boot(place, VM) == boot


@case(seconds=900)
def test_long_linux_sees_the_changes_with_bios(context: Context) -> None:
    _linux_sees_the_changes(context)


@case(seconds=900)
def test_long_linux_sees_the_changes_with_uefi(context: Context) -> None:
    """The VM boots from SATA, so the firmware finds the hot-plug bridge empty."""
    _linux_sees_the_changes(context, "--uefi", "--bus=sata")
