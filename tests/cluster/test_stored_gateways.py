"""Cluster stores at feature level 6, with a disk on two gateways. `SANCTUM_RECORD=DIRECTORY` records them first."""

from __future__ import annotations

import os
import tarfile
from pathlib import Path

from cluster.clustered import ask
from cluster.gateways import gateway_site
from cluster.site import site
from compat import release
from harness import wait
from harness.runner import Context, case


def _record(context: Context, fixtures: Path) -> None:
    with gateway_site(context) as gateways:
        gateways.add_disk("data", gateways.add_lun("data"))
        gateways.serve("data", gateways.hosts)
        for node in gateways.place.nodes:
            gateways.place.power_off(node)
            with tarfile.open(fixtures / f"{node.label}.tar.xz", "w:xz") as tar:
                tar.add(node.data, ".")
    context.directory /= "restored"


@case(seconds=300)
def test_stores_at_level_6_open(context: Context) -> None:
    fixtures = Path(os.environ.get("SANCTUM_RECORD", release.FIXTURES.with_name("cluster-level-6")))
    if "SANCTUM_RECORD" in os.environ:
        _record(context, fixtures)
    with site(context) as place:
        for node in place.nodes:
            with tarfile.open(fixtures / f"{node.label}.tar.xz") as tar:
                tar.extraction_filter = lambda member, _: member
                tar.extractall(node.data)
            node.serve()

        def gateways() -> list[list[str] | None]:
            return [disk.get("gateways") for disk in ask(place.nodes[0], "cluster", "disk", "list")]

        wait.until("the disk has its gateways", lambda: gateways() == [["gw1", "gw2"]], 90, 0.2)
