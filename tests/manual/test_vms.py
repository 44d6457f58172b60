"""The pages about pools and virtual machines."""

import json
import tarfile

import pytest

from guest import appliance
from harness import wait
from manual import pages
from manual.test_cluster import owner
from vms import file_systems, images, sources
from vms.secure_boot import provide_template

SECONDS = 60
pytestmark = pytest.mark.timeout(600)


def query(host, command):
    return json.loads(host.check(f"sanctum {command} --json"))


@pytest.fixture
def node(site):
    """The first node of a cluster, with the files that the examples use."""
    template = provide_template()
    for name in ("node1", "node2"):
        site.host(name).check(f"install -D -t /usr/share/sanctum /run/programs/{template.name}")
    site.follow(pages.commands("cluster", "Create a cluster"))
    first = site.host("node1")
    images.counter_disk(first.home / "guest.raw", 4 << 20)
    first.check("qemu-img convert -O qcow2 guest.raw debian.qcow2")
    images.iso(first.home / "debian.iso")

    def have_qemu():
        return all("machines" in one for one in query(first, "cluster status")["nodes"])

    wait.until("the nodes have reported their QEMU", have_qemu, SECONDS)
    return first


@pytest.fixture
def pool(site, node):
    site.follow(pages.commands("pools", "Create and grant a pool"))


def content(site, name):
    """The data of a disk in the pool `main`."""
    (disk,) = [one for one in query(site.host("node1"), "cluster pool show main")["disks"] if one["name"] == name]
    (file,) = site.host("san1").machine.srv.glob(f"pool/*{disk['id']}.img")
    return file.read_bytes()


def counted(site, vm):
    """The guest's counter, and how often the guest has booted."""
    sector = content(site, f"{vm}-disk0")[512:520]
    return int.from_bytes(sector[:4], "little"), int.from_bytes(sector[4:], "little")


def wait_for_guest(site, vm):
    before, _ = counted(site, vm)
    wait.until(f"the guest of {vm} counts", lambda: counted(site, vm)[0] > before, SECONDS)


def test_long_pools(site, node):
    outputs = site.follow(pages.commands("pools"))
    assert "20 GiB" in outputs["san1# sanctum pool show main"]
    assert query(node, "cluster pool list") == query(site.host("san1"), "pool list") == []


def test_long_vms(site, node):
    commands = pages.commands("vms")
    (migration,) = pages.starting("vms", "sanctum vm migrate")
    site.follow(commands[: commands.index(migration)])
    wait_for_guest(site, "mail")
    site.follow([migration])
    wait_for_guest(site, "mail")
    assert (owner(site, "mail"), counted(site, "mail")[1]) == ("node2", 1)
    site.follow(commands[commands.index(migration) + 1 :])
    assert owner(site, "intranet")
    assert owner(site, "db")


def test_long_import(site, node, pool):
    sources.hyper_v(node.home / "export/mail", {"mail.vhdx": node.home / "guest.raw"})
    datastore = images.counter_disk(node.home / "db.raw")
    sources.esxi(node.home / "datastore/db", datastore)
    descriptor = images.descriptor(["wiki.vmdk"], images.item(17, HostResource="ovf:/disk/d0"))
    images.ova(node.home / "wiki.ova", descriptor, {"wiki.vmdk": images.vmware_stream(node.home / "guest.raw", node.home)})
    outputs = site.follow(pages.commands("vm-import"))
    assert content(site, "wiki-disk0") == (node.home / "guest.raw").read_bytes()
    assert content(site, "db-disk0") == datastore.read_bytes()
    assert content(site, "mail-copy-disk0") == content(site, "mail-disk0")
    assert "debian.iso" in outputs["node1# sanctum vm iso list"]


def test_long_windows(site, node, pool):
    images.iso(node.home / "windows.iso")
    site.follow(pages.commands("windows-guests"))
    assert owner(site, "desktop")
    assert query(node, "vm show desktop")["machine"]["secure-boot"]
    assert "new-tpm" in node.check("sanctum vm show desktop --definition")


def test_long_templates(site, node, pool):
    node.write("id_ed25519.pub", "ssh-ed25519 AAAAtestonly anna@desk\n")
    site.follow(pages.commands("vm-templates"))
    for clone in ("web1", "web2"):
        wait_for_guest(site, clone)
    assert counted(site, "debian") == (0, 0)
    assert b"anna@desk" in content(site, "mail-cloud-init")


def test_long_devices(site, node, pool):
    node.check("sanctum vm create mail --disk 8M --iso debian.iso --memory 64M --nic br0")
    grant = pages.commands("pools", "Create and grant a pool")
    site.follow(pages.Command(one.host, one.line.replace("main", "fast").replace("/pool", "/fast")) for one in grant)
    commands = pages.commands("vm-devices")
    removal = commands.index(pages.commands("vm-devices", "Remove a device")[0])
    site.follow(commands[:removal])
    assert query(node, "vm show mail")["disks"] == ["mail-disk0", "archive"]
    # This VM has no operating system that could release a device.
    node.check("sanctum vm stop mail --force")
    site.follow(commands[removal:])
    assert query(node, "vm show mail")["disks"] == ["mail-disk0"]
    assert [(one["name"], one["size"]) for one in query(node, "cluster pool show fast")["disks"]] == [("archive", 2 << 30)]


def test_long_backup(site, node, pool):
    site.follow(pages.starting("backup", "install -d", "(umask", "sanctum backup repository create"))
    node.check("sanctum vm import mail debian.qcow2 --memory 64M --start")
    wait_for_guest(site, "mail")
    site.follow(pages.commands("vm-backup"))
    assert 0 < counted(site, "mail-test")[0] < counted(site, "mail")[0]
    assert sorted(backup["vm"] for backup in query(node, "vm backup list")) == ["mail", "mail", "mail-test"]


def test_long_file_restore(site, node, pool, tmp_path):
    san = site.host("san1")
    appliance.copy_kernel(san.home / "kernel")
    san.check("cp -r kernel/lib/modules /usr/lib && chmod -R a+rX /usr/lib/modules")
    site.follow(pages.starting("backup", "install -d", "(umask", "sanctum backup repository create"))
    site.follow(pages.starting("vm-backup", "sanctum pool set"))
    file_systems.build(node.home / "mail.raw", tmp_path, 0)
    node.check("sanctum vm import mail mail.raw --memory 64M && sanctum vm backup run mail")
    *commands, close = pages.commands("file-restore")
    site.follow(commands)
    with tarfile.open(node.home / "etc.tar") as archive:
        assert archive.extractfile("./hosts").read() == (node.home / "hosts").read_bytes() == b"sda1"
    root = "/proc/$(pgrep -f ^[^\\ ]*qemu-system)/root"
    san.check(f"test -d {root}/usr && ! test -e {root}/srv -o -e {root}/var/lib/sanctum -o -e {root}/run/sanctum/san/api.sock")
    site.follow([close])
    wait.until("the reader ends", lambda: "qemu" not in san.check("ps -eo comm"), SECONDS)
