"""Creating, cloning and deleting VMs and disks in a pool."""

from __future__ import annotations

import json
import re
import time

from cluster.clustered import ask, role, sanctum
from cluster.guests import boot_sector
from harness import wait
from harness.model import MIB
from harness.runner import Context, case
from vms import debian
from vms.site import BRIDGE, disk_file, pool_directory, pool_disks, pooled, refused

KEY = 'ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA admin: "x"'


def hardware(node, vm):
    return ask(node, "vm", "show", vm)["machine"]


def check_refusals(node):
    before = pool_disks(node)
    (node.srv / "plain.txt").write_text("packages: [vim]\n")
    for message, words in {
        "already exists": ("web", "--disk=1G"),
        "invalid name": ("a b", "--disk=1G"),
        "with a unit": ("x", "--disk=40"),
        "pool other does not exist": ("x", "--disk=1G", "--pool=other"),
        "invalid VLAN tag": ("x", "--disk=1G", f"--nic={BRIDGE},vlan=4095"),
        "sanctum vm import": ("x", "--disk=cloud.img"),
        "not in the subnet": (
            "x",
            "--disk=1G",
            f"--nic={BRIDGE}=00155D010204",
            "--ip=10.9.0.5/24",
            "--gateway=10.8.0.1",
        ),
        "invalid host name": ("x", "--disk=1G", "--hostname=a: b"),
        "#cloud-config": ("x", "--disk=1G", "--user-data=/srv/plain.txt"),
        "not an OpenSSH public key": ("x", "--disk=1G", "--ssh-key=/srv/plain.txt"),
    }.items():
        assert message in refused(node, "vm", "create", *words)
    assert ask(node, "event", "list", "--code=task-failed") == [], "a mistyped request must not alert"
    assert "name web is already in use" in refused(node, "vm", "clone", "web", "web")
    assert "it is running" in refused(node, "vm", "delete", "web", "--delete-disks", "--yes")
    assert "in use by role web" in refused(node, "cluster", "disk", "delete", "web-disk0", "--yes")
    assert "in use by disk" in refused(node, "cluster", "pool", "remove", "main")
    assert pool_disks(node).keys() == before.keys()


def check_windows_preset(node):
    sanctum(node, "vm", "create", "win", "--disk=64G", "--os=windows11", "--offline")
    win = hardware(node, "win")
    assert all(win[key] for key in ("secure-boot", "tpm", "variables", "hyperv", "generation-id", "local-time"))
    assert (win["memory"], win["drives"][0]["bus"], win["cards"][0]["model"]) == (4096, "sata", "e1000e")
    sanctum(node, "vm", "delete", "win", "--delete-disks", "--yes")


def check_clone(place, node):
    sanctum(node, "vm", "template", "web")
    assert "is a template" in refused(node, "vm", "start", "web")
    (node.srv / "key.pub").write_text(KEY + "\r\n", encoding="utf-16")
    (node.srv / "user.yaml").write_text("\r\n#cloud-config\r\npackages: [vim]\r\n", encoding="utf-8-sig")
    sanctum(node, "vm", "clone", "web", "copy", "--ssh-key=/srv/key.pub", "--user-data=/srv/user.yaml")
    original, copy = hardware(node, "web"), hardware(node, "copy")
    assert copy["identity"] != original["identity"]
    assert copy["cards"][0]["address"] != original["cards"][0]["address"]
    assert disk_file(place, "copy-disk0").read_bytes() == disk_file(place, "web-disk0").read_bytes()
    seed = disk_file(place, "copy-cloud-init").read_bytes()
    assert b"\0#cloud-config\npackages: [vim]\n\0" in seed
    meta = json.loads(re.search(rb'\{"instance-id[^\0]*', seed)[0])
    assert meta == {"instance-id": copy["identity"], "local-hostname": "copy", "public-keys": [KEY]}
    sanctum(node, "vm", "delete", "copy", "--delete-disks", "--yes")


