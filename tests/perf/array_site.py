"""Two servers and an array: failover with a disk witness, and the pauses and rates of a pool."""

from __future__ import annotations

import contextlib
import json
import re
import statistics
import tempfile
from collections.abc import Iterator
from pathlib import Path

from cluster import failovers, two_servers
from cluster.clustered import sanctum
from cluster.failovers import AHEAD, FOLLOWER, LEADER
from cluster.machine import Machine
from harness import programs
from harness.model import MIB
from harness.runner import Context
from harness.sanctum import SanctumServer
from perf.report import OURS, Measure, Promise, Section
from vms import array_pool

_SECONDS = {"seconds": Measure("pause", "s", 2, more=False, swings=True)}
_HOST, _DIRECT = "witness host", "direct"
_SIZE = 512 * MIB


@contextlib.contextmanager
def _context() -> Iterator[Context]:
    # Not below /var: each host has an overlay there, which would hide its API socket.
    with contextlib.ExitStack() as cleanup:
        place = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="sanctum-array-", dir="/tmp")))
        yield Context(SanctumServer(place, programs.directory()), place, cleanup)


def witness(_directory: Path, _charts: Path, rounds: int) -> Section:
    """Cuts the power of a role's owner three times in each round, with each kind of witness."""
    text = "The time from the owner's power cut until the other node answers on the role's address."
    section = Section("Failover with a disk witness", text, _SECONDS, _HOST)
    for who, load in ((_HOST, failovers.under_load), (OURS, two_servers.under_load)):
        with _context() as context, load(context, "normal") as (pair, notes):
            for kind in (LEADER, FOLLOWER, AHEAD) * rounds:
                section.add(kind, who, seconds=pair.power_cut(notes, kind)["address"])
    for kind, times in section.rounds.items():
        longer = statistics.median(times[OURS]["seconds"]) - statistics.median(times[_HOST]["seconds"])
        section.promises.append(Promise(f"Failover, {kind}: seconds longer with a disk witness", longer, 3, False))
    return section


def pauses(_directory: Path, _charts: Path, rounds: int) -> Section:
    """Moves the pool and cuts its node's power, once in each round."""
    section = Section("Pauses of a pool on an array", "The longest time without a completed write on the other node.", _SECONDS, OURS)
    with _context() as context, array_pool.under_load(context) as pool:
        for _ in range(rounds):
            section.add("move", OURS, seconds=pool.move())
            section.add("power cut", OURS, seconds=pool.power_cut())
    for case, goal in (("move", 2), ("power cut", 15)):
        longest = max(section.rounds[case][OURS]["seconds"])
        section.promises.append(Promise(f"Pool on an array, {case}: longest pause in seconds", longest, goal, False))
    return section


def _fio(node: Machine, disk: str, *options: str) -> float:
    device = re.findall(r"/dev/\w+", sanctum(node, "cluster", "disk", "show", disk))[0]
    words = ["fio", "--name=job", f"--filename={device}", "--direct=1", "--ioengine=libaio", "--iodepth=16", "--output-format=json"]
    (job,) = json.loads(node.run([*words, *options], seconds=300).stdout)["jobs"]
    return float(job["read"]["iops"] + job["write"]["iops"])


def rates(_directory: Path, _charts: Path, rounds: int) -> Section:
    """fio on a pool disk and on a LUN of the same array, from the node that does not serve the pool."""
    text = "4 KiB random requests at depth 16. Writes are synchronous. The pool moves twice before each round, which empties its cache."
    section = Section("A pool on an array", text, {"iops": Measure("IOPS", "1/s")}, _DIRECT)
    with _context() as context, array_pool.two_servers(context, direct=_SIZE) as (place, served):
        node, other = place.nodes
        sanctum(node, *array_pool.creation(served))
        two_servers.add_disk(node, served, "direct", portals=2)
        sanctum(node, "cluster", "disk", "create", "pooled", f"--size={_SIZE}")
        disks = {OURS: "pooled", _DIRECT: "direct"}
        for disk in disks.values():
            sanctum(node, "cluster", "role", "add", disk, f"--disk={disk}", f"--possible-owner={node.label}")
            _fio(node, disk, "--rw=write", "--bs=1M", "--end_fsync=1")
        for _ in range(rounds):
            for owner in (node, other):
                sanctum(node, "cluster", "role", "move", array_pool.SERVER, owner.label, check=owner is other)
            for pattern in ("read", "write"):
                for who, disk in disks.items():
                    section.add(pattern, who, iops=_fio(node, disk, f"--rw=rand{pattern}", "--bs=4k", "--sync=dsync", "--runtime=4"))
    for pattern in ("read", "write"):
        section.promise(pattern, "iops", 0.7)
    return section
