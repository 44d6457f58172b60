"""Whatever fails while a virtual machine moves: one goes on, and nothing that was written is lost."""

from __future__ import annotations

import os

from cluster.moving import FAULTS, MOMENTS, fails, stage
from harness.runner import Context, Skip, case

#: What the ladder has the time for.
_CHOSEN = {
    "copying": (
        "source off",
        "destination off",
        "source's service",
        "destination's service",
        "leader",
        "SAN's service",
        "way between them cut",
        "source cut off",
    ),
    "standing still": ("destination off", "leader"),
    "handed over": ("source off", "source's service", "destination's service"),
}


@case(seconds=300)
def test_the_node_that_owns_the_disk_loses_power(context: Context) -> None:
    """Just before and just after the handover."""
    with stage(context) as made:
        fails(made, "standing still", "source off")
        fails(made, "handed over", "destination off")


@case(seconds=900)
def test_faults_before_and_after_the_hand_over(context: Context) -> None:
    """A sample of the fault matrix."""
    with stage(context) as made:
        for moment, faults in _CHOSEN.items():
            for fault in faults:
                fails(made, moment, fault)


@case(seconds=3600)
def test_every_fault_at_every_moment(context: Context) -> None:
    """The whole matrix: `cargo xtask prove --only machines`. Or those cells that SANCTUM_MOVES is a part of the name of."""
    wanted = os.environ.get("SANCTUM_MOVES")
    if not wanted:
        raise Skip("SANCTUM_MOVES is not set")
    with stage(context) as made:
        for moment in MOMENTS:
            for fault in FAULTS:
                if wanted == "all" or wanted in f"{fault}, {moment}":
                    fails(made, moment, fault)
