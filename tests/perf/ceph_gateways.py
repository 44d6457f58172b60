"""LUNs on Ceph: rates beside fio's rbd engine and tgt, the pause of a takeover, and memory with many images."""

from __future__ import annotations

import contextlib
import json
import resource
import subprocess
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from ceph.cluster import POOL, Ceph
from ceph.group import Group, rbd_device
from harness import isolation, ports
from harness.model import MIB, Device, Lun, Target
from harness.tgt import TgtServer
from perf import ceph_failover
from perf.report import OURS, Measure, Promise, Section, in_turn
from perf.san import load as loads
from perf.san.load import Load, Place, processor_time, resident
from wire import support

_FIO, _TGT, _FORWARDED = "fio rbd", "tgt-rbd", "Sanctum, forwarded"
_FIO_GOAL, _TGT_GOAL = 0.85, 1.5
_SIZE = 256 * MIB
_SECONDS = 3
_IMAGES = 200
#: Reads come first, while all images have the same layout in the OSD.
_CASES = {
    "4 KiB read, depth 32": Load(),
    "4 KiB read, depth 1": Load(depth=1),
    "4 KiB write, depth 32": Load(write=True),
    "4 KiB write, depth 1": Load(depth=1, write=True),
}
_MEASURES = {
    "iops": Measure("rate", "IOPS", swings=True),
    "osd": Measure("OSD", "% of a core"),
    "gateway": Measure("gateways", "% of a core", more=False),
    "client": Measure("client", "% of a core", more=False),
    "cpu": Measure("gateway CPU", "µs per I/O", more=False),
}
_TEXT = (
    "Random I/O on filled images, with cephx and without librbd's cache. One BlueStore OSD, the gateways and the client "
    "share all cores. fio uses librbd directly; the other programs serve Sanctum's load generator over iSCSI."
)


@contextlib.contextmanager
def _group(directory: Path, gateways: int) -> Iterator[Group]:
    with isolation.private_network(), contextlib.ExitStack() as cleanup:
        yield Group(cleanup.enter_context(Ceph(directory / "ceph", store="bluestore")), directory, cleanup, gateways)


def _fio(ceph: Ceph, image: str, *options: str) -> float:
    command = ["env", f"CEPH_CONF={ceph.conf}", "fio", "--output-format=json", "--name=rbd", "--ioengine=rbd"]
    command += [f"--pool={POOL}", f"--rbdname={image}", *options]
    text = subprocess.run(command, capture_output=True, text=True, timeout=120, check=True).stdout
    job = json.loads(text[text.index("{") :])["jobs"][0]
    return float(job["read"]["iops"] + job["write"]["iops"])


def _serve(group: Group) -> dict[str, tuple[Place | None, list[int]]]:
    """Gives each program a filled image. Returns its LUN and the processes that serve it."""
    ceph, (owner, forwarder) = group.ceph, group.gateways
    for image in ("fio", "tgt", "sanctum"):
        ceph.rbd("create", "--size", f"{_SIZE // MIB}M", image)
        _fio(ceph, image, "--rw=write", "--bs=4M", "--iodepth=4")
    ours = group.disk(owner, size=0, more={"image": "sanctum"})
    tgt = TgtServer(group.directory / "tgt")
    group.cleanup.callback(tgt.stop)
    tgt.start()
    tgt.backing["tgt"] = ("--bstype", "rbd", "--bsopts", f"conf={ceph.conf};id=admin")
    theirs = Target(ports.iqn("tgt"), (Lun(1, Device("tgt", _SIZE, kind="rbd", path=Path(POOL, "tgt"))),))
    tgt.add_target(theirs)
    return {
        OURS: (Place(owner.host, owner.port, ours.name), [owner.pid()]),
        _FORWARDED: (Place(forwarder.host, forwarder.port, ours.name), [owner.pid(), forwarder.pid()]),
        _FIO: (None, []),
        _TGT: (Place(tgt.host, tgt.port, theirs.name), [tgt.pid()]),
    }


def _run(section: Section, ceph: Ceph, case: str, who: str, place: Place | None, pids: list[int]) -> None:
    def spent() -> dict[str, float]:
        clients = resource.getrusage(resource.RUSAGE_CHILDREN)
        osd = processor_time(ceph.daemons["osd.0"].pid)
        return {"osd": osd, "gateway": sum(map(processor_time, pids)), "client": clients.ru_utime + clients.ru_stime}

    load, before = _CASES[case], spent()
    if place:
        iops = loads.run(load, place, _SECONDS, pinned=False)[0]["iops"]
    else:
        options = [f"--rw=rand{'write' if load.write else 'read'}", f"--bs={load.bytes}", f"--iodepth={load.depth}"]
        iops = _fio(ceph, "fio", *options, "--norandommap", "--randrepeat=0", "--time_based", f"--runtime={_SECONDS}")
    shares = {name: 100 * (after - before[name]) / _SECONDS for name, after in spent().items()}
    section.add(case, who, iops=iops, **shares, cpu=shares["gateway"] * 1e4 / iops)


def _judge(section: Section, case: str) -> None:
    section.promise(case, "iops", _FIO_GOAL)
    ours, direct = (section.ratio(case, "iops", who, _TGT) for who in (OURS, _FIO))
    assert ours is not None and direct is not None
    if max(ours, direct) >= _TGT_GOAL:
        section.promises.append(Promise(f"{section.title}, {case}: rate, {OURS} / {_TGT}", ours, _TGT_GOAL))
    else:
        note = f"{case} is bound by Ceph: without iSCSI, fio reaches {direct:.2f} times tgt's rate, and Sanctum {ours:.2f}."
        section.notes.append(note)
        print(note)


def rates(directory: Path, _charts: Path, rounds: int) -> Section:
    """Runs each case with all programs in turn."""
    section = Section("Ceph", _TEXT, _MEASURES, _FIO)
    with _group(directory, 2) as group:
        programs = _serve(group)
        for case, load in _CASES.items():
            in_turn(rounds, [partial(_run, section, group.ceph, case, who, *how) for who, how in programs.items()])
            if load.depth == 32:
                _judge(section, case)
    return section


def pause(directory: Path, _charts: Path, rounds: int) -> Section:
    """How long I/O pauses when a LUN changes its owner."""
    with isolation.private_network():
        return ceph_failover.measure(directory, rounds)


def memory(directory: Path, _charts: Path, _rounds: int) -> Section:
    """The cost of one gateway that owns many images."""
    measures = {"memory": Measure("resident memory", "MiB"), "idle": Measure("idle CPU", "% of a core", 1)}
    section = Section("Many images", "One gateway with 100 GiB images, after a write and a read on each.", measures, "")
    with _group(directory, 1) as group:
        gateway, total = group.gateways[0], 0
        for count in (1, _IMAGES - 1):
            luns = tuple(Lun(number + 1, rbd_device(size=100 << 30)) for number in range(count))
            session = group.log_in(gateway, group.serve(Target(ports.iqn("many"), luns)))
            for lun in luns:
                data = support.pattern(MIB)
                support.calm(session, lun.number)
                support.write(session, 0, data, lun.number).good()
                assert support.read(session, 0, MIB // 512, lun.number) == data
            total += count
            used, before = resident(gateway.pid()) / MIB, processor_time(gateway.pid())
            time.sleep(_SECONDS)  # The interval that is measured.
            idle = 100 * (processor_time(gateway.pid()) - before) / _SECONDS
            section.add(f"images: {total}", OURS, memory=used, idle=idle)
    section.promises.append(Promise(f"memory with {_IMAGES} images, GiB", used / 1024, 1, at_least=False))
    return section
