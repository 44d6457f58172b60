"""VM disks: a load guest on Sanctum's two disk paths, and on QEMU's own iSCSI driver."""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from guest import newer_qemu
from harness import ports, programs, wait
from harness.model import MIB, Device, Lun, Target
from harness.sanctum import SanctumServer
from perf.report import OURS, Measure, Section, in_turn
from perf.throughput import attached, qemu_iops

_DIRECT, _NBD = "QEMU's iSCSI", "Sanctum over NBD"
_SIZE, _MEMORY = 512 * MIB, 64 * MIB
_WARM_UP, _SECONDS = 0.3, 1.5


@dataclass(frozen=True)
class _Load:
    write: bool
    kib: int
    depth: int
    goal: float | None = None


_LOADS = {
    "ram": [_Load(False, 4, 32, 1.3), _Load(True, 4, 32, 1.3), _Load(False, 64, 16, 1.0), _Load(True, 64, 16), _Load(False, 4, 1, 0.75)],
    "image": [_Load(False, 4, 32), _Load(True, 4, 32)],
}
_NAMES = {"ram": "RAM", "image": "direct I/O"}
_MEASURES = {"iops": Measure("rate", "IOPS", swings=True), "cpu": Measure("CPU per I/O", "µs", 1, more=False)}
_TEXT = (
    "Random I/O of a minimal emulated guest under QEMU 10, on a filled RAM disk and a filled image. Each path has a virtio "
    "disk with an I/O thread: QEMU's default one for its own driver, and one that does not poll, as in a node, for Sanctum. "
    "QEMU, the attach process and the SAN share all cores. The CPU time is that of the attach process and of QEMU without its vCPU."
)


