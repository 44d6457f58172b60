"""The host agent in a guest, with ifupdown, systemd-networkd, real disks, Samba and the kernel's NFS server."""

import json

from harness import wait
from harness.runner import case
from packages.build import build
from packages.tree import fresh, needs_root
from units.machine import furnish, installed

SLOW = 240
MODULES = ["bridge", "bonding", "8021q", "crc32c_generic", "xfs", "autofs4", "nfsd", "nfsv4", "cmac", "ctr", "ccm", "ghash_generic", "gcm", "sha512_generic", "nls_utf8", "cifs"]
PACKAGES = ["udev", "dbus", "ifupdown", "isc-dhcp-client", "iputils-ping", "xfsprogs", "cifs-utils", "samba", "nfs-kernel-server"]
#: ens16 has a DHCP server and the gateway. ens17 has a carrier, but leads nowhere.
NICS = [
    *("-netdev", "user,id=lan,net=10.0.5.0/24,ipv6=off", "-device", "virtio-net-pci,netdev=lan,romfile=,addr=0x10,mac=52:54:00:88:01:01"),
    *("-netdev", "hubport,id=dead,hubid=1", "-device", "virtio-net-pci,netdev=dead,romfile=,addr=0x11,mac=52:54:00:88:01:02"),
]
ADDRESS = "10.0.5.15/24"
SMB = "[global]\nserver role = standalone server\n[VM backups]\npath = /srv/smb\nread only = no\n"


def run(guest, line):
    return guest.run(line, SLOW).good()


def refusal(guest, command):
    return run(guest, f"! sanctum {command}")


def network(guest):
    shown = json.loads(run(guest, "sanctum host network show --json"))
    return shown, {link["name"]: (link["master"], link["mtu"], link["addresses"]) for link in shown["links"] if link["name"] not in ("eth0", "ens2", "bond0")}


def is_connected(guest):
    return guest.run("ping -c1 -W2 10.0.5.2 && ip route | grep default").code == 0


def started(guest, unit="sanctum-san"):
    wait.until(f"{unit} runs", lambda: guest.run(f"systemctl is-active {unit}").code == 0, SLOW, step=1)
    return guest


def builds_and_removes_interfaces(guest, boot):
    """Returns the guest after its reboots."""
    plain = network(guest)[1]
    assert plain["ens16"] == (None, 1500, [ADDRESS])
    run(guest, "sanctum host network bridge br0 ens16")
    guest = started(boot())
    shown, links = network(guest)
    assert "restarted before the confirmation" in shown["undone"]
    assert "failed" not in shown["undone"]
    assert links == plain
    assert is_connected(guest)

    # The bond must not choose the NIC that leads nowhere.
    for change in ("bond team0 ens16 ens17", "bridge br0 team0", "mtu br0 9000", "vlan br0 20", "address vlan20 10.0.20.1/24"):
        run(guest, f"sanctum host network {change} && ip link set team0 type bond active_slave ens16 && sanctum host network confirm")
    built = {"ens16": ("team0", 9000, []), "ens17": ("team0", 9000, []), "team0": ("br0", 9000, []), "br0": (None, 9000, [ADDRESS]), "vlan20": (None, 9000, ["10.0.20.1/24"])}
    assert network(guest)[1] == built
    guest = started(boot())
    run(guest, "ip link set team0 type bond active_slave ens16")
    wait.until("the interfaces are back", lambda: network(guest)[1] == built, SLOW, step=1)
    assert is_connected(guest)
    run(guest, "sanctum portal create vlan 10.0.20.1")
    assert "listens" in refusal(guest, "host network remove vlan20")
    run(guest, "sanctum portal delete vlan --yes")
    for change in ("remove vlan20", "mtu br0 1500", "remove br0", "remove team0"):
        run(guest, f"sanctum host network {change} && (ip link set team0 type bond active_slave ens16; sanctum host network confirm)")
    assert network(guest)[1] == plain
    return guest


def undoes_a_change_that_cuts_it_off(guest):
    """The bond's first member leads nowhere. With DHCP the address does not return, and with a static one the gateway is lost."""
    assert "was undone" in refusal(guest, "host network bond team0 ens17 ens16")
    assert is_connected(guest)
    run(guest, f"ifdown ens16 && sed -i 's|dhcp|static\\n address {ADDRESS}\\n gateway 10.0.5.2|' /etc/network/interfaces && ifup ens16 && sync")
    before = run(guest, "cat /etc/network/interfaces")
    run(guest, "sanctum host network bond team0 ens17 ens16")
    assert not is_connected(guest)
    assert "gateway" in refusal(guest, "host network confirm")
    wait.until("the host is back", lambda: is_connected(guest), SLOW, step=1)
    wait.until("the change is undone", lambda: "60 seconds" in guest.run("sanctum host network show", SLOW).output, SLOW, step=1)
    assert run(guest, "cat /etc/network/interfaces") == before


