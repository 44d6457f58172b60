"""Disks that move to another pool."""

from __future__ import annotations

import os
import signal
from pathlib import Path

from cluster.clustered import add_disk, is_whole, peek, sanctum
from cluster.guests import FAST_WRITES
from cluster.judge import image_of
from cluster.site import Site
from harness import wait
from harness.model import MIB
from harness.runner import Context, case
from testbed.fabric import Process
from vms import changing
from vms.changing import DISK, VM, contents, count, interrupt, keeps_writing, settled, start_counter, two_pools, vm
from vms.site import BRIDGE, disk_file, pool_directory, refused

OTHER = {"main": "other", "other": "main"}


def slow_move(place: Site) -> Process:
    """Starts a move that would take minutes."""
    owner = settled(place)
    with changing.qemu_events(owner) as events:
        move = owner.start(
            [str(owner.programs / "sanctum"), "vm", "disk", "move", VM, DISK, "--pool=other", "--bandwidth=8K"]
        )
        assert "running" in events
    return move


def fails(place: Site, move: Process, reason: str) -> None:
    assert move.popen.wait(90) != 0
    assert reason in move.output()
    wait.until("the copy is deleted", lambda: contents(place) == {"main": [DISK], "other": []}, 60, 0.3)


def one_copy_counts(place: Site) -> str:
    """Waits for the end of an interrupted move, deletes the old copy, and returns the disk's pool."""
    wait.until("the move ends", lambda: f"{DISK}-new" not in str(contents(place)), 90, 0.3)
    node = settled(place)

    def only_copy() -> str | None:
        sanctum(node, "cluster", "disk", "delete", f"{DISK}-old", "--yes", check=False)
        found = contents(place)
        return max(found, key=lambda pool: found[pool]) if sorted(found.values()) == [[], [DISK]] else None

    return wait.until("one copy is left", only_copy, 60, 0.3)


@case(seconds=300)
def test_a_disk_moves_while_the_guest_writes(context: Context) -> None:
    """A hand-made LUN and a copy with snapshots are kept. A move blocks migration, and can be canceled."""
    with two_pools(context, "normal") as place:
        node = place.nodes[0]
        add_disk(place, DISK, size=256 * MIB)
        changing.write_counter(image_of(place, DISK), FAST_WRITES)
        vm(place, "create", VM, f"--disk={DISK}", "--cpus=1", "--memory=32M", f"--nic={BRIDGE}")
        assert f"kept as cluster disk {DISK}-old" in vm(place, "disk", "move", VM, DISK, "--pool=main")
        assert keeps_writing(place) == 1
        assert image_of(place, DISK).exists()
        sanctum(node, "cluster", "disk", "remove", f"{DISK}-old")
        assert "already in that pool" in refused(node, "vm", "disk", "move", VM, DISK, "--pool=main")

        move = slow_move(place)
        assert "busy moving disk" in refused(node, "vm", "migrate", VM)
        assert "busy moving disk" in refused(node, "vm", "nic", "add", VM, BRIDGE)
        assert VM in refused(node, "cluster", "disk", "delete", f"{DISK}-new", "--yes")
        vm(place, "disk", "cancel-move", VM)
        fails(place, move, "canceled")

        vm(place, "disk", "move", VM, DISK, "--pool=other")
        assert contents(place) == {"main": [], "other": [DISK]}
        assert disk_file(place, DISK, "other").stat().st_blocks * 512 < len(changing.PAYLOAD) + 2 * MIB
        vm(place, "disk", "resize", VM, DISK, "--size=300M")
        vm(place, "snapshot", VM, "keep", "--yes")
        assert "it has snapshots" in vm(place, "disk", "move", VM, DISK, "--pool=main")
        assert contents(place) == {"main": [DISK], "other": [f"{DISK}-old"]}
        vm(place, "migrate", VM)
        settled(place)
        assert keeps_writing(place) == 1


