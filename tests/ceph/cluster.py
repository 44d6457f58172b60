"""A real Ceph cluster in one directory: a monitor, OSDs, a pool, and a cephx user with `profile rbd`."""

from __future__ import annotations

import base64
import contextlib
import json
import os
import shutil
import signal
import struct
import subprocess
import uuid
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from harness import ports, wait

POOL = "rbd"
USER = "sanctum"
_SECONDS = 120

_CONF = """\
[global]
fsid = {fsid}
mon host = {monitor}
ms bind msgr1 = false
run dir = {directory}
crash dir = {directory}
admin socket =
osd crush chooseleaf type = 0
osd pool default size = {osds}
osd pool default min size = 1
osd pool default read lease ratio = {lease_ratio}
osd pool default pg autoscale mode = off
[client]
log file =
rbd cache = false
[client.admin]
keyring = {directory}/keyring
[mon]
mon data = {directory}/$name
log file = {directory}/$name.log
mon cluster log file = {directory}/cluster.log
mon allow pool size one = true
mon allow pool delete = true
mon data avail crit = 0
auth allow insecure global id reclaim = false
paxos propose interval = 0.05
paxos min wait = 0.01
[osd]
osd data = {directory}/$name
log file = {directory}/$name.log
keyring = {directory}/keyring
public addr = {host}
cluster addr = {host}
osd objectstore = {store}
memstore device bytes = 8G
bluestore block size = 10G
osd memory target = 1G
"""


def unavailable() -> str:
    """Why no cluster can run here; empty if one can."""
    missing = [name for name in ("ceph", "ceph-mon", "ceph-osd", "monmaptool", "rbd") if not shutil.which(name)]
    return f"not installed: {', '.join(missing)}" if missing else ""


def keyring_entry(entity: str, **caps: str) -> str:
    """A keyring section with a new AES key."""
    key = base64.b64encode(struct.pack("<HIIH", 1, 0, 0, 16) + os.urandom(16)).decode()
    return f"[{entity}]\nkey = {key}\n" + "".join(f'caps {service} = "{cap}"\n' for service, cap in caps.items())


class Ceph:
    """Runs for the length of a `with` block. Memstore keeps data in RAM: write at most a few hundred MiB to it."""

    def __init__(
        self,
        directory: Path,
        host: str = "127.0.0.1",
        osds: int = 1,
        store: str = "memstore",
        prefix: Sequence[str] = (),
    ) -> None:
        """Every OSD holds a copy. `prefix` precedes each command, such as `node.words([])` for a namespace."""
        self.directory, self.host, self.osds, self.store = directory, host, osds, store
        self.prefix = list(prefix)
        self.conf = directory / "ceph.conf"
        self.user = USER
        #: The key of `user`. The configuration does not name this file.
        self.keyring = directory / f"{USER}.keyring"
        #: By name: `mon.a`, `osd.0`, ...
        self.daemons: dict[str, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> Ceph:
        try:
            self._start_monitor()
            for number in range(self.osds):
                identity = str(uuid.uuid4())
                self.ceph("osd", "new", identity, str(number))
                (self.directory / f"osd.{number}").mkdir()
                self.run("ceph-osd", "-i", str(number), "--mkfs", "--osd-uuid", identity, "--no-mon-config")
                self.start(f"osd.{number}")
            wait.until("all OSDs are up", lambda: self.ceph("osd", "stat")["num_up_osds"] == self.osds, _SECONDS, 0.2)
            self.create_pool(POOL)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for name in list(self.daemons):
            self.kill(name)
            shutil.rmtree(self.directory / name)

    def _start_monitor(self) -> None:
        self.directory.mkdir(parents=True)
        fsid, monitor = str(uuid.uuid4()), f"[v2:{self.host}:{ports.free_port()}]"
        # In Ceph 16, a request that finds the read lease expired waits for a replica to renew it. A single OSD has
        # none and can hang after a freeze, so its lease outlasts every freeze (Ceph issue 53806).
        lease_ratio = 30 if self.osds == 1 else 0.8
        self.conf.write_text(_CONF.format(fsid=fsid, monitor=monitor, lease_ratio=lease_ratio, **vars(self)))
        self.keyring.write_text(keyring_entry(f"client.{USER}", mon="profile rbd", osd="profile rbd"))
        entries = [
            keyring_entry("mon.", mon="allow *"),
            keyring_entry("client.admin", mon="allow *", osd="allow *"),
            *(keyring_entry(f"osd.{number}", mon="allow profile osd", osd="allow *") for number in range(self.osds)),
            self.keyring.read_text(),
        ]
        keyring, monmap = self.directory / "keyring", self.directory / "monmap"
        keyring.write_text("".join(entries))
        self.run("monmaptool", "--create", "--fsid", fsid, "--addv", "a", monitor, str(monmap))
        self.run("ceph-mon", "-i", "a", "--mkfs", "--monmap", str(monmap), "--keyring", str(keyring))
        self.start("mon.a")

    @property
    def flags(self) -> list[str]:
        """The flags with which `sanctum` commands name this cluster and its user."""
        return ["--ceph-conf", str(self.conf), "--ceph-user", self.user, "--keyring", str(self.keyring)]

    def run(self, program: str, *words: str) -> bytes:
        """Runs a Ceph tool, such as `rbd` or `rados`, as the administrator and returns its output."""
        command = [*self.prefix, program, "-c", str(self.conf), *words]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=_SECONDS, check=False)
        assert done.returncode == 0, f"{' '.join(command)}: {done.stderr.decode(errors='replace')}"
        return done.stdout

    def ceph(self, *words: str) -> Any:
        """Runs a monitor command and returns its JSON."""
        return json.loads(self.run("ceph", "--format", "json", *words).strip() or "null")

    def rbd(self, *words: str) -> str:
        """Runs `rbd`."""
        return self.run("rbd", *words).decode()

    def export(self, image: str) -> bytes:
        """An image's content, read without a gateway."""
        return self.run("rbd", "export", "--no-progress", image, "-")

    def create_pool(self, name: str) -> None:
        """Adds a pool and waits until it accepts writes."""
        self.ceph("osd", "pool", "create", name, "8", "8")
        self.rbd("pool", "init", name)

    def start(self, name: str) -> None:
        """Starts a daemon without waiting for it. Only a bluestore OSD keeps its data when it is killed."""
        kind, identity = name.split(".")
        command = [*self.prefix, f"ceph-{kind}", "-c", str(self.conf), "-f", "-i", identity]
        with (self.directory / f"{name}.out").open("ab") as log:
            self.daemons[name] = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )

    def kill(self, name: str) -> None:
        """Kills a daemon."""
        self.daemons[name].kill()
        self.daemons[name].wait(_SECONDS)

    def frozen(self, name: str = "osd.0") -> contextlib.AbstractContextManager[None]:
        """Stops a daemon for the length of the block."""
        return frozen(self.daemons[name])


@contextlib.contextmanager
def frozen(process: subprocess.Popen[bytes]) -> Iterator[None]:
    """Stops a child process for the length of the block."""
    process.send_signal(signal.SIGSTOP)
    try:
        wait.until("the process stops", lambda: os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WNOHANG))
        yield
    finally:
        process.send_signal(signal.SIGCONT)
