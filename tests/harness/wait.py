"""Bounded, level-triggered waits. Nothing in these suites sleeps a fixed time and hopes."""

from __future__ import annotations

import socket
import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")


class TimedOut(AssertionError):
    """A condition did not come true within its bound."""


def until(what: str, condition: Callable[[], T | None], seconds: float = 10.0, step: float | None = None) -> T:
    """Polls `condition` until it gives something true; fails after `seconds`, naming `what`.

    Without `step`, a slow condition is polled less often as the wait grows. Many conditions start a program, and
    polling them without a pause would occupy a processor. After five seconds, a slow condition also stretches `step`.
    """
    start = time.monotonic()
    while True:
        asked = time.monotonic()
        value = condition()
        if value:
            return value
        now = time.monotonic()
        if now > start + seconds:
            raise TimedOut(f"not within {seconds:g} s: {what} (last seen: {value!r})")
        pause = max(0.02, min(10 * (now - asked), (now - start) / 5, start + seconds - now, 0.5))
        rest = min(2 * (now - asked), (now - start - 5) / 5, start + seconds - now, 3.0)
        time.sleep(max(rest, pause if step is None else step))


def connectable(host: str, port: int) -> bool:
    """Whether something accepts TCP connections there right now."""
    try:
        with socket.create_connection((host, port), timeout=1.0):
            return True
    except OSError:
        return False


def listening(host: str, port: int, seconds: float = 10.0) -> None:
    """Waits until something accepts connections at the address."""
    until(f"a listener at {host}:{port}", lambda: connectable(host, port), seconds)
