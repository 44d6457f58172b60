"""The snapshots, changed-block tracking, backups and schedules of release 2 can be used."""

import hashlib
import time
from pathlib import Path

import pytest

from compat import format2, release, stored, transcript
from compat.format2 import BLOCK, WRITES
from compat.hosts import TIMEOUT
from harness import wait
from harness.model import MIB
from initiator import scsi


@pytest.fixture(scope="module")
def san(shared_network):
    """Shared by the tests that only add objects."""
    return format2.stored_san(shared_network)


def expected(device, moment):
    return hashlib.sha256(format2.content(device, moment)).hexdigest()


def served(san, device):
    """Adds a device as a LUN, and returns the hash of its data."""
    number = len(san.sanctum(f"lun list {stored.TARGET}"))
    san.sanctum(f"lun add {stored.TARGET} {device} --number {number}")
    digest = hashlib.sha256()
    with stored.log_in(san, stored.OUTSIDER, number) as session:
        last = int.from_bytes(session.run(scsi.read_capacity16(), expect_in=32).good().data[:8], "big")
        for block in range(0, last, MIB // 512):
            digest.update(session.run(scsi.read10(block, MIB // 512), expect_in=MIB).good().data)
    return digest.hexdigest()


def test_objects_are_listed_and_commands_keep_their_results(network):
    format2.stored_san(network)
    # The release charged the quota for blocks that a snapshot shares with its disk.
    assert transcript.replay(network, "read-san-2") == [
        "san$ sanctum pool show main: $.provisioned: was 22376448, is 22020096",
        "san$ sanctum pool show main: $.snapshots: was 356352, is 0",
    ]


@pytest.mark.parametrize(("device", "name"), [("data", "monday"), ("data", "tuesday"), ("secret", "monday")])
def test_snapshot_has_its_data(san, device, name):
    san.sanctum(f"snapshot mount {device} {name} {device}-{name} --yes")
    assert served(san, f"{device}-{name}") == expected(device, name)


def test_changed_blocks_between_snapshots_and_since_the_last(san):
    def changes(name, since):
        extents = san.sanctum(f"snapshot changes data {name} --since {since}")["extents"]
        return [(one["offset"], one["length"]) for one in extents]

    assert changes("tuesday", "monday") == [(WRITES["tuesday"], BLOCK)]
    san.sanctum("snapshot create data now")
    assert changes("now", "monday") == [(WRITES["tuesday"], BLOCK), (WRITES["latest"], BLOCK)]


def test_backup_is_restored_and_is_the_base_of_the_next(san):
    san.sanctum("backup restore data old --repository nas")
    assert served(san, "old") == expected("data", "tuesday")
    job = san.sanctum("backup run data --repository nas")
    (backup,) = job["backups"]
    assert job["read_bytes"] == format2.PIECE
    san.sanctum(f"backup restore {backup['id']} new --repository nas")
    assert served(san, "new") == expected("data", "latest")


def test_two_days_later_a_schedule_catches_up_and_a_lock_holds(network):
    library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
    if library is None:
        pytest.skip("libfaketime is not installed")
    then = release.load("generated-values", 2)["recorded"] + 2 * 86400
    clock = [f"FAKETIME={then - time.time():+.0f}", "FAKETIME_DONT_FAKE_MONOTONIC=1", "NO_FAKE_STAT=1", "TZ=UTC"]
    san = format2.stored_san(network, [f"LD_PRELOAD={library}", *clock])
    new = time.strftime("daily-%Y%m%d", time.gmtime(then))

    def names():
        return [one["name"][: len(new)] for one in san.sanctum("snapshot list logs")]

    wait.until("a new snapshot replaces the schedule's stored one", lambda: names() == ["locked", new], TIMEOUT, 0.2)
    assert san.run(["sanctum", "snapshot", "delete", "logs", "locked", "--yes"]).returncode == 4
    assert names() == ["locked", new]
