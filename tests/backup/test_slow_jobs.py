"""Slow jobs finish, and stalled jobs fail. `cargo xtask prove` sets `SANCTUM_SLOW_SECONDS` to 20 minutes."""

import os
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from backup.jobs import Repository, output
from harness.model import MIB

SECONDS = int(os.environ.get("SANCTUM_SLOW_SECONDS", "8"))
RATE = 64 << 10
STALL_SECONDS = 15 * 60


@pytest.mark.timeout(2 * SECONDS + 180)
def test_long_throttled_jobs_finish_and_stalled_jobs_fail(site, new_site, record_property):
    disk = site.disk(size=-(-SECONDS * RATE // MIB) * MIB)
    disk.write(0, data := os.urandom(disk.size))
    Repository(site).back_up("disk")
    source, target = (Repository(site, "--replace", "--transfer-rate", RATE, name=name) for name in ("nas", "far"))
    first, second = new_site("ext4"), new_site("ext4")
    for other, name in ((first, "first"), (second, "second")):
        other.disk().write(0, os.urandom(16 * MIB))
        Repository(other, name=name).back_up("disk")
    writer = Repository(first, "--replace", "--device-rate=4M", name="first")
    reader = Repository(second, "--replace", "--device-rate=4M", name="second")
    with writer.paused("run", "disk", "--full") as backup, reader.paused("restore", "disk") as restore:
        start = time.monotonic()

        def seconds_of(client):
            client.wait(2 * SECONDS + 60)
            output(client, fails=False)
            return time.monotonic() - start

        with ThreadPoolExecutor() as pool:
            took = list(pool.map(seconds_of, [source.start("restore", "disk"), target.start("run", "disk")]))
        record_property("note", f"seconds: restore {took[0]:.0f}, backup {took[1]:.0f}")
        assert min(took) > 0.9 * SECONDS
    for client in (backup, restore):
        has_stalled = SECONDS > STALL_SECONDS
        assert ("stalled" in output(client, fails=has_stalled)) == has_stalled
    assert site.serve("disk-restored").read() == data
