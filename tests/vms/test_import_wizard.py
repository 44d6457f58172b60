"""The import wizard takes each image format from a browser upload to a guest that boots."""

from __future__ import annotations

import os

from cluster.clustered import ask, sanctum
from harness import wait
from harness.runner import Context, case
from vms import debian, images, sources
from vms.browser import advance, console, select_files, submit
from vms.protection import hardware
from vms.site import BRIDGE, disk_file, pool_disks, pooled
from vms.test_import_sources import SECOND_NIC, URL, serve, shell

MAC = "00:50:56:01:02:03"
CHUNKS = "**/api/v1/uploads/*?offset=*"


def open_wizard(window, *files):
    window.open("/machines")
    window.press("Import VM")
    select_files(window, *files)


def finish(window):
    for _ in range(4):
        if window.field("Bridge").is_visible():
            window.choose("Bridge", BRIDGE)
        window.press("Next")
    advance(window, "Import VM", "Hardware")


def appliance(directory):
    """The Debian guest as VMware exports it."""
    devices = (
        images.item(3, VirtualQuantity=1)
        + images.item(4, AllocationUnits="byte * 2^20", VirtualQuantity=448)
        + images.item(10, Address=MAC, Connection="VM Network")
        + images.item(17, HostResource="ovf:/disk/d0")
        + '<vmw:Config vmw:key="firmware" vmw:value="efi"/>'
    )
    files = {"disk.vmdk": images.vmware_stream(debian.image(), directory)}
    return images.ova(directory / "appliance.ova", images.descriptor(list(files), devices), files)


@case(seconds=1800)
def test_long_each_disk_format_boots(context: Context) -> None:
    source = debian.image()
    with pooled(context) as place, console(context, place) as desk:
        window = desk.window("anna")
        for name in ("dynamic.vhdx", "dynamic.vhd", "sparse.vmdk", "plain.qcow2", "plain.raw"):
            file, vm = images.convert(source, context.directory / name), name.replace(".", "-")
            open_wizard(window, file)
            advance(window, "Upload and continue", "General")
            for label, text in {"Name": vm, "vCPUs": "1", "Memory": debian.MEMORY}.items():
                window.type(label, text)
            finish(window)
            window.open("/manual")
            assert debian.run(place, vm, "hostname") == "debian"
            assert disk_file(place, f"{vm}-disk0").stat().st_blocks < 1.2 * source.stat().st_blocks
            sanctum(place.nodes[0], "vm", "stop", vm, "--force")
            file.unlink()
        assert not window.unforeseen()


@case(seconds=900)
def test_long_an_ova_keeps_its_hardware_boots_and_migrates(context: Context) -> None:
    file = appliance(context.directory)
    with pooled(context) as place, console(context, place) as desk:
        node, window = place.nodes[0], desk.window("anna")
        open_wizard(window, file)
        advance(window, "Upload and continue", "General")
        window.type("Name", "wiki")
        window.press("Configure with cloud-init")
        finish(window)
        assert hardware(node, "wiki")["memory"] == 448
        facts = debian.run(place, "wiki", "hostname; nproc; cat /sys/class/net/eth0/address; ls -d /sys/firmware/efi")
        assert facts.split() == ["wiki", "1", MAC, "/sys/firmware/efi"]
        boot, source = debian.wait_for_boot(place, "wiki"), ask(node, "vm", "show", "wiki")["node"]
        window.press("Actions")
        window.press("Migrate")
        submit(window, "Migrate")
        wait.until("the VM has migrated", lambda: ask(node, "vm", "show", "wiki")["node"] != source, 180, 1)
        assert debian.wait_for_boot(place, "wiki") == boot


@case(seconds=400)
def test_long_refused_canceled_and_interrupted_uploads(context: Context) -> None:
    source = images.counter_disk(context.directory / "guest.raw")
    truncated = images.convert(source, context.directory / "plain.qcow2")
    os.truncate(truncated, truncated.stat().st_size // 2)
    with pooled(context) as place, console(context, place) as desk:
        window = desk.window("anna")

        def uploads():
            request = "fetch('api/v1/uploads', {headers: {'x-sanctum-guard': localStorage['sanctum-guard']}})"
            return window.page.evaluate(f"{request}.then((response) => response.json())")

        open_wizard(window, truncated)
        window.press("Upload and continue")
        window.sees("truncated")
        assert not window.barriers()

        window.act(truncated.name, "Remove")
        select_files(window, source)
        window.page.route(f"{CHUNKS}8388608", lambda route: route.abort())
        window.press("Upload and continue")
        window.sees("Uploading guest.raw: 8 MiB of 32 MiB")
        assert [upload["name"] for upload in uploads()] == ["guest.raw"]
        window.press("Cancel")
        wait.until("the upload is deleted", lambda: uploads() == [], 30, 0.2)
        assert not pool_disks(place.nodes[0])

        open_wizard(window, source)
        with window.page.expect_event("requestfailed", lambda request: "offset" in request.url):
            window.press("Upload and continue")
        window.page.unroute_all()
        window.type("Memory", "64M")
        finish(window)
        # The guest writes to the second sector.
        assert disk_file(place, "guest-disk0").read_bytes()[1024:] == source.read_bytes()[1024:]
        assert uploads() == []


@case(seconds=600)
def test_long_a_folder_and_a_url(context: Context) -> None:
    raw = images.counter_disk(context.directory / "guest.raw")
    folder = sources.esxi(context.directory / "db", raw, guestOS="winNetStandard", **SECOND_NIC)
    with pooled(context) as place, console(context, place) as desk:
        node, window = place.nodes[0], desk.window("anna")
        window.open("/machines")
        window.press("Import VM")
        with window.page.expect_file_chooser() as chooser:
            window.press("Select folder")
        chooser.value.set_files(folder)
        advance(window, "Upload and continue", "General")
        window.sees("db.nvram is not imported")
        assert not window.barriers()
        for _ in range(4):
            window.press("Next")
        window.press("Start the VM")
        advance(window, "Import VM", "Hardware")
        assert disk_file(place, "db-disk0").read_bytes() == raw.read_bytes()
        window.press("Actions")
        window.press("Replace cloud-init")
        window.type("Host name", "renamed")
        submit(window, "Replace")
        assert b"renamed" in disk_file(place, "db-cloud-init").read_bytes()
        vm = hardware(node, "db")
        assert (vm["bios-uuid"], vm["drives"][0]["bus"], vm["cards"][1]["disconnected"]) == (sources.UUID, "ide", True)

        shell(node.srv, f"gzip <{raw} >web.img.gz")
        serve(node)
        window.open("/machines")
        window.press("Import VM")
        window.type("URL", f"{URL}/web.img.gz")
        advance(window, "Download and continue", "General")
        window.type("Memory", "64M")
        finish(window)
        assert disk_file(place, "web-disk0").read_bytes()[1024:] == raw.read_bytes()[1024:]
        assert not window.unforeseen()
