"""Sites that are broken, and the validation test that is to find each.

What breaks one returns what mends it again.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from cluster.clustered import add_disk, role, sanctum, status
from cluster.machine import DATA, Machine
from cluster.site import MACHINE_PORT, NETS, PRIVATE, PUBLIC, STORAGE, Site
from harness import wait
from harness.model import Rule

Undo = Callable[[], object]
#: Interfaces of a node, in the order in which its cables were plugged in.
_CARDS = {net: f"eth{number}" for number, net in enumerate(NETS)}


@dataclass(frozen=True)
class Broken:
    """`test` finds what `breaks` did to a site."""

    what: str
    test: str
    breaks: Callable[[Site], Undo]


def _node(place: Site) -> Machine:
    return place.nodes[1]


def _shell(host: Machine, script: str, undo: str) -> Undo:
    """Runs a line on a host, and another one to mend it."""
    host.run(["sh", "-ec", script])
    return lambda: host.run(["sh", "-ec", undo])


def _drop(host: Machine, rule: str) -> Undo:
    """Throws away what a rule names, where it comes in at a host."""
    node = host.node
    assert node is not None
    chain = "add chain inet broken input { type filter hook input priority 0; policy accept; }"
    node.nft("add table inet broken", chain, f"add rule inet broken input {rule} drop")
    return lambda: node.nft("delete table inet broken")


def _firewall(place: Site, rule: str, net: str = PRIVATE) -> Undo:
    """The same at the second node, of what comes from one network."""
    return _drop(_node(place), f'iifname "{_CARDS[net]}" {rule}')


def _renumbered(place: Site, before: str, after: str, net: str = PRIVATE) -> Undo:
    """Other words after an address of the second node: a prefix, a lifetime."""
    address, card = place.address(_node(place), net), _CARDS[net]

    def change(old: str, new: str) -> str:
        return f"ip address del {address}{old.split()[0]} dev {card}; ip address add {address}{new} dev {card}"

    return _shell(_node(place), change(before, after), change(after, before))


def _hidden(place: Site) -> Undo:
    target = place.add_disk("hidden")
    place.san.cli.remove_rule(target, 1)
    place.san.cli.add_rule(target, Rule("*", network=f"{place.address(place.nodes[0])}/32"))
    return lambda: None


def _cut(place: Site, net: str, *, both_ways: bool = True) -> Undo:
    place.cut(*place.nodes, net, both_ways=both_ways)
    return place.mend


def _sizes(place: Site, *, switch: bool) -> Undo:
    """A smaller MTU at the second node's end of its cable, or at the switch's alone."""
    cable = place.segments[PRIVATE].cables[_node(place).label]
    end = cable.right if switch else cable.left
    end.set_mtu(1400)
    return lambda: end.set_mtu(1500)


def _twice(place: Site) -> Undo:
    words = [f"{place.address(place.nodes[0], PUBLIC)}/24", "dev", "eth0"]
    place.observer.command("ip", "address", "add", *words)
    return lambda: place.observer.command("ip", "address", "del", *words)


def _copied(place: Site) -> Undo:
    first = place.nodes[0].run(["cat", "/etc/machine-id"]).stdout.strip()
    keep = "cp /etc/machine-id /run/machine-id"
    return _shell(_node(place), f"{keep}; echo {first} >/etc/machine-id", "cat /run/machine-id >/etc/machine-id")


def _misnamed(place: Site) -> Undo:
    name = _node(place).label
    keep = "cp /etc/hosts /run/hosts"
    wrong = f"echo {NETS[PUBLIC]}.99 {name} >>/etc/hosts"
    return _shell(place.nodes[0], f"{keep}; {wrong}", "cat /run/hosts >/etc/hosts")


def _one_way(place: Site) -> Undo:
    """The second node has one network left that it shares with the first one."""
    undo = [
        _shell(
            _node(place),
            f"ip address flush dev {_CARDS[net]}",
            f"ip address add {place.address(_node(place), net)}/24 dev {_CARDS[net]}",
        )
        for net in (PRIVATE, STORAGE)
    ]
    return lambda: [one() for one in undo]


def _slow(place: Site) -> Undo:
    place.add_disk("slow")
    place.slow(_node(place), STORAGE, "256kbit")
    return place.mend


def _single(place: Site) -> Undo:
    place.add_disk("single")
    return lambda: None


def _full(place: Site) -> Undo:
    """A small file system in the place of the second node's data directory."""
    return _shell(_node(place), f"mount -t tmpfs -o size=8m small {DATA}", f"umount {DATA}")


def _without(place: Site, program: str) -> Undo:
    """A program that is not installed on the second node."""
    path = _node(place).run(["sh", "-c", f'readlink -f "$(command -v {program})"']).stdout.strip()
    return _shell(_node(place), f"mount --bind /dev/null {path}", f"umount {path}")


