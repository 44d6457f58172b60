"""The comparisons report removals and changes, and allow additions."""

import json

import pytest

from compat import compare, openapi, release, transcript


@pytest.mark.parametrize(
    ("current", "expected"),
    [
        ({"a": [{"b": 1, "new": 2}], "new": 3}, []),
        ({"a": [{}]}, ["$.a[0].b: missing"]),
        ({"a": [{"b": 2}]}, ["$.a[0].b: was 1, is 2"]),
        ({"a": [{"b": True}]}, ["$.a[0].b: was 1, is True"]),
        ({"a": []}, ["$.a: was [{'b': 1}], is []"]),
        (None, ["$: was {'a': [{'b': 1}]}, is None"]),
    ],
)
def test_values(current, expected):
    assert compare.differences({"a": [{"b": 1}]}, current) == expected


@pytest.mark.parametrize(
    ("output", "code", "expected"),
    [
        ([{"name": "other", "note": "now set", "new": 1}], 4, []),
        ([{"name": "a"}], 4, ["step: $[].note is missing"]),
        ([{"name": 1, "note": None}], 4, ["step: $[].name:string is missing"]),
        ([{"name": "a", "note": None}], 1, ["step: exit code was 4, is 1"]),
    ],
)
def test_fields_and_exit_codes(output, code, expected):
    released = {"step": {"exit": 4, "fields": compare.leaves(compare.fields([{"name": "a", "note": None}]))}}
    assert transcript.regressions(released, {"step": {"exit": code, "fields": compare.fields(output)}}) == expected


def test_step_without_output():
    assert transcript.regressions({"step": {"fields": ["$.a"]}}, {}) == ["step: $.a is missing"]


def test_metrics_keep_names_types_and_labels():
    text = '# HELP io Text.\n# TYPE io counter\nio_total{device="a b",direction="read"} 1\n# TYPE empty gauge\n'
    assert transcript.metrics(text) == {"io counter", "io_total", "io_total{device}", "io_total{direction=read}"}


def sample():
    """A few routes of the released document."""
    document = release.load("openapi")
    paths = ("status", "isns", "settings/history", "settings/diff", "devices/{device}", "cluster/roles")
    return document | {"paths": {f"/api/v1/{path}": document["paths"][f"/api/v1/{path}"] for path in paths}}


def edited(path, value):
    """The sample with one member set, or removed for `None`."""
    document = table = sample()
    *parents, last = path.split()
    for part in parents:
        table = table[int(part) if isinstance(table, list) else part]
    last = int(last) if isinstance(table, list) else last
    if value is None:
        del table[last]
    else:
        table[last] = value
    return document


SCHEMAS = "components schemas"


@pytest.mark.parametrize(
    ("path", "value", "expected"),
    [
        ("paths /api/v1/status", None, "GET /api/v1/status: missing"),
        ("paths /api/v1/isns put", None, "PUT /api/v1/isns: missing"),
        ("paths /api/v1/isns delete parameters", [], "query parameter reason: missing"),
        ("paths /api/v1/isns delete parameters 0 required", True, "query parameter expect: now required"),
        ("paths /api/v1/status get responses 200", None, "response 200: missing"),
        ("components securitySchemes guard name", "other", "security scheme guard: changed"),
        (f"{SCHEMAS} HistoryEntry properties why", None, "response 200 $[].why: missing"),
        (f"{SCHEMAS} HistoryEntry properties why type", "integer", "$[].why: string is missing"),
        (f"{SCHEMAS} HistoryEntry properties why type", ["string", "null"], "$[].why: may now be null"),
        (f"{SCHEMAS} HistoryEntry required", [], "$[].why: now optional"),
        (f"{SCHEMAS} DeviceView oneOf 0 properties provisioning", None, ".provisioning: missing"),
        (f"{SCHEMAS} DeviceView properties queue_depth", None, ".queue_depth: missing"),
        (f"{SCHEMAS} SettingsText properties passphrase", None, "request $.passphrase: missing"),
        (f"{SCHEMAS} SettingsText required", ["text", "file"], "request $.file: now required"),
        (f"{SCHEMAS} SettingsText properties text maxLength", 9, "request $.text: maxLength is stricter"),
        (f"{SCHEMAS} ResourceSent properties patience default", 1, ".resources[].patience: default changed"),
        (f"{SCHEMAS} VirtualBus oneOf 1", None, ".bus: 'sata' is missing"),
        (f"{SCHEMAS} VirtualMachineSent properties memory-on", None, ".machine.memory-on: missing"),
    ],
)
def test_breaking_api_change(path, value, expected):
    changes = openapi.breaking_changes(sample(), edited(path, value))
    assert any(change.endswith(expected) for change in changes), changes


@pytest.mark.parametrize(
    ("path", "value"),
    [
        ("paths /api/v1/new", {"get": {"responses": {}}}),
        ("paths /api/v1/status get description", "Other words."),
        (f"{SCHEMAS} HistoryEntry properties new", {"type": "string"}),
        (f"{SCHEMAS} SettingsText properties new", {"type": "string"}),
        (f"{SCHEMAS} SettingsText required", []),
        (f"{SCHEMAS} VirtualBus", {"type": "string", "enum": ["virtio", "sata", "optical", "new"]}),
    ],
)
def test_compatible_api_change(path, value):
    assert openapi.breaking_changes(sample(), edited(path, value)) == []


def test_schema_names_do_not_count():
    released = sample()
    renamed = json.loads(json.dumps(released).replace("HistoryEntry", "Revision"))
    assert renamed != released
    assert openapi.breaking_changes(released, renamed) == []


def test_field_named_like_prose_is_kept():
    schema = {"description": "Text.", "properties": {"description": {"type": "string", "description": "Text."}}}
    assert openapi.strip(schema) == {"properties": {"description": {"type": "string"}}}
