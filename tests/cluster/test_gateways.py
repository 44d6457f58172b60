"""Cluster disks on Ceph, while gateways die, return and are replaced."""

from __future__ import annotations

import json
import os
import shutil
import struct
import time
from pathlib import Path

from cluster import ledger
from cluster.clustered import install_writer, is_whole, sanctum, status
from cluster.gateways import SECONDS, Gateways, gateway_site
from cluster.guests import FAST_WRITES, add_machine, boot_sector, definition, owner
from cluster.machine import Machine
from cluster.site import ROLE, Site
from guest.setting import debian_kernel
from harness import wait
from harness.model import MIB, Rule
from harness.runner import Context, Skip, case
from machines.bootable import beginning
from machines.test_reservations import keeper_image
from vms.test_upgrade import upgrade

_PORT = 7702


class _Guest:
    """The counting guest, as Ceph stores its disk."""

    def __init__(self, gateways: Gateways) -> None:
        self.ceph, self.last = gateways.ceph, 0

    def count(self) -> int:
        count, boots = struct.unpack_from("<II", self.ceph.export("vm"), 512)
        assert count >= self.last, "the counter on the disk went back"
        assert boots <= 1, "the guest was restarted"
        self.last = count
        return int(count)

    def keeps_running(self) -> None:
        wanted = self.count() + 20
        wait.until("the guest writes", lambda: self.count() >= wanted, SECONDS, 0.2)


class _Keeper:
    """A Linux guest that reserves a disk and counts on it. An I/O error or a lost reservation stops it for good."""

    def __init__(self, context: Context, gateways: Gateways) -> None:
        self.gateways, self.last = gateways, 0
        system = beginning(debian_kernel(), keeper_image(context.directory), context.directory, 256)
        gateways.add_disk("keeper", gateways.add_lun("keeper", system, 32 * MIB))
        gateways.add_disk("shared", gateways.add_lun("shared"))
        for disk in ("keeper", "shared"):
            gateways.serve(disk, gateways.hosts)
        drives = 'on = "system" }, { number = 1, on = "shared", reservations = true'
        text = definition("keeper", number=1, memory=256).replace('on = "system"', drives)
        add_machine(gateways.place, "keeper", text + '[resources.shared]\nkind = { type = "disk", disk = "shared" }\n')

    def count(self) -> int:
        (count,) = struct.unpack_from("<Q", self.gateways.ceph.export("shared"))
        assert count >= self.last, "the counter on the reserved disk went back"
        self.last = count
        return int(count)

    def keeps_running(self) -> None:
        """Also fails after a restart of the guest, whose second REGISTER gets a conflict."""
        wanted = self.count() + 20
        wait.until("the guest writes under its reservation", lambda: self.count() >= wanted, SECONDS, 0.5)

    def gateway(self) -> Machine:
        """The gateway that has the guest's session."""

        def only() -> Machine | None:
            running = [host for host in self.gateways.hosts if host.service]
            found = [host for host in running for one in host.cli.sessions() if one["target"].endswith(":shared")]
            return found[0] if len(found) == 1 else None

        return wait.until("the guest has one session", only, SECONDS, 0.2)

    def gateway_as_owner(self) -> Machine:
        """Moves the LUN to the gateway that has the guest's session, and returns that gateway."""
        host = self.gateway()

        def owns() -> bool:
            sanctum(host, "gateway", "move", "shared", host.label, check=False)
            luns = host.cli.run("gateway", "status")["luns"]
            return any(lun["device"] == "shared" and lun.get("owner") == host.label for lun in luns)

        wait.until(f"{host.label} owns the LUN", owns, SECONDS, 0.5)
        self.keeps_running()
        return host

    def migrate(self) -> None:
        place = self.gateways.place
        there = next(node for node in place.nodes if node is not owner(place, "keeper"))
        sanctum(there, "vm", "migrate", "keeper", there.label, seconds=SECONDS)
        assert owner(place, "keeper") is there
        self.keeps_running()


