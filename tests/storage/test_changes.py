"""Adds, replaces and removes disks and servers while a role and a VM write."""

import pytest

from harness import wait
from storage.load import Guest, create_vm, place, writer
from storage.office import POOL, SECONDS

pytestmark = pytest.mark.timeout(1500)
TIB = 1 << 40


def sizes(host):
    (pool,) = host.ceph("osd pool ls detail")
    return pool["size"], pool["min_size"]


def keys(host):
    return {user["key"] for user in host.ceph("auth ls")["auth_dump"]} | {host.sh("grep -o 'AQ.*' /var/lib/sanctum/ceph/mon/keyring")}


def monitors(host):
    return sorted(name.partition("-")[2] for name in host.ceph("quorum_status")["quorum_names"])


@pytest.mark.parametrize("office", [16, 18], indirect=True)
def test_long_one_server_grows_to_three_and_shrinks(office):
    a, b, c = office.servers
    office.form(a)
    a.run("site add-pool main --path /srv/pool")
    create_vm(a, "web", "main")
    with Guest(a.machine, "web") as guest:
        a.run(f"site add {b.prepare()} {office.witness.prepare()}")
        a.run("storage create --yes " + " ".join(f"--disk {host.disks.add()}" for host in (a, a, b, b)))
        a.run(f"vm disk move web web-disk0 --pool {POOL}")
        data = writer(office, "data", a, b)
        with data.undisturbed("third server"):
            a.run(f"site add {c.prepare()}")
            a.run(f"storage disk add {c.disks.add(32 << 30)} --yes")
        assert (sizes(a), monitors(a)) == ((3, 2), [a.name, b.name, c.name])
        assert not (office.witness.machine.data / "ceph").exists()
        assert a.ask(f"pool show {POOL}")["quota"] > 23 << 30
        office.settle()
        with data.undisturbed("two servers again"):
            a.run(f"storage disk remove {c} --yes")
            a.run(f"site remove {c} --yes")
        assert (sizes(a), monitors(a)) == ((4, 2), [a.name, b.name, office.witness.name])
        assert not (c.machine.data / "ceph").exists()
        print(f"the VM paused for {guest.pause():.1f} s")
    office.settle()


@pytest.mark.parametrize("office", [16, 18], indirect=True)
def test_long_a_dead_server_is_replaced(office):
    """The new server has the name, the addresses and the disks of the old one."""
    a, b = office.build()
    data = writer(office, "data", b, a)
    old_keys = keys(a)
    with data.undisturbed("replacement"):
        a.power_off()
        office.await_state("excluded", a)
        wait.until("the node is down", lambda: "down" in b.run("cluster node list"), SECONDS)
        b.run(f"site remove {a} --force --yes")
        a.reinstall()
        b.run(f"site add {a.prepare()}")
        office.await_state("degraded", by=b)
        disks = f"{a}:{','.join(a.disks.devices)}"
        b.refuses(f"storage disk add {disks} --yes", "--wipe")
        b.run(f"storage disk add {disks} --wipe --yes")
        office.settle()
    assert not old_keys & keys(a) and "replicas-keys" not in office.checks()
    assert len(office.status()["hosts"]) == 3 and b.ceph("osd ls") == [2, 3, 4, 5]
    b.power_off()
    data.verify()


def test_long_a_replacement_with_other_addresses_needs_a_migration(office):
    a, b = office.build()
    c, data = office.servers[2], writer(office, "data", b, a)
    a.power_off()
    office.await_state("excluded", a)
    wait.until("the node is down", lambda: "down" in b.run("cluster node list"), SECONDS)
    b.run(f"site remove {a} --force --yes")
    b.run(f"site add {c.prepare()}")
    place("data", c, b)
    b.run(f"storage disk add {c.disks.add()} {c.disks.add()} --yes")
    office.settle()
    assert "data has no other path" in office.status()[b.name]["needed_because"]
    wait.until("health reports it", lambda: "replicas-paths" in office.checks(), SECONDS, 1)
    place("data", b, b)
    wait.until("the warning ends", lambda: "replicas-paths" not in office.checks(), SECONDS, 1)
    with data.undisturbed("gateway"):
        b.kill("san")


def test_long_removed_hosts_are_reused(office):
    (a, b), witness = office.build(), office.witness
    for host, cleanup in ((witness, ["cluster forget --witness-of office"]), (a, ["cluster forget", "gateway leave --force"])):
        host.power_off()
        if host is witness:
            wait.until("the witness is down", lambda: "witness-lost" in office.checks(), SECONDS, 1)
            assert f"the monitor of {witness} is down" in office.await_state("degraded")["summary"]
            b.run("cluster witness remove")
        else:
            office.await_state("excluded", a)
            wait.until("the node is down", lambda: "down" in b.run("cluster node list"), SECONDS)
        assert "storage forget" in str(b.ask(f"site remove {host} --force --yes"))
        host.boot()
        for command in (*cleanup, "site leave", "storage forget"):
            host.run(f"{command} --yes")
        b.run(f"site add {host.run(f'site prepare {host.listen}')}")
        if host is a:
            a.run(f"storage disk add {a}:{','.join(a.disks.devices)} --wipe --yes")
        wait.until("the keys are new", lambda: "replicas-keys" not in office.checks() and not office.status()["step"], 2 * SECONDS, 1)
        office.settle()
    a.run(f"storage destroy --confirm {POOL}")
    a.run("storage create --yes " + " ".join(f"--disk {host}:{','.join(host.disks.devices)}" for host in (a, b)))


def test_long_disks_are_added_replaced_and_removed(office):
    a, b = office.build(disks=1, flags="--copies 2", size=TIB)
    assert sizes(a) == (2, 1)
    data = writer(office, "data", b, a)
    with data.undisturbed("disk changes"):
        a.refuses("storage set --copies 4 --yes", "only one disk")
        a.run(f"storage disk add {a.disks.add(TIB)} {b.disks.add(TIB)} {b.disks.add(TIB)} --copies 4 --yes")
        assert sizes(a) == (4, 2)
        groups = [osd["pgs"] for osd in a.ceph("osd df")["nodes"] if osd["name"] in b.osds()]
        assert max(groups) - min(groups) <= 2, groups
        a.ceph("osd set norecover")
        a.machine.start(a.words("storage disk remove osd.1 --yes"))
        wait.until("the removal runs", lambda: office.status()["step"] == "copy data", SECONDS, 1)
        a.machine.start(a.words(f"storage disk add {b}:{b.disks.devices[0]} --yes"))
        wait.until("it is canceled", lambda: office.status()[b.name]["disks"][0]["state"] == "up", SECONDS, 1)
        a.ceph("osd unset norecover")
        a.refuses(f"storage disk replace osd.0 {a}:{a.disks.devices[0]} --wipe --yes", "may still be needed")
        a.run(f"storage disk replace osd.0 {a.disks.add(TIB)} --yes")
        a.run(f"storage disk remove {b}:{b.disks.devices[0]} --yes")
    assert a.ceph("osd ls") == [2, 3, 4, 5]
    assert [disk["contents"] for host in a.ask("storage disk list")["unused"] for disk in host["disks"] if "loop" in disk["name"]] == [None] * 2
    office.settle()
