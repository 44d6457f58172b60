"""Pools, and VMs on pool disks, in the web console."""

from __future__ import annotations

from cluster.clustered import ask, role, sanctum
from console.window import Desk
from guest import iso
from harness import wait
from harness.model import MIB
from harness.runner import Context, case
from vms.browser import TASK_TIMEOUT, advance, console, enable_console, select_files, submit
from vms.protection import SMALL, grant_repository, hardware, read, write
from vms.site import add_pool, disk_file, pool_disks, pooled


def menu(window, action):
    window.press("Actions")
    window.press(action)


def confirm(window, button, name):
    submit(window, button, {f"Type {name} to confirm": name})


def check_pages(desk, pages):
    """The pages are accessible and fit a narrow screen. A viewer gets no actions and no errors."""
    for user, width in (("anna", 1280), ("victor", 400)):
        window = desk.window(user, width=width, dark=user == "victor")
        for path, text in pages.items():
            window.open(path)
            window.sees(text, "main")
            window.misses("Loading")
            assert window.page.evaluate("document.documentElement.scrollWidth") <= width, path
            if user == "anna":
                assert not window.barriers(), path
            else:
                assert not window.named("Kebab toggle").count(), path
        assert not window.unforeseen()
        window.context.close()


def create_windows_vm(window, disc):
    window.open("/machines")
    window.press("Create VM")
    window.type("Name", "desktop")
    window.choose("Operating system", "Windows 11")
    assert window.field("Memory").input_value() == "4 GiB"
    window.press("Next")
    window.type("Size", "40")
    window.sees("Enter a size with a unit")
    assert window.named("Next").is_disabled()
    window.type("Size", "16 MiB")
    window.press("Upload installation image")
    select_files(window, disc)
    submit(window, "Upload")
    window.press("Next")
    window.press("Add NIC")
    window.type("VLAN tag", "4095")
    assert window.named("Next").is_disabled()
    window.type("VLAN tag", "20")
    window.type("MAC address", "00-15-5D-01-02-03")
    window.press("Next")
    window.press("Next")
    window.press("Start the VM")
    advance(window, "Create VM", "Hardware")


@case(seconds=400)
def test_the_wizard_creates_a_windows_vm_from_an_uploaded_iso(context: Context) -> None:
    disc = context.directory / "Win 11 (x64).iso"
    iso.write(disc, "INSTALL", {"SETUP.EXE": bytes(range(251)) * 20_000})
    with pooled(context) as place, console(context, place) as desk:
        node, window = place.nodes[0], desk.window("anna")
        create_windows_vm(window, disc)
        assert disk_file(place, "Win-11-x64.iso").read_bytes().startswith(disc.read_bytes())
        created = hardware(node, "desktop")
        assert all(created[key] for key in ("secure-boot", "tpm", "hyperv", "generation-id", "local-time"))
        assert [drive["bus"] for drive in created["drives"]] == ["sata", "optical"]
        (card,) = created["cards"]
        assert (card["model"], card["vlan"], card["address"]) == ("e1000e", 20, "00:15:5d:01:02:03")

        menu(window, "Edit")
        submit(window, "Save", {"Memory": "5 GiB"})
        window.open("/cluster/role/desktop")
        window.sees("Preferred owners")
        menu(window, "Edit")
        submit(window, "Save", {"Anti-affinity groups": "desktops"})
        assert hardware(node, "desktop") == created | {"memory": 5120}

        window.open("/machines")
        window.act("desktop", "Delete with disks", "virtual machines")
        confirm(window, "Delete", "desktop")
        assert list(pool_disks(node)) == ["Win-11-x64.iso"]
        window.open("/isos")
        window.sees("None", "table")
        window.act("Win-11", "Delete")
        submit(window, "Delete")
        assert not pool_disks(node)
        assert not window.unforeseen("/machines/desktop")


