"""Importing a VM beside plain `qemu-img convert`, and cloning a template."""

from __future__ import annotations

import contextlib
import os
import subprocess
import tempfile
import time
import zipfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from functools import partial
from pathlib import Path

from cluster.clustered import sanctum
from cluster.judge import image_of
from cluster.site import Site
from harness.model import MIB
from harness.runner import Context
from harness.server import NoServer
from perf.programs import ROOT
from perf.report import OURS, Measure, Promise, Section, in_turn, stable
from vms import images, sources
from vms.site import disk_file, pooled

_SIZE, _DATA, _EXTENT = 8 << 30, 2 << 30, 32 * MIB
_PLAIN = "qemu-img"
_TIME = Measure("time", "s", 2, more=False, swings=True)


@contextlib.contextmanager
def _site(xfs: bool) -> Iterator[Site]:
    """A cluster whose first node has the raw disk /srv/source."""
    with contextlib.ExitStack() as cleanup:
        # The hosts have their own /var, which hides the benchmark's usual directory.
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(dir=ROOT / "target")))
        site = cleanup.enter_context(
            pooled(Context(NoServer(directory, "", 0), directory, cleanup), xfs=xfs, secure_boot=False)
        )
        with (site.nodes[0].srv / "source").open("wb") as file:
            file.truncate(_SIZE)
            # Half of each page compresses.
            extent = b"".join(os.urandom(2048).rjust(4096, b"x") for _ in range(_EXTENT // 4096))
            for offset in range(0, _SIZE, _EXTENT * _SIZE // _DATA):
                os.pwrite(file.fileno(), extent, offset)
        yield site


def _import(site: Site, section: Section, case: str, name: str) -> None:
    start = time.monotonic()
    sanctum(site.nodes[0], "vm", "import", "vm", f"/srv/{name}", seconds=600)
    seconds = time.monotonic() - start
    section.add(case, OURS, time=seconds, space=disk_file(site, "vm-disk0").stat().st_blocks * 512 / MIB)
    sanctum(site.nodes[0], "vm", "delete", "vm", "--delete-disks", "--yes")


def _convert(site: Site, section: Section, case: str, name: str, unpack: str = "") -> None:
    # A dynamic VHD is rounded up to whole cylinders.
    target = site.add_disk("plain", _SIZE + 16 * MIB)
    words = ["convert", "-n", "--target-is-zero", "-O", "raw", f"/srv/{name}", f"iscsi://{site.portal}/{target}/0"]
    start = time.monotonic()
    if unpack:
        site.nodes[0].run(["sh", "-c", f"cd /srv && {unpack}"], seconds=600)
    site.nodes[0].run(["qemu-img", *words], seconds=600)
    seconds = time.monotonic() - start
    section.add(case, _PLAIN, time=seconds, space=image_of(site, "plain").stat().st_blocks * 512 / MIB)
    if unpack:
        (site.nodes[0].srv / name).unlink()
    site.san.cli.delete_target(target)
    site.san.cli.remove_device("plain")


def measure_import(_directory: Path, _charts: Path, rounds: int) -> Section:
    """The whole command for each format."""
    text = (
        "An 8 GiB disk with 2 GiB of data. `sanctum vm import` also checks the image and creates the LUN and the VM. "
        "A pool's LUNs are fenced, so `qemu-img convert -n --target-is-zero` writes over iSCSI to an equal, existing LUN "
        "on the same SAN and file system. For the OVA, it reads the unpacked VMDK and verifies no checksum."
    )
    section = Section("VM import", text, {"time": _TIME, "space": Measure("allocated", "MiB", more=False)}, _PLAIN)
    with _site(xfs=False) as site:
        srv = site.nodes[0].srv
        for case, name, mode in (
            ("VHDX", "dynamic.vhdx", 0o644),
            ("VHDX that only root can read", "dynamic.vhdx", 0o600),
            ("VHD", "dynamic.vhd", 0o644),
            ("VMDK", "sparse.vmdk", 0o644),
            ("qcow2", "plain.qcow2", 0o644),
            ("raw", "plain.raw", 0o644),
            ("OVA", "stream.vmdk", 0o644),
        ):
            ours = file = images.convert(srv / "source", srv / name)
            if case == "OVA":
                ovf = images.descriptor([name], images.item(17, HostResource="ovf:/disk/d0"))
                ours = images.ova(srv / "vm.ova", ovf, {name: file.read_bytes()})
            ours.chmod(mode)
            stable(srv)
            in_turn(
                rounds, [partial(_import, site, section, case, ours.name), partial(_convert, site, section, case, name)]
            )
            section.promise(case, "time", 1.3, at_least=False)
            section.promise(case, "space", 1.01, at_least=False)
            file.unlink()
    return section


def _memory(site: Site) -> float:
    """The anonymous memory of the first node's processes, in MiB."""
    node, total = site.nodes[0].node, 0
    assert node
    for pid in node.pids():
        with contextlib.suppress(OSError, IndexError):
            total += int(Path(f"/proc/{pid}/status").read_text().split("RssAnon:")[1].split()[0])
    return total / 1024


def _peak_memory(site: Site, name: str) -> float:
    with ThreadPoolExecutor(1) as pool:
        peak, run = 0.0, pool.submit(sanctum, site.nodes[0], "vm", "import", "vm", f"/srv/{name}", seconds=600)
        while not wait([run], 0.05).done:
            peak = max(peak, _memory(site))
        run.result()
    sanctum(site.nodes[0], "vm", "delete", "vm", "--delete-disks", "--yes")
    return peak


def measure_sources(_directory: Path, _charts: Path, rounds: int) -> Section:
    """A chain and compressed images, beside the unpacking program followed by `qemu-img convert`."""
    text = "An 8 GiB disk with 2 GiB of data, as a packed qcow2 file. The ESXi folder has its first 256 MiB."
    section = Section("VM sources", text, {"time": _TIME, "space": Measure("allocated", "MiB", more=False)}, _PLAIN)
    with _site(xfs=False) as site:
        srv = site.nodes[0].srv
        # qemu-img looks up each sector of a VMFS 5 snapshot, so the whole disk would take a quarter of an hour.
        subprocess.run(["dd", "if=source", "of=part", "bs=1M", "count=256", "conv=sparse"], cwd=srv, check=True)
        sources.esxi(srv / "db", srv / "part")
        images.convert(srv / "source", srv / "plain.qcow2")
        pack = "head -c 1G source | zstd >small.zst; zstd -q plain.qcow2"
        subprocess.run(["sh", "-ec", pack], cwd=srv, check=True)
        with zipfile.ZipFile(srv / "vm.zip", "w") as archive:
            archive.write(srv / "plain.qcow2", "plain.qcow2")
        (srv / "plain.qcow2").unlink()
        stable(srv)
        small, large = (_peak_memory(site, name) for name in ("small.zst", "plain.qcow2.zst"))
        what = f"peak memory of the node with 8 times the disk and data: {large:.0f} MiB / {small:.0f} MiB"
        section.promises.append(Promise(what, large / small, 1.1, at_least=False))
        for case, source, image, unpack in (
            ("ESXi folder", "db", "db/db-000002.vmdk", ""),
            ("zstd", "plain.qcow2.zst", "plain.qcow2", "zstd -qd plain.qcow2.zst"),
            ("ZIP", "vm.zip", "plain.qcow2", "unzip -q vm.zip"),
        ):
            plain = partial(_convert, site, section, case, image, unpack)
            in_turn(rounds, [partial(_import, site, section, case, source), plain])
            section.promise(case, "time", 1.3, at_least=False)
    return section


def measure_clones(_directory: Path, _charts: Path, rounds: int) -> Section:
    """Ten clones in one command."""
    text = "`sanctum vm clone --cloud-init` of a template with 2 GiB of data, in a pool on XFS."
    section, times = Section("VM clones", text, {"time": _TIME}, ""), []
    with _site(xfs=True) as site:
        node = site.nodes[0]
        sanctum(node, "vm", "import", "base", "/srv/source", seconds=600)
        sanctum(node, "vm", "template", "base")
        stable(node.srv)
        for turn in range(rounds):
            start = time.monotonic()
            sanctum(node, "vm", "clone", "base", *(f"vm{turn}-{n}" for n in range(10)), "--cloud-init", seconds=300)
            times.append(time.monotonic() - start)
            section.add("ten clones", OURS, time=times[-1])
    section.promises.append(Promise("ten clones: seconds of the slowest round", max(times), 10, at_least=False))
    return section
