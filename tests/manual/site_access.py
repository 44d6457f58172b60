"""Requests to the hosts of a site: as a signed-in user, and with the key of one of its services."""

from __future__ import annotations

import base64
import hashlib
import json
import shlex
import ssl
from typing import Any

from manual.host import Host
from manual.site import PASSWORD


def _curl(host: Host, method: str, url: str, body: object, *options: str) -> tuple[int, Any]:
    words = ["curl", "-sk", "--noproxy", "*", "-m", "30", "-X", method, "-w", "\n%{http_code}", *options, url]
    if body is not None:
        words += ["-H", "Content-Type: application/json", "-d", json.dumps(body)]
    text, _, status = host.check(f"{shlex.join(words)} || true").rpartition("\n")
    return int(status), json.loads(text or "null")


class User:
    """A user who has signed in from `desk`, with a cookie and a guard as in a browser."""

    def __init__(self, desk: Host, name: str, address: str) -> None:
        self.desk, self.address = desk, address
        self.options = ["-b", f"{name}.jar", "-c", f"{name}.jar"]
        status, session = self.ask("POST", "session", {"user": name, "password": PASSWORD})
        assert status == 200, session
        self.options += ["-H", f"x-sanctum-guard: {session['guard']}"]

    def url(self, path: str) -> str:
        """The URL of an API path."""
        return f"https://{self.address}:7260/api/v1/{path}"

    def ask(self, method: str, path: str, body: object = None) -> tuple[int, Any]:
        """The status and the response. The status is 0 if nothing answers."""
        return _curl(self.desk, method, self.url(path), body, *self.options)


class Key:
    """A copy of a service's key and cluster certificate, which outlasts its membership."""

    def __init__(self, host: Host, role: str) -> None:
        trust = host.machine.data / role / "trust"
        (membership,) = json.loads((trust / "memberships.json").read_text())
        certificate = ssl.DER_cert_to_PEM_cert(base64.b64decode(membership["certificate"]))
        self.host, self.cluster, self.file = host, membership["cluster"], f"{role}.pem"
        host.write(self.file, certificate + (trust / "host.key").read_text())

    def send(self, address: str, port: int, path: str, body: object) -> int:
        """Posts a request of one host to another, and returns the status."""
        return self._post(address, port, f"machine/clusters/{self.cluster}/{path}", body)

    def administers(self, address: str, port: int) -> bool:
        """Whether a service obeys a request that this key forwards for an administrator."""
        user = base64.b64encode(json.dumps({"name": "forged", "role": "administrator"}).encode()).decode()
        status = self._post(address, port, "host/tokens", {"purpose": "validate"}, "-H", f"x-sanctum-user: {user}")
        assert status in (200, 403)
        return status == 200

    def _post(self, address: str, port: int, path: str, body: object, *options: str) -> int:
        name = f"{hashlib.sha256(self.cluster.encode()).hexdigest()[:32]}.sanctum.internal:{port}"
        identity = ["--cert", self.file, "--resolve", f"{name}:{address}"]
        return _curl(self.host, "POST", f"https://{name}/api/v1/{path}", body, *identity, *options)[0]
