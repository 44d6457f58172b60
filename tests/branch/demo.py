"""Demonstrates the branch cache: sets up a site and prints each command with its real output.

    demo.py [--bin-dir DIRECTORY] [--keep]

The content server at headquarters and the branch clients run in separate namespaces on this machine, connected by a
slow, high-latency WAN link. The demo requires root and does not change the machine's configuration.
`cargo xtask demo branch` builds the binaries and runs this script.
"""

from __future__ import annotations

import argparse
import contextlib
import hashlib
import os
import random
import shlex
import shutil
import signal
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from branch.site import CACHE, ROUND_TRIP, Site, at_once, timed  # noqa: E402
from cluster import machine  # noqa: E402
from cluster.demo import Say  # noqa: E402
from cluster.machine import Machine  # noqa: E402
from harness import programs, wait  # noqa: E402
from harness.runner import Skip, expect, expect_equal  # noqa: E402

#: Machines of the branch, and the link's rate.
OFFICES, RATE = 20, "20mbit"
_SERVER = "files.example"
_SIZE = 12_000_000
#: Where machines of the branch put what they fetch.
_HERE = "/srv/fetched"
_FOLDER = "/mnt/images"
_PROXY = "http://127.0.0.1:7281"
_HANG = 120.0


class Show:
    """The hosts, what is typed there, and what the link carries meanwhile."""

    def __init__(self, site: Site, say: Say) -> None:
        self.site = site
        self.say = say
        self.server = Machine(site.fabric, "files", site.caches)
        self.cache = Machine(site.fabric, "cache", site.caches)
        self.offices = [Machine(site.fabric, f"office{number}", site.caches) for number in range(1, OFFICES + 1)]
        self.machines = [self.server, self.cache, *self.offices]
        for host in self.machines:
            site.cleanup.callback(host.power_off)

    def boot(self) -> None:
        """Switches all on, and tells them each other's names."""
        at_once([host.power_on for host in self.machines])
        assert self.server.node and self.cache.node
        names = f"127.0.0.1 localhost\n{self.site.plug_server(self.server.node)} {_SERVER}\n{CACHE} cache.example\n"
        self.site.plug(self.cache.node, CACHE)
        for number, office in enumerate(self.offices, 10):
            assert office.node
            self.site.plug(office.node, f"10.1.0.{number}")
        for host in self.machines:
            host.run(["sh", "-c", "cat >/etc/hosts; : >/etc/resolv.conf"], stdin=names)

    def chapter(self, title: str, text: str) -> None:
        """What comes now."""
        self.say(f"\n== {title} ==\n{text}\n")

    def type(self, host: Machine, line: str, quiet: bool = False) -> str:
        """Runs a shell's line on a host; what it says on standard output."""
        path = f"PATH={programs.directory()}:{os.environ['PATH']}"
        done = host.run(["env", path, "sh", "-c", line], seconds=_HANG, check=False)
        said = done.stdout + done.stderr
        if not quiet:
            self.say(f"{host.label}# {line}" + (f"\n{said.rstrip()}" if said.strip() else ""))
        expect_equal(done.returncode, 0, f"{host.label}: {line}: {said}: exit code")
        return done.stdout

    def set_up(self, hosts: Sequence[Machine], *lines: str) -> None:
        """The first one is shown, the others are said to do the same."""
        self.type(hosts[0], lines[0])
        hosts[0].serve()
        self.say(f"{hosts[0].label}# sanctumd run --data-dir /var/lib/sanctum &")
        for line in lines[1:]:
            self.type(hosts[0], line)

        def quietly(host: Machine) -> None:
            self.type(host, lines[0], quiet=True)
            host.serve()
            for line in lines[1:]:
                self.type(host, line, quiet=True)

        if len(hosts) > 1:
            at_once([lambda host=host: quietly(host) for host in hosts[1:]])
            self.say(f"({hosts[1].label} to {hosts[-1].label}: same commands)")

    def sent(self) -> int:
        """Bytes of content that headquarters have sent."""
        return int(self.server.cli.run("branch", "status")["figures"]["published"])

    def fetch(self, hosts: Sequence[Machine], name: str) -> tuple[float, float]:
        """They all fetch a file at the same time; its share in what the link has carried, and of content alone."""
        file = self.server.srv / "images" / name
        wanted, size = hashlib.sha256(file.read_bytes()).hexdigest(), file.stat().st_size
        url = f"http://{_SERVER}/{name}"
        line = f"sanctum branch get {url} --file {_HERE}"
        if len(hosts) > 1:
            # Any program will do.
            line = f"http_proxy={_PROXY} curl --silent --fail --output {_HERE} {url}"
        content, link = self.sent(), self.site.link_bytes()

        def get(host: Machine) -> float:
            (host.srv / "fetched").unlink(missing_ok=True)
            _, took = timed(lambda: self.type(host, line, quiet=len(hosts) > 1))
            kept = (host.srv / "fetched").read_bytes()
            expect_equal(hashlib.sha256(kept).hexdigest(), wanted, f"{host.label}: SHA-256 of {name}")
            return took

        took = at_once([lambda host=host: get(host) for host in hosts])
        carried, content = self.site.link_bytes() - link, self.sent() - content
        if len(hosts) > 1:
            self.say(f"{hosts[0].label} … {hosts[-1].label}# {line}")
        self.say(
            f"  {max(took):5.1f} s to download {size / 1e6:.1f} MB"
            f"{'' if len(hosts) == 1 else f' to all {len(hosts)} clients'}; SHA-256 verified\n"
            f"  {carried / 1e6:5.2f} MB of WAN traffic, including {content / 1e6:.2f} MB of content"
        )
        return carried / size, content / size


