"""Cluster stores at feature level 7. `SANCTUM_RECORD=DIRECTORY` records them first."""

from __future__ import annotations

import os
import tarfile
from pathlib import Path

from cluster.clustered import ask, sanctum
from cluster.site import site
from compat import release
from harness import wait
from harness.runner import Context, case
from vms.site import BRIDGE, pooled


def _record(context: Context, fixtures: Path) -> None:
    with pooled(context) as place:
        first = place.nodes[0]
        sanctum(first, "vm", "create", "win", "--disk=64G", "--os=windows11", f"--nic={BRIDGE},vlan=20", "--offline")
        sanctum(first, "vm", "template", "win")
        sanctum(first, "cluster", "disk", "create", "old", "--size=1G")
        place.san.kill_service()
        sanctum(first, "cluster", "disk", "delete", "old", "--yes")
        for node in place.nodes:
            place.power_off(node)
            with tarfile.open(fixtures / f"{node.label}.tar.xz", "w:xz") as tar:
                tar.add(node.data, ".")
    context.directory /= "restored"


@case(seconds=300)
def test_stores_at_level_7_open(context: Context) -> None:
    fixtures = Path(os.environ.get("SANCTUM_RECORD", release.FIXTURES.with_name("cluster-level-7")))
    if "SANCTUM_RECORD" in os.environ:
        _record(context, fixtures)
    with site(context) as place:
        for node in place.nodes:
            with tarfile.open(fixtures / f"{node.label}.tar.xz") as tar:
                tar.extraction_filter = lambda member, _: member
                tar.extractall(node.data)
            node.serve()

        def states() -> list[str]:
            return [disk["state"] for pool in ask(node, "cluster", "pool", "list") for disk in pool["disks"]]

        wait.until("the pool has its disks", lambda: states() == ["ready", "ready", "ready", "deleting"], 90, 0.2)
        vm = ask(node, "vm", "show", "win")["machine"]
        assert (vm["template"], vm["secure-boot"], vm["tpm"], vm["cards"][0]["vlan"]) == (True, True, "tpm", 20)
