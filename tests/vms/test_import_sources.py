"""Import from folders, chains, archives and URLs."""

from __future__ import annotations

import gzip
import hashlib
import os
import shutil
import struct
import subprocess
import zipfile

from cluster.clustered import ask, sanctum
from harness import wait
from harness.model import MIB
from harness.runner import Context, case
from unattended.domain import issue_certificate
from vms import debian, images, sources
from vms.images import item, patch, qemu_img
from vms.site import BRIDGE, pool_disks, pooled, refused
from vms.test_import import DISK, SMALL, assert_clean, assert_counts, assert_holds, hardware

URL = "http://127.0.0.1:8099"
SECOND_NIC = {"ethernet1_present": "TRUE", "ethernet1_networkName": "DMZ", "ethernet1_startConnected": "FALSE"}


def shell(directory, line):
    subprocess.run(["sh", "-ec", line], cwd=directory, check=True, timeout=600, stdout=subprocess.DEVNULL)


def serve(node):
    node.start(["python3", "-m", "http.server", "--bind=127.0.0.1", "--directory=/srv", "8099"])
    wait.until("the web server", lambda: node.run(["curl", "-sf", URL], check=False).returncode == 0, 60, 0.2)


def check(place, source, *disks, options=()):
    """Imports a source, compares the VM's disks with these raw files, and deletes it."""
    node = place.nodes[0]
    sanctum(node, "vm", "import", "x", source, "--new-identity", *options, seconds=180)
    vm = hardware(node, "x")
    assert len(vm["drives"]) == len(disks), source
    for number, raw in enumerate(disks):
        assert_holds(place, f"x-disk{number}", raw)
    sanctum(node, "vm", "delete", "x", "--delete-disks", "--yes")
    return vm


def check_esxi(place, raw):
    node = place.nodes[0]
    keys = {"guestOS": "freebsd-64", "sound_present": "TRUE", "annotation": "Payroll|0D|0AAsk first", **SECOND_NIC}
    folder = sources.esxi(node.srv / "db", raw, **keys)
    qemu_img("compare", "-F", "raw", folder / "db-000002.vmdk", raw)
    report = ask(node, "vm", "import", "db", "/srv/db", "--dry-run", "--cpus=2")["report"]
    assert {f"BIOS UUID: {sources.UUID}", "NIC 1 link: disconnected"} <= set(report["kept"])
    assert {"vCPUs: 2 instead of 1", "disk bus: sata instead of scsi"} <= set(report["changed"])
    dropped = {line.split(" is not")[0] for line in report["dropped"]}
    assert dropped == {"device sound", "db.nvram", "db-Snapshot1.vmsn"}
    assert_clean(node)
    sanctum(node, "vm", "import", "db", "/srv/db", f"--network=dmz={BRIDGE},vlan=7")
    assert_holds(place, "db-disk0", raw)
    assert ask(node, "vm", "show", "db")["notes"] == "Payroll\nAsk first"
    vm = hardware(node, "db")
    assert vm["bios-uuid"] == sources.UUID != vm["identity"]
    nics = [(card["model"], card.get("vlan"), card.get("disconnected")) for card in vm["cards"]]
    assert (nics, vm["cards"][0]["address"]) == ([("vmxnet3", None, None), ("e1000", 7, True)], sources.MAC)
    # ESXi's own permissions keep qemu-img from opening the files.
    shell(folder, "chmod 600 *")
    for name in ("db.vmx", "db-flat.vmdk"):
        assert "bios-uuid" not in check(place, f"/srv/db/{name}", raw)
    check(place, "/srv/db/db.vmdk", folder / "db-flat.vmdk", options=["--ignore-snapshots"])
    for damage, reason in (
        ("sed -i s/db-000002/db/ db.vmx", "newer data than db.vmdk"),
        ("sed -i s/^CID=.*/CID=9/ db.vmdk", "CID mismatch"),
        ("rm db-000001.vmdk", "its parent db-000001.vmdk is not among"),
        ("truncate -s -512 db-000001-delta.vmdk", "delta.vmdk is truncated"),
        ("truncate -s -512 db-000002-sesparse.vmdk", "sesparse.vmdk is truncated"),
    ):
        shell(node.srv, f"rm -rf bad; cp -a db bad; cd bad; {damage}")
        assert reason in refused(node, "vm", "import", "x", "/srv/bad")


