"""Schedules and retention."""

import http.client
import os
import shutil
import ssl

from backup.jobs import Repository
from harness import ports, wait
from snapshots.clock import Clock
from snapshots.test_commands import install, names, start

#: Version 1 of `schedules.json`.
STORED = """{"version": 1, "schedules": {"s": {"created": "2020-01-01T00:00:00Z", "last_run": "2020-01-02T00:00:01Z",
"last_success": "2020-01-02T00:00:01Z", "problem": null}}}"""


def create(site, line):
    site.run("schedule", "create", *line.split())


def run(site, schedule="s"):
    """Runs a schedule and returns its new snapshot."""
    site.run("schedule", "run", schedule)
    return site.run("snapshot", "list")[-1]


def succeeded(site, time, schedule="s", seconds=10):
    wait.until("a run", lambda: (site.run("schedule", "show", schedule)["last_success"] or "") >= time, seconds)


def test_retention_deletes_only_what_the_preview_shows(site):
    Clock(site, "2040-01-01 12:00")
    site.disk("a")
    site.disk("b")
    create(site, "s a b --every day")
    create(site, "other a b --every day")
    site.run("snapshot", "create", "a", "b", "s-20000101-000000")
    other = run(site, "other")
    locked, used, plain, good, lost = (run(site) for _ in range(5))
    site.run("snapshot", "export", "b", used["name"])
    assert good["group"] == ["a", "b"]
    site.run("snapshot", "lock", "a", locked["name"], "--until", "2040-02-01", "--yes")
    os.unlink(lost["path"])
    before = names(site)
    preview = site.run("schedule", "preview", "s", "--keep-last", "1")
    assert [(one["device"], one["name"]) for one in preview] == [("a", plain["name"]), ("b", plain["name"])]
    assert names(site) == before

    site.run("schedule", "set", "s", "--keep-last", "2", "--lock-days", "3")
    newest = run(site)
    assert newest["locked_until"].startswith("2040-01-04T12")
    site.run("schedule", "delete", "s")
    kept = [one["name"] for one in (other, locked, used, good, lost, newest)]
    assert names(site) == 2 * ["s-20000101-000000", *kept]


def test_long_missed_runs_lead_to_one_run_and_a_clock_jump_suspends_expiry(site):
    clock = Clock(site, "2040-01-01 12:00")
    site.disk()
    create(site, "s disk --every day --at 01:30 --keep-last 1")
    create(site, "t disk --every day --at 01:30 --keep-last 1")
    create(site, "paused disk --every hour --paused true")
    assert site.run("schedule", "show", "s")["next_run"] == "2040-01-02T01:30:00Z"
    clock.restart_at("2040-01-09 12:00")
    succeeded(site, "2040-01-09", "t")
    assert [name[:10] for name in names(site)] == ["s-20400109", "t-20400109"]
    assert site.run("schedule", "show", "s")["next_run"] == "2040-01-10T01:30:00Z"

    clock.jump_to("2040-01-09 20:00")
    run(site)
    assert len(names(site)) == 3
    marker = site.server.data_dir / "expiry-suspended"
    marker.unlink()
    run(site)
    assert len(names(site)) == 2

    clock.restart_at("2039-01-01 12:00")
    view = site.run("schedule", "show", "s")
    assert (view["expiry_suspended"], view["next_run"]) == (True, "2039-01-02T01:30:00Z")
    marker.unlink()
    run(site)
    assert any(name.startswith("s-2039") for name in names(site))


def test_long_overlapping_runs_are_skipped(site):
    clock = Clock(site, "2040-01-01 12:50")
    site.disk()
    gate = site.directory / "gate"
    os.mkfifo(gate)
    calls = install(site, "slow", f"[ $1 = after ] || timeout 30 cat {gate}")
    create(site, "s disk --every hour --script slow")
    process = start(site, "schedule", "run", "s")
    wait.until("the run starts", calls)
    clock.jump_to("2040-01-01 13:10")
    assert site.refused("schedule", "run", "s").code == "in-use"
    gate.write_text("")
    assert "successfully" in process.communicate(timeout=30)[0]
    assert site.run("schedule", "show", "s")["next_run"] == "2040-01-01T14:00:00Z"
    assert "schedule-skipped" in [event["code"] for event in site.cli.events()]
    assert len(names(site)) == 1


def test_low_space_deletes_only_where_the_policy_allows(site):
    site.disk()
    create(site, "keeps disk --every year")
    create(site, "single disk --every year --delete-when-full true")
    create(site, "s disk --every year --delete-when-full true")
    made = [run(site, name)["name"] for name in ("keeps", "keeps", "single", "s", "s", "s", "s")]
    site.run("snapshot", "lock", "disk", made[3], "--until", "1d", "--yes")
    space = shutil.disk_usage(site.images)
    with (site.images / "filler").open("wb") as filler:
        os.posix_fallocate(filler.fileno(), 0, space.free - space.total // 50)
    assert site.refused("schedule", "run", "keeps").code == "no-space"
    assert "failed: " in site.cli.table("schedule", "list")
    # Free space is checked at the start, and then each minute.
    site.restart()
    wait.until("the oldest unlocked snapshot is deleted", lambda: names(site) == made[:4] + made[5:])
    assert {"schedule-failed", "snapshot-expired-early"} <= {event["code"] for event in site.cli.events()}


def test_invalid_schedules_are_refused_and_stored_state_is_read(site):
    site.disk()
    create(site, "s disk --every year")
    for line, cause in [
        ("s disk", "already exists"),
        ("a/b disk", "letters, digits"),
        ("t missing", "does not exist"),
        ("t disk disk", "listed twice"),
        ("t disk --at 24:00", "HH:MM"),
        ("t disk --lock-days 4000", "at most 3660"),
        ("t disk --repository missing", "missing"),
        ("t disk --script missing", "cannot use script"),
    ]:
        assert cause in site.refused("schedule", "create", *line.split(), "--every", "day").text, line
    assert "schedule s uses it" in site.refused("device", "delete", "disk").text
    site.server.stop()
    (site.server.data_dir / "schedules.json").write_text(STORED)
    site.server.start()
    succeeded(site, "2021")
    assert site.run("schedule", "show", "s")["created"] == "2020-01-01T00:00:00Z"


def test_long_an_idle_service_runs_a_schedule_on_time(site):
    site.disk()
    Clock(site, "2040-01-01 12:59:30")
    create(site, "s disk --every hour")
    assert names(site) == []
    wait.until("the snapshot", lambda: names(site), 90, step=1)
    assert names(site)[0].startswith("s-20400101-1300")


def test_long_an_operator_cannot_prune_or_lock_through_a_schedule(site):
    site.disk()
    Repository(site)
    create(site, "plain disk --every year")
    create(site, "locks disk --every year --lock-days 1")
    create(site, "backups disk --every year --repository nas --keep-last 1")
    address = f"127.0.0.1:{ports.free_port('127.0.0.1')}"
    site.cli.apply(site.cli.settings()["text"].replace("127.0.0.1:7260", address))
    wait.listening("127.0.0.1", int(address.split(":")[1]))
    headers = {"Authorization": "Bearer " + site.run("token", "create", "t", "--role", "operator")["token"]}
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    for name, status in (("locks", 403), ("backups", 403), ("plain", 200)):
        connection = http.client.HTTPSConnection(address, timeout=30, context=tls)
        connection.request("POST", f"/api/v1/schedules/{name}/run", headers=headers)
        assert connection.getresponse().status == status, name
        connection.close()
