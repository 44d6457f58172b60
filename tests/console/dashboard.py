"""Waits for health checks on the dashboard. The page refreshes by itself and is never reloaded."""

from __future__ import annotations

import json

from playwright.sync_api import Locator, expect

from console.window import Window


def _check(window: Window, name: str, **attributes: str | None) -> Locator:
    wanted = {"check": name, **attributes}
    return window.page.locator("".join(f"[data-{key}={json.dumps(value)}]" for key, value in wanted.items() if value))


def shows_check(
    window: Window, name: str, subject: str | None = None, severity: str | None = None, seconds: float = 30
) -> str:
    """Waits until the open dashboard shows the check exactly once, and returns its text."""
    check = _check(window, name, subject=subject, severity=severity)
    expect(check).to_have_count(1, timeout=1000 * seconds)
    return check.inner_text()


def clears_check(window: Window, name: str, subject: str | None = None, seconds: float = 30) -> None:
    """Waits until the open dashboard shows current health without the check."""
    current = window.page.locator("[data-health]:not([data-health=unknown])")
    expect(current.filter(has_not=_check(window, name, subject=subject))).to_be_visible(timeout=1000 * seconds)
