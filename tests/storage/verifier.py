"""A role that writes numbered blocks all over its disk, and checks each acknowledged block before it overwrites it.

    verifier.py DEVICE LEDGER

The ledger outlives the hosts. Its lines are `start HOST`, `wrote NUMBER TIME`, `error TEXT` and `stale TEXT`.
"""

from __future__ import annotations

import itertools
import mmap
import os
import socket
import sys
import time

#: One for each 2 MiB of a disk of 64 MiB.
SLOTS = 32
_BLOCK = 4096


def _block(number: int) -> bytes:
    return max(number, 0).to_bytes(8, "big") * (_BLOCK // 8)


def main() -> None:
    """Runs until it is killed, or finds a fault."""
    disk, buffer = os.open(sys.argv[1], os.O_RDWR | os.O_DIRECT | os.O_DSYNC), mmap.mmap(-1, _BLOCK)
    with open(sys.argv[2], "a+", buffering=1) as ledger:
        ledger.seek(0)
        first = 1 + max((int(line.split()[1]) for line in ledger if line.startswith("wrote")), default=0)
        ledger.write(f"start {socket.gethostname()}\n")
        try:
            for number in itertools.count(first):
                offset = number % SLOTS << 21
                os.preadv(disk, [buffer], offset)
                # The last write of the previous run may have landed without an acknowledgment.
                if buffer[:] != _block(number - SLOTS) and (number, buffer[:]) != (first, _block(first)):
                    ledger.write(f"stale {int.from_bytes(buffer[:8], 'big')} instead of {number - SLOTS}\n")
                    return
                buffer[:] = _block(number)
                os.pwrite(disk, buffer, offset)
                ledger.write(f"wrote {number} {time.time():.3f}\n")
                time.sleep(0.05)
        except OSError as error:
            ledger.write(f"error {error}\n")


if __name__ == "__main__":
    main()
