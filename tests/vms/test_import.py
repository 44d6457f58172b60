"""Import, export, uploads and the ISO library."""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import shutil
import struct
import tarfile
from pathlib import Path

from cluster.clustered import _Local, ask, peek, role, sanctum
from cluster.guests import there_is
from cluster.site import MACHINE_PORT, STORAGE
from harness import wait
from harness.model import MIB
from harness.runner import Context, case
from vms import debian, images
from vms.images import item, patch, qemu_img
from vms.site import BRIDGE, add_pool, disk_file, pool_disks, pooled, refused

SMALL = ("--memory=64M", "--cpus=1")
ESP, MSR = "c12a7328-f81f-11d2-ba4b-00a0c93ec93b", "e3c9e316-0b5c-4db8-817d-f92df00215ae"
BIOS_BOOT = "21686148-6449-6e6f-744e-656564454649"
DISK = item(17, HostResource="ovf:/disk/d0", Parent=3, AddressOnParent=0)
EFI = '<vmw:Config ovf:required="false" vmw:key="firmware" vmw:value="efi"/>'


def hardware(node, vm):
    return ask(node, "vm", "show", vm)["machine"]


def assert_holds(place, disk, raw):
    """The disk has the data of a raw file, and its holes."""
    file = disk_file(place, disk)
    qemu_img("compare", "-U", "-f", "raw", "-F", "raw", raw, file)
    assert file.stat().st_size >= raw.stat().st_size
    assert file.stat().st_blocks * 512 <= raw.stat().st_blocks * 512 + MIB


def assert_counts(place, vm, number=0):
    with disk_file(place, f"{vm}-disk{number}").open("rb") as disk:
        before = os.pread(disk.fileno(), 4, 512)
        wait.until(f"{vm} writes", lambda: os.pread(disk.fileno(), 4, 512) != before, 60)


def leftovers(node):
    files = node.run(["find", node.run_dir, "-name", "task-*", "-o", "-name", "file-*"], check=False).stdout.split()
    return [*there_is(node), *files, *converters(node)]


def converters(node):
    return node.run(["sh", "-c", "grep -l '(qemu-img) [^Z]' /proc/[0-9]*/stat"], check=False).stdout.split()


def assert_clean(node, disks=()):
    wait.until("nothing is left", lambda: not leftovers(node) and set(pool_disks(node)) == set(disks), 60, 0.2)
    assert peek(node, below="/uploads") == []


def check_formats(place, names):
    node = place.nodes[0]
    raw = images.counter_disk(node.srv / "source")
    for name in names:
        images.convert(raw, node.srv / name)
    sanctum(node, "vm", "import", "all", *(f"/srv/{name}" for name in names), *SMALL, seconds=180)
    for number in range(len(names)):
        assert_holds(place, f"all-disk{number}", raw)


