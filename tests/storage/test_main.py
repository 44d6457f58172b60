"""The main cases: two servers with a witness, and three servers."""

import sys
import time

import pytest

from harness import programs, wait
from storage import demo
from storage.load import Guest, create_vm, writer
from storage.office import POOL, SECONDS

pytestmark = pytest.mark.timeout(900)


def two_servers(office):
    """A dies, B writes, B dies, A returns: nothing is served until B is back."""
    a, b = office.build()
    view = office.await_state("healthy")
    assert (view["copies"], view["usable"]) == (4, 16 << 30) and 0 < view["free"] < view["usable"]
    wait.until("any host may reboot", lambda: all(host["may_reboot"] for host in office.status()["hosts"]), SECONDS)
    assert b.ask(f"pool show {POOL}")["quota"] // (1 << 20) in (12287, 12288)
    data = writer(office, "data", b, a)
    a.refuses(f"storage destroy --confirm {POOL}", "still has the devices")
    a.refuses(f"site remove {b} --yes", "part of the replicated storage")
    a.refuses(f"storage disk remove {b.osds()[0]} --yes", "only one disk")
    a.refuses("storage forget --yes", "may still be part")

    with data.undisturbed("power cut"):
        a.power_off()
    view = office.await_state("degraded")
    assert (view["copies"], view[a.name]["state"]) == (2, "excluded") and view[a.name]["behind_since"]
    assert not view[b.name]["may_reboot"] and not view[office.witness.name]["may_reboot"]
    assert "is excluded from" in b.run("cluster events")
    b.refuses(f"storage recover --lost {a} --confirm {POOL}", "not known to need")

    b.power_off()
    a.boot()
    wait.until("the status names B", lambda: f"I/O waits for {b}" in office.status()["summary"], SECONDS, 0.5)
    a.refuses(f"site remove {b} --force --yes", "only current copy")
    data.stalls(5)
    b.boot()
    data.verify()
    office.settle()


def test_two_servers(office):
    two_servers(office)


@pytest.mark.parametrize("office", [18], indirect=True)
def test_long_two_servers(office):
    two_servers(office)
    assert all(" 18.2." in version for version in office.any.ceph("versions")["overall"])


@pytest.mark.parametrize("office", [16, 18], indirect=True)
def test_long_three_servers(office):
    a, b, c = office.build(servers=3, disks=1)
    assert office.await_state("healthy")["copies"] == 3
    data = writer(office, "data", c, a)
    create_vm(c, "web")
    victim = b if c.ask("vm show web")["node"] == a.name else a
    with Guest(c.machine, "web") as guest:
        with data.undisturbed("power cut"):
            began = time.time()
            victim.power_off()
        print(f"power cut: the VM paused for {guest.pause(began):.1f} s")
        assert office.await_state("degraded")["copies"] == 2
        wait.until("health reports it", lambda: {"replicas-missing", "replicas-host", "replicas-monitors"} <= office.checks(), SECONDS, 1)
        with data.undisturbed("return"):
            victim.boot()
            office.settle()
        with data.undisturbed("storage link"):
            for other in (a, b):
                office.place.cut(c.machine, other.machine, "storage")
            office.await_state("excluded", c)
        office.place.mend()
        office.settle()
        guest.pause()
    data.verify()


def test_long_demo(monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", ["demo", "--bin-dir", str(programs.directory())])
    assert demo.main() == 0
    assert "2 of 4" in capsys.readouterr().out
