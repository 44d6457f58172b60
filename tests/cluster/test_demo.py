"""What `cargo xtask demo cluster` shows is so."""

from __future__ import annotations

from cluster import demo
from cluster.site import site
from harness.runner import Context, case, expect


@case(seconds=240)
def test_the_demonstration(context: Context) -> None:
    """From nothing to a cluster that has lost a node and has it back; each command ends well."""
    said: list[str] = []
    with site(context, san=demo.SAN_NETWORKS) as place:
        lost, moved = demo.play(place, context.directory, said.append)
    context.note(f"a node lost: {lost:.1f} s, a move: {moved:.1f} s")
    expect(any("These hosts are ready to form a cluster." in text for text in said), "the hosts are found ready")
