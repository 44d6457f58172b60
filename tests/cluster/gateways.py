"""A site whose disks are on Ceph: two gateways, and the host `san` with the monitor, the OSD and the witness."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from ceph import cluster as ceph_cluster
from ceph.cluster import POOL, Ceph
from cluster.clustered import ask, sanctum, token
from cluster.guests import BRIDGE, form_for_machines
from cluster.machine import Machine
from cluster.scene import told
from cluster.site import ISCSI_PORT, MACHINE_PORT, Site, site
from harness import wait
from harness.model import MIB, Authentication
from harness.runner import Context, Skip

SECONDS = 90


class Gateways:
    """The gateway group of a site."""

    def __init__(self, place: Site, ceph: Ceph, cleanup: contextlib.ExitStack) -> None:
        self.place, self.ceph, self._cleanup = place, ceph, cleanup
        self.hosts: list[Machine] = []

    def add(self) -> Machine:
        """Boots one more gateway."""
        number = len(self.hosts) + 1
        host = self.place.add_host(f"gw{number}", 20 + number)
        self._cleanup.callback(self.place.power_off, host)
        host.install(self.place.san.programs)
        self.join(host)
        self.hosts.append(host)
        return host

    def join(self, host: Machine) -> None:
        """Boots a host with an empty data directory, which creates or joins the group."""
        member = next((other for other in self.hosts if other.service), None)
        address = self.place.address(host)
        self.place.power_on(host)
        host.init("--portal", self.portal(host), "--size", str(MIB), f"--listen={address}:{MACHINE_PORT}")
        host.serve()
        verb = ["join", ask(member, "gateway", "token")["token"]] if member else ["create", "--pool", POOL]
        sanctum(host, "gateway", *verb, "--address", address, *self.ceph.flags)

    def lose(self, host: Machine) -> None:
        """Cuts a gateway's power and waits until the others report it as down."""
        self.place.power_off(host)

        def is_down() -> bool:
            views = [other.cli.run("gateway", "status") for other in self.hosts if other.service]
            return not any(one["up"] for view in views for one in view["gateways"] if one["name"] == host.label)

        wait.until(f"{host.label} is down", is_down, SECONDS, 0.2)

    def portal(self, host: Machine) -> str:
        """A gateway's iSCSI address."""
        return f"{self.place.address(host)}:{ISCSI_PORT}"

    def add_lun(self, name: str, content: bytes = b"", size: int = 4 * MIB) -> str:
        """A target with an image that the first gateway owns. Returns the target's name."""
        first, target, file = self.hosts[0], f"iqn.2026-11.test:{name}", self.place.directory / f"{name}.raw"
        file.write_bytes(content.ljust(size, b"\0"))
        self.ceph.rbd("import", "--no-progress", str(file), name)
        sanctum(first, "device", "create", "rbd", name, "--pool", POOL)
        first.cli.create_target(target, Authentication())
        first.cli.add_lun(target, name, 0)
        sanctum(first, "gateway", "move", name, first.label)
        return target

    def add_disk(self, name: str, target: str) -> None:
        """Makes a LUN a cluster disk, with a token of the first gateway only."""
        words = ["--target", target, "--san", token(self.hosts[0], "disk")]
        sanctum(self.place.nodes[0], "cluster", "disk", "add", name, *words)

    def serve(self, name: str, hosts: list[Machine]) -> None:
        """Waits until a cluster disk uses exactly these gateways."""

        def uses() -> bool:
            disk: Any = ask(self.place.nodes[0], "cluster", "disk", "show", name)
            names = disk.get("gateways", [disk["san"]])
            return (names, sorted(disk["portals"])) == ([host.label for host in hosts], list(map(self.portal, hosts)))

        wait.until(f"{name} uses {[host.label for host in hosts]}", uses, SECONDS, 0.5)


@contextlib.contextmanager
def gateway_site(context: Context, programs: Path | None = None) -> Iterator[Gateways]:
    """A running cluster of two nodes, and a group of two gateways. `programs` holds another build."""
    if reason := ceph_cluster.unavailable():
        raise Skip(reason)
    with site(context, bridge=BRIDGE) as place, contextlib.ExitStack() as cleanup:
        assert place.san.node is not None
        for host in place.machines:
            host.install(programs or host.programs)
        ceph = Ceph(context.directory / "ceph", place.address(place.san), prefix=place.san.node.words([]))
        gateways = Gateways(place, cleanup.enter_context(ceph), cleanup)
        gateways.add()
        gateways.add()
        place.start_san()
        place.start_nodes()
        form_for_machines(place)
        with told(context, place):
            yield gateways
