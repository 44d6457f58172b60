"""Linux's own NFS server, and a SAN host that mounts it. Each is a guest, so that the server can lose power."""

from __future__ import annotations

import contextlib
import json
import shlex
from collections.abc import Iterator
from typing import Any

from cluster.appliance import Appliance
from cluster.lio import on_storage_network
from cluster.site import MACHINE_PORT, NETS, STORAGE, Site
from guest.host_side import DATA, add_programs
from harness.model import MIB
from harness.runner import Context

SERVER, CLIENT = f"{NETS[STORAGE]}.4", f"{NETS[STORAGE]}.5"
#: Export flags, from `linux/nfsd/export.h`.
ROOT_SQUASH, ALL_SQUASH = 0x4, 0x8
ASYNC, _NO_SUBTREE_CHECK, _FSID = 0x10, 0x400, 0x2000
_OWNER = 1000
_FOREVER = 2**31 - 1


def _export(flags: int) -> str:
    """What `rpc.mountd` would tell the kernel."""
    flags |= _NO_SUBTREE_CHECK | _FSID
    anonymous = _OWNER if flags & ALL_SQUASH else 65534
    return f"echo 'san /mnt/export {_FOREVER} {flags} {anonymous} {anonymous} 0' >/proc/net/rpc/nfsd.export/channel"


class Nas(Appliance):
    """Exports one directory, in which all users act as its owner."""

    def setup(self) -> list[str]:
        disk = self.guest.device("/dev/vda")
        return [
            f"{{ mount -t ext4 {disk} /mnt || {{ mkfs.ext4 -q {disk} && mount -t ext4 {disk} /mnt; }}; }}",
            f"mkdir -p /mnt/export /mnt/state/v4recovery && busybox chown {_OWNER} /mnt/export && sync",
            "ln -s /mnt/state /var/lib/nfs && mount -t nfsd nfsd /proc/fs/nfsd && cd /proc/fs/nfsd",
            "echo '-3 +4' >versions && echo 20 >nfsv4leasetime && echo 20 >nfsv4gracetime && echo 4 >threads",
            f"echo 'nfsd {CLIENT} {_FOREVER} san' >/proc/net/rpc/auth.unix.ip/channel",
            _export(ALL_SQUASH),
            f"printf '%s\\n' 'san 1 \\x00000000 {_FOREVER} /mnt/export' >/proc/net/rpc/nfsd.fh/channel",
        ]

    def mount_itself(self) -> None:
        """Makes the NAS a second client, at `/tmp/client`."""
        self.run(f"echo 'nfsd {SERVER} {_FOREVER} san' >/proc/net/rpc/auth.unix.ip/channel && hostname nas && mkdir /tmp/client")
        self.run(f"mount -t nfs4 -o vers=4.2,addr={SERVER},clientaddr={SERVER} {SERVER}:/ /tmp/client")

    def export(self, flags: int) -> None:
        self.run(_export(flags))


class NfsSan(Appliance):
    """A SAN whose own data is in RAM."""

    def start(self) -> None:
        self.run(f"sanctumd init --data-dir {DATA}/s --portal {CLIENT} --size {8 * MIB} --listen {CLIENT}:{MACHINE_PORT}")
        self.start_again()

    def start_again(self) -> None:
        self.run("busybox killall -9 sanctumd || true")
        self.guest.until("! busybox pidof sanctumd")
        self.run(f"sanctumd run --data-dir {DATA}/s >/dev/ttyS0 2>&1 &")
        self.guest.until(self.line("status"), 120)

    def mount(self, options: str = "vers=4.2") -> None:
        self.run(f"umount /mnt; mount -t nfs4 -o {options},addr={SERVER},clientaddr={CLIENT} {SERVER}:/ /mnt")

    def line(self, *words: str) -> str:
        """The shell line that runs a command of `sanctum`."""
        return shlex.join(["sanctum", "--socket", f"{DATA}/s/api.sock", *words])

    def ask(self, *words: str) -> Any:
        """The JSON output of a command, whatever its exit code."""
        return json.loads(self.guest.run(self.line(*words, "--json"), 120).output)


@contextlib.contextmanager
def nas_and_san(context: Context, place: Site) -> Iterator[tuple[Nas, NfsSan]]:
    """Both run, and nothing is mounted."""
    nas = Nas(on_storage_network(place, "nas"), place.directory, [SERVER], ("nfsd", "nfsv4"), ("flock",))
    nas.add_disk("export", 512 * MIB)
    san = NfsSan(on_storage_network(place, "nfs-san"), place.directory, [CLIENT], ("nfsv4",))
    add_programs(context, san.initrd)
    with nas.running(), san.running():
        san.start()
        yield nas, san