@case(seconds=400)
def test_a_vm_runs_and_migrates_while_a_gateway_is_dead(context: Context) -> None:
    """The dead gateway owned the LUNs, gave the cluster its disks, and had the session of a guest with a reservation."""
    with gateway_site(context) as gateways:
        place, (dead, survivor), guest = gateways.place, gateways.hosts, _Guest(gateways)
        keeper = _Keeper(context, gateways)
        gateways.add_disk("vm", gateways.add_lun("vm", boot_sector(FAST_WRITES)))
        gateways.serve("vm", gateways.hosts)
        add_machine(place, "vm", definition("vm"))
        guest.keeps_running()
        keeper.keeps_running()
        if keeper.gateway() is survivor:
            for node in place.nodes:
                place.cut(node, survivor)
            keeper.keeps_running()
            place.mend()
        assert keeper.gateway() is dead
        place.power_off(dead)
        guest.keeps_running()
        keeper.keeps_running()
        keeper.migrate()
        for _ in range(2):
            there = next(node for node in place.nodes if node is not owner(place, "vm"))
            context.note(sanctum(there, "vm", "migrate", "vm", there.label, seconds=SECONDS).strip())
            guest.keeps_running()
            assert owner(place, "vm") is there
            (writer,) = survivor.cli.device("vm")["live"]["cluster"]["writers"]
            assert [node["name"] for node in status(there)["nodes"] if node["initiator"] == writer] == [there.label]
        sanctum(place.nodes[0], "vm", "snapshot", "vm", "degraded", "--yes")
        assert "degraded" in sanctum(survivor, "snapshot", "list")


@case(seconds=600)
def test_long_a_guest_reservation_survives_gateway_faults(context: Context) -> None:
    """After a restart of the node's service, the guest's gateway freezes, is cut off, and dies while Ceph stalls."""
    with gateway_site(context) as gateways:
        place, keeper = gateways.place, _Keeper(context, gateways)
        keeper.keeps_running()
        node = owner(place, "keeper")
        node.kill_service()
        node.serve()

        frozen = keeper.gateway_as_owner()
        frozen.freeze()
        try:
            keeper.keeps_running()
            # The running guest would overwrite a late write at once.
            sanctum(node, "vm", "pause", "keeper")
            written = keeper.count()
        finally:
            frozen.thaw()

        def has_rejoined() -> bool:
            views = [host.cli.run("gateway", "status") for host in gateways.hosts]
            return all(one["up"] and one["linked"] for view in views for one in view["gateways"])

        wait.until("the frozen gateway rejoins", has_rejoined, SECONDS, 0.5)
        assert keeper.count() == written
        sanctum(node, "vm", "resume", "keeper")

        isolated = keeper.gateway_as_owner()
        for other in (place.san, *gateways.hosts):
            if other is not isolated:
                place.cut(isolated, other)
        keeper.keeps_running()
        keeper.migrate()
        place.mend()
        wait.until("the isolated gateway rejoins", has_rejoined, SECONDS, 0.5)

        dead = keeper.gateway_as_owner()
        with gateways.ceph.frozen():
            place.power_off(dead)
            time.sleep(15)  # The length of the stall.
        keeper.keeps_running()


@case(seconds=600)
def test_long_a_guest_reservation_survives_an_upgrade(context: Context) -> None:
    """Release 30bc503b starts the guest. It migrates between the releases, and then loses its gateway of that release."""
    if not (previous := os.environ.get("SANCTUM_PREVIOUS")):
        raise Skip("SANCTUM_PREVIOUS is not set")
    with gateway_site(context, Path(previous)) as gateways:
        place, keeper = gateways.place, _Keeper(context, gateways)
        keeper.keeps_running()
        upgrade(place, owner(place, "keeper"))
        keeper.keeps_running()
        for _ in range(4):
            keeper.migrate()
        place.power_off(keeper.gateway_as_owner())
        keeper.keeps_running()


def _add_writer(gateways: Gateways) -> None:
    gateways.add_disk("data", gateways.add_lun("data", size=64 * MIB))
    gateways.serve("data", gateways.hosts)
    program, *arguments = install_writer(gateways.place)
    words = [f"--ip={ROLE}/24", "--disk=data", "--program", program, "--", *arguments]
    sanctum(gateways.place.nodes[0], "cluster", "role", "add", "data", *words, "serve", "{disk:data}", ROLE, str(_PORT))


