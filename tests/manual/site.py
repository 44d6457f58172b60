"""The hosts and networks of the manual, and a reader who types its examples."""

from __future__ import annotations

import contextlib
import re
import shutil
from collections.abc import Iterable, Iterator
from pathlib import Path

from cluster import machine
from manual.host import Host
from manual.pages import Command
from testbed.fabric import Fabric

#: The last byte of each host's addresses.
NUMBERS = {"san1": 10, "node1": 11, "node2": 12, "host1": 21, "desk": 30, "hq": 40, "pc1": 41, "pc2": 42, "cache1": 43}
NUMBERS |= {"san2": 20, "ceph1": 50}
NETWORKS = ("10.0.1", "10.0.2", "10.0.3")
#: What the reader chooses as a password or passphrase.
PASSWORD = "test-only-password"

#: Values that the manual tells the reader to copy: the commands that print each, and how to find it.
_PLACEHOLDERS = {
    "JOIN_TOKEN": ("host token", r"(sanctum-join-[\w-]+)"),
    "WITNESS_TOKEN": ("host token", r"(sanctum-witness-[\w-]+)"),
    "NODE_TOKEN": (r"^node.*site prepare", r"(sanctum-join-[\w-]+)"),
    "SAN_TOKEN": (r"^san.*site prepare", r"(sanctum-site-[\w-]+)"),
    "WITNESS_SITE_TOKEN": ("site prepare --witness", r"(sanctum-site-[\w-]+)"),
    "DISK_TOKEN": ("host token", r"(sanctum-disk-[\w-]+)"),
    "POOL_TOKEN": ("host token", r"(sanctum-pool-[\w-]+)"),
    "GATEWAY_TOKEN": ("gateway token", r"(gateway1\.[\w-]+)"),
    "BLOCK_DEVICE": ("cluster disk show", r"(/dev/\S+)"),
    "TARGET_IQN": ("(lun|target) create", r"(iqn\.[\w.:-]*\w)"),
    "CHAP_USER": ("lun create", r"CHAP user +(\S+)"),
    "CHAP_SECRET": ("lun create", r"CHAP secret +(\w+)"),
}


def _use_ifupdown(booted: machine.Machine, number: int) -> None:
    """Hands the NICs over to ifupdown. The desk is the default gateway."""
    stanzas = [f"allow-hotplug eth{nic}\niface eth{nic} inet static\n\taddress {net}.{number}/24\n" for nic, net in enumerate(NETWORKS)]
    if number != NUMBERS["desk"]:
        stanzas[0] += f"\tgateway {NETWORKS[0]}.{NUMBERS['desk']}\n"
    script = "cat >/etc/network/interfaces; mkdir -p /run/network; for nic in eth0 eth1 eth2; do ip -4 address flush $nic; ifup $nic; done"
    booted.run(["sh", "-ec", script], stdin="\n".join(stanzas))


class Site:
    """Boots each host when it is first needed."""

    def __init__(self, fabric: Fabric, directory: Path, cleanup: contextlib.ExitStack) -> None:
        self.fabric = fabric
        self.switches = [fabric.switch(f"net{number}") for number in range(len(NETWORKS))]
        self.values: dict[str, str] = {}
        #: Whether hosts boot as Debian installs them: ifupdown configures their NICs, and there is no bridge.
        self.bare = False
        self._directory = directory
        self._cleanup = cleanup
        self._hosts: dict[str, Host] = {}

    def host(self, name: str, installed: bool = True) -> Host:
        """A host. Unless the site is bare, nodes have the bridge `br0` in the client network."""
        if name not in self._hosts:
            booted = machine.Machine(self.fabric, name, self._directory)
            self._cleanup.callback(booted.power_off)
            self.boot(booted, installed)
        return self._hosts[name]

    def boot(self, booted: machine.Machine, installed: bool = True) -> Host:
        """Powers a host on. No unit runs yet."""
        node, name = booted.power_on(), booted.label
        for network, switch in zip(NETWORKS, self.switches, strict=True):
            switch.plug(node, f"{network}.{NUMBERS[name]}/24")
        if self.bare:
            _use_ifupdown(booted, NUMBERS[name])
        elif name.startswith("node"):
            node.command("ip", "link", "add", "br0", "up", "type", "bridge", "forward_delay", "0")
            node.command("ip", "link", "set", "dev", self.switches[0].plug(node).left.name, "master", "br0")
        names = "".join(f"{NETWORKS[0]}.{number} {host} {host}.example\n" for host, number in NUMBERS.items())
        booted.run(["sh", "-c", "cat >/etc/hosts; : >/etc/resolv.conf"], stdin=f"127.0.0.1 localhost\n{names}")
        self._hosts[name] = Host(booted, installed)
        return self._hosts[name]

    def fill_in(self, line: str) -> str:
        """Replaces placeholders with the values that earlier commands printed."""
        return re.sub("|".join(_PLACEHOLDERS), lambda match: self.values[match[0]], line)

    def follow(self, commands: Iterable[Command]) -> dict[str, str]:
        """Types the commands. The result has the output of each `HOST# COMMAND`."""
        outputs = {}
        for command in commands:
            print(typed := f"{command.host}# {command.line}", flush=True)
            output = outputs[typed] = self.host(command.host).type(self.fill_in(command.line), self._answer)
            print(output)
            for name, (source, pattern) in _PLACEHOLDERS.items():
                if re.search(source, typed) and (found := re.search(pattern, output)):
                    self.values[name] = found[1]
        assert outputs, "the manual has no such commands"
        return outputs

    def wipe(self, name: str) -> None:
        """Cuts a host's power and erases its disk. Its next use boots it with freshly installed packages."""
        booted = self._hosts.pop(name).machine
        booted.power_off()
        shutil.rmtree(booted.directory)
        # The new host has other hardware addresses.
        for other in self._hosts.values():
            other.check("ip neighbour flush all")

    def _answer(self, prompt: str) -> str | None:
        if re.search(r"\(yes or no\).*: $|\[Y/n\] $", prompt):
            return "yes"
        if re.search(r"Join token.*: $", prompt):
            return self.values["GATEWAY_TOKEN"]
        if re.search(r"secret.*: $", prompt, re.IGNORECASE):
            return self.values["CHAP_SECRET"]
        return PASSWORD if re.search(r"(password|passphrase|retype).*: ?$", prompt, re.IGNORECASE) else None


@contextlib.contextmanager
def site(directory: Path) -> Iterator[Site]:
    """A site without hosts. They keep their files in `directory`, and end with the block."""
    machine.needs_hosts()
    machine.sweep()
    with Fabric("manual", directory / "logs") as fabric, contextlib.ExitStack() as cleanup:
        yield Site(fabric, directory, cleanup)
