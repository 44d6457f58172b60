"""A network that breaks under a mounted file system: one of two portals, and all of it for twenty seconds."""

from __future__ import annotations

import os
import time
from pathlib import Path

from attach.support import Host, needs_root, run, target
from attach.test_deaths import Load
from harness import wait
from harness.runner import Context, Skip, case, expect
from harness.sanctum import SanctumServer
from harness.tgt import TgtServer
from multipath.site import Site
from testbed.fabric import Cable, Fabric, Node

#: How long nothing gets through.
CUT_SECONDS = 20.0
#: Cuts of one portal; `prove` asks for more.
CUTS = int(os.environ.get("SANCTUM_CUTS", "5"))


def _connected(context: Context) -> tuple[Site, Host, str, Path, Path]:
    """A SAN with two portals, and a host in that network with a mounted disk."""
    needs_root()
    server = context.server
    assert isinstance(server, SanctumServer)
    site = Site(context, server.programs)
    host = Host(context, tuple(site.host().words([])))
    portals = [word for portal in site.portals for word in ("--portal", portal)]
    answer = host.cli("initiator", "connect", site.target, *portals)
    name = str(answer["attachments"][0]["attachment"]["id"])
    host.until_online(name)
    wait.until("both paths", lambda: all(path["ready"] for path in host.status(name)["paths"]), 20)
    partition = host.initialize(name)
    return site, host, name, partition, host.mount(partition)


def _end(host: Host, partition: Path, place: Path, load: Load) -> None:
    load.stop()
    load.verify(place)
    host.unmount(place)
    run("fsck.ext4", "-f", "-n", str(partition))


@case(seconds=60 + 30 * CUTS)
def test_one_portal_cut(context: Context) -> None:
    """Writes go on over the other portal, whichever is cut."""
    site, host, name, partition, place = _connected(context)
    load = Load(place)
    stalls = []
    for number in range(CUTS):
        load.until(3)
        load.longest = 0.0
        dead = site.portals[number % 2]
        site.cables[number % 2].swallow()

        def away(dead: str = dead) -> bool:
            paths = host.status(name)["paths"]
            return all(path["portal"] != dead or not path["ready"] for path in paths)

        wait.until(f"no path over {dead}", away, 20)
        load.until(3)
        stalls.append(load.longest)
        site.cables[number % 2].mend()

        def home() -> bool:
            paths = host.status(name)["paths"]
            return all(path["ready"] and path["portal"] == path["home"] for path in paths)

        wait.until("both paths at home", home, 40)
    _end(host, partition, place, load)
    context.note(f"{CUTS} cuts, longest sync {max(stalls):.1f} s")


class _Tgt(TgtServer):
    """tgt on a node of a network; from outside nobody sees its portal."""

    def __init__(self, node: Node, directory: Path, address: str) -> None:
        super().__init__(directory, address, 3260, 3261)
        self.node = node

    def command(self) -> list[str]:
        return self.node.words(super().command())

    def configure(self) -> None:
        for number, target in self.targets.values():
            self._serve(number, target)
        self._admin("--op", "new", "--mode", "portal", "--param", f"portal={self.host}:{self.port}")


@case(seconds=180)
def test_twenty_seconds_cut(context: Context) -> None:
    """Nothing gets through for twenty seconds under load: a pause, no error, all there."""
    site, host, name, partition, place = _connected(context)
    _pause(context, site.cables, host, name, partition, place)


@case(seconds=180)
def test_twenty_seconds_cut_on_tgt(context: Context) -> None:
    """The same with Debian's tgt."""
    needs_root()
    if not TgtServer.available():
        raise Skip("this machine has no tgtd")
    fabric = context.cleanup.enter_context(Fabric("tgt", context.directory / "logs"))
    switch = fabric.switch("net")
    san, node = fabric.node("san"), fabric.node("host")
    cable = switch.plug(san, "10.78.1.1/24")
    switch.plug(node, "10.78.1.2/24")
    server = _Tgt(san, context.directory / "tgt", "10.78.1.1")
    server.start()
    context.cleanup.callback(server.stop)
    wanted = target(context, server)
    host = Host(context, tuple(node.words([])))
    name = host.connect(server, wanted)
    partition = host.initialize(name)
    _pause(context, [cable], host, name, partition, host.mount(partition))


def _pause(context: Context, cables: list[Cable], host: Host, name: str, partition: Path, place: Path) -> None:
    load = Load(place)
    load.until(5)
    begun = time.monotonic()
    for cable in cables:
        cable.swallow()
    wait.until("waiting for paths", lambda: host.status(name)["state"] == "waiting-for-paths", 30)
    before = len(load.synced)
    wait.until("twenty seconds of it", lambda: time.monotonic() - begun > CUT_SECONDS, CUT_SECONDS + 5, step=0.2)
    expect(load.error is None, f"an error reached the file system: {load.error}")
    expect(len(load.synced) <= before + 1, "a sync was acknowledged while nothing got through")
    for cable in cables:
        cable.mend()
    mended = time.monotonic()
    load.until(5, 60)
    context.note(f"goes on {time.monotonic() - mended:.1f} s after the network (five syncs)")
    _end(host, partition, place, load)
