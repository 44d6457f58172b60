"""Comparisons of JSON values that allow additions and report everything that was lost or changed."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Any


def differences(released: Any, current: Any, path: str = "$") -> list[str]:
    """Lists the values of `released` that `current` lacks or changes. Objects may gain fields; lists must match."""
    if isinstance(released, dict) and isinstance(current, dict):
        found = []
        for key, value in released.items():
            if key in current:
                found += differences(value, current[key], f"{path}.{key}")
            else:
                found.append(f"{path}.{key}: missing")
        return found
    if isinstance(released, list) and isinstance(current, list) and len(released) == len(current):
        pairs = enumerate(zip(released, current, strict=True))
        return [line for index, (old, new) in pairs for line in differences(old, new, f"{path}[{index}]")]
    if _kind(released) == _kind(current) and released == current:
        return []
    return [f"{path}: was {released!r}, is {current!r}"]


def without(value: Any, keys: Collection[str]) -> Any:
    """Copies a value without the named fields, at any depth."""
    if isinstance(value, dict):
        return {key: without(item, keys) for key, item in value.items() if key not in keys}
    if isinstance(value, list):
        return [without(item, keys) for item in value]
    return value


def fields(value: Any) -> set[str]:
    """The path and type of every field, such as `$[].name:string`. A null field has no type."""
    return set(_fields(value, "$"))


def _fields(value: Any, path: str) -> Iterator[str]:
    yield path
    if value is not None:
        yield f"{path}:{_kind(value)}"
    if isinstance(value, dict):
        for key, item in value.items():
            yield from _fields(item, f"{path}.{key}")
    elif isinstance(value, list):
        for item in value:
            yield from _fields(item, f"{path}[]")


def leaves(found: Collection[str]) -> list[str]:
    """Drops the entries of `fields` that longer entries imply."""
    implied = set()
    for entry in found:
        implied |= {entry[:end] for end, letter in enumerate(entry) if letter in ".[:"}
        implied |= {f"{entry[:end]}:object" for end, letter in enumerate(entry) if letter == "."}
        implied |= {f"{entry[:end]}:array" for end, letter in enumerate(entry) if letter == "["}
    return sorted(set(found) - implied)


def _kind(value: Any) -> str:
    kinds = {bool: "boolean", int: "number", float: "number", str: "string", list: "array", dict: "object"}
    return kinds.get(type(value), "null")
