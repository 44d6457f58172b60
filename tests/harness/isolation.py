"""Keeps tests that run in parallel apart: network namespaces, mounts, and downloads that they share."""

from __future__ import annotations

import contextlib
import ctypes
import fcntl
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

_CLONE_NEWNS = 0x20000
_CLONE_NEWNET = 0x40000000
_libc = ctypes.CDLL(None, use_errno=True)
#: The network namespace that the test run was started in.
_HOST_NETWORK = os.open("/proc/thread-self/ns/net", os.O_RDONLY)


def _run(*words: str | Path) -> None:
    subprocess.run(words, check=True, timeout=60)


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
                _run("ip", "link", "set", "dev", "lo", "up")
            else:
                _check(_libc.setns(namespace, _CLONE_NEWNET), "setns")
            yield
        finally:
            _check(_libc.setns(previous.fileno(), _CLONE_NEWNET), "setns")


def private_network() -> contextlib.AbstractContextManager[None]:
    """Runs the block in a new network namespace that has only loopback."""
    return _network(None)


@contextlib.contextmanager
def named_network(name: str) -> Iterator[None]:
    """Runs the block in a namespace of `ip netns`."""
    with open(f"/run/netns/{name}", "rb") as namespace, _network(namespace.fileno()):
        yield


@contextlib.contextmanager
def downloading(cache: Path) -> Iterator[None]:
    """Runs the block in the host's network, as the only process that fills the directory `cache`."""
    cache.parent.mkdir(parents=True, exist_ok=True)
    with cache.with_name(f"{cache.name}.lock").open("w") as lock, _network(_HOST_NETWORK):
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


@contextlib.contextmanager
def private_mounts(directory: Path) -> Iterator[None]:
    """Moves this thread into a new mount namespace for good, and hides mounts below `directory` from other workers.

    A namespace that a test starts copies all mounts in sight, and a copy keeps a file system and its device busy.
    """
    if os.geteuid() != 0:
        yield
        return
    # This makes /run/netns a shared mount first, so that a later run can clean up after a killed one.
    for verb in ("add", "delete"):
        _run("ip", "netns", verb, f"sanctum-tests-{os.getpid()}")
    _check(_libc.unshare(_CLONE_NEWNS), "unshare")
    _run("mount", "--bind", "--make-private", directory, directory)
    try:
        # An unmount still has to reach the namespaces of this worker's own tests.
        _run("mount", "--make-shared", directory)
        yield
    finally:
        _run("umount", "--lazy", directory)
