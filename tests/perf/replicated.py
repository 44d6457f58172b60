"""Replicated storage: rates beside fio's rbd engine, and a guest's latency and the hosts' memory during a catch-up."""

from __future__ import annotations

import itertools
import json
import statistics
import tempfile
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from cluster.guests import FAST_WRITES, boot_sector
from harness import isolation
from perf.report import OURS, Measure, Section, in_turn
from perf.san import load as loads
from perf.san.load import Load, Place
from storage.load import Guest, create_vm, place
from storage.office import CONF, POOL, Host, office

_FIO, _GOAL, _WARM_UP, _SECONDS = "fio rbd", 0.85, 1, 5
_TARGET = "iqn.2026-01.com.example:bench"
_IMAGES = [f"bench{number}" for number in range(5)]
_CASES = {"4 KiB read, depth 32": Load(), "4 KiB write, depth 32": Load(write=True)}
_SETUP = "Two servers and a witness share all cores, with BlueStore on loop devices in RAM."


def _fio(host: Host, image: str, options: str) -> float:
    text = host.sh(f"CEPH_CONF={CONF} fio --output-format=json --name=rbd --ioengine=rbd --pool={POOL} --rbdname={image} {options}", 900)
    job = json.loads(text[text.index("{") :])["jobs"][0]
    return float(job["read"]["iops"] + job["write"]["iops"])


def _fill(host: Host, image: str, size: str) -> None:
    host.sh(f"rbd -c {CONF} create --size {size} {POOL}/{image}; rbd -c {CONF} config image set {POOL}/{image} rbd_cache false")
    _fio(host, image, "--rw=write --bs=4M --iodepth=2")


def rates(directory: Path, _charts: Path, rounds: int) -> Section:
    """Both clients run on the server that owns the LUN.

    The placement of an image's objects changes its rate by several per cent. So both clients use the same image in a round,
    and the rounds cycle through several images.
    """
    text = f"Random I/O on the same filled images with four copies, without librbd's cache. {_SETUP}"
    section = Section("Replicated storage", text, {"iops": Measure("rate", "IOPS", swings=True)}, _FIO)
    with office(directory) as site:
        host, _ = site.build()
        address = site.place.address(host.machine)
        for image in _IMAGES:
            _fill(host, image, "256M")
        for line in (f"target create {_TARGET}", f"access add bench allow --network {address}/32"):
            host.run(line)

        def ours(case: str, images: Iterator[str]) -> None:
            """The gateway locks the image, so the device exists only during this round."""
            image = next(images)
            for line in (f"device create rbd {image} --pool {POOL}", f"lun add bench {image} --number 1", f"gateway move {image} {host}"):
                host.run(line)
            assert host.machine.node is not None
            with isolation.named_network(host.machine.node.namespace):
                run = partial(loads.run, _CASES[case], Place(address, 3260, _TARGET), pinned=False)
                run(_WARM_UP)
                section.add(case, OURS, iops=run(_SECONDS)[0]["iops"])
            for line in ("lun remove bench 1 --yes", f"device delete {image} --yes"):
                host.run(line)

        def direct(case: str, images: Iterator[str]) -> None:
            options = f"--rw=rand{'write' if _CASES[case].write else 'read'} --bs=4k --iodepth=32 --norandommap --randrepeat=0"
            section.add(case, _FIO, iops=_fio(host, next(images), f"{options} --time_based --ramp_time={_WARM_UP} --runtime={_SECONDS}"))

        for case in _CASES:
            in_turn(rounds, [partial(client, case, itertools.cycle(_IMAGES)) for client in (ours, direct)])
            section.promise(case, "iops", _GOAL)
    return section


def resync(_directory: Path, _charts: Path, _rounds: int) -> Section:
    """2.5 GiB change while a server is off, so it receives 5 GiB. The disks take 10 GiB of this machine's memory."""
    measures = {name: Measure(name, "ms", 1, more=False) for name in ("median", "99th percentile", "longest")}
    text = f"The time between the completions of a guest's writes, of which it makes one at a time. {_SETUP}"
    section = Section("Catch-up of 5 GiB", text, measures, "")

    def record(case: str, times: list[float]) -> None:
        gaps = sorted(1000 * (end - start) for start, end in itertools.pairwise(times))
        section.add(case, OURS, **dict(zip(measures, (statistics.median(gaps), gaps[len(gaps) * 99 // 100], gaps[-1]), strict=True)))

    # The usual directory is below /var, where a host's changes end with its boot.
    with tempfile.TemporaryDirectory(prefix="sanctum-bench-") as directory, office(Path(directory)) as site:
        away, host = site.build(size=1 << 40)
        # Without its wait for the timer.
        create_vm(host, "web", image=boot_sector(FAST_WRITES).replace(bytes.fromhex("fbf4"), bytes.fromhex("fb90")).ljust(1 << 20, b"\0"))
        place("web", host, host)
        with Guest(host.machine, "web") as guest:
            time.sleep(2 * _SECONDS)  # The interval that is measured.
            record("all copies current", guest.times[:])
            away.power_off()
            _fill(host, "changed", "2560M")
            away.boot()
            site.await_state("catching-up", away, host)
            first = len(guest.times)
            site.await_state("current", away, host)
            record("catching up", times := guest.times[first:])
        section.notes.append(f"The catch-up took {times[-1] - times[0]:.0f} s.")
        for one in (host, away, site.witness):
            rows = [line.split() for line in one.sh("ps -eo comm=,rss= | grep -E '^(ceph-|sanctum[d-])'").splitlines()]
            parts = ", ".join(f"{name} {int(size) >> 10}" for name, size in sorted(rows))
            section.notes.append(f"Resident memory of {one}: {sum(int(size) for _, size in rows) >> 10} MiB ({parts}).")
    print(*section.notes, sep="\n")
    return section
