"""Snapshots of VMs and pool disks, managed from the nodes."""

import pytest

from cluster.clustered import ask, sanctum, status
from cluster.guests import boot_sector
from harness import wait
from harness.model import MIB
from snapshots.site import Site
from vms.pool_client import PoolClient, Refused, volume
from vms.protection import SMALL, failing, hardware, read, write
from vms.site import disk_file, pooled, refused


@pytest.fixture
def place(context):
    with pooled(context) as place:
        yield place


def test_a_rollback_returns_all_disks_and_the_hardware(place):
    one, two = place.nodes
    sanctum(one, "vm", "create", "mail", "--disk=8M", "--disk=8M", "--os=windows", "--uefi", "--tpm", *SMALL)
    names = [f"mail-{name}" for name in ("disk0", "disk1", "efi", "tpm")]
    files = [disk_file(place, name) for name in names]
    before = hardware(one, "mail")
    for content in ("old", "new"):
        for file in files:
            write(file, content.encode())
        sanctum(one, "vm", "snapshot", "mail", content)
    assert [(each["name"], each["disks"]) for each in ask(two, "vm", "snapshots", "mail")] == [
        ("old", names),
        ("new", names),
    ]

    sanctum(one, "cluster", "disk", "create", "extra", "--size=8M")
    sanctum(one, "vm", "set", "mail", "--memory=128M", "--add-disk=extra", "--remove-disk=mail-disk1")
    sanctum(one, "vm", "create", "other", "--disk=mail-disk1", *SMALL)
    assert "VM mail already has" in refused(two, "vm", "snapshot", "mail", "old")
    assert "--yes" in refused(two, "vm", "rollback", "mail", "old")
    assert "does not exist" in refused(two, "vm", "rollback", "mail", "none", "--yes")
    assert "in use by other" in refused(two, "vm", "rollback", "mail", "old", "--yes")
    assert "belongs to VM" in refused(two, "cluster", "disk", "snapshot", "rollback", "mail-disk0", "old", "--yes")
    assert {read(file) for file in files} == {b"new"}
    sanctum(one, "vm", "delete", "other")

    output = sanctum(two, "vm", "rollback", "mail", "old", "--yes")
    assert "mail-disk1 is attached again" in output and "extra was added after" in output
    assert {read(file) for file in files} == {b"old"}
    after = hardware(two, "mail")
    assert after.pop("generation-id") != before.pop("generation-id")
    assert after == before
    safety = output.split(" has the previous data")[0].split()[-1]
    for disk in (*names, "extra"):
        sanctum(one, "cluster", "disk", "snapshot", "delete", disk, safety)

    sanctum(
        place.san, "snapshot", "lock", ask(place.san, "snapshot", "list")[0]["device"], "new", "--until=1d", "--yes"
    )
    assert "locked" in refused(one, "vm", "delete-snapshot", "mail", "new")
    sanctum(one, "cluster", "disk", "snapshot", "delete", "mail-tpm", "old")
    assert "incomplete" in refused(one, "vm", "rollback", "mail", "old", "--yes")
    sanctum(one, "vm", "delete-snapshot", "mail", "old")
    assert [each["name"] for each in ask(place.san, "snapshot", "list")] == ["new"] * len(names)

    extra = disk_file(place, "extra")
    write(extra, b"old")
    sanctum(one, "cluster", "disk", "snapshot", "create", "extra", "monday")
    sanctum(one, "cluster", "disk", "resize", "extra", "--size=16M")
    write(extra, b"new" * 4 * MIB)
    sanctum(two, "cluster", "disk", "snapshot", "rollback", "extra", "monday", "--yes", "--no-safety-snapshot")
    assert extra.read_bytes().rstrip(b"\0") == b"old" and extra.stat().st_size == 16 * MIB
    sanctum(two, "cluster", "disk", "snapshot", "delete", "extra", "monday")
    assert ask(one, "cluster", "disk", "snapshot", "list", "extra") == []


def test_long_a_rollback_discards_the_saved_memory(place):
    node = place.nodes[0]
    sanctum(node, "cluster", "disk", "create", "memory", "--size=128M")
    sanctum(node, "vm", "create", "mail", "--disk=8M", "--state-disk=memory", *SMALL)
    file = disk_file(place, "mail-disk0")
    write(file, boot_sector())
    sanctum(node, "vm", "snapshot", "mail", "fresh")

    def counter():
        return int.from_bytes(read(file, 516)[512:], "little")

    # A guest that boots continues from the number on its disk. One that resumes has it in memory.
    high = 1 << 30
    write(file, boot_sector() + high.to_bytes(4, "little"))
    sanctum(node, "vm", "start", "mail")
    wait.until("the guest counts", lambda: counter() > high, 60)
    assert "not stopped" in refused(node, "vm", "rollback", "mail", "fresh", "--yes")
    sanctum(node, "vm", "stop", "mail")
    assert any(read(disk_file(place, "memory"), 512))
    sanctum(node, "vm", "rollback", "mail", "fresh", "--yes")
    sanctum(node, "vm", "start", "mail")
    assert wait.until("the guest counts", counter, 60) < high


