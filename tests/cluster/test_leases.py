"""An address moves as soon as its lease has expired, and no sooner."""

from __future__ import annotations

from cluster.failovers import AHEAD, address_only
from cluster.site import site
from harness.runner import Context, case, expect

#: The longest address lease with default settings, and a margin, in seconds.
_ONE_LEASE = 7.0


@case(seconds=120)
def test_the_leader_loses_power_when_only_the_witness_has_its_last_commit(context: Context) -> None:
    """The witness leads for a moment, which must not restart the wait for the lease."""
    with site(context) as place, address_only(context, place) as pair:
        owner, other = pair.prepare(AHEAD)
        took = pair.answered(other, pair.power_off(owner, other, AHEAD))
        context.note(f"the address answered after {took:.2f} s")
        expect(took < _ONE_LEASE, f"the address answered after {took:.1f} s")
