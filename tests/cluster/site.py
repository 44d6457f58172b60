"""The site: a SAN, nodes and a client, what connects them, and how that is cut.

    client, observer ──── public ── node1, node2, …      10.88.1.0/24
                          private ─ node1, node2, …      10.88.2.0/24
                   san ── storage ─ node1, node2, …      10.88.3.0/24

A host has the same last number and the same hardware addresses in all networks, at each boot.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from pathlib import Path

from cluster import machine
from cluster.machine import Machine
from harness.model import MIB, Authentication, Device, Rule
from harness.runner import Context
from testbed.fabric import Cable, Fabric, Node

PUBLIC, PRIVATE, STORAGE = "public", "private", "storage"
NETS = {PUBLIC: "10.88.1", PRIVATE: "10.88.2", STORAGE: "10.88.3"}
#: Where a role of the tests answers: in the public network.
ROLE = f"{NETS[PUBLIC]}.100"
#: Where the cluster answers.
CLUSTER = f"{NETS[PUBLIC]}.101"
#: Other machines of a cluster reach a host at this port.
MACHINE_PORT = 7260
ISCSI_PORT = 3260


def hardware(address: str) -> str:
    """The hardware address of the interface with an address."""
    return "02:00:" + ":".join(f"{int(part):02x}" for part in address.split("."))


class Segment:
    """A network: who is plugged in, and who is not heard by whom."""

    def __init__(self, fabric: Fabric, name: str) -> None:
        self.name = name
        self.switch = fabric.switch(name)
        self.cables: dict[str, Cable] = {}
        #: Cables that lead to a bridge of a host, for virtual machines on it.
        self.bridges: dict[str, Cable] = {}
        #: What of one host's packets another one does not get, in nftables' words; all of them where nothing is said.
        self._deaf: dict[tuple[str, str], str] = {}

    def plug(self, node: Node, number: int) -> None:
        """Connects a host."""
        address = f"{NETS[self.name]}.{number}"
        cable = self.cables[node.label] = node.fabric.connect(node, self.switch, f"{address}/24")
        node.command("ip", "link", "set", "dev", cable.left.name, "address", hardware(address))
        self._apply()
        # Last: a neighbour that asked sooner would be heard in spite of a cut, and would keep the hardware address that the
        # interface was made with, and so talk to nobody for half a minute.
        self.switch.admit(cable)

    def plug_bridge(self, node: Node, name: str) -> None:
        """Gives a host a bridge that is in this network, too, by a cable of its own."""
        cable = self.bridges[node.label] = self.switch.plug(node)
        node.command("ip", "link", "add", name, "type", "bridge", "forward_delay", "0")
        # Otherwise the bridge answers for the host's other addresses, and its cable bypasses a cut.
        node.command("sh", "-c", f"echo 1 > /proc/sys/net/ipv4/conf/{name}/arp_ignore")
        node.command("ip", "link", "set", "dev", cable.left.name, "master", name)
        node.command("ip", "link", "set", "dev", name, "up")

    def cables_of(self, label: str) -> list[Cable]:
        """All cables of a host."""
        return [cables[label] for cables in (self.cables, self.bridges) if label in cables]

    def unplug(self, label: str) -> None:
        """Takes a host's cables away."""
        for cable in self.cables_of(label):
            self.switch.command("ip", "link", "del", cable.right.name)
        self.cables.pop(label, None)
        self.bridges.pop(label, None)

    def cut(self, speaker: str, listener: str, packets: str = "") -> None:
        """What one host sends does not come to the other; neither is told."""
        self._deaf[speaker, listener] = packets
        self._apply()

    def join(self, speaker: str, listener: str) -> None:
        """It does again."""
        self._deaf.pop((speaker, listener), None)
        self._apply()

    def mend(self) -> None:
        """Ends every cut and every brake."""
        self._deaf.clear()
        self._apply()
        for cable in (*self.cables.values(), *self.bridges.values()):
            cable.mend()
            cable.set_rate(None)

    def _apply(self) -> None:
        """Makes the switch's rules anew, in one step."""
        ports = {label: cable.right.name for label, cable in self.cables.items()}
        rules = [
            f'add rule bridge cuts forward iifname "{ports[speaker]}" oifname "{ports[listener]}" {packets} drop'
            for (speaker, listener), packets in sorted(self._deaf.items())
            if speaker in ports and listener in ports
        ]
        chain = "add chain bridge cuts forward { type filter hook forward priority 0; policy accept; }"
        self.switch.nft("add table bridge cuts", "delete table bridge cuts", "add table bridge cuts", chain, *rules)


