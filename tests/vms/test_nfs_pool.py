"""A pool on a SAN host's mount of Linux's own NFS server."""

import re
import subprocess
from pathlib import Path

from cluster.clustered import ask, form, sanctum, status
from cluster.guests import BRIDGE, boot_sector, owner
from cluster.scene import told
from cluster.site import site
from guest.host_side import DATA
from harness import wait
from harness.model import MIB
from harness.runner import case
from vms.changing import process
from vms.nfs import ALL_SQUASH, ASYNC, ROOT_SQUASH, nas_and_san
from vms.site import pool_disks, refused

HANG = 180
CREATE = ("pool", "create", "main", "--path", "/mnt/pool")


def until(what, condition):
    return wait.until(what, condition, HANG, 0.5)


def refuses_unsafe_mounts(nas, san):
    def refusal():
        return san.run(f"! {san.line(*CREATE)}")

    for options, reason in (("vers=4.2,soft", "`soft`"), ("vers=4.0", "`vers=4.0`")):
        san.mount(options)
        assert reason in refusal()
    nas.export(ROOT_SQUASH)
    san.mount()
    assert "squashes root" in refusal()
    nas.export(ALL_SQUASH)
    san.mount()
    parameter = "/sys/module/nfs/parameters/recover_lost_locks"
    san.run(f"echo 1 >{parameter}")
    assert "recover_lost_locks" in refusal()
    san.run(f"echo 0 >{parameter}")
    assert (nas.run("ls -A /mnt/export").strip(), san.ask("pool", "list")) == ("", [])


def refuses_the_directory_of_another_san(nas, san):
    """That SAN is off, so it holds no lock."""
    image = f"/mnt/export/other/{'1' * 32}.img"
    nas.run(f"mkdir /mnt/export/other && echo {'2' * 16} >/mnt/export/other/.sanctum-pool && echo data >{image}")
    nas.run("busybox chown -R 1000 /mnt/export/other")
    create = san.line("pool", "create", "other", "--path", "/mnt/other")
    assert "belongs to a pool of another SAN" in san.run(f"! {create}")
    san.run("rm /mnt/other/.sanctum-pool")
    # The second time, the directory is the SAN's own.
    for _ in range(2):
        san.run(f"{create} && {san.line('pool', 'delete', 'other', '--yes')}")
    assert nas.run(f"cat {image}").strip() == "data"


def deletes_an_image(nas, san):
    san.run(san.line("device", "create", "image", "single", "--size", "8M", "--path", "/mnt/single.img"))
    san.run(san.line("device", "delete", "single", "--delete-file", "--yes"))
    assert "single" not in nas.run("ls -A /mnt/export")


def ignores_the_disks_of_another_host(nas, node):
    """A lock of another client stands for a second SAN whose pool is in the same directory."""
    volume = "0" * 32
    image = f"/tmp/client/pool/{volume}.img"
    nas.mount_itself()
    nas.run(f"dd if=/dev/zero of={image} bs=4096 count=1")
    holder = nas.run(f"flock --no-fork {image} sleep 600 >/dev/null 2>&1 & echo $!").strip()
    nas.guest.until(f"! flock -n {image} true")
    delete = ("cluster", "pool", "delete-orphan", "main", volume, "--yes")
    assert "orphan" in refused(node, *delete)
    nas.run(f"test -f {image} && kill {holder}")
    until("the image is an orphan", lambda: len(pool_disks(node)) == 2)
    sanctum(node, *delete)


def failing(san, severity="critical"):
    return {check["name"] for check in san.ask("health")["checks"] if check["severity"] == severity}


def loss_check(san):
    (check,) = (it for it in san.ask("health")["checks"] if it["name"] == "pool-lost-writes")
    return str(check)


def stop_service(san):
    san.run("busybox killall sanctumd")
    san.guest.until("! busybox pidof sanctumd", HANG)


