"""The servers that are measured, each started when it is first needed, and their LUNs."""

from __future__ import annotations

import contextlib
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import unquote, urlsplit

from harness import ports, programs
from harness.model import MIB, Device, Lun, More, Target
from harness.sanctum import SanctumServer
from harness.server import Server
from harness.tgt import TgtServer
from perf.report import on_cores, stable
from perf.san.load import Load, LoadFailed, Place, clients_core, listener, resident, run

SANCTUM, TGT = "sanctum", "tgt"
#: How a server runs: on the first core; on all of them; on the first without io_uring; on the first with a thousand idle
#: sessions, or with a thousand LUNs.
PINNED, FREE, FALLBACK, SESSIONS, LUNS = "pinned", "free", "fallback", "sessions", "luns"
#: Bytes that a file of ours may have in memory alone: the most that can be set.
CACHE_LIMIT = 64 << 30
#: What a LUN is: memory (tgt: its null store), many such LUNs, or a file with one of our cache modes.
RAM, MANY, WRITE_BACK, WRITE_THROUGH, NONE = "ram", "many", "write-back", "write-through", "none"
#: The same as write-back, with as much in memory alone as without a setting. Only ours.
BOUNDED = "write-back, bounded"
#: Bytes of a LUN; and of all together where there are many.
SIZE = 512 * MIB
#: Bytes of an empty thin image: so large that a run rarely writes a block twice.
THIN_SIZE = 8 << 30
#: What a LUN of `--also` can stand for.
MEDIA = (RAM, NONE, WRITE_BACK, WRITE_THROUGH)
#: LUNs where there are many, and where there is a crowd; as many sessions are a crowd.
MANY_LUNS, CROWD = 64, 1000
#: LUNs of one target of a crowd.
_EACH = 25
#: Sessions before those whose memory is taken, so that what a first one needs does not count.
_FIRST = 50
_TGT_STORES = {
    RAM: ("--bstype", "null"),
    MANY: ("--bstype", "null"),
    WRITE_BACK: (),
    WRITE_THROUGH: ("--bsoflags", "sync"),
    NONE: ("--bsoflags", "direct"),
}


@dataclass(frozen=True)
class Seat:
    """A LUN of a server of ours or of tgt."""

    program: str
    how: str = PINNED
    medium: str = RAM
    #: Whether each run gets a new, empty thin image.
    thin: bool = False
    #: Whether our image is encrypted.
    encrypted: bool = False