@case(seconds=500)
def test_long_a_pool_from_creation_to_deletion(context: Context) -> None:
    # Only the nodes can reach the SAN.
    with pooled(context) as place, console(context, place, place.nodes[1].node) as desk:
        node, window = place.nodes[0], desk.window("anna")
        san_desk = Desk(desk.browser, enable_console(place.san, place.address(place.san)))
        san = san_desk.window("anna")
        grant_repository(place.san, context.directory / "repository")
        san.open("/pools")
        san.press("Create pool")
        submit(san, "Create pool", {"Name": "fast", "Directory": "/srv/fast", "Quota": "16M"})
        sanctum(place.san, "pool", "set", "fast", "--repository=nas")
        san.page.reload()
        san.act("fast", "Edit")
        san.press("Allow restoring the VM backups of other clusters")
        submit(san, "Save")
        assert [pool["other_clusters"] for pool in ask(place.san, "pool", "list") if pool["name"] == "fast"] == [True]
        san.press("Create pool token")
        san.confirm("Create token")
        token = san.page.get_by_role("textbox", name="Token").input_value()
        submit(san, "Done")
        window.open("/storage")
        window.press("Add pool")
        window.type("Name", "fast")
        window.type("SAN token", token)
        window.confirm("Add pool")
        submit(window, "Done")
        window.sees("16 MiB", "table")

        window.press("Create disk")
        window.type("Name", "data")
        window.type("Size", "32M")
        window.confirm("Create disk")
        window.sees("quota", "[role=dialog]")
        san.act("fast", "Edit")
        submit(san, "Save", {"Quota": ""})
        submit(window, "Create disk")
        window.act("data", "Resize")
        submit(window, "Resize", {"Size": "48M"})
        assert pool_disks(node, "fast")["data"]["size"] == 48 * MIB
        window.press("data")
        window.press("Take snapshot")
        submit(window, "Take snapshot", {"Name": "monday"})
        window.sees("monday", "table")

        sanctum(node, "cluster", "disk", "remove", "data")
        check_pages(desk, {"/storage": "1 orphan found"})
        check_pages(san_desk, {"/pools": "48 MiB"})
        window.open("/storage")
        window.act("Orphan", "Adopt")
        submit(window, "Adopt", {"Name": "found"})
        window.act("found", "Delete")
        confirm(window, "Delete", "found")
        assert not pool_disks(node, "fast")
        window.act("fast", "Remove", "pools")
        submit(window, "Remove")
        san.act("fast", "Release", "pools")
        confirm(san, "Release", "fast")
        san.act("Not granted", "Delete")
        submit(san, "Delete")
        assert [pool["name"] for pool in ask(place.san, "pool", "list")] == ["main"]


def change_devices(window, node):
    window.act("first.iso", "Change disc", "disks")
    window.choose("ISO image", "None")
    submit(window, "Save")
    window.act("No disc", "Change disc", "disks")
    window.choose("ISO image", "second.iso")
    submit(window, "Save")
    window.press("Add disk")
    submit(window, "Add disk", {"Size": "12M"})
    window.act("12 MiB", "Resize", "disks")
    submit(window, "Resize", {"Size": "20M"})
    window.act("20 MiB", "Move to another pool", "disks")
    submit(window, "Move")
    window.press("Add NIC")
    submit(window, "Add NIC")
    window.act("guests", "Change network", "NICs")
    window.type("VLAN tag", "30")
    window.confirm("Save")
    window.sees("VLAN filtering is off", "[role=dialog]")
    window.confirm("Cancel")
    (moved,) = pool_disks(node, "slow").values()
    assert moved["size"] == 20 * MIB
    assert set(ask(node, "vm", "show", "web")["disks"]) == {"web-disk0", "second.iso", moved["name"]}


