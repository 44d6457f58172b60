"""A cluster with a pool."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cluster.clustered import ask, sanctum, status, token
from cluster.guests import form_for_machines
from cluster.machine import Machine
from cluster.site import Site, site
from harness import wait
from harness.runner import Context
from snapshots.site import mount
from vms.secure_boot import provide_template

BRIDGE = "guests"


def add_pool(place: Site, name: str, *options: str, directory: Path | None = None) -> Path:
    """Creates a pool on the SAN, adds it to the cluster, and returns its directory."""
    directory = directory or place.san.data.with_name(f"pool-{name}")
    directory.mkdir(exist_ok=True)
    sanctum(place.san, "pool", "create", name, "--path", str(directory), *options)
    sanctum(place.nodes[0], "cluster", "pool", "add", name, "--san", token(place.san, "pool"))
    return directory


def pool_disks(node: Machine, pool: str = "main") -> dict[str, dict[str, Any]]:
    """The disks and orphans of a pool, by name."""
    view = ask(node, "cluster", "pool", "show", pool)
    assert "error" not in view, view
    return {disk["name"]: disk for disk in view["disks"]}


def pool_directory(place: Site, pool: str = "main") -> Path:
    return Path(ask(place.san, "pool", "show", pool)["path"])


def disk_file(place: Site, disk: str, pool: str = "main", node: Machine | None = None) -> Path:
    """The image file of a pool disk."""
    volume = pool_disks(node or place.nodes[0], pool)[disk]["id"]
    (file,) = pool_directory(place, pool).glob(f"*{volume}.img")
    return file


def refused(host: Machine, *words: str) -> str:
    """Runs a command that must fail, and returns its output."""
    result = host.run([str(host.programs / "sanctum"), *words], seconds=90, check=False)
    assert result.returncode != 0, result.stdout
    return result.stdout + result.stderr


@contextlib.contextmanager
def pooled(
    context: Context,
    nodes: int = 2,
    xfs: bool = False,
    secure_boot: bool = True,
    programs: Path | None = None,
    ext4_bytes: int = 0,
) -> Iterator[Site]:
    """A cluster with a witness, the bridge `guests` and the pool `main`. `programs` holds another build."""
    if secure_boot:
        provide_template()
    # The hosts see only the mounts that exist when they boot.
    directory = mount(context, "xfs", 16 << 30) / "main" if xfs else None
    if ext4_bytes:
        directory = mount(context, "ext4", ext4_bytes) / "main"
    with site(context, nodes, bridge=BRIDGE) as place:
        for host in (place.san, *place.nodes):
            host.install(programs or host.programs)
        place.start_san()
        place.start_nodes()
        form_for_machines(place)
        add_pool(place, "main", directory=directory)
        wait.until(
            "the nodes report QEMU", lambda: all("machines" in one for one in status(place.nodes[0])["nodes"]), 60
        )
        yield place
