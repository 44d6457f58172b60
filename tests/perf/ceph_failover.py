"""How long I/O of Sanctum's initiator pauses when a LUN changes its gateway."""

from __future__ import annotations

import contextlib
from pathlib import Path

from ceph import network
from ceph.attached import WRITERS, attached
from ceph.cluster import Ceph
from ceph.group import SECONDS, Group
from perf.report import OURS, Measure, Promise, Section

_PLANNED, _POWER = "planned switch", "the owner loses power"
#: The longest allowed pause in seconds.
_GOALS = {_PLANNED: 0.2, _POWER: 3.0}
_TEXT = (
    f"The longest command of {WRITERS} verifying 4 KiB writers, with default settings, two gateways and one memstore OSD. "
    "A power loss drops the owner's packets, so no connection is reset. The goals apply to the worst round."
)


def measure(directory: Path, rounds: int) -> Section:
    """Each round moves the LUN to the other gateway and cuts that gateway's power. Needs a private network."""
    section = Section("Gateway failover", _TEXT, {"pause": Measure("pause", "s", 3, more=False, swings=True)}, OURS)
    with network.bridge(), Ceph(directory / "ceph", network.CEPH) as ceph, contextlib.ExitStack() as cleanup:
        group = Group(ceph, directory, cleanup)
        survivor, victim = group.gateways
        target = group.disk()
        for _ in range(rounds):
            group.move(target, survivor)
            # A new attachment for each round, because the initiator avoids a path that fails repeatedly.
            with attached(group, target) as disk:
                disk.prefers(survivor)
                disk.longest_pause()
                group.move(target, victim)
                disk.prefers(victim)
                section.add(_PLANNED, OURS, pause=disk.longest_pause())
                with victim.powered_off():
                    section.add(_POWER, OURS, pause=disk.longest_pause())
            victim.start(SECONDS)
            group.settle()
    for case, goal in _GOALS.items():
        worst = max(section.rounds[case][OURS]["pause"])
        section.promises.append(
            Promise(f"{section.title}, {case}: longest pause in seconds", worst, goal, at_least=False)
        )
    return section
