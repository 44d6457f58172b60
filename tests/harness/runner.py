"""What a test case is written with: the `@case` mark, its `Context`, and expectations.

A case is a function marked with `@case`; it takes a `Context`. It passes when it returns, fails on any
exception, and is skipped when it raises `Skip` or when the server lacks what the case needs.
`harness.adapter` runs cases under pytest.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from harness.server import Server


class Skip(Exception):
    """The case cannot say anything here; the text says why."""


@dataclass
class Context:
    """What a case gets: the server, a directory of its own, and clean-up that always runs."""

    server: Server
    directory: Path
    cleanup: contextlib.ExitStack
    notes: list[str] = field(default_factory=list)

    def note(self, text: str) -> None:
        """A figure or remark printed beside the verdict."""
        self.notes.append(text)


Function = Callable[[Context], None]


@dataclass(frozen=True)
class Case:
    """One test with its bound and needs."""

    function: Function
    seconds: float
    needs: frozenset[str]


def case(seconds: float = 30.0, needs: tuple[str, ...] = ()) -> Callable[[Function], Case]:
    """Marks a function as a case of its module, with its time bound and what it needs of the server."""
    return lambda function: Case(function, seconds, frozenset(needs))


def expect_equal(seen: Any, wanted: Any, what: str = "value") -> None:
    """Fails with both values when they differ."""
    if seen != wanted:
        raise AssertionError(f"{what}: wanted {wanted!r}, saw {seen!r}")


def expect(condition: object, what: str) -> None:
    """Fails with `what` when the condition does not hold."""
    if not condition:
        raise AssertionError(what)


def stderr(text: str) -> None:
    """A remark for people, outside the result lines."""
    print(text, file=sys.stderr, flush=True)
