"""How long a VM on the survivor waits when the other server loses its power."""

import os
import statistics
import time

import pytest

from storage.leaders import monitor_leader
from storage.load import Guest, create_vm, place, writer

CUTS = int(os.environ.get("SANCTUM_FAILOVERS", "4"))


@pytest.mark.timeout(300 + 120 * CUTS)
def test_long_power_cuts(office, record_property):
    """Disks of 1 TiB give the pool its usual 64 placement groups."""
    a, b = office.build(size=1 << 40)
    create_vm(a, "web")
    data, pauses = writer(office, "data", a, a), []
    for cut in range(CUTS):
        survivor, victim = (a, b) if (cut + 1) // 2 % 2 else (b, a)
        owner = survivor if cut % 3 == 2 else victim
        for role in ("web", "data"):
            place(role, survivor, owner)
        data.verify()
        leaders = f"cluster {survivor.ask('cluster status')['leader']}, monitors {monitor_leader(survivor)}, LUN {owner}"
        with Guest(survivor.machine, "web") as guest, data.undisturbed(f"cut {cut}"):
            began = time.time()
            victim.power_off()
            pauses.append(guest.pause(began))
            data.verify()
            began = time.time()
            victim.boot()
            office.settle()
            print(f"{victim} ({leaders}): the VM paused for {pauses[-1]:.1f} s, and {guest.pause(began):.1f} s at the return")
    record_property("note", f"median {statistics.median(pauses):.1f} s, longest {max(pauses):.1f} s")
    assert statistics.median(pauses) <= 10 and max(pauses) <= 15, pauses
