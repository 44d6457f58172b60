"""A cluster forms, serves, and goes on without a node."""

from __future__ import annotations

from cluster import ledger
from cluster.clustered import add_writer, ask, form, role, sanctum, status, token
from cluster.judge import image_of
from cluster.machine import Machine
from cluster.site import CLUSTER, ROLE, site
from harness import wait
from harness.runner import Context, case, expect_equal

PORT = 7700


def stands(host: Machine, node: Machine) -> str:
    """How a node stands, as another host sees it."""
    return next(str(one["state"]) for one in status(host)["nodes"] if one["name"] == node.label)


def roles_of(host: Machine, node: Machine) -> list[str]:
    """The roles that a node has, the cluster's own among them, as another host sees it."""
    return next(list(one["roles"]) for one in status(host)["nodes"] if one["name"] == node.label)


def at_its_address(host: Machine) -> set[str]:
    """The nodes of the cluster, as whoever answers at its address says to a host of it."""
    return {str(node["name"]) for node in ask(host, "cluster", "status", "--at", CLUSTER)["nodes"]}


@case(seconds=240)
def test_a_role_comes_back_elsewhere(context: Context) -> None:
    """Created, given an address; its owner loses its power, and the other node has it."""
    with site(context) as place:
        place.start_san()
        place.start_nodes()
        one, other = place.nodes
        form(place)
        sanctum(one, "cluster", "role", "add", "web", "--ip", f"{ROLE}/24")
        expect_equal(role(one, "web")["state"], "online")
        owner = one if role(one, "web")["node"] == one.label else other
        left = other if owner is one else one
        expect_equal(at_its_address(left), {one.label, other.label})
        place.power_off(owner)
        wait.until("the other node has it", lambda: role(left, "web")["node"] == left.label, 30)
        wait.until("it is online", lambda: role(left, "web")["state"] == "online", 30)
        expect_equal(at_its_address(left), {one.label, other.label})


@case(seconds=240)
def test_a_disk_goes_with_its_role(context: Context) -> None:
    """Its owner loses its power while a client writes: nothing acknowledged is lost."""
    with site(context) as place:
        place.start_san()
        place.start_nodes()
        one, other = place.nodes
        form(place)
        add_writer(place, "data", PORT)
        expect_equal(role(one, "data")["state"], "online")
        owner = one if role(one, "data")["node"] == one.label else other
        with ledger.writing(place.client, ROLE, PORT, context.directory / "client") as notes:
            notes.goes_on()
            place.power_off(owner)
            notes.goes_on()
        answers = notes.answers()
        context.note(f"{len(answers)} answers, {notes.longest_pause().seconds:.2f} s without")
        expect_equal(ledger.lost(answers, image_of(place, "data")), [], "lost")


@case(seconds=240)
def test_who_was_away_follows_who_came_since(context: Context) -> None:
    """A node comes back while the only other one is up that joined when it was off, and leads."""
    with site(context, nodes=3) as place:
        place.start_san()
        place.start_nodes()
        one, away, new = place.nodes
        form(place, without=1)
        place.power_off(away)
        wait.until("it is given up", lambda: stands(one, away) == "down", 30)
        sanctum(one, "cluster", "node", "add", token(new, "join"))
        wait.until("the new one takes part", lambda: stands(one, new) == "up", 30)
        wait.until("it votes", lambda: new.label in [voter["name"] for voter in status(one)["voters"]], 30)
        place.power_off(one)
        wait.until("the new one leads", lambda: status(new).get("leader") == new.label, 30)
        place.power_on(away)
        away.serve()
        wait.until("who was away takes part", lambda: stands(new, away) == "up", 30)


@case(seconds=240)
def test_the_node_that_decides_can_leave(context: Context) -> None:
    """Of two nodes without a witness one has the only vote. It is put out, and the other one goes on."""
    with site(context) as place:
        place.start_san()
        place.start_nodes()
        first, second = place.nodes
        form(place, witness=False)
        sanctum(first, "cluster", "role", "add", "web", "--ip", f"{ROLE}/24")
        sanctum(first, "cluster", "node", "drain", first.label)
        wait.until("all roles have left it", lambda: not roles_of(second, first), 30)
        wait.until("the role is online", lambda: role(second, "web")["state"] == "online", 30)
        sanctum(second, "cluster", "node", "evict", first.label, "--yes")
        wait.until("the other one leads", lambda: status(second).get("leader") == second.label, 30)
        expect_equal([node["name"] for node in status(second)["nodes"]], [second.label])
        expect_equal(role(second, "web")["state"], "online")


@case(seconds=240)
def test_an_evicted_leader_transfers_its_leadership(context: Context) -> None:
    """The first eviction is requested on another node, and the second one on the leader itself."""
    with site(context, nodes=3) as place:
        place.start_nodes()
        form(place, "wide", witness=False)
        nodes = {node.label: node for node in place.nodes}
        for is_own in (False, True):
            leader = nodes.pop(status(next(iter(nodes.values())))["leader"])
            other = next(iter(nodes.values()))
            sanctum(other, "cluster", "node", "drain", leader.label)
            wait.until("all roles have left it", lambda: not roles_of(other, leader), 30)
            assert "cluster forget" not in sanctum(leader if is_own else other, "cluster", "node", "evict", leader.label, "--yes")
            # An election would take at least 7 s.
            wait.until("another node leads", lambda: status(other).get("leader") in nodes, 4)
