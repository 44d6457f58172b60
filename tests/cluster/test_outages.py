"""Outages of the SAN and of the client network."""

from __future__ import annotations

import time

from cluster import ledger
from cluster.clustered import add_disk, add_writer, ask, form, role, sanctum
from cluster.guests import BRIDGE, Counter, add_machine, definition, form_for_machines, owner
from cluster.judge import image_of
from cluster.site import PUBLIC, ROLE, site
from harness import wait
from harness.model import MIB
from harness.runner import case

PORT = 7700
UPLINK_DOWN = 507
POSTGRES_PROGRAMS = "/usr/lib/postgresql/15/bin"


def stays(seconds, observe):
    """What `observe` returns does not change for so long."""
    first, end = observe(), time.monotonic() + seconds

    def is_over():
        assert observe() == first
        return time.monotonic() >= end

    wait.until("the end of the outage", is_over, seconds + 30, step=0.5)


def placement(place, name):
    view = role(place.nodes[0], name)
    return view.get("node"), view["state"]


@case(seconds=600)
def test_a_vm_and_a_role_wait_for_the_san(context):
    with site(context, bridge=BRIDGE) as place:
        place.start_san()
        place.start_nodes()
        form_for_machines(place)
        add_writer(place, "data", PORT)
        add_disk(place, "guest")
        client = ledger.writing(place.client, ROLE, PORT, context.directory / "client")
        with Counter(place, "guest") as counter, client as notes:
            add_machine(place, "guest", definition("guest"))
            counter.goes_on()
            notes.goes_on()
            place.san.kill_service()
            stays(25, lambda: (placement(place, "data"), placement(place, "guest")))
            place.san.serve()
            counter.goes_on()
            notes.goes_on()
            assert counter.starts == 1
        answers = notes.answers()
        assert len({answer.run for answer in answers}) == 1, "the program was restarted"
        assert ledger.lost(answers, image_of(place, "data")) == []


@case(seconds=240)
def test_a_role_fails_after_the_disk_timeout_and_returns_with_the_san(context):
    with site(context) as place:
        place.start_san()
        place.start_nodes()
        form(place)
        sanctum(place.nodes[0], "cluster", "disk-timeout", "10")
        add_writer(place, "data", PORT)
        epoch = role(place.nodes[0], "data")["epoch"]
        place.san.kill_service()
        # The failing placement can also show as starting for a moment.
        wait.until("the role fails over", lambda: role(place.nodes[0], "data").get("epoch", epoch) > epoch, 60)
        wait.until("the role waits", lambda: placement(place, "data")[1] == "starting", 60)
        stays(10, lambda: placement(place, "data"))
        sanctum(place.nodes[0], "cluster", "role", "stop", "data")
        place.nodes[0].start([str(place.nodes[0].programs / "sanctum"), "cluster", "role", "start", "data"])
        wait.until("the role waits again", lambda: placement(place, "data")[1] == "starting", 60)
        place.san.serve()
        wait.until("the role is back", lambda: placement(place, "data")[1] == "online", 120)


@case(seconds=240)
def test_a_power_cut_of_the_san_fails_a_flush_only_if_writes_may_be_lost(context):
    with site(context) as place:
        place.start_san()
        place.start_nodes()
        form(place)
        add_disk(place, "data")
        show = ["--program", "/bin/sh", "--", "-c", "ln -sf $0 /run/disk; exec tail -f /dev/null", "{disk:data}"]
        sanctum(place.nodes[0], "cluster", "role", "add", "data", "--disk=data", *show)
        node = owner(place, "data")
        write = ["dd", "if=/dev/urandom", "of=/run/disk", "bs=4096", "count=1", "oflag=direct", "conv=nocreat"]
        wait.until("the disk", lambda: node.run(write, check=False).returncode == 0)

        def flushes_after_a_power_cut():
            place.power_off(place.san)
            place.power_on(place.san)
            place.san.serve()
            return node.run(["sync", "/run/disk"], check=False, seconds=90).returncode == 0

        node.run(["sync", "/run/disk"])
        assert flushes_after_a_power_cut()
        node.run(write)
        assert not flushes_after_a_power_cut()


