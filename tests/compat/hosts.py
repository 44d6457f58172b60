"""Isolated hosts on one private network, with the standard paths and fixed addresses.

Every program of this suite runs on such a host. A host has its own network, processes, /run, /etc, /var, /srv, host
name, machine id and boot id, and lists no block devices, so no command reaches a service or a disk of the real machine.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import shlex
import shutil
import socket
import ssl
import subprocess
import tarfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

from branch.serving import inside
from cluster.machine import DATA, Machine
from compat.release import INPUTS
from harness import wait
from testbed.fabric import Fabric

T = TypeVar("T")

#: Upper bound of every wait, in seconds.
TIMEOUT = 60.0
#: Stored settings and cluster stores contain these addresses.
ADDRESSES = {
    "san": "10.88.1.1",
    "witness": "10.88.1.2",
    "branch": "10.88.1.3",
    "client": "10.88.1.4",
    "node1": "10.88.1.11",
    "node2": "10.88.1.12",
    "gw1": "10.88.1.21",
    "gw2": "10.88.1.22",
}
API_PORT = 7260
#: Where an archive's top-level directories belong on a host.
_KEPT = ("sanctum", "srv")


@dataclass(frozen=True)
class Response:
    """An HTTP response."""

    status: int
    headers: dict[str, str]
    body: bytes

    def json(self) -> Any:
        """The decoded body."""
        return json.loads(self.body)


class Client:
    """Sends API requests over one connection, because a TLS handshake is slow in a debug build."""

    def __init__(self, connect: Callable[[], socket.socket]) -> None:
        self._connect = connect
        self._connection = http.client.HTTPConnection(f"127.0.0.1:{API_PORT}")
        self._connection.auto_open = False

    def request(self, method: str, path: str, body: Any = None, headers: Mapping[str, str] | None = None) -> Response:
        """Sends a request. The body of an event stream is not read."""
        if self._connection.sock is None:
            self._connection.sock = self._connect()
        content = {} if body is None else {"Content-Type": "application/json"}
        self._connection.request(
            method, path, None if body is None else json.dumps(body), {**content, **(headers or {})}
        )
        answer = self._connection.getresponse()
        found = {name.lower(): value for name, value in answer.getheaders()}
        if found.get("content-type", "").startswith("text/event-stream"):
            self.close()
            return Response(answer.status, found, b"")
        return Response(answer.status, found, answer.read())

    def close(self) -> None:
        """Closes the connection. The next request opens a new one."""
        self._connection.close()


class Host:
    """A booted host whose service is not started yet."""

    def __init__(self, name: str, machine: Machine) -> None:
        self.name = name
        self.address = ADDRESSES[name]
        self.machine = machine
        self.data, self.srv = machine.data, machine.srv

    def run(self, words: Sequence[str], stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a program in /srv with a clean environment. Leading `NAME=VALUE` words set variables."""
        return self.machine.run(self._clean(words), stdin=stdin, seconds=TIMEOUT, check=False)

    def _clean(self, words: Sequence[str]) -> list[str]:
        path = f"PATH={self.machine.programs}:/usr/sbin:/usr/bin:/sbin:/bin"
        return ["env", "--ignore-environment", "--chdir=/srv", path, "HOME=/srv/home", *words]

    def check(self, line: str, stdin: str = "") -> str:
        """Runs a command line that must succeed, and returns its output."""
        done = self.run(shlex.split(line), stdin)
        assert done.returncode == 0, f"{self.name}: {line}: exit {done.returncode}: {done.stderr or done.stdout}"
        return done.stdout

    def sanctum(self, line: str, stdin: str = "") -> Any:
        """Runs a `sanctum` command that must succeed, and returns its JSON output."""
        return json.loads(self.check(f"sanctum --output json {line}", stdin) or "null")

    def start(self, *flags: str, variables: Sequence[str] = ()) -> None:
        """Starts the service and waits for its `ready` line."""
        directory = [] if any("SANCTUM_DATA_DIR=" in one for one in variables) else ["--data-dir", str(DATA)]
        words = self._clean([*variables, "sanctumd", "run", *directory, *flags])
        service = self.machine.service = self.machine.start(words, 'echo $$ >/run/sanctumd.pid; exec "$@"')

        def ready() -> bool:
            assert service.running(), f"the service of {self.name} did not start: {service.output()}"
            return any(line.startswith("ready ") for line in service.output().splitlines())

        wait.until(f"the service of {self.name} is ready", ready, TIMEOUT)

    def stop(self) -> int:
        """Sends SIGTERM to the service and returns its exit code."""
        self.check("sh -c 'kill $(cat /run/sanctumd.pid)'")
        return self.wait()

    def kill(self) -> None:
        """Kills the service if it runs. This makes the host power off faster: no orphan is left to be reaped."""
        if self.machine.service is not None and self.machine.service.running():
            self.run(["sh", "-c", "kill -KILL $(cat /run/sanctumd.pid)"])
            self.wait()

    def wait(self) -> int:
        """Waits until the service has ended and returns its exit code."""
        assert self.machine.service is not None
        return self.machine.service.popen.wait(TIMEOUT)

    def log(self) -> str:
        """The output of the service."""
        assert self.machine.service is not None
        return self.machine.service.output()

    def inside(self, call: Callable[[], T]) -> T:
        """Calls a function in the host's network namespace; sockets that it opens stay there."""
        assert self.machine.node is not None
        return inside(self.machine.node.namespace, call, TIMEOUT)

    def https(self) -> Client:
        """A client of the API on the network."""
        return Client(lambda: self.inside(_tls))

    def request(self, method: str, path: str, body: Any = None) -> Response:
        """Sends one API request over the management socket."""
        with contextlib.closing(Client(self._unix)) as client:
            return client.request(method, path, body)

    def get(self, path: str) -> Any:
        """Reads an API resource that must exist."""
        response = self.request("GET", f"/api/v1{path}")
        assert response.status == 200, f"{self.name}: GET {path}: {response.status} {response.body!r}"
        return response.json()

    def _unix(self) -> socket.socket:
        stream = socket.socket(socket.AF_UNIX)
        stream.settimeout(TIMEOUT)
        stream.connect(str(self.data / "api.sock"))
        return stream

    def install_inputs(self) -> None:
        """Copies the input files to /srv/inputs."""
        shutil.copytree(INPUTS, self.srv / "inputs")

    def unpack(self, archive: Path) -> None:
        """Restores the data directory and /srv."""
        with tarfile.open(archive) as tar:
            tar.extraction_filter = lambda member, _: member
            tar.extractall(self.machine.directory, numeric_owner=True)

    def pack(self, archive: Path) -> None:
        """Archives the data directory and /srv, without sockets and input files."""
        options = ["--sparse", "--hole-detection=raw", "--exclude=srv/inputs", "--warning=no-file-ignored"]
        words = ["tar", "-cJf", str(archive), *options, "-C", str(self.machine.directory), *_KEPT]
        subprocess.run(words, check=True, timeout=TIMEOUT)


