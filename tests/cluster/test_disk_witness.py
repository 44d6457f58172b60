"""A cluster of two nodes whose witness is a LUN of Linux's own iSCSI target."""

from __future__ import annotations

import contextlib
import hashlib
import json
import subprocess
import time

from cluster import guests
from cluster.clustered import ask, form, peek, role, sanctum, status, token
from cluster.failovers import AHEAD, FOLLOWER, LEADER, NAME
from cluster.lio import TARGET, array
from cluster.scene import told
from cluster.site import site
from cluster.two_servers import WITNESS_SIZE, add_disk, is_ready, set_witness, under_load
from harness import wait
from harness.model import MIB
from harness.runner import case
from vms.site import refused

HANG = 90


def until(what, condition):
    return wait.until(what, condition, HANG, 0.2)


def checks(node):
    health = json.loads(sanctum(node, "health", "--json", check=False))
    return {(check["name"], check["subject"]) for check in health["checks"] if check["name"].startswith("witness")}


def leader_and_follower(place):
    until("the leader runs the witness", lambda: is_ready(place))
    one, other = place.nodes
    return (one, other) if peek(one)["leader"] == one.label else (other, one)


def commit(node, name):
    sanctum(node, "cluster", "role", "add", name, "--program", "/bin/sleep", "--", "infinity")


@contextlib.contextmanager
def counting_vm(pair):
    """A VM on the array. QEMU pauses it at an I/O error, so it counts only while there is none."""
    with guests.Counter(pair.place, pair.served.image("system")) as counter:
        add_disk(pair.place.nodes[0], pair.served, "system", portals=2)
        guests.add_machine(pair.place, "vm", guests.definition("system"))
        counter.goes_on(HANG)
        yield counter


def lose(context, pair, notes, counter, kind, fault):
    """The role's owner is lost. The role fails over, and the VM on the other node runs on."""
    place = pair.place
    victim, survivor = pair.prepare(kind)
    if role(survivor, "vm")["node"] != survivor.label:
        sanctum(survivor, "vm", "migrate", "vm", survivor.label)
    counter.goes_on()
    notes.goes_on()
    starts, counter.longest, begin = counter.starts, 0.0, time.time()
    faults = {
        "power": lambda: pair.power_off(victim, survivor, kind),
        "freeze": victim.freeze,
        "isolate": lambda: place.isolate(victim),
    }
    faults[fault]()
    seconds = pair.answered(survivor, begin)
    notes.goes_on(HANG)
    assert peek(survivor)["disk_witness"]["holder"] == survivor.label
    if fault == "freeze":
        victim.thaw()
    if fault == "isolate":
        until("the isolated node has no quorum", lambda: not peek(victim)["quorum"])
    pair.rejoin(victim, survivor)
    assert pair.settle()[0] is survivor
    counter.goes_on()
    assert (counter.starts, role(survivor, "vm")["node"]) == (starts, survivor.label)
    context.note(f"{kind}, {fault}: address after {seconds:.1f} s, the VM's longest pause {counter.longest:.2f} s")


@case(seconds=400)
def test_the_holder_loses_power_or_freezes(context):
    with under_load(context, portals=2) as (pair, notes), counting_vm(pair) as counter:
        lose(context, pair, notes, counter, AHEAD, "power")
        lose(context, pair, notes, counter, LEADER, "freeze")


@case(seconds=900)
def test_long_either_node_is_lost_in_every_way(context):
    with under_load(context, portals=2) as (pair, notes), counting_vm(pair) as counter:
        for kind in (LEADER, FOLLOWER):
            for fault in ("power", "freeze", "isolate"):
                lose(context, pair, notes, counter, kind, fault)


@case(seconds=400)
def test_long_the_holder_wins_a_split(context):
    with under_load(context) as (pair, notes):
        for kind in (LEADER, FOLLOWER):
            pair.prepare(kind)
            holder, other = leader_and_follower(pair.place)
            pair.place.cut(holder, other)
            until("the other node has no quorum", lambda other=other: not peek(other)["quorum"])
            until("the holder has the role", lambda holder=holder: role(holder, NAME).get("node") == holder.label)
            notes.goes_on(HANG)
            commit(holder, kind)
            assert peek(holder)["disk_witness"]["holder"] == holder.label
            assert not peek(other)["quorum"]
            pair.rejoin(other, holder)


@case(seconds=600)
def test_long_the_array_stalls_and_then_forgets_its_reservations(context):
    with under_load(context, portals=2) as (pair, notes), counting_vm(pair) as counter:
        place, served = pair.place, pair.served
        leader, follower = leader_and_follower(place)
        with served.frozen():
            wanted = {("witness-lost", "disk"), ("witness-disk", leader.label), ("witness-disk", follower.label)}
            until("health reports the witness", lambda: checks(leader) == wanted)
            commit(follower, "without-the-lun")
        pair.settle()
        notes.goes_on(HANG)
        counter.goes_on(HANG)
        assert counter.starts == 1
        until("health is clear", lambda: not checks(leader))

        served.power_off()
        served.power_on()
        notes.goes_on(HANG)
        counter.goes_on(HANG)
        pair.settle()
        for lun in served.luns:
            assert "Initiator: iqn" in served.holder(lun), lun
        context.note(f"the VM has started {counter.starts} times")
        lose(context, pair, notes, counter, LEADER, "power")


@contextlib.contextmanager
def witnessed(context, **luns):
    """Two nodes without a witness or roles, and an array with the blank LUN `witness`."""
    sizes = {"witness": WITNESS_SIZE, **luns}
    with site(context) as place, array(place, sizes) as served, told(context, place):
        place.start_nodes()
        form(place, witness=False)
        yield place, served


def boot(place, node):
    place.power_on(node)
    node.serve()


