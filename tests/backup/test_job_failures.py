"""A job that fails is never shown as good, and never fails an initiator's write."""

import contextlib
import fcntl
import os
import signal
import struct
import subprocess

import pytest

from backup.jobs import Repository, expect_check, output, running, workers
from harness import wait
from harness.model import MIB
from snapshots.site import mount, on
from wire.storage import Loop

SLOW = ("--device-rate", "8M")
#: The ioctl of XFS and ext4 after which all I/O fails with EIO.
FS_IOC_SHUTDOWN = 0x8004587D


@contextlib.contextmanager
def failed_file_system(site):
    """Afterwards, the file system is mounted again and the service restarts."""
    source = subprocess.check_output(["findmnt", "-no", "SOURCE", site.images], text=True, timeout=30).strip()
    directory = os.open(site.images, os.O_RDONLY)
    fcntl.ioctl(directory, FS_IOC_SHUTDOWN, struct.pack("I", 0))
    os.close(directory)
    yield
    site.server.kill()
    # The open loop device survives the unmount.
    with open(source, "rb"):
        wait.until("the unmount", lambda: subprocess.run(["umount", site.images], check=False).returncode == 0, 30)
        subprocess.run(["mount", source, site.images], check=True, timeout=60)
    site.server.start()


@on("xfs", "ext4")
def test_a_read_error_fails_the_job_and_keeps_the_base(site):
    disk, repository = site.disk(size=68 * MIB), Repository(site, *SLOW)
    disk.write(64 * MIB, os.urandom(4096))
    good = repository.back_up("disk")
    [before] = repository.status()["devices"]
    disk.write(0, os.urandom(MIB) * 24)
    with repository.paused("run", "disk") as client, failed_file_system(site):
        os.kill(*workers(site), signal.SIGCONT)
        assert "Input/output error" in output(client, fails=True)
    assert [path.name for path in (repository.path / "snapshots").iterdir()] == [good]
    assert repository.status()["devices"][0]["last_success"] == before["last_success"]
    expect_check(site, "backup-failed")
    repository = Repository(site, "--replace")
    assert "incremental" in repository.run("run", "disk")["summary"][0]
    assert "last_failure" not in repository.status()["devices"][0]
    repository.run("restore", "disk")
    assert (site.images / "disk-restored.img").read_bytes() == (site.images / "disk.img").read_bytes()


@pytest.mark.parametrize("kind", ["xfs", "ext4"])
def test_full_scratch_space_fails_the_job_and_not_the_write(new_site, kind):
    site = new_site(kind, 512 * MIB)
    disk, repository = site.disk(size=64 * MIB), Repository(site, *SLOW)
    disk.write(0, os.urandom(disk.size))
    with repository.paused("run", "disk") as client, (site.images / "filler").open("wb") as filler:
        space = os.statvfs(site.images)
        os.posix_fallocate(filler.fileno(), 0, space.f_bavail * space.f_frsize - MIB)
        disk.write(0, data := os.urandom(disk.size))
    assert "space" in output(client, fails=True)
    assert repository.ids() == []
    assert disk.read() == data


@on("xfs", "ext4")
def test_long_a_full_destination_keeps_earlier_backups(site):
    small = mount(site.context, "ext4", 24 * MIB)
    disk, repository = site.disk(size=32 * MIB), Repository(site, path=small / "nas")
    disk.write(0, os.urandom(MIB))
    good, old = repository.back_up("disk"), disk.read()
    disk.write(0, os.urandom(disk.size))
    assert "no-space" in repository.refused("run", "disk")
    assert repository.ids() == [good]
    assert repository.restored(good) == old
    large = Repository(site, name="large")
    assert "free space" in large.refused("restore", large.back_up("disk"), "--path", small / "new.img")
    assert not list(small.glob("new*"))


