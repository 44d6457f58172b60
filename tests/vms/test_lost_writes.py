"""A guest never continues after its SAN has lost writes. The tests write in place of an idle guest."""

import contextlib
import os
import subprocess
from pathlib import Path

import pytest

from cluster.clustered import ask, sanctum
from cluster.guests import owner
from cluster.judge import image_of
from cluster.site import STORAGE
from cluster.test_saving import has_memory, large_vm, wait_for_stage
from export.nbd_client import FLUSH, WRITE, Client
from harness import programs, wait
from vms.changing import DISK, VM, keeps_writing, process, qemu_events, settled, start_counter, two_pools, vm
from vms.site import BRIDGE, disk_file, pooled

_WRITE, _FLUSH = (WRITE, 1 << 20, 4096, bytes(4096)), (FLUSH,)


def qemu(node):
    return process(node, "qemu-system-x86_64", f"guest={VM}")


def succeeds(node, *commands):
    with contextlib.closing(Client(Path(f"/proc/{qemu(node)}/cwd/disk0.sock"), 90)) as disk:
        disk.go(b"")
        return all(disk.ask(*command) == 0 for command in commands)


def cut_the_power(place):
    place.power_off(place.san)
    place.power_on(place.san)
    place.san.serve()


def create_idle_vm(place):
    vm(place, "create", VM, "--disk=8M", "--pool=main", "--cpus=1", "--memory=32M", f"--nic={BRIDGE}")
    return qemu(settled(place))


def expect_restart(place, pid):
    wait.until("the VM stops", lambda: not Path(f"/proc/{pid}").exists(), 90, 0.2)
    assert succeeds(settled(place), _WRITE, _FLUSH)
    events = sanctum(place.nodes[0], "cluster", "events")
    assert "may have lost writes" in events, events


@pytest.mark.timeout(400)
def test_a_vm_restarts_only_if_the_san_may_have_lost_its_writes(context):
    """QEMU would repeat a failed flush until it succeeds."""
    with two_pools(context) as place:
        first = create_idle_vm(place)
        assert succeeds(settled(place), _WRITE, _FLUSH)
        cut_the_power(place)
        assert succeeds(settled(place), _FLUSH, _WRITE) and qemu(settled(place)) == first
        cut_the_power(place)
        expect_restart(place, first)


@pytest.mark.timeout(600)
def test_a_guest_is_not_saved_on_a_disk_that_has_lost_writes(context):
    """The SAN reports the loss while QEMU saves the guest, and QEMU ignores that."""
    with large_vm(context, timeout=120) as place:
        node = owner(place, VM)
        for each in place.nodes:
            place.slow(each, STORAGE, None)
        assert succeeds(node, _WRITE)
        place.power_off(place.san)
        stopping = node.start([str(node.programs / "sanctum"), "vm", "stop", VM])
        wait_for_stage(node, "saving")
        place.power_on(place.san)
        place.san.serve()
        assert stopping.popen.wait(180) != 0, stopping.output()
        context.note(stopping.output())
        with image_of(place, "memory").open("rb") as disk:
            assert not any(disk.read(4096)), "the guest could resume from this memory"
        sanctum(node, "vm", "start", VM, seconds=180)
        assert not has_memory(owner(place, VM))


@contextlib.contextmanager
def previous_release(context):
    if not (previous := os.environ.get("SANCTUM_PREVIOUS")):
        pytest.skip("SANCTUM_PREVIOUS is not set")
    with pooled(context, secure_boot=False, programs=Path(previous)) as place:
        yield place


def upgrade(place):
    for node in place.nodes:
        node.kill_service()
        node.install(programs.directory())
        node.serve()
        wait.until("both nodes are up", lambda n=node: all(one["state"] == "up" for one in ask(n, "cluster", "status")["nodes"]), 90)


@pytest.mark.timeout(600)
def test_long_a_vm_that_the_previous_release_started_restarts_too(context):
    with previous_release(context) as place:
        first = create_idle_vm(place)
        upgrade(place)
        assert succeeds(settled(place), _WRITE) and qemu(settled(place)) == first
        cut_the_power(place)
        expect_restart(place, first)


@pytest.mark.timeout(600)
def test_long_a_vm_whose_loss_the_previous_release_ignored_restarts_after_the_upgrade(context):
    with previous_release(context) as place:
        first = create_idle_vm(place)
        assert succeeds(settled(place), _WRITE)
        cut_the_power(place)
        assert not succeeds(settled(place), _FLUSH)
        assert succeeds(settled(place), _FLUSH) and qemu(settled(place)) == first
        upgrade(place)
        expect_restart(place, first)


@pytest.mark.timeout(600)
def test_long_a_failed_request_to_an_attach_process_of_the_previous_release_is_not_repeated(context):
    """A failed write stands for a loss that the process could not log."""
    with previous_release(context) as place:
        start_counter(place)
        first = qemu(settled(place))
        upgrade(place)
        assert keeps_writing(place) == 1 and qemu(settled(place)) == first
        image = disk_file(place, DISK)
        with qemu_events(settled(place)) as events:
            subprocess.run(["chattr", "+i", image], check=True)
            try:
                assert "BLOCK_IO_ERROR" in events
            finally:
                subprocess.run(["chattr", "-i", image], check=True)
        expect_restart(place, first)
        assert keeps_writing(place) == 2
