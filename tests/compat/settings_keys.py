"""Checks that settings keys are accepted and have an effect, without relying on how the service prints them.

The input documents set every key to a value that is not the default. Once a document is applied, the same document
without one key must differ from the active settings or be refused. A key that is ignored would change nothing.
"""

from __future__ import annotations

import copy
import re
import tomllib
from collections.abc import Iterator, Mapping
from typing import Any

from branch.host import toml
from compat.hosts import Host, Response
from compat.release import INPUTS

Key = tuple[str | int, ...]

ROLES = ("san", "branch")


def document_name(role: str, version: int) -> str:
    """The name of the input document with the keys of a release."""
    return role if version == 1 else f"{role}-{version}"


def document(name: str) -> dict[str, Any]:
    """Reads an input document."""
    return tomllib.loads((INPUTS / f"{name}.toml").read_text())


def _walk(value: Any, key: Key = ()) -> Iterator[tuple[Key, Any]]:
    yield key, value
    if isinstance(value, dict | list):
        for part, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _walk(item, (*key, part))


def _name(key: Key) -> str:
    return ".".join(map(str, key))


def _diff(host: Host, base: dict[str, Any], name: str, value: Any = None) -> Response:
    """Compares the active settings with a document in which one key is set, or removed for `None`."""
    *parents, last = (int(part) if part.isdigit() else part for part in name.split("."))
    changed = copy.deepcopy(base)
    table: Any = changed
    for part in parents:
        table = table[part]
    if value is None:
        del table[last]
    else:
        table[last] = value
    text = "".join(f"{key} = {toml(item)}\n" for key, item in changed.items())
    return host.request("POST", "/api/v1/settings/diff", {"text": text})


def _has_effect(host: Host, base: dict[str, Any], name: str) -> bool:
    response = _diff(host, base, name)
    assert response.status in (200, 409, 422), f"without {name}: {response.status} {response.body!r}"
    return response.status != 200 or bool(response.json()["text"])


def regressions(host: Host, base: dict[str, Any], recorded: Mapping[str, list[str]]) -> list[str]:
    """Lists the keys without an effect and the refused values. `base` must be the active settings."""
    assert _diff(host, base, "version", base["version"]).json()["text"] == ""
    found = []
    for name, values in recorded.items():
        if not _has_effect(host, base, name):
            found.append(f"{name}: has no effect")
        found += [f"{name} = {value!r}: refused" for value in values if _diff(host, base, name, value).status != 200]
    return found


def record(host: Host, base: dict[str, Any]) -> tuple[dict[str, list[str]], set[str]]:
    """Asks the release for its keys and values, which it lists in the errors for unknown ones.

    Returns the keys of the document with their accepted values, and all keys that the release knows in its tables.
    """

    def expected(name: str, value: Any) -> list[str]:
        details = " ".join(_diff(host, base, name, value).json().get("details", []))
        listed = re.search(r"unknown (?:key|value).*; (?:known here:|there are|expected one of) (.*)", details)
        return re.findall(r"[\w-]+", listed[1]) if listed else []

    recorded, known = {}, set()
    for key, value in _walk(base):
        name = _name(key)
        if isinstance(value, dict):
            fields = expected(_name((*key, "unknown")), 1)
            assert fields, f"the release lists no keys of {name}"
            known |= {general(_name((*key, field))) for field in fields}
        if key:
            variants = expected(name, "unknown") if isinstance(value, str) else []
            values = [variant for variant in variants if _diff(host, base, name, variant).status == 200]
            if refused := set(variants) - set(values):
                print(f"{name}: not valid in this document: {sorted(refused)}")
            if values or isinstance(key[-1], str):
                recorded[name] = values
    return recorded, known


def general(name: str) -> str:
    """A key without its list positions."""
    return re.sub(r"\.\d+", "", name)
