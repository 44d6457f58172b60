"""Ports and names that no other run on this machine uses."""

from __future__ import annotations

import errno
import itertools
import os
import socket

_serial = itertools.count(1)
#: Below the range from which Linux picks the ports of outgoing connections and of `bind` to port 0.
_PORTS = range(20000, 32000)
#: Processes that share a network namespace start at different ports.
_next_port = itertools.count(os.getpid() * 499)


def free_port(host: str = "127.0.0.1") -> int:
    """A free TCP port that the kernel gives to nobody else, and that this process has not handed out before."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    for _ in _PORTS:
        port = _PORTS[next(_next_port) % len(_PORTS)]
        with socket.socket(family, socket.SOCK_STREAM) as probe:
            try:
                probe.bind((host, port))
                return port
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
    raise AssertionError(f"no free port on {host}")


def unique(stem: str) -> str:
    """A word that starts with `stem` and is used once in this process and by no other process."""
    return f"{stem}-{os.getpid()}-{next(_serial)}"


def iqn(stem: str) -> str:
    """A fresh iSCSI name."""
    return f"iqn.2026-11.test.sanctum:{unique(stem)}"
