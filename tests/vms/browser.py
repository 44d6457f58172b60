"""The web console of a cluster with a pool, in Chromium."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

from playwright.sync_api import expect

from cluster.clustered import sanctum
from cluster.machine import Machine
from cluster.site import MACHINE_PORT, PUBLIC, Site
from console.site import PASSWORD
from console.window import Desk, Window, browsers
from harness.runner import Context
from testbed.fabric import Node

#: The longest wait for an upload or a task, in milliseconds.
TASK_TIMEOUT = 180_000


def enable_console(host: Machine, address: str) -> str:
    """Adds the administrator anna and the viewer victor, and returns the console's URL."""
    sanctum(host, "host", "console", f"{address}:{MACHINE_PORT}")
    for name, role in (("anna", "administrator"), ("victor", "viewer")):
        host.cli.run("user", "add", name, "--role", role, "--password-stdin", stdin=f"{PASSWORD}\n")
    return f"https://{address}:{MACHINE_PORT}"


@contextlib.contextmanager
def console(context: Context, place: Site, computer: Node | None = None) -> Iterator[Desk]:
    """Browsers for the console of the first node."""
    url = enable_console(place.nodes[0], place.address(place.nodes[0], PUBLIC))
    with browsers(computer or place.client, context.directory, url) as desk:
        yield desk


def submit(window: Window, button: str, fields: dict[str, str] | None = None) -> None:
    """Fills in the open dialog, presses its button, and waits until its task has succeeded."""
    dialog = window.page.get_by_role("dialog")
    for label, text in (fields or {}).items():
        dialog.locator(window.field(label)).fill(text)
    window.confirm(button)
    errors = window.page.locator(":is(.messages, [role=dialog]) .pf-v6-c-alert.pf-m-danger")
    expect(dialog.filter(has_not_text="Danger alert")).to_have_count(0, timeout=TASK_TIMEOUT)
    assert not errors.count(), errors.all_inner_texts()


def advance(window: Window, button: str, heading: str) -> None:
    """Presses a button that starts an upload or a task, and waits for the heading that follows."""
    window.press(button)
    errors = window.page.locator("main .pf-v6-c-alert.pf-m-danger")
    window.page.get_by_role("heading", name=heading, exact=True).or_(errors).first.wait_for(timeout=TASK_TIMEOUT)
    assert not errors.count(), errors.all_inner_texts()


def select_files(window: Window, *files: Path) -> None:
    window.page.locator("input[type=file]").set_input_files(files)
