"""A VM with a state disk keeps its memory through slow links and service restarts, and a loss is reported."""

import contextlib
import subprocess
import time

import pytest

from cluster import efi
from cluster.clustered import add_disk, ask, peek, sanctum
from cluster.guests import BRIDGE, add_machine, definition, form_for_machines, owner, there_is
from cluster.judge import image_of
from cluster.site import STORAGE, site
from cluster.test_machines import _line
from harness import wait
from harness.model import MIB
from harness.runner import Context, case
from vms.site import refused
from vms.test_slow_work import filling_guest

#: MiB of memory that the guest fills.
FILLED = 36
STATE_DISK = 'kind.machine.memory-on = "memory"\n[resources.memory]\nkind = { type = "disk", disk = "memory" }\n'


@contextlib.contextmanager
def large_vm(context, timeout=30):
    """A VM that takes over 30 s to save. Its boot sector is erased, so it has its memory only if it has not booted again."""
    with site(context, bridge=BRIDGE) as place:
        place.start_san()
        place.start_nodes()
        form_for_machines(place)
        add_disk(place, "guest")
        add_disk(place, "memory", size=128 * MIB)
        with image_of(place, "guest").open("r+b", buffering=0) as disk:
            disk.write(filling_guest(FILLED))
            add_machine(place, "guest", definition("guest").replace("patience = 12", f"patience = {timeout}") + STATE_DISK)
            wait.until("the guest fills its memory", lambda: has_memory(owner(place, "guest")), 120, 0.5)
            disk.seek(0)
            disk.write(bytes(512))
        for node in place.nodes:
            place.slow(node, STORAGE, "8mbit")
        yield place


def has_memory(node):
    script = "grep -A5 -E '^Size: +65536 kB' /proc/$(pgrep ^qemu-system)/smaps | grep ^Rss"
    return any(int(size) >= FILLED << 10 for size in node.run(["sh", "-c", script]).stdout.split()[1::3])


def wait_for_stage(node, stage):
    words = ["sh", "-c", f"grep -qs 'transfer.:.{stage}' {node.run_dir}/roles/records/*"]
    wait.until(f"{node.label} is {stage}", lambda: node.run(words, check=False).returncode == 0, 300, 0.5)


def wait_until_off(node):
    wait.until("the VM is off", lambda: ("guest", "offline") in [(one["name"], one["state"]) for one in peek(node)["roles"]], 120, 0.5)


def wait_for_traffic(node, size):
    """Waits until the node's connections to the SAN have moved `size` more bytes."""

    def moved():
        words = node.run(["ss", "-ti", "dport", "=", "3260"]).stdout.split()
        return sum(int(word.split(":")[1]) for word in words if word.startswith(("bytes_acked:", "bytes_received:")))

    goal = moved() + size
    wait.until("the transfer progresses", lambda: moved() > goal, 120, 0.5)


@pytest.mark.timeout(900)
def test_a_saved_migration_survives_a_service_restart_on_both_nodes(context):
    with large_vm(context) as place:
        source = owner(place, "guest")
        (target,) = (node for node in place.nodes if node is not source)
        sanctum(source, "vm", "migrate", "guest", "--saved", "--wait=0")
        for node, stage in ((source, "saving"), (target, "loading")):
            wait_for_stage(node, stage)
            wait_for_traffic(node, 2 * MIB)
            node.kill_service()
            wait_for_stage(node, stage)
            node.serve()
            # QEMU has been busy for longer than a request may take.
            wait_for_traffic(node, 27 * MIB)
            place.slow(node, STORAGE, None)
        sanctum(target, "vm", "start", "guest", seconds=200)
        assert has_memory(target)
        assert ask(target, "vm", "show", "guest")["guest"]["state"] == "running"
        assert "save_error" not in ask(target, "vm", "show", "guest")
        assert "restarting it" not in sanctum(target, "cluster", "events")
        with image_of(place, "memory").open("rb") as disk:
            assert not any(disk.read(4096)), "the guest could resume twice from this memory"


@pytest.mark.timeout(600)
def test_a_save_that_is_killed_without_quorum_is_reported_even_after_a_restart(context):
    with large_vm(context) as place:
        source = owner(place, "guest")
        (other,) = (node for node in place.nodes if node is not source)
        sanctum(source, "vm", "stop", "guest", "--wait=0")
        wait_for_stage(source, "saving")
        other.kill_service()
        place.san.kill_service()
        wait.until("the node powers the VM off", lambda: "directory" not in there_is(source), 120, 0.5)
        source.kill_service()
        place.mend()
        source.serve()
        place.san.serve()
        wait_until_off(source)
        assert "contact with the cluster" in ask(source, "vm", "show", "guest")["save_error"]


