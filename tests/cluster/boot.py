"""Process 1 of a host of the testbed: makes its places, reaps whom nobody else does, and ends with everything on it.

    boot.py LABEL BOOT_ID DIRECTORY

It runs in namespaces of its own (mounts, processes, network, host name, control groups) and says `up` when the host
can be used. The host lives until standard input ends; so it goes with the process that made it, however that one dies.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

#: Empty at each boot.
_FRESH = ("/run", "/mnt")
#: The machine's own, and changes that end with the boot.
_COPIED = ("/etc", "/var")
#: What outlives a boot, and its place in the host's directory.
_KEPT = {"/var/lib/sanctum": "sanctum", "/srv": "srv"}


def _run(*words: str) -> str:
    return subprocess.run(words, check=True, stdin=subprocess.DEVNULL, capture_output=True, text=True).stdout


def _make_places(label: str, boot: str, directory: str) -> None:
    _run("mount", "-t", "proc", "proc", "/proc")
    _run("mount", "-t", "tmpfs", "-o", "mode=755", "places", "/run")
    layers = Path("/run/layers")
    for place in _COPIED:
        upper, work = layers / f"upper{place}", layers / f"work{place}"
        upper.mkdir(parents=True)
        work.mkdir(parents=True)
        _run("mount", "-t", "overlay", "-o", f"lowerdir={place},upperdir={upper},workdir={work}", "copy", place)
    # The layers stay where they are, and nobody sees them any more.
    for place in _FRESH:
        _run("mount", "-t", "tmpfs", "-o", "mode=755", "fresh", place)
    for place, kept in _KEPT.items():
        Path(place).mkdir(parents=True, exist_ok=True)
        _run("mount", "--bind", f"{directory}/{kept}", place)
    for kind, place in (("fusectl", "/sys/fs/fuse/connections"), ("cgroup2", "/sys/fs/cgroup")):
        with contextlib.suppress(subprocess.CalledProcessError):
            _run("mount", "-t", kind, kind, place)
    own_boot = Path("/run/boot_id")
    own_boot.write_text(f"{boot}\n")
    _run("mount", "--bind", str(own_boot), "/proc/sys/kernel/random/boot_id")
    _run("hostname", label)
    Path("/etc/hostname").write_text(f"{label}\n")
    machine = Path("/etc/machine-id")
    machine.unlink(missing_ok=True)
    machine.write_text(f"{label.encode().hex():0>32.32}\n")


def _reap(*_: object) -> None:
    with contextlib.suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0] != 0:
            pass


def _fuse_numbers() -> set[str]:
    """Device numbers of the FUSE file systems here."""
    found = set()
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        place, _, kind = line.partition(" - ")
        if kind.startswith(("fuse ", "fuse.")):
            found.add(place.split(" ")[2])
    return found


def _end(inherited: set[str]) -> None:
    """Ends everybody at once, then what the kernel would keep of them."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    with contextlib.suppress(ProcessLookupError):
        os.kill(-1, signal.SIGKILL)
    ours = _fuse_numbers() - inherited
    # Who waits for an answer of a server that was killed is set free.
    for number in ours:
        with contextlib.suppress(OSError):
            Path("/sys/fs/fuse/connections", number.partition(":")[2], "abort").write_text("1")
    with contextlib.suppress(ChildProcessError):
        while True:
            os.wait()
    listed = _run("losetup", "--json", "--list", "--output", "NAME,BACK-MAJ:MIN")
    for device in json.loads(listed or '{"loopdevices": []}')["loopdevices"]:
        if device["back-maj:min"].strip() in ours:
            # While it is mounted it goes with the mount, which ends with this process.
            subprocess.run(["losetup", "--detach", device["name"]], check=False)


def main() -> None:
    """See the module."""
    # A new mount namespace starts with copies of the mounts of other programs. Those must not be aborted.
    inherited = _fuse_numbers()
    _make_places(*sys.argv[1:])
    signal.signal(signal.SIGCHLD, _reap)
    print("up", flush=True)
    while os.read(0, 1):
        pass
    _end(inherited)


if __name__ == "__main__":
    main()
