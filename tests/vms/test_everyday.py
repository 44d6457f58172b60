"""Limits, saving, renaming, tags and clones of a running VM, with the command line and in the web console."""

import json
import socket
from pathlib import Path

import pytest

from cluster.clustered import ask, sanctum
from cluster.guests import owner
from harness import wait
from vms import changing
from vms.browser import console, submit
from vms.changing import DISK, PAYLOAD, PAYLOAD_OFFSET, VM, keeps_writing, vm
from vms.protection import grant_repository, hardware, read, write
from vms.site import disk_file, pooled, refused
from vms.test_console import menu

pytestmark = pytest.mark.timeout(600)

#: A boot sector that writes all keys so far to the second sector after each key.
_TYPIST = bytes.fromhex("31c0 8ec0 bf0080 fc 30e4 cd16 aa bb0080 b80103 b90200 ba8000 cd13 ebeb").ljust(510, b"\0") + b"\x55\xaa"


def limits(place, name=VM):
    """The limits that QEMU has for the first disk."""
    node = owner(place, name)
    with socket.socket(socket.AF_UNIX) as monitor:
        monitor.settimeout(30)
        monitor.connect(f"/proc/{changing.process(node, 'qemu-system-x86_64', f'guest={name}')}/cwd/moves.sock")
        monitor.sendall(b'{"execute": "qmp_capabilities"}{"execute": "query-block"}')
        with monitor.makefile() as lines:
            disk = next(filter(None, (json.loads(line).get("return") for line in lines)))[0]["inserted"]
    return disk["iops"], disk["bps"]


def test_a_running_vm_is_limited_cloned_saved_and_renamed(context):
    with changing.two_pools(context) as place:
        node = place.nodes[0]
        grant_repository(place.san, Path("/srv/nas"))
        changing.start_counter(place)
        assert "between" in refused(node, "vm", "disk", "limit", VM, "0", "--bandwidth=50")
        vm(place, "disk", "limit", VM, "0", "--iops=500", "--bandwidth=50M")
        assert limits(place) == (500, 50 << 20)
        vm(place, "migrate", VM)
        assert (limits(place), keeps_writing(place)) == ((500, 50 << 20), 1)

        assert "cannot shrink" in refused(node, "vm", "clone", VM, "copy", "--disk-size=1M")
        vm(place, "clone", VM, "copy", "--memory=64M", "--disk-size=300M", "--disconnected", "--start")
        with disk_file(place, "copy-disk0").open("rb") as copy:
            wait.until("the clone boots", lambda: changing.count(copy.fileno())[1] == 2, 60)
            assert (copy.seek(0, 2), copy.seek(PAYLOAD_OFFSET), copy.read(len(PAYLOAD))) == (300 << 20, PAYLOAD_OFFSET, PAYLOAD)
        assert (hardware(node, "copy")["memory"], ask(node, "vm", "snapshots", VM)) == (64, [])
        vm(place, "disk", "move", "copy", "0", "--pool=other")
        assert limits(place, "copy") == (500, 50 << 20)
        vm(place, "tag", VM, "copy", "--add=Office")
        assert "nothing was done" in refused(node, "vm", "stop", VM, "missing")
        assert "1 of 2" in refused(node, "vm", "backup", "run", "tag:office")
        vm(place, "snapshot", "tag:office", "one", "--yes")
        vm(place, "schedule", "create", "nightly", VM, "--repository=nas", "--every=year")

        assert "not stopped" in refused(node, "vm", "rename", VM, "post")
        vm(place, "save", VM)
        vm(place, "rename", VM, "post")
        vm(place, "resume", "post")
        assert (keeps_writing(place), limits(place, "post")) == (1, (500, 50 << 20))
        vm(place, "schedule", "run", "nightly")
        assert [backup["vm"] for backup in ask(node, "vm", "backup", "list", "post")] == [VM, "post"]
        vm(place, "disk", "limit", "post", DISK, "--iops=0", "--bandwidth=0")
        assert limits(place, "post") == (0, 0)
        vm(place, "stop", "tag:office", "--force")
        vm(place, "rollback", "post", "one", "--yes")
        assert hardware(node, "post")["memory-on"]
        assert {one["state"] for one in ask(node, "vm", "list")} == {"offline"}
        vm(place, "template", "copy")
        vm(place, "start", "tag:office")


def use_screen(window, disk):
    window.press("Console")
    window.sees("Connected")
    for width, height in ((1280, 720), (1600, 1000)):
        window.page.set_viewport_size({"width": width, "height": height})

        def fits(height=height):
            box = window.page.locator(".screen").bounding_box()
            return height - 100 < box["y"] + box["height"] <= height

        wait.until("the screen fits the window", fits, 10)
    text = "".join(map(chr, range(32, 127)))
    window.press("Paste")
    submit(window, "Type", {"Text": text})
    wait.until("the guest has all keys", lambda: 0 not in read(disk, 512 + len(text))[512:], 30)
    assert read(disk, 512 + len(text))[512:].decode() == text
    window.press("Disc")
    window.sees("Change disc in drive")
    window.press("Power")
    window.press("Save")
    submit(window, "Save")
    window.sees("The VM is not running")


def test_the_console_offers_the_same(context):
    with pooled(context, nodes=1) as place, console(context, place) as desk:
        node, window = place.nodes[0], desk.window("anna")
        sanctum(node, "vm", "create", "mail", "--disk=8M", "--bus=sata", "--cpus=1", "--memory=64M", "--nic=guests", "--offline")
        write(disk := disk_file(place, "mail-disk0"), _TYPIST)
        sanctum(node, "vm", "start", "mail")
        window.open("/machines/mail")
        window.act("mail-disk0", "Limit I/O", "disks")
        submit(window, "Save", {"IOPS": "900"})
        assert limits(place, "mail") == (900, 0)
        menu(window, "Notes and tags")
        submit(window, "Save", {"Tags": "office", "Notes": "<b>text</b>"})
        window.sees("<b>text</b>")

        window.press("Edit hardware")
        window.choose("Firmware", "UEFI with Secure Boot")
        window.choose("EFI disk", "Create a new disk")
        window.choose("Model of NIC 0", "VMware vmxnet3")
        assert not window.barriers()
        submit(window, "Save", {"Memory": "128 MiB"})
        window.sees("After a restart")
        pending = [change["setting"] for change in ask(node, "vm", "show", "mail")["pending"]]
        assert pending == ["memory", "firmware", "Secure Boot", "EFI disk", "NIC 0"]
        window.press("Discard changes")
        window.misses("After a restart")

        use_screen(window, disk)
        window.open("/machines/mail")
        menu(window, "Rename")
        submit(window, "Rename", {"Name": "post"})
        window.page.get_by_role("heading", name="post", exact=True).wait_for()
        window.open("/machines")
        window.press("Bulk action")
        window.field("tag:office").check()
        submit(window, "Apply to 1 VM")
        wait.until("the VM runs", lambda: ask(node, "vm", "show", "post")["state"] == "online", 60)
