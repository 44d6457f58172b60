"""Backups of whole VMs, their restore, and the cluster's schedules."""

import dataclasses
import os
import shutil
import subprocess
import time
from pathlib import Path

import pytest

from ceph.cluster import POOL
from cluster.clustered import ask, form, sanctum, status, token
from cluster.gateways import gateway_site
from cluster.guests import FAST_WRITES, boot_sector, owner
from cluster.site import site
from harness import wait
from harness.model import MIB
from vms import debian
from vms.protection import SMALL, failing, grant_repository, hardware, read, write
from vms.site import BRIDGE, add_pool, disk_file, pool_disks, pooled, refused

REPOSITORY = Path("/srv/nas")

#: Writes each record to the first disk and then to the second, and never syncs.
_WRITER = """mkfs.ext4 -q /dev/vdb && mkdir -p /a /b && mount /dev/vdb /b || exit
(n=0; while :; do n=$((n+1)); for d in a b; do seq $n $((n+500)) >/$d/new; mv /$d/new /$d/$n; done
echo $n >>/run/written; done) >/dev/null 2>&1 &"""


@pytest.fixture
def place(context):
    with pooled(context) as place:
        grant_repository(place.san, REPOSITORY)
        yield place


def backups(node):
    return ask(node, "vm", "backup", "list")


def records(image, offset, directory, scratch):
    """Checks a file system and the writer's records in it, and returns their number."""
    assert not read(image, offset + 2048)[offset + 1024 + 0x60] & 4, "the journal needs recovery"
    device = f"{image}?offset={offset}"
    subprocess.run(["e2fsck", "-fn", device], check=True, timeout=120)
    scratch.mkdir()
    subprocess.run(["debugfs", "-R", f"rdump {directory} {scratch}", device], check=True, timeout=120)
    found = {int(file.name): file.read_text() for file in scratch.rglob("[0-9]*")}
    for number in range(1, len(found) + 1):
        assert found[number] == "".join(f"{line}\n" for line in range(number, number + 501))
    return len(found)


@pytest.mark.timeout(900)
def test_long_a_writing_vm_is_backed_up_deleted_and_restored(context, place, record_property):
    node = place.nodes[0]
    options = ["--uefi", "--tpm", "--cpus=1", f"--memory={debian.MEMORY}", f"--nic={BRIDGE}", "--offline"]
    sanctum(node, "vm", "create", "mail", "--disk=512M", "--disk=256M", *options)
    system = disk_file(place, "mail-disk0")
    subprocess.run(["dd", f"if={debian.image()}", f"of={system}", "bs=1M", "conv=sparse,notrunc,fsync"], check=True)
    sanctum(node, "vm", "start", "mail")
    variable = "/sys/firmware/efi/efivars/Test-12345678-1234-1234-1234-123456789abc"
    debian.run(place, "mail", _WRITER)
    wait.until("the agent", lambda: ask(node, "vm", "show", "mail").get("guest", {}).get("inside"), 120, 1)
    here = owner(place, "mail")
    full = ask(here, "vm", "backup", "run", "mail", seconds=300)["report"]["read_bytes"]

    def written():
        return int(debian.run(place, "mail", "wc -l </run/written"))

    debian.run(place, "mail", f"printf '\\7\\0\\0\\0kept' >/run/variable && cat /run/variable >{variable}")
    debian.run(
        place, "mail", "tpm2_nvdefine -Q -s 4 -a 'ownerread|ownerwrite' 1 && printf kept | tpm2_nvwrite -C o -i - 1"
    )
    at_least, before = written(), hardware(node, "mail")
    other = next(each for each in place.nodes if each is not here)
    incremental = ask(other, "vm", "backup", "run", "mail", seconds=300)["report"]["read_bytes"]
    at_most = written()
    assert incremental < full / 2
    assert [each["consistency"] for each in backups(node)] == ["frozen", "frozen"]
    assert ask(place.san, "snapshot", "list") == []

    sanctum(node, "vm", "stop", "mail", "--force")
    sanctum(node, "vm", "delete", "mail", "--delete-disks", "--yes")
    wait.until("the disks are deleted", lambda: not pool_disks(node) and not system.exists(), 60)
    sanctum(node, "vm", "restore", "mail", seconds=300)
    assert hardware(node, "mail") | {"generation-id": None} == before | {"generation-id": None}
    first = records(disk_file(place, "mail-disk0"), debian.ROOT_OFFSET, "/a", context.directory / "a")
    second = records(disk_file(place, "mail-disk1"), 0, "/", context.directory / "b")
    assert 0 < at_least <= second < at_most and first - second in (0, 1)
    sanctum(node, "vm", "start", "mail")
    assert debian.run(place, "mail", f"cat {variable} | tail -c 4; tpm2_nvread -C o -s 4 1") == "keptkept"
    record_property("note", f"{first} and {second} records; read {full // MIB} MiB, then {incremental // MIB} MiB")


