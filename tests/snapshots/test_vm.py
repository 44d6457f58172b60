"""Snapshots of a cluster's VM, with QEMU and its guest agent."""

import subprocess
import time
from pathlib import Path

import pytest

from cluster.clustered import add_disk, ask, sanctum
from cluster.guests import form_for_machines, owner
from cluster.judge import image_of
from cluster.machine import DATA
from cluster.site import site as cluster_site
from harness import wait
from harness.cli import CommandFailed
from snapshots.agent_guest import MEMORY, AgentGuest, is_clean


@pytest.fixture
def place(context):
    with cluster_site(context) as place:
        place.start_san()
        place.start_nodes()
        form_for_machines(place)
        for name in ("system", "files"):
            add_disk(place, name)
        yield place


def create_vm(place, *words):
    """Returns the VM's owner and the other node."""
    hardware = ["--disk=system", "--disk=files", "--cpus=1", f"--memory={MEMORY}M"]
    sanctum(place.nodes[0], "vm", "create", "mail", *hardware, *words)
    here = owner(place, "mail")
    return here, next(node for node in place.nodes if node is not here)


def stored(place, name, consistency):
    """Checks the group on the SAN, and returns the snapshot file of the disk `files`."""
    group = {one["device"]: one for one in ask(place.san, "snapshot", "list") if one["name"] == name}
    assert sorted(group) == ["files", "system"]
    for one in group.values():
        assert (one["state"], one["vm"], one["consistency"], one["group"]) == (
            "complete",
            "mail",
            consistency,
            sorted(group),
        )
    return place.san.data / Path(group["files"]["path"]).relative_to(DATA)


def test_long_a_vm_without_an_agent_is_snapshotted_and_rolled_back(place):
    add_disk(place, "installer")
    here, other = create_vm(place, "--cdrom=installer")
    assert "crash-consistent: qemu-guest-agent is not running" in sanctum(other, "vm", "snapshot", "mail", "one")
    stored(place, "one", "crash")
    definition = sanctum(here, "vm", "show", "mail", "--definition")
    assert sanctum(place.san, "snapshot", "vm-definition", "files", "one") == definition
    place.san.cli.run(
        "backup", "repository", "create", "nas", "--path=/srv/nas", "--password-file=-", stdin="test-only"
    )
    place.san.cli.run("backup", "run", "system", "files", "--snapshot=one")
    restored = place.san.cli.run("backup", "restore", "files")
    assert restored["vm_definition"] == ask(place.san, "snapshot", "show", "files", "one")["vm_definition"]
    for vm, name, error in [("mail", "one", "already"), ("mail", "a/b", "invalid"), ("web", "x", "does not exist")]:
        with pytest.raises(CommandFailed, match=error):
            here.cli.run("vm", "snapshot", vm, name)
    with pytest.raises(CommandFailed, match="in-use"):
        place.san.cli.run("snapshot", "rollback", "files", "one")
    sanctum(here, "vm", "stop", "mail", "--force")
    sanctum(here, "vm", "snapshot", "mail", "off")
    stored(place, "off", "crash")
    sanctum(place.san, "snapshot", "rollback", "files", "one")
    add_disk(place, "array", ours=False)
    sanctum(here, "vm", "set", "mail", "--add-disk=array")
    with pytest.raises(CommandFailed, match="third-party"):
        here.cli.run("vm", "snapshot", "mail", "two")
    sanctum(here, "vm", "start", "mail")


@pytest.mark.timeout(600)
def test_the_guest_is_frozen_and_always_thawed(context, place, record_property):
    guest = AgentGuest(context.directory, image_of(place, "system"), image_of(place, "files"))
    here, other = create_vm(place)

    def await_agent():
        wait.until("the agent", lambda: ask(here, "vm", "show", "mail").get("guest", {}).get("inside"), 240, 1)

    def begin(name):
        """Starts a snapshot, and returns while the guest's hook holds up the freeze."""
        await_agent()
        guest.order("wait")
        command = here.start([str(here.programs / "sanctum"), "vm", "snapshot", "mail", name])
        guest.await_hook("freeze")
        return command

    await_agent()
    guest.order("cached")
    assert "file systems frozen" in sanctum(other, "vm", "snapshot", "mail", "good")
    image = stored(place, "good", "frozen")
    assert is_clean(image) and not is_clean(guest.data)
    assert subprocess.check_output(["debugfs", "-R", "cat note", image], timeout=60) == b"cached\n"

    guest.order("fail")
    assert "crash-consistent: the guest agent rejected" in sanctum(here, "vm", "snapshot", "mail", "failed")
    assert not is_clean(stored(place, "failed", "crash"))

    guest.order("4")
    assert "file systems frozen" in sanctum(here, "vm", "snapshot", "mail", "slow")
    guest.order("32")
    assert "did not confirm the thaw" in sanctum(here, "vm", "snapshot", "mail", "slower")
    stored(place, "slower", "crash")
    # The agent is free again only if the node does not repeat the thaw.
    await_agent()

    assert ask(here, "cluster", "show")["freeze_timeout"] == 120
    command = begin("delayed")
    with pytest.raises(subprocess.TimeoutExpired):
        command.popen.wait(11)
    guest.order("go")
    assert command.popen.wait(60) == 0
    stored(place, "delayed", "frozen")

    sanctum(here, "cluster", "set", "--freeze-timeout=7")
    command = begin("hung")
    assert command.popen.wait(60) == 0 and "did not freeze within" in command.output()
    stored(place, "hung", "crash")
    with pytest.raises(CommandFailed, match="may still be frozen"):
        here.cli.run("vm", "migrate", "mail")
    guest.order("go")
    guest.await_hook("thaw")
    assert not is_clean(guest.data)

    command, began = begin("late"), time.monotonic()
    for segment in place.segments.values():
        segment.cut(here.label, place.san.label, "tcp dport != 3260")
    guest.order("go")
    wait.until("the freeze", lambda: is_clean(guest.data))
    wait.until("the thaw without an answer from the SAN", lambda: not is_clean(guest.data), 20)
    record_property("note", f"thawed {time.monotonic() - began:.1f} s after the freeze request")
    place.mend()
    assert command.popen.wait(60) == 0 and "thawed before" in command.output(), command.output()
    stored(place, "late", "crash")

    begin("killed")
    here.kill_service()
    guest.order("go")
    wait.until("the freeze", lambda: is_clean(guest.data))
    here.serve()
    guest.await_hook("thaw")
    assert not is_clean(guest.data)


@pytest.mark.timeout(600)
def test_long_a_freeze_may_take_over_a_minute_on_another_node(context, place):
    guest = AgentGuest(context.directory, image_of(place, "system"), image_of(place, "files"))
    here, other = create_vm(place)
    wait.until("the agent", lambda: ask(here, "vm", "show", "mail").get("guest", {}).get("inside"), 240, 1)
    guest.order("wait")
    command = other.start([str(other.programs / "sanctum"), "vm", "snapshot", "mail", "slow"])
    guest.await_hook("freeze")
    with pytest.raises(subprocess.TimeoutExpired):
        command.popen.wait(70)
    guest.order("go")
    assert command.popen.wait(60) == 0, command.output()
    assert is_clean(stored(place, "slow", "frozen"))