def _tls() -> socket.socket:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context.wrap_socket(socket.create_connection(("127.0.0.1", API_PORT), TIMEOUT))


class Network:
    """Boots hosts on demand; they end with the network."""

    def __init__(self, fabric: Fabric, directory: Path, cleanup: contextlib.ExitStack) -> None:
        self._fabric = fabric
        self.directory = directory
        self.cleanup = cleanup
        self._switch = fabric.switch()
        self.hosts: dict[str, Host] = {}

    def boot(self, name: str, hostname: str | None = None) -> Host:
        """Boots one of `ADDRESSES`. The machine id derives from the host name; the boot id is random."""
        machine = Machine(self._fabric, hostname or name, self.directory)
        self.cleanup.callback(machine.power_off)
        self._switch.plug(machine.power_on(), f"{ADDRESSES[name]}/24")
        machine.run(["mount", "-t", "tmpfs", "-o", "ro", "none", "/sys/block"])
        self.hosts[name] = Host(name, machine)
        self.cleanup.callback(self.hosts[name].kill)
        return self.hosts[name]

    def restore(self, name: str, fixtures: Path) -> Host:
        """Boots a host with stored data, under another host name, machine id and boot id than the data was written with."""
        host = self.boot(name, f"new-{name}")
        host.unpack(fixtures / f"{name}.tar.xz")
        return host


@contextlib.contextmanager
def network(directory: Path) -> Iterator[Network]:
    """A network whose hosts keep their files and logs in `directory`."""
    with Fabric("compat", directory / "logs") as fabric, contextlib.ExitStack() as cleanup:
        yield Network(fabric, directory, cleanup)
