"""Access to the fixtures that were recorded from the released programs."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

#: The fixtures of each release, by its format version. Written by `compat.generate`.
FORMATS = {version: Path(__file__).with_name("fixtures") / f"format-{version}" for version in (1, 2)}
FIXTURES = FORMATS[1]
#: Settings documents and role files in the released spelling.
INPUTS = Path(__file__).with_name("inputs")
#: Command sequences; see `compat.transcript`.
TRANSCRIPTS = Path(__file__).with_name("transcripts")


def load(name: str, version: int = 1) -> Any:
    """Reads a JSON fixture."""
    return json.loads((FORMATS[version] / f"{name}.json").read_text())


def recordings(name: str) -> list[Any]:
    """Reads a JSON fixture of every release that has it."""
    found = [load(name, version) for version, path in FORMATS.items() if (path / f"{name}.json").exists()]
    assert found, f"{name} is not recorded"
    return found


def render(value: Any, depth: int, indent: str = "") -> str:
    """Formats JSON with one line for each value that is `depth` levels deep."""
    if depth == 0 or not value or not isinstance(value, dict | list):
        return json.dumps(value, ensure_ascii=False)
    inner = indent + " "
    if isinstance(value, list):
        lines = [inner + render(item, depth - 1, inner) for item in value]
        return "[\n" + ",\n".join(lines) + f"\n{indent}]"
    lines = [f"{inner}{json.dumps(key)}: {render(item, depth - 1, inner)}" for key, item in value.items()]
    return "{\n" + ",\n".join(lines) + f"\n{indent}}}"
