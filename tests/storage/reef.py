"""Ceph 18.2 from Debian 13, unpacked with its libraries and run through their own loader."""

from __future__ import annotations

import functools
import shlex
from pathlib import Path

from cluster.machine import Machine
from guest import backports, setting

_PROGRAMS = ("ceph-mon", "ceph-osd", "ceph-mgr", "monmaptool", "crushtool", "ceph-objectstore-tool")
_ROOT = "/run/reef"
_LIBRARIES = f"{_ROOT}/usr/lib/x86_64-linux-gnu"


@functools.cache
def _unpacked() -> Path:
    return backports.next_release(setting.CACHE / "ceph-18", ["ceph-mon", "ceph-osd", "ceph-mgr"])


def loader() -> list[str]:
    """Precedes a program that should use these libraries."""
    return [f"{_LIBRARIES}/ld-linux-x86-64.so.2", "--library-path", f"{_LIBRARIES}:{_LIBRARIES}/ceph"]


def install(host: Machine) -> None:
    """Replaces the daemons and their tools until the host is powered off."""
    lines = [f"mkdir {_ROOT}; mount --bind {shlex.quote(str(_unpacked()))} {_ROOT}"]
    plugins = f"--erasure-code-dir {_LIBRARIES}/ceph/erasure-code --plugin-dir {_LIBRARIES}/ceph"
    plugins += f" --osd-class-dir {_LIBRARIES}/rados-classes"
    for name in _PROGRAMS:
        command = f'{shlex.join(loader())} {_ROOT}/usr/bin/{name} "$@" {plugins if name.startswith("ceph-") else ""}'
        script = shlex.quote(f"#!/bin/sh\nPYTHONHOME={_ROOT}/usr exec {command}")
        lines.append(f"echo {script} >/run/{name}; chmod 755 /run/{name}; mount --bind /run/{name} /usr/bin/{name}")
    host.run(["sh", "-ec", "\n".join(lines)])
