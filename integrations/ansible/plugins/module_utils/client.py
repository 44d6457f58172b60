"""Client of Sanctum's REST API, over HTTPS or the local socket."""

from __future__ import annotations

import hashlib
import http.client
import json
import re
import socket
import ssl
import time
from collections.abc import Callable
from typing import Any
from urllib.parse import quote, urlencode, urlsplit

from ansible.module_utils.basic import AnsibleModule, missing_required_lib

OPTIONS = {
    "api_url": {"type": "str"},
    "api_token": {"type": "str", "no_log": True},
    "api_fingerprints": {"type": "list", "elements": "str"},
    "api_ca_path": {"type": "path"},
    "api_socket": {"type": "path"},
    "site_host": {"type": "str"},
    "timeout": {"type": "int", "default": 300},
}
#: The scope of objects that belong to a whole site, which every node manages. The other scopes are service roles.
CLUSTER = "cluster"
ROLES = ["san", "node", "witness", "branch"]

_PORT = 7260
_POLL_SECONDS = 0.25
#: The service holds a request for a task's progress for up to 10 seconds.
_RESPONSE_SECONDS_MIN = 15


class Error(Exception):
    """A failure to report to the user. `code` is the API's error code, if the service sent one."""

    def __init__(self, message: str, code: str | None = None) -> None:
        super().__init__(message)
        self.code = code


def _problem(problem: dict[str, Any]) -> Error:
    parts = [problem["what"], *problem.get("details", []), problem.get("next_step")]
    return Error("; ".join(filter(None, parts)), problem["code"])


def _segment(text: object) -> str:
    if text in ("", ".", ".."):
        raise Error(f"invalid name {text!r}")
    return quote(str(text), safe="")


def _fingerprint(certificate: bytes) -> str:
    try:
        from cryptography import x509
        from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
    except ImportError as error:
        raise Error(missing_required_lib("cryptography")) from error
    key = x509.load_der_x509_certificate(certificate).public_key()
    return hashlib.sha256(key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)).hexdigest()


