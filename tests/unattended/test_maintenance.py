"""Maintenance mode, stopped resources, start output, and the stop and start of a site."""

from __future__ import annotations

import contextlib
import shlex
import subprocess
from collections.abc import Iterator

from cluster.clustered import add_disk, ask, form, role, status
from cluster.guests import BRIDGE, SLOW_WRITES, Counter, add_machine, definition
from cluster.machine import Machine
from cluster.scene import told
from cluster.site import ROLE, Site, site
from harness import wait
from harness.model import MIB
from harness.runner import Context, case

SECONDS = 90
NODE_LOST, RESOURCE_FAILED = 101, 303
POSTGRES = "/usr/lib/postgresql/15/bin"
AS_POSTGRES = "--reuid=postgres --regid=postgres --init-groups"

#: An OCF agent whose start reports its progress, waits for /srv/continue, and then fails.
AGENT = """#!/bin/sh
[ "$1" = start ] || exit 0
echo "replaying the journal"
until [ -e /srv/continue ]; do sleep 0.1; done
echo "segment 7 is unreadable"
echo "ocf-exit-reason:recovery failed"
exit 6
"""

#: A service that logs its start and its clean stop. It does not stop while /srv/hold-NAME exists.
SERVICE = """trap 'while [ -e /srv/hold-$1 ]; do sleep 0.1; done; echo stop $1 >> /srv/order; exit' TERM
echo start $1 >> /srv/order
sleep infinity & wait
"""


@contextlib.contextmanager
def cluster(context: Context, bridge: str = "") -> Iterator[Site]:
    with site(context, bridge=bridge) as place:
        place.start_san()
        place.start_nodes()
        form(place)
        with told(context, place):
            yield place


def words(host: Machine, line: str) -> list[str]:
    return [str(host.programs / "sanctum"), "cluster", *shlex.split(line)]


def run(host: Machine, line: str, code: int = 0) -> str:
    """Runs `sanctum cluster LINE` and checks its exit code."""
    done = host.run(words(host, line), seconds=2 * SECONDS, check=False)
    assert done.returncode == code, done
    return done.stdout + done.stderr


def shell(host: Machine, line: str, *, check: bool = True) -> subprocess.CompletedProcess[str]:
    return host.run(["sh", "-c", f"cd / && {line}"], seconds=SECONDS, check=check)


def query(host: Machine, sql: str) -> str:
    """Runs SQL as soon as PostgreSQL accepts connections."""
    wait.until(
        "PostgreSQL", lambda: shell(host, "pg_isready -h /srv/data/db", check=False).returncode == 0, SECONDS
    )
    return shell(host, f"psql -h /srv/data/db -U postgres -Atc '{sql}'").stdout.strip()


def event_numbers(host: Machine) -> list[int]:
    return [event["number"] for event in ask(host, "cluster", "events", "--limit=500")]


@case(seconds=400)
def test_initdb_and_e2fsck_need_no_edit_of_the_role(context: Context) -> None:
    with cluster(context) as place:
        other, owner = place.nodes
        add_disk(place, "data", "--format=ext4", size=256 * MIB)
        create = f"role create db --ip {ROLE}/24 --disk data --mount /srv/data --preferred-owner node2 --program /usr/bin/setpriv"
        server = f"{AS_POSTGRES} {POSTGRES}/postgres -D /srv/data/db -k /srv/data/db"
        assert "address, data, files, setpriv" in run(other, f"{create} --stopped typo -- {server}", 2)
        assert "stopped: setpriv" in run(other, f"{create} --stopped setpriv -- {server}")
        before = role(other, "db")
        shell(
            owner,
            f"install -d -o postgres /srv/data/db && setpriv {AS_POSTGRES} {POSTGRES}/initdb -N -A trust /srv/data/db",
        )
        run(other, "resource start db setpriv")
        query(owner, "create table kept as select 42")

        assert "stopped: files, setpriv" in run(other, "resource stop db files")
        assert "depends on files" in run(other, "resource start db setpriv", 4)
        assert "db/typo does not exist" in run(other, "resource stop db typo", 1)
        device = ask(other, "cluster", "disk", "show", "data")["device"]
        assert f"{device} on node2" in run(owner, "disk show data")
        assert ROLE in shell(owner, "ip address").stdout
        shell(owner, f"debugfs -w -R 'set_inode_field /db/PG_VERSION links_count 5' {device}")
        assert "ref count is 5" in shell(owner, f"e2fsck -fy {device}", check=False).stdout
        shell(owner, f"e2fsck -fn {device}")
        run(other, "resource start db files")
        assert query(owner, "table kept") == "42"
        assert all(role(other, "db")[key] == before[key] for key in ("role", "node", "epoch"))

        run(other, "maintenance on db")
        assert "maintenance off db" in run(other, "role move db", 4)
        wait.until("the owner knows", lambda: role(owner, "db").get("maintenance"), SECONDS)
        shell(owner, f"setpriv {AS_POSTGRES} {POSTGRES}/pg_ctl stop -D /srv/data/db")
        # This refuses to run while a server uses the directory.
        shell(owner, f"setpriv {AS_POSTGRES} {POSTGRES}/pg_checksums --enable -D /srv/data/db")
        assert RESOURCE_FAILED not in event_numbers(other)
        run(other, "maintenance off db")
        assert query(owner, "show data_checksums") == "on"

        run(other, "maintenance on")
        place.power_off(owner)
        wait.until(
            "the role is down", lambda: "maintenance mode" in role(other, "db").get("why", ""), SECONDS
        )
        wait.until(
            "the cluster address is online", lambda: role(other, "cluster")["state"] == "online", SECONDS
        )
        assert "node" not in role(other, "db")
        run(other, "role start db")
        assert query(other, "table kept") == "42"