@case(seconds=600)
def test_long_devices_templates_and_clones(context: Context) -> None:
    with pooled(context) as place, console(context, place) as desk:
        node, window = place.nodes[0], desk.window("anna")
        for name in ("first.iso", "second.iso"):
            iso.write(node.srv / name, "DISC", {"NAME.TXT": name.encode()})
            sanctum(node, "vm", "iso", "upload", f"/srv/{name}")
        sanctum(node, "vm", "create", "web", "--disk=8M", "--iso=first.iso", "--memory=64M", "--cpus=1", seconds=90)
        add_pool(place, "slow")
        window.open("/machines/web")
        change_devices(window, node)
        assert role(node, "web")["state"] == "online"
        check_pages(desk, {"/machines/web": "20 MiB", "/isos": "first.iso"})

        sanctum(node, "vm", "stop", "web", "--force")
        for text, tag in (("30", 30), ("", None)):
            window.act("guests", "Change network", "NICs")
            submit(window, "Save", {"VLAN tag": text})
            assert hardware(node, "web")["cards"][0].get("vlan") == tag
        for row, table in (("20 MiB", "disks"), ("guests", "NICs")):
            window.act(row, "Remove", table)
            submit(window, "Remove")
        window.sees("No NICs")
        menu(window, "Convert to template")
        window.sees("web is now a template")
        menu(window, "Clone")
        window.press("Configure with cloud-init")
        submit(window, "Clone", {"Name": "copy", "Host name": "intranet", "User data": "#cloud-config\ntimezone: UTC"})
        wait.until("the clone runs", lambda: role(node, "copy")["state"] == "online", 60, 0.5)
        assert set(ask(node, "vm", "show", "copy")["disks"]) == {"copy-disk0", "second.iso", "copy-cloud-init"}
        seed = disk_file(place, "copy-cloud-init").read_bytes()
        assert b"intranet" in seed
        assert b"timezone: UTC" in seed
        check_pages(desk, {"/machines": "Template"})


@case(seconds=600)
def test_long_snapshots_backups_and_schedules(context: Context) -> None:
    with pooled(context) as place, console(context, place) as desk:
        node, window = place.nodes[0], desk.window("anna")
        grant_repository(place.san, context.directory / "repository")
        sanctum(node, "vm", "create", "mail", "--disk=8M", *SMALL)
        write(disk_file(place, "mail-disk0"), b"old")
        window.open("/machines/mail")
        window.press("Take snapshot")
        submit(window, "Take snapshot", {"Name": "monday"})
        write(disk_file(place, "mail-disk0"), b"new")
        window.act("monday", "Roll back", "snapshots")
        confirm(window, "Roll back", "monday")
        assert read(disk_file(place, "mail-disk0")) == b"old"
        assert len(kept := ask(node, "vm", "snapshots", "mail")) == 2
        write(disk_file(place, "mail-disk0"), b"new")
        window.act("monday", "Roll back without safety snapshot", "snapshots")
        confirm(window, "Roll back", "monday")
        assert read(disk_file(place, "mail-disk0")) == b"old"
        assert [one["name"] for one in ask(node, "vm", "snapshots", "mail")] == [one["name"] for one in kept]
        window.act("monday", "Delete", "snapshots")
        submit(window, "Delete")
        assert "monday" not in [snapshot["name"] for snapshot in ask(node, "vm", "snapshots", "mail")]
        window.press("Back up now")
        submit(window, "Back up")

        window.open("/vm-backups")
        window.sees("No schedules")
        window.act("mail", "Restore", "backups")
        submit(window, "Restore")
        assert read(disk_file(place, "mail-restored-disk0")) == b"old"
        window.act("mail", "Delete", "backups")
        confirm(window, "Delete", "mail")
        window.sees("No backups")
        window.press("Create schedule")
        window.press("All VMs")
        window.press("mail")
        submit(window, "Create schedule", {"Name": "nightly"})
        window.act("nightly", "Run now")
        window.page.get_by_role("grid", name="backups").wait_for(timeout=TASK_TIMEOUT)
        assert [(one["vm"], one["schedule"]) for one in ask(node, "vm", "backup", "list")] == [("mail", "nightly")]
        window.act("nightly", "Edit")
        submit(window, "Save", {"Keep last": "3"})
        check_pages(desk, {"/vm-backups": "last 3, 7 daily"})
        window.act("nightly", "Delete")
        submit(window, "Delete")
        window.sees("No schedules")
