"""Virtual machines of a cluster: how one is defined, a guest that counts, and what there is of a machine on which node.

The guest is a boot sector: each number is on the disk before the next one. So whatever happens to the machine, what is on
the disk never goes back. It also counts how often it was started. With each number it says a letter on its serial line, the next
one of the alphabet and of what stands around it in ASCII; or what was typed there.
"""

from __future__ import annotations

import os
import struct
import threading
import time
from pathlib import Path
from typing import Any

from cluster.clustered import form, peek, role, sanctum
from cluster.judge import image_of
from cluster.machine import Machine
from cluster.site import NETS, PRIVATE, Site
from harness import wait
from harness.runner import expect

#: The bridge of each node that machines are plugged into.
BRIDGE = "guests"
#: What Debian 12's QEMU has, and later ones.
KIND = "pc-q35-7.2"
#: Writes per second. The fast rate is for pauses and races, and occupies about half a processor.
SLOW_WRITES, FAST_WRITES = 25, 200
_SECTOR, _TIMER_HERTZ = 512, 1193182
#: In 16-bit code. Reads sector 1 into 0x8000; then counts its first 32 bits up and writes it back, at each tick of the timer.
_CODE = bytes.fromhex(
    # Copies the BIOS segment 0xe000 onto itself, so that QEMU drops the code that it translated there. This makes
    # BIOS calls a third cheaper.
    "fa fc b800e0 8ed8 8ec0 31f6 31ff b90080 f3a5"
    "31c0 8ed8 8ec0 8ed0 bc007c"  # all segments 0, a stack below this code
    "8816 807c"  # [0x7c80] = dl: the drive that this was read from
    "b442 be707c 8a16807c cd13 72f3"  # int 13h, function 42h, what 0x7c70 says; again while it fails
    "66ff060480"  # [0x8004] += 1: it was started
    "b036 e643 b04e e640 b017 e640"  # sets the timer's divisor, which `boot_sector` replaces
    "66ff060080"  # [0x8000] += 1
    "b80043 be707c 8a16807c cd13 72f2"  # function 43h, writes it; again while it fails
    "bafd03 ec b2f8 a801"  # dx = 0x3f8, the serial line; was something typed there?
    "ec 7507"  # al = that; it is said if so
    "a00080 241f 0c40"  # else the number's last five bits, from @ on
    "ee"  # says it
    "fbf4"  # sleeps until the timer's next turn
    "ebd6"  # and on
)
assert len(_CODE) <= 0x70  # noqa: PLR2004 - the packet's place
#: What it says while nothing is typed, a part of it.
SAID = "GHIJKLMNOPQRSTUV"
#: At 0x7c70: 16 bytes long, one sector, to 0x0000:0x8000, from sector 1.
_PACKET = struct.pack("<BxHHHQ", 16, 1, 0x8000, 0, 1)


def boot_sector(rate: int = SLOW_WRITES) -> bytes:
    """The first sector of the guest's disk."""
    low, high = round(_TIMER_HERTZ / rate).to_bytes(2, "little")
    code = _CODE.replace(bytes.fromhex("b04e e640 b017"), bytes([0xB0, low, 0xE6, 0x40, 0xB0, high]))
    return (code.ljust(0x70, b"\0") + _PACKET).ljust(_SECTOR - 2, b"\0") + b"\x55\xaa"


def definition(disk: str = "", *, number: int = 0, memory: int = 64, kind: str = KIND, model: str = "qemu64") -> str:
    """A role that is a machine with one network card, and with a cluster disk where one is named. `number` is its own."""
    drives = [f'[resources.system]\nkind = {{ type = "disk", disk = "{disk}" }}\n'] if disk else []
    machine = [
        "[resources.machine]",
        'kind.type = "machine"',
        f'kind.machine.identity = "5f0c1e9a-7a3e-4b5b-9d0e-{number:012x}"',
        f'kind.machine.kind = "{kind}"',
        f'kind.machine.model = "{model}"',
        "kind.machine.processors = 1",
        f"kind.machine.memory = {memory}",
        f"kind.machine.drives = [{'{ number = 0, on = ' + chr(34) + 'system' + chr(34) + ' }' if disk else ''}]",
        f'kind.machine.cards = [{{ number = 0, bridge = "{BRIDGE}", address = "52:54:00:77:00:{number:02x}" }}]',
        "# Its guest does not heed the power button.",
        "patience = 12",
    ]
    return "\n".join([*drives, *machine, ""])


