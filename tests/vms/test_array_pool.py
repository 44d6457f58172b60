"""A pool on a LUN of Linux's own iSCSI target. `manual/test_array.py` has the daily work with it."""

import json
import shutil

from cluster.clustered import ask, peek, role, sanctum, status, token
from cluster.guests import FAST_WRITES, boot_sector, owner
from cluster.test_disk_witness import HANG, digest, until
from cluster.two_servers import set_witness
from harness import wait
from harness.model import MIB
from harness.runner import case
from unattended.test_host_backup import with_passphrase
from vms.array_pool import POOL_SIZE, SERVER, admit_nodes, creation, image_path, two_servers, under_load
from vms.site import refused


class CountingVm:
    """A VM in the pool. QEMU pauses it at an I/O error."""

    def __init__(self, place):
        self.place, node = place, place.nodes[0]
        (node.srv / "counter.raw").write_bytes(boot_sector(FAST_WRITES).ljust(MIB, b"\0"))
        until("the nodes report QEMU", lambda: all("machines" in one for one in status(node)["nodes"]))
        sanctum(node, "vm", "import", "vm", "/srv/counter.raw", "--memory=64M", "--cpus=1", "--bios", "--start", seconds=HANG)
        self.image = image_path(node, "vm-disk0")

    def look(self, by):
        """The counter, and the number of boots."""
        words = ["od", "-An", "-tu4", "-j512", "-N8", self.image]
        return [int(word) for word in owner(self.place, SERVER, by).run(words).stdout.split()]

    def goes_on(self, by):
        """Returns the number of boots."""
        wanted = self.look(by)[0] + 10
        until("the guest counts on", lambda: self.look(by)[0] >= wanted)
        return self.look(by)[1]

    def put_on(self, node):
        if owner(self.place, "vm") is not node:
            sanctum(node, "vm", "migrate", "vm", node.label)


def lose_the_server(context, pool, vm, fault):
    place = pool.pair.place
    lost, other = pool.separate()
    vm.put_on(other)
    with pool.pause() as seconds:
        {"power": lambda: place.power_off(lost), "freeze": lost.freeze, "isolate": lambda: place.isolate(lost)}[fault]()
        pool.await_owner(other)
        pool.notes.goes_on(HANG)
        if fault == "freeze":
            lost.thaw()
        pool.pair.rejoin(lost, other)
        pool.pair.settle()
    assert vm.goes_on(other) == 1
    context.note(f"{fault}: pause of {seconds[0]:.1f} s")


@case(seconds=500)
def test_the_pool_moves_and_fails_over_under_its_users(context):
    with under_load(context) as pool:
        vm = CountingVm(pool.pair.place)
        context.note(f"move: pause of {pool.move():.1f} s")
        lose_the_server(context, pool, vm, "power")
        lose_the_server(context, pool, vm, "freeze")


@case(seconds=600)
def test_long_the_pool_outlasts_a_partition_and_a_restart_of_the_array(context):
    with under_load(context) as pool:
        place, served = pool.pair.place, pool.pair.served
        vm = CountingVm(place)
        lose_the_server(context, pool, vm, "isolate")
        with pool.pause() as seconds:
            served.power_off()
            served.power_on()
        pool.pair.settle()
        assert vm.goes_on(place.nodes[0]) == 1
        context.note(f"restart of the array: pause of {seconds[0]:.1f} s")


@case(seconds=600)
def test_long_the_pool_grows_with_its_lun_and_restarts_when_it_hangs(context):
    with under_load(context) as pool:
        server, other = pool.separate()
        pool.pair.served.grow_disk("pool", 2 * POOL_SIZE)
        until("the pool has grown", lambda: ask(other, "pool", "show", "main", "--on", SERVER)["capacity"] > POOL_SIZE)
        with pool.pause() as seconds:
            server.run(["pkill", "-STOP", "-f", "^sanctumd pool-server"])
            wait.until("the hang is noticed", lambda: "has not responded" in sanctum(other, "cluster", "events"), 3 * HANG, 1)
        context.note(f"hung service: pause of {seconds[0]:.1f} s")