def _image(show: Show, name: str, seed: int) -> None:
    images = show.server.srv / "images"
    images.mkdir(mode=0o755, exist_ok=True)
    file = images / name
    file.write_bytes(random.Random(seed).randbytes(_SIZE))
    file.chmod(0o644)


def _headquarters(show: Show) -> None:
    text = "The content server publishes a directory. BranchCache clients receive content information (hashes) first."
    show.chapter("Content server at headquarters", text)
    for seed, name in enumerate(("office.img", "update.img", "course.img")):
        _image(show, name, seed)
    lines = ("sanctum setup --non-interactive --role branch", "sanctum branch content add /srv/images")
    show.set_up([show.server], *lines)


def _alone_and_together(show: Show) -> None:
    one, other = show.offices[:2]
    rate = f"{RATE.removesuffix('mbit')} Mbit/s, {ROUND_TRIP:g} ms round-trip time"
    text = f"{OFFICES} branch clients share their downloads. WAN link to headquarters: {rate}."
    show.chapter("Distributed mode", text)
    lines = ("sanctum setup --non-interactive --role branch", "sanctum branch set --mode distributed")
    show.set_up(show.offices, *lines)
    show.chapter("First client", "The file is not cached in the branch yet, so it crosses the WAN link.")
    show.fetch([one], "office.img")
    show.chapter("Second client", "The client gets the hashes from the content server and the data from a peer.")
    carried, content = show.fetch([other], "office.img")
    expect(content == 0 and carried < 0.05, f"{carried:.2f} of the content crossed the link again")
    show.type(other, "sanctum branch list")
    show.chapter(f"All {OFFICES} clients at once", "A new file crosses the WAN link once; the peers share it.")
    carried, _ = show.fetch(show.offices, "update.img")
    expect(carried <= 1.2, f"{carried:.2f} of the content crossed the link")


def _mounted(show: Show) -> None:
    office = show.offices[2]
    show.chapter("Mounted directory", "Any program can read published files. The branch has already cached them.")
    line, content = f"sanctum branch mount http://{_SERVER}/ {_FOLDER}", show.sent()
    show.type(office, f"mkdir {_FOLDER}")
    show.say(f"{office.label}# {line} &")
    program, *words = line.split()
    mount = office.start([str(programs.directory() / program), *words])
    wait.until("the directory is mounted", lambda: f" on {_FOLDER}; press Ctrl-C" in mount.output(), _HANG)
    told = show.type(office, f"cd {_FOLDER} && sha256sum office.img update.img")
    images = show.server.srv / "images"
    wanted = [hashlib.sha256((images / name).read_bytes()).hexdigest() for name in ("office.img", "update.img")]
    expect_equal([line.split()[0] for line in told.splitlines()], wanted, "SHA-256 of the mounted files")
    show.type(office, f"umount {_FOLDER}")
    show.say(f"  {show.sent() - content} bytes of content crossed the WAN link")
    expect_equal(show.sent() - content, 0, "bytes of content crossed the WAN link")


