"""Seeded runs with two mishaps at a time. `SANCTUM_SEEDS` sets their number, and `SANCTUM_SEED` repeats one."""

import os

import pytest

from backup.mishaps import Run

SEED = os.environ.get("SANCTUM_SEED")


@pytest.mark.parametrize("seed", [int(SEED)] if SEED else range(int(os.environ.get("SANCTUM_SEEDS", "2"))))
def test_the_last_backup_survives_and_damage_is_reported(context, seed):
    Run(context, seed).play()


@pytest.mark.parametrize(
    ("flaw", "seed", "finding"),
    [
        ("TrustsSuccessor", 166, "last restorable backup is gone"),
        ("IgnoresMissing", 123, "last restorable backup is gone"),
        ("ForgetsDamage", 17, "damage is forgotten"),
    ],
    ids=["successor", "missing", "damage"],
)
def test_long_planted_faults_are_caught(context, flaw, seed, finding):
    """The flaws are variants of `backup_protocol::Flaw`, which only a debug build has.

    After a change to the runs, find new seeds: run the test above with `SANCTUM_TEST_BACKUP_FLAW` set to the flaw.
    """
    with pytest.raises(AssertionError, match=finding):
        Run(context, seed, flaw).play()
