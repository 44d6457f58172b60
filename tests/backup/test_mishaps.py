"""Seeded runs with two mishaps at a time. `SANCTUM_SEEDS` sets their number, and `SANCTUM_SEED` repeats one."""

import os

import pytest

from backup.mishaps import Run
from backup.worker import flip_bit

SEED = os.environ.get("SANCTUM_SEED")


@pytest.mark.parametrize("seed", [int(SEED)] if SEED else range(int(os.environ.get("SANCTUM_SEEDS", "2"))))
def test_the_last_backup_survives_and_damage_is_reported(site, seed):
    run = Run(site, seed)
    for _ in range(2):
        run.round()


def test_long_planted_faults_are_caught(site):
    run = Run(site, 0)
    older, packs = run.reader.files("snapshots"), set(run.repository.packs())
    run.write()
    run.job("backup run disk")
    for pack in set(run.repository.packs()) - packs:
        flip_bit(pack)
    # An expiry that trusts the newest backup.
    with pytest.raises(AssertionError, match="last restorable backup"):
        run.check_survival(lambda: [file.unlink() for file in older])
    # A service that does not store what it found.
    run.job("backup verify")
    (site.server.data_dir / "backup-results.json").unlink()
    site.restart(crash=True)
    with pytest.raises(AssertionError, match="damage is forgotten"):
        run.check_reported()