def test_health_warns_of_a_small_state_disk(place):
    node = place.nodes[0]

    def health():
        return node.run([str(node.programs / "sanctum"), "health"], check=False).stdout

    sanctum(node, "cluster", "disk", "create", "small", "--size=70M")
    sanctum(node, "vm", "create", "saved", "--disk=8M", "--state-disk=small", *SMALL)
    remedy = "cluster disk resize small --size 71M"
    wait.until("the warning", lambda: remedy in health(), 60, 1)
    sanctum(node, *remedy.split())
    wait.until("the end of the warning", lambda: "state-disk-small" not in health(), 60, 1)


@pytest.mark.timeout(300)
@pytest.mark.parametrize("victim", ["node", "san"])
def test_long_a_vm_starts_only_when_an_interrupted_rollback_is_finished(place, victim):
    one, two = place.nodes
    sanctum(one, "vm", "create", "mail", "--disk=8M", "--disk=256M", "--disk=8M", *SMALL)
    first, large, last = files = [disk_file(place, f"mail-disk{number}") for number in range(3)]
    for content in ("old", "new"):
        for file in files:
            write(file, content.encode() * (80 * MIB if file == large else 1))
        if content == "old":
            sanctum(one, "vm", "snapshot", "mail", "old")
    command = one.start([str(one.programs / "sanctum"), "vm", "rollback", "mail", "old", "--yes"])
    wait.until("the rollback reaches the second disk", lambda: read(large) == b"old", 60, 0.002)
    host = one if victim == "node" else place.san
    host.kill_service()
    host.serve()
    if victim == "san":
        # The SAN finishes its disk and reports that, so the node continues.
        assert command.popen.wait(90) == 0
        assert (read(first), read(last), read(large, 240 * MIB).count(b"old")) == (b"old", b"old", 80 * MIB)
        sanctum(two, "vm", "start", "mail")
        return
    assert command.popen.wait(90) != 0
    assert (read(first), read(last)) == (b"old", b"new")

    wait.until("the health check", lambda: "rollback-unfinished" in failing(two) and status(two)["quorum"], 90, 1)
    assert "unfinished" in sanctum(two, "vm", "show", "mail")
    for words in (
        ["delete-snapshot", "mail", ask(two, "vm", "snapshots", "mail")[-1]["name"]],
        ["start", "mail"],
        ["clone", "mail", "copy"],
        ["snapshot", "mail", "x"],
        ["backup", "run", "mail"],
        ["delete-snapshot", "mail", "old"],
    ):
        assert "unfinished" in refused(two, "vm", *words)
    wait.until(
        "the repeated rollback",
        lambda: "rolled back" in sanctum(two, "vm", "rollback", "mail", "old", "--yes", check=False),
        60,
        1,
    )
    assert read(last) == b"old" and read(large, 240 * MIB).count(b"old") == 80 * MIB
    sanctum(two, "vm", "start", "mail")
    wait.until("the check clears", lambda: "rollback-unfinished" not in failing(two), 90, 1)


def test_the_san_refuses_a_late_rollback_and_foreign_requests(context):
    site = Site(context)
    for name in ("main", "other"):
        site.run("pool", "create", name, "--path", site.images / name)
    own, other = (PoolClient(site.directory, name).grant(site.server) for name in ("main", "other"))
    disk = own.create(volume())
    (file,) = (site.images / "main").glob("*.img")

    def run(verb, **fields):
        task = own.call(verb, route="vm-backup", volume=disk["id"], name="one", **fields)
        while task["state"] == "running":
            task = own.call("follow", route="vm-backup", task=[task["id"], task["what"]], cancel=False)
        return task

    def fence(epoch):
        call = {"lun": disk["disk"]["identity"], "epoch": epoch, "writers": []}
        return {"call": call, "signature": own.signer.sign(f"sanctum epoch {epoch} of {call['lun']} ".encode()).hex()}

    write(file, b"old")
    task = run("snapshot")
    write(file, b"new")
    own.own(disk, 5)
    assert (run("roll-back", fence=fence(4))["state"], read(file)) == ("failed", b"new")
    assert (run("roll-back", fence=fence(6))["state"], read(file)) == ("done", b"old")

    order = {"repository": "nas", "vm": "a", "uuid": "", "definition": "", "full": False}
    for verb, fields, error in [
        ("delete-snapshot", {"volume": disk["id"], "name": "one"}, "not-found"),
        ("follow", {"task": [task["id"], task["what"]], "cancel": True}, "forbidden"),
        ("backups", {"repository": "nas"}, "not granted to pool"),
        (
            "back-up",
            order | {"disks": [{"resource": "a", "pool": "main", "volume": disk["id"]}]},
            "not granted to this",
        ),
    ]:
        with pytest.raises(Refused, match=error):
            other.call(verb, route="vm-backup", **fields)
