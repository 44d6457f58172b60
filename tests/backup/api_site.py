"""A site for seeded runs. It starts its service once, and uses the API because each `sanctum` process costs CPU time."""

from __future__ import annotations

import contextlib
import json
import socket
from dataclasses import replace
from http.client import HTTPConnection
from typing import Any

from harness import ports, programs, wait
from harness.model import MIB
from harness.runner import Context
from harness.sanctum import SanctumServer
from snapshots.clock import Clock
from snapshots.site import Site, mount


class Refused(Exception):
    """The problem of a request or of its task."""


class _Server(SanctumServer):
    def call(self, path: str, body: object = None, method: str = "GET") -> Any:
        """The response to a request without a body, or to a POST of `body`."""
        with contextlib.closing(HTTPConnection("localhost")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(120)
            connection.sock.connect(str(self.cli.socket))
            method, text = (method, None) if body is None else ("POST", json.dumps(body).encode())
            # A handler that takes no body can respond before the body is sent.
            with contextlib.suppress(BrokenPipeError):
                connection.request(method, f"/api/v1/{path}", text, {"Content-Type": "application/json"})
            response = connection.getresponse()
            answer = json.loads(response.read())
        if response.status >= 400:
            raise Refused(answer)
        return answer

    def ready(self) -> bool:
        try:
            return any(portal["listening"] for portal in self.call("portals"))
        except (OSError, Refused):
            return False

    def _clear_default(self) -> None:
        """The default target does not disturb a run."""

    def start(self, seconds: float = 60.0) -> None:
        super().start(seconds)


class ApiSite(Site):
    """A service whose clock starts at `now`, with further environment `variables`."""

    def __init__(self, context: Context, kind: str, now: str, variables: dict[str, str]) -> None:
        self.directory = context.directory
        self.images = mount(context, kind, 320 * MIB)
        context.server = self.server = server = _Server(context.directory / ports.unique("s"), programs.directory())
        context.cleanup.callback(server.kill)
        server.variables |= variables
        # This starts the service.
        self.clock = Clock(self, now)
        self.cli, self.call, self.context = server.cli, server.call, replace(context)

    def ended(self, task: int) -> Any:
        """The task, or `None` while it runs."""
        found = self.call(f"tasks/{task}")
        return None if found["state"] == "running" else found

    def finish(self, task: int) -> Any:
        """Waits for a task, and returns its report."""
        found = wait.until(f"the end of task {task}", lambda: self.ended(task), 120)
        if found["state"] != "done":
            raise Refused(found["problem"])
        return found.get("report", {})
