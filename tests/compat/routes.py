"""Requests every route of the released API, to show that it is served and to which role.

Path parameters name an object that does not exist and requests have no body, so almost nothing is changed.
"""

from __future__ import annotations

import contextlib
import functools
import re
from collections.abc import Callable, Mapping
from typing import Any

from compat import openapi
from compat.hosts import Host, Response

NOT_SERVED = "not served"
_ROLES = ("viewer", "operator", "administrator")
_UNKNOWN = "/api/v1/no-such-route"
#: Without a query, this route waits for the next event.
_QUERIES = {"/api/v1/events/next": "?since_id=0"}


def path_of(template: str, operation: Mapping[str, Any]) -> str:
    """A path that matches the template."""
    kinds = {one["name"]: one["schema"].get("type") for one in operation.get("parameters", [])}
    return re.sub(r"\{(\w+)\}", lambda name: "999" if kinds[name[1]] == "integer" else "absent", template)


def outcome(send: Callable[[str, str], Response], method: str, path: str) -> str:
    """The status and error code of a request. A 404 counts as `NOT_SERVED` if it equals the 404 of an unknown path."""

    def anonymous(response: Response, asked: str) -> bytes:
        return response.body.replace(asked.encode(), b"").replace(asked.removeprefix("/api/v1").encode(), b"")

    response = send(method, path)
    if response.status == 404:
        unknown = send(method, _UNKNOWN)
        if not response.body or anonymous(response, path) == anonymous(unknown, _UNKNOWN):
            return NOT_SERVED
    if response.status == 405:
        return NOT_SERVED
    return f"{response.status} {response.json()['code']}" if response.status >= 400 else str(response.status)


def survey(san: Host, branch: Host, document: openapi.Json) -> dict[str, dict[str, str]]:
    """The outcome of each route on the management socket, and over HTTPS with a token of each role."""
    found = {}
    for host in (san, branch):
        with contextlib.closing(host.https()) as client:
            callers: dict[str, Callable[[str, str], Response]] = {"socket": host.request}
            for role in _ROLES:
                token = host.sanctum(f"token add {role} --role {role}")["token"]
                callers[role] = functools.partial(client.request, headers={"Authorization": f"Bearer {token}"})
            for method, template, operation in openapi.operations(document):
                if template.startswith("/api/v1/branch") == (host is branch):
                    path = path_of(template, operation) + _QUERIES.get(template, "")
                    found[f"{method} {template}"] = {who: outcome(send, method, path) for who, send in callers.items()}
    return found