def form_for_machines(place: Site, sensitivity: str = "normal") -> None:
    """A cluster whose machines move over the private network."""
    form(place, sensitivity)
    sanctum(place.nodes[0], "cluster", "network", "set", f"{NETS[PRIVATE]}.0/24", "migration")


def add_machine(place: Site, name: str, text: str, *words: str, check: bool = True) -> str:
    """Adds a role that a definition says; what the command says."""
    file = place.nodes[0].srv / f"{name}.toml"
    file.write_text(text)
    line = ["cluster", "role", "add", name, "--file", f"/srv/{file.name}", *words]
    return sanctum(place.nodes[0], *line, check=check, seconds=90)


def owner(place: Site, name: str, by: Machine | None = None) -> Machine:
    """The node that has a role, as some node sees it."""
    label = role(by or place.nodes[0], name)["node"]
    return next(node for node in place.nodes if node.label == label)


class Counter:
    """Watches the number on a disk, where the SAN keeps it."""

    def __init__(self, place: Site, disk: str | Path, rate: int = FAST_WRITES) -> None:
        """`disk` is a device of the SAN, or the path of an image."""
        self._file = os.open(disk if isinstance(disk, Path) else image_of(place, disk), os.O_RDWR)
        self._pace = 1 / rate
        self.last, self.starts, self.longest, self._changed = 0, 0, 0.0, time.monotonic()
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self.trouble = ""
        # The disk becomes one that a machine starts from.
        os.pwrite(self._file, boot_sector(rate) + bytes(_SECTOR), 0)
        os.fsync(self._file)

    def look(self) -> int:
        """The number now."""
        number, self.starts = struct.unpack("<II", os.pread(self._file, 8, _SECTOR))
        if number < self.last:
            self.trouble = f"{number} came after {self.last}"
        self.last = number
        return int(number)

    def goes_on(self, seconds: float = 30.0) -> None:
        """Waits until the guest has counted on."""
        wanted = self.last + 20
        wait.until(f"the guest counts to {wanted}", lambda: self.last >= wanted, seconds)
        expect(not self.trouble, self.trouble)

    def _run(self) -> None:
        while not self._stop.wait(self._pace):
            before, now = self.last, time.monotonic()
            if self.look() != before:
                self.longest, self._changed = max(self.longest, now - self._changed), now

    def __enter__(self) -> Counter:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join(10)
        os.close(self._file)


def _programs(node: Machine) -> list[str]:
    """QEMUs on a node, and processes that hold its cluster disks."""
    assert node.node is not None
    found = []
    for number in node.node.pids():
        try:
            words = Path(f"/proc/{number}/cmdline").read_text(errors="replace").split("\0")
        except OSError:
            continue
        if "qemu-system" in words[0]:
            found.append("QEMU")
        elif words[1:2] == ["attach"]:
            found.append("disk")
    return sorted(found)


def there_is(node: Machine) -> list[str]:
    """Whatever there is of machines on a node that is on."""
    assert node.node is not None
    taps = node.node.command("ip", "-o", "link", "show", "type", "tun").splitlines()
    directories = node.run(["sh", "-c", "ls -d /run/*/roles/machines/* 2>/dev/null || :"]).stdout.split()
    return [*_programs(node), *["tap"] * len(taps), *["directory"] * len(directories)]


def what_is_wrong(place: Site, name: str, machines: int = 1, lost: bool = False) -> str:
    """Why it is not so that a machine, whose disk is called like its role, runs on the node that has the role, which has so
    many in all, and that nothing is anywhere else; else nothing. `lost`: a node that it was
    to move to could not give its registration back, which gives no right."""
    seen: dict[str, Any] = {node.label: peek(node) for node in place.nodes}
    roles = [next(one for one in view["roles"] if one["name"] == name) for view in seen.values()]
    if any(one["state"] != "online" or one.get("node") != roles[0].get("node") for one in roles):
        return f"the role: {[(one['state'], one['node'], one.get('why')) for one in roles]}"
    for node in place.nodes:
        is_here = node.label == roles[0].get("node")
        wanted = [what for what in ("QEMU", "disk", "tap", "directory") for _ in range(machines) if is_here]
        if (found := there_is(node)) != wanted:
            return f"on {node.label} there is {found}"
    device = place.san.cli.device(name)["live"]
    writers, reserved = device["cluster"]["writers"], device["reservations"]
    holders = {reserved["holder"], *(one[0] for one in reserved["registrations"] if not lost)}
    if len(writers) != 1 or holders != set(writers):
        return f"{writers} may write, and {holders} have reserved"
    return ""
