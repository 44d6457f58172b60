"""Keeps tests that run in parallel apart: network namespaces, mounts, and downloads that they share."""

from __future__ import annotations

import contextlib
import ctypes
import fcntl
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

_CLONE_NEWNET = 0x40000000
_libc = ctypes.CDLL(None, use_errno=True)
#: The network namespace that the test run was started in.
_HOST_NETWORK = os.open("/proc/thread-self/ns/net", os.O_RDONLY)


def _check(result: int, call: str) -> None:
    if result != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{call}: {os.strerror(number)}")


@contextlib.contextmanager
def _network(namespace: int | None) -> Iterator[None]:
    """Moves this thread, and what it starts, into a network namespace; `None` is a new one. Only root can."""
    if os.geteuid() != 0:
        yield
        return
    with open("/proc/thread-self/ns/net", "rb") as previous:
        try:
            if namespace is None:
                _check(_libc.unshare(_CLONE_NEWNET), "unshare")
                subprocess.run(["ip", "link", "set", "dev", "lo", "up"], check=True, timeout=60)
            else:
                _check(_libc.setns(namespace, _CLONE_NEWNET), "setns")
            yield
        finally:
            _check(_libc.setns(previous.fileno(), _CLONE_NEWNET), "setns")


def private_network() -> contextlib.AbstractContextManager[None]:
    """Runs the block in a new network namespace that has only loopback."""
    return _network(None)


@contextlib.contextmanager
def downloading(cache: Path) -> Iterator[None]:
    """Runs the block in the host's network, as the only process that fills the directory `cache`."""
    cache.parent.mkdir(parents=True, exist_ok=True)
    with cache.with_name(f"{cache.name}.lock").open("w") as lock, _network(_HOST_NETWORK):
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


@contextlib.contextmanager
def shared_mounts(directory: Path) -> Iterator[None]:
    """Makes an unmount below `directory` reach the mount namespaces that other tests have copied from ours."""
    if os.geteuid() != 0:
        yield
        return
    subprocess.run(["mount", "--bind", directory, directory], check=True)
    try:
        subprocess.run(["mount", "--make-shared", directory], check=True)
        yield
    finally:
        subprocess.run(["umount", "--lazy", directory], check=True)
