"""A guest that keeps a SCSI-3 persistent reservation on its disk keeps it wherever its machine goes."""

from __future__ import annotations

import socket
import struct
import subprocess
import threading
from dataclasses import replace
from pathlib import Path

from guest.image import find
from guest.kernel import ARGUMENTS
from guest.newc import Archive
from guest.setting import debian_kernel
from harness import ports, programs, wait
from harness.model import Account, Authentication, Target
from harness.runner import Context, case, expect, expect_equal
from harness.sanctum import SanctumServer
from initiator import reservations as pr
from initiator.chap import Credentials
from initiator.session import Session
from machines.host import Host
from wire.clusters import Cluster
from wire.support import LUN, log_in, pattern, read, serve, simple, write

HERE = Path(__file__).parent
HOPS = 20
KEY = 0x5AFE
IDENTITY = "5f0c1e9a-7a3e-4b5b-9d0e-3c1f2a4b5c6d"
_ACCOUNT = Account("nodes", "a secret of sixteen")

_INIT = f"""#!/bin/sh
mount -t devtmpfs dev /dev
for module in $(cat /modules/order); do insmod /modules/$module.ko; done
exec /keeper /dev/sda {KEY:x}
"""


def keeper_image(directory: Path) -> Path:
    """The guest: a kernel's modules, a shell, and what keeps the reservation."""
    binary = directory / "keeper"
    command = ["rustc", "--edition", "2024", "-O", "-C", "target-feature=+crt-static", "-o", str(binary)]
    subprocess.run([*command, str(HERE / "keeper.rs")], timeout=120, check=True)
    archive = Archive()
    archive.directory("dev")
    archive.node("dev/console", 5, 1)
    archive.copy(find("busybox"), "bin/busybox")
    for applet in ("sh", "mount", "insmod", "cat"):
        archive.link(f"bin/{applet}", "/bin/busybox")
    order = debian_kernel().load_order(["virtio_pci", "virtio_scsi", "sd_mod"])
    for name, content in order:
        archive.file(f"modules/{name}.ko", content)
    archive.file("modules/order", "\n".join(name for name, _ in order).encode())
    archive.copy(binary, "keeper")
    archive.file("init", _INIT.encode(), 0o755)
    path = directory / "keeper.cpio"
    path.write_bytes(archive.bytes())
    return path


def _with_san(context: Context) -> Context:
    """The same case with a SAN of its own."""
    server = SanctumServer(context.directory / "san", programs.directory())
    context.cleanup.callback(server.kill)
    server.start()
    return replace(context, server=server)


class _Node:
    """A node's QEMU for the machine, which logs in to the SAN by a name of its own."""

    def __init__(self, context: Context, target: Target, guest: Path, *, arrives: bool) -> None:
        self.host, self.initiator = Host(context, "node"), ports.iqn("node")
        login = {
            "portal": f"{context.server.host}:{context.server.port}", "target": target.name, "lun": LUN,
            "initiator": self.initiator, "user": _ACCOUNT.user,
        }  # fmt: skip
        (self.host.directory / "disk0.secret").write_text(_ACCOUNT.secret)
        machine = {
            "identity": IDENTITY, "kind": "pc-q35-7.2", "processors": 1, "model": "qemu64", "memory": 256,
            "drives": [{"number": 0, "on": "shared", "reservations": True}],
        }  # fmt: skip
        more = ["-kernel", str(debian_kernel().image), "-initrd", str(guest), "-append", ARGUMENTS]
        self.host.call("start", name="keeper", machine=machine, passed=[[0, login]], arrives=arrives, more=more)
        console = socket.socket(socket.AF_UNIX)
        console.connect(str(self.host.directory / "serial.sock"))
        threading.Thread(target=self._listen, args=(console,), daemon=True).start()

    def _listen(self, console: socket.socket) -> None:
        with console, (self.host.directory / "console.log").open("wb", buffering=0) as file:
            while data := console.recv(4096):
                file.write(data)


class _Watcher:
    """Another host that may read the disk."""

    def __init__(self, session: Session) -> None:
        self.session = session

    def count(self) -> int:
        """How far the guest has counted."""
        return int(struct.unpack("<Q", read(self.session, 0, 1)[:8])[0])

    def goes_on(self, node: _Node, seconds: float = 20.0) -> None:
        """Waits until the guest has counted on, which it does only as long as the reservation is its own."""
        wanted = self.count() + 5
        try:
            wait.until(f"the guest counts to {wanted}", lambda: self.count() >= wanted, seconds)
        except wait.TimedOut as late:
            raise AssertionError(f"{late}: {node.host.log()}") from None


@case(seconds=300)
def test_a_guest_keeps_its_reservation(context: Context) -> None:
    """Moved while it runs, again and again: its guest finds the reservation as it left it, and writes under it."""
    context = _with_san(context)
    target = serve(context, simple("shared", authentication=Authentication((_ACCOUNT,))))
    cluster = Cluster(context, target.luns[0].device.name)
    expect_equal(cluster.enrol(), "ok", "enrolment")
    proof = Credentials(_ACCOUNT.user, _ACCOUNT.secret)
    watcher = _Watcher(log_in(context, target, credentials=proof))
    guest, machine = keeper_image(context.directory), IDENTITY.replace("-", "")

    here = _Node(context, target, guest, arrives=False)
    cluster.seat(machine, 1, here.initiator)
    here.host.call("run")
    watcher.goes_on(here, 60)
    wanted = pr.read_reservation(watcher.session)
    expect_equal(wanted, pr.Holder(KEY, pr.WRITE_EXCLUSIVE_REGISTRANTS, 0), "the guest's reservation")
    stills = []
    for hop in range(HOPS):
        there = _Node(context, target, guest, arrives=True)
        port = there.host.call("receive", host="127.0.0.1")
        here.host.call("send", host="127.0.0.1", port=port)
        here.host.call("copied")
        figures = here.host.call("release")
        there.host.call("arrived")
        cluster.seat(machine, hop + 2, there.initiator)
        there.host.call("run")
        watcher.goes_on(there)
        here.host.call("quit")
        here.host.end()
        here = there
        stills.append(figures["downtime"])
    expect_equal(pr.read_reservation(watcher.session), wanted, f"the reservation after {HOPS} hops")
    write(watcher.session, 0, pattern(512)).conflict()
    context.note(f"{HOPS} hops, stood still for {max(stills)} ms at most")

    cluster.server.kill()
    cluster.server.restart()
    watcher.session = log_in(context, target, credentials=proof)
    watcher.goes_on(here, 40)
    expect_equal(pr.read_reservation(watcher.session), wanted, "the reservation after a loss of power")
    _fence(cluster, log_in(context, target, credentials=proof), here)


def _fence(cluster: Cluster, peer: Session, node: _Node) -> None:
    """Another guest of the same cluster takes the disk: this one hears of it, and its machine runs on."""
    cluster.seat("07" * 16, 1, peer.options.initiator)
    pr.register(peer, 7).good()
    pr.preempt(peer, 7, KEY, pr.WRITE_EXCLUSIVE_REGISTRANTS, abort=True).good()
    heard = "keeper: a write ends with"
    wait.until("the guest hears that it is fenced", lambda: heard in node.host.log(), 30)
    expect(node.host.running(), "a guest that is fenced stands still")