@case(seconds=300)
def test_a_node_that_was_off_gets_the_last_commits_from_the_lun(context):
    """The partition in time. Then the LUN is lost too."""
    with witnessed(context) as (place, served):
        set_witness(place.nodes[0], served)
        first, second = leader_and_follower(place)
        place.power_off(second)
        until("the node is down", lambda: any(node["state"] == "down" for node in peek(first)["nodes"]))
        commit(first, "late")
        place.power_off(first)
        boot(place, second)
        until("the late role runs", lambda: ("late", "online", second.label) in [(it["name"], it["state"], it.get("node")) for it in peek(second)["roles"]])

        served.power_off()
        until("the quorum is lost", lambda: not peek(second)["quorum"])
        sanctum(second, "cluster", "force-quorum", "--yes")
        commit(second, "forced")
        assert "disk_witness" not in status(second)


@case(seconds=400)
def test_long_planned_stops_keep_the_quorum(context):
    with witnessed(context) as (place, served):
        set_witness(place.nodes[0], served)
        leader, follower = leader_and_follower(place)
        leader.kill_service()
        leader.serve()
        leader, follower = leader_and_follower(place)
        leader.service.stop()
        until("the other node leads", lambda: peek(follower).get("leader") == follower.label)
        commit(follower, "alone")
        for node in place.nodes:
            place.power_off(node)
        served.power_off()
        for node in place.nodes:
            boot(place, node)
        served.power_on()
        leader, follower = leader_and_follower(place)
        place.power_off(leader)
        until("the other node leads", lambda: peek(follower).get("leader") == follower.label)
        commit(follower, "after-a-cold-start")


def copy(source, target):
    subprocess.run(["cp", "--sparse=always", source, target], check=True)


@case(seconds=400)
def test_long_a_rolled_back_lun_does_not_vote(context):
    with witnessed(context) as (place, served):
        set_witness(place.nodes[0], served)
        leader, follower = leader_and_follower(place)
        snapshot = context.directory / "snapshot"
        with served.frozen():
            copy(served.image("witness"), snapshot)
        place.power_off(follower)
        commit(leader, "after-the-snapshot")
        boot(place, follower)
        leader, follower = leader_and_follower(place)
        served.power_off()
        copy(snapshot, served.image("witness"))
        served.power_on()
        until("the witness is refused", lambda: "restored from a backup" in sanctum(leader, "cluster", "events"))
        until("health reports the witness", lambda: ("witness-lost", "disk") in checks(leader))
        set_witness(leader, served)
        leader, follower = leader_and_follower(place)
        place.power_off(leader)
        until("the other node leads", lambda: peek(follower).get("leader") == follower.label)
        assert role(follower, "after-the-snapshot")


def digest(served, lun):
    """Of the parts that a witness or a test of fencing would write."""
    with served.image(lun).open("rb") as image:
        head = image.read(8 * MIB)
        image.seek(-4 * MIB, 2)
        return hashlib.sha256(head + image.read()).hexdigest()


def is_blank(served, lun):
    with served.image(lun).open("rb") as image:
        return not any(image.read(16 * MIB))


@case(seconds=300)
def test_luns_that_are_in_use_are_refused_unchanged(context):
    marks = {"ntfs": (3, b"NTFS    "), "vmfs": (MIB, bytes.fromhex("0dd001c0"))}
    luns = {"ntfs": WITNESS_SIZE, "vmfs": WITNESS_SIZE, "small": 64 * MIB, "data": WITNESS_SIZE}
    with witnessed(context, **luns) as (place, served):
        node = place.nodes[0]
        for lun, (offset, mark) in marks.items():
            with served.image(lun).open("r+b") as image:
                image.seek(offset)
                image.write(mark)
        add_disk(node, served, "data")
        for lun, reason in {"ntfs": "NTFS", "vmfs": "VMFS", "small": "needs 2 GB", "data": "data"}.items():
            before = digest(served, lun)
            assert reason in refused(node, "cluster", "witness", "set", "--disk", TARGET, *served.options(lun))
            assert digest(served, lun) == before
            assert "No SPC-3 Reservation" in served.holder(lun)
        assert [voter["witness"] for voter in status(node)["voters"]] == [False]
        set_witness(node, served)
        assert "witness" in refused(node, "cluster", "disk", "add", "other", "--target", TARGET, *served.options("witness"))
        leader_and_follower(place)


@case(seconds=500)
def test_long_the_witness_is_replaced_and_removed(context):
    with witnessed(context, second=WITNESS_SIZE) as (place, served):
        node = place.nodes[0]

        def witnesses():
            return [voter["name"] for voter in status(node)["voters"] if voter["witness"]]

        place.start_san()
        sanctum(node, "cluster", "witness", "set", token(place.san, "witness"))
        set_witness(node, served)
        assert witnesses() == ["disk"]
        assert "erase LUN 0" in set_witness(place.nodes[1], served, "second", portals=2)
        assert (status(node)["disk_witness"]["lun"], is_blank(served, "witness")) == (1, True)
        assert "No SPC-3 Reservation" in served.holder("witness")
        report = ask(node, "cluster", "validate", "--only=quorum")
        assert {finding["verdict"] for finding in report["findings"]} == {"ok"}
        sanctum(node, "cluster", "witness", "set", token(place.san, "witness"))
        assert (witnesses(), is_blank(served, "second")) == (["san"], True)
        set_witness(node, served)
        sanctum(node, "cluster", "witness", "remove")
        assert (witnesses(), is_blank(served, "witness")) == ([], True)
        set_witness(node, served)
        sanctum(node, "cluster", "destroy", "--yes")
        assert is_blank(served, "witness")
        assert "No SPC-3 Reservation" in served.holder("witness")
