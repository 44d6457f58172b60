"""The commands that docs/cluster.md tells its reader to type."""

from __future__ import annotations

import re
from pathlib import Path

_MANUAL = Path(__file__).resolve().parents[2] / "docs/cluster.md"


def command(beginning: str) -> str:
    """The first command with this beginning, on a line of its own or between backticks."""
    found = re.search(rf"(?:^|^\$ |`)({re.escape(beginning)}[^`\n]*)", _MANUAL.read_text(), re.MULTILINE)
    assert found, f"the manual has no command `{beginning}`"
    return found[1]
