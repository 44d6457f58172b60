"""A host with LUNs, and a desk from which it is managed: two network namespaces and a cable."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness import programs, wait
from harness.runner import Context, Skip, expect_equal
from testbed.fabric import Fabric, Node, Process, available

SAN = "10.44.0.1"
AT = f"https://{SAN}:7260"
PASSWORD = "a long enough sentence"


@dataclass
class Answer:
    """What came of a request."""

    status: int
    headers: str
    body: str

    def json(self) -> Any:
        """The body, of a request that went well."""
        expect_equal(self.status, 200, f"status of {self.body}")
        return json.loads(self.body)

    def code(self) -> str:
        """The problem's code."""
        return str(json.loads(self.body)["code"])


class Browser:
    """curl with a cookie jar of its own."""

    def __init__(self, desk: Node, jar: Path) -> None:
        self.desk = desk
        self.jar = jar
        #: What a page sends with changes.
        self.guard = ""

    def ask(self, method: str, path: str, body: object = None, *more: str, data: str | None = None) -> Answer:
        """One request to the API."""
        words = [
            "curl",
            "-sk",
            "-i",
            "--path-as-is",
            "--max-time",
            "60",
            "-X",
            method,
            "-b",
            str(self.jar),
            "-c",
            str(self.jar),
        ]
        if self.guard:
            words += ["-H", f"x-sanctum-guard: {self.guard}"]
        text = data if data is not None else json.dumps(body) if body is not None else None
        if text is not None:
            words += ["-H", "content-type: application/json", "--data-binary", "@-"]
        done = self.desk.run([*words, *more, f"{AT}/api/v1{path}"], seconds=70, stdin=text or "")
        headers, _, content = done.stdout.replace("\r\n", "\n").partition("\n\n")
        while headers.startswith("HTTP/1.1 100"):
            headers, _, content = content.partition("\n\n")
        return Answer(int(headers.split()[1]), headers, content)

    def sign_in(self, user: str, password: str = PASSWORD) -> Answer:
        """Signs in, as the console's page does it."""
        self.guard = ""
        answer = self.ask("POST", "/session", {"user": user, "password": password})
        if answer.status == 200:
            self.guard = answer.json()["guard"]
        return answer


@dataclass
class Site:
    """The two hosts."""

    san: Node
    desk: Node
    directory: Path
    data: Path
    #: The running service.
    service: Process | None = None
    #: The host name that the service sees.
    name: str = "san1"

    def sanctumd(self, *words: str) -> list[str]:
        """The command line that runs `sanctumd` under this site's host name."""
        named = ["unshare", "--uts", "sh", "-c", 'hostname "$0" && exec "$@"', self.name]
        return [*named, str(programs.directory() / "sanctumd"), *words, "--data-dir", str(self.data)]

    def command(self, *words: str) -> list[str]:
        """The command line that runs `sanctum` with this service's socket."""
        return [str(programs.directory() / "sanctum"), "--socket", str(self.data / "api.sock"), *words]

    def here(self, *words: str, stdin: str = "", check: bool = True) -> str:
        """`sanctum` on the host with the LUNs, which needs no password."""
        return self.san.run(self.command(*words), stdin=stdin, check=check).stdout

    def there(self, *words: str, stdin: str = "") -> tuple[int, str]:
        """`sanctum` at the desk; its exit code and all that it says."""
        command = [str(programs.directory() / "sanctum"), *words]
        home = {"HOME": str(self.directory), "XDG_CONFIG_HOME": str(self.directory / "config")}
        done = self.desk.run(command, stdin=stdin, check=False, environment=home)
        return done.returncode, done.stdout + done.stderr

    def serve(self) -> None:
        """Starts the service, and waits until it is ready."""
        running = self.service = self.san.start(self.sanctumd("run", "--run-dir", str(self.directory / "run")))

        def ready() -> bool:
            assert running.running(), running.output()
            return "ready portal=" in running.output()

        wait.until("the service", ready, 30)

    def add(self, user: str, role: str) -> None:
        """Adds a user."""
        self.here("user", "add", user, "--role", role, "--password-stdin", stdin=f"{PASSWORD}\n")

    def browser(self, name: str = "browser") -> Browser:
        """A browser at the desk, in which nobody is signed in."""
        return Browser(self.desk, self.directory / f"{name}.jar")

    def signed_in(self, user: str) -> Browser:
        """One in which somebody is."""
        browser = self.browser(user)
        browser.sign_in(user).json()
        return browser

    def fingerprint(self) -> str:
        """What the host is known by."""
        return str(json.loads(self.here("--output", "json", "host", "show"))["fingerprint"])


def serving(host: Node, desk: Node, directory: Path, address: str, role: str = "san") -> Site:
    """A host whose service runs, and shows its console at an address to the desk."""
    there = Site(host, desk, directory, directory / "data", name=f"{role}1")
    host.run(there.sanctumd("init", "--role", role, "--size", str(64 << 20)))
    there.serve()
    there.here("host", "console", address)
    page = ["curl", "-sk", f"https://{address}:7260/"]
    wait.until("the console", lambda: desk.run(page, check=False).returncode == 0, 20)
    return there


@contextmanager
def site(context: Context, role: str = "san") -> Iterator[Site]:
    """The service runs, and shows its console to the desk's network."""
    if available():
        raise Skip(available())
    with Fabric("console", context.directory) as fabric:
        san, desk = fabric.node("san"), fabric.node("desk")
        fabric.cable(san, desk, "10.44.0.0/24")
        yield serving(san, desk, context.directory, SAN, role)
