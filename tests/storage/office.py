"""A site whose servers each run a host agent, a SAN and a node as plain processes. The host `san` is the witness."""

from __future__ import annotations

import contextlib
import json
import os
import shlex
import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from ceph import cluster as ceph_cluster
from cluster import machine
from cluster.machine import DATA, Machine
from cluster.site import PUBLIC, STORAGE, Site
from harness import wait
from harness.runner import Skip
from storage import reef
from storage.disks import GIB, Disks
from testbed.fabric import Fabric

POOL = "replicated"
CONF = f"{DATA}/ceph/ceph.conf"
SECONDS = 180


class Host:
    """A server or the witness."""

    def __init__(self, office: Office, booted: Machine) -> None:
        self.office, self.place, self.machine, self.name = office, office.place, booted, booted.label
        self.disks = Disks(booted)
        self.services = ("host", "witness") if booted is self.place.san else ("host", "san", "node")

    def __str__(self) -> str:
        return self.name

    @property
    def is_on(self) -> bool:
        """Whether it has power."""
        return self.machine.node is not None

    @property
    def listen(self) -> str:
        """The flags with its addresses."""
        networks = [network for network in (PUBLIC, STORAGE) if network in self.place.networks(self.machine)]
        return " ".join(f"--listen {self.place.address(self.machine, network)}" for network in networks)

    def sh(self, line: str, seconds: float = SECONDS) -> str:
        """Runs a shell line that must succeed."""
        return self.machine.run(["sh", "-ec", line], seconds=seconds).stdout

    def words(self, line: str) -> list[str]:
        """The arguments of a `sanctum` command."""
        return [str(self.machine.programs / "sanctum"), *shlex.split(line)]

    def run(self, line: str) -> str:
        """Runs a `sanctum` command that must succeed."""
        return self.machine.run(self.words(line), seconds=3 * SECONDS).stdout

    def ask(self, line: str) -> Any:
        """The JSON output of a `sanctum` command, whatever its exit code."""
        done = self.machine.run(self.words(f"{line} --json"), seconds=SECONDS, check=False)
        assert done.stdout, done.stderr
        return json.loads(done.stdout)

    def refuses(self, line: str, reason: str) -> None:
        """Runs a `sanctum` command that must fail for this reason."""
        done = self.machine.run(self.words(line), seconds=SECONDS, check=False)
        assert done.returncode != 0 and reason in done.stderr, f"{line}: {done.stdout}{done.stderr}"

    def ceph(self, line: str) -> Any:
        """Runs a `ceph` command."""
        return json.loads(self.sh(f"ceph -c {CONF} --format json {line}").strip() or "null")

    def boot(self) -> None:
        """Powers the host on, and starts its services."""
        self.place.power_on(self.machine)
        self.machine.data.chmod(0o755)
        self.disks.boot()
        if self.office.is_reef:
            reef.install(self.machine)
        for service in self.services:
            self.start(service)

    def start(self, service: str, *environment: str) -> None:
        """Starts a service, and waits for its socket."""
        data, run, programs = f"{DATA}/{service}", f"/run/sanctum/{service}", self.machine.programs
        socket = f"{run}/{'agent' if service == 'host' else 'api'}.sock"
        words = [f"{programs}/sanctum-host", "run", "--data-dir", data, "--socket", socket]
        self.sh(f"mkdir -p {run} {DATA}/host; rm -f {socket}")
        if service != "host":
            if not (self.machine.data / service).exists():
                self.sh(f"{programs}/sanctumd init --data-dir {data} --role {service} {'--no-lun --console 127.0.0.1:7261' * (service == 'san')}")
            words = [f"{programs}/sanctumd", *words[1:], "--run-dir", self.machine.run_dir if service == "node" else run]
            if self.office.is_reef and service == "san":
                words = [*reef.loader(), *words]
        script = f'echo $$ >/run/{service}.pid; exec env "$@" >>/srv/{service}.log 2>&1'
        self.machine.start(["sh", "-c", script, "sh", *environment, *words])
        self.sh(f"until [ -S {socket} ]; do sleep 0.05; done")

    def kill(self, service: str) -> None:
        """Kills a service, but not what it has started."""
        self.sh(f"pid=$(cat /run/{service}.pid); kill -9 $pid; while [ -e /proc/$pid ]; do sleep 0.05; done")

    def signal(self, daemon: str, name: str) -> None:
        """Sends a signal to a Ceph daemon, such as `osd.1`."""
        self.sh(f"kill -{name} $(cat {DATA}/ceph/{daemon}.pid)")

    def osds(self) -> list[str]:
        """The names of its OSDs."""
        return sorted(path.name for path in (self.machine.data / "ceph").glob("osd.*") if path.is_dir())

    def break_disk(self, osd: str) -> None:
        """Destroys the disk of an OSD."""
        self.signal(osd, "STOP")
        self.sh(f"blkdiscard --force {DATA}/ceph/{osd}/block")
        self.signal(osd, "KILL")

    def power_off(self) -> None:
        """Cuts the power. The other hosts hear nothing of it."""
        self.place.power_off(self.machine)
        self.disks.detach()

    def reinstall(self) -> None:
        """Erases the system disk of a host that is off."""
        shutil.rmtree(self.machine.data)
        self.machine.data.mkdir()

    def prepare(self) -> str:
        """Boots a new host, and returns its token."""
        self.boot()
        return self.run(f"site prepare {self.listen}").strip()