def stops_at_a_restart_without_confirmed_sync(nas, san, stamp, look):
    """The export has `sync`, so the counter survives."""
    nas.export(ALL_SQUASH)
    nas.run("sync")
    san.run(san.line("pool", "set", "main", "--nfs-sync", "false"))
    san.guest.until(f"test -e {stamp}")
    until("health asks about the export", lambda: "pool-sync-unconfirmed" in failing(san, "warning"))
    stop_service(san)
    san.start_again()
    wanted = look()[0] + 10
    until("the guest counts on", lambda: look()[0] >= wanted)
    assert "pool-lost-writes" not in failing(san)
    nas.run("ifconfig eth1 down && sync")
    count = look()[0]
    nas.power_off()
    nas.power_on()
    until("health reports the restart", lambda: "pool-lost-writes" in failing(san))
    assert "the NFS server has restarted" in loss_check(san)
    assert "unavailable" in san.run(san.line("pool", "list"))
    # The write that was under way arrives, but is not acknowledged.
    assert look()[0] <= count + 1


def stops_at_a_remount(san, record, stamp):
    san.run(f"rm {record}")
    san.guest.until(f"test -e {stamp}", HANG)
    stop_service(san)
    san.mount("vers=4.0")
    san.start_again()
    until("health reports the remount", lambda: "pool-lost-writes" in failing(san))
    assert "mounted again" in loss_check(san)


def stops_at_a_restart_with_nfs_4_0(nas, san, record, stamp):
    san.run(f"rm {record}")
    san.guest.until(f"test -e {stamp}", HANG)
    until("the pool resumes", lambda: "pool-lost-writes" not in failing(san))
    nas.power_off()
    nas.power_on()
    until("health reports the restart", lambda: "pool-lost-writes" in failing(san))
    assert "the NFS server has restarted" in loss_check(san)


def dies_with_unwritten_counter(nas, san):
    """Linux writes the counter back every few seconds, and a power loss just after that leaves no trace."""
    copy = nas.directory / "copy.img"
    with nas.frozen():
        acknowledged = int(san.run(f"busybox od -An -tx1 -N8 {DATA}/s/pool-*.counter").replace(" ", ""), 16)
        subprocess.run(["cp", "--sparse=always", nas.image("export"), copy], check=True)
        subprocess.run(["e2fsck", "-yE", "journal_only", copy], check=True, capture_output=True)
        read = ["debugfs", "-R", f"cat export/pool/.sanctum-counters/{acknowledged % 16}", copy]
        stored = int.from_bytes(subprocess.run(read, check=True, capture_output=True).stdout[:8])
        if stored < acknowledged:
            nas.guest.process.kill()
    return stored < acknowledged


def start_counter(place, san):
    """Returns a node."""
    place.start_nodes()
    form(place, "relaxed", witness=False)
    node = place.nodes[0]
    sanctum(node, "cluster", "pool", "add", "main", "--san", san.ask("host", "token", "--for", "pool")["token"])
    (node.srv / "counter.raw").write_bytes(boot_sector().ljust(MIB, b"\0"))
    until("the nodes report QEMU", lambda: all("machines" in one for one in status(node)["nodes"]))
    sanctum(
        node, "vm", "import", "vm", "/srv/counter.raw", "--memory=64M", "--cpus=1", "--bios", "--start", seconds=HANG
    )
    return node


def read_counter(nas, node):
    """Returns a function that reads the guest's counter and its number of boots on the NAS."""
    image = f"/mnt/export/pool/{pool_disks(node)['vm-disk0']['id']}.img"
    return lambda: [int(word) for word in nas.run(f"busybox od -An -tu4 -j512 -N8 {image}").split()]