def check_truncation(node, names):
    for name in names:
        cut = Path(shutil.copy(node.srv / name, node.srv / f"cut-{name}"))
        size = len(cut.read_bytes().rstrip(b"\0")) // 512 * 512
        for length in (size - 512, size // 1024 * 512, 1024):
            os.truncate(cut, length)
            assert f"{cut.name} is truncated" in refused(node, "vm", "import", "x", f"/srv/{cut.name}"), length


def check_dependent_images(node):
    srv = node.srv
    qemu_img("create", "-f", "qcow2", "-b", "plain.raw", "-F", "raw", srv / "child.qcow2")
    qemu_img("create", "-f", "vmdk", "-b", "sparse.vmdk", "-F", "vmdk", srv / "child.vmdk")
    qemu_img("create", "-f", "qcow2", "-o", f"data_file={srv}/data", srv / "external.qcow2", "1M")
    qemu_img("create", "-f", "vmdk", "-o", "subformat=monolithicFlat", srv / "esx.vmdk", "1M")
    qemu_img("create", "-f", "vmdk", "-o", "subformat=twoGbMaxExtentSparse", srv / "split.vmdk", "3G")
    qemu_img("create", "-f", "qcow2", srv / "huge.qcow2", "65T")
    secret = ("--object", "secret,id=key,data=test", "-o", "encrypt.format=aes,encrypt.key-secret=key")
    qemu_img("create", "-f", "qcow2", *secret, srv / "secret.qcow2", "1M")
    # qemu-img cannot create differencing disks in Microsoft's formats.
    patch(srv / "dynamic.vhd", -512 + 60, struct.pack(">I", 4))
    images.make_differencing(srv / "dynamic.vhdx", "parent.vhdx")
    for missing in ("plain.raw", "sparse.vmdk", "esx-flat.vmdk", "split.vmdk"):
        (srv / missing).unlink()
    (srv / "archive.img").write_bytes(b"7z\xbc\xaf\x27\x1c".ljust(512, b"\0"))
    (srv / "empty.img").touch()
    for name, reason in {
        **dict.fromkeys(("child.qcow2", "child.vmdk", "dynamic.vhd", "dynamic.vhdx"), "is a differencing disk"),
        "external.qcow2": "refers to another file",
        "esx.vmdk": "esx-flat.vmdk, which is not among the imported files",
        "split-s001.vmdk": "one part of a split VMDK",
        "huge.qcow2": "is too large",
        "secret.qcow2": "is encrypted",
        "archive.img": "a 7-Zip archive",
        "empty.img": "is empty",
    }.items():
        assert reason in refused(node, "vm", "import", "x", f"/srv/{name}")


def check_vmware(place):
    node = place.nodes[0]
    raw, data = images.counter_disk(node.srv / "source"), images.counter_disk(node.srv / "second", 8 * MIB)
    devices = [
        item(3, VirtualQuantity=3),
        item(4, attributes='ovf:configuration="small"', AllocationUnits="byte * 2^20", VirtualQuantity=384),
        item(4, attributes='ovf:configuration="large"', AllocationUnits="byte * 2^30", VirtualQuantity=8),
        item(17, HostResource="ovf:/disk/d1", Parent=3, AddressOnParent=1),
        DISK,
        item(17, HostResource="ovf:/disk/blank", Parent=3, AddressOnParent=2),
        item(10, Address="00:50:56:aa:bb:01", Connection="VM Network"),
        item(10, Address="00:50:56:aa:bb:02", Connection="DMZ"),
        item(1, ResourceSubType="vmware.vtpm"),
        EFI + '<vmw:Config vmw:key="bootOptions.efiSecureBootEnabled" vmw:value="true"/>',
    ]
    sizes = '<Configuration ovf:id="large"/><Configuration ovf:default="true" ovf:id="small"/>'
    system = '<OperatingSystemSection ovf:id="1" vmw:osType="windows2019srv_64Guest"/>'
    sections = f"<DeploymentOptionSection>{sizes}</DeploymentOptionSection>"
    ovf = images.descriptor(["a%20b.vmdk", "c.vmdk"], "".join(devices), system, sections)
    files = {"a b.vmdk": images.vmware_stream(raw, node.srv), "c.vmdk": images.vmware_stream(data, node.srv)}
    images.ova(node.srv / "vm.ova", ovf, files)
    assert "--nic BRIDGE" in refused(node, "vm", "import", "win", "/srv/vm.ova")
    sanctum(node, "vm", "import", "win", "/srv/vm.ova", f"--nic={BRIDGE}", f"--nic={BRIDGE},vlan=7")
    vm = hardware(node, "win")
    assert (vm["processors"], vm["memory"], vm["firmware"], vm["secure-boot"], vm["tpm"]) == (3, 384, "uefi", True, "tpm")
    assert [card["address"] for card in vm["cards"]] == ["00:50:56:aa:bb:01", "00:50:56:aa:bb:02"]
    assert [drive["bus"] for drive in vm["drives"]] == ["sata"] * 3
    assert_holds(place, "win-disk0", raw)
    assert_holds(place, "win-disk1", data)
    assert pool_disks(node)["win-disk2"]["size"] == 2 << 30


def check_export(place):
    node, before = place.nodes[0], hardware(place.nodes[0], "win")
    for disk in ("win-efi", "win-tpm"):
        patch(disk_file(place, disk), 4096, disk.encode())
    sanctum(node, "vm", "export", "win", "/srv/out")
    assert {(file.stat().st_uid, file.stat().st_mode & 0o777) for file in (node.srv / "out").iterdir()} == {(0, 0o600)}
    assert sum(file.stat().st_size for file in (node.srv / "out").iterdir()) < 5 * MIB
    qemu_img("check", "-f", "qcow2", node.srv / "out/win-disk0.qcow2")
    assert "is not empty" in refused(node, "vm", "export", "win", "/srv/out")
    assert "--new-identity" in refused(node, "vm", "import", "copy", "/srv/out")
    sanctum(node, "vm", "import", "copy", "/srv/out", "--new-identity", "--dry-run")
    assert "copy-disk0" not in pool_disks(node)
    sanctum(node, "vm", "import", "copy", "/srv/out", "--new-identity")
    for disk in ("disk0", "disk1", "efi", "tpm"):
        assert_holds(place, f"copy-{disk}", disk_file(place, f"win-{disk}"))
    after = hardware(node, "copy")
    assert {key for key in before if before[key] != after[key]} == {"identity", "generation-id", "cards"}


@case(seconds=500)
def test_images_are_imported_exactly_or_refused(context: Context) -> None:
    with pooled(context) as place:
        node = place.nodes[0]
        check_formats(place, images.FORMATS)
        check_vmware(place)
        check_export(place)
        disks = pool_disks(node)
        check_truncation(node, images.FORMATS)
        check_dependent_images(node)
        assert_clean(node, disks)


def check_virtualbox(place):
    node, raw = place.nodes[0], place.nodes[0].srv / "source"
    devices = item(4, AllocationUnits="MegaBytes", VirtualQuantity=96) + item(17, "StorageItem", HostResource="/disk/d0")
    machine = """<vbox:Machine><Hardware><Firmware type="EFI"/><Network><Adapter slot="0" MACAddress="080027000001"/>
        <Adapter slot="1" enabled="true" MACAddress="080027ABCDEF"/></Network></Hardware></vbox:Machine>"""
    ovf = images.descriptor(["stream.vmdk"], devices + item(10, "EthernetPortItem", Connection="NAT"), machine)
    (node.srv / "box.ovf").write_text(ovf, encoding="utf-16", newline="\r\n")
    (node.srv / "box.mf").write_text(f"SHA1 (stream.vmdk) = {'0' * 40}\n")
    assert "stream.vmdk does not match its checksum" in refused(node, "vm", "import", "box", "/srv/box.ovf")
    digest = hashlib.sha1((node.srv / "stream.vmdk").read_bytes()).hexdigest()
    (node.srv / "box.mf").write_text(f"\ufeffSHA1 (stream.vmdk) = {digest.upper()}\r\n")
    files = [f"/srv/{name}" for name in ("box.ovf", "box.mf", "stream.vmdk", "old.qcow2")]
    assert "old.qcow2 is not imported" in node.run([str(node.programs / "sanctum"), "vm", "import", "box", *files]).stderr
    vm = hardware(node, "box")
    assert (vm["memory"], vm["firmware"]) == (96, "uefi")
    assert [(card["bridge"], card["address"]) for card in vm["cards"]] == [(BRIDGE, "08:00:27:ab:cd:ef")]
    assert_holds(place, "box-disk0", raw)
    assert "box already has the MAC address" in refused(node, "vm", "import", "twin", "/srv/box.ovf")
    sanctum(node, "vm", "import", "twin", "/srv/box.ovf", "--new-identity")
    assert "is given twice" in refused(node, "vm", "import", "x", "/srv/source", "/srv/./source")


def check_bad_archives(node):
    stream, path = images.vmware_stream(node.srv / "source", node.srv), node.srv / "bad.ova"
    good = images.descriptor(["a.vmdk"], DISK)
    for ovf, disk, reason in (
        (good, stream[:-4096], "a.vmdk is truncated"),
        (good, stream[: MIB // 2] + bytes(512) + stream[MIB // 2 + 512 :], "cannot copy a.vmdk"),
        (images.descriptor(["/srv/source"], DISK), stream, "not among the imported files"),
        (good.replace('ovf:id="f0"', 'ovf:id="f0" ovf:compression="gzip"'), b"\x1f\x8b\x08", "cannot unpack"),
        (images.descriptor(["a.vmdk"], DISK, sections="<VirtualSystem/>"), stream, "describes 2 VMs"),
        (good[:-30], stream, "invalid XML"),
        ('<a b="/>">' * 100_000, stream, "nested too deeply"),
        ("<a>" * 64 + "</a>" * 64, stream, "describes 0 VMs"),
    ):
        images.ova(path, ovf, {"a.vmdk": disk})
        assert reason in refused(node, "vm", "import", "x", "/srv/bad.ova")
    os.truncate(path, MIB)
    assert "bad.ova is truncated" in refused(node, "vm", "import", "x", "/srv/bad.ova")
    with tarfile.open(path, "w") as archive:
        archive.add(node.srv / "box.mf", "notes.txt")
    assert "contains no disk image" in refused(node, "vm", "import", "x", "/srv/bad.ova")


@case(seconds=500)
def test_long_variants_of_images_and_archives(context: Context) -> None:
    with pooled(context) as place:
        node = place.nodes[0]
        check_formats(place, images.VARIANTS)
        check_virtualbox(place)
        for name, types, expected in (
            ("linux", [ESP], ("uefi", "virtio")),
            ("hybrid", [ESP, BIOS_BOOT], (None, "virtio")),
            ("windows", [ESP, MSR], ("uefi", "sata")),
        ):
            images.convert(images.gpt_disk(node.srv / "gpt", *types), node.srv / "dynamic.vhdx")
            sanctum(node, "vm", "import", name, "/srv/dynamic.vhdx")
            vm = hardware(node, name)
            assert (vm.get("firmware"), vm["drives"][0]["bus"]) == expected
        # qemu-img may not open this file, so the service reads it.
        (node.srv / "source").chmod(0o600)
        sanctum(node, "vm", "import", "private", "/srv/source")
        assert_holds(place, "private-disk0", node.srv / "source")
        disks = pool_disks(node)
        check_truncation(node, images.VARIANTS)
        check_bad_archives(node)
        add_pool(place, "tiny", "--quota=16M")
        assert "quota" in refused(node, "vm", "import", "x", "/srv/source", "--pool=tiny")
        assert "quota" in refused(node, "vm", "import", "x", "/srv/source", "--pool=tiny", "--dry-run")
        assert not pool_disks(node, "tiny")
        assert_clean(node, disks)


def request(node, method, path, body):
    with contextlib.closing(_Local(node.data / "api.sock")) as connection:
        data = body if isinstance(body, bytes) else json.dumps(body)
        connection.request(method, f"/api/v1{path}", data, {"Content-Type": "application/json"})
        return json.loads(connection.getresponse().read())


def check_saved_vm(node):
    sanctum(node, "cluster", "disk", "create", "state", "--size=128M")
    sanctum(node, "vm", "create", "saved", "--disk=32M", "--state-disk=state", *SMALL)
    sanctum(node, "vm", "stop", "saved")
    assert "it is saved" in refused(node, "vm", "export", "saved", "/srv/saved")
    sanctum(node, "vm", "start", "saved")
    sanctum(node, "vm", "stop", "saved", "--force")
    sanctum(node, "vm", "export", "saved", "/srv/saved")
    assert {file.name for file in (node.srv / "saved").iterdir()} == {"vm.toml", "saved-disk0.qcow2"}


def check_upload_rules(node):
    assert request(node, "POST", "/uploads", {"name": "a", "size": 1 << 60})["code"] == "no-space"
    assert "invalid file name" in request(node, "POST", "/uploads", {"name": "/srv/a", "size": 512})["what"]
    for local in (True, False):
        upload = request(node, "POST", "/uploads", {"name": "a", "size": 1024, "local": local})["id"]
        assert "incomplete" in request(node, "POST", "/cluster/imports/plan", {"uploads": [upload]})["what"]
        for offset, received in ((512, None), (0, 512), (0, 512), (512, 1024), (1024, None)):
            answer = request(node, "PUT", f"/uploads/{upload}?offset={offset}", b"x" * 512)
            assert answer.get("received") == (None if local else received)
        assert request(node, "PUT", f"/uploads/{upload}?offset=0", bytes(8 * MIB + 1))["code"] == "too-large"
        request(node, "DELETE", f"/uploads/{upload}", b"")


@case(seconds=500)
def test_long_uploads_and_an_iso_that_many_vms_share(context: Context) -> None:
    with pooled(context) as place:
        node, other = place.nodes
        check_upload_rules(node)
        sanctum(node, "host", "console", f"{place.address(node)}:{MACHINE_PORT}")
        remote = ["env", "XDG_CONFIG_HOME=/srv/config", str(other.programs / "sanctum")]
        token = ask(node, "token", "create", "import", "--role=administrator")["token"]
        login = [f"--fingerprint={ask(node, 'host', 'show')['fingerprint']}", "--token-file=-"]
        other.run([*remote, "host", "add", "far", f"{place.address(node)}:{MACHINE_PORT}", *login], stdin=token)
        raw, iso = images.counter_disk(other.srv / "a.raw"), images.iso(other.srv / "My Tools (1).iso")
        other.run([*remote, "--on=far", "vm", "import", "a", "/srv/a.raw", *SMALL], seconds=90)
        other.run([*remote, "--on=far", "vm", "iso", "upload", f"/srv/{iso.name}"], seconds=90)
        assert_holds(place, "a-disk0", raw)
        assert_clean(node, ["a-disk0", "My-Tools-1.iso"])

        for vm, source, owner in (("b", f"/srv/{iso.name}", node), ("c", "My-Tools-1.iso", node), ("d", "My-Tools-1.iso", other)):
            options = (f"--iso={source}", f"--preferred-owner={owner.label}", "--offline")
            sanctum(other, "vm", "create", vm, "--disk=32M", *options, *SMALL)
            patch(disk_file(place, f"{vm}-disk0"), 0, raw.read_bytes()[:512])
            sanctum(other, "vm", "start", vm)
        assert [image["used_by"] for image in ask(node, "vm", "iso", "list")] == [["b", "c", "d"]]
        for destination in (other, node):
            sanctum(node, "vm", "migrate", "b", destination.label, seconds=120)
        for vm, owner in (("b", node), ("c", node), ("d", other)):
            assert_counts(place, vm)
            drive = next(drive["on"] for drive in hardware(node, vm)["drives"] if drive["bus"] == "optical")
            url = f"nbd+unix:///?socket={owner.run_dir}/roles/disks/{vm}/{drive}/nbd.sock"
            (owner.srv / "expected").write_bytes(iso.read_bytes())
            owner.run(["qemu-img", "compare", "-f", "raw", "-F", "raw", url, "/srv/expected"])
            assert owner.run(["qemu-io", "-f", "raw", "-c", "write 0 512", url], check=False).returncode != 0
        assert "in use" in refused(node, "vm", "iso", "delete", "My-Tools-1.iso")
        assert "is not stopped" in refused(node, "vm", "export", "b", "/srv/out")
        assert not (node.srv / "out").exists()
        images.iso(iso, seed=1)
        assert "different image" in refused(other, "vm", "create", "e", "--disk=1G", f"--iso=/srv/{iso.name}")
        os.truncate(iso, MIB)
        assert "is truncated" in refused(other, "vm", "iso", "upload", f"/srv/{iso.name}", "--name=x")
        assert "not an ISO image" in refused(other, "vm", "iso", "upload", "/srv/a.raw")

        identity = hardware(node, "b")["identity"]
        for vm in "bcd":
            sanctum(node, "vm", "stop", vm, "--force")
            sanctum(node, "vm", "export", vm, f"/srv/{vm}")
            sanctum(node, "vm", "delete", vm, "--delete-disks", "--yes")
        sanctum(node, "vm", "iso", "delete", iso.name)
        assert_clean(node, ["a-disk0"])
        sanctum(node, "vm", "import", "b", "/srv/b", "--start")
        assert_counts(place, "b")
        assert hardware(node, "b")["identity"] == identity
        check_saved_vm(node)


@case(seconds=500)
def test_long_the_converter_is_confined_and_ends_with_its_task(context: Context) -> None:
    with pooled(context) as place:
        node = place.nodes[0]
        (node.srv / "big.raw").write_bytes(b"x" * 256 * MIB)
        for event in ("cancel", "change", "kill"):
            place.slow(node, STORAGE, "40mbit")
            command = node.start([str(node.programs / "sanctum"), "vm", "import", "big", "/srv/big.raw"])
            (task,) = wait.until(
                "progress", lambda: [t for t in peek(node, below="/tasks") if t["state"] == "running" and t["done"]], 90, 0.2
            )
            process = Path(*converters(node)).parent
            status = dict(line.split(":\t") for line in node.run(["cat", f"{process}/status"]).stdout.splitlines())
            assert "0" not in status["Uid"].split() + status["Gid"].split()
            assert (int(status["CapEff"], 16), int(status["CapBnd"], 16), status["NoNewPrivs"]) == (0, 0, "1")
            assert len(set(node.run(["readlink", f"{process}/ns/net", "/proc/self/ns/net"]).stdout.split())) == 2
            assert not (node.data / "uploads").exists()
            if event == "kill":
                node.kill_service()
            elif event == "change":
                patch(node.srv / "big.raw", 0, b"y")
                place.mend()
                wait.until("the refusal", lambda run=command: "changed during the import" in run.output(), 120, 0.2)
            else:
                request(node, "DELETE", f"/tasks/{task['id']}", b"")
            wait.until("qemu-img and the attach process end", lambda: not leftovers(node), 30, 0.2)
            assert command.popen.wait(60) != 0
            place.mend()
            if event == "kill":
                node.serve()
            assert_clean(node)


@case(seconds=2400)
def test_long_debian_boots_and_migrates_from_each_format(context: Context) -> None:
    raw = debian.image()
    with pooled(context) as place:
        node = place.nodes[0]
        for name in ("debian.ova", *images.FORMATS):
            if name in images.FORMATS:
                file = images.convert(raw, node.srv / name)
            else:
                ovf = images.descriptor(["a.vmdk"], DISK + EFI + item(10, Address="00:50:56:00:00:07"))
                file = images.ova(node.srv / name, ovf, {"a.vmdk": images.vmware_stream(raw, node.srv)})
            sanctum(node, "vm", "import", name, f"/srv/{name}", f"--memory={debian.MEMORY}", "--cpus=1", "--start", seconds=240)
            boot, source = debian.wait_for_boot(place, name), role(node, name)["node"]
            sanctum(node, "vm", "migrate", name, seconds=240)
            assert role(node, name)["node"] != source
            assert debian.wait_for_boot(place, name) == boot
            if name not in images.FORMATS:
                assert "00:50:56:00:00:07" in debian.run(place, name, "test -d /sys/firmware/efi && ip link")
            sanctum(node, "vm", "stop", name, "--force")
            sanctum(node, "vm", "delete", name, "--delete-disks", "--yes")
            file.unlink()