class Office:
    """The hosts, which are off at first."""

    def __init__(self, place: Site, is_reef: bool) -> None:
        self.place, self.is_reef = place, is_reef
        self.witness, *self.servers = (Host(self, booted) for booted in place.machines)

    @property
    def any(self) -> Host:
        """A server that is on."""
        return next(host for host in self.servers if host.is_on)

    def named(self, name: str) -> Host:
        """The server with this name."""
        return next(host for host in self.servers if host.name == name)

    def form(self, *hosts: Host) -> None:
        """Creates a site."""
        tokens = " ".join(f"--host {host.prepare()}" for host in hosts)
        hosts[0].run(f"site create office {tokens}")

    def build(self, servers: int = 2, disks: int = 2, flags: str = "", size: int = 16 * GIB) -> list[Host]:
        """Creates a site with storage, and returns its servers."""
        hosts = self.servers[:servers]
        self.form(*hosts, *[self.witness] * (servers == 2))
        named = " ".join(f"--disk {host.disks.add(size)}" for host in hosts for _ in range(disks))
        print(self.any.run(f"storage create --yes {flags} {named}"))
        return hosts

    def status(self, by: Host | None = None) -> Any:
        """The status of the storage, with its hosts also under their names."""
        view = (by or self.any).ask("storage status")
        return view | {host["name"]: host for host in view["hosts"]}

    def await_state(self, state: str, host: Host | None = None, by: Host | None = None) -> Any:
        """Waits for a state of the storage or of a host, and returns the status."""

        def reached() -> Any:
            view = self.status(by)
            return view if (view.get(host.name, {}) if host else view).get("state") == state else None

        return wait.until(f"{host or 'the storage'} is {state}", reached, 2 * SECONDS, 0.5)

    def settle(self) -> None:
        """Waits until all servers that are on agree that nothing is wrong."""

        def is_whole(host: Host) -> bool:
            cluster, gateways = host.ask("cluster status"), host.ask("gateway status")["gateways"]
            is_up = cluster["quorum"] and all(node["state"] != "down" for node in cluster["nodes"])
            return is_up and len(gateways) > 1 and all(one["up"] and one["linked"] for one in gateways)

        for host in (host for host in self.servers if host.is_on and host.osds()):
            self.await_state("healthy", by=host)
            wait.until(f"{host} sees all nodes and gateways", lambda: is_whole(host), SECONDS, 0.5)  # noqa: B023

    def checks(self) -> set[str]:
        """The names of the failing health checks."""
        return {check["name"] for check in self.any.ask("health")["checks"]}

    def save_state(self) -> None:
        """Writes what the servers know to their directories."""

        def save(host: Host) -> None:
            commands = ("storage status", "gateway status", "cluster status", "cluster events", "health")
            lines = [*(shlex.join(host.words(line)) for line in commands), f"ceph -c {CONF} -s", f"ceph -c {CONF} pg ls"]
            host.sh("exec >/srv/state.txt 2>&1; " + "; ".join(f"timeout 5 {line} || :" for line in lines))

        with ThreadPoolExecutor() as pool:
            pool.map(save, (host for host in self.servers if host.is_on))


@contextlib.contextmanager
def office(directory: Path, is_reef: bool = False) -> Iterator[Office]:
    """Three servers and a witness. `SANCTUM_CEPH=18` runs any case on Ceph 18.2."""
    if reason := ceph_cluster.unavailable() or ("" if shutil.which("ceph-mgr") else "not installed: ceph-mgr"):
        raise Skip(reason)
    machine.needs_hosts()
    machine.sweep()
    with Fabric("sto", directory / "logs") as fabric, contextlib.ExitStack() as cleanup:
        made = Office(Site(fabric, directory, 3, (PUBLIC,)), is_reef or os.environ.get("SANCTUM_CEPH") == "18")
        for host in (made.witness, *made.servers):
            cleanup.callback(host.disks.delete)
            cleanup.callback(host.power_off)
        yield made
