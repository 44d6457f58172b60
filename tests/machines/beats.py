"""What an outside host hears of a guest: its beats, each with the time at which the kernel took it from the cable.

    beats.py PORT FILE

notes them; `Beats` reads the notes. `counter.rs` says what is in a beat.
"""

from __future__ import annotations

import bisect
import contextlib
import socket
import struct
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from harness import wait  # noqa: E402
from testbed.fabric import Node  # noqa: E402

#: Where a guest sends its beats, and where it hears how much memory it is to change.
PORT = 7700
_BEAT = struct.Struct("<5Q")
#: Not in Python's module: the kernel's own time of arrival, in nanoseconds.
_SO_TIMESTAMPNS, _SO_RCVBUFFORCE = 35, 33


@dataclass(frozen=True)
class Beat:
    """One of them. Times in seconds."""

    #: When it came, since 1970.
    at: float
    number: int
    #: The guest's own time since it was started.
    clock: float
    #: The last record that was on its disk, and the first one since it was started.
    record: int
    first: int


@dataclass(frozen=True)
class Heard:
    """What some beats, in the order in which they came, say of a guest."""

    lost: int
    doubled: int
    disordered: int
    #: The longest silence, in milliseconds.
    silence: float
    #: The longest for which its own clock stood still, too.
    standstill: float


def judge(beats: Sequence[Beat]) -> Heard:
    """Of beats of one start."""
    numbers = [beat.number for beat in beats]
    different = set(numbers)
    lost = max(different) - min(different) + 1 - len(different)
    highest, disordered = -1, 0
    for number in numbers:
        disordered += number < highest
        highest = max(highest, number)
    gaps = [(after.at - before.at, after.clock - before.clock) for before, after in zip(beats, beats[1:], strict=False)]
    silence = max(outside for outside, _ in gaps)
    standstill = max(outside - inside for outside, inside in gaps)
    return Heard(lost, len(numbers) - len(different), disordered, silence * 1000, standstill * 1000)


def clock_stopped(beats: Sequence[Beat]) -> float:
    """The longest stop of the guest's clock, in milliseconds.

    `Heard.standstill` is an upper bound: it includes the time between reading the clock and sending the first beat after
    a move, up to 200 ms while QEMU translates the guest's code again. The least delayed of the next beats does not."""
    offsets = [beat.at - beat.clock for beat in beats]
    return max(min(offsets[at : at + 10]) - offsets[at - 1] for at in range(1, len(offsets))) * 1000


def ran_on(beats: Sequence[Beat]) -> float:
    """When the guest was heard again after its longest standstill."""
    pairs = zip(beats, beats[1:], strict=False)
    return max(pairs, key=lambda pair: pair[1].at - pair[0].at - (pair[1].clock - pair[0].clock))[1].at


class Beats:
    """All that was heard so far."""

    def __init__(self, host: Node, file: Path) -> None:
        self._host, self._file = host, file

    def since(self, begin: float = 0.0) -> list[Beat]:
        """Those that came after a time, with the last one before it."""
        data = self._file.read_bytes()
        count = len(data) // _BEAT.size

        def came(number: int) -> float:
            return float(_BEAT.unpack_from(data, number * _BEAT.size)[0] / 1e9)

        # They lie in the order in which they came, and there may be very many.
        before = max(bisect.bisect_left(range(count), begin, key=came) - 1, 0)
        return [
            Beat(at / 1e9, number, clock / 1e9, record, first)
            for at, number, clock, record, first in _BEAT.iter_unpack(data[before * _BEAT.size : count * _BEAT.size])
        ]

    def goes_on(self, seconds: float = 30.0, more: int = 50) -> None:
        """Waits for some more."""
        wanted = self._file.stat().st_size + more * _BEAT.size
        wait.until("beats come", lambda: self._file.stat().st_size >= wanted, seconds)

    def change(self, address: str, pages: int) -> None:
        """Tells a guest how many pages of its memory it is to change for each record."""
        text = f"import socket; s = socket.socket(type=socket.SOCK_DGRAM); s.sendto(({pages}).to_bytes(8, 'little'), "
        self._host.run([sys.executable, "-c", f"{text}({address!r}, {PORT}))"])


@contextlib.contextmanager
def heard(host: Node, file: Path, port: int = PORT) -> Iterator[Beats]:
    """Listens on a host while the block runs."""
    file.touch()
    with host.running([sys.executable, str(Path(__file__)), str(port), str(file)]) as listener:
        wait.until("somebody listens for beats", lambda: "listens" in listener.output())
        yield Beats(host, file)


def main() -> None:
    """See the module."""
    port, file = sys.argv[1:]
    with socket.socket(type=socket.SOCK_DGRAM) as listener, Path(file).open("ab", buffering=0) as notes:
        listener.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, 8 << 20)
        listener.setsockopt(socket.SOL_SOCKET, _SO_TIMESTAMPNS, 1)
        listener.bind(("0.0.0.0", int(port)))
        print("listens", flush=True)
        while True:
            data, told, _, _ = listener.recvmsg(64, 64)
            seconds, nanoseconds = struct.unpack("qq", told[0][2])
            notes.write(struct.pack("<Q", seconds * 10**9 + nanoseconds) + data)


if __name__ == "__main__":
    main()
