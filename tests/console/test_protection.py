"""The Snapshots and Backups pages, checked against the files that the service writes."""

from __future__ import annotations

import json
import random
import subprocess
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

from playwright.sync_api import expect

from backup.servers import SECRET, USER, debian
from console.site import PASSWORD, site
from console.test_pages import faults_of
from console.window import PATIENCE, desk
from harness import wait
from harness.runner import case
from snapshots.site import mount

MIB = 1 << 20
DATA = random.Random(1).randbytes(16 * MIB)


@contextmanager
def console(context, page):
    """An administrator's window, on a SAN whose device `mail` holds DATA on ext4."""
    image = mount(context, "ext4", 512 * MIB) / "mail.img"
    image.write_bytes(DATA)
    with site(context) as there, desk(there) as people:
        there.add("anna", "administrator")
        there.here("device", "create", "image", "mail", "--existing", f"--path={image}")
        window = people.window("anna")
        window.open(page)
        yield there, people, window


def ask(there, *words):
    return json.loads(there.here("--output", "json", *words))


def image_of(there, device):
    return Path(ask(there, "device", "show", device)["path"])


def submit(window, button, result):
    window.confirm(button)
    window.done()
    window.sees(result)


def create_snapshot(window):
    window.press("Create snapshot")
    window.type("Name", "monday")
    window.press("mail")
    window.sees("A snapshot of mail is a full copy")
    window.sees("It copies 16")
    submit(window, "Create snapshot", "Completed: create snapshot monday")


def enter_password(window, password=PASSWORD):
    window.type("Repository password", password)
    window.type("Repeat password", password)
    expect(window.page.locator("[role=dialog] [type=submit]")).to_be_disabled()
    window.press("I have saved the password")


def back_up(window, result="Completed: back up"):
    window.press("Run backup")
    window.press("mail")
    submit(window, "Run backup", result)


def expect_rows(window, listing, count):
    expect(window.page.get_by_role("grid", name=listing).locator("tbody tr")).to_have_count(count, timeout=PATIENCE)


def expect_read_only_and_accessible(there, people, page, text):
    there.add("vera", "viewer")
    viewer = people.window("vera")
    viewer.open(page)
    viewer.sees(text)
    buttons = viewer.page.locator("main button:not(th button)").all_inner_texts()
    assert set(buttons) <= {"Refresh", "Details"}
    viewer.context.close()
    assert faults_of(people, {page: text}, {}) == []


@case(seconds=120)
def test_snapshot_clone_and_delete(context):
    with console(context, "/snapshots") as (there, _, window):
        create_snapshot(window)
        window.act("monday", "Clone")
        window.sees("Duplicate disk signatures")
        submit(window, "Create device", "Completed: create device mail-monday")
        window.act("monday", "Delete")
        submit(window, "Delete", "No snapshots")
        assert image_of(there, "mail-monday").read_bytes() == DATA
        assert window.complaints == []


@case(seconds=240)
def test_long_rollback_lock_and_schedule(context):
    with console(context, "/snapshots") as (there, people, window):
        create_snapshot(window)
        window.act("monday", "Serve read-only")
        submit(window, "Create device", "Completed: create device mail-monday")
        assert ask(there, "device", "show", "mail-monday")["read_only"]

        window.act("monday", "Lock")
        window.type("Locked until", "2020-01-01")
        window.sees("Enter a date in the future.")
        window.type("Locked until", f"{datetime.now(UTC) + timedelta(days=3):%F}")
        window.press("I understand that the lock cannot be shortened or removed")
        submit(window, "Lock", "Locked until")
        window.act("monday", "Delete")
        window.confirm("Delete")
        window.sees("locked until", ".messages")

        image = image_of(there, "mail")
        window.context.close()
        there.service.stop()
        image.write_bytes(DATA[::-1])
        there.serve()
        window = people.window("anna")
        window.open("/snapshots")
        window.act("monday", "Roll back")
        window.type("Type mail to confirm", "mail")
        submit(window, "Roll back", "Completed: roll back")
        assert image.read_bytes() == DATA
        expect_rows(window, "snapshots", 2)

        window.press("Create schedule")
        window.type("Name", "nightly")
        window.press("mail")
        window.type("Keep last", "3")
        window.type("Keep daily", "7")
        assert window.barriers() == []
        submit(window, "Create schedule", "Keep last 3, 7 daily")
        window.act("nightly", "Run now", "schedules")
        window.sees("Completed: run schedule nightly")
        there.here("schedule", "run", "nightly")
        expect_rows(window, "snapshots", 4)
        window.act("nightly", "Edit", "schedules")
        window.type("Keep last", "1")
        window.type("Keep daily", "")
        window.press("Preview deletions")
        window.sees("To be deleted: 1")
        window.press("Paused")
        submit(window, "Save", "Paused")
        expect_read_only_and_accessible(there, people, "/snapshots", "Keep last 1")
        window.act("nightly", "Delete", "schedules")
        submit(window, "Delete", "No schedules")
        assert window.complaints == []


