"""Snapshots of a device whose disk hangs or fails."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.cli import CommandFailed
from harness.model import MIB
from initiator import scsi
from wire.storage import FaultyFile
from wire.support import pattern


@pytest.fixture
def faulty(site):
    return FaultyFile(site.context, 4 * MIB)


def test_the_cut_gives_up_on_a_write_that_hangs(site, faulty):
    disk, other = site.disk(size=4 * MIB, path=faulty.path), site.disk("other")
    session, data = disk.session(), pattern(4096)
    faulty.tell("hold")
    pending = session.start(scsi.write10(0, 8), out=data)
    faulty.stuck()
    assert "timed out" in str(site.refused("snapshot", "create", "disk", "other", "first"))
    other.write(0, data)
    faulty.tell("heal")
    session.wait(pending).good()
    assert site.run("snapshot", "list") == []


def test_a_fill_excludes_changes_and_its_failure_fails_the_group(site, faulty):
    disk = site.disk(size=4 * MIB, path=faulty.path)
    site.disk("other")
    disk.write(0, pattern(MIB))
    site.run("snapshot", "create", "disk", "first")
    site.cli.delete_target(disk.target.name)
    with ThreadPoolExecutor() as pool:
        faulty.tell("hold")
        creating = pool.submit(site.run, "snapshot", "create", "other", "disk", "second")
        faulty.stuck()
        for words in (
            ("device", "grow", "disk", 8 * MIB),
            ("device", "delete", "disk"),
            ("snapshot", "create", "disk", "third"),
            ("snapshot", "rollback", "disk", "first"),
        ):
            assert "being created" in str(site.refused(*words))
        site.disk("unrelated")
        faulty.tell("heal")
        creating.result()
    faulty.tell("fail read EIO")
    with pytest.raises(CommandFailed, match="Input/output error"):
        site.run("snapshot", "create", "other", "disk", "third")
    assert [one["state"] for one in site.run("snapshot", "list") if one["name"] == "third"] == ["failed"] * 2
    site.serve("disk").write(0, pattern(4096))


def test_long_snapshots_continue_after_a_failed_device_is_loaded(site, faulty):
    disk = site.disk(size=4 * MIB, path=faulty.path, cache="write-back")
    site.run("snapshot", "create", "disk", "first")
    disk.write(0, pattern(4096))
    faulty.tell("fail sync EIO")
    with disk.session() as session:
        assert session.run(scsi.synchronize_cache10()).status != scsi.GOOD
    assert "load the device" in str(site.refused("snapshot", "create", "disk", "second"))
    faulty.tell("heal")
    site.cli.load("disk")
    site.run("snapshot", "create", "disk", "second")
    assert site.run("snapshot", "changes", "disk", "second", "--since", "first")["extents"][0]["offset"] == 0