class Stand:
    """All servers of a part."""

    def __init__(self, directory: Path, tidy: contextlib.ExitStack) -> None:
        self._directory = directory
        self._tidy = tidy
        self._servers: dict[tuple[str, str], Server] = {}
        self._sessions: dict[Server, float] = {}
        self._places: dict[Seat, Place] = {}

    def place(self, seat: Seat | Place) -> Place:
        """The LUN, filled."""
        if isinstance(seat, Place):
            return seat
        if seat not in self._places:
            self._places[seat] = self._made(seat)
        return self._places[seat]

    @contextlib.contextmanager
    def prepared(self, seat: Seat | Place) -> Iterator[Place]:
        """The LUN for one run. A cached file starts fully cached, and leaves no writeback to the next run."""
        if isinstance(seat, Seat) and seat.thin:
            place = self._made(seat)
            yield place
            self._server(seat).remove_target(place.target)
            # Commits the deletion, which the next run's first sync would otherwise wait for.
            subprocess.run(["sync", self._directory], check=True)
            return
        place = self.place(seat)
        if place.cached_file is None:
            yield place
            return
        with place.cached_file.open("rb", buffering=0) as file:
            # Proactive reclaim evicts idle pages even when memory is free.
            buffer = bytearray(MIB)
            while file.readinto(buffer):
                pass
            yield place
            os.fsync(file.fileno())

    def _server(self, seat: Seat) -> Server:
        key = (seat.program, seat.how)
        if key in self._servers:
            return self._servers[key]
        directory = self._directory / f"{seat.program}-{seat.how}"
        driver = "epoll" if seat.how == FALLBACK else None
        server: Server = (
            TgtServer(directory)
            if seat.program == TGT
            else SanctumServer(directory, programs.directory(), driver=driver)
        )
        self._tidy.callback(server.stop)
        with contextlib.nullcontext() if seat.how == FREE else on_cores(1):
            server.start()
        self._servers[key] = server
        if isinstance(server, SanctumServer) and seat.how == LUNS:
            _ram_disks(server, CROWD // _EACH, _EACH, MIB)
        if isinstance(server, SanctumServer) and seat.how == SESSIONS:
            self._sessions[server] = self._crowd(server)
        return server

    def _crowd(self, server: SanctumServer) -> float:
        """A thousand idle sessions; the KiB of memory that each takes."""
        (target,) = _ram_disks(server, 1, 1, MIB)
        self._idle(server, target, _FIRST)
        before = resident(server.pid())
        self._idle(server, target, CROWD)
        return (resident(server.pid()) - before) / 1024 / CROWD

    def _idle(self, server: Server, target: str, count: int) -> None:
        words = [str(Path(__file__).with_name("idle.py")), server.host, str(server.port), target, str(count)]
        with clients_core():
            holder = subprocess.Popen(
                [sys.executable, *words], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
            )
        self._tidy.callback(_ended, holder)
        assert holder.stdout is not None
        assert holder.stdout.readline() == "ready\n", f"no {count} sessions"

    def _made(self, seat: Seat) -> Place:
        server, theirs = self._server(seat), seat.program == TGT
        in_memory = seat.medium in (RAM, MANY)
        contents = SIZE if in_memory and not theirs else 0
        cached_file = None
        if seat.medium == MANY and isinstance(server, SanctumServer):
            (name,) = _ram_disks(server, 1, MANY_LUNS, SIZE // MANY_LUNS)
        else:
            count = MANY_LUNS if seat.medium == MANY else 1
            name = ports.iqn("bench")
            devices = [_device(server, seat, THIN_SIZE if seat.thin else SIZE // count) for _ in range(count)]
            server.add_target(Target(name, tuple(Lun(n + 1, device) for n, device in enumerate(devices))))
            if not in_memory and seat.medium != NONE:
                cached_file = server.path_of(devices[0])
        place = Place(server.host, server.port, name, 1, server.pid(), contents, self._sessions.get(server), cached_file)
        if not (theirs and in_memory or seat.thin):
            _fill(place, MANY_LUNS if seat.medium == MANY else 1)
            stable(self._directory)
        return place


def _ended(holder: subprocess.Popen[str]) -> None:
    """Ends it; who has lost a session has ended before, and what was measured beside it means nothing."""
    holder.communicate()
    assert holder.returncode == 0, "idle sessions were lost"


def _device(server: Server, seat: Seat, size: int) -> Device:
    name = ports.unique("bench")
    if isinstance(server, TgtServer):
        server.backing[name] = _TGT_STORES[seat.medium]
        return Device(name, size, thin=seat.thin)
    if seat.medium == RAM:
        return Device(name, size, kind="ram")
    if seat.medium == BOUNDED:
        return Device(name, size, thin=seat.thin, cache=WRITE_BACK)
    # Nobody else bounds what waits in memory: with the usual bound ours would be measured with its disk, and tgt without.
    # What the disk makes stable within seconds stays a bound; it is beyond these loads once the LUN has been filled.
    more: More = {"cache_limit": CACHE_LIMIT} if seat.medium == WRITE_BACK else {}
    if seat.encrypted:
        more["encrypt"] = None
    return Device(name, size, thin=seat.thin, cache=seat.medium, more=more)


def _ram_disks(server: SanctumServer, targets: int, each: int, size: int) -> list[str]:
    """Many RAM disks by one document, as an automation would; the names of their targets."""
    lines, names = [server.cli.settings()["text"]], [ports.iqn("many") for _ in range(targets)]
    for name in names:
        disks = [ports.unique("disk") for _ in range(each)]
        lines += [f'[[iscsi.device]]\nname = "{disk}"\nkind = "ram"\nsize = {size}\n' for disk in disks]
        lines.append(f'[[iscsi.target]]\nname = "{name}"\n')
        lines += [f'[[iscsi.target.lun]]\nnumber = {n + 1}\ndevice = "{disk}"\n' for n, disk in enumerate(disks)]
        lines.append('[[iscsi.target.access]]\nnetwork = "127.0.0.0/8"\naction = "allow"\n')
    server.cli.apply("\n".join(lines))
    return names


def _fill(place: Place, luns: int) -> None:
    """Writes all of a LUN: what nobody has written is read in a short way. Of many LUNs nearly all of each."""
    # Deeper, so many sessions would have more on their way than a server keeps for writes.
    load = Load(bytes=MIB, depth=8 if luns == 1 else 1, write=True, sequential=luns == 1, sessions=luns, luns=luns)
    for seconds in (1, 4, 16, 64) if luns == 1 else (3,):
        figures, _ = run(load, place, seconds, True)
        if luns > 1 or figures["rate"] * 1e6 * seconds > SIZE:
            return
    raise LoadFailed(f"{place.url()} takes no {SIZE >> 20} MiB within a minute")


def also(text: str) -> tuple[str, Place]:
    """An external target, from `NAME=iscsi://HOST[:PORT]/TARGET/LUN[#MEDIUM]`."""
    name, _, url = text.partition("=")
    parts = urlsplit(url)
    target, _, lun = parts.path.strip("/").rpartition("/")
    if not name or parts.scheme != "iscsi" or not parts.hostname or not target or not lun.isdigit():
        raise ValueError(f"{text}: NAME=iscsi://HOST[:PORT]/TARGET/LUN is wanted")
    if parts.username is not None:
        raise ValueError(f"{text}: nothing can be proven to a target here; it has to let everybody in")
    if parts.fragment and parts.fragment not in MEDIA:
        raise ValueError(f"{text}: unknown medium {parts.fragment!r}; use one of {', '.join(MEDIA)}")
    port = parts.port or 3260
    host = str(socket.getaddrinfo(parts.hostname, port, type=socket.SOCK_STREAM)[0][4][0])
    return name, Place(host, port, unquote(target), int(lun), listener(host, port), medium=parts.fragment)