class Client:
    """Sends requests to one service. A path is a list of segments, which the client escapes."""

    def __init__(self, module: AnsibleModule, scope: str) -> None:
        self._options = options = module.params
        self._warn = module.warn
        #: Whether the service has accepted a change.
        self.changed = False
        forwarded = scope != CLUSTER and options["site_host"] is not None
        self._prefix = ["site", "hosts", options["site_host"], scope] if forwarded else []
        role = "node" if forwarded or scope == CLUSTER else scope
        self._socket = options["api_socket"] or f"/run/sanctum/{role}/api.sock"
        self._headers = {"Content-Type": "application/json"}
        if options["api_url"] is not None:
            token = (options["api_token"] or "").strip()
            if not re.fullmatch(r"[!-~]+", token):
                raise Error("api_url needs a valid api_token; create one with `sanctum token create`")
            self._headers["Authorization"] = f"Bearer {token}"
        # Another service would answer too, but with its own objects.
        if scope != CLUSTER and (found := self.get(["status"])["role"]) != scope:
            raise Error(f"this is a {found} service, not a {scope} service; name the host to manage with site_host")

    def _connect(self, connection: http.client.HTTPConnection) -> None:
        seconds = max(self._options["timeout"], _RESPONSE_SECONDS_MIN)
        if self._options["api_url"] is None:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(seconds)
            connection.sock.connect(self._socket)
            return
        pins = [pin.strip().replace(":", "").lower() for pin in self._options["api_fingerprints"] or []]
        context = ssl.create_default_context(cafile=self._options["api_ca_path"])
        if pins:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        plain = socket.create_connection((connection.host, connection.port), seconds)
        connection.sock = secure = context.wrap_socket(plain, server_hostname=connection.host)
        if pins and (found := _fingerprint(secure.getpeercert(binary_form=True) or b"")) not in pins:
            raise Error(f"the key of {connection.host} has the fingerprint {found}, which is not in api_fingerprints")

    def _address(self) -> tuple[str, int]:
        if self._options["api_url"] is None:
            return "localhost", _PORT
        url = urlsplit(self._options["api_url"])
        if url.scheme != "https" or not url.hostname or "@" in url.netloc or url.path.strip("/") or url.query:
            raise Error("invalid api_url: use the form https://HOST:PORT")
        return url.hostname, url.port or _PORT

    def request(self, method: str, path: list[Any], body: object = None, **query: object) -> Any:
        """Sends one request, and returns the response."""
        target = "/api/v1/" + "/".join(map(_segment, self._prefix + path))
        if query:
            target += "?" + urlencode(query, quote_via=quote)
        place = self._socket if self._options["api_url"] is None else self._options["api_url"]
        advice = ""
        try:
            connection = http.client.HTTPConnection(*self._address())
            try:
                self._connect(connection)
                advice = "" if method == "GET" else "; the change may still take effect"
                connection.request(method, target, None if body is None else json.dumps(body), self._headers)
                response = connection.getresponse()
                data = response.read()
            finally:
                connection.close()
        except ssl.SSLCertVerificationError as error:
            raise Error(f"cannot trust {place}: {error.verify_message}; set api_fingerprints or api_ca_path") from error
        except (OSError, ValueError, http.client.HTTPException) as error:
            raise Error(f"{method} {target} failed at {place}: {error}{advice}") from error
        try:
            result = json.loads(data)
            if response.status != http.client.OK:
                raise _problem(result)
        except (ValueError, KeyError, TypeError) as error:
            raise Error(f"unexpected response to {method} {target} from {place}: status {response.status}") from error
        return result

    def get(self, path: list[Any], **query: object) -> Any:
        """Reads an object or a list."""
        return self.request("GET", path, **query)

    def revision(self) -> int:
        """The settings revision. Read it before an object, and pass it as `expect` to detect a concurrent change."""
        return int(self.get(["status"])["generation"])

    def change(self, method: str, path: list[Any], body: object = None, **query: object) -> Any:
        """Requests a change, and returns once it is complete."""
        result = self.request(method, path, body, **query)
        self.changed = True
        if not isinstance(result, dict):
            return result
        warnings = [result.get("warning"), *result.get("warnings", [])]
        task = result if "uuid" in result else result.get("task")
        if isinstance(task, dict):
            warnings += self._finish(task).get("warnings", [])
        # A change to a site responds with status 200 even if one of its steps has failed.
        for step in result.get("steps", []):
            if step.get("failed"):
                raise Error("; ".join([f"cannot {step['what']}: {step.get('detail')}", *result.get("next_steps", [])]))
        for warning in dict.fromkeys(filter(None, warnings)):
            self._warn(warning)
        return result

    def _finish(self, task: dict[str, Any]) -> dict[str, Any]:
        name, uuid = f"task {task['id']} ({task['what']})", task["uuid"]

        def poll() -> tuple[bool, object]:
            nonlocal task
            if task["state"] == "running":
                try:
                    task = self.get(["tasks", task["id"]], after=task["version"])
                except Error as error:
                    raise Error(f"the outcome of {name} is unknown: {error}") from error
            # Task numbers are local to a node, and a site's address can move to another node.
            if task["uuid"] != uuid:
                raise Error(f"the outcome of {name} is unknown: the response came from another node")
            return task["state"] != "running", task["version"]

        self.wait(name, poll)
        if task["state"] != "done":
            raise _problem(task["problem"]) if task.get("problem") else Error(f"{name} ended as {task['state']}")
        return task

    def wait(self, what: str, poll: Callable[[], tuple[bool, object]]) -> None:
        """Polls until the work is done. `poll` returns whether it is, and a value that changes with its progress."""
        seconds = self._options["timeout"]
        last, deadline = None, time.monotonic() + seconds
        while True:
            done, progress = poll()
            if done:
                return
            if progress != last:
                last, deadline = progress, time.monotonic() + seconds
            elif time.monotonic() > deadline:
                raise Error(f"{what} has made no progress for {seconds} s (last state: {last}); it may still complete")
            time.sleep(_POLL_SECONDS)
