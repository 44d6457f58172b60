"""Runs the collection's modules and playbooks, and imitates an API that misbehaves."""

from __future__ import annotations

import contextlib
import json
import re
import socketserver
import subprocess
import threading
from collections.abc import Callable, Iterator
from functools import partial
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any

from harness import wait
from manual.host import Host
from manual.pages import ROOT, Command
from manual.site import PASSWORD, Site

SOURCE = ROOT / "integrations/ansible"
PACKAGE = "ansible_collections.sanctum.sanctum"
SECONDS = 240
#: An option that is set to null. `None` omits the option.
NULL = object()

_CONFIG = """[defaults]
interpreter_python = /usr/bin/python3
log_path = ansible.log
[ssh_connection]
pipelining = true
"""


class Modules:
    """Runs a module as Ansible does on a managed host, which is much faster than a playbook."""

    def __init__(self, collections: str, words: Callable[[list[str]], list[str]] = list, **defaults: object) -> None:
        self._collections, self._words, self._defaults = collections, words, defaults

    def run(self, module: str, check: bool = False, **options: object) -> dict[str, Any]:
        """The module's result."""
        python = ["env", f"PYTHONPATH={self._collections}", "/usr/bin/python3"]
        arguments = self._defaults | options | {"_ansible_check_mode": check, "_ansible_diff": True}
        arguments = {key: None if one is NULL else one for key, one in arguments.items() if one is not None}
        done = subprocess.run(
            self._words([*python, "-m", f"{PACKAGE}.plugins.modules.{module}"]),
            input=json.dumps({"ANSIBLE_MODULE_ARGS": arguments}),
            capture_output=True,
            text=True,
            timeout=SECONDS,
        )
        assert not done.stderr, done.stderr
        result: dict[str, Any] = json.loads(done.stdout)
        return result

    def refusal(self, module: str, check: bool = False, **options: object) -> str:
        """The message of a run that must fail."""
        result = self.run(module, check, **options)
        assert result.get("failed"), result
        return str(result["msg"])

    def converge(self, module: str, **options: object) -> dict[str, Any]:
        """Checks that check mode predicts a change and leaves it to the first run, and that a second run finds none."""
        results = [self.run(module, check, **options) for check in (True, False, False)]
        outcomes = [one.get("msg", one.get("changed")) for one in results]
        assert outcomes == [True, True, False], outcomes
        assert results[0]["diff"] == results[1]["diff"], results[:2]
        return results[1]


class Desk:
    """The host that runs Ansible, and logs in to the others with SSH."""

    def __init__(self, site: Site) -> None:
        self.site, self.host = site, site.host("desk")
        self.host.write("ansible.cfg", _CONFIG)
        self.host.check(
            "mount -t tmpfs -o mode=700 home /root && ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519"
        )

    def manage(self, name: str) -> Host:
        """Boots a host, and starts its SSH server."""
        host = self.site.host(name)
        host.write("desk.pub", self.host.check("cat /root/.ssh/id_ed25519.pub"))
        host.check("mount -t tmpfs -o mode=700 home /root && install -D -m 600 desk.pub /root/.ssh/authorized_keys")
        key = host.check("dropbearkey -t ed25519 -f /root/host.key | grep '^ssh-'").strip()
        self.host.check(f"echo '{name} {key}' >>/root/.ssh/known_hosts")
        host.machine.start(["dropbear", "-F", "-E", "-s", "-r", "/root/host.key", "-P", "/run/dropbear.pid"])
        wait.until(f"SSH listens on {name}", lambda: host.check("ss -Hltn sport = :22"))
        return host

    def run(self, line: str) -> str:
        """Runs a shell line that must succeed, and returns all of its output."""
        done = subprocess.run(
            self.host.words(f"export LC_ALL=C.UTF-8; {line} 2>&1"),
            input="",
            capture_output=True,
            text=True,
            timeout=SECONDS,
        )
        assert done.returncode == 0, f"{line}\n{done.stdout[-6000:]}"
        return done.stdout

    def follow(self, commands: list[Command], verbose: bool = False) -> list[str]:
        """Types examples of the manual, and returns their outputs. `verbose` is like `-vvv --diff`."""
        variables = "LC_ALL=C.UTF-8" + (" ANSIBLE_VERBOSITY=3 ANSIBLE_DIFF_ALWAYS=1" if verbose else "")
        return [self.host.type(f"{variables} {one.line}", _answer) for one in commands]


def _answer(prompt: str) -> str | None:
    return PASSWORD if prompt == "Vault password: " else None


def changes(output: str) -> dict[str, int]:
    """The number of changed tasks of each host, from a playbook's recap."""
    recap = re.findall(r"^(\S+) +: ok=\d+ +changed=(\d+) ", output, re.MULTILINE)
    assert recap, output
    return {host: int(count) for host, count in recap}


#: Takes the method and the target of a request. Returns the status and the body.
Responder = Callable[[str, str], tuple[int, object]]


class _Handler(BaseHTTPRequestHandler):
    def __init__(self, respond: Responder, *arguments: Any) -> None:
        self._respond = respond
        super().__init__(*arguments)

    def do_GET(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        target = self.path.removeprefix("/api/v1/")
        status, body = (
            (200, {"role": "san", "generation": 1})
            if target.endswith("status")
            else self._respond(self.command, target)
        )
        self.send_response(status)
        self.end_headers()
        self.wfile.write(body if isinstance(body, bytes) else json.dumps(body).encode())

    do_POST = do_PUT = do_DELETE = do_GET

    def log_message(self, format: str, *arguments: object) -> None:
        """Logs nothing."""


@contextlib.contextmanager
def mock_san(path: Path, respond: Responder) -> Iterator[str]:
    """Serves an API on a Unix socket, and yields its path."""
    with socketserver.UnixStreamServer(str(path), partial(_Handler, respond)) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield str(path)
        finally:
            server.shutdown()
            thread.join()
            path.unlink()
