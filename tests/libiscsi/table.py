"""The table in `docs/reference/conformance.md`: each test of `iscsi-test-cu`, and where it passed."""

from __future__ import annotations

from pathlib import Path

from libiscsi.configurations import CONFIGURATIONS, IMPOSSIBLE

PAGE = Path(__file__).resolve().parents[2] / "docs/reference/conformance.md"
_BEGIN, _END = "<!-- iscsi-test-cu: `pytest tests/libiscsi --update` writes this part -->\n", "<!-- end -->\n"


def render(tests: list[str], where: dict[str, list[str]]) -> str:
    """Tests of a suite that passed in the same configurations share a line."""
    lines = ["| LUN | Configuration |", "|---|---|"]
    lines += [f"| {entry.name} | {entry.about} |" for entry in CONFIGURATIONS]
    lines += ["", f"{len(tests)} tests:", "", "| Suite | Tests | Passed on |", "|---|---|---|"]
    rows: dict[tuple[str, str], list[str]] = {}
    for test in tests:
        suite, name = test.split(".", 1)
        places = ", ".join(place for place, passed in where.items() if test in passed)
        if test in IMPOSSIBLE:
            places = "none: see below"
        rows.setdefault((suite, places or "**nowhere**"), []).append(name)
    lines += [f"| {suite} | {', '.join(names)} | {places} |" for (suite, places), names in rows.items()]
    for test, impossible in IMPOSSIBLE.items():
        lines += ["", f"**{test}** cannot pass on any target. {impossible.proof}"]
    return "\n".join(lines) + "\n"


def keep(tests: list[str], where: dict[str, list[str]], update: bool) -> int:
    """Writes the table, or compares it with that of the page; how many differences count as failures."""
    text = PAGE.read_text()
    before, rest = text.split(_BEGIN)
    kept, after = rest.split(_END, 1)
    new = "\n" + render(tests, where) + "\n"
    if update:
        PAGE.write_text(before + _BEGIN + new + _END + after)
        return 0
    if kept == new:
        return 0
    print(f"{PAGE} has another table: look at what did not pass, or write it with --update")
    return 1
