"""What `cargo xtask demo vm` shows is so."""

from __future__ import annotations

from cluster.guests import BRIDGE
from cluster.site import site
from harness.runner import Context, case, expect
from machines import demo
from machines.outside import told_of


@case(seconds=300)
def test_the_demonstration(context: Context) -> None:
    """A machine is made, moved there and back, and started elsewhere when its node is lost."""
    said: list[str] = []
    with site(context, bridge=BRIDGE) as place:
        hops, lost = demo.play(place, context.directory, said.append)
    context.note(f"{told_of(hops)}; its node lost: {lost:.1f} s")
    expect(any("resumed writing after them" in text for text in said), "it goes on from what is on its disk")
