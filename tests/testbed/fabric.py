"""The fabric: who is in it, how they are connected, what is done to them. See the package for an example.

Names of namespaces carry the number of this process, so that runs side by side do not meet; what a killed run left
behind is swept away by the next one. Inside a namespace the interfaces are called `eth0`, `eth1`, … in the order in
which cables were plugged in.
"""

from __future__ import annotations

import contextlib
import ipaddress
import itertools
import os
import re
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import IO

Address = ipaddress.IPv4Address | ipaddress.IPv6Address
Net = ipaddress.IPv4Network | ipaddress.IPv6Network

#: Longest that a command of the fabric itself may take, in seconds.
_COMMAND_SECONDS = 20.0
#: How long a program may take to end after SIGTERM before it is killed, in seconds.
_STOP_SECONDS = 5.0

_PREFIX = "stb"
_NAME = re.compile(rf"^{_PREFIX}(\d+)-")
_fabrics = itertools.count()


class Failed(AssertionError):
    """A command ended badly; the text holds what it said."""


def available() -> str:
    """Why no fabric can be made here; empty where one can."""
    if os.geteuid() != 0:
        return "namespaces need root"
    missing = [program for program in ("ip", "tc", "nft") if shutil.which(program) is None]
    return f"not installed: {', '.join(missing)}" if missing else ""


def command(*words: str, check: bool = True) -> str:
    """Runs a command on the host and returns what it says."""
    done = subprocess.run(
        words, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=_COMMAND_SECONDS, check=False
    )
    if check and done.returncode != 0:
        raise Failed(f"{' '.join(words)}: exit {done.returncode}: {done.stderr.strip() or done.stdout.strip()}")
    return done.stdout


def sweep() -> None:
    """Removes what runs that are no more have left behind."""
    for line in command("ip", "netns", "list", check=False).splitlines():
        name = line.split()[0] if line.split() else ""
        found = _NAME.match(name)
        if found and not Path(f"/proc/{found[1]}").exists():
            _remove_namespace(name)


def _pids(namespace: str) -> list[int]:
    return [int(word) for word in command("ip", "netns", "pids", namespace, check=False).split()]


def _remove_namespace(name: str) -> None:
    """Ends whoever is in it, then removes it. Interfaces in it go with it."""
    for pid in _pids(name):
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    command("ip", "netns", "del", name, check=False)


