"""Structural comparison of two OpenAPI documents. Wording and the names of schemas do not count."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

Json = dict[str, Any]

_PROSE = ("description", "summary", "title", "tags", "example", "examples", "info")
#: Keywords whose members have names of the API's choice, and keywords that hold data.
_MAPS, _DATA = ("properties", "schemas", "paths"), ("default", "const", "enum")
_LOWER, _UPPER = ("minimum", "minLength", "minItems"), ("maximum", "maxLength", "maxItems")
_BITS = {f"{sign}int{bits}": bits for sign in ("", "u") for bits in (8, 16, 32, 64)}


def strip(value: Any, parent: str = "") -> Any:
    """Copies a document without its prose."""
    if isinstance(value, list):
        return [strip(item) for item in value]
    if not isinstance(value, dict):
        return value
    if parent in _MAPS or parent == "responses":
        return {key: strip(item) for key, item in value.items()}
    return {key: item if key in _DATA else strip(item, key) for key, item in value.items() if key not in _PROSE}


def operations(document: Json) -> Iterator[tuple[str, str, Json]]:
    """Method, path and description of every operation."""
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            yield method.upper(), path, operation


def breaking_changes(released: Json, current: Json) -> list[str]:
    """Lists the changes that break a client of the released API."""
    requests, responses = _Schemas(released, current, request=True), _Schemas(released, current, request=False)
    found = []
    for name, scheme in released["components"].get("securitySchemes", {}).items():
        if strip(current["components"].get("securitySchemes", {}).get(name)) != strip(scheme):
            found.append(f"security scheme {name}: changed")
    for method, path, old in operations(released):
        where = f"{method} {path}"
        new = current["paths"].get(path, {}).get(method.lower())
        if new is None:
            found.append(f"{where}: missing")
            continue
        if old.get("operationId") != new.get("operationId"):
            found.append(f"{where}: operationId changed")
        found += _parameters(requests, old.get("parameters", []), new.get("parameters", []), where)
        old_body, new_body = old.get("requestBody", {}), new.get("requestBody", {})
        if new_body.get("required") and not old_body.get("required"):
            found.append(f"{where} request: now required")
        found += _content(requests, old_body, new_body, f"{where} request")
        for status, response in old["responses"].items():
            if status in new["responses"]:
                found += _content(responses, response, new["responses"][status], f"{where} response {status}")
            else:
                found.append(f"{where} response {status}: missing")
    return found


def _parameters(schemas: _Schemas, released: list[Json], current: list[Json], where: str) -> Iterator[str]:
    old, new = ({f"{one['in']} parameter {one['name']}": one for one in side} for side in (released, current))
    for name, parameter in old.items():
        if name in new:
            yield from schemas.compare(parameter["schema"], new[name]["schema"], f"{where} {name}")
        else:
            yield f"{where} {name}: missing"
    for name, parameter in new.items():
        if parameter.get("required") and not old.get(name, {}).get("required"):
            yield f"{where} {name}: now required"


def _content(schemas: _Schemas, old: Json, new: Json, where: str) -> Iterator[str]:
    for media, content in old.get("content", {}).items():
        if media in new.get("content", {}):
            yield from schemas.compare(content.get("schema", {}), new["content"][media].get("schema", {}), f"{where} $")
        else:
            yield f"{where} {media}: missing"


def _variants(document: Json, schema: Json | bool) -> list[Json]:
    """Resolves references and unions into alternatives that each have one type and at most one constant."""
    if isinstance(schema, bool):
        return [{}] if schema else []

    def merged(keyword: str, parts: list[Any]) -> list[Json]:
        rest = {key: value for key, value in schema.items() if key != keyword}
        return [variant for part in parts for variant in _variants(document, _merge(rest, part))]

    if "$ref" in schema:
        return merged("$ref", [document["components"]["schemas"][schema["$ref"].rpartition("/")[2]]])
    for keyword in ("oneOf", "anyOf"):
        if keyword in schema:
            return merged(keyword, schema[keyword])
    if "enum" in schema:
        return merged("enum", [{"const": value} for value in schema["enum"]])
    if isinstance(schema.get("type"), list):
        return merged("type", [{"type": kind} for kind in schema["type"]])
    return [schema]


def _merge(outer: Json, inner: Json) -> Json:
    properties = outer.get("properties", {}) | inner.get("properties", {})
    required = outer.get("required", []) + inner.get("required", [])
    return inner | outer | {"properties": properties, "required": required}


def _label(variant: Json) -> str:
    return repr(variant["const"]) if "const" in variant else str(variant.get("type", "any value"))


@dataclass(frozen=True)
class _Schemas:
    """Compares schemas in one direction: a request may accept more, a response may contain more."""

    released: Json
    current: Json
    request: bool

    def compare(self, released: Json | bool, current: Json | bool, where: str) -> list[str]:
        """Every released alternative must still exist."""
        old, new = _variants(self.released, released), _variants(self.current, current)
        found = []
        for variant in old:
            candidates = [self._variant(variant, other, where) for other in new if self._similar(variant, other)]
            if candidates:
                found += sorted(candidates, key=len)[0]
            elif self.request or variant.get("type") != "null" or len(old) == 1:
                found.append(f"{where}: {_label(variant)} is missing")
        kinds = {variant.get("type") for variant in old}
        if not self.request and None not in kinds:
            found += [f"{where}: may now be {_label(variant)}" for variant in new if variant.get("type") not in kinds]
        return list(dict.fromkeys(found))

    def _similar(self, old: Json, new: Json) -> bool:
        if self.request and "const" not in new:
            return new.get("type") in (old.get("type"), None)
        return bool(old.get("type") == new.get("type") and old.get("const") == new.get("const"))

    def _variant(self, old: Json, new: Json, where: str) -> list[str]:
        found = list(self._bounds(old, new, where)) if self.request else []
        for name, schema in old.get("properties", {}).items():
            if name in new.get("properties", {}):
                found += self.compare(schema, new["properties"][name], f"{where}.{name}")
            else:
                found.append(f"{where}.{name}: missing")
        before, after = set(old.get("required", [])), set(new.get("required", []))
        if self.request:
            found += [f"{where}.{name}: now required" for name in sorted(after - before)]
        else:
            optional = (before - after) & set(new.get("properties", {}))
            found += [f"{where}.{name}: now optional" for name in sorted(optional)]
        for keyword in ("items", "additionalProperties"):
            if isinstance(old.get(keyword), dict):
                found += self.compare(old[keyword], new.get(keyword, {}), f"{where}[]")
        for index, schema in enumerate(old.get("prefixItems", [])):
            other = new.get("prefixItems", [])[index : index + 1] or [False]
            found += self.compare(schema, other[0], f"{where}[{index}]")
        return found

    @staticmethod
    def _bounds(old: Json, new: Json, where: str) -> Iterator[str]:
        for keyword in (*_LOWER, *_UPPER):
            sign = 1 if keyword in _LOWER else -1
            if keyword in new and (keyword not in old or sign * new[keyword] > sign * old[keyword]):
                yield f"{where}: {keyword} is stricter"
        if _BITS.get(new.get("format", ""), 64) < _BITS.get(old.get("format", ""), 64):
            yield f"{where}: format is narrower"
        default = old.get("default")
        if default is not None and not isinstance(default, dict) and new.get("default") != default:
            yield f"{where}: default changed"
