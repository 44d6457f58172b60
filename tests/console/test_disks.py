"""Disks that a host has from elsewhere, by its console."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager

from attach.support import clear_away, needs_root, run
from console.site import SAN, Site, serving, site
from console.window import browsers
from harness import wait
from harness.runner import Context, case, expect, expect_equal

DESK = "10.44.0.2"
NAME = "iqn.2026-11.com.example:mail"


@contextmanager
def _host(there: Site) -> Iterator[Site]:
    """The desk as a host with a service of its own. What it has attached goes with it."""
    needs_root()
    directory = there.directory / "desk"
    directory.mkdir()
    host = serving(there.desk, there.desk, directory, DESK)
    try:
        yield host
    finally:
        # Its loop device is everybody's: where the case has failed, it would stay for ever.
        for view in json.loads(host.here("--output", "json", "initiator", "list", check=False) or "[]"):
            host.here("initiator", "disconnect", view["attachment"]["id"], check=False)
        for left in (host.data / "attachments").glob("*"):
            clear_away(left)


@case(seconds=180)
def test_a_lun_becomes_a_disk(context: Context) -> None:
    """Found at its portal, attached, given a file system and used; taken offline, brought back, and given up."""
    with site(context) as there, _host(there) as host:
        there.here("portal", "add", "storage", SAN)
        there.here("device", "create", "image", "mail", "--size", "64M")
        there.here("target", "create", NAME)
        there.here("lun", "add", NAME, "mail")
        there.here("access", "add", NAME, "allow", "--initiator", "*")
        host.add("anna", "administrator")
        with browsers(there.desk, there.directory, f"https://{DESK}:7260") as people:
            window = people.window("anna")
            window.open("/disks")
            window.press("Connect to target")
            window.type("Portal", "10.44.0.9")
            window.press("Discover targets")
            window.sees("10.44.0.9", within=".pf-v6-c-alert")
            window.type("Portal", SAN)
            window.press("Discover targets")
            window.choose("Target", NAME)
            window.press("Connect")
            window.done()
            window.sees("Online", within="table")
            attached = window.page.get_by_role("grid", name="attached LUNs")
            device = wait.until("its device", lambda: re.search(r"/dev/\w+", attached.inner_text()), 20)[0]

            window.act(device, "Initialize", "disks")
            window.sees("The disk is empty.")
            window.type("Label", "mail")
            window.press("Initialize")
            partition = wait.until(
                "the partition", lambda: _partition(window.page.get_by_role("dialog").inner_text()), 60
            )
            window.press("Done")
            mount = context.directory / "mnt"
            mount.mkdir()
            run("mount", partition, str(mount))
            try:
                (mount / "letter").write_text("dear reader")
                window.act(NAME, "Take offline")
                window.press("Take offline")
                window.sees(str(mount), within=".messages")
            finally:
                run("umount", str(mount))
            window.act(NAME, "Take offline")
            window.press("Take offline")
            window.sees("is offline")
            window.act(NAME, "Bring online")
            window.sees("is online")
            wait.until("its device", lambda: "/dev/" in attached.inner_text(), 20)
            window.act(NAME, "Disconnect")
            window.sees("Its data remains on the target.")
            window.press("Disconnect")
            window.sees(" disconnected", within=".messages")
            window.sees("Connect to a target to use its LUNs")
            expect_equal(window.unforeseen("/offline", "/discover"), [], "what the page complained of")
        expect(not list((host.data / "attachments").glob("*")), "nothing is left of it")


def _partition(text: str) -> str | None:
    found = re.search(r"/dev/loop\d+p\d+", text)
    return found[0] if found else None