class Process:
    """A program that runs in a namespace, in a session of its own."""

    def __init__(self, words: Sequence[str], process: subprocess.Popen[bytes], log: IO[bytes]) -> None:
        self.words = list(words)
        self.popen = process
        self._log = log

    @property
    def pid(self) -> int:
        """Its number; the same on the host and in the namespace, and stable over `exec`."""
        return self.popen.pid

    def running(self) -> bool:
        """Whether it has not ended."""
        return self.popen.poll() is None

    def output(self) -> str:
        """What it has said so far, standard output and error together."""
        return Path(self._log.name).read_text(errors="replace")

    def send(self, number: int) -> None:
        """Sends a signal to it and its children."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.popen.pid, number)

    def kill(self) -> None:
        """kill -9, and waits until it is gone."""
        self.send(signal.SIGKILL)
        self.popen.wait(_STOP_SECONDS)

    def stop(self) -> int:
        """Asks it to end, kills it when it does not; its exit code."""
        if self.running():
            self.send(signal.SIGTERM)
            try:
                self.popen.wait(_STOP_SECONDS)
            except subprocess.TimeoutExpired:
                self.kill()
        self._log.close()
        return self.popen.wait(_STOP_SECONDS)


@dataclass
class End:
    """One end of a cable: an interface of a node."""

    node: Node
    name: str
    #: Its address, where it was given one.
    interface: ipaddress.IPv4Interface | ipaddress.IPv6Interface | None = None

    @property
    def address(self) -> Address:
        """Its address; the end must have one."""
        assert self.interface is not None, f"{self.node.label} {self.name} has no address"
        return self.interface.ip

    def set_mtu(self, mtu: int) -> None:
        """Largest packet it sends, and the largest it takes: larger ones vanish."""
        self.node.command("ip", "link", "set", "dev", self.name, "mtu", str(mtu))

    def set_rate(self, rate: str | None) -> None:
        """How fast it sends, such as `100mbit`; `None`: as fast as it can."""
        self.node.command("tc", "qdisc", "del", "dev", self.name, "root", check=False)
        if rate is not None:
            shape = ["rate", rate, "burst", "64kb", "latency", "50ms"]
            self.node.command("tc", "qdisc", "add", "dev", self.name, "root", "tbf", *shape)

    def up(self) -> None:
        """Switches it on."""
        self.node.command("ip", "link", "set", "dev", self.name, "up")
        # Routes went when it went down: those that were made here come back.
        self.node.restore_routes()

    def down(self) -> None:
        """Switches it off: the other end loses its carrier."""
        self.node.command("ip", "link", "set", "dev", self.name, "down")

    def swallow(self, on: bool = True) -> None:
        """Lets everything that comes in here vanish; neither end is told. `on=False` ends it."""
        table = f"swallow_{self.name}"
        self.node.command("nft", "delete", "table", "netdev", table, check=False)
        if on:
            hook = f"{{ type filter hook ingress device {self.name} priority 0; policy drop; }}"
            self.node.nft(f"add table netdev {table}", f"add chain netdev {table} in {hook}")


@dataclass
class Cable:
    """Two ends, connected."""

    left: End
    right: End

    @property
    def ends(self) -> tuple[End, End]:
        """Both."""
        return (self.left, self.right)

    def end_at(self, node: Node) -> End:
        """The end that is plugged into a node."""
        return next(end for end in self.ends if end.node is node)

    def other_end(self, node: Node) -> End:
        """The end that is not."""
        return next(end for end in self.ends if end.node is not node)

    def cut(self) -> None:
        """Pulls the plug: both ends see that the carrier is gone."""
        self.left.down()

    def swallow(self, towards: Node | None = None) -> None:
        """Lets packets vanish silently, towards one node or in both directions."""
        for end in self.ends:
            if towards is None or end.node is towards:
                end.swallow()

    def mend(self) -> None:
        """Ends every cut: plugs in, and swallows no more."""
        for end in self.ends:
            end.swallow(on=False)
            end.up()

    def set_mtu(self, mtu: int) -> None:
        """Largest packet, at both ends."""
        for end in self.ends:
            end.set_mtu(mtu)

    def set_rate(self, rate: str | None) -> None:
        """How fast both ends send."""
        for end in self.ends:
            end.set_rate(rate)


class Node:
    """A host: a network namespace with programs in it."""

    def __init__(self, fabric: Fabric, label: str) -> None:
        self.fabric = fabric
        self.label = label
        self.namespace = f"{fabric.prefix}{label}"
        self.processes: list[Process] = []
        self._plugs = itertools.count()
        self._routes: list[list[str]] = []
        command("ip", "netns", "add", self.namespace)
        self.command("ip", "link", "set", "dev", "lo", "up")

    def next_interface(self) -> str:
        """The name of its next interface."""
        return f"eth{next(self._plugs)}"

    # -- programs --

    def words(self, words: Sequence[str], binds: Mapping[str, Path] | None = None) -> list[str]:
        """The command line that runs `words` here.

        `binds` shows other files or directories in place of some of the host's, to this program alone:
        `{"/etc/sysctl.d": directory}`. What is covered must exist.
        """
        entered = ["ip", "netns", "exec", self.namespace]
        if binds:
            # `ip netns exec` has made a mount namespace of its own: the mounts end with the program.
            mounts = "".join(f'mount --bind "{source}" "{target}" && ' for target, source in binds.items())
            entered += ["sh", "-c", f'{mounts}exec "$@"', "sh"]
        return [*entered, *words]

    def run(
        self,
        words: Sequence[str],
        *,
        seconds: float = 30.0,
        check: bool = True,
        stdin: str = "",
        binds: Mapping[str, Path] | None = None,
        environment: Mapping[str, str] | None = None,
    ) -> subprocess.CompletedProcess[str]:
        """Runs a program to its end."""
        done = subprocess.run(
            self.words(words, binds),
            input=stdin,
            capture_output=True,
            text=True,
            timeout=seconds,
            check=False,
            env={**os.environ, **(environment or {})},
        )
        if check and done.returncode != 0:
            said = done.stderr.strip() or done.stdout.strip()
            raise Failed(f"{self.label}: {' '.join(words)}: exit {done.returncode}: {said}")
        return done

    def command(self, *words: str, check: bool = True) -> str:
        """Runs a short command to its end and returns what it says."""
        return self.run(words, seconds=_COMMAND_SECONDS, check=check).stdout

    def start(
        self,
        words: Sequence[str],
        *,
        binds: Mapping[str, Path] | None = None,
        environment: Mapping[str, str] | None = None,
    ) -> Process:
        """Starts a program; it is ended with the fabric at the latest."""
        log = self.fabric.log_file(self.label)
        popen = subprocess.Popen(
            self.words(words, binds),
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            env={**os.environ, **(environment or {})},
            start_new_session=True,
        )
        process = Process(words, popen, log)
        self.processes.append(process)
        return process

    @contextlib.contextmanager
    def running(self, words: Sequence[str]) -> Iterator[Process]:
        """A program that runs while the block does."""
        process = self.start(words)
        try:
            yield process
        finally:
            process.stop()

    # -- its network --

    def route(self, net: str, via: Address | str) -> None:
        """Sends packets for `net` by a router."""
        words = ["ip", "route", "replace", net, "via", str(via)]
        self.command(*words)
        self._routes.append(words)

    def restore_routes(self) -> None:
        """Makes its routes again after an interface was down; those whose cable is still cut stay away."""
        for words in self._routes:
            self.command(*words, check=False)

    def add_address(self, interface: str, address: str) -> None:
        """One more address, such as `10.0.0.9/24`."""
        # An address of IPv6 is usable at once only where nobody is asked whether he has it, too.
        at_once = ["nodad"] if ":" in address else []
        self.command("ip", "address", "add", address, "dev", interface, *at_once)

    def sysctl(self, key: str, value: str | None = None) -> str:
        """Sets a setting of this namespace, and tells the one in force."""
        if value is not None:
            self.command("sysctl", "-qw", f"{key}={value}")
        return " ".join(self.command("sysctl", "-n", key).split())

    def nft(self, *lines: str) -> None:
        """Gives lines to the firewall, such as `add table inet filter`."""
        self.run(["nft", "-f", "-"], stdin="\n".join(lines) + "\n", seconds=_COMMAND_SECONDS)

    def block_port(self, port: int, *, refuse: bool = False) -> None:
        """Throws away (or refuses) connections to a TCP port of this node."""
        verdict = "reject with tcp reset" if refuse else "drop"
        self.nft(
            "add table inet testbed",
            "add chain inet testbed input { type filter hook input priority 0; policy accept; }",
            f"add rule inet testbed input tcp dport {port} {verdict}",
        )

    def hide_too_big(self) -> None:
        """A router that does not tell when a packet is too big for the next link: it vanishes."""
        self.nft(
            "add table inet testbed_mute",
            "add chain inet testbed_mute out { type filter hook output priority 0; policy accept; }",
            "add rule inet testbed_mute out icmp type destination-unreachable icmp code 4 drop",
            "add rule inet testbed_mute out icmpv6 type packet-too-big drop",
        )

    def pids(self) -> list[int]:
        """Everybody in this namespace."""
        return _pids(self.namespace)

    def remove(self) -> None:
        """Ends its programs and removes it; used by the fabric."""
        for process in self.processes:
            with contextlib.suppress(Exception):
                process.stop()
        _remove_namespace(self.namespace)


class Switch(Node):
    """A node that is a switch: cables plugged into it are in one segment."""

    _BRIDGE = "br0"

    def __init__(self, fabric: Fabric, label: str) -> None:
        super().__init__(fabric, label)
        self.command("ip", "link", "add", self._BRIDGE, "type", "bridge", "forward_delay", "0")
        self.command("ip", "link", "set", "dev", self._BRIDGE, "up")

    def plug(self, node: Node, address: str | None = None, mtu: int | None = None) -> Cable:
        """Connects a node, with an address such as `10.0.0.1/24`; `mtu` is the switch port's alone."""
        cable = self.fabric.connect(node, self, left=address)
        self.admit(cable)
        if mtu is not None:
            cable.right.set_mtu(mtu)
        return cable

    def admit(self, cable: Cable) -> None:
        """Takes a cable that ends here into the segment; until then nobody hears its other end."""
        self.command("ip", "link", "set", "dev", cable.end_at(self).name, "master", self._BRIDGE)


