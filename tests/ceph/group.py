"""A gateway group on a test cluster."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

from ceph import cluster, network
from ceph.cluster import POOL, Ceph
from harness import isolation, ports, programs, wait
from harness.model import MIB, Device, Lun, Target
from harness.sanctum import SanctumServer
from initiator.session import Session
from testbed.fabric import Fabric, Node
from wire import support

#: The bound of a wait for a takeover, a rejoin or a failback.
SECONDS = 60.0


def rbd_device(stem: str = "disk", size: int = 32 * MIB, **fields: Any) -> Device:
    """A device on a new image of the same name."""
    return on_ceph(Device(stem, size, **fields))


def on_ceph(device: Device) -> Device:
    """A device with the same settings and a unique name, on a new image of that name."""
    return replace(device, name=ports.unique(device.name), kind="rbd", more={"pool": POOL, **device.more})


class Gateway(SanctumServer):
    """One SAN host of a group."""

    def __init__(self, directory: Path, name: str, node: Node | None, host: str) -> None:
        super().__init__(directory, programs.directory())
        self.name, self.node, self.host = name, node, host
        self.link = f"{host}:{ports.free_port()}"

    def __repr__(self) -> str:
        return self.name

    def start(self, seconds: float = SECONDS) -> None:
        with isolation.named_network(self.node.namespace) if self.node else contextlib.nullcontext():
            super().start(seconds)

    @property
    def portal(self) -> str:
        """Its iSCSI address and port."""
        return f"{self.host}:{self.port}"

    def status(self) -> dict[str, Any]:
        """The group as this gateway sees it."""
        return dict(self.cli.run("gateway", "status"))

    def owners(self) -> dict[str, str | None]:
        """The owner of each device."""
        return {lun["device"]: lun.get("owner") for lun in self.status()["luns"]}

    def frozen(self) -> contextlib.AbstractContextManager[None]:
        """Stops the service for the length of the block."""
        assert self.process is not None
        return cluster.frozen(self.process)

    def cut(self, addresses: str) -> contextlib.AbstractContextManager[None]:
        """Cuts the host from `network.PEERS`, `CEPH` or `EVERYTHING` for the length of the block."""
        assert self.node is not None, "only a gateway in a namespace can be cut"
        return network.cut(self.node, addresses)

    @contextlib.contextmanager
    def powered_off(self) -> Iterator[None]:
        """Kills the service without resetting its connections. The caller starts it again after the block."""
        with self.cut(network.EVERYTHING):
            self.kill()
            yield


class Group:
    """Gateways `gw1`, `gw2`, ...: in namespaces if Ceph listens on `network.CEPH`, otherwise on loopback."""

    def __init__(self, ceph: Ceph, directory: Path, cleanup: contextlib.ExitStack, count: int = 2) -> None:
        self.ceph, self.directory, self.cleanup = ceph, directory, cleanup
        self.gateways: list[Gateway] = []
        self._fabric = cleanup.enter_context(Fabric("ceph")) if ceph.host == network.CEPH else None
        for _ in range(count):
            self.add()
        self.settle()

    def add(self) -> Gateway:
        """Starts one more gateway, which creates or joins the group."""
        number = len(self.gateways) + 1
        node, host = None, "127.0.0.1"
        if self._fabric:
            node, host = self.cleanup.enter_context(network.host(self._fabric, number))
        gateway = Gateway(self.directory / f"gw{number}", f"gw{number}", node, host)
        self.cleanup.callback(gateway.kill)
        self.join(gateway)
        self.gateways.append(gateway)
        return gateway

    def join(self, gateway: Gateway) -> None:
        """Starts a host with an empty data directory and makes it a member."""
        members = self.running()
        gateway.start()
        verb = ["join", members[0].cli.run("gateway", "token")["token"]] if members else ["create", "--pool", POOL]
        gateway.cli.run("gateway", *verb, "--name", gateway.name, "--address", gateway.link, *self.ceph.flags)

    def running(self) -> list[Gateway]:
        """The gateways that were not stopped or killed."""
        return [gateway for gateway in self.gateways if gateway.process]

    def settle(self) -> None:
        """Waits until the running gateways are linked, agree on the owners, and have an active path to each LUN."""
        names = {gateway.name for gateway in self.running()}
        views: list[dict[str, Any]] = []

        def settled() -> bool:
            views[:] = [gateway.status() for gateway in self.running()]
            owners = [{lun["device"]: lun.get("owner") for lun in view["luns"]} for view in views]
            return all(each == owners[0] and set(each.values()) <= names for each in owners) and all(
                {peer["name"] for peer in view["gateways"] if peer["up"] and peer["linked"]} == names
                and all("optimized" in lun["path"] for lun in view["luns"])
                for view in views
            )

        try:
            wait.until("the group settles", settled, SECONDS, 0.1)
        except wait.TimedOut as error:
            raise wait.TimedOut(f"{error}: {views}") from None

    def serve(self, target: Target) -> Target:
        """Configures a target on one gateway and waits until all serve it."""
        self.running()[0].add_target(target)
        self.wait_for(target)
        return target

    def wait_for(self, target: Target) -> None:
        """Waits until all gateways serve a target."""

        def shared() -> bool:
            found = [
                each for gateway in self.running() for each in gateway.cli.targets() if each["name"] == target.name
            ]
            wanted = [(len(target.luns), len(target.access))] * len(self.running())
            return [(len(each.get("lun", [])), len(each.get("access", []))) for each in found] == wanted

        wait.until(f"all gateways serve {target.name}", shared, SECONDS, 0.1)
        self.settle()

    def disk(self, owner: Gateway | None = None, **device: Any) -> Target:
        """A target with a new image as LUN 1, pinned to `owner` if given. `device` goes to `rbd_device`."""
        target = self.serve(Target(ports.iqn("disk"), (Lun(support.LUN, rbd_device(**device)),)))
        if owner:
            self.move(target, owner)
        return target

    def move(self, target: Target, owner: Gateway) -> None:
        """Pins a target's LUNs to a gateway."""
        for lun in target.luns:
            owner.cli.run("gateway", "move", lun.device.name, owner.name)
        self.settle()

    def owner(self, target: Target, other_than: Gateway | None = None) -> Gateway:
        """Waits until a gateway serves a target's first LUN as its owner. `other_than` is not asked."""

        def owns(gateway: Gateway) -> bool:
            luns = [lun for lun in gateway.status()["luns"] if lun["device"] == target.luns[0].device.name]
            return any(lun.get("owner") == gateway.name and "optimized" in lun["path"] for lun in luns)

        candidates = [gateway for gateway in self.running() if gateway is not other_than]
        return wait.until(
            f"one of {candidates} owns the LUN", lambda: next(filter(owns, candidates), None), SECONDS, 0.1
        )

    def log_in(self, gateway: Gateway, target: Target, initiator: str | None = None, **options: Any) -> Session:
        """A session without pending unit attentions."""
        session = Session(gateway.host, gateway.port, support.options(target.name, initiator, **options), SECONDS)
        self.cleanup.callback(session.connection.close)
        support.calm(session)
        return session
