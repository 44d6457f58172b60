"""RBD devices and the gateway group in the web console."""

from __future__ import annotations

import json

from ceph import cluster
from console.site import SAN, Site, site
from console.test_pages import faults_of
from console.window import Window, desk
from harness.runner import Context, Skip, case

SECOND = "10.44.0.2"


def _create_target(window: Window, ceph: cluster.Ceph) -> None:
    """The wizard on a host without Ceph settings, first with a pool that does not exist."""
    window.open("/targets/new")
    window.type("Alias", "vms")
    for button in ("Next", "Next", "Ceph RBD", "Next"):
        window.press(button)
    window.type("Pool", "missing")
    assert window.named("Next").is_disabled(), "a new image needs a size"
    window.type("Size", "64 MiB")
    window.type("Ceph configuration file", str(ceph.conf))
    window.type("Ceph user", cluster.USER)
    window.type("Ceph key", ceph.ceph("auth", "get-key", f"client.{cluster.USER}")["key"])
    assert window.barriers() == []
    window.press("Next")
    window.press("Next")
    window.type("Allowed network", "10.44.0.0/24")
    window.press("Next")
    window.press("Create target")
    window.sees("pool missing does not exist")
    window.press("Location and size")
    window.type("Pool", cluster.POOL)
    window.press("Review")
    window.press("Create target")
    window.sees("How to connect")


def _add_existing_image(window: Window, ceph: cluster.Ceph) -> None:
    ceph.rbd("create", "old", "--size", "48M")
    window.open("/devices")
    window.press("Create device")
    window.type("Name", "mail")
    window.press("Ceph RBD")
    window.press("Use an existing image")
    window.type("Image name", "old")
    window.misses("Ceph key")
    window.confirm("Create device")
    window.done()
    window.press("mail")
    window.sees("rbd/old")
    window.sees("48 MiB")


def _second_gateway(first: Site, ceph: cluster.Ceph) -> Site:
    directory = first.directory / "2"
    second = Site(first.desk, first.desk, directory, directory / "data", name="san2")
    directory.mkdir()
    second.san.run(second.sanctumd("init", "--role", "san", "--size", str(64 << 20)))
    second.serve()
    for host, address in ((first, SAN), (second, SECOND)):
        host.here("portal", "create", "storage", address)
    first.here("gateway", "create", "--address", SAN)
    token = json.loads(first.here("gateway", "token", "--json"))["token"]
    second.here("gateway", "join", "-", "--address", SECOND, *ceph.flags, stdin=token)
    return second


def _move_and_drain(window: Window, there: Site) -> None:
    def owners() -> dict[str, str]:
        return {lun["device"]: lun["owner"] for lun in json.loads(there.here("gateway", "status", "--json"))["luns"]}

    window.open("/gateways")
    window.sees("san2: Active")
    for device, gateway in (("vms", "san2"), ("mail", "san1")):
        window.act(device, "Move", "RBD devices")
        window.choose("Gateway", gateway)
        window.confirm("Move")
        window.done()
        assert owners()[device] == gateway
        window.sees(f"{gateway}: Active/optimized", f"tr:has-text('{device}')")
    window.picture("gateways", 900)
    window.act("san2", "Drain", "gateways")
    window.sees("Gateway san2 drained")
    assert set(owners().values()) == {"san1"}
    window.act("Drained", "Resume", "gateways")
    window.sees("Gateway san2 resumed")


@case(seconds=300)
def test_long_rbd_devices_and_gateways(context: Context) -> None:
    """From the first RBD device to a group whose second gateway dies and is removed."""
    if reason := cluster.unavailable():
        raise Skip(reason)
    with (
        site(context) as there,
        cluster.Ceph(context.directory / "ceph", SAN, prefix=there.san.words([])) as ceph,
        desk(there) as people,
    ):
        there.add("anna", "administrator")
        window = people.window("anna")
        window.open("/gateways")
        window.sees("This host does not use Ceph")
        _create_target(window, ceph)
        second = _second_gateway(there, ceph)
        _add_existing_image(window, ceph)
        _move_and_drain(window, there)
        window.press("Create recovery key")
        window.confirm("Create")
        window.sees("New recovery key")
        assert "sanctum:vms" in there.san.run(["iscsi-ls", f"iscsi://{SECOND}"]).stdout
        assert faults_of(people, {"/gateways": "Owners and paths", "/devices/vms": "rbd/vms"}, {}) == []
        assert second.service
        second.service.kill()
        window.sees("san2: Down")
        window.act("san2", "Remove", "gateways")
        window.confirm("Remove")
        window.misses("san2: Down")
        window.open("/devices")
        window.act("mail", "Delete with RBD image")
        window.type("Type mail to confirm", "mail")
        window.confirm("Delete device and data")
        window.page.get_by_text("Device mail deleted").wait_for(timeout=60_000)
        assert ceph.rbd("ls").split() == ["vms"]
        assert window.unforeseen("/api/v1/gateways", "/api/v1/devices", "/api/v1/luns") == []