@case(seconds=600)
def test_long_a_move_survives_a_service_restart_at_each_step(context: Context) -> None:
    with two_pools(context) as place:
        start_counter(place, rate=FAST_WRITES)
        pool = "main"
        for event in ("created", "ready", "STOP", "pending", "concluded", "RESUME"):
            owner, pool = settled(place), OTHER[pool]
            interrupt(owner, event, "disk", "move", VM, DISK, f"--pool={pool}")
            owner.serve()
            wait.until("the cluster is whole", lambda: is_whole(place), 60)
            assert one_copy_counts(place) == pool, event
            assert keeps_writing(place, pool) == 1, event


@case(seconds=600)
def test_long_one_copy_counts_after_a_node_failure_at_each_step(context: Context) -> None:
    with two_pools(context, "normal") as place:
        start_counter(place, rate=FAST_WRITES)
        pool = "main"
        for event in ("running", "ready", "pending", "concluded", "RESUME"):
            owner, boots = settled(place), keeps_writing(place, pool)
            directories = {name: pool_directory(place, name) for name in OTHER}
            interrupt(owner, event, "disk", "move", VM, DISK, f"--pool={OTHER[pool]}")
            place.power_off(owner)
            counts = {}
            for name, directory in directories.items():
                with next(directory.glob("*.img")).open("rb") as file:
                    counts[name] = count(file.fileno())[0]
            settled(place)
            before, pool = pool, one_copy_counts(place)
            context.note(f"{event}: {before} -> {pool}, counters {counts}")
            assert counts[pool] == max(counts.values()), event
            assert keeps_writing(place, pool) == boots + 1, event
            assert pool != before or event not in ("concluded", "RESUME")
            place.power_on(owner)
            owner.serve()

            def is_back(label: str = owner.label) -> bool:
                if any(node["state"] == "quarantined" for node in peek(place.nodes[0])["nodes"]):
                    sanctum(place.nodes[0], "cluster", "node", "resume", label)
                return is_whole(place)

            wait.until("the node is back", is_back, 90, 0.2)


@case(seconds=400)
def test_long_a_failed_destination_or_a_stop_ends_the_move(context: Context) -> None:
    with two_pools(context) as place:
        start_counter(place, rate=FAST_WRITES)
        owner = settled(place)
        assert owner.node
        source = changing.process(owner, "sanctumd", "attach")
        directory = Path(f"/proc/{source}/cmdline").read_text().split("\0")[3]
        move = slow_move(place)
        os.kill(changing.process(owner, "sanctumd", f"{directory}-2"), signal.SIGKILL)
        fails(place, move, "stays where it was")
        assert keeps_writing(place) == 1

        move = slow_move(place)
        place.san.kill_service()
        wait.until("the owner gives up", lambda: changing.there_is(owner).count("disk") == 1, 90, 0.3)
        place.san.serve()
        fails(place, move, "stays where it was")
        assert keeps_writing(place) == 1

        move = slow_move(place)
        vm(place, "stop", VM, "--force")
        fails(place, move, "stays where it was")
        vm(place, "start", VM)
        settled(place)
        assert keeps_writing(place) == 2


@case(seconds=400)
def test_long_all_disks_of_a_stopped_vm_move(context: Context) -> None:
    with two_pools(context) as place:
        start_counter(place, "--uefi", "--tpm", "--pool=main")
        disks = contents(place)["main"]
        assert len(disks) == 3
        assert "while the VM runs" in refused(place.nodes[0], "vm", "disk", "move", VM, f"{VM}-tpm", "--pool=other")
        vm(place, "stop", VM, "--force")
        for disk in disks:
            data = disk_file(place, disk).read_bytes()
            vm(place, "disk", "move", VM, disk, "--pool=other")
            is_equal = disk_file(place, disk, "other").read_bytes() == data
            assert is_equal, disk
        assert contents(place) == {"main": [], "other": disks}
        assert disk_file(place, DISK, "other").stat().st_blocks * 512 < len(changing.PAYLOAD) + 2 * MIB
        vm(place, "start", VM)