def test_a_restore_beside_the_original_gets_a_new_identity(place):
    one, two = place.nodes
    sanctum(one, "vm", "create", "mail", "--disk=8M", f"--nic={BRIDGE}", *SMALL)
    write(disk_file(place, "mail-disk0"), b"abc")
    assert "not granted" in refused(one, "vm", "backup", "run", "mail", "--repository=other")
    assert "while the VM was stopped" in sanctum(one, "vm", "backup", "run", "mail")
    (backup,) = backups(two)
    assert "already exists" in refused(two, "vm", "restore", "mail", "mail")
    sanctum(two, "vm", "restore", backup["id"][:8])
    assert "as VM mail-restored-2" in sanctum(two, "vm", "restore", "mail")
    original, copy = hardware(two, "mail"), hardware(two, "mail-restored")
    assert original["identity"] != copy["identity"] and original["cards"] != copy["cards"]
    assert read(disk_file(place, "mail-restored-disk0", node=two)) == b"abc"
    sanctum(one, "vm", "backup", "delete", backup["id"][:8], "--yes")
    assert "no VM backup matches" in refused(two, "vm", "restore", "mail")


def test_a_restore_by_name_warns_about_repositories_that_it_cannot_search(place):
    node, san = place.nodes[0], place.san
    sanctum(node, "vm", "create", "mail", "--disk=8M", *SMALL)
    sanctum(node, "vm", "backup", "run", "mail")
    assert "newer backup" not in sanctum(node, "vm", "restore", "mail")
    (older,) = backups(node)
    san.cli.run("backup", "repository", "create", "usb", "--path=/srv/usb", "--password-file=-", stdin="test-only")
    sanctum(san, "pool", "set", "main", "--repository=nas", "--repository=usb")
    sanctum(node, "vm", "backup", "run", "mail", "--repository=usb")
    add_pool(place, "second")
    sanctum(san, "pool", "set", "second", "--repository=usb")
    sanctum(san, "backup", "repository", "delete", "usb", "--yes")
    said = sanctum(node, "vm", "restore", "mail")
    assert "a newer backup may exist; not searched: repository usb of pool main" in said
    assert "not searched: the repositories of pool second" in said
    assert "newer backup" not in sanctum(node, "vm", "restore", older["id"])
    assert "not searched: repository usb" in refused(node, "vm", "restore", "unknown")
    san.cli.run("backup", "repository", "create", "usb", "--path=/srv/usb2", "--password-file=-", stdin="test-only")
    said = sanctum(node, "vm", "restore", "mail")
    assert "a newer backup may exist; this cluster last started" in said and "to repository usb" in said


@pytest.mark.timeout(400)
def test_long_a_vm_is_restored_on_another_cluster(context):
    with pooled(context) as place:
        grant_repository(place.san, REPOSITORY)
        node, gone = place.nodes
        iso = context.directory / "installer.iso"
        iso.write_bytes((bytes(32768) + b"\x01CD001\x01").ljust(MIB, b"\0"))
        sanctum(node, "cluster", "disk", "create", "memory", "--size=128M")
        options = [
            f"--iso={iso}",
            f"--nic={BRIDGE}",
            f"--possible-owner={gone.label}",
            "--cloud-init",
            "--bus=sata",
            "--state-disk=memory",
        ]
        sanctum(node, "vm", "create", "mail", "--disk=8M", *options, *SMALL)
        write(disk_file(place, "mail-disk0"), os.urandom(5 * MIB))
        contents = {name: disk_file(place, name).read_bytes() for name in ("mail-disk0", "mail-cloud-init")}
        before = hardware(node, "mail")
        sanctum(node, "vm", "backup", "run", "mail")
        sanctum(node, "vm", "restore", "mail", "copy")
        assert hardware(node, "copy")["drives"] == before["drives"]
        repository = shutil.move(place.san.srv / "nas", context.directory / "nas")

    second = dataclasses.replace(context, directory=context.directory / "2")
    second.directory.mkdir()
    with site(second, 1, bridge="lab") as place:
        place.start_san()
        place.start_nodes()
        form(place, witness=False)
        add_pool(place, "main")
        (node,) = place.nodes
        wait.until("the node reports QEMU", lambda: "machines" in status(node)["nodes"][0], 60)
        assert "no backup repository is granted" in refused(node, "vm", "restore", "mail")
        shutil.move(repository, place.san.srv / "nas")
        grant_repository(place.san, REPOSITORY)
        sanctum(place.san, "pool", "set", "main", "--other-clusters=true")
        assert f"--bridge {BRIDGE}=" in refused(node, "vm", "restore", "mail")
        assert not pool_disks(node)
        output = sanctum(node, "vm", "restore", "mail", f"--bridge={BRIDGE}=lab")
        assert "CD-ROM drive is empty" in output and gone.label in output
        after = hardware(node, "mail")
        assert after["identity"] == before["identity"] and after["cards"] == [before["cards"][0] | {"bridge": "lab"}]
        assert all(disk_file(place, name).read_bytes() == content for name, content in contents.items())
        sanctum(node, "vm", "start", "mail")
        assert "another cluster" in refused(node, "vm", "backup", "delete", backups(node)[0]["id"], "--yes")