@case(seconds=900)
def test_a_vm_migrates_and_outlasts_the_server(context):
    with site(context, bridge=BRIDGE) as place, nas_and_san(context, place) as (nas, san), told(context, place):
        refuses_unsafe_mounts(nas, san)
        refuses_the_directory_of_another_san(nas, san)
        deletes_an_image(nas, san)
        assert "--nfs-sync true" in san.run(san.line(*CREATE))
        until("health asks about the export", lambda: "pool-sync-unconfirmed" in failing(san, "warning"))
        assert "warning" not in san.run(san.line("pool", "set", "main", "--nfs-sync", "true"))
        until("the export is confirmed", lambda: "pool-sync-unconfirmed" not in failing(san, "warning"))
        san.mount("vers=4.2,soft")
        until("health reports the options", lambda: "pool-unsafe" in failing(san, "warning"))
        san.mount()
        node = start_counter(place, san)
        look = read_counter(nas, node)

        def goes_on():
            wanted = look()[0] + 10
            until("the guest counts on", lambda: look()[0] >= wanted)
            assert look()[1] == 1

        goes_on()
        before = owner(place, "vm")
        sanctum(node, "vm", "migrate", "vm", seconds=HANG)
        assert owner(place, "vm") is not before
        sanctum(node, "vm", "snapshot", "vm", "first", "--yes", seconds=HANG)
        goes_on()

        ignores_the_disks_of_another_host(nas, node)

        # The guest writes a number only after the previous one was acknowledged.
        acknowledged = look()[0] - 1
        nas.power_off()
        until("health reports the pool", lambda: "pool-unavailable" in failing(san))
        san.run(san.line("lun", "create", "local", "--size", "8M", "--network", "127.0.0.0/8"))
        san.run(san.line("snapshot", "create", "local", "while-hung", "--yes"))
        assert "error" in ask(node, "cluster", "pool", "show", "main", seconds=HANG)
        nas.power_on()
        assert look()[0] >= acknowledged
        goes_on()
        until("health is clear", lambda: not failing(san))
        sanctum(node, "vm", "stop", "vm", "--force", seconds=HANG)
        sanctum(node, "vm", "rollback", "vm", "first", "--yes", seconds=HANG)
        assert look()[0] < acknowledged
        sanctum(node, "vm", "delete", "vm", "--delete-disks", "--yes", seconds=HANG)
        until("the images are deleted", lambda: nas.run("ls /mnt/export/pool").strip() == "")


@case(seconds=900)
def test_a_pool_stops_when_its_async_export_loses_writes(context):
    with site(context, bridge=BRIDGE) as place, nas_and_san(context, place) as (nas, san), told(context, place):
        nas.export(ALL_SQUASH | ASYNC)
        san.mount()
        san.run(san.line(*CREATE, "--nfs-sync"))
        node = start_counter(place, san)
        look = read_counter(nas, node)
        sanctum(node, "vm", "create", "idle", "--disk=8M", "--cpus=1", "--memory=32M", f"--nic={BRIDGE}", seconds=HANG)
        until("both VMs run", lambda: [vm["state"] for vm in ask(node, "vm", "list")] == ["online"] * 2)
        sanctum(node, "vm", "pause", "idle", seconds=HANG)
        guests = [process(owner(place, name), "qemu-system-x86_64", f"guest={name}") for name in ("vm", "idle")]
        until("the guest counts", lambda: look()[0] > 0)
        nas.run("sync")
        assert not failing(san)
        until("the NAS dies with the counter in memory", lambda: dies_with_unwritten_counter(nas, san))
        nas.power_off()
        nas.power_on()
        until("health reports the loss", lambda: "pool-lost-writes" in failing(san))
        wait.until("both guests stop", lambda: not any(Path(f"/proc/{pid}").exists() for pid in guests), 60, 0.5)
        assert "unavailable" in san.run(san.line("pool", "list"))
        assert "lost acknowledged writes" in ask(node, "cluster", "pool", "show", "main", seconds=HANG)["error"]
        count, boots = look()
        assert boots == 1
        san.start_again()
        assert "load the device" in str([device["live"].get("notes") for device in san.ask("device", "list")])
        until("health reports the loss after a restart", lambda: "pool-lost-writes" in failing(san))
        assert look() == [count, boots]

        for name in ("vm", "idle"):
            sanctum(node, "vm", "stop", name, "--force", seconds=HANG)
        assert "pool main is stopped" in refused(node, "vm", "start", "vm")
        sanctum(node, "vm", "stop", "vm", "--force", seconds=HANG)
        assert "returned old data" in loss_check(san)
        (record,) = re.findall(r"delete (/\S+)", loss_check(san))
        san.run(f"rm {record}")
        # `device-failed` stays for five minutes after a disk's last error.
        until("the pool resumes", lambda: failing(san) <= {"device-failed"})
        assert "unavailable" not in san.run(san.line("pool", "list"))
        notes = [device["live"].get("notes") for device in san.ask("device", "list")]
        assert "load the device" not in str(notes), notes
        sanctum(node, "vm", "start", "vm", seconds=HANG)
        until("the guest boots again and counts", lambda: look()[1] > 1 and look()[0] != count)

        stamp = record.replace("lost-writes", "restart-stamp")
        stops_at_a_restart_without_confirmed_sync(nas, san, stamp, look)
        sanctum(node, "vm", "stop", "vm", "--force", seconds=HANG)
        stops_at_a_remount(san, record, stamp)
        stops_at_a_restart_with_nfs_4_0(nas, san, record, stamp)
