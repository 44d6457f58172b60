"""Builds a failover cluster from scratch, showing each command and its output.

    demo.py [--bin-dir DIRECTORY] [--keep]

A SAN, two nodes and a client run in namespaces on this machine. The demo needs root and changes nothing outside them.
At the end it powers off a node and reports the client's downtime. `cargo xtask demo cluster` builds the programs and
runs this script.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import re
import shlex
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from cluster import ledger  # noqa: E402
from cluster.clustered import ask, role, status  # noqa: E402
from cluster.machine import Machine  # noqa: E402
from cluster.site import CLUSTER, NETS, PRIVATE, ROLE, STORAGE, Site, site  # noqa: E402
from harness import programs, wait  # noqa: E402
from harness.runner import Context, Skip  # noqa: E402
from harness.server import NoServer  # noqa: E402

Say = Callable[[str], None]

#: In two networks, so that disks have two ways.
SAN_NETWORKS = (STORAGE, PRIVATE)
_TARGET = "iqn.2026-11.com.example:data"
#: The page that the client wants; it lies on the cluster disk.
_PAGE = "<h1>Served from the cluster disk</h1>"
_TOKEN = re.compile(r"(sanctum-\w+-[\w-]{6})[\w-]{20,}")
_HANG = 60.0


class Show:
    """What is typed where, and told."""

    def __init__(self, place: Site, say: Say) -> None:
        self.place = place
        self.say = say

    def chapter(self, title: str, text: str) -> None:
        """What comes now."""
        self.say(f"\n== {title} ==\n{text}\n")

    def type(self, host: Machine, line: str) -> str:
        """Runs a shell's line on a host; what it says on standard output."""
        self.say(f"{host.label}# {_short(line)}")
        path = f"PATH={programs.directory()}:{os.environ['PATH']}"
        done = host.run(["env", path, "sh", "-c", line], seconds=_HANG, check=False)
        said = done.stdout + done.stderr
        self.say(_short(said.rstrip()) + "\n" if said.strip() else "")
        if done.returncode != 0:
            raise AssertionError(f"{host.label}: `{_short(line)}` exited with code {done.returncode}")
        return done.stdout.strip()


def _short(text: str) -> str:
    """Tokens are long, and used up when somebody reads this."""
    return _TOKEN.sub(r"\1…", text)


def introduce(place: Site, host: Machine) -> None:
    """Hosts know one another by name, and ask no name server that they do not reach."""
    names = "".join(f"{place.address(one, place.networks(one)[0])} {one.label}\n" for one in place.machines)
    host.run(["sh", "-c", "cat >/etc/hosts; : >/etc/resolv.conf"], stdin=f"127.0.0.1 localhost\n{names}")


def _ready(host: Machine) -> str:
    """What a service says when it is up, which may be a moment after its first answer."""

    def line() -> str | None:
        assert host.service is not None
        lines = host.service.output().splitlines()
        return next((line for line in lines if line.startswith("ready")), None)

    return wait.until(f"the service on {host.label} is ready", line, 20)


def _install(show: Show) -> None:
    place = show.place
    show.chapter("1. Prerequisites", "You need root on three Debian hosts with at least two networks. Check a host:")
    show.type(place.nodes[0], "sanctum doctor --role node")
    show.chapter("2. Install", "Copy `sanctum` and `sanctumd` to each host, then set up and start the service.")
    for host in place.machines:
        listen = " ".join(f"--listen {place.address(host, network)}" for network in place.networks(host))
        what = f"--address {place.address(host)}" if host is place.san else "--role node"
        show.type(host, f"sanctum setup --non-interactive {what} {listen}")
        host.serve()
        assert host.service is not None
        program, *words = host.service.words
        show.say(f"{host.label}# {Path(program).name} {shlex.join(words)} &")
        show.say(_ready(host) + "\n")


def _make_lun(show: Show) -> None:
    san = show.place.san
    show.chapter("3. LUNs", "Create a LUN for the cluster. The SAN serves it on two networks for multipath.")
    show.type(san, f"sanctum portal create second {show.place.address(san, PRIVATE)}")
    networks = " ".join(f"--network {NETS[network]}.0/24" for network in SAN_NETWORKS)
    show.type(san, f"sanctum lun create {_TARGET} --size 1G {networks}")


def _validate(show: Show) -> str:
    """The join token of the second node, which this does not use up."""
    (one, other), san = show.place.nodes, show.place.san
    show.chapter("4. Validate", "Validate the nodes and the LUN. A single-use join token grants access to node2.")
    join = show.type(other, "sanctum host token --for join")
    disk = f"--disk {show.place.address(san)} --yes"
    show.type(one, f"sanctum cluster validate --node {join} {disk} --report /srv/report.html")
    return join


def _create(show: Show, join: str) -> None:
    (one, _), san = show.place.nodes, show.place.san
    show.chapter("5. Create", "The SAN is the witness and has the third vote, so two nodes are enough.")
    witness = show.type(san, "sanctum host token --for witness")
    what = f"--name demo --address {CLUSTER}/24 --heartbeat-timeout fast"
    show.type(one, f"sanctum cluster create {what} --node {join} --witness {witness} --yes")


def _add_role(show: Show) -> None:
    (one, _), san = show.place.nodes, show.place.san
    show.chapter("6. Disk and role", "Add a cluster disk, then a role with a web server, its files and its IP address.")
    disk = show.type(san, "sanctum host token --for disk")
    show.type(one, f"sanctum cluster disk add data --target {_TARGET} --san {disk} --format ext4")
    server = f"/usr/bin/python3 -- -m http.server --directory /srv/data --bind {ROLE} 80"
    show.type(one, f"sanctum cluster role create web --ip {ROLE}/24 --disk data --mount /srv/data --program {server}")
    show.type(_owner(show.place), f"echo '{_PAGE}' >/srv/data/index.html; sync -f /srv/data")
    _wait_until_whole(one)
    show.type(one, "sanctum cluster status")