@case(seconds=400)
def test_long_a_role_fails_over_while_a_gateway_is_dead(context: Context) -> None:
    """A node and the LUN's owner lose power together. That gateway returns, and the other one dies."""
    with gateway_site(context) as gateways:
        place, (first, second) = gateways.place, gateways.hosts
        _add_writer(gateways)
        with ledger.writing(place.client, ROLE, _PORT, context.directory / "client") as notes:
            notes.goes_on()
            node, began = owner(place, "data"), time.time()
            place.power_off(first)
            place.power_off(node)
            notes.goes_on(SECONDS)
            context.note(f"node and gateway lost: {notes.longest_pause(began).seconds:.1f} s")
            place.power_on(first)
            first.serve()
            began = time.time()
            place.power_off(second)
            notes.goes_on(SECONDS)
            context.note(f"other gateway lost: {notes.longest_pause(began).seconds:.1f} s")
            answers = notes.answers()
        assert len({answer.run for answer in answers}) == 2, "only the node's loss may restart the role"
        image = context.directory / "exported"
        image.write_bytes(gateways.ceph.export("data"))
        assert ledger.lost(answers, image) == []


@case(seconds=600)
def test_long_the_cluster_follows_added_rebuilt_and_removed_gateways(context: Context) -> None:
    """In the end, only a rebuilt gateway can fence."""
    with gateway_site(context) as gateways:
        place, (first, second) = gateways.place, gateways.hosts
        _add_writer(gateways)
        third = gateways.add()
        gateways.serve("data", [first, second, third])
        gateways.lose(first)
        sanctum(third, "gateway", "remove", first.label)
        gateways.serve("data", [second, third])
        sanctum(place.nodes[0], "cluster", "role", "move", "data")
        gateways.lose(second)
        shutil.rmtree(second.data)
        second.data.mkdir(mode=0o700)
        gateways.join(second)
        wait.until("the invitation", lambda: list(second.data.rglob("memberships.json")), SECONDS, 0.5)
        gateways.serve("data", [second, third])
        place.power_off(third)
        before = owner(place, "data")
        sanctum(before, "cluster", "role", "move", "data")
        wait.until("the role has moved", lambda: owner(place, "data") is not before and is_whole(place), SECONDS, 0.5)


def _validate(place: Site, *words: str) -> list[tuple[str, str, str]]:
    said = sanctum(place.nodes[0], "cluster", "validate", "--yes", "--json", *words, seconds=200, check=False)
    return [(one["check"], one["verdict"], one["saw"]) for one in json.loads(said)["findings"]]


@case(seconds=600)
def test_long_validation_tests_the_path_to_each_gateway(context: Context) -> None:
    """The storage tests pass on a free LUN. A dead gateway of a cluster disk is a warning that names its portal."""
    with gateway_site(context) as gateways:
        place, (first, second) = gateways.place, gateways.hosts
        target = gateways.add_lun("data", size=64 * MIB)
        first.cli.add_rule(target, Rule("*"))
        wait.until("the rule is shared", lambda: "*" in sanctum(second, "access", "list", target, check=False))
        found = _validate(place, "--only", "storage", "--disk", f"{gateways.portal(first)}/{target}")
        assert not [one for one in found if one[1] in ("warning", "failure")]
        assert {"persistent-reservations", "disk-failover"} <= {check for check, verdict, _ in found if verdict == "ok"}
        gateways.add_disk("data", target)
        gateways.serve("data", gateways.hosts)
        found = _validate(place, "--only", "disk-paths")
        assert ("disk-paths", "ok", "the disk has paths to the gateways gw1 and gw2") in found
        place.power_off(first)
        found = _validate(place, "--only", "disk-paths", "--only", "cluster-disks")
        assert ("disk-paths", "warning", f"no node can use the disk through {gateways.portal(first)}") in found
        assert not [one for one in found if one[1] == "failure"]