def _second_card(place: Site) -> Undo:
    words = f"{NETS[PUBLIC]}.112/24 dev {_CARDS[PRIVATE]}"
    return _shell(_node(place), f"ip address add {words}", f"ip address del {words}")


#: Hosts that are to become a cluster. The first ten are in every run.
BEFORE: tuple[Broken, ...] = (
    Broken("a LUN that one host is not shown", "potential-disks", _hidden),
    Broken("a network that is cut", "communication", lambda place: _cut(place, PRIVATE)),
    Broken("packets that get lost one way", "communication", lambda place: _cut(place, STORAGE, both_ways=False)),
    Broken("a smaller MTU on one side", "prefixes", lambda place: _sizes(place, switch=False)),
    Broken("a switch that takes smaller packets", "packet-size", lambda place: _sizes(place, switch=True)),
    Broken("an address that two hosts have", "duplicate-address", _twice),
    Broken("a port that is blocked", "machine-port", lambda place: _firewall(place, f"tcp dport {MACHINE_PORT}")),
    Broken("a longer network on one side", "prefixes", lambda place: _renumbered(place, "/24", "/16")),
    Broken("a host that is a copy of another", "identity", _copied),
    Broken("a name that leads elsewhere", "names", _misnamed),
    Broken("heartbeats that are blocked", "communication", lambda place: _firewall(place, f"udp dport {MACHINE_PORT}")),
    Broken(
        "one packet of four that gets lost",
        "communication",
        lambda place: _firewall(place, "meta l4proto { icmp, udp } numgen random mod 4 < 1"),
    ),
    Broken(
        "an address that ends",
        "address-sources",
        lambda place: _renumbered(place, "/24", "/24 valid_lft 3600 preferred_lft 3600"),
    ),
    Broken("two cables into one network", "same-segment", _second_card),
    Broken("a single network", "separation", _one_way),
    Broken("a program that is missing", "programs", lambda place: _without(place, "mkfs.ext4")),
    Broken("a firewall that lets no machine in", "move-ports", lambda place: _firewall(place, "tcp dport 7300-7331")),
    Broken("a host without QEMU", "qemu", lambda place: _without(place, "qemu-system-x86_64")),
    Broken("a slow way to a disk", "disk-latency", _slow),
    Broken("a disk without a second way", "disk-paths", _single),
    Broken("a data directory without room", "space", _full),
)


#: The event that tells of it.
WITNESS_LOST = 210


def _silent_witness(place: Site) -> Undo:
    undo = _drop(place.san, f"meta l4proto {{ tcp, udp }} th dport {MACHINE_PORT}")

    def is_missed() -> bool:
        return WITNESS_LOST in [event["number"] for event in status(place.nodes[0])["events"]]

    wait.until("the witness is missed", is_missed, 30)
    return undo


def _no_witness(place: Site) -> Undo:
    sanctum(place.nodes[0], "cluster", "witness", "remove")
    return lambda: None


def _down(place: Site) -> Undo:
    _node(place).kill_service()
    wait.until("it is given up", lambda: "down" in [node["state"] for node in status(place.nodes[0])["nodes"]], 30)
    return _node(place).serve


def _broken_role(place: Site) -> Undo:
    first = place.nodes[0]
    words = ["--program", "/bin/false", "--", "serve"]
    sanctum(first, "cluster", "role", "add", "broken", *words, check=False)
    wait.until("the role was given up", lambda: role(first, "broken")["state"] == "failed", 60)

    def undo() -> None:
        sanctum(first, "cluster", "role", "stop", "broken")
        sanctum(first, "cluster", "role", "remove", "broken")

    return undo


def _shut_out(place: Site) -> Undo:
    target = add_disk(place, "shut")
    place.san.cli.add_rule(target, Rule(network=f"{place.address(_node(place))}/32", action="deny"), position=1)
    return lambda: None


def _unplugged(place: Site) -> Undo:
    net = f"{place.address(_node(place), PRIVATE)}/24 dev {_CARDS[PRIVATE]}"
    return _shell(_node(place), f"ip address del {net}", f"ip address add {net}")


#: A cluster at work.
AFTER: tuple[Broken, ...] = (
    Broken("a disk that a node is shut out from", "cluster-disks", _shut_out),
    Broken("a role that fails everywhere", "cluster-roles", _broken_role),
    Broken("a node that lost a network", "cluster-networks", _unplugged),
    Broken("a witness that nobody reaches", "quorum", _silent_witness),
    Broken("a node that is down", "cluster-nodes", _down),
    # One of them decides alone from here on.
    Broken("two nodes without a witness", "quorum", _no_witness),
)


@contextlib.contextmanager
def broken(place: Site, one: Broken) -> Iterator[None]:
    """The site is broken while the block runs."""
    undo = one.breaks(place)
    try:
        yield
    finally:
        undo()
