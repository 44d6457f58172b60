"""A writing guest gets a disk and a NIC, has its disk moved, and is then live-migrated."""

from __future__ import annotations

import contextlib
import copy
import os
import statistics
from collections.abc import Iterator
from pathlib import Path

from cluster.clustered import add_disk, sanctum
from cluster.guests import add_machine, definition, form_for_machines
from cluster.scene import told
from cluster.site import site
from harness import wait
from harness.model import MIB
from harness.runner import Context, Skip, case
from machines import beats, outside
from machines.outside import ADDRESS, HANG, MEMORY, NAME, SIZE, Hop, Outside
from machines.records import Records
from vms.changing import vm
from vms.site import BRIDGE, add_pool, disk_file


@contextlib.contextmanager
def guest(context: Context, previous: Path | None = None, newer_qemu: bool = False) -> Iterator[Outside]:
    """A guest with two disks and two NICs. On this build it gets them while it runs, and its disk moves."""
    context = copy.copy(context)
    context.directory = context.directory / ("old" if previous else "new")
    context.directory.mkdir()
    with site(context, bridge=BRIDGE) as place, told(context, place), contextlib.ExitStack() as files:
        for host in place.machines:
            host.install(previous or host.programs)
            if newer_qemu:
                outside.give_newer_qemu(host)
        place.start_san()
        place.start_nodes()
        form_for_machines(place)
        if previous:
            add_disk(place, NAME, size=SIZE)
            add_disk(place, "data")
        else:
            add_pool(place, "main")
            add_pool(place, "other")
            sanctum(place.nodes[0], "cluster", "disk", "create", NAME, f"--size={SIZE // MIB}M", "--pool=main")
        image = outside.image_of(place, NAME) if previous else disk_file(place, NAME)
        outside.install_at(image, context.directory, ADDRESS, beats.PORT)
        heard = files.enter_context(beats.heard(place.client, context.directory / "beats"))
        run = Outside(place, heard, Records(image, files, outside.BEHIND))
        add_machine(place, NAME, definition(NAME, memory=MEMORY), "--offline")
        if previous:
            vm(place, "set", NAME, "--add-disk=data", f"--add-nic={BRIDGE}")
        vm(place, "start", NAME)
        heard.goes_on(2 * HANG)
        if not previous:
            begin = heard.since()[-1].at
            vm(place, "disk", "add", NAME, "data", "--size=64M", "--pool=main")
            vm(place, "nic", "add", NAME, BRIDGE)
            vm(place, "disk", "move", NAME, NAME, "--pool=other", "--bandwidth=16M")
            wait.until("the old copy is deleted", lambda: not image.exists(), 30)
            # Every record is verified again on the new copy.
            run.records = Records(disk_file(place, NAME, "other"), files, outside.BEHIND)
            pause = outside.Guest(place, heard, run.records).judge(begin).clock_stopped
            context.note(f"the switch paused the guest for {pause:.0f} ms")
            run.end()
        yield run
        run.end()
        context.note(f"{run.records.count()} records verified")


@case(seconds=600)
def test_long_nothing_is_lost(context: Context) -> None:
    """No acknowledged record and no heartbeat is lost, and the guest never restarts."""
    with guest(context) as run:
        context.note(outside.told_of([run.hop(), run.hop()]))


@case(seconds=3600)
def test_long_the_blackout_is_no_longer_than_before(context: Context) -> None:
    """Alternates migrations on this build and on `SANCTUM_PREVIOUS`, with the same devices. Needs an idle machine."""
    previous = os.environ.get("SANCTUM_PREVIOUS")
    if not previous:
        raise Skip("SANCTUM_PREVIOUS is not set")
    with guest(context, newer_qemu=True) as new, guest(context, Path(previous), newer_qemu=True) as old:
        hops: dict[Outside, list[Hop]] = {new: [], old: []}
        for _ in range(0, int(os.environ.get("SANCTUM_HOPS", "20")), 2):
            for run, other in ((new, old), (old, new)):
                with other.paused():
                    hops[run] += [run.hop(), run.hop()]
    context.note(f"this build: {outside.told_of(hops[new])}")
    context.note(f"previous build: {outside.told_of(hops[old])}")
    pairs = [ours.heard.standstill - theirs.heard.standstill for ours, theirs in zip(hops[new], hops[old], strict=True)]
    mean, error = statistics.mean(pairs), statistics.stdev(pairs) / len(pairs) ** 0.5
    context.note(f"difference of the blackouts: {mean:+.0f} ms, standard error {error:.0f} ms")
    assert mean <= 2 * error, "the blackout is significantly longer"