@case(seconds=900)
def test_a_slow_save_keeps_the_memory_and_a_failed_one_is_an_error(context: Context) -> None:
    with site(context) as place:
        place.start_san()
        place.start_nodes()
        form_for_machines(place)
        for node in place.nodes:
            efi.give_firmware(node)
        for name, size in {"guest": 8, "notes": 1, "memory": 160, "installer": 1}.items():
            add_disk(place, name, size=size * MIB)
        efi.install(place, "guest")
        first = place.nodes[0]

        def says(letters: str, typed: str = "") -> bool:
            return letters in first.run(_line("--wait", "1"), stdin=typed, check=False).stdout

        add_machine(place, "guest", efi.DEFINITION.replace("patience = 30", "patience = 30\nwatch = 600"))
        wait.until("the guest has started", lambda: says("7777", "7"), 180)
        for node in place.nodes:
            place.slow(node, STORAGE, "8mbit")
        for command in ("stop", "start"):
            start = time.monotonic()
            sanctum(first, "vm", command, "guest", seconds=400)
            context.note(f"{command} in {time.monotonic() - start:.0f} s")
            assert time.monotonic() - start > 35, "the transfer must outlast the VM's timeout of 30 s"
        wait.until("the guest resumes", lambda: says("7777"), 30)
        assert "save_error" not in ask(first, "vm", "show", "guest")

        source, memory = owner(place, "guest"), image_of(place, "memory")
        stopping = first.start([str(first.programs / "sanctum"), "vm", "stop", "guest"])
        for _ in range(5):
            written = memory.stat().st_mtime_ns
            wait.until("the save writes", lambda before=written: memory.stat().st_mtime_ns != before, 30, 1)
        source.run(["sh", "-c", "kill -STOP $(grep -sl ^qemu-system /proc/[0-9]*/comm | cut -d/ -f3)"])
        assert stopping.popen.wait(180) != 0 and "no memory was transferred" in stopping.output(), stopping.output()
        sanctum(first, "vm", "stop", "guest")

        place.mend()
        sanctum(first, "vm", "start", "guest")
        # The guest shuts down, and a stop comes before the next health check.
        wait.until("the guest has started", lambda: says("7777", "7"), 180)
        says("", "!")
        wait.until("the guest is off", lambda: not says("7"), 30)
        assert ask(first, "cluster", "role", "show", "guest")["state"] == "online"
        sanctum(first, "vm", "stop", "guest")
        # A saved VM would refuse a new device.
        add_disk(place, "more", size=MIB)
        sanctum(first, "vm", "disk", "add", "guest", "more")

        sanctum(first, "vm", "start", "guest")
        with memory.open("r+b") as disk:
            disk.write(b'{"identity": "another VM", "since": 0}')
        for words in (["vm", "move", "guest", "--saved"], ["cluster", "stop", "--yes"]):
            result = first.run([str(first.programs / "sanctum"), *words], seconds=400, check=False)
            assert result.returncode != 0 and "lost its memory" in result.stderr, result
            assert "contains other data" in ask(first, "vm", "show", "guest")["save_error"]


@pytest.mark.timeout(900)
def test_long_a_slow_saved_migration_succeeds(context):
    with large_vm(context) as place:
        source, start = owner(place, "guest"), time.monotonic()
        sanctum(source, "vm", "migrate", "guest", "--saved", seconds=700)
        assert time.monotonic() - start > 2 * FILLED
        target = owner(place, "guest")
        assert target is not source and has_memory(target)


@pytest.mark.timeout(600)
def test_a_restart_after_a_failed_save_does_not_hide_the_failure(context):
    with large_vm(context) as place, image_of(place, "memory").open("r+b", buffering=0) as disk:
        node = owner(place, "guest")
        disk.write(b"other data")
        sanctum(node, "vm", "stop", "guest", "--wait=0")
        failed = ["test", "-s", f"{node.run_dir}/roles/unsaved.guest"]
        wait.until("the save fails", lambda: node.run(failed, check=False).returncode == 0, 60)
        node.kill_service()
        disk.seek(0)
        disk.write(bytes(512))
        node.serve()
        wait_until_off(node)
        assert "contains other data" in ask(node, "vm", "show", "guest")["save_error"]


@pytest.mark.timeout(600)
def test_a_save_waits_for_the_san_and_only_a_power_off_discards_it(context):
    with large_vm(context, timeout=120) as place:
        node = owner(place, "guest")
        place.mend()
        place.san.kill_service()
        stopping = node.start([str(node.programs / "sanctum"), "vm", "stop", "guest"])
        wait_for_stage(node, "saving")
        # Longer than a single request may take.
        with pytest.raises(subprocess.TimeoutExpired):
            stopping.popen.wait(25)
        place.san.serve()
        assert stopping.popen.wait(180) == 0, stopping.output()
        assert "is saved" in refused(node, "vm", "stop", "guest", "--shutdown")
        assert "resumes" in sanctum(node, "vm", "show", "guest")
        sanctum(node, "vm", "stop", "guest", "--force")
        assert "resumes" not in sanctum(node, "vm", "show", "guest")
        sanctum(node, "vm", "start", "guest")
        node = owner(place, "guest")
        assert not has_memory(node)

        place.slow(node, STORAGE, "300kbit")
        stopping = node.start([str(node.programs / "sanctum"), "vm", "stop", "guest"])
        wait_for_stage(node, "saving")
        sanctum(node, "vm", "stop", "guest", "--force", "--wait=0")
        place.mend()
        assert stopping.popen.wait(180) != 0 and "powered the VM off" in stopping.output(), stopping.output()
