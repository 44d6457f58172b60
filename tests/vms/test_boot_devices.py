"""Boot order, the devices of old guests, disconnected NICs and changes to cloud-init data."""

from __future__ import annotations

import json
import struct

from cluster.clustered import role, sanctum
from harness import wait
from harness.runner import Context, case
from vms import images
from vms.site import BRIDGE, disk_file, pooled, refused
from vms.test_import import SMALL, assert_counts, hardware


def rescue_disc(path):
    """An El Torito image whose code writes "RESCUE" to the third sector of the first hard disk."""
    images.iso(path)
    images.patch(path, 17 * 2048, struct.pack("<7s64sI", b"\0CD001\1", b"EL TORITO SPECIFICATION", 19))
    images.patch(path, 19 * 2048, struct.pack("<B27x4sB5xHI", 1, b"\xaa\x55\x55\xaa", 0x88, 4, 20))
    # Sets ES:BX to the code itself, calls INT 13h to write one sector, and halts.
    images.patch(path, 20 * 2048, bytes.fromhex("31c0 8ec0 bb007c b80103 b90300 ba8000 cd13 f4 ebfd") + b"RESCUE")


def taps(place, vm):
    """The VM's interfaces on its node, by NIC number."""
    name = role(place.nodes[0], vm)["node"]
    owner = next(node for node in place.nodes if node.label == name)
    links = json.loads(owner.run(["ip", "-json", "-stats", "link"]).stdout)
    return {int(link["ifname"][-1]): link for link in links if link["ifname"].startswith("vm")}


def restart(node, *options):
    sanctum(node, "vm", "stop", "old", "--force")
    sanctum(node, "vm", "set", "old", *options)
    sanctum(node, "vm", "start", "old")


def check_cloud_init(place):
    node = place.nodes[0]
    assert "is not stopped" in refused(node, "vm", "cloud-init", "old", "--cloud-init")
    sanctum(node, "vm", "stop", "old", "--force")
    (node.srv / "data").write_text("#cloud-config\n" + "# secret\n" * 7000)
    sanctum(node, "vm", "cloud-init", "old", "--user-data=/srv/data")
    (node.srv / "data").write_text("#cloud-config\nusers: [")
    assert "not valid YAML" in refused(node, "vm", "cloud-init", "old", "--user-data=/srv/data")
    assert b"secret" in disk_file(place, "old-cloud-init").read_bytes()
    sanctum(node, "vm", "cloud-init", "old", "--hostname=renamed")
    seed = disk_file(place, "old-cloud-init").read_bytes()
    assert (b"renamed" in seed, b"secret" in seed) == (True, False)


@case(seconds=600)
def test_an_old_guest_boots_from_disk_disc_and_network(context: Context) -> None:
    with pooled(context) as place:
        node = place.nodes[0]
        images.counter_disk(node.srv / "source")
        rescue_disc(node.srv / "rescue.iso")
        nics = (f"--nic={BRIDGE},model=e1000", f"--nic={BRIDGE},model=vmxnet3,disconnected")
        sanctum(node, "vm", "import", "old", "/srv/source", "--bus=ide", *nics, *SMALL)
        sanctum(node, "vm", "cdrom", "old", "/srv/rescue.iso")
        sanctum(node, "vm", "start", "old")
        sanctum(node, "vm", "migrate", "old", seconds=120)
        assert_counts(place, "old")
        links = {number: (link.get("master"), "UP" in link["flags"]) for number, link in taps(place, "old").items()}
        assert links == {0: (BRIDGE, True), 1: (None, False)}
        sanctum(node, "vm", "nic", "connect", "old", "1")
        assert taps(place, "old")[1]["master"] == BRIDGE

        def is_rescued():
            with disk_file(place, "old-disk0").open("rb") as file:
                return b"RESCUE" in file.read(1536)

        assert not is_rescued()
        assert "cannot boot from disk2" in refused(node, "vm", "set", "old", "--boot=disk2")
        restart(node, "--boot=CD-ROM", "--bus=sata")
        assert "q35" in hardware(node, "old")["kind"]
        wait.until("the disc boots", is_rescued, 60, 0.2)

        # Announcements are shorter than 100 bytes, and DHCP requests longer than 300.
        def has_sent_dhcp():
            sent = taps(place, "old")[0]["stats64"]["rx"]
            return sent["bytes"] > 100 * sent["packets"]

        restart(node, "--boot=nic0")
        wait.until("the NIC boots", has_sent_dhcp, 120, 0.2)
        sanctum(node, "vm", "migrate", "old", seconds=120)
        check_cloud_init(place)
