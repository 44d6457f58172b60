"""A cluster on the hosts of a site, made with the commands that a person would type."""

from __future__ import annotations

import contextlib
import http.client
import json
import socket
import sys
from pathlib import Path
from typing import Any

from cluster.machine import Machine
from cluster.site import CLUSTER, ROLE, Site
from harness import wait
from harness.model import MIB


def sanctum(host: Machine, *words: str, seconds: float = 60, check: bool = True) -> str:
    """What a command of a host says."""
    line = [str(host.programs / "sanctum"), *words]
    return host.run(line, seconds=seconds, check=check).stdout


def ask(host: Machine, *words: str, seconds: float = 60) -> Any:
    """The answer of a command as data."""
    return json.loads(sanctum(host, *words, "--output", "json", seconds=seconds))


def token(host: Machine, purpose: str) -> str:
    """A token of a host."""
    return str(ask(host, "host", "token", "--for", purpose)["token"])


def form(place: Site, sensitivity: str = "normal", without: int = 0, *, witness: bool = True) -> None:
    """Makes a cluster of all nodes but the last ones, with the SAN as its witness, and waits until all take part.

    At "fast" a node is lost after one second of silence. A case that uses it belongs in `harness.schedule.ALONE`.
    """
    nodes = place.nodes[: len(place.nodes) - without]
    first, *others = nodes
    joins = [f"--node={token(node, 'join')}" for node in others]
    if witness:
        joins.append(f"--witness={token(place.san, 'witness')}")
    address = f"--address={CLUSTER}/24"
    sanctum(first, "cluster", "create", "--name=site", address, f"--sensitivity={sensitivity}", "--yes", *joins)
    wait.until("all nodes take part", lambda: all(one["state"] == "up" for one in status(first)["nodes"]), 30)
    hosts = len(nodes) + witness
    voters = min(3, hosts) if hosts > 2 else 1  # noqa: PLR2004 - two votes would be two to lose
    wait.until("all vote", lambda: len(status(first)["voters"]) >= voters, 30)


def status(host: Machine) -> Any:
    """The cluster as a host sees it."""
    return ask(host, "cluster", "status")


class _Local(http.client.HTTPConnection):
    """HTTP over a socket of this machine."""

    def __init__(self, path: Path) -> None:
        super().__init__("localhost", timeout=10)
        self._path = path

    def connect(self) -> None:
        """Overrides how it connects."""
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(str(self._path))


def peek(host: Machine, what: str = "", below: str = "/cluster") -> Any:
    """The same, or a part of it, without a program that asks: for what lasts a moment."""
    with contextlib.closing(_Local(host.data / "api.sock")) as connection:
        connection.request("GET", f"/api/v1{below}{what}")
        return json.loads(connection.getresponse().read())


def is_whole(place: Site) -> bool:
    """Whether all nodes take part and every role is online, and all nodes say the same: one that was away goes on with
    what it knew."""
    views = [peek(node) for node in place.nodes]
    whole = all(node["state"] == "up" for seen in views for node in seen["nodes"])
    online = all(role["state"] == "online" for seen in views for role in seen["roles"])
    told = [([(role["name"], role.get("epoch")) for role in seen["roles"]], seen.get("leader")) for seen in views]
    return whole and online and all(seen["quorum"] for seen in views) and told.count(told[0]) == len(told)


def role(host: Machine, name: str) -> Any:
    """How a role stands, as a host sees it."""
    return next(role for role in status(host)["roles"] if role["name"] == name)


def add_disk(place: Site, name: str, *words: str, ours: bool = True, size: int = 64 * MIB) -> str:
    """A LUN of the SAN as a cluster disk; its target. A SAN that is not `ours` knows nothing of the cluster."""
    target = place.add_disk(name, size)
    where = ["--san", token(place.san, "disk")] if ours else ["--portal", place.portal]
    sanctum(place.nodes[0], "cluster", "disk", "add", name, "--target", target, *where, *words)
    return target


def install_writer(place: Site) -> list[str]:
    """Puts the program that writes on all nodes; the words that run it."""
    for node in place.nodes:
        program = node.srv / "writer.py"
        program.write_bytes(Path(__file__).with_name("writer.py").read_bytes())
        program.chmod(0o755)
    return [sys.executable, "/srv/writer.py"]


def add_writer(place: Site, name: str, port: int, *, ours: bool = True) -> str:
    """The role that writes to a disk of its own and answers clients; the disk's target."""
    target = add_disk(place, name, ours=ours)
    writer = install_writer(place)
    words = [f"--ip={ROLE}/24", f"--disk={name}", "--program", writer[0], "--", *writer[1:]]
    sanctum(place.nodes[0], "cluster", "role", "add", name, *words, "serve", f"{{disk:{name}}}", ROLE, str(port))
    return target
