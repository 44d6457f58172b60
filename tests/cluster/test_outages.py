"""Outages of the SAN and of the client network. `SANCTUM_OUTAGE` sets the seconds of the SAN's outage."""

from __future__ import annotations

import os
import time

from cluster import ledger
from cluster.clustered import add_disk, add_writer, ask, form, role, sanctum
from cluster.guests import BRIDGE, Counter, add_machine, definition, form_for_machines, owner
from cluster.judge import image_of
from cluster.site import PUBLIC, ROLE, site
from harness import wait
from harness.runner import case

PORT = 7700


def stays(seconds, observe):
    """What `observe` returns does not change for so long."""
    first, end = observe(), time.monotonic() + seconds

    def is_over():
        assert observe() == first
        return time.monotonic() >= end

    wait.until("the end of the outage", is_over, seconds + 30, step=0.5)


def placement(place, name):
    view = role(place.nodes[0], name)
    return view["node"], view["state"]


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
            seconds = int(os.environ.get("SANCTUM_OUTAGE", "25"))
            stays(seconds, lambda: (placement(place, "data"), placement(place, "guest")))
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
        place.san.kill_service()
        wait.until("the role fails", lambda: placement(place, "data")[1] != "online", 60)
        place.san.serve()
        wait.until("the role is back", lambda: placement(place, "data")[1] == "online", 120)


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
        assert "uplink-down" in str(ask(place.nodes[0], "cluster", "events"))
