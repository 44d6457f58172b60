"""No request ends a lock early."""

from pathlib import Path

from snapshots.clock import Clock


def test_no_route_removes_a_locked_snapshot(site):
    empty = site.cli.settings()
    disk = site.disk(more={"encrypt": None})
    disk.write(0, b"x" * 512)
    site.cli.delete_target(disk.target.name)
    site.run("snapshot", "create", "disk", "one")
    site.run("snapshot", "create", "disk", "two")
    assert "--yes" in site.refused("snapshot", "lock", "disk", "two", "--until", "2d").text
    assert "ambiguous" in site.refused("snapshot", "lock", "disk", "two", "--until", "1m", "--yes").text
    locked = site.run("snapshot", "lock", "disk", "two", "--until", "2d", "--yes")
    site.restart(crash=True)

    for line in (
        "snapshot delete disk two",
        "snapshot delete disk --all",
        "snapshot lock disk two --until 1h --yes",
        "device delete disk",
        "device delete disk --delete-file",
        f"settings rollback {empty['generation']}",
    ):
        assert "locked" in site.refused(*line.split()).text, line
    text, file = site.cli.settings()["text"], site.directory / "settings.toml"
    for changed in (
        empty["text"],
        text.replace('name = "disk"', 'name = "other"'),
        text.replace("disk.img", "other.img"),
        text.replace("encryption =", "# encryption ="),
        text.replace('role = "san"', 'role = "node"'),
    ):
        file.write_text(changed)
        assert "locked" in site.refused("settings", "apply", file).text, changed
    link = site.directory / "link.img"
    link.symlink_to(locked["path"])
    for path in (link, site.images / "disk.img.sanctum", *Path(locked["path"]).parent.iterdir()):
        failure = site.refused("device", "create", "image", "x", "--existing", "--size", "1G", "--path", path)
        assert "snapshot or metadata file" in failure.text, path

    site.run("snapshot", "rollback", "disk", "one")
    site.run("snapshot", "stop-tracking", "disk")
    assert site.run("snapshot", "show", "disk", "two")["locked_until"] == locked["locked_until"]
    extended = site.run("snapshot", "lock", "disk", "two", "--until", "3d", "--yes")
    assert extended["locked_until"] > locked["locked_until"]
    site.run("snapshot", "clone", "disk", "two", "copy")
    assert site.serve("copy").read(0, 512) == b"x" * 512


def test_a_clock_jump_does_not_end_a_lock(site):
    clock = Clock(site, "2040-01-01 12:00")
    site.cli.delete_target(site.disk().target.name)
    site.run("snapshot", "create", "disk", "one")
    site.run("snapshot", "lock", "disk", "one", "--until", "2040-01-05", "--yes")
    clock.jump_to("2040-02-01 12:00")
    assert "clock jumped" in site.refused("device", "delete", "disk").text
    site.restart()
    assert "clock jumped" in site.refused("snapshot", "delete", "disk", "one").text
    assert [event["code"] for event in site.cli.events()].count("expiry-suspended") == 1
    (site.server.data_dir / "expiry-suspended").unlink()
    site.run("snapshot", "delete", "disk", "one")