def mounts_disks_and_shares(guest, boot):
    run(guest, "mkfs.ext4 -q /dev/vdc && echo secret | dd of=/dev/vdd conv=fsync && sanctum site create office")
    assert [disk["serial"] for disk in json.loads(run(guest, "sanctum host mount list --json"))["disks"]] == ["EMPTY", "USED", "RAW"]
    for options, reason in (("vda --destroy-data vda", "mounted"), ("vdc", "--destroy-data USED"), ("vdc --destroy-data vdc", "serial number"), ("RAW", "unrecognized data")):
        assert reason in refusal(guest, f"site add-pool bad --disk {options}")
    assert "ext4" in run(guest, "blkid -p /dev/vdc")
    run(guest, "sanctum site add-pool main --disk /dev/vdb && sanctum host mount add luns --disk USED --destroy-data USED")
    assert "pool main" in refusal(guest, "host mount remove main")
    run(guest, "echo kept >/srv/sanctum/luns/file && sanctum host mount remove luns && sanctum host mount add luns --disk USED")
    assert run(guest, "cat /srv/sanctum/luns/file").strip() == "kept"

    run(guest, "useradd anna && install -d -o anna /srv/smb /srv/nfs && printf 'pass, word\\npass, word\\n' | smbpasswd -s -a anna")
    run(guest, 'echo "/srv/nfs 127.0.0.1(rw,all_squash,anonuid=$(id -u anna),no_subtree_check)" >/etc/exports && systemctl enable --now smbd nfs-server')
    run(guest, "echo 'pass, word' >/root/smb && echo test-only-password >/root/password")
    smb = "site add-repository smb --share '//127.0.0.1/VM backups' --user anna --password-file /root/password --secret-file"
    assert "cannot mount" in refusal(guest, f"{smb} /root/password")
    assert "smb" not in run(guest, "cat /etc/fstab")
    run(guest, f"sanctum {smb} /root/smb && sanctum site add-repository nfs --share 127.0.0.1:/srv/nfs --password-file /root/password")
    run(guest, "sanctum site backup set smb --passphrase-file /root/password && sanctum host mount remove luns && sync")
    assert "cannot mount" in refusal(guest, f"{smb} /root/password")
    assert "pass, word" not in run(guest, "cat /etc/fstab; journalctl --no-pager")

    guest = boot()
    for unit in ("sanctum-san", "sanctum-node", "smbd", "nfs-server"):
        started(guest, unit)
    wait.until("the site is back", lambda: guest.run("sanctum site backup set nfs --passphrase-file /root/password", SLOW).code == 0, SLOW, step=2)
    run(guest, "sanctum backup verify --repository smb && sanctum cluster disk create data --size 8M && ls /srv/nfs/sanctum/config")
    assert run(guest, "findmnt -no FSTYPE /srv/sanctum/main").strip() == "xfs"
    assert "luns" not in run(guest, "cat /etc/fstab /proc/mounts")


@case(seconds=3000)
def test_networks_disks_and_shares(context):
    needs_root()
    disks = []
    for serial in ("EMPTY", "USED", "RAW"):
        with (context.directory / serial).open("wb") as image:
            image.truncate(1 << 30)
        disks += ["-drive", f"file={context.directory / serial},format=raw,if=none,id={serial}", "-device", f"virtio-blk-pci,drive={serial},serial={serial},addr={0x12 + len(disks) // 4:#x}"]
    with fresh(context) as tree:
        tree.apt("install", *tree.take(build(context, "0.1.0")), *PACKAGES)
        furnish(tree)
        tree.run("systemctl", "disable", "smbd", "nmbd", "samba-ad-dc", "nfs-server")
        tree.place("/etc/samba/smb.conf").write_text(SMB)
        tree.place("/etc/network/interfaces").write_text("auto lo\niface lo inet loopback\n\nallow-hotplug ens16\niface ens16 inet dhcp\n")
        tree.place("/etc/systemd/network/20-lan.network").write_text("[Match]\nName=ens16\n\n[Network]\nDHCP=ipv4\n")
        with installed(context, tree, MODULES, devices=[*NICS, *disks]) as boot:
            guest = boot()
            wait.until("the host has its address", lambda: is_connected(guest), SLOW, step=1)
            run(guest, "sanctum site prepare --san --listen 10.0.2.15 && sync")
            assert network(guest)[0]["manager"] == "ifupdown"
            undoes_a_change_that_cuts_it_off(guest)
            guest = builds_and_removes_interfaces(guest, boot)

            run(guest, "ifdown -a --exclude lo; : >/etc/network/interfaces; systemctl enable --now systemd-networkd && sync")
            wait.until("the host has its address", lambda: is_connected(guest), SLOW, step=1)
            assert network(guest)[0]["manager"] == "systemd-networkd"
            guest = builds_and_removes_interfaces(guest, boot)
            mounts_disks_and_shares(guest, boot)