@case(seconds=400)
def test_a_slow_or_failed_start_shows_the_output(context: Context) -> None:
    with cluster(context) as place:
        other, owner = place.nodes
        (owner.srv / "slow").write_text(AGENT)
        agents = "/usr/lib/ocf/resource.d"
        shell(owner, f"mount -t tmpfs -o mode=755 agents {agents} && install -D /srv/slow {agents}/test/slow")
        waiting = other.start(
            words(other, f"role create app --agent test:slow --possible-owner node2 --wait {SECONDS}")
        )
        wait.until("live output", lambda: "slow on node2: replaying the journal" in waiting.output(), SECONDS)
        assert "replaying the journal" in run(other, "role show app")
        (owner.srv / "continue").touch()
        wait.until("the command ends", lambda: not waiting.running(), SECONDS)
        assert "segment 7 is unreadable" in waiting.output().partition("role app has failed")[2]
        (output,) = ask(other, "cluster", "role", "show", "app")["output"]
        assert (output["node"], output["resource"]) == ("node2", "slow")
        assert "segment 7 is unreadable" in output["lines"]

        run(other, "stop --yes")
        assert "role app (failed)" in run(other, "start", 1)

        (other.srv / "crash").write_text("#!/bin/sh\necho no configuration\nexit 3\n")
        (other.srv / "crash").chmod(0o755)
        failure = run(other, "role create crash --program /srv/crash --preferred-owner node2", 1)
        assert "on node2: crash: cannot run /srv/crash" in failure
        assert "recent output of crash on node1:\n    no configuration" in failure
        assert "node drain node1" in run(other, "maintenance on node1", 1)


@case(seconds=400)
def test_a_site_stops_and_starts_in_order_across_a_power_outage(context: Context) -> None:
    with cluster(context) as place:
        first, second = place.nodes
        add_disk(place, "data", "--format=ext4")
        (second.srv / "service").write_text(SERVICE)
        for name, options in {
            "db": "--disk data --mount /srv/data",
            "app": "--start-after db",
            "idle": "--offline",
        }.items():
            delay = "--start-delay 1" if name == "app" else ""
            run(
                first,
                f"role create {name} {options} {delay} --possible-owner node2 --program /bin/sh -- /srv/service {name}",
            )
        shell(second, "echo unsynced > /srv/data/file")

        def order() -> list[str]:
            return (second.srv / "order").read_text().splitlines()

        wait.until("both services run", lambda: order() == ["start db", "start app"], SECONDS)
        assert "--yes" in run(first, "stop", 2)
        (second.srv / "hold-app").touch()
        assert "role db (online)" in run(first, "stop --yes --wait 1", 1)
        (second.srv / "hold-app").unlink()
        for node in place.nodes:
            assert "is stopped" in run(node, "stop --yes")
        assert order()[2:] == ["stop app", "stop db"]
        assert "sanctum cluster start" in run(first, "role start db", 4)

        for host in reversed(place.machines):
            place.power_off(host)
        for host in place.machines:
            place.power_on(host)
        run(first, "start --wait 0", 3)
        starting = first.start(words(first, "start"))
        first.serve()
        assert "no quorum" in run(first, "stop --yes --wait 1", 4)
        place.san.serve()
        wait.until("quorum", lambda: status(first)["quorum"], SECONDS)
        assert status(first)["stopped"]
        second.serve()
        wait.until("the start ends", lambda: not starting.running(), SECONDS)
        assert "2 roles online" in starting.output()
        assert "2 roles online" in run(second, "start")
        wait.until("both services run again", lambda: order()[4:] == ["start db", "start app"], SECONDS)
        assert shell(second, "cat /srv/data/file").stdout == "unsynced\n"
        assert role(first, "idle")["state"] == "offline"
        assert [node["state"] for node in status(first)["nodes"]] == ["up", "up"]
        assert NODE_LOST not in event_numbers(first)


def reboot(place: Site, nodes: list[Machine]) -> None:
    """Shuts the nodes down at the same time, as systemd does, and boots them."""
    for node in nodes:
        (node.srv / "systemctl").write_text("#!/bin/sh\necho stopping\n")
        shell(
            node,
            "chmod +x /srv/systemctl && mount --bind /srv/systemctl /usr/bin/systemctl && kill $(cat /run/sanctumd.pid)",
        )
    for node in nodes:
        assert node.service.popen.wait(SECONDS) == 0
        place.power_off(node)
    for node in nodes:
        place.power_on(node)
        node.serve()


@case(seconds=600)
def test_long_a_vm_keeps_its_memory_through_host_shutdowns(context: Context) -> None:
    with cluster(context, BRIDGE) as place:
        first = place.nodes[0]
        add_disk(place, "guest")
        add_disk(place, "state", size=256 * MIB)
        state_disk = 'kind.machine.memory-on = "state"\n[resources.state]\nkind = { type = "disk", disk = "state" }\n'
        with Counter(place, "guest", SLOW_WRITES) as counter:
            add_machine(place, "guest", definition("guest").replace("patience = 12", "patience = 60") + state_disk)
            counter.goes_on()
            assert "sanctum vm stop" in run(first, "resource stop guest system", 1)
            run(first, "stop --yes --wait 0")
            reboot(place, place.nodes)
            assert "1 role online" in run(first, "start")
            counter.goes_on()

            run(first, "maintenance on guest")
            owner = role(first, "guest")["node"]
            reboot(place, [node for node in place.nodes if node.label == owner])
            assert "guest (offline): not restarted in maintenance mode" in run(first, "start")
            run(first, "maintenance off guest")
            wait.until("the VM runs", lambda: role(first, "guest")["state"] == "online", SECONDS)
            counter.goes_on()
            assert counter.starts == 1
