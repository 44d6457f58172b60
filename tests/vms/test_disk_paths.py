"""Disks on vhost-user, with Debian 13's QEMU. `SANCTUM_QEMU=10` runs all other VM cases on that path."""

import os
import re
import signal
import subprocess
import time
from pathlib import Path

import pytest

from cluster.clustered import ask, sanctum
from cluster.guests import FAST_WRITES, there_is
from guest import newer_qemu
from harness import programs, wait
from machines.outside import give_newer_qemu
from vms import changing
from vms.changing import DISK, VM, count, keeps_writing, settled, start_counter, two_pools, vm
from vms.site import disk_file, pooled
from vms.test_disk_moves import OTHER


def paths(place):
    guest = ask(changing.survivor(place), "vm", "show", VM).get("guest") or {}
    return [(path["transport"], path["why"]) for path in guest.get("disk-paths", [])]


def uses(place, *transports):
    wait.until(f"the disks use {transports}", lambda: tuple(one for one, _ in paths(place)) == transports, 30, 0.2)


def attach_processes(node):
    lines = {pid: Path(f"/proc/{pid}/cmdline") for pid in node.node.pids()}
    return [pid for pid, line in lines.items() if line.exists() and line.read_text().split("\0")[1:2] == ["attach"]]


@pytest.mark.skipif(os.environ.get("SANCTUM_QEMU") == "10", reason="needs a node without the driver")
@pytest.mark.timeout(300)
def test_a_disk_returns_to_vhost_user_after_each_change(context):
    """The second node has no driver. A move must leave the old copy alone, and copy no holes."""
    with two_pools(context) as place:
        new, old = place.nodes
        give_newer_qemu(new)
        start_counter(place, f"--preferred-owner={new.label}", "--machine-type=pc-q35-7.2", "--cpu-model=qemu64")
        assert "disk 0: vhost-user" in vm(place, "show", VM)
        assert keeps_writing(place) == 1

        vm(place, "snapshot", VM, "keep", "--yes")
        vm(place, "disk", "move", VM, DISK, "--pool=other")
        uses(place, "vhost-user")
        with disk_file(place, f"{DISK}-old").open("rb") as previous:
            before = count(previous.fileno())
            assert keeps_writing(place, "other") == 1
            assert count(previous.fileno()) == before
        assert disk_file(place, DISK, "other").stat().st_blocks * 512 < 2 * len(changing.PAYLOAD)
        vm(place, "disk", "resize", VM, DISK, "--size=300M")
        vm(place, "disk", "add", VM, "--size=8M", "--pool=main")
        uses(place, "vhost-user", "vhost-user")

        vm(place, "migrate", VM, old.label)
        assert all(transport == "nbd" and "Debian 13" in why for transport, why in paths(place)), paths(place)
        assert keeps_writing(place, "other") == 1
        vm(place, "migrate", VM, new.label)
        uses(place, "vhost-user", "vhost-user")
        assert keeps_writing(place, "other") == 1


@pytest.mark.timeout(300)
def test_a_dead_attach_process_restarts_its_vm_and_private_memory_keeps_nbd(context):
    with two_pools(context) as place:
        for node in place.nodes:
            give_newer_qemu(node)
        start_counter(place)
        uses(place, "vhost-user")
        assert keeps_writing(place) == 1
        os.kill(*attach_processes(settled(place)), signal.SIGKILL)
        with disk_file(place, DISK).open("rb") as disk:
            wait.until("the VM restarts", lambda: count(disk.fileno())[1] == 2, 120, 0.2)
        settled(place)
        uses(place, "vhost-user")

        vm(place, "stop", VM, "--force")
        vm(place, "set", VM, "--private-memory=on")
        vm(place, "start", VM)
        assert paths(place) == [("nbd", "the VM has private memory")]