def check_orphans(place, node):
    sanctum(node, "vm", "delete", "web")
    sanctum(node, "cluster", "disk", "remove", "web-disk0")
    assert "1 orphaned" in sanctum(node, "cluster", "pool", "list")
    wait.until("the orphan is reported", lambda: "main" in sanctum(node, "health", check=False), 90, 0.5)
    assert "pool-orphans" in sanctum(node, "health", "--output=json", check=False)
    sanctum(node, "cluster", "pool", "adopt", "main", "web-disk0", "--name=found")
    assert disk_file(place, "found").read_bytes().startswith(boot_sector())
    in_use = pool_disks(node)["found"]["id"]
    assert "has no orphan" in refused(node, "cluster", "pool", "delete-orphan", "main", in_use, "--yes")
    sanctum(node, "cluster", "disk", "remove", "found")
    sanctum(node, "cluster", "pool", "delete-orphan", "main", "web-disk0", "--yes")


@case(seconds=400)
def test_a_vm_from_creation_to_deletion(context: Context) -> None:
    with pooled(context) as place:
        node, other = place.nodes
        empty = set(pool_directory(place).iterdir())
        sanctum(node, "vm", "create", "web", "--disk=8M", "--memory=64M", "--cpus=1", f"--nic={BRIDGE}", "--offline")
        file = disk_file(place, "web-disk0")
        with file.open("r+b") as disk:
            disk.write(boot_sector())
        before = file.read_bytes()
        sanctum(other, "vm", "start", "web")
        wait.until("the guest writes", lambda: file.read_bytes() != before, 60, 0.2)
        sanctum(node, "vm", "pause", "web")
        check_refusals(other)
        sanctum(node, "vm", "stop", "web", "--force")
        check_windows_preset(node)
        check_clone(place, other)
        check_orphans(place, node)
        sanctum(node, "cluster", "pool", "remove", "main")
        assert set(pool_directory(place).iterdir()) == empty


@case(seconds=400)
def test_long_a_pool_disk_serves_another_role(context: Context) -> None:
    with pooled(context) as place:
        node = place.nodes[0]

        def on_owner(script):
            owner = next(one for one in place.nodes if one.label == role(node, "files")["node"])
            return owner.run(["sh", "-c", script]).stdout

        sanctum(node, "cluster", "disk", "create", "data", "--size=64M", "--format=ext4")
        sanctum(node, "cluster", "role", "create", "files", "--disk=data", "--mount=/mnt/data")
        on_owner("echo kept >/mnt/data/file")
        assert "cannot shrink" in refused(node, "cluster", "disk", "resize", "data", "--size=32M")
        sanctum(node, "cluster", "disk", "resize", "data", "--size=128M")
        sanctum(node, "cluster", "role", "move", "files")
        assert on_owner("cat /mnt/data/file") == "kept\n"
        assert int(on_owner("blockdev --getsize64 $(findmnt -no SOURCE /mnt/data)")) == 128 * MIB


@case(seconds=900)
def test_clones_on_xfs_share_data_and_get_host_names(context: Context) -> None:
    image = debian.image()
    with pooled(context, xfs=True) as place:
        node, names = place.nodes[0], [f"web{number}" for number in range(10)]
        options = (f"--memory={debian.MEMORY}", "--cpus=1", f"--nic={BRIDGE}")
        sanctum(node, "vm", "import", "debian", str(image), *options, seconds=300)
        sanctum(node, "vm", "template", "debian")
        free, start = ask(node, "cluster", "pool", "show", "main")["free"], time.monotonic()
        sanctum(node, "vm", "clone", "debian", *names, "--cloud-init", seconds=300)
        context.note(f"ten clones in {time.monotonic() - start:.1f} s")
        assert free - ask(node, "cluster", "pool", "show", "main")["free"] < 64 * MIB

        (node.srv / "key.pub").write_text(KEY)
        network = ("--ip=10.99.0.5/24", "--gateway=10.99.0.1", "--dns=10.99.0.2", "--ssh-key=/srv/key.pub")
        sanctum(node, "vm", "clone", "debian", "static", "--hostname=mail", *network)
        sanctum(node, "vm", "delete", "debian", "--delete-disks", "--yes")
        sanctum(node, "vm", "start", "web7")
        assert debian.run(place, "web7", "hostname").strip() == "web7"
        sanctum(node, "vm", "start", "static")
        assert debian.run(place, "static", "hostname").strip() == "mail"
        assert "10.99.0.5/24" in debian.run(place, "static", "cat /etc/network/interfaces.d/*")
        assert KEY in debian.run(place, "static", "cat /home/*/.ssh/authorized_keys")
