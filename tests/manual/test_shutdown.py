"""Under systemd, a host's shutdown keeps the memory of VMs."""

import os
import shutil
import time
from pathlib import Path

import pytest

from harness import programs, wait
from manual.test_vms import query
from vms.test_slow_work import filling_guest

#: In `prove`, the save outlasts both limits of a shutdown: 22 and 27 minutes.
SECONDS = int(os.environ.get("SANCTUM_SLOW_SECONDS", "20")) * 3 // 2
VMS = ("mail", "web")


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


def create_vms(host):
    for name in VMS:
        host.check(f"sanctum cluster disk create {name}-memory --size 96M")
        host.check(f"sanctum vm create {name} --disk 1M --memory 32M --state-disk {name}-memory")
    assert {query(host, f"vm show {name}")["node"] for name in VMS} == {"node1", "node2"}


def count_saved(host):
    return host.check("head -qc 512 /srv/pool/*.img").count("identity")


def expect_only_mail_to_resume(host):
    wait.until("mail resumes", lambda: count_saved(host) == 1 and query(host, "vm show mail")["state"] == "online", 240, 1)
    assert query(host, "vm show web")["state"] == "offline"
    assert "save_error" not in query(host, "vm show mail")


@pytest.mark.timeout(900)
def test_the_pool_host_saves_the_vms_of_all_nodes(site):
    first, second = site.host("node1"), site.host("node2")
    first.check("sanctum site create office --pool-path /srv/pool")
    first.check("sanctum site add " + second.check("sanctum site prepare"))
    create_vms(first)

    shut_down(first)
    assert count_saved(first) == 2
    for name in VMS:
        assert "waiting for node1" in second.check(f"sanctum vm show {name}")
    # A stop that is requested in the meantime still holds after the boot.
    second.check("sanctum vm stop web")
    shut_down(second)

    for host in (second, first):
        host.check("systemctl start sanctum-san sanctum-node")
    expect_only_mail_to_resume(first)


def install(host, directory):
    """Replaces the programs. The host's own mounts hide some paths, so they travel through its home directory."""
    for name in ("sanctum", "sanctumd"):
        shutil.copy(directory / name, host.home / name)
        host.check(f"umount -l /usr/bin/{name}; mv {name} {name}.$$ && mount --bind {name}.$$ /usr/bin/{name}")
    host.check("systemctl try-restart sanctum-san sanctum-node")


@pytest.mark.timeout(900)
def test_long_the_pool_host_saves_the_vms_of_an_older_node(site):
    if not (previous := os.environ.get("SANCTUM_PREVIOUS")):
        pytest.skip("SANCTUM_PREVIOUS is not set")
    new, old = site.host("node1"), site.host("node2")
    for host in (new, old):
        install(host, Path(previous))
    for host, number in ((new, 11), (old, 12)):
        host.check(f"sanctum setup --non-interactive --role node --listen 10.0.2.{number} && systemctl start sanctum-node")
    # That release refuses a SAN with the name of a node.
    new.check("hostname san1 && install -d -o sanctum-san /srv/pool")
    addresses = "--portal 10.0.2.11:3260 --listen 10.0.2.11:7261 --console 127.0.0.1:7261"
    new.check(f"runuser -u sanctum-san -- sanctumd init --data-dir /var/lib/sanctum/san {addresses}")
    new.check("systemctl start sanctum-san && hostname node1")
    new.check("sanctum --socket /run/sanctum/san/api.sock pool create main --path /srv/pool")
    join, pool = (
        query(new, f"--socket /run/sanctum/{role}/api.sock host token --for {purpose}")["token"]
        for role, purpose in (("node", "join"), ("san", "pool"))
    )
    # The older node has the only vote, so it leads.
    old.check(f"sanctum cluster create --name office --address 10.0.1.100/24 --yes --node {join}")
    old.check(f"sanctum cluster pool add main --san {pool}")
    install(new, programs.directory())
    wait.until("both nodes run VMs", lambda: all("machines" in one and one["state"] == "up" for one in query(old, "cluster status")["nodes"]), 120, 1)
    create_vms(old)

    shut_down(new)
    assert count_saved(new) == 2
    # A shutdown right after the boot must not leave the VMs starting.
    new.check("systemctl start sanctum-san sanctum-node")
    shut_down(new)
    assert count_saved(new) == 2
    assert [query(old, f"vm show {name}")["state"] for name in VMS] == ["offline"] * 2
    old.check("sanctum vm stop web")
    new.check("systemctl start sanctum-san sanctum-node")
    expect_only_mail_to_resume(new)
