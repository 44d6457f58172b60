"""`sanctum snapshot`, as an administrator types it."""

import signal
import subprocess

import pytest

from harness import wait
from harness.model import MIB
from initiator import scsi
from snapshots.site import on

OLD, NEW = b"o" * MIB, b"n" * MIB


def start(site, *words):
    command = [site.cli.program, "--socket", site.cli.socket, *words]
    pipe = subprocess.PIPE
    return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=pipe, stderr=subprocess.STDOUT, text=True)


def typed(site, *words):
    process = start(site, *words)
    output = process.communicate(timeout=60)[0]
    assert process.returncode == 0, output
    return output


def names(site):
    return [snapshot["name"] for snapshot in site.run("snapshot", "list")]


@on("xfs", "ext4")
def test_create_clone_mount_roll_back_and_delete(site):
    disk = site.disk()
    disk.write(0, OLD)
    output = typed(site, "snapshot", "create", "disk", "one")
    is_copy = site.images.name.startswith("ext4")
    assert output.startswith("A snapshot of disk is a full copy: 1 MiB in about 1 s") == is_copy, output
    disk.write(0, NEW)

    assert "same disk signature" in typed(site, "snapshot", "clone", "disk", "one", "copy")
    site.run("snapshot", "mount", "disk", "one", "view")
    devices = site.run("device", "list")
    assert len({device["live"]["naa"] for device in devices}) == 3
    assert [device["name"] for device in devices if device.get("lun")] == ["disk"]
    copy, view = site.serve("copy"), site.serve("view")
    copy.write(MIB, NEW)
    with view.session() as session, pytest.raises(AssertionError):
        session.run(scsi.write16(0, 1), out=bytes(512)).good()

    with disk.session():
        assert site.refused("snapshot", "rollback", "disk", "one").code == "in-use"
    output = typed(site, "snapshot", "rollback", "disk", "one")
    assert disk.read(0, 2 * MIB) == OLD + bytes(MIB)
    [_, safety] = names(site)
    assert safety in output
    site.run("snapshot", "rollback", "disk", safety)
    assert disk.read(0, MIB) == NEW

    site.run("snapshot", "delete", "disk", "--all")
    site.run("snapshot", "stop-tracking", "disk")
    assert (names(site), copy.read(0, 2 * MIB), view.read(0, 2 * MIB)) == ([], OLD + NEW, OLD + bytes(MIB))
    codes = {event["code"] for event in site.cli.events()}
    assert {"snapshot-created", "snapshot-rolled-back", "snapshot-deleted", "tracking-stopped"} <= codes


def test_long_bad_requests_name_the_cause_and_change_nothing(site):
    site.disk("a")
    site.disk("b")
    site.run("device", "create", "ram", "ram", "--size", "1M")
    site.run("snapshot", "create", "b", "one")
    for line, code, cause in [
        ("create a b one", "already-exists", "one"),
        ("create a a two", "invalid-request", "twice"),
        ("create a missing two", "not-found", "missing"),
        ("create ram two", "refused", "ram"),
        ("create a ../two", "invalid-request", "invalid snapshot name"),
        ("list missing", "not-found", "missing"),
        ("delete b one missing", "not-found", "missing"),
        ("rollback a one", "not-found", "one"),
        ("clone b one a", "already-exists", "device a"),
        ("clone b one ../c", "invalid-settings", "must not contain"),
        ("mount b one c --target missing", "not-found", "missing"),
        ("lock b one --until 2020-01-01 --yes", "invalid-request", "future"),
        ("lock b one --until 11y --yes", "invalid-request", "3660 days"),
    ]:
        failure = site.refused("snapshot", *line.split())
        assert (failure.code, cause in failure.text) == (code, True), failure
    assert names(site) == ["one"]
    assert sorted(path.name for path in site.images.glob("*.img")) == ["a.img", "b.img"]
    assert "device b gets no snapshot" in typed(site, "snapshot", "create", "a", "b")
    site.run("snapshot", "create", "a", "b", "both")
    assert "b is in the same group" in typed(site, "snapshot", "lock", "a", "both", "--until", "1d", "--yes")


