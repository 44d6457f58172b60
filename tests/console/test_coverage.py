"""Each operation of the API is used by the web console, or is listed here with the reason why not."""

import json
import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]

UNUSED = {
    "The console reads it as part of a list or of the status": [
        "GET /alerts/{alert}",
        "GET /branch/contents",
        "GET /cluster/moves",
        "GET /cluster/pools/{pool}",
        "GET /cluster/repositories",
        "GET /devices/{device}/snapshots/{snapshot}",
        "GET /hosts/{host}/tasks/{id}",
        "GET /pools/{pool}",
    ],
    "The console uses it, but not through a call that this test recognizes": [
        "GET /cluster/machines/{role}/screen",
        "GET /cluster/machines/{role}/serial",
        "GET /events/stream",
        "POST /cluster/vm-schedules/{schedule}/preview",
        "POST /schedules/{schedule}/preview",
    ],
    "It is for other programs: monitoring, API clients, backup software and cluster nodes": [
        "GET /metrics",
        "GET /openapi.json",
        "POST /owners",
        "GET /devices/{device}/snapshots/{snapshot}/changes",
        "PUT /devices/{device}/snapshots/{snapshot}/export",
        "DELETE /devices/{device}/snapshots/{snapshot}/export",
        "GET /snapshot-exports",
    ],
    "The command line needs it to sign in, to follow events, or to check a file before it sends it": [
        "GET /cluster/fingerprints",
        "POST /session/token",
        "GET /events/next",
        "POST /cluster/imports/check",
        "GET /cluster/isos/{iso}/checksum",
    ],
    "It cleans up a host that has left its site, and so has no users to sign in": ["DELETE /host/storage"],
    "An export is a directory of large files on a node, which a browser can neither write nor read": [
        "GET /cluster/machines/{role}/export",
        "POST /cluster/machines/{role}/export",
        "POST /cluster/imports/exported",
    ],
    "A policy is applied to many hosts from a workstation, and locks their consoles": [
        "PUT /settings/policy",
        "DELETE /settings/policy",
        "POST /settings/policy/diff",
    ],
    "The target wizard and the dialog that adds a cluster disk do this as one of their steps": [
        "POST /targets",
        "PUT /devices/{device}/cluster",
    ],
    "The console cancels the move's task instead": [
        "DELETE /cluster/machines/{role}/disk-move",
    ],
    "It is a setting of the initiator, which the Settings page edits": [
        "PATCH /initiator/attachments/{attachment}",
        "PUT /initiator/name",
        "POST /initiator/portals",
        "DELETE /initiator/portals/{address}",
    ],
    "It injects a failure, for tests of a role's restart policy": [
        "POST /cluster/roles/{role}/fail",
    ],
}


def test_every_unused_operation_has_a_reason():
    files = [path for path in (ROOT / "console/src").rglob("*.ts*") if path.name != "schema.ts" and ".test." not in path.name]
    source = "".join(path.read_text() for path in files)
    used = {f"{method.upper()} {path}" for method, path in re.findall(r'(?:\.|")(get|put|post|patch|delete)(?:\(|",)\s*"/api/v1([^"]+)"', source, re.IGNORECASE)}
    paths = json.loads((ROOT / "docs/openapi.json").read_text())["paths"]
    operations = {f"{method.upper()} {path.removeprefix('/api/v1')}" for path, methods in paths.items() for method in methods}
    assert operations - used == {operation for listed in UNUSED.values() for operation in listed}
