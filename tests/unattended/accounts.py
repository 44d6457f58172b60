"""Signs in to isolated hosts, as a browser or a program does."""

from __future__ import annotations

import contextlib
import json
import socket
import ssl
import time
from typing import Any

from compat.hosts import API_PORT, TIMEOUT, Client, Host, Network, Response
from harness.wait import connectable, until
from unattended.domain import PASSWORD, require, run

Headers = dict[str, str]


def boot(network: Network, name: str, role: str = "node") -> Host:
    """A new host whose console listens on loopback."""
    host = network.boot(name)
    host.check(f"sanctumd init --data-dir /var/lib/sanctum --role {role} --listen {host.address}:{API_PORT}")
    start(host)
    return host


def start(host: Host) -> None:
    """Starts the service and waits for its console."""
    host.start()
    until("the console", lambda: answers(host), TIMEOUT, 0.1)


def answers(host: Host, at: str = "127.0.0.1") -> bool:
    """Whether `host` reaches a console at an address."""
    with contextlib.suppress(OSError):
        return host.inside(lambda: connectable(at, API_PORT)) and ask(host, "GET", "/setup", at=at).status == 200
    return False


def ask(
    host: Host, method: str, path: str, body: Any = None, headers: Headers | None = None, at: str = "127.0.0.1"
) -> Response:
    """Sends one HTTPS request from `host`."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    stream = host.inside(lambda: socket.create_connection((at, API_PORT), TIMEOUT))
    with contextlib.closing(Client(lambda: context.wrap_socket(stream))) as client:
        return client.request(method, f"/api/v1{path}", body, headers)


def sign_in(
    host: Host, user: str, password: str = PASSWORD, code: str | None = None, at: str = "127.0.0.1"
) -> Response:
    """Tries to sign in."""
    return ask(host, "POST", "/session", {"user": user, "password": password, "code": code}, at=at)


def session(host: Host, user: str, password: str = PASSWORD, code: str | None = None) -> Headers:
    """Signs in, which must succeed."""
    answer = sign_in(host, user, password, code)
    assert answer.status == 200, answer.body
    return {"Cookie": answer.headers["set-cookie"].split(";")[0], "x-sanctum-guard": answer.json()["guard"]}


def bearer(made: Any) -> Headers:
    """The header for a token that was created."""
    assert "token" in made, made
    return {"Authorization": f"Bearer {made['token']}"}


def personal_token(host: Host, user: str, password: str = PASSWORD) -> Headers:
    """Creates a personal token."""
    return bearer(ask(host, "POST", "/session/token", {"user": user, "password": password, "name": "test"}).json())


def role(host: Host, headers: Headers) -> Any:
    """The role of a session or token, or `None` if it is refused."""
    return ask(host, "GET", "/session", headers=headers).json().get("role")


def add_user(host: Host, name: str, role: str = "administrator", password: str = PASSWORD) -> None:
    """Creates a local user."""
    host.sanctum(f"user create {name} --role {role} --password-stdin", password)


def users(host: Host) -> set[str]:
    """The names of the users."""
    return {user["name"] for user in host.get("/users")}


def failing(host: Host, check: str) -> set[str]:
    """The subjects for which a health check fails."""
    return {one["subject"] for one in host.get("/health")["checks"] if one["name"] == check}


def events(host: Host) -> str:
    """The event log as text."""
    return json.dumps(host.get("/events"))


def oathtool(key: str, steps: int = 0) -> str:
    """The code of the current time step, or of a later one."""
    require("oathtool")
    return run("oathtool", "--totp", "--base32", f"--now=@{int(time.time()) + 30 * steps}", key).strip()


def enroll(host: Host, user: str) -> tuple[str, list[str]]:
    """Enables TOTP as the user. Returns the key and the recovery codes. The code of the current step is used up."""
    own = session(host, user)
    key = ask(host, "POST", f"/users/{user}/totp/key", headers=own).json()["key"]
    answer = ask(host, "PUT", f"/users/{user}/totp", {"key": key, "code": oathtool(key), "password": PASSWORD}, own)
    assert answer.status == 200, answer.body
    return key, answer.json()["recovery_codes"]