@case(seconds=300)
def test_roles_follow_the_client_link(context):
    with site(context, bridge=BRIDGE) as place:
        place.start_san()
        place.start_nodes()
        form_for_machines(place)
        add_writer(place, "data", PORT)
        add_disk(place, "guest")
        client = ledger.writing(place.client, ROLE, PORT, context.directory / "client")
        with Counter(place, "guest") as counter, client as notes:
            add_machine(place, "guest", definition("guest"))
            counter.goes_on()
            notes.goes_on()
            first = owner(place, "data")
            place.unplug(first, PUBLIC)
            wait.until("the role moves", lambda: placement(place, "data")[0] not in (first.label, None), 30)
            notes.goes_on()
            context.note(f"no answer for {notes.longest_pause().seconds:.1f} s")
            host = owner(place, "guest")
            place.segments[PUBLIC].bridges[host.label].cut()
            wait.until("the VM moves", lambda: owner(place, "guest") is not host, 60)
            counter.goes_on()
            assert counter.starts == 1
            place.unplug(owner(place, "data"), PUBLIC)
            stays(8, lambda: placement(place, "data"))
        assert UPLINK_DOWN in [event["number"] for event in ask(place.nodes[0], "cluster", "events")]


#: Runs PostgreSQL on the role's file system, and creates the database at the first start.
POSTGRES = f"""
as='setpriv --reuid postgres --regid postgres --clear-groups'
if [ ! -d /mnt/data/db ]; then
    install -d -o postgres -m 700 /mnt/data/db && $as {POSTGRES_PROGRAMS}/initdb -A trust /mnt/data/db || exit
    echo 'host all all all trust' >>/mnt/data/db/pg_hba.conf
fi
exec $as {POSTGRES_PROGRAMS}/postgres -D /mnt/data/db -h {ROLE} -k '' -c dynamic_shared_memory_type=mmap
"""
PSQL = [f"{POSTGRES_PROGRAMS}/psql", "-h", ROLE, "-U", "postgres", "-qAt", "-v", "ON_ERROR_STOP=1"]


@case(seconds=600)
def test_postgresql_and_a_vm_live_through_three_minutes_without_the_san(context):
    with site(context, bridge=BRIDGE) as place:
        place.start_san()
        place.start_nodes()
        form_for_machines(place)
        add_disk(place, "db", "--format", "ext4", size=256 * MIB)
        add_disk(place, "guest")
        for node in place.nodes:
            (node.srv / "postgres.sh").write_text(POSTGRES)
        role_words = [f"--ip={ROLE}/24", "--disk=db", "--mount=/mnt/data", "--program", "/bin/sh"]
        sanctum(place.nodes[0], "cluster", "role", "add", "db", *role_words, "--", "/srv/postgres.sh")

        def query(sql):
            return place.client.run([*PSQL, "-c", sql], check=False).stdout.strip()

        started = wait.until("the database", lambda: query("select pg_postmaster_start_time()"), 120, step=0.5)
        query("create table rows (n serial)")
        script = context.directory / "insert.sql"
        script.write_text("insert into rows default values returning n \\watch 0.05\n")
        with Counter(place, "guest") as counter, place.client.running([*PSQL, "-f", str(script)]) as client:

            def commits_more():
                wanted = len(client.output().split()) + 20
                wait.until("more commits", lambda: len(client.output().split()) >= wanted, 60)

            add_machine(place, "guest", definition("guest"))
            counter.goes_on()
            commits_more()
            place.san.run(["sh", "-c", "kill $(cat /run/sanctumd.pid)"])
            place.san.service.popen.wait(60)
            place.power_off(place.san)
            stays(180, lambda: (placement(place, "db"), placement(place, "guest")))
            place.power_on(place.san)
            place.san.serve()
            counter.goes_on(60)
            commits_more()
            assert client.running() and counter.starts == 1
            committed = int(client.output().split()[-2])
        assert query("select pg_postmaster_start_time()") == started
        assert query(f"select count(*) from rows where n <= {committed}") == str(committed)


@case(seconds=240)
def test_a_role_waits_for_a_frozen_san_and_leaves_a_node_that_is_refused(context):
    with site(context) as place:
        place.start_san()
        place.start_nodes()
        form(place)
        target = add_writer(place, "data", PORT)
        with ledger.writing(place.client, ROLE, PORT, context.directory / "client") as notes:
            notes.goes_on()
            place.san.freeze()
            stays(40, lambda: placement(place, "data"))
            place.san.thaw()
            notes.goes_on()
            assert len({answer.run for answer in notes.answers()}) == 1, "the program was restarted"
            first = owner(place, "data")
            place.san.cli.run("access", "add", target, "deny", "--network", place.address(first), "--position", "1")
            wait.until("the role moves", lambda: placement(place, "data")[0] not in (first.label, None), 90)
            notes.goes_on()
            context.note(f"no answer for {notes.longest_pause().seconds:.1f} s")
