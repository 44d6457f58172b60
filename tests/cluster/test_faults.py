"""The main faults of issue and design, on a cluster at work."""

from __future__ import annotations

import time

from cluster.clustered import status
from cluster.scene import HELD, scene
from cluster.site import PRIVATE, PUBLIC
from harness import wait
from harness.runner import Context, case, expect, expect_equal


@case(seconds=300)
def test_a_node_is_lost(context: Context) -> None:
    """The owner loses its power; later the owner stands still for 20 s, and goes on."""
    with scene(context) as cluster:
        place, owner = cluster.place, cluster.owner()
        with cluster.fault("owner off"):
            place.power_off(owner)
        place.power_on(owner)
        owner.serve()
        cluster.settles()
        owner = cluster.owner()
        with cluster.fault("owner frozen", doubles=HELD):
            owner.freeze()
            frozen = time.monotonic()
            cluster.notes.goes_on()
            wait.until("20 s have passed", lambda: time.monotonic() > frozen + 20, 30)
            owner.thaw()
            cluster.settles()
        expect(cluster.owner() is not owner, "the role stays where it went")


@case(seconds=300)
def test_networks_are_cut(context: Context) -> None:
    """All between the nodes while each reaches SAN and witness; then all but storage; then a node's way to the SAN."""
    with scene(context) as cluster:
        place, (one, other) = cluster.place, cluster.place.nodes
        with cluster.fault("nodes cut apart"):
            place.cut(one, other)
            wait.until(
                "one side goes on alone",
                lambda: "down" in str([node["state"] for node in status(place.san)["nodes"]]),
                30,
            )
        place.mend()
        cluster.settles()
        owner, before = cluster.owner(), cluster.notes.longest_pause().end
        with cluster.fault("storage left"):
            place.cut(one, other, PUBLIC, PRIVATE)
            wait.until("an event tells it", lambda: _told(cluster, "heartbeats between", before), 30)
        expect(cluster.owner() is owner, "no failover")
        expect_equal([node["state"] for node in status(one)["nodes"]], ["up", "up"])
        place.mend()
        cluster.settles()
        owner = cluster.owner()
        with cluster.fault("no way to the SAN"):
            place.cut(owner, place.san)
        expect(cluster.owner(cluster.other(owner)) is not owner, "the role went to who sees its disk")
        place.mend()
        cluster.settles()


def _told(cluster: object, words: str, since: float) -> bool:
    events = status(cluster.place.nodes[0])["events"]  # type: ignore[attr-defined]
    return any(words in event["message"] and event["at"] / 1000 > since for event in events)


@case(seconds=300)
def test_services_are_killed(context: Context) -> None:
    """That of the SAN, which is the witness; that of the owner; then everything is off, and comes back."""
    with scene(context) as cluster:
        place = cluster.place
        with cluster.fault("SAN and witness killed"):
            place.san.kill_service()
            place.san.serve()
        cluster.settles()
        owner = cluster.owner()
        with cluster.fault("owner's service killed"):
            owner.kill_service()
            owner.serve()
        cluster.settles()
        with cluster.fault("all off"):
            for host in place.machines:
                place.power_off(host)
            for host in place.machines:
                place.power_on(host)
            cluster.judge.follow()
            for host in place.machines:
                host.serve()
        cluster.settles()