def _changed(show: Show) -> None:
    text = "A few bytes of a file change. The content server detects the change and sends only the changed block."
    show.chapter("Changed file", text)
    show.type(
        show.server,
        "echo 'another version' | dd of=/srv/images/update.img bs=1 seek=6000000 conv=notrunc status=none",
    )
    carried, _ = show.fetch(show.offices[:1], "update.img")
    expect(carried < 0.1, f"{carried:.2f} of the content crossed the link again")


def _hosted(show: Show) -> None:
    show.chapter("Hosted cache", "A branch server caches content for all clients, even when peers are powered off.")
    show.set_up([show.cache], "sanctum setup --non-interactive --role branch", "sanctum branch hosted-cache enable")
    line = "sanctum branch set --mode hosted --server cache.example"
    show.type(show.offices[0], line)
    at_once([lambda host=host: show.type(host, line, quiet=True) for host in show.offices[1:]])
    show.say(f"({show.offices[1].label} to {show.offices[-1].label}: same command)")
    carried, _ = show.fetch(show.offices, "course.img")
    expect(carried <= 1.2, f"{carried:.2f} of the content crossed the link")
    show.type(show.cache, "sanctum branch status")
    told = show.type(show.offices[0], "sanctum branch status")
    expect("hosted: cache.example" in told, "the hosted cache is not used")


def _dead(show: Show) -> None:
    show.chapter("Hosted cache failure", "The hosted cache loses power. Clients fall back to the content server.")
    _image(show, "late.img", 9)
    show.cache.power_off()
    carried, _ = show.fetch(show.offices[:1], "late.img")
    expect(carried < 1.2, f"{carried:.2f} of the content crossed the link")
    show.type(show.offices[0], "sanctum branch status")


def play(site: Site, say: Say) -> Show:
    """Everything, from hosts without anything to a branch that has lost its hosted cache."""
    machine.needs_hosts()
    machine.sweep()
    show = Show(site, say)
    show.boot()
    for chapter in (_headquarters, _alone_and_together, _mounted, _changed, _hosted, _dead):
        chapter(show)
    told = show.server.cli.run("branch", "status")["figures"]
    published, spared = told["published"] / 1e6, told["spared"] / 1e6
    say(f"\nIn total, the content server sent {published:.0f} MB of content. Bandwidth saved: {spared:.0f} MB.")
    return show


def _leave_open(show: Show, directory: Path) -> None:
    """Says how to enter the hosts, and waits for ctrl-C."""
    path = f"PATH={programs.directory()}:{os.environ['PATH']}"
    for host in show.machines:
        if host.node is not None:
            entry = directory / f"on-{host.label}"
            words = shlex.join(host.words(["env", path]))
            entry.write_text(f'#!/bin/sh\n[ $# -gt 0 ] || set -- bash\nexec {words} "$@"\n')
            entry.chmod(0o755)
    print(f"\nThe hosts are still running. To open a shell or run a command on a host:\n  {directory}/on-office1")
    print(f"  {directory}/on-files sanctum branch status\nPress Ctrl-C to stop the demo.", flush=True)
    with contextlib.suppress(KeyboardInterrupt):
        signal.pause()


def main() -> int:
    """See the module."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--bin-dir", default=str(programs.directory()), help="directory of the Sanctum binaries")
    parser.add_argument("--keep", action="store_true", help="keep the hosts running until you press Ctrl-C")
    options = parser.parse_args()
    programs.use(Path(options.bin_dir))
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    directory = Path(tempfile.mkdtemp(prefix="sanctum-demo-"))
    try:
        with Site(directory, RATE) as site:
            show = play(site, lambda text: print(text, flush=True))
            if options.keep:
                _leave_open(show, directory)
    except (Skip, AssertionError) as error:
        print(f"demo: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