@case(seconds=600)
def test_long_the_pool_stops_last_and_returns_after_a_blackout(context):
    with under_load(context) as pool:
        place, served = pool.pair.place, pool.pair.served
        node = place.nodes[0]
        assert "Stop files first" in refused(node, "cluster", "role", "stop", SERVER)
        sanctum(node, "cluster", "stop", "--yes", seconds=HANG)
        stopped = [event["subject"] for event in ask(node, "cluster", "events") if event["number"] == 302]
        assert stopped == ["files", SERVER]
        sanctum(node, "cluster", "start", seconds=HANG)
        pool.notes.goes_on(HANG)
        for each in place.nodes:
            place.power_off(each)
        served.power_off()
        for each in place.nodes:
            place.power_on(each)
            each.serve()
        served.power_on()
        pool.notes.goes_on(HANG)
        pool.separate()


@case(seconds=500)
def test_long_a_restored_cluster_finds_its_pool(context):
    with two_servers(context) as (place, served):
        node = place.nodes[0]
        set_witness(node, served)
        sanctum(node, *creation(served))
        vm = CountingVm(place)
        vm.goes_on(node)
        with_passphrase(node, "cluster", "backup", "/srv/backup")
        for each in place.nodes:
            place.power_off(each)
            shutil.rmtree(each.data)
            each.data.mkdir(mode=0o700)
            place.power_on(each)
        place.start_nodes()
        join = f"--node={token(place.nodes[1], 'join')}"
        assert "vm stays stopped" in with_passphrase(node, "cluster", "restore", "/srv/backup", "--yes", "--force", join)
        admit_nodes(place, served)
        sanctum(node, *creation(served), seconds=HANG)
        set_witness(node, served)
        sanctum(node, "vm", "start", "vm", seconds=HANG)
        assert vm.goes_on(node) == 2
        sanctum(node, "vm", "snapshot", "vm", "restored", "--yes")
        sanctum(node, "vm", "stop", "vm", "--force")
        assert "keeps its disks" in sanctum(node, "cluster", "destroy", "--force", "--yes", seconds=HANG)


@case(seconds=400)
def test_a_refused_or_failed_creation_destroys_nothing(context):
    with two_servers(context, ntfs=POOL_SIZE, vmfs=POOL_SIZE) as (place, served):
        node = place.nodes[0]
        for lun, offset, mark in (("ntfs", 3, b"NTFS    "), ("vmfs", MIB, bytes.fromhex("0dd001c0"))):
            with served.image(lun).open("r+b") as image:
                image.seek(offset)
                image.write(mark)
            before = digest(served, lun)
            assert lun.upper() in refused(node, *creation(served, lun))
            assert digest(served, lun) == before
        for address in ("192.0.2.1", "10.88.3.255", "10.88.3.0", "pool"):
            assert "not a host address" in refused(node, *creation(served, address=address))
        assert "10.88.3.99:3260 does not answer" in refused(node, *creation(served), "--portal=10.88.3.99")
        assert "has it" in refused(node, *creation(served, address=served.addresses[0]))
        assert "cannot fence a node" in refused(node, "site", "add-pool", "nas", "--share=nas:/vms", "--address=10.0.2.60")
        assert "--nfs-sync" in refused(node, "site", "add-pool", "nas", "--share=nas:/vms")
        assert status(node)["disks"] == []

        blockers = [each.start(["python3", "-m", "http.server", "3260"]) for each in place.nodes]
        for each in place.nodes:
            until("the port is taken", lambda each=each: ":3260" in each.run(["ss", "-ltn"]).stdout)
        said = refused(node, *creation(served))
        assert "cannot listen" in said and "repeat the command" in said, said
        assert "another LUN or address" in refused(node, *creation(served, "witness"))
        for each, blocker in zip(place.nodes, blockers, strict=True):
            each.run(["pkill", "-f", "http.server"])
            blocker.stop()
        sanctum(node, *creation(served), seconds=HANG)
        sanctum(node, "cluster", "disk", "create", "data", "--size=8M")
        assert f"already cluster disk {SERVER}" in refused(node, *creation(served, name="again"))
        assert "disk data" in refused(node, "cluster", "pool", "remove", "main")
        assert role(node, SERVER)["state"] == "online"
        set_witness(node, served)
        report = json.loads(sanctum(node, "cluster", "validate", "--only=single-failure", "--json"))
        assert {finding["verdict"] for finding in report["findings"]} == {"ok"}

        sanctum(node, "cluster", "disk", "delete", "data", "--yes")
        assert "delete its LUN" in sanctum(node, "cluster", "pool", "remove", "main")
        assert ([it["name"] for it in peek(node)["roles"]], peek(node)["disks"]) == (["cluster"], [])
        assert [it["role"] for it in ask(node, "site", "status")["services"]] == ["node", "node"]
        assert "XFS" in refused(node, *creation(served)).upper()
