"""Live-migrates a virtual machine (VM), showing each command and its effect on a client.

    demo.py [--bin-dir DIRECTORY] [--keep]

A SAN, two nodes and a client run in namespaces on this machine. The demo needs root and changes nothing outside them.
It migrates the VM to the other node and back, then powers off the VM's node. `cargo xtask demo vm` builds the programs
and runs this script.
"""

from __future__ import annotations

import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from cluster.clustered import form, role, status, token  # noqa: E402
from cluster.demo import Say, Show, introduce, present  # noqa: E402
from cluster.guests import BRIDGE, KIND, owner  # noqa: E402
from cluster.site import NETS, PRIVATE, STORAGE, Site  # noqa: E402
from harness import wait  # noqa: E402
from machines.outside import ADDRESS, HANG, MEMORY, NAME, PAGES, Hop, Outside, heard  # noqa: E402

#: More than clients would put up with, in milliseconds.
_LONG = 500.0
_TARGET = "iqn.2026-11.com.example:guest"
_VM_FILE = f"""\
cpus = 1
memory = "{MEMORY}M"
machine-type = "{KIND}"
cpu-model = "qemu64"
graphics = false
# This guest ignores the power button, so do not wait long for a shutdown.
timeout = 12

[[disks]]
disk = "{NAME}"

[[nics]]
bridge = "{BRIDGE}"
"""


def _prepare(show: Show) -> None:
    place = show.place
    show.chapter("Cluster", "Two nodes, with the SAN as witness. `cargo xtask demo cluster` shows the setup.")
    for host in place.machines:
        introduce(place, host)
    place.start_san()
    place.start_nodes()
    form(place)
    show.type(place.nodes[0], f"sanctum cluster network set {NETS[PRIVATE]}.0/24 migration")
    show.type(place.nodes[0], "sanctum cluster status")
    show.chapter("Disk", "Create a LUN and add it as a cluster disk. The demo then writes a small Linux guest to it.")
    show.type(place.san, f"sanctum lun create {_TARGET} --size 1G --network {NETS[STORAGE]}.0/24")
    disk = token(place.san, "disk")
    show.type(place.nodes[0], f"sanctum cluster disk add {NAME} --target {_TARGET} --san {disk}")


def _add(show: Show, run: Outside) -> None:
    first = show.place.nodes[0]
    text = "The VM has one disk and a NIC on a bridge that both nodes have. It starts on a node with enough memory."
    show.chapter("Virtual machine", text)
    (first.srv / f"{NAME}.toml").write_text(_VM_FILE)
    show.type(first, f"cat /srv/{NAME}.toml")
    begin = time.time()
    show.type(first, f"sanctum vm create {NAME} --file /srv/{NAME}.toml")
    run.beats.goes_on(HANG)
    began = run.beats.since()[0].at - begin
    show.say(f"The guest at {ADDRESS} was up after {began:.1f} s. It writes 200 numbered records per second to its")
    show.say("disk, and sends the client a heartbeat after each one.\n")


def _tell(show: Show, hop: Hop) -> None:
    place = show.place
    downtime = f" The cluster reports {hop.downtime:.0f} ms of downtime." if hop.downtime is not None else ""
    show.say(f"The VM runs on {owner(place, NAME).label}. No heartbeat or record was lost, duplicated or reordered.")
    show.say(f"The migration took {hop.took / 1000:.1f} s.{downtime}")
    show.say(f"The longest gap between heartbeats was {hop.heard.silence:.0f} ms.\n")


def _move(show: Show, run: Outside) -> list[Hop]:
    first, hops = show.place.nodes[0], []
    show.chapter("Live migration", "Migrate the VM twice: first idle, then while the guest rewrites its memory.")
    for pages in (0, PAGES):
        run.beats.change(ADDRESS, pages)
        begin = time.time()
        show.type(first, f"sanctum vm migrate {NAME}")
        hops.append(run.judge(begin))
        _tell(show, hops[-1])
    show.say("The cluster records the duration and downtime of each migration:\n")
    show.type(first, "sanctum vm history")
    if max(hop.heard.silence for hop in hops) > _LONG:
        show.say("Without KVM, QEMU before version 9 pauses the guest for the whole copy, which explains the long gap.")
        show.say("With KVM or a newer QEMU, the guest keeps running during the copy.")
    return hops


def _lose(show: Show, run: Outside) -> float:
    """Pulls the plug of the machine's node; the seconds until the client hears it again."""
    place, lost = show.place, owner(show.place, NAME)
    left = next(node for node in place.nodes if node is not lost)
    wait.until("all nodes are up", lambda: all(node["state"] == "up" for node in status(left)["nodes"]), HANG)
    show.chapter("Failover", f"Now {lost.label} loses power. The guest's memory is lost, but its disk is intact.")
    before, begin = run.beats.since()[-1], time.time()
    place.power_off(lost)
    wait.until("the guest restarts", lambda: run.beats.since()[-1].first != before.first, HANG, 0.1)
    again = next(beat for beat in run.beats.since(begin) if beat.first != before.first)
    wait.until("the VM is online", lambda: role(left, NAME)["state"] == "online", HANG)
    show.type(left, "sanctum cluster status")
    assert again.first > before.record, f"the guest resumed at record {again.first}, but had written {before.record}"
    show.say(f"The VM restarted on {left.label}, found {again.first - 1} records and resumed writing after them.")
    return again.at - begin


def play(place: Site, directory: Path, say: Say) -> tuple[list[Hop], float]:
    """Everything; what the moves cost, and for how many seconds the client missed the guest when its node was lost."""
    show = Show(place, say)
    _prepare(show)
    with heard(place, directory) as run:
        _add(show, run)
        hops, lost = _move(show, run), _lose(show, run)
    silence = max(hop.heard.silence for hop in hops)
    say(f"\nDowntime for the client: at most {silence:.0f} ms per live migration, {lost:.1f} s during the failover.")
    return hops, lost


if __name__ == "__main__":
    sys.exit(
        present(__doc__ or "", play, ["on-node1 sanctum cluster events", f"on-client ping {ADDRESS}"], bridge=BRIDGE)
    )
