"""Our service as the host's side in a guest, with the kernel's own iSCSI: the way that `auto` chooses there."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from guest import setting
from guest.host_side import Host, add_programs, check_files, kill_target, write_under
from guest.machine import HOST, booted
from harness import ports
from harness.model import MIB, Account, Authentication, Device, Lun, Target
from harness.runner import Context, case, expect, expect_equal

_SIZE = 64 * MIB
_SECRET = "secret of the guest 1"


@contextmanager
def _host(context: Context) -> Iterator[Host]:
    initramfs = setting.initramfs(context)[0]
    add_programs(context, initramfs)
    with booted(setting.debian_kernel(), [initramfs], context.directory) as (guest,):
        guest.start_initiator()
        yield Host(guest)


@case(seconds=150, needs=("sanctum", "chap-md5"))
def test_the_kernel_way(context: Context) -> None:
    """Connect, initialize, mount, target killed, service killed, offline and online, growth, disconnect: no rest."""
    name = ports.iqn("host-disk")
    account = Account("guest", _SECRET)
    device = Device(ports.unique("hostdisk"), _SIZE)
    target = Target(name, (Lun(1, device), Lun(2, Device(ports.unique("other"), MIB))), Authentication((account,)))
    portal = f"{HOST}:{context.server.port}"
    with context.server.serving(target), _host(context) as host:
        guest = host.guest
        guest.run(f"echo '{_SECRET}' > /data/secret").good()
        own = guest.run("find /etc/iscsi -type f | sort").good()
        words = ["initiator", "connect", name, "--portal", portal, "--lun", "1", "--via", "auto"]
        words += ["--chap-user", account.user, "--chap-secret-file", "/data/secret"]
        made = host.run(*words)["attachments"][0]
        attachment, status = made["attachment"]["id"], made["status"]
        expect_equal((status["way"], status["state"]), ("kernel", "online"), f"way and state: {made}")
        expect(name in host.sessions(), "open-iscsi's session")
        disks = guest.run("ls /sys/class/scsi_disk").good().split()
        expect_equal(len(disks), 1, f"disks of the session, of which one was asked for: {disks}")
        node = status["device"]
        expect("Unknown" not in guest.run("cat /sys/class/iscsi_session/*/initiatorname").good(), "name")
        shown = host.run("initiator", "show")["name"]
        expect_equal(guest.run("cat /sys/class/iscsi_session/*/initiatorname").good().strip(), shown, "whose session")
        modes = guest.run("find /etc/iscsi /var/lib/iscsi -type f -exec grep -l 'secret of' {} + | xargs ls -l").good()
        expect(modes.startswith("-rw-------") and modes.count("\n") == 0, f"who can read the secret: {modes}")

        part = host.run("disk", "initialize", attachment, "--file-system", "ext4")["partition"]
        guest.device(part)
        guest.run(f"mount -t ext4 {part} /mnt").good()
        write_under(host, lambda: kill_target(context))
        host.until("online")
        refusal = host.run("disk", "offline", attachment, good=False)
        expect_equal(refusal["code"], "in-use", f"offline while mounted: {refusal}")
        expect("/mnt" in refusal["what"], f"by whom: {refusal}")

        sid = host.sessions().split()[1]
        for signal in ("TERM", "KILL"):
            host.stop(signal)
            guest.run("dd if=/dev/urandom of=/mnt/x bs=64k count=2 conv=fsync 2>/dev/null").good()
            host.start()
            status = host.until("online")
            expect_equal((status["device"], host.sessions().split()[1]), (node, sid), "disk and session of before")

        context.server.grow(name, device.name, 2 * _SIZE)
        seen = host.run("disk", "rescan", attachment)
        expect_equal(seen["disk"]["size"], 2 * _SIZE, "size after rescan")

        guest.run("umount /mnt").good()
        host.run("disk", "offline", attachment)
        expect(name not in host.sessions(), "offline without a session")
        expect_equal(guest.run("find /etc/iscsi -type f | sort").good(), own, "the host's records while it is offline")
        host.run("disk", "online", attachment)
        host.until("online")
        guest.run(f"e2fsck -f -n {part}", 60).good()
        guest.run(f"mount -t ext4 {part} /mnt").good()
        files = check_files(host)
        guest.run("umount /mnt").good()
        expect_equal(guest.kernel_complaints(), [], "kernel complaints")

        host.run("initiator", "disconnect", attachment)
        expect(name not in host.sessions(), f"a session is left: {host.sessions()}")
        expect_equal(guest.run("find /etc/iscsi -type f | sort").good(), own, "the host's records at the end")
        expect_equal(guest.run("ls /sys/class/scsi_disk").good(), "", "disks at the end")
        context.note(f"{files} synced files over kill -9 of the target; session {sid} over two ends of the service")