@pytest.mark.timeout(400)
def test_long_only_whole_backups_are_listed_and_retained(place):
    node = place.nodes[0]
    sanctum(node, "vm", "create", "mail", "--disk=8M", "--disk=32M", *SMALL)
    write(disk_file(place, "mail-disk1"), os.urandom(32 * MIB))
    sanctum(node, "vm", "backup", "run", "mail")
    (manual,) = backups(node)

    grant_repository(place.san, REPOSITORY, "--device-rate=1M")
    command = node.start([str(node.programs / "sanctum"), "vm", "backup", "run", "mail", "--full"])
    wait.until("the first disk is stored", lambda: len(ask(place.san, "backup", "list")) == 3, 60)
    place.san.kill_service()
    place.san.serve()
    assert command.popen.wait(90) != 0
    grant_repository(place.san, REPOSITORY)
    sanctum(place.san, "backup", "prune", "--keep-last=1", "--yes")
    assert backups(node) == [manual]

    sanctum(node, "vm", "schedule", "create", "nightly", "--all", "--repository=nas", "--every=year", "--keep-last=2")
    newest = []
    for _ in range(3):
        sanctum(node, "vm", "schedule", "run", "nightly")
        newest.append(backups(node)[-1])
    assert backups(node) == [manual, *newest[1:]]
    sanctum(place.san, "backup", "prune", "--keep-last=1", "--yes")
    assert [each["group"] for each in ask(place.san, "backup", "list")] == [newest[-1]["id"]] * 2


@pytest.mark.timeout(500)
def test_long_a_schedule_survives_the_failure_of_the_leader(place):
    leader, other = sorted(place.nodes, key=lambda node: node.label != status(node)["leader"])
    sanctum(leader, "vm", "create", "mail", "--disk=16M", *SMALL)
    write(disk_file(place, "mail-disk0", node=leader), os.urandom(16 * MIB))
    grant_repository(place.san, REPOSITORY, "--device-rate=1M")
    at = time.strftime("--at=%H:%M", time.localtime(time.time() + 70))
    sanctum(
        leader, "vm", "schedule", "create", "nightly", "mail", "--repository=nas", "--every=day", at, "--keep-last=1"
    )

    def view():
        return ask(other, "vm", "schedule", "list")[0]

    assert wait.until("the run starts", lambda: view()["running_on"], 120, 1) == leader.label
    assert "already running" in refused(other, "vm", "schedule", "run", "nightly")
    place.power_off(leader)
    wait.until("the new leader repeats the run", lambda: view()["last_success"], 180, 1)
    assert [each["schedule"] for each in backups(other)] == ["nightly"]


@pytest.mark.timeout(500)
def test_a_snapshot_schedule_expires_its_own_and_reports_failures(place, monkeypatch):
    one, two = place.nodes
    for vm in ("gone", "mail"):
        sanctum(one, "vm", "create", vm, "--disk=8M", "--disk=8M", *SMALL)
    create = ["vm", "schedule", "create", "--every=day", time.strftime("--at=%H:%M"), "--keep-last=1"]
    sanctum(one, *create, "daily", "gone", "mail")
    for words, error in [
        (["daily", "mail"], "already exists"),
        (["a/b", "mail"], "invalid"),
        (["x", "web"], "does not exist"),
    ]:
        assert error in refused(two, *create, *words)
    sanctum(one, "vm", "snapshot", "mail", "manual")
    sanctum(two, "vm", "schedule", "run", "daily")
    manual, first = ask(one, "vm", "snapshots", "mail")

    sanctum(one, "vm", "delete", "gone", "--delete-disks", "--yes")
    assert "VM gone does not exist" in refused(one, "vm", "schedule", "run", "daily")
    kept, second = ask(one, "vm", "snapshots", "mail")
    assert kept == manual and second["schedule"] == "daily" and second["name"] > first["name"]
    assert "Cannot run VM schedule daily" in sanctum(one, "event", "list")
    wait.until("the check fails", lambda: "vm-schedule-failed" in failing(two), 90, 1)

    two.kill_service()
    with monkeypatch.context() as patch:
        patch.setenv("LD_PRELOAD", str(next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))))
        patch.setenv("FAKETIME", "+3d")
        patch.setenv("FAKETIME_DONT_FAKE_MONOTONIC", "1")
        two.serve()
    wait.until("the schedule is overdue", lambda: "vm-schedule-overdue" in failing(two), 90, 1)
    two.kill_service()
    two.serve()
    wait.until(
        "the quorum", lambda: status(two)["quorum"] and not ask(two, "vm", "schedule", "list")[0]["running_on"], 60, 1
    )
    sanctum(two, "vm", "schedule", "set", "daily", "--vm=mail")
    sanctum(two, "vm", "schedule", "run", "daily")
    wait.until("the checks clear", lambda: not {"vm-schedule-failed", "vm-schedule-overdue"} & failing(two), 120, 1)
    sanctum(two, "vm", "schedule", "delete", "daily")
    assert ask(one, "vm", "schedule", "list") == []