@case(seconds=300)
def test_long_backup_restore_and_prune(context):
    repository = context.directory / "repository"
    with console(context, "/backups") as (there, people, window):
        window.press("Add repository")
        window.type("Name", "vault")
        window.type("Path", str(repository))
        enter_password(window)
        with window.page.expect_download() as download:
            window.press("Download password file")
        submit(window, "Create repository", "New repository vault created")
        back_up(window)
        restic = [debian("restic"), "--no-cache", "--no-lock", "-r", repository, "-p", download.value.path(), "check"]
        subprocess.run(restic, check=True, timeout=60)
        window.act("mail", "Restore", "backups")
        submit(window, "Restore", "Completed: restore backup")
        assert image_of(there, "mail-restored").read_bytes() == DATA
        original = image_of(there, "mail")
        window.act("mail", "Restore", "backups")
        window.press("Replace the existing device")
        window.press("Salvage a damaged backup")
        submit(window, "Restore", "into device mail")
        assert image_of(there, "mail") != original
        window.act("vault", "Repair")
        submit(window, "Repair", "Completed: repair repository vault")
        window.act("vault", "Verify")
        window.press("Test restore")
        submit(window, "Verify", "Completed: verify repository vault")

        window.press("Create schedule")
        window.type("Name", "nightly")
        window.press("mail")
        submit(window, "Create schedule", "Back up mail to vault")
        window.act("nightly", "Run now", "schedules")
        window.sees("Completed: run schedule nightly")
        expect_rows(window, "backups", 2)
        window.press("Create schedule")
        window.type("Name", "check")
        window.press("Verify the repository")
        submit(window, "Create schedule", "Verify vault")
        expect_read_only_and_accessible(there, people, "/backups", "16 MiB")

        window.act("vault", "Prune")
        window.type("Keep last", "1")
        window.confirm("Preview")
        submit(window, "Delete 1 backup", "Completed: prune repository")
        expect_rows(window, "backups", 1)
        window.act("nightly", "Delete", "backups")
        window.type("Type mail to confirm", "mail")
        submit(window, "Delete", "No backups")
        assert window.complaints == []


@case(seconds=240)
def test_long_cancel_and_errors_on_a_rest_server(context):
    repository, address = context.directory / "repository", "127.0.0.1:8000"
    with console(context, "/backups") as (there, _, window):
        options = ["--addr", address, "--config", "", "--user", USER, "--pass", SECRET]
        there.san.start([debian("rclone"), "serve", "restic", str(repository), *options])
        wait.until("the REST server", lambda: address in there.san.command("ss", "-ltn"), 30)
        window.press("Add repository")
        window.type("Name", "vault")
        window.choose("Type", "restic REST server")
        window.type("URL", f"http://{address}/")
        window.type("Server user name", USER)
        window.type("Server password", SECRET)
        window.type("Device rate limit", "256 KiB/s")
        enter_password(window)
        assert window.barriers() == []
        submit(window, "Create repository", "No backups")
        back_up(window, "Running: back up")
        window.page.reload()
        bar = window.page.get_by_role("progressbar", name="Running: back up")
        wait.until("progress", lambda: 0 < int(bar.get_attribute("aria-valuenow")) < 100, 60, step=0.5)
        window.press("Cancel task")
        window.sees("Canceled: back up")
        assert list(repository.glob("snapshots/*")) == []

        window.act("vault", "Edit")
        window.type("Device rate limit", "")
        window.type("Server password", SECRET)
        enter_password(window, "not the right password")
        window.confirm("Save")
        window.sees("wrong password", "[role=dialog]")
        enter_password(window)
        submit(window, "Save", "Connected to existing repository vault")
        back_up(window)
        pack = max(repository.glob("data/*/*"), key=lambda path: path.stat().st_size)
        pack.write_bytes(pack.read_bytes()[::-1])
        window.act("vault", "Verify")
        submit(window, "Verify", "Failed: verify repository vault")
        window.sees("Failed", "table[aria-label=repositories]")
        window.act("vault", "Remove")
        window.type("Type vault to confirm", "vault")
        submit(window, "Remove", "No repositories")
        assert window.unforeseen("/repositories") == []