def check_hyper_v(place, raw, data):
    node, boot = place.nodes[0], sources.copy(raw, place.nodes[0].srv / "active")
    patch(boot, 446, b"\x80")
    folder = sources.hyper_v(node.srv / "mail", {"data.vhdx": data, "system.vhdx": boot})
    check(place, "/srv/mail", boot, data)
    disks = folder / "Virtual Hard Disks"
    child = shutil.copy(disks / "system.vhdx", disks / "child.vhdx")
    assert "both have a boot loader" in refused(node, "vm", "import", "x", "/srv/mail")
    images.make_differencing(child, ".\\system.vhdx")
    for name in (child.name, f"system_{sources.UUID}.avhdx"):
        child = child.rename(disks / name)
        for source in ("/srv/mail", "/srv/mail/Virtual Hard Disks/system.vhdx"):
            assert "Merge-VHD" in refused(node, "vm", "import", "x", source)
    (disks / "Checkpoints").mkdir()
    child.rename(disks / "Checkpoints" / child.name)
    assert "Merge-VHD" in refused(node, "vm", "import", "x", "/srv/mail/Virtual Hard Disks/system.vhdx")


def check_downloads(place, raw):
    node = place.nodes[0]
    shell(node.srv, "xz -0 <source >cloud.img.xz; head -c 99999 cloud.img.xz >cut.img.xz")
    serve(node)
    digest = hashlib.sha512((node.srv / "cloud.img.xz").read_bytes()).hexdigest()
    check(place, f"{URL}/cloud.img.xz?key=1", raw, options=[f"--checksum={digest.upper()}  cloud.img.xz"])
    for words, reason in (
        ([f"{URL}/cloud.img.xz", f"--checksum=sha256:{'0' * 64}"], "does not match the given checksum"),
        ([f"{URL}/cloud.img.xz", "--unpack-limit=8M"], "expands beyond the limit"),
        ([f"{URL}/cut.img.xz"], "Unexpected end of input"),
        ([f"{URL}/missing.img"], "404"),
        (["file:///srv/source"], "URL is invalid"),
    ):
        assert reason in refused(node, "vm", "import", "x", *words)
    issue_certificate(node.srv, "127.0.0.1")
    node.start(["sh", "-c", "cd /srv; exec openssl s_server -quiet -WWW -accept 127.0.0.1:8443 -cert server.pem -key server.key"])
    secure = "https://127.0.0.1:8443/cloud.img.xz"
    wait.until("the server is not trusted", lambda: "certificate" in refused(node, "vm", "import", "x", secure), 60, 0.2)
    sanctum(node, "outgoing", "set", "--ca-file=/srv/ca.pem")
    check(place, secure, raw)