@pytest.mark.timeout(600)
def test_long_qemu_survives_many_switches_under_load(context):
    """QEMU can abort when it deletes a vhost-user node while its I/O thread is preempted, which takes busy cores."""
    with two_pools(context) as place:
        for _ in range(2):
            busy = context.cleanup.enter_context(subprocess.Popen(["sh", "-c", "while :; do :; done"]))
            context.cleanup.callback(busy.kill)
        for node in place.nodes:
            give_newer_qemu(node)
        start_counter(place, rate=FAST_WRITES)
        for pool in ("other", "main") * 12:
            uses(place, "vhost-user")
            assert keeps_writing(place, OTHER[pool]) == 1
            vm(place, "disk", "move", VM, DISK, f"--pool={pool}")
        assert keeps_writing(place) == 1


@pytest.mark.timeout(300)
def test_long_an_attach_process_does_not_grow_with_guest_memory(context):
    with two_pools(context) as place:
        for node in place.nodes:
            give_newer_qemu(node)
        start_counter(place)
        used = []
        for memory in ("32M", "8G"):
            vm(place, "stop", VM, "--force")
            vm(place, "set", VM, f"--memory={memory}")
            vm(place, "start", VM)
            uses(place, "vhost-user")
            keeps_writing(place)
            [pid] = attach_processes(settled(place))
            status = Path(f"/proc/{pid}/status").read_text()
            used.append(sum(int(re.search(rf"{key}:\s+(\d+)", status)[1]) for key in ("RssAnon", "RssShmem", "VmPTE")))
            flags = re.findall(r"memfd:sanctum-guest.*?VmFlags:([^\n]*)", Path(f"/proc/{pid}/smaps").read_text(), re.DOTALL)
            assert flags and not any("lo" in each.split() for each in flags), "the guest's memory is locked"
        context.note(f"KiB of the attach process, for 32 MiB and 8 GiB: {used}")
        assert used[1] < used[0] + 2048


@pytest.mark.timeout(600)
def test_long_a_vm_of_the_previous_release_migrates_onto_vhost_user_and_back(context):
    if not (previous := os.environ.get("SANCTUM_PREVIOUS")):
        pytest.skip("SANCTUM_PREVIOUS is not set")
    with pooled(context, secure_boot=False, programs=Path(previous)) as place:
        new, old = place.nodes
        for node in place.nodes:
            node.run(newer_qemu.install_command())
        start_counter(place, f"--preferred-owner={old.label}")
        new.kill_service()
        new.install(programs.directory())
        new.serve()
        wait.until("the node is back", lambda: all(one["state"] == "up" for one in ask(old, "cluster", "status")["nodes"]), 90)
        for node, transports in ((new, ["vhost-user"]), (old, []), (new, ["vhost-user"])):
            sanctum(node, "vm", "migrate", VM, node.label, seconds=180)
            uses(place, *transports)
            assert keeps_writing(place) == 1


@pytest.mark.timeout(300)
def test_long_a_vm_that_uses_all_its_memory_stops_without_an_error(context):
    """The kernel needs seconds to free the shared memory, in QEMU or in the attach process."""
    with two_pools(context) as place:
        for node in place.nodes:
            give_newer_qemu(node)
        start_counter(place)
        vm(place, "stop", VM, "--force")
        vm(place, "set", VM, "--memory=12G")
        vm(place, "start", VM)
        uses(place, "vhost-user")
        node = settled(place)
        descriptors = Path(f"/proc/{changing.process(node, 'qemu-system-x86_64')}/fd").iterdir()
        memory = next(one for one in descriptors if "sanctum-guest" in str(one.readlink()))
        subprocess.run(["fallocate", "--length=12G", memory], check=True, timeout=120)
        begin = time.monotonic()
        vm(place, "stop", VM, "--force")
        context.note(f"stopped in {time.monotonic() - begin:.1f} s")
        assert not there_is(node)
        assert [event["message"] for event in ask(node, "cluster", "events") if event["severity"] == "critical"] == []
