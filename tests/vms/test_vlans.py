"""VLAN isolation. A whole node runs in a guest with Debian's kernel, because the test host's may lack VLAN filtering."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

from cluster.guests import BRIDGE, definition
from guest.image import find
from guest.kernel import ARGUMENTS
from guest.newc import Archive
from guest.setting import debian_kernel
from harness import programs
from harness.runner import Context, case

# The interfaces v1, v10 and v20 are hosts in those VLANs. The VM's frames are QEMU's announcements after a resume.
_INIT = f"""#!/bin/busybox sh
/bin/busybox mount -t proc proc /proc
export PATH=/usr/bin:/bin
trap 'tail -8 /log || :; poweroff -f' EXIT
set -e
chmod 755 /
mkdir -p /sys /run /tmp /etc /var/lib
mount -t sysfs sysfs /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t devtmpfs dev /dev
for module in /modules/*; do insmod $module; done
chmod 666 /dev/net/tun
chgrp 36 /dev/vhost-net
chmod 660 /dev/vhost-net
echo 1 >/proc/sys/net/ipv6/conf/default/disable_ipv6
hostname node1
echo root:x:0:0::/:/bin/sh >/etc/passwd
tr -d - </proc/sys/kernel/random/uuid >/etc/machine-id
ip() {{ /usr/bin/ip "$@"; }}
ip link set lo up
ip link add {BRIDGE} up type bridge vlan_filtering 1 mcast_snooping 0
for vlan in 1 10 20; do
    ip link add port$vlan up master {BRIDGE} type veth peer v$vlan
    ip link set v$vlan up
    ip address add 10.0.$vlan.1/24 dev v$vlan
    bridge vlan del dev port$vlan vid 1
    bridge vlan add dev port$vlan vid $vlan pvid untagged
done
set -o pipefail
# Progress bars on the serial console are slow.
sanctum() {{ /usr/bin/sanctum "$@" 2>&1 | cat; }}
retry() {{ for try in $(seq 60); do "$@" && return; sleep 1; done; false; }}
sanctumd init --data-dir /var/lib/sanctum --role node --listen 10.0.1.1:7260
sanctumd run --data-dir /var/lib/sanctum --run-dir /run/node >/log 2>&1 &
retry test -S /var/lib/sanctum/api.sock
sanctum cluster create --name site --sensitivity wide --yes
sanctum cluster role add guest --file /guest.toml --wait 240

# Frames for the VM: the tap interface drops them if the guest has no driver.
frames() {{ cat /sys/class/net/vm*n$1/statistics/tx_[pd]*; }}
probe() {{
    tap=$(basename /sys/class/net/vm*n$1)
    ip link set $tap txqueuelen 1
    hears=
    for vlan in 1 10 20; do
        before=$(frames $1)
        arping -q -c 2 -w 2 -I v$vlan 10.0.$vlan.2 || :
        [ "$before" = "$(frames $1)" ] || hears="$hears $vlan"
    done
    sanctum vm resume guest
    retry sh -c "bridge fdb show dev $tap | grep -q ^52:54"
    sends=$(bridge fdb show dev $tap | awk '/^52:54/ {{ print $3 }}' | xargs)
    echo "RESULT hears$hears, sends $sends, member $(bridge vlan show dev $tap | tail -n +2 | cut -d ' ' -f 2- | xargs)"
}}
probe 0
sanctum vm nic set guest 0 --vlan 20
probe 0
sanctum vm nic set guest 0 --vlan 0
probe 0
sanctum vm nic add guest {BRIDGE},vlan=20,model=e1000e
probe 1
sanctum vm nic add guest {BRIDGE}
# The guest has no driver, so the second queue of each virtio NIC is disabled.
echo "QUEUES $(ip -details link | grep -c 'numqueues 1 numdisabled 1') NICs, vhost-net $(ls -l /proc/[0-9]*/fd 2>&1 | grep -c vhost-net)"
"""


def _initramfs() -> bytes:
    archive = Archive()
    archive.link("bin/sh", "busybox")
    archive.directory("proc")
    archive.node("dev/console", 5, 1)
    archive.copy(find("busybox"), "bin/busybox")
    tools = [Path(find(name)) for name in ("ip", "bridge", "setpriv", "prlimit", "qemu-system-x86_64")]
    tools += [programs.directory() / name for name in ("sanctum", "sanctumd")]
    for tool in tools:
        archive.copy(tool, f"usr/bin/{tool.name}")
    libraries = subprocess.run(["ldd", *tools], capture_output=True, text=True, check=True, timeout=60).stdout
    files = {Path(name) for name in re.findall(r"(/\S+) \(0x", libraries)}
    for pattern in ("lib/*/qemu/accel-tcg-x86_64.so", "share/seabios/bios*.bin", "share/qemu/kvmvapic.bin"):
        files |= set(Path("/usr").glob(pattern))
    for file in files:
        archive.copy(file, str(file.relative_to("/")))
    for number, (name, content) in enumerate(debian_kernel().load_order(["bridge", "veth", "tun", "vhost_net"])):
        archive.file(f"modules/{number}-{name}.ko", content)
    text = definition(memory=32).replace("address =", "vlan = 10, address =").replace("patience = 12", "patience = 120")
    text = text.replace("processors = 1", "processors = 2")
    archive.file("guest.toml", text.encode())
    archive.file("init", _INIT.encode(), 0o755)
    return archive.bytes()


@case(seconds=600)
def test_a_tagged_nic_is_in_its_vlan_and_no_other(context: Context) -> None:
    """At the start, after a change of the tag, after its removal, and on a hot-plugged NIC. Virtio NICs have vhost-net queues."""
    initramfs, console = context.directory / "node.cpio", context.directory / "console"
    initramfs.write_bytes(_initramfs())
    context.cleanup.callback(initramfs.unlink)
    qemu = "qemu-system-x86_64 -nodefaults -display none -no-reboot -m 2G -smp 2".split()
    boot = ["-kernel", debian_kernel().image, "-initrd", initramfs, "-append", ARGUMENTS, "-serial", f"file:{console}"]
    subprocess.run([*qemu, *boot], check=True, timeout=500)
    output = console.read_text(errors="replace")
    expected = [f"hears {vlan}, sends {vlan}, member {vlan} PVID Egress Untagged" for vlan in (10, 20, 1, 20)]
    assert re.findall(r"RESULT (.*)", output) == expected, output[-3000:]
    assert re.findall(r"QUEUES (.*)", output) == ["2 NICs, vhost-net 4"], output[-3000:]
