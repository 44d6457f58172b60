"""The packaged SAN notices the restarts that endanger a pool on NFS without confirmed `sync`, and stores its last writes."""

import json
import re

from harness import wait
from harness.runner import case
from packages.build import build
from packages.tree import fresh, needs_root
from units.machine import furnish, installed
from units.test_host_setup import SLOW, run, started

STAMP = "/var/lib/sanctum/san/pool-*.restart-stamp"
SOCKET = "--socket /run/sanctum/san/api.sock"
TARGET = "iqn.2026-11.com.example"
#: With `nofail`, systemd does not keep a mount until the SAN has stopped.
OWN_MOUNTS = {"own": "nofail", "auto": "nofail,x-systemd.automount"}
#: Stands for a VM that shuts down slowly. It writes after systemd has tried to unmount the exports.
LATE_WRITER = f"""[Unit]
After=sanctum-san.service

[Service]
Type=oneshot
RemainAfterExit=yes
TimeoutStopSec={SLOW}
StandardOutput=append:/late-writer.log
ExecStop=sh -c 'while systemctl list-jobs | grep "mnt-.*[.]mount"; do sleep 1; done'
""" + "".join(f"ExecStop=qemu-io -f raw -c 'write -P 7 0 1M' -c flush iscsi://10.0.2.15/{TARGET}:{name}/0\n" for name in OWN_MOUNTS)


def pool_checks(guest):
    checks = json.loads(guest.run(f"sanctum {SOCKET} health --json", SLOW).output)["checks"]
    return {check["name"]: str(check) for check in checks if check["name"].startswith("pool-")}


def is_watched(guest):
    """Waits until the SAN has passed its check for restarts."""
    guest.until(f"grep $(cat /proc/sys/kernel/random/boot_id) {STAMP}", SLOW)
    assert not {"pool-lost-writes", "pool-unsafe"} & set(pool_checks(guest))


def stops_and_resumes(guest, cause):
    check = wait.until("the pool stops", lambda: pool_checks(guest).get("pool-lost-writes"), SLOW, step=1)
    assert cause in check
    (record,) = re.findall(r"delete (/\S+)", check)
    run(guest, f"rm {record} && sync")
    wait.until("the pool resumes", lambda: "pool-lost-writes" not in pool_checks(guest), SLOW, step=1)
    is_watched(guest)


def adds_a_pool_on_its_own_mount(guest):
    for name, options in OWN_MOUNTS.items():
        run(guest, f"mkdir /mnt/{name} && echo '127.0.0.1:/srv/nfs /mnt/{name} nfs {options}' >>/etc/fstab")
    run(guest, "systemctl daemon-reload && systemctl start mnt-own.mount mnt-auto.automount && ls /mnt/auto")
    add = "sanctum site add-pool own --path /mnt/own/pool"
    assert "--nfs-sync" in run(guest, f"! {add}")
    run(guest, f"test ! -e /srv/nfs/pool && {add} --nfs-sync && test -f /srv/nfs/pool/.sanctum-pool")


def stores_writes_during_a_shutdown(guest, boot):
    """Returns the guest after its reboot."""
    for name in OWN_MOUNTS:
        run(guest, f"sanctum {SOCKET} lun create {TARGET}:{name} --size 8M --path /mnt/{name}/{name}.img --network 10.0.2.0/24")
    guest.send("systemctl start late-writer && systemctl poweroff")
    guest.process.wait(2 * SLOW)
    guest = started(boot())
    log = run(guest, "cat /late-writer.log")
    assert log.count("wrote 1048576/") == len(OWN_MOUNTS), log
    for name in OWN_MOUNTS:
        run(guest, f"head -c 1M /dev/zero | tr '\\0' '\\7' | cmp -n 1M - /srv/nfs/{name}.img")
    return guest


@case(seconds=2400)
def test_reboots_with_pools_on_nfs(context):
    """The guest is its own NFS server."""
    needs_root()
    with fresh(context) as tree:
        tree.apt("install", *tree.take(build(context, "0.1.0")), "udev", "dbus", "nfs-kernel-server", "qemu-utils", "qemu-block-extra")
        furnish(tree)
        tree.place("/etc/nfs.conf").write_text("[nfsd]\nlease-time=15\ngrace-time=15\n")
        tree.place("/etc/systemd/system/late-writer.service").write_text(LATE_WRITER)
        # A NAS outlasts this host's shutdown.
        tree.place("/etc/systemd/system/nfs-server.service.d").mkdir()
        tree.place("/etc/systemd/system/nfs-server.service.d/order.conf").write_text("[Unit]\nBefore=remote-fs-pre.target\nWants=remote-fs-pre.target\n")
        with installed(context, tree, ["autofs4", "nfsd", "nfsv4"]) as boot:
            guest = boot()
            run(guest, "useradd anna && install -d -o anna /srv/nfs")
            run(guest, 'echo "/srv/nfs 127.0.0.1(rw,sync,all_squash,anonuid=$(id -u anna),no_subtree_check)" >/etc/exports')
            run(guest, "systemctl restart nfs-server && sanctum site prepare --san --listen 10.0.2.15 && sanctum site create office")
            run(guest, "sanctum site add-pool nas --share 127.0.0.1:/srv/nfs --nfs-sync && sanctum cluster disk create data --size 8M")
            adds_a_pool_on_its_own_mount(guest)
            run(guest, f"sanctum {SOCKET} pool set nas --nfs-sync false")
            is_watched(guest)

            run(guest, "systemctl restart nfs-server")
            stops_and_resumes(guest, "the NFS server has restarted")

            guest = stores_writes_during_a_shutdown(guest, boot)
            stops_and_resumes(guest, "this host has restarted")

            run(guest, f"sanctum {SOCKET} pool set nas --nfs-sync true && ! ls {STAMP}")
            guest = started(boot())
            wait.until("the pools are healthy", lambda: not pool_checks(guest), SLOW, step=1)
            run(guest, f"! ls {STAMP.replace('restart-stamp', 'lost-writes')}")
