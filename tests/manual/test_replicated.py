"""The page about replicated storage, and reboots under systemd."""

import contextlib
import re
import time

import pytest

from harness import wait
from manual import pages
from manual.test_vms import query
from storage.disks import Disks
from storage.load import Guest, Ledger, guest_image
from storage.office import SECONDS

pytestmark = pytest.mark.timeout(1200)
HOSTS = ("node1", "node2", "host1")


class Hosts:
    """Each server has the disks `sdb` to `sde`."""

    def __init__(self, site, cleanup):
        self.site, self.enabled = site, {}
        self.disks = {name: Disks(site.host(name).machine) for name in HOSTS}
        for name, disks in self.disks.items():
            cleanup.callback(disks.delete)
            disks.boot()
            for _ in range(4 * name.startswith("node")):
                disks.add()

    def follow(self, commands):
        def devices(match):
            return match[1] + ":" + ",".join(self.disks[match[1]].devices["bcde".index(name[2])] for name in match[2].split(","))

        return self.site.follow(pages.Command(one.host, re.sub(r"(node\d):(sd[\w,]+)", devices, one.line)) for one in commands)

    def power_off(self, *names):
        for name in names:
            script = "ls .config/systemd/user/multi-user.target.wants | grep ^sanctum; for n in 0 1 2; do ip link set eth$n down; done"
            self.enabled[name] = self.site.host(name).check(script).split()
        for name in names:
            self.site.host(name).machine.power_off()
            self.disks[name].detach()

    def shut_down(self, *names):
        for name in names:
            self.site.host(name).check("systemctl start --no-block shutdown.target")
        for name in names:
            running = "pgrep '^(sanctumd|ceph-)' || true"
            wait.until(f"{name} stops", lambda: not self.site.host(name).check(running), 2 * SECONDS, 0.5)  # noqa: B023
        self.power_off(*names)

    def boot(self, name):
        """Starts only the units that were enabled."""
        host = self.site.boot(self.site.host(name).machine)
        self.disks[name].boot()
        for other in map(self.site.host, HOSTS):
            if other.machine.node:
                other.check("ip neighbour flush all")
        host.check(f"systemctl start {' '.join(self.enabled[name])}")

    def settle(self):
        for host in map(self.site.host, HOSTS[:2]):
            wait.until("all hosts may reboot", lambda: all(one["may_reboot"] for one in query(host, "storage status")["hosts"]), SECONDS, 1)  # noqa: B023


@pytest.fixture
def hosts(site):
    with contextlib.ExitStack() as cleanup:
        yield Hosts(site, cleanup)


def test_long_examples(site, hosts):
    outputs = hosts.follow(pages.commands("replicated-storage"))
    assert "healthy" in outputs["node1# sanctum storage status"]
    desk = site.host("desk", installed=False)
    lun = "iscsi://10.0.1.{}/iqn.2026-01.com.example:csv1/0"
    desk.check(f"qemu-io -f raw -c 'write -P 7 0 1M' {lun.format(11)}")
    hosts.power_off("node1")
    wait.until("the takeover", lambda: {it.get("owner") for it in query(site.host("node2"), "gateway status")["luns"]} == {"node2"}, SECONDS, 1)
    desk.check(f"qemu-io -f raw -c 'read -P 7 0 1M' {lun.format(12)}")


def test_long_reboots_and_a_power_loss(site, hosts):
    hosts.follow(pages.commands("replicated-storage", "Create the storage"))
    data = Ledger("data", [site.host(name).machine for name in HOSTS])
    for name in HOSTS:
        (site.host(name).machine.srv / "data.ledger").hardlink_to(data.path)
    first = site.host("node1")
    first.write("web.raw", guest_image())
    for command in (*data.commands("/srv/data.ledger"), "vm import web web.raw --memory 32M --cpus 1 --bios --bus virtio --start"):
        first.check(f"sanctum {command}")
    data.verify()

    pauses = []
    for name, other in (("node1", "node2"), ("node2", "node1"), ("host1", "node1")):
        with Guest(site.host(other).machine, "web") as guest:
            hosts.shut_down(name)
            down, began = guest.pause(), time.time()
            data.verify()
            hosts.boot(name)
            hosts.settle()
            pauses += [down, guest.pause(began)]
            print(f"{name}: the VM paused for {down:.1f} s at the shutdown, and {pauses[-1]:.1f} s at the return")

    site.host("node1").check("sanctum vm stop web --force")
    hosts.shut_down("node1", "node2")
    hosts.boot("node1")
    hosts.boot("node2")
    data.verify()
    hosts.settle()
    assert not data.lines("error")

    site.host("node1").check("sanctum vm start web")
    hosts.power_off(*HOSTS)
    began = time.time()
    for name in HOSTS:
        hosts.boot(name)
    print(f"total power loss: paused for {data.verify(began):.1f} s")
    hosts.settle()
    wait.until("the VM runs", lambda: query(site.host("node1"), "vm show web")["state"] == "online", SECONDS, 1)
    with Guest(site.host("node1").machine, "web"):
        assert max(pauses) <= 2, pauses