def check_zip(place, raw):
    node, path = place.nodes[0], place.nodes[0].srv / "vm.zip"

    def write(name):
        with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED) as archive:
            archive.writestr("Büro 1/", "")
            archive.writestr("Büro 1/read me.txt", "hello")
            archive.writestr(name, raw.read_bytes())

    write("../disk.img")
    assert "outside itself" in refused(node, "vm", "import", "x", "/srv/vm.zip")
    write("Büro 1/disk.img")
    check(place, "/srv/vm.zip", raw)
    assert "expands beyond" in refused(node, "vm", "import", "x", "/srv/vm.zip", "--unpack-limit=8M")
    patch(path, MIB // 4, b"damage")
    assert "cannot unpack vm.zip" in refused(node, "vm", "import", "x", "/srv/vm.zip")


def assert_no_spool(node):
    line = ["sh", "-c", "ls -l /proc/[0-9]*/fd | grep /uploads/"]
    wait.until("the unpacked files are closed", lambda: not node.run(line, check=False).stdout, 30, 0.2)


@case(seconds=600)
def test_folders_archives_and_urls_give_the_current_data(context: Context) -> None:
    with pooled(context) as place:
        node = place.nodes[0]
        raw, data = images.counter_disk(node.srv / "source"), images.counter_disk(node.srv / "second", 8 * MIB)
        (node.srv / "blank.img").write_bytes(bytes(MIB))
        assert "no boot loader" in sanctum(node, "vm", "import", "x", "/srv/blank.img", "--dry-run")
        assert "no boot loader" not in sanctum(node, "vm", "import", "x", "/srv/source", "--dry-run")
        check_esxi(place, raw)
        check_hyper_v(place, raw, data)
        check_downloads(place, raw)
        check_zip(place, raw)
        assert_clean(node, ["db-disk0"])
        assert_no_spool(node)


def check_chains(place, raw):
    node, large = place.nodes[0], images.counter_disk(place.nodes[0].srv / "large", 5 << 30)
    for kind in ("twoGbMaxExtentSparse", "twoGbMaxExtentFlat"):
        sources.copy(large, node.srv / kind / "a.vmdk", "vmdk", "-o", f"subformat={kind}")
        (node.srv / kind / f"a-{kind[14].lower()}003.vmdk").chmod(0o600)
        check(place, f"/srv/{kind}/a.vmdk", large)
    # A guest can make its raw disk look like an image.
    patch(sources.copy(raw, node.srv / "kvm/base.img"), 0, struct.pack(">4sI", b"QFI\xfb", 3))
    shell(
        node.srv / "kvm",
        "qemu-img create -f qcow2 -b base.img -F raw vm.snap1; qemu-io -c 'write -P 1 1M 128k' vm.snap1;"
        "qemu-img create -f qcow2 -b vm.snap1 -F qcow2 vm.qcow2 40M; qemu-io -c 'write -z 1M 64k' vm.qcow2;"
        "qemu-img convert vm.qcow2 ../expected; qemu-img rebase -u -b /gone/base.img -F raw vm.snap1",
    )
    for source in ("/srv/kvm", "/srv/kvm/vm.qcow2"):
        check(place, source, node.srv / "expected")
        shell(node.srv / "kvm", "chmod 600 *")
    shell(
        sources.copy(raw, node.srv / "desktop/a.vmdk", "vmdk").parent,
        "qemu-img create -f vmdk -b a.vmdk -F vmdk a-000001.vmdk; qemu-io -c 'write -P 2 1M 4k' a-000001.vmdk;"
        "qemu-img convert a-000001.vmdk ../expected",
    )
    check(place, "/srv/desktop/a.vmdk", node.srv / "expected")
    assert "import vm.qcow2 for the current state" in refused(node, "vm", "import", "x", "/srv/kvm/vm.snap1")
    shell(node.srv, "mkdir gold; cd gold; cp ../source base.img; qemu-img create -f qcow2 -b base.img -F raw web.qcow2")
    plan = node.run([str(node.programs / "sanctum"), "vm", "import", "x", "/srv/gold/base.img", "--dry-run"])
    assert "web.qcow2 is based on" in plan.stderr
    check(place, "/srv/gold/base.img", raw)


def check_ovf(place, raw, data):
    node, folder = place.nodes[0], place.nodes[0].srv / "ovf"
    packed = gzip.compress(images.vmware_stream(raw, node.srv))
    chunks = {f"disks/a.vmdk.gz.{n:09}": packed[n * 400_000 :][:400_000] for n in range(3)}
    ovf = images.descriptor(["disks/a.vmdk.gz"], DISK).replace('"f0"', '"f0" ovf:compression="gzip"', 1)
    for members in ({"disks/a.vmdk.gz": packed}, chunks):
        images.ova(node.srv / "vm.ova", ovf, members)
        check(place, "/srv/vm.ova", raw)
    shell(node.srv, "mkdir ovf; tar -xf vm.ova -C ovf")
    check(place, "/srv/ovf", raw)
    (folder / "disks/a.vmdk.gz.000000001").unlink()
    assert "000000001 is missing" in refused(node, "vm", "import", "x", "/srv/ovf")

    second = f"<VirtualHardwareSection>{item(17, HostResource='ovf:/disk/d1')}</VirtualHardwareSection>"
    ovf = images.descriptor(["source", "second"], DISK, "", f'<VirtualSystem ovf:id="Web">{second}</VirtualSystem>')
    (node.srv / "two.ovf").write_text(ovf)
    check(place, "/srv/two.ovf", data, options=["--source-vm=web"])
    check(place, "/srv/two.ovf", raw, options=["--source-vm=2"])

    disks = [images.counter_disk(node.srv / f"{n}.raw", (4 + n) * MIB) for n in range(7)]
    drives = "".join(item(17, HostResource=f"ovf:/disk/d{n}", AddressOnParent=n) for n in range(7))
    drives += item(17, AddressOnParent=8, VirtualQuantity=3, AllocationUnits="byte * 2^20")
    system = '<OperatingSystemSection vmw:osType="windows2019srv_64Guest"/>'
    (node.srv / "win.ovf").write_text(images.descriptor([disk.name for disk in disks], drives, system))
    sanctum(node, "vm", "import", "win", "/srv/win.ovf", *SMALL, seconds=180)
    for number, disk in enumerate(disks):
        assert_holds(place, f"win-disk{number}", disk)
    assert pool_disks(node)["win-disk7"]["size"] == 3 * MIB
    assert [drive["bus"] for drive in hardware(node, "win")["drives"]] == ["sata"] * 8
    sanctum(node, "vm", "cdrom", "win", f"/srv/{images.iso(node.srv / 'drivers.iso').name}")
    sanctum(node, "vm", "set", "win", "--boot=disk6")
    sanctum(node, "vm", "start", "win", seconds=180)
    sanctum(node, "vm", "migrate", "win", seconds=180)
    assert_counts(place, "win", 6)


@case(seconds=900)
def test_long_each_form_of_source_has_identical_contents(context: Context) -> None:
    with pooled(context) as place:
        node = place.nodes[0]
        raw, data = images.counter_disk(node.srv / "source"), images.counter_disk(node.srv / "second", 8 * MIB)
        shell(node.srv, "cp source a.raw; gzip -k a.raw; bzip2 -k a.raw; zstd -q a.raw; tar -cSJf a.tar.xz a.raw")
        shutil.make_archive(node.srv / "a", "zip", sources.esxi(node.srv / "db", raw))
        os.chmod(node.srv / "a.zip", 0o600)
        for name in ("a.raw.gz", "a.raw.bz2", "a.raw.zst", "a.tar.xz", "a.zip"):
            check(place, f"/srv/{name}", raw)
        check_chains(place, raw)
        check_ovf(place, raw, data)
        assert_no_spool(node)


def boot(place, vm, source, *options):
    sanctum(place.nodes[0], "vm", "import", vm, source, *options, "--start", seconds=400)
    return debian.run(place, vm, "cat /sys/class/dmi/id/product_uuid; ls /sys/firmware").split()


def delete(node, vm):
    sanctum(node, "vm", "stop", vm, "--force")
    sanctum(node, "vm", "delete", vm, "--delete-disks", "--yes")


@case(seconds=1200)
def test_long_debian_boots_from_an_esxi_folder_and_keeps_its_links(context: Context) -> None:
    raw = debian.image()
    with pooled(context) as place:
        node = place.nodes[0]
        sources.esxi(node.srv / "db", raw, memSize="384", **SECOND_NIC)
        assert sources.UUID in boot(place, "db", "/srv/db")

        def assert_links(*expected):
            line = "for nic in eth0 eth1; do ip link set $nic up; cat /sys/class/net/$nic/carrier; done"
            wait.until("the links", lambda: tuple(map(int, debian.run(place, "db", line).split())) == expected, 60)

        assert_links(1, 0)
        sanctum(node, "vm", "nic", "disconnect", "db", "0")
        sanctum(node, "vm", "migrate", "db", seconds=240)
        assert_links(0, 0)
        sanctum(node, "vm", "nic", "connect", "db", "1")
        assert_links(0, 1)


@case(seconds=1200)
def test_long_debian_boots_from_a_hyper_v_folder_with_uefi(context: Context) -> None:
    raw = sources.copy(debian.image(), context.directory / "installed.raw")
    # Debian's installer leaves no EFI/BOOT. GRUB still finds its configuration in EFI/debian.
    with raw.open("rb") as file:
        start = file.read(debian.ROOT_OFFSET)
    patch(raw, start.index(b"BOOT       \x10"), b"VENDOR")
    patch(raw, start.index(b"BOOTX64 EFI"), b"SHIM")
    with pooled(context) as place:
        node = place.nodes[0]
        sources.hyper_v(node.srv / "mail", {"mail.vhdx": raw}, Generation=2, MemoryStartup=384 * MIB, SecureBoot=True)
        assert {sources.UUID, "efi"} <= set(boot(place, "mail", "/srv/mail"))
        delete(node, "mail")
        patch(raw, 0, bytes(440))
        sources.hyper_v(node.srv / "bare", {"mail.vhdx": raw})
        assert "efi" in boot(place, "bare", "/srv/bare", f"--memory={debian.MEMORY}", "--cpus=1")


@case(seconds=1200)
def test_long_debian_boots_from_an_xz_url_and_takes_new_cloud_init_data(context: Context) -> None:
    raw = debian.image()
    with pooled(context) as place:
        node = place.nodes[0]
        shell(node.srv, f"xz -0 <{raw} >debian.raw.xz")
        serve(node)
        boot(place, "web", f"{URL}/debian.raw.xz", f"--memory={debian.MEMORY}", "--cpus=1", "--hostname=first")
        # The test guest omits the stage of a real boot that compares the instance ID.
        debian.run(place, "web", "sed -i 's/cloud-init init/& --local; &/' /sbin/init")
        assert debian.run(place, "web", "sync; hostname") == "first"
        sanctum(node, "vm", "stop", "web", "--force")
        sanctum(node, "vm", "cloud-init", "web", "--hostname=second")
        sanctum(node, "vm", "start", "web")
        assert debian.run(place, "web", "hostname") == "second"
