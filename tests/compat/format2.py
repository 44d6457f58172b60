"""The SAN and the cluster of format 2: their contents, the code that wrote them with the release, and their start."""

from __future__ import annotations

import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from compat import release, stored, tpm, transcript
from compat.hosts import TIMEOUT, Host, Network
from harness import wait
from harness.model import MIB
from initiator import scsi
from unattended import accounts
from unattended.domain import require

FIXTURES = release.FORMATS[2]
#: The unit of changed-block tracking, and the size of a piece of a backup.
BLOCK, PIECE = 64 << 10, 4 * MIB
#: The devices in the order of their LUN numbers. Both have the same writes, as far as they fit.
SIZES = {"data": 2 * PIECE, "secret": MIB}
#: The offset that was written before each snapshot. The backup follows `tuesday`, and `latest` has no snapshot.
WRITES = {"monday": BLOCK, "tuesday": 3 * BLOCK, "latest": PIECE + 5 * BLOCK}
#: The TPM of the VM `mail` holds this value, and its disk holds `VM_DISK`.
TPM_VALUE = b"stored by release 2"
VM_DISK = stored.pattern("mail").ljust(MIB, b"\0")
_ENTRIES_BEFORE_RAFT_SNAPSHOT = 4096


def content(device: str, moment: str) -> bytes:
    """The data of a device at one of `WRITES`."""
    data = bytearray(SIZES["data"])
    for name, offset in WRITES.items():
        data[offset : offset + stored.LENGTH] = stored.pattern(name)
        if name == moment:
            return bytes(data[: SIZES[device]])
    raise KeyError(moment)


def stored_san(network: Network, variables: Sequence[str] = ()) -> Host:
    """The SAN with its stored data."""
    san = network.restore("san", FIXTURES)
    # Tracking is valid only while an image keeps its inode and change time, so the archive has a whole file system.
    san.check("mount -o loop,nouuid volume.xfs volume")
    san.start(variables=variables)
    return san


def stored_cluster(network: Network) -> Host:
    """The SAN, which is also the witness, and node1. Returns node1; node2 stays off."""
    require("qemu-system-x86_64", "swtpm")
    stored_san(network)
    node = network.restore("node1", FIXTURES)
    accounts.start(node)

    def ready() -> bool:
        view = node.get("/cluster")
        return bool(view["quorum"] and any("machines" in one for one in view["nodes"] if one["name"] == "node1"))

    wait.until("node1 has a quorum and can run VMs", ready, TIMEOUT, 0.2)
    return node


def create(network: Network, fixtures: Path) -> dict[str, Any]:
    """Writes the data and archives it. Returns the generated values that the tests need."""
    node = network.boot("node1")
    tpm.install_firmware(node)
    (node.srv / "mail.raw").write_bytes(VM_DISK)
    transcript.run(network, "write-data-2")
    san = network.hosts["san"]
    tpm.write(node, TPM_VALUE)
    for line in ("stop mail --force", "snapshot mail sealed --yes", "schedule run nightly"):
        node.sanctum(f"vm {line}")
    accounts.add_user(node, "admin")
    key, recovery = accounts.enroll(node, "admin")
    _write_devices(san)
    _fill_raft_log(node)
    assert node.stop() == 0 and san.stop() == 0
    san.check("fstrim volume")
    san.check("umount volume")
    for name, host in network.hosts.items():
        host.pack(fixtures / f"{name}.tar.xz")
    return {"recorded": int(time.time()), "totp_key": key, "recovery_code": recovery[0]}


def _write_devices(san: Host) -> None:
    for name, offset in WRITES.items():
        for lun, size in enumerate(SIZES.values()):
            if offset < size:
                with stored.log_in(san, stored.HOLDER, lun) as session:
                    session.run(scsi.write10(offset // 512, stored.LENGTH // 512), out=stored.pattern(name)).good()
        if name != "latest":
            san.sanctum(f"snapshot create data secret {name} --yes")
        if name == "tuesday":
            san.sanctum("schedule run nightly")


def _fill_raft_log(node: Host) -> None:
    """Changes a setting until all earlier changes exist only in a Raft snapshot. One more role follows in the log."""
    moves = node.get("/cluster/moves")
    for number in range(_ENTRIES_BEFORE_RAFT_SNAPSHOT):
        response = node.request("PUT", "/api/v1/cluster/moves", moves | {"at-once": 1 + number % 2})
        assert response.status == 200, response.body
    (store,) = node.data.rglob("*.redb")
    wait.until("the log is purged", lambda: b"purged" in store.read_bytes(), TIMEOUT, 0.2)
    node.sanctum("cluster role create late --ip 10.88.1.52/24 --offline")