def _wait_until_whole(by: Machine) -> None:
    """Until then one loss more may be too much."""

    def whole() -> bool:
        seen = status(by)
        return all(node["state"] == "up" for node in seen["nodes"]) and len(seen["voters"]) == 3

    wait.until("all nodes are up and vote", whole, _HANG)


def _owner(place: Site, by: Machine | None = None) -> Machine:
    name = role(by or place.nodes[0], "web")["node"]
    return next(node for node in place.nodes if node.label == name)


def _lose(show: Show, notes: ledger.Ledger) -> float:
    """Pulls a plug; the seconds until the client was answered again."""
    place, owner = show.place, _owner(show.place)
    left = next(node for node in place.nodes if node is not owner)
    show.chapter("Failover", f"The client requests the page continuously. Now {owner.label} loses power.")
    notes.goes_on()
    begin = time.time()
    place.power_off(owner)
    notes.goes_on(_HANG)
    back = notes.longest_pause(begin).end
    events = [event for event in ask(left, "cluster", "events") if event["at"] / 1000 > begin]
    line = [(begin, f"{owner.label} loses power")]
    line += [(event["at"] / 1000, f"{event['subject']}: {event['message']}") for event in events]
    line += [(back, f"the client receives the page again, from {_owner(place, left).label}")]
    for at, what in sorted(line):
        show.say(f"{at - begin:6.2f} s  {what}")
    return back - begin


def _come_back(show: Show, notes: ledger.Ledger) -> float:
    """Switches the node on again and moves the role to it; how long the client missed its page."""
    place = show.place
    off = next(node for node in place.nodes if node.node is None)
    show.chapter("Failback", f"Power on {off.label}. After it rejoins the cluster, move the role back to it.")
    place.power_on(off)
    introduce(place, off)
    off.serve()
    here = _owner(place, next(node for node in place.nodes if node is not off))
    _wait_until_whole(here)
    notes.goes_on()
    begin = time.time()
    show.type(here, f"sanctum cluster role move web {off.label}")
    notes.goes_on(_HANG)
    show.type(here, "sanctum cluster status")
    return notes.longest_pause(begin).seconds


def play(place: Site, directory: Path, say: Say) -> tuple[float, float]:
    """Everything, from hosts without anything to a cluster that has lost a node and has it back; how long the client
    missed its page by the loss, and by the move."""
    show = Show(place, say)
    for host in place.machines:
        introduce(place, host)
    _install(show)
    _make_lun(show)
    _create(show, _validate(show))
    _add_role(show)
    with _visited(place, directory / "visitor") as notes:
        lost, moved = _lose(show, notes), _come_back(show, notes)
    say(f"Downtime for the client: {lost:.1f} s during the failover, {moved:.1f} s during the planned move.")
    return lost, moved


@contextlib.contextmanager
def _visited(place: Site, notes: Path) -> Iterator[ledger.Ledger]:
    notes.touch()
    program = Path(__file__).with_name("visitor.py")
    with place.client.running([sys.executable, str(program), f"http://{ROLE}/", _PAGE, str(notes)]):
        yield ledger.Ledger(notes)


def _leave_open(place: Site, directory: Path, hints: Sequence[str]) -> None:
    """Says how to enter the hosts, and waits for ctrl-C."""
    path = f"PATH={programs.directory()}:{os.environ['PATH']}"
    hosts = {host.label: host.words(["env", path]) for host in place.machines if host.node is not None}
    hosts["client"] = place.client.words(["env", path])
    for label, words in hosts.items():
        entry = directory / f"on-{label}"
        entry.write_text(f'#!/bin/sh\n[ $# -gt 0 ] || set -- bash\nexec {shlex.join(words)} "$@"\n')
        entry.chmod(0o755)
    first = next(host.label for host in place.nodes if host.node is not None)
    print(f"\nThe hosts are still running. Open a shell on a host, or run one command there:\n  {directory}/on-{first}")
    for hint in hints:
        print(f"  {directory}/{hint}")
    print("Press Ctrl-C to stop and remove the hosts.", flush=True)
    with contextlib.suppress(KeyboardInterrupt):
        signal.pause()


def present(about: str, show: Callable[[Site, Path, Say], object], hints: Sequence[str], **where: Any) -> int:
    """The program of a demonstration: `show` is played on a site with what `where` says. `hints` are commands on its hosts
    for whoever keeps it."""
    parser = argparse.ArgumentParser(description=about, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--bin-dir", default=str(programs.directory()), help="directory with sanctum and sanctumd")
    parser.add_argument("--keep", action="store_true", help="keep the hosts running until Ctrl-C")
    options = parser.parse_args()
    programs.use(Path(options.bin_dir))
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    directory = Path(tempfile.mkdtemp(prefix="sanctum-demo-"))
    context = Context(NoServer(directory / "none", "", 0), directory, contextlib.ExitStack())
    try:
        with site(context, **where) as place:
            show(place, directory, lambda text: print(text, flush=True))
            if options.keep:
                _leave_open(place, directory, hints)
    except (Skip, AssertionError) as error:
        print(f"demo: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    return 0


if __name__ == "__main__":
    HINTS = ["on-node2 sanctum cluster events", f"on-client curl http://{ROLE}/"]
    sys.exit(present(__doc__ or "", play, HINTS, san=SAN_NETWORKS))