@pytest.mark.timeout(500)
def test_long_snapshots_and_backups_on_ceph(context):
    with gateway_site(context) as gateways:
        ceph, (first, second), node = gateways.ceph, gateways.hosts, gateways.place.nodes[0]
        sanctum(first, "pool", "create", "main", "--ceph-pool", POOL)
        sanctum(node, "cluster", "pool", "add", "main", "--san", token(first, "pool"))
        grant_repository(second, REPOSITORY)
        (node.srv / "guest.img").write_bytes(boot_sector(FAST_WRITES).ljust(8 * MIB, b"\0"))
        # The boot disk is an RBD clone of a deleted template, whose second object the guest never writes.
        with (node.srv / "guest.img").open("r+b") as file:
            file.seek(6 * MIB)
            file.write(b"inherited")
        sanctum(node, "vm", "import", "base", "/srv/guest.img", "--memory=64M", "--cpus=1", seconds=120)
        sanctum(node, "vm", "template", "base")
        sanctum(node, "vm", "clone", "base", "mail", seconds=120)
        sanctum(node, "vm", "delete", "base", "--delete-disks", "--yes", seconds=120)
        sanctum(node, "cluster", "disk", "create", "data", "--size=8M")
        sanctum(node, "vm", "set", "mail", "--add-disk=data")

        def counter(vm):
            volume = pool_disks(node)[f"{vm}-disk0"]["id"]
            (image,) = (name for name in ceph.rbd("ls").split() if volume in name)
            data = ceph.export(image)
            assert data.startswith(b"inherited", 6 * MIB)
            return int.from_bytes(data[512:516], "little")

        sanctum(node, "vm", "snapshot", "mail", "fresh")
        sanctum(node, "vm", "start", "mail")
        at_least = wait.until("the guest counts", lambda: counter("mail"), 60, 1)
        sanctum(node, "vm", "clone", "mail", "live", "--disk-size=16M", seconds=120)
        assert (counter("live") >= at_least, len(ask(node, "vm", "snapshots", "mail"))) == (True, 1)
        sanctum(node, "vm", "delete", "live", "--delete-disks", "--yes", seconds=120)
        sanctum(node, "vm", "backup", "run", "mail", seconds=120)
        sanctum(node, "vm", "stop", "mail", "--force")
        sanctum(node, "vm", "rollback", "mail", "fresh", "--yes", seconds=120)
        assert counter("mail") == 0
        sanctum(node, "vm", "delete-snapshot", "mail", "fresh")
        sanctum(node, "vm", "start", "mail")
        wait.until("the guest counts", lambda: counter("mail"), 60, 1)
        sanctum(node, "vm", "stop", "mail", "--force")
        sanctum(node, "vm", "delete", "mail", "--delete-disks", "--yes")
        wait.until("the images are deleted", lambda: not ceph.rbd("ls").split(), 90, 1)
        sanctum(node, "vm", "restore", "mail", "copy", seconds=120)
        assert counter("copy") >= at_least

        # The repository with the newest backup is mounted on no gateway.
        other = REPOSITORY.with_name("other")
        second.cli.run("backup", "repository", "create", "other", f"--path={other}", "--password-file=-", stdin="test")
        sanctum(second, "pool", "set", "main", "--repository=nas", "--repository=other")
        second.run(["mv", str(REPOSITORY), f"{REPOSITORY}.away"])
        assert "repository nas" in refused(node, "vm", "restore", "mail", "older")
        assert ask(node, "vm", "backup", "list", "--repository=other") == []