class Fabric:
    """A network that exists while its block runs."""

    def __init__(self, label: str = "net", directory: Path | None = None) -> None:
        """`directory` takes what programs say; without one it goes to a temporary place that is removed."""
        reason = available()
        if reason:
            raise Failed(reason)
        self.prefix = f"{_PREFIX}{os.getpid()}-{label}{next(_fabrics)}-"
        self.nodes: list[Node] = []
        self._directory = directory
        self._logs = itertools.count()
        self._cleanup = contextlib.ExitStack()

    def __enter__(self) -> Fabric:
        sweep()
        return self

    def __exit__(
        self, _kind: type[BaseException] | None, _error: BaseException | None, _trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Takes everything down; each step is made whatever became of the others."""
        for node in reversed(self.nodes):
            with contextlib.suppress(Exception):
                node.remove()
        self.nodes.clear()
        self._cleanup.close()

    def log_file(self, label: str) -> IO[bytes]:
        """A file for what a program says."""
        if self._directory is None:
            place = tempfile.TemporaryDirectory(prefix="testbed-")
            self._directory = Path(self._cleanup.enter_context(place))
        self._directory.mkdir(parents=True, exist_ok=True)
        return (self._directory / f"{label}-{next(self._logs)}.log").open("wb")

    # -- what it is made of --

    def node(self, label: str) -> Node:
        """A host without cables."""
        node = Node(self, label)
        self.nodes.append(node)
        return node

    def router(self, label: str = "router") -> Node:
        """A host that passes packets on."""
        node = self.node(label)
        node.sysctl("net.ipv4.ip_forward", "1")
        node.command("sysctl", "-qw", "net.ipv6.conf.all.forwarding=1", check=False)
        return node

    def switch(self, label: str = "switch") -> Switch:
        """A switch without cables; see `Switch.plug`."""
        switch = Switch(self, label)
        self.nodes.append(switch)
        return switch

    def connect(self, a: Node, b: Node, left: str | None = None, right: str | None = None) -> Cable:
        """A cable between two nodes, with addresses such as `10.0.0.1/24` where they are given."""
        ends = (End(a, a.next_interface()), End(b, b.next_interface()))
        command(
            "ip", "link", "add", ends[0].name, "netns", a.namespace, "type", "veth",
            "peer", "name", ends[1].name, "netns", b.namespace,
        )  # fmt: skip
        for end, address in zip(ends, (left, right), strict=True):
            if address is not None:
                end.interface = ipaddress.ip_interface(address)
                end.node.add_address(end.name, address)
        for end in ends:
            end.up()
        return Cable(*ends)

    def cable(self, a: Node, b: Node, net: str) -> Cable:
        """A cable with a network of its own: `a` has its first address, `b` its second."""
        network: Net = ipaddress.ip_network(net)
        first, second = (f"{network[number]}/{network.prefixlen}" for number in (1, 2))
        return self.connect(a, b, first, second)