def _assemble(directory: Path, load: _Load) -> Path:
    symbols = {"WRITE": int(load.write), "BYTES": load.kib << 10, "DEPTH": load.depth, "SECTORS": _SIZE // 512}
    parts, guest = directory / "guest.o", directory / "guest"
    definitions = [f"--defsym={name}={value}" for name, value in symbols.items()]
    subprocess.run(["as", "--32", *definitions, "-o", parts, Path(__file__).with_name("load_guest.s")], timeout=60, check=True)
    subprocess.run(["ld", "-m", "elf_i386", "-n", "-Ttext=0x100000", "-o", guest, parts], timeout=60, check=True)
    return guest


@contextlib.contextmanager
def _qemu(directory: Path, guest: Path, paths: dict[str, dict[str, Any]], who: str) -> Iterator[subprocess.Popen[str]]:
    """Runs the guest on a disk. As in a node, a disk on vhost-user starts on NBD and has shared memory."""
    with contextlib.ExitStack() as tidy:
        memory = os.memfd_create("sanctum-guest")
        tidy.callback(os.close, memory)
        os.ftruncate(memory, _MEMORY)
        disk = {"driver": "raw", "node-name": "disk", "file": paths[_NBD if who == OURS else who], "cache": {"direct": True}}
        words = ["sh", "-c", newer_qemu.script(), "qemu", "-accel", "tcg", "-m", f"{_MEMORY}B", "-kernel", str(guest)]
        thread = "iothread,id=io" if who == _DIRECT else "iothread,id=io,poll-max-ns=0"
        words += ["-S", "-nodefaults", "-display", "none", "-qmp", "stdio", "-object", thread, "-blockdev", json.dumps(disk)]
        words += ["-device", "virtio-blk-pci,drive=disk,iothread=io,addr=2,queue-size=1024"]
        if who == OURS:
            words += ["-object", f"memory-backend-file,id=pc.ram,size={_MEMORY},mem-path=/proc/self/fd/{memory},share=on"]
            words += ["-machine", "memory-backend=pc.ram"]
        pipe = subprocess.PIPE
        qemu = tidy.enter_context(subprocess.Popen(words, stdin=pipe, stdout=pipe, text=True, cwd=directory, pass_fds=[memory]))
        tidy.callback(qemu.kill)
        _ask(qemu, "qmp_capabilities")
        if who == OURS:
            _ask(qemu, "blockdev-add", {**paths[OURS], "node-name": "vhost", "cache": disk["cache"]})
            _ask(qemu, "blockdev-reopen", {"options": [{**disk, "file": "vhost"}]})
        _ask(qemu, "cont")
        yield qemu


def _ask(qemu: subprocess.Popen[str], command: str, arguments: dict[str, Any] | None = None) -> Any:
    assert qemu.stdin is not None and qemu.stdout is not None
    print(json.dumps({"execute": command, "arguments": arguments or {}}), file=qemu.stdin, flush=True)
    for line in qemu.stdout:
        message = json.loads(line)
        assert "error" not in message, message
        if "return" in message:
            return message["return"]
    raise RuntimeError(f"QEMU ended during {command}")


def _sample(qemu: subprocess.Popen[str], attach: int) -> tuple[float, int, int]:
    """The time, the completed requests, and the CPU time in nanoseconds."""
    vcpu = str(_ask(qemu, "query-cpus-fast")[0]["thread-id"])
    counts = _ask(qemu, "query-blockstats")[0]["stats"]
    now = time.monotonic()
    assert counts["failed_rd_operations"] + counts["failed_wr_operations"] == 0, counts
    threads = [thread for pid in (qemu.pid, attach) for thread in Path(f"/proc/{pid}/task").iterdir() if thread.name != vcpu]
    cpu = 0
    for thread in threads:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            cpu += int((thread / "schedstat").read_text().split()[0])
    return now, counts["rd_operations"] + counts["wr_operations"], cpu


def _run_loads(section: Section, directory: Path, kind: str, paths: dict[str, dict[str, Any]], attach: int, rounds: int) -> None:
    def once(case: str, who: str, guest: Path) -> None:
        with _qemu(directory, guest, paths, who) as qemu:
            wait.until("the guest's requests complete", lambda: _sample(qemu, attach)[1] > 100, 30, 0.05)
            time.sleep(_WARM_UP)
            before = _sample(qemu, attach)
            time.sleep(_SECONDS)
            seconds, requests, cpu = (new - old for new, old in zip(_sample(qemu, attach), before, strict=True))
        section.add(case, who, iops=requests / seconds, cpu=cpu / requests / 1000)

    for load in _LOADS[kind]:
        case = f"{_NAMES[kind]}, {load.kib} KiB {'write' if load.write else 'read'}, depth {load.depth}"
        guest = _assemble(directory, load)
        in_turn(rounds, [partial(once, case, who, guest) for who in paths])
        if load.goal:
            section.promise(case, "iops", load.goal)


def measure(directory: Path, _charts: Path, rounds: int) -> Section:
    """Runs each load over the three paths in turn."""
    section = Section("VM disks", _TEXT, _MEASURES, _DIRECT)
    with contextlib.ExitStack() as tidy:
        san, host = (SanctumServer(directory / name, programs.directory()) for name in ("san", "host"))
        for server in (san, host):
            tidy.callback(server.stop)
            server.start()
        for kind in _LOADS:
            target = Target(ports.iqn("vm"), (Lun(1, Device(ports.unique("vm"), _SIZE, kind=kind)),))
            san.add_target(target)
            qemu_iops(san.url(target.name, 1), MIB, 4, _SIZE // MIB, write=True)
            with attached(host, san, target.name, "nbd") as status:
                # The sockets' own paths can be too long for a socket address.
                (directory / kind).symlink_to(Path(status["nbd"]).parent)
                paths: dict[str, dict[str, Any]] = {
                    OURS: {"driver": "virtio-blk-vhost-user", "path": f"{kind}/vhost.sock"},
                    _DIRECT: {"driver": "iscsi", "transport": "tcp", "portal": f"{san.host}:{san.port}", "target": target.name, "lun": 1},
                    _NBD: {"driver": "nbd", "server": {"type": "unix", "path": f"{kind}/nbd.sock"}},
                }
                _run_loads(section, directory, kind, paths, status["pid"], rounds)
    return section
