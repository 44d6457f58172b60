"""Under systemd, a host's shutdown keeps the memory of VMs."""

import os
import time

import pytest

from harness import wait
from manual.test_vms import query
from vms.test_slow_work import filling_guest

#: In `prove`, the save outlasts both limits of a shutdown: 22 and 27 minutes.
SECONDS = int(os.environ.get("SANCTUM_SLOW_SECONDS", "20")) * 3 // 2


@pytest.mark.timeout(600 + 2 * SECONDS)
def test_a_shutdown_waits_for_a_slow_save(site):
    host = site.host("node1")
    size = SECONDS // 2 + 8
    host.check(f"sanctum site create office --pool-path /srv/pool && sanctum cluster disk create memory --size {2 * size + 64}M")
    image = host.check("ls /srv/pool/*.img").strip()
    host.write("mail.raw", filling_guest(size).ljust(1 << 20, b"\0"))
    host.check(f"sanctum vm create mail --disk 1M --memory {size + 32}M --state-disk memory --offline")
    host.check(f"dd if=mail.raw conv=notrunc,fsync of=$(ls /srv/pool/*.img | grep -v {image}) && sanctum vm start mail")
    resident = f"grep -A5 -E '^Size: +{(size + 32) << 10} kB' /proc/$(pgrep ^qemu-system)/smaps | grep -m1 ^Rss"
    wait.until("the guest fills its memory", lambda: int(host.check(resident).split()[1]) >= size << 10, 300, 0.5)
    host.check("ip link set lo mtu 1500 && tc qdisc add dev lo root tbf rate 4mbit burst 64k latency 100ms")

    start = time.monotonic()
    host.check("systemctl start --no-block shutdown.target")

    def has_stopped():
        if time.monotonic() - start > SECONDS:
            host.check("tc qdisc del dev lo root || true")
        return host.check("systemctl is-active sanctum-node || true").strip() in ("inactive", "failed")

    wait.until("the node's service stops", has_stopped, SECONDS + 240, 5)
    print(f"shutdown in {time.monotonic() - start:.0f} s")
    assert time.monotonic() - start > SECONDS
    assert "identity" in host.check(f"head -c 512 {image}")

    host.check("systemctl start sanctum-san sanctum-node")
    wait.until("the VM resumes", lambda: "identity" not in host.check(f"head -c 512 {image}"), 240, 1)
    assert "save_error" not in query(host, "vm show mail")


def shut_down(host):
    host.check("systemctl start --no-block shutdown.target")
    states = "systemctl is-active sanctum-node sanctum-san || true"
    wait.until("the services stop", lambda: host.check(states).split() == ["inactive"] * 2, 180, 1)


@pytest.mark.timeout(900)
def test_the_pool_host_saves_the_vms_of_all_nodes(site):
    first, second = site.host("node1"), site.host("node2")
    first.check("sanctum site create office --pool-path /srv/pool")
    first.check("sanctum site add " + second.check("sanctum site prepare"))
    names = ("mail", "web")
    for name in names:
        first.check(f"sanctum cluster disk create {name}-memory --size 96M")
        first.check(f"sanctum vm create {name} --disk 1M --memory 32M --state-disk {name}-memory")
    assert {query(first, f"vm show {name}")["node"] for name in names} == {"node1", "node2"}

    def count_saved():
        return first.check("head -qc 512 /srv/pool/*.img").count("identity")

    shut_down(first)
    assert count_saved() == 2
    for name in names:
        assert "waiting for node1" in second.check(f"sanctum vm show {name}")
    # A stop that is requested in the meantime still holds after the boot.
    second.check("sanctum vm stop web")
    shut_down(second)

    for host in (second, first):
        host.check("systemctl start sanctum-san sanctum-node")
    wait.until("mail resumes", lambda: count_saved() == 1 and query(first, "vm show mail")["state"] == "online", 240, 1)
    assert query(first, "vm show web")["state"] == "offline"
    assert "save_error" not in query(first, "vm show mail")
