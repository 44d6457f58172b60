"""A cluster of release 2 starts from its Raft snapshot, with its pool, VM, VM backups, schedule and second factor."""

import pytest

from compat import format2, release, tpm, transcript
from compat.hosts import TIMEOUT
from harness import wait
from unattended import accounts


@pytest.fixture(scope="module")
def node(shared_network):
    return format2.stored_cluster(shared_network)


def tpm_value(node, vm):
    node.sanctum(f"vm start {vm}")
    try:
        return tpm.read(node, len(format2.TPM_VALUE))
    finally:
        node.sanctum(f"vm stop {vm} --force")


def disk_image(node, vm, disk):
    """The path of a pool disk's image on the SAN."""
    volume = next(one["id"] for one in node.get("/cluster/pools/main")["disks"] if one["name"] == f"{vm}-{disk}")
    return f"volume/pool/*{volume}.img"


def test_objects_are_listed_and_commands_keep_their_results(network):
    format2.stored_cluster(network)
    # The release charged the quota for blocks that a snapshot shares with its disk.
    assert transcript.replay(network, "read-cluster-2") == [
        "node1$ sanctum cluster pool show main: $.provisioned: was 22376448, is 22020096"
    ]


def test_vm_has_its_firmware_and_tpm_also_after_a_rollback(shared_network, node):
    assert tpm_value(node, "mail") == format2.TPM_VALUE
    shared_network.hosts["san"].check(f"sh -c 'shred --iterations=0 --zero {disk_image(node, 'mail', 'tpm')}'")
    node.sanctum("vm rollback mail sealed --yes")
    assert tpm_value(node, "mail") == format2.TPM_VALUE


def test_vm_backup_is_restored_with_its_disk_and_tpm(shared_network, node):
    node.sanctum("vm restore mail copy")
    san = shared_network.hosts["san"]
    (san.srv / "expected").write_bytes(format2.VM_DISK)
    san.check(f"sh -c 'cmp expected {disk_image(node, 'copy', 'disk0')}'")
    assert tpm_value(node, "copy") == format2.TPM_VALUE


def test_sign_in_with_a_totp_code_and_a_recovery_code(node):
    values = release.load("generated-values", 2)
    assert accounts.sign_in(node, "admin").status == 401
    for code in (accounts.oathtool(values["totp_key"], 1), values["recovery_code"]):
        assert accounts.sign_in(node, "admin", code=code).status == 200


def test_node_that_missed_the_purged_log_gets_the_raft_snapshot(shared_network, node):
    other = shared_network.restore("node2", format2.FIXTURES)
    other.start()

    def roles(host):
        return {role["name"]: role["role"] for role in host.get("/cluster")["roles"]}

    wait.until("node2 has the roles", lambda: roles(other) == roles(node), TIMEOUT, 0.2)
    assert {"mail", "late"} <= set(roles(other))
    assert wait.until("node2 has the users", lambda: accounts.users(other), TIMEOUT, 0.2) == {"admin"}