def test_deleting_a_device_keeps_its_snapshots_and_the_key_of_its_clone(site):
    disk = site.disk(more={"encrypt": None})
    disk.write(0, OLD)
    site.run("snapshot", "create", "disk", "one")
    site.run("snapshot", "clone", "disk", "one", "copy")
    site.cli.delete_target(disk.target.name)
    assert "snapshot delete disk --all" in site.refused("device", "delete", "disk", "--delete-file").text
    for old, new in (("copy", "copy"), ("disk", "again")):
        site.run("device", "delete", old)
        site.run("device", "create", "image", new, "--existing", "--path", site.images / f"{old}.img")
    assert names(site) == ["one"]
    site.run("snapshot", "delete", "again", "one")
    site.run("device", "delete", "again", "--delete-file")
    assert not list(site.images.glob("disk*"))
    site.restart()
    assert site.serve("copy").read(0, MIB) == OLD


def install(site, name, body):
    """Installs a script, and returns a function that reads its calls."""
    script, log = site.server.data_dir / "snapshot-scripts" / name, site.directory / f"{name}.calls"
    script.parent.mkdir(exist_ok=True)
    script.write_text(f'#!/bin/sh\necho "$@" >>{log}\n{body}\n')
    script.chmod(0o755)
    log.touch()
    return lambda: log.read_text().splitlines()


def test_scripts_surround_the_cut(site):
    disk = site.disk()
    install(site, "write", f'[ $1 = before ] && n=1 || n=2; qemu-io -f raw -c "write -P $n 0 512" {disk.url}')
    [snapshot] = site.run("snapshot", "create", "disk", "one", "--script", "write")
    with open(snapshot["path"], "rb") as file:
        assert (snapshot["consistency"], file.read(1), disk.read(0, 512)[0]) == ("frozen", b"\1", 2)

    calls = install(site, "early", "[ $1 = after ]")
    assert "only crash-consistent" in typed(site, "snapshot", "create", "disk", "two", "--script", "early")
    assert calls() == ["before two disk", "after two disk"]

    install(site, "late", "echo no route >&2; [ $1 = before ]")
    assert "no route" in site.refused("snapshot", "create", "disk", "three", "--script", "late").text

    take_name = f"{site.cli.program} --socket {site.cli.socket} snapshot create disk $2"
    calls = install(site, "race", f"[ $1 = after ] || {take_name}")
    assert site.refused("snapshot", "create", "disk", "four", "--script", "race").code == "already-exists"
    assert calls() == ["before four disk", "after four disk"]


def test_only_installed_scripts_run(site):
    site.disk()
    calls = install(site, "good", "")
    good = site.server.data_dir / "snapshot-scripts/good"
    text = good.read_bytes()
    for name, content, mode in [("open", text, 0o777), ("plain", text, 0o644), ("dos", b"#!/bin/sh\r\n", 0o755)]:
        good.with_name(name).write_bytes(content)
        good.with_name(name).chmod(mode)
    good.with_name("link").symlink_to(good)
    for name in (good, "../snapshot-scripts/good", "good; true", "true", "open", "plain", "dos", "link"):
        assert "cannot use script" in site.refused("snapshot", "create", "disk", "one", "--script", name).text
    failure = site.refused("device", "create", "image", "x", "--existing", "--size", "1M", "--path", good)
    assert "inside the data directory" in failure.text
    assert (calls(), names(site)) == ([], [])


@pytest.mark.parametrize("crash", [False, True], ids=["ctrl-c", "crash"])
def test_long_the_after_script_runs_after_an_interruption(site, crash):
    site.disk()
    calls = install(site, "slow", "[ $1 = after ] || exec tail --pid=$PPID -f /dev/null")
    process = start(site, "snapshot", "create", "disk", "one", "--script", "slow")
    wait.until("the script runs", calls)
    assert site.refused("snapshot", "create", "disk", "two", "--script", "slow").code == "busy"
    if crash:
        site.restart(crash=True)
    else:
        process.send_signal(signal.SIGINT)
    output = process.communicate(timeout=30)[0]
    assert process.returncode != 0
    assert crash or "canceled" in output
    wait.until("the after call", lambda: calls() == ["before one disk", "after one disk"])
    assert names(site) == []