def test_a_wrong_password_and_damage_are_reported(site):
    disk, repository = site.disk(), Repository(site)
    disk.write(0, os.urandom(MIB))
    repository.back_up("disk")
    repository.password_file.write_text("another password")
    options = ["--replace", "--path", repository.path, "--password-file", repository.password_file]
    failure = site.refused("backup", "repository", "create", "nas", *options)
    assert "wrong password" in failure.text
    assert failure.exit == 1

    pack = max(repository.path.glob("data/*/*"), key=lambda path: path.stat().st_size)
    intact, files = pack.read_bytes(), set(site.images.iterdir())
    pack.write_bytes(intact[:1000] + bytes(16) + intact[1016:])
    assert "damaged" in repository.refused("verify")
    assert "damaged" in repository.refused("restore", "disk")
    assert len(site.run("device", "list")) == 1
    assert set(site.images.iterdir()) == files
    repository.run("verify", "--quick")
    assert "damaged" in repository.status()["verification"]["error"]
    site.run("schedule", "create", "nightly", "disk", "--repository", "nas", "--every", "year", "--keep-last", 1)
    for _ in range(2):
        disk.write(0, os.urandom(MIB))
        assert "failed verification" in site.refused("schedule", "run", "nightly").text
    assert len(repository.ids()) == 3
    assert "failed verification" in repository.run("run", "disk", "--full")["summary"][-1]
    assert "schedule nightly still covers disk" in "\n".join(repository.run("restore", "disk")["summary"])
    pack.write_bytes(intact)
    repository.run("repair")
    assert "error" not in repository.status()["verification"]


def test_long_an_untracked_change_raises_an_alarm_and_forces_full_reads(site):
    # Tracking cannot see a write to the storage below a block device.
    loop = Loop(site.context, 16 * MIB)
    disk, one, two = site.disk(kind="block", path=loop.node), Repository(site), Repository(site, name="other")
    disk.write(0, os.urandom(disk.size))
    one.back_up("disk")
    two.back_up("disk")
    with loop.file.open("r+b") as image:
        image.write(data := os.urandom(disk.size))
        os.fsync(image)
    assert "missed a change" in one.run("run", "disk")["summary"][1]
    expect_check(site, "tracking-mismatch")
    [summary] = two.run("run", "disk")["summary"]
    assert "full" in summary
    assert one.restored("disk") == two.restored("disk") == data
    one.back_up("disk")
    assert "tracking_mismatch" not in one.status()["devices"][0]


@pytest.mark.parametrize("how", ["cancel", "worker", "stop", "crash"])
def test_long_an_interrupted_job_leaves_no_backup_and_no_device(site, how):
    disk, repository = site.disk(size=24 * MIB), Repository(site, *SLOW)
    disk.write(0, data := os.urandom(disk.size))
    for backups, verb in enumerate(["run", "restore"]):
        with repository.paused(verb, "disk") as client:
            if how == "cancel":
                client.send_signal(signal.SIGINT)
            elif how == "worker":
                os.kill(*workers(site), signal.SIGKILL)
            else:
                site.restart(crash=how == "crash")
            assert "settings history" not in output(client, fails=True)
        if how == "crash" and verb == "run":
            expect_check(site, "backup-failed")
        assert len(repository.ids()) == backups
        assert len(site.run("device", "list")) == 1
        assert not list(site.images.glob("*restored*"))
        repository.run(verb, "disk")
    assert site.serve("disk-restored").read() == data
    repository.run("prune")


def test_long_jobs_of_a_repository_wait_in_a_bounded_queue(site):
    disk, repository = site.disk(size=24 * MIB), Repository(site, *SLOW)
    disk.write(0, os.urandom(disk.size))
    with repository.paused("run", "disk") as first:
        canceled, *waiting = [repository.start("verify", "--quick") for _ in range(7)]
        wait.until("a full queue", lambda: sum("waiting" in one.get("step", "") for one in running(site)) == 7, 60)
        assert len(workers(site)) == 1
        assert "busy" in repository.refused("prune")
        assert site.refused("backup", "repository", "delete", "nas").code == "in-use"
        assert repository.ids() == []
        canceled.send_signal(signal.SIGINT)
        assert "canceled" in output(canceled, fails=True)
    output(first, fails=False)
    for client in waiting:
        assert "1 backup," in output(client, fails=False)