class Site:
    """See the module. All hosts are on; `start` starts their services."""

    def __init__(self, fabric: Fabric, directory: Path, nodes: int, san: Sequence[str], bridge: str = "") -> None:
        """`san` names the networks that the SAN is in; nodes have a bridge of this name in the public one."""
        self.bridge = bridge
        self.fabric = fabric
        self.directory = directory
        self.segments = {name: Segment(fabric, name) for name in NETS}
        self.client, self.observer = fabric.node("client"), fabric.node("observer")
        for number, node in enumerate((self.client, self.observer), 201):
            self.segments[PUBLIC].plug(node, number)
        self.san = Machine(fabric, "san", directory)
        self.nodes = [Machine(fabric, f"node{number}", directory) for number in range(1, nodes + 1)]
        self._feet: dict[str, tuple[int, Sequence[str]]] = {"san": (1, san)}
        self._feet |= {node.label: (10 + number, tuple(NETS)) for number, node in enumerate(self.nodes, 1)}

    @property
    def machines(self) -> list[Machine]:
        """The SAN, then the nodes."""
        return [self.san, *self.nodes]

    def add_host(self, label: str, number: int) -> Machine:
        """One more host in the storage network. The caller powers it on and off."""
        self._feet[label] = (number, (STORAGE,))
        return Machine(self.fabric, label, self.directory)

    def address(self, host: Machine, network: str = STORAGE) -> str:
        """A host's address in a network."""
        return f"{NETS[network]}.{self._feet[host.label][0]}"

    def networks(self, host: Machine) -> Sequence[str]:
        """The networks that a host is in."""
        return self._feet[host.label][1]

    def host_at(self, address: str) -> str:
        """The label of the host with an address or a hardware address."""
        for host in self.machines:
            for network in self.networks(host):
                own = self.address(host, network)
                if address in (own, hardware(own)):
                    return host.label
        return address

    # -- power --

    def power_on(self, host: Machine) -> None:
        """Boots a host with its cables; its service is not started."""
        number, networks = self._feet[host.label]
        node = host.power_on()
        for network in networks:
            self.segments[network].plug(node, number)
        if self.bridge and host in self.nodes:
            self.segments[PUBLIC].plug_bridge(node, self.bridge)

    def power_off(self, host: Machine) -> None:
        """Pulls the plug: the others hear nothing, not even that connections end."""
        # Removing a cable removes its addresses, which the host must not report through another network.
        for segment in self.segments.values():
            for cable in segment.cables_of(host.label):
                segment.switch.command("ip", "link", "set", "dev", cable.right.name, "nomaster")
        for network in self.networks(host):
            self.segments[network].unplug(host.label)
        host.power_off()

    # -- networks --

    def cut(self, one: Machine, other: Machine, *networks: str, both_ways: bool = True) -> None:
        """Nothing comes from `one` to `other` any more, or back, in some networks or in all."""
        for network in networks or NETS:
            self.segments[network].cut(one.label, other.label)
            if both_ways:
                self.segments[network].cut(other.label, one.label)

    @contextlib.contextmanager
    def mute(self, one: Machine, other: Machine) -> Iterator[None]:
        """While the block runs, one host can ask the other for nothing in any network; the other hears that it lives."""
        for segment in self.segments.values():
            # Heartbeats are datagrams.
            segment.cut(one.label, other.label, "ip protocol tcp")
        try:
            yield
        finally:
            for segment in self.segments.values():
                segment.join(one.label, other.label)

    def isolate(self, host: Machine) -> None:
        """Nothing comes to a host any more in any network, nor from it, until `mend`; nobody is told."""
        for segment in self.segments.values():
            for cable in segment.cables_of(host.label):
                cable.swallow()

    def unplug(self, host: Machine, network: str) -> None:
        """Pulls a cable until `mend`: the host sees that the carrier is gone."""
        self.segments[network].cables[host.label].cut()

    def slow(self, host: Machine, network: str, rate: str | None) -> None:
        """A cable that takes so much alone, such as `1mbit`, until `mend`; or all again."""
        self.segments[network].cables[host.label].set_rate(rate)

    def mend(self) -> None:
        """Ends all that was done to networks."""
        for segment in self.segments.values():
            segment.mend()

    # -- services --

    @property
    def portal(self) -> str:
        """Where the SAN serves."""
        return f"{self.address(self.san)}:{ISCSI_PORT}"

    def start_san(self) -> None:
        """Makes the SAN's settings and starts its service."""
        listen = f"--listen={self.address(self.san)}:{MACHINE_PORT}"
        self.san.init("--portal", self.portal, "--size", str(64 * MIB), listen)
        self.san.serve()

    def add_disk(self, name: str, size: int = 64 * MIB) -> str:
        """A target of the SAN with one LUN, number 0, that everybody may write to; its name."""
        target = f"iqn.2026-11.test:{name}"
        self.san.cli.create_target(target, Authentication())
        self.san.cli.create_device(Device(name, size))
        self.san.cli.add_lun(target, name, 0)
        self.san.cli.add_rule(target, Rule("*"))
        return target

    def start_nodes(self) -> None:
        """Makes the nodes' settings and starts their services."""
        for node in self.nodes:
            listen = [f"--listen={self.address(node, network)}:{MACHINE_PORT}" for network in NETS]
            node.init("--role", "node", *listen)
            node.serve()


@contextlib.contextmanager
def site(context: Context, nodes: int = 2, san: Sequence[str] = (STORAGE,), bridge: str = "") -> Iterator[Site]:
    """A site whose hosts are on; all of it goes away with the block. `san` names the networks of the SAN, `bridge` one that
    nodes have for virtual machines, in the public network."""
    machine.needs_hosts()
    machine.sweep()
    with Fabric("clu", context.directory / "logs") as fabric, contextlib.ExitStack() as ends:
        made = Site(fabric, context.directory, nodes, san, bridge)
        for host in made.machines:
            ends.callback(made.power_off, host)
            made.power_on(host)
        yield made
