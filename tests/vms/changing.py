"""Guests whose devices the tests change."""

from __future__ import annotations

import contextlib
import json
import os
import random
import signal
import socket
import struct
from collections.abc import Iterator
from pathlib import Path

from cluster.clustered import peek, sanctum
from cluster.guests import SLOW_WRITES, boot_sector, form_for_machines, there_is
from cluster.machine import Machine
from cluster.scene import told
from cluster.site import Site, site
from harness import wait
from harness.model import MIB
from harness.runner import Context
from vms.site import BRIDGE, add_pool, disk_file, pool_disks

VM, DISK = "guest", "system"
#: Data in the middle of the disk. The rest is a hole.
PAYLOAD, PAYLOAD_OFFSET = random.Random(1).randbytes(4 * MIB), 32 * MIB


@contextlib.contextmanager
def two_pools(context: Context, heartbeat: str = "wide") -> Iterator[Site]:
    """Two nodes with the pools `main` and `other`. By default, a slow restart of a service causes no failover."""
    with site(context, bridge=BRIDGE) as place, told(context, place):
        place.start_san()
        place.start_nodes()
        form_for_machines(place, heartbeat)
        for pool in ("main", "other"):
            add_pool(place, pool)
        wait.until("the nodes report QEMU", lambda: all("machines" in one for one in peek(place.nodes[0])["nodes"]), 60)
        yield place


def vm(place: Site, *words: str) -> str:
    """Runs `sanctum vm` on a node that is up."""
    return sanctum(survivor(place), "vm", *words, seconds=180)


def survivor(place: Site) -> Machine:
    return next(node for node in place.nodes if node.service)


def write_counter(image: Path, rate: int = SLOW_WRITES) -> None:
    """Writes the boot sector guest and the payload."""
    with image.open("r+b") as file:
        file.write(boot_sector(rate))
        file.seek(PAYLOAD_OFFSET)
        file.write(PAYLOAD)
        file.flush()
        os.fsync(file.fileno())


def start_counter(place: Site, *options: str, rate: int = SLOW_WRITES) -> None:
    """Creates the boot sector guest on a disk in the pool `main`."""
    sanctum(place.nodes[0], "cluster", "disk", "create", DISK, "--size=256M", "--pool=main")
    write_counter(disk_file(place, DISK), rate)
    vm(place, "create", VM, f"--disk={DISK}", "--cpus=1", "--memory=32M", f"--nic={BRIDGE}", *options)


def count(file: int) -> tuple[int, int]:
    """The guest's counter and its number of boots."""
    return struct.unpack("<II", os.pread(file, 8, 512))


def keeps_writing(place: Site, pool: str = "main") -> int:
    """Checks the disk's content, waits for more writes, and returns the guest's number of boots."""
    with disk_file(place, DISK, pool, survivor(place)).open("rb") as file:
        assert os.pread(file.fileno(), len(PAYLOAD), PAYLOAD_OFFSET) == PAYLOAD
        wanted = count(file.fileno())[0] + 20
        wait.until(f"the guest writes to pool {pool}", lambda: count(file.fileno())[0] >= wanted, 90)
        return count(file.fileno())[1]


def settled(place: Site, disks: int = 1, nics: int = 1) -> Machine:
    """Waits until the VM is online and the nodes have nothing else of it, and returns its owner."""

    def find() -> Machine | None:
        view = next(one for one in peek(survivor(place), "/machines") if one["role"] == VM)
        found = {node: parts for node in place.nodes if node.node and (parts := there_is(node))}
        is_clean = list(found.values()) == [["QEMU", *["disk"] * disks, *["tap"] * nics, "directory"]]
        return next(iter(found)) if is_clean and view["state"] == "online" else None

    return wait.until("the VM runs without leftovers", find, 90, 0.2)


def contents(place: Site) -> dict[str, list[str]]:
    return {pool: sorted(pool_disks(survivor(place), pool)) for pool in ("main", "other")}


def process(node: Machine, *arguments: str) -> int:
    """The process on a node whose command line starts with the first argument and has the others."""
    assert node.node
    for pid in node.node.pids():
        with contextlib.suppress(OSError):
            words = Path(f"/proc/{pid}/cmdline").read_text().split("\0")
            if words[0].endswith(arguments[0]) and set(arguments[1:]) <= set(words):
                return pid
    raise AssertionError(f"{node.label} does not run {arguments}")


@contextlib.contextmanager
def qemu_events(node: Machine) -> Iterator[Iterator[str]]:
    """The events of the VM's QEMU; for a job, its new status. This uses the monitor for migrations."""
    with socket.socket(socket.AF_UNIX) as monitor:
        monitor.settimeout(90)
        monitor.connect(f"/proc/{process(node, 'qemu-system-x86_64', f'guest={VM}')}/cwd/moves.sock")
        with monitor.makefile("rb") as lines:
            lines.readline()
            monitor.sendall(b'{"execute": "qmp_capabilities"}\n')
            lines.readline()
            yield (event.get("data", {}).get("status", event["event"]) for event in map(json.loads, lines))


def interrupt(node: Machine, event: str, *words: str) -> None:
    """Starts a `sanctum vm` command on the VM's node, and kills that node's service at an event of QEMU."""
    service = process(node, "sanctumd", "--run-dir")
    with qemu_events(node) as events:
        node.start([str(node.programs / "sanctum"), "vm", *words])
        assert event in events
        os.kill(service, signal.SIGKILL)
    assert node.service
    node.service.popen.wait(30)
    node.service = None
