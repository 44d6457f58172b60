"""Reads the examples of the manual.

Each line of a `console` block is `HOST# COMMAND`. Another block whose first line is `# PATH` is a file that the reader saves.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"

_BLOCK = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)


@dataclass(frozen=True)
class Command:
    """One example."""

    host: str
    line: str


def _blocks(page: str, section: str = "") -> list[tuple[str, str]]:
    text = (DOCS / f"{page}.md").read_text()
    if section:
        text = text.split(f"\n## {section}\n")[1].split("\n## ")[0]
    return _BLOCK.findall(text)


def commands(page: str, section: str = "") -> list[Command]:
    """The commands of a page or of one section, in order."""
    found = []
    for language, text in _blocks(page, section):
        for line in text.splitlines() if language == "console" else []:
            match = re.fullmatch(r"(\w+)# (.+)", line)
            assert match, f"{page}.md: this line has no host prompt: {line}"
            found.append(Command(match[1], match[2]))
    return found


def starting(page: str, *beginnings: str) -> list[Command]:
    """The first command of a page with each beginning."""
    return [next(one for one in commands(page) if one.line.startswith(beginning)) for beginning in beginnings]


def file(page: str, path: str) -> str:
    """The text of a file that the page shows."""
    return next(text for _, text in _blocks(page) if text.startswith(f"# {path}\n"))


def toml(page: str) -> list[str]:
    """The TOML blocks of a page."""
    return [text for language, text in _blocks(page) if language == "toml"]


def powershell(page: str, section: str = "") -> list[str]:
    """The PowerShell blocks of a page or of one section."""
    return [text for language, text in _blocks(page, section) if language == "powershell"]
