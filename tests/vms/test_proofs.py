"""Backup proofs with a real Debian guest."""

from pathlib import Path

import pytest

from cluster.clustered import ask, sanctum
from harness import wait
from vms import debian
from vms.browser import console
from vms.protection import SMALL, failing, grant_repository, write
from vms.site import BRIDGE, disk_file, pool_disks, pooled, refused


@pytest.fixture
def place(context):
    with pooled(context, secure_boot=False) as place:
        grant_repository(place.san, Path("/srv/nas"))
        yield place


def is_clean(node):
    return [vm["role"] for vm in ask(node, "vm", "list")] == ["mail"] and list(pool_disks(node)) == ["mail-disk0"]


@pytest.mark.timeout(900)
def test_a_proof_fails_once_the_boot_loader_is_destroyed(context, place):
    node, other = place.nodes
    sanctum(node, "vm", "import", "mail", str(debian.image()), "--bios", "--cpus=1", f"--memory={debian.MEMORY}", f"--nic={BRIDGE}", seconds=300)
    sanctum(node, "vm", "schedule", "create", "nightly", "--all", "--repository=nas", "--every=year", "--keep-last=1", "--prove-every=year")
    sanctum(node, "vm", "schedule", "run", "nightly", seconds=600)
    assert [proof["problem"] for proof in ask(other, "vm", "backup", "proofs")] == [None]
    assert is_clean(node)

    write(disk_file(place, "mail-disk0"), bytes(512))
    sanctum(node, "vm", "backup", "run", "mail", "--full", seconds=300)
    sanctum(node, "vm", "schedule", "set", "nightly", "--boot-timeout=15")
    failed = node.run([str(node.programs / "sanctum"), "vm", "schedule", "run", "nightly"], seconds=400, check=False)
    assert failed.returncode and "did not respond" in failed.stderr
    assert len(ask(node, "vm", "backup", "list")) == 3
    wait.until("health reports it", lambda: "vm-backup-proof-failed" in failing(other), 90, 1)
    assert is_clean(node)
    sanctum(other, "vm", "backup", "screenshot", "mail", "/srv/screen.png")
    assert (other.srv / "screen.png").stat().st_size > 2000, "a blank screen is smaller"
    with console(context, place) as desk:
        window = desk.window("anna")
        window.open("/vm-backups")
        window.act("mail", "Show screenshot", "proofs")
        # The BIOS is still in its text mode.
        assert window.page.get_by_alt_text("The screen at").evaluate("it => it.decode().then(() => it.naturalWidth)") == 720


@pytest.mark.timeout(300)
def test_long_the_vm_of_an_interrupted_proof_is_deleted(place):
    node, other = place.nodes
    sanctum(node, "vm", "create", "mail", "--disk=8M", f"--nic={BRIDGE}", *SMALL)
    sanctum(node, "vm", "backup", "run", "mail")
    node.start([str(node.programs / "sanctum"), "vm", "backup", "prove", "mail"])
    (vm,) = wait.until("the copy runs", lambda: [vm for vm in ask(other, "vm", "list") if vm["state"] == "online"], 90)
    assert "cards" not in vm["machine"]
    assert "only tests a backup" in refused(other, "vm", "nic", "add", vm["role"], BRIDGE)
    node.kill_service()
    node.serve()
    wait.until("the copy is deleted", lambda: is_clean(other), 120, 1)
    assert [task["state"] for task in ask(node, "task", "list") if "prove" in task["what"]] == ["failed"]
    assert ask(node, "vm", "backup", "proofs") == []
