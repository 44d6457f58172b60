"""What is done most on each page of the SAN, and what the host says of it then."""

from __future__ import annotations

import json
import sys
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from console.site import SAN, Site, site
from console.window import Window, desk
from guest import iso
from harness import wait
from harness.runner import Context, case, expect, expect_equal

NAME = "iqn.2026-11.com.example:mail"
VISITOR = "iqn.1993-08.org.debian:desk"


def _listed(there: Site, *words: str) -> list[dict[str, Any]]:
    """What the command line lists."""
    return list(json.loads(there.here("--output", "json", *words)))


def _device(there: Site, name: str) -> dict[str, Any]:
    return next(device for device in _listed(there, "device", "list") if device["name"] == name)


@case(seconds=120)
def test_devices(context: Context) -> None:
    """Made, grown, cached otherwise, loaded and ejected, removed with what is lost."""
    with site(context) as there, desk(there) as people:
        there.add("anna", "administrator")
        window = people.window("anna")
        window.open("/devices")
        window.press("Create device")
        window.type("Name", "mail")
        window.type("Size", "64 MiB")
        window.press("Write-through")
        window.press("Create device")
        window.done()
        window.act("mail", "Edit")
        window.sees("A device can be expanded while it is in use")
        window.type("Size", "1 KiB")
        window.press("Save")
        window.sees("shrink", within=".pf-v6-c-alert")
        window.type("Size", "96 MiB")
        window.press("Write-back")
        window.press("Save")
        window.done()
        mail = _device(there, "mail")
        expect_equal((mail["size"], mail["cache"]), (96 << 20, "write-back"), "what was changed")
        window.press("mail")
        for fact in (mail["path"], mail["live"]["serial"], mail["live"]["naa"], "Write-back", "Thin", "Not mapped"):
            window.sees(fact)
        window.press("All devices")

        image = context.directory / "install.iso"
        iso.write(image, "INSTALL", {"README.TXT": b"read me"})
        window.press("Create device")
        window.type("Name", "install")
        window.press("Optical drive")
        window.type("ISO image", str(image))
        window.press("Create device")
        window.done()
        window.act("install", "Eject")
        window.sees("Device install ejected")
        page, messages = (window.page.locator(part).bounding_box() for part in ("main", ".messages"))
        assert page and messages
        expect(page["y"] + page["height"] <= messages["y"], "messages are below the page and cover none of it")
        wait.until("ejected", lambda: _device(there, "install")["live"]["state"] != "ready", 10)
        window.act("install", "Load")
        window.sees("Device install loaded")
        wait.until("loaded", lambda: _device(there, "install")["live"]["state"] == "ready", 10)
        window.act("install", "Delete")
        window.sees("The file or disk keeps its data")
        window.press("Delete")
        window.sees("Device install deleted")
        expect(image.exists(), "the image is still there")

        file = Path(mail["path"])
        window.press("mail")
        window.press("Actions")
        window.press("Delete with image file")
        window.sees("All data on the device is permanently lost.")
        expect(window.named("Delete device and data").is_disabled(), "its name has to be typed")
        window.type("Type mail to confirm", "mail")
        window.press("Delete device and data")
        window.sees("Device mail deleted")
        wait.until("the file is gone", lambda: not file.exists(), 10)
        expect_equal(window.unforeseen("/devices/mail"), [], "what the page complained of")
        _details_are_collapsed(window, there, context.directory / "lost.iso")


def _details_are_collapsed(window: Window, there: Site, image: Path) -> None:
    """A table cell shows a short status. The reason is behind an expander."""
    iso.write(image, "LOST", {"README.TXT": b"read me"})
    there.here("device", "create", "iso", "lost", "--path", str(image))
    image.unlink()
    assert there.service
    there.service.kill()
    there.serve()
    window.sees("Sign in to")
    window.sign_in("anna")
    window.open("/devices")
    cell = window.page.get_by_role("row").filter(has_text="lost").locator("[data-label=Status]")
    wait.until("a short status", lambda: cell.inner_text().split() == ["Not", "ready", "Details"], 15)
    window.press("Details")
    window.sees(_device(there, "lost")["live"]["reason"].replace("`", ""), within="table")


@case(seconds=120)
def test_targets_and_who_may_use_them(context: Context) -> None:
    """A target with its LUN and account is changed and removed; rules are ordered, and say what they would do."""
    with site(context) as there, desk(there) as people:
        there.add("anna", "operator")
        there.here("target", "create", NAME, "--alias", "Mail store")
        there.here("device", "create", "ram", "mail", "--size", "16M")
        window = people.window("anna")
        _accounts(window, there)

        window.open("/targets")
        window.press("Mail store")
        window.press("Add LUN")
        window.choose("Device", "mail")
        window.press("Add LUN")
        window.sees("Read/write")
        window.press("Edit")
        window.type("Alias", "Old mail")
        window.choose("CHAP account", "mail1")
        window.press("Save")
        window.sees("CHAP: mail1")

        _rules(window)
        rules = [(rule["action"], rule["initiator"]) for rule in _listed(there, "access", "list", NAME)]
        expect_equal(rules, [("deny", VISITOR), ("allow", "*")], "the rules, in their order")

        window.open("/targets")
        window.act("Old mail", "Delete")
        window.sees("These devices and their data are kept: mail.")
        window.press("Delete")
        window.sees("Target Old mail deleted")
        expect(NAME not in there.here("target", "list"), "it is gone")
        expect_equal(window.complaints, [], "what the page complained of")


def _accounts(window: Window, there: Site) -> None:
    """One account stays, with another secret than at first; one goes."""
    window.open("/chap")
    for user in ("mail1", "mail2"):
        window.press("Create account")
        window.type("User name", user)
        window.press("Enter a secret")
        window.type("CHAP secret", "short")
        window.sees("Enter 12 to 16 characters")
        window.type("CHAP secret", "fourteen chars")
        window.press("Create account")
        window.done()
        window.sees(f"Secret of {user} saved")
        window.misses("Copy it now")
    kept = there.data / "secrets/secrets.toml"
    window.act("mail1", "Change secret")
    window.press("Save")
    secret = window.secret("CHAP secret of mail1")
    expect(len(secret) == 16 and secret in kept.read_text(), "the secret that is shown is the one that is stored")
    window.page.reload()
    window.sees("Used by")
    expect(secret not in window.page.content(), "the secret is shown only once")
    window.press("Edit")
    window.choose("CHAP account", "mail1")
    window.press("Save")
    window.sees("Discovery requires CHAP account mail1.")
    expect("mail1" in there.here("discovery", "show"), "what discovery asks for")
    window.act("mail2", "Delete")
    window.press("Delete")
    window.sees("CHAP account mail2 deleted")
    users = [account["user"] for account in _listed(there, "chap", "list")]
    expect("mail1" in users and "mail2" not in users, f"the accounts: {users}")


def _rules(window: Window) -> None:
    """Everybody may, then one initiator may not: the order decides."""
    window.open(f"/access/{NAME.replace(':', '%3A')}")
    window.sees("All initiators are denied access to this target.")
    window.press("Add rule")
    window.press("Add rule")
    window.done()
    window.press("Add rule")
    window.type("Initiator", VISITOR)
    window.type("Network", "10.44.0")
    window.sees("such as 10.0.0.0/24")
    window.type("Network", "")
    window.press("Deny")
    window.press("Add rule")
    window.sees(VISITOR)
    window.type("Initiator name", VISITOR)
    window.type("Initiator address", "10.44.0.2")
    window.press("Test")
    window.sees("Allowed with CHAP account mail1")
    window.act(VISITOR, "Move up")
    window.sees("Rule moved")
    window.press("Test")
    window.sees("Denied", within="[aria-label=results]")
    window.act(VISITOR, "Edit")
    window.type("Network", "192.0.2.0/255.255.255.0")
    window.press("Save")
    window.sees("192.0.2.0/24")


@case(seconds=120)
def test_who_is_connected(context: Context) -> None:
    """A portal is added; an initiator comes by it, is seen with what it does and holds, and is sent away."""
    with site(context) as there, desk(there) as people:
        there.add("anna", "operator")
        there.here("device", "create", "ram", "mail", "--size", "16M")
        there.here("target", "create", NAME)
        there.here("lun", "add", NAME, "mail", "--number", "0")
        there.here("access", "add", NAME, "allow", "--initiator", "*")
        window = people.window("anna")
        window.open("/network")
        window.press("Create portal")
        window.choose("Address", f"{SAN} (eth0)")
        window.type("Port", "0")
        window.sees("1 to 65535")
        window.type("Port", "3260")
        window.press("Create portal")
        window.sees("portal1")

        program = str(Path(__file__).with_name("visitor.py"))
        visitor = there.desk.start([sys.executable, program, SAN, NAME])
        wait.until("the visitor", lambda: "it works" in visitor.output(), 20)
        window.open("/sessions")
        row = window.page.get_by_role("row").filter(has_text=VISITOR)
        held = row.locator("[data-label='Reservations']")
        wait.until("from where", lambda: "10.44.0.2" in row.inner_text(), 10)
        wait.until("what it holds reserved", lambda: held.inner_text() == "mail", 10)
        expect_equal(window.barriers(), [], "barriers")
        window.open("/devices/mail")
        window.sees(VISITOR, within="[aria-label=registrations]")
        window.sees(VISITOR, within="dl")
        window.sees(f"LUN 0 of {NAME}")
        window.open("/performance")
        moved = window.page.get_by_role("row").filter(has_text="mail")
        wait.until("figures that move", lambda: "MiB" in moved.inner_text(), 30)
        window.sees("Throughput")
        newest = window.page.locator(".u-legend").first
        wait.until("the newest figures below the chart", lambda: "MiB/s" in newest.inner_text(), 30)
        expect(f"/{datetime.now(UTC):%y}," in newest.inner_text(), f"its time: {newest.inner_text()}")

        window.open("/network")
        window.act("portal1", "Disable")
        window.sees("This closes 1 connection immediately")
        window.press("Cancel")
        window.open("/sessions")
        window.act(VISITOR, "Disconnect")
        window.sees("Writes still pending on the initiator may be lost")
        window.confirm("Disconnect")
        window.sees("Session disconnected")
        wait.until("the visitor's end", lambda: "its session has ended" in visitor.output(), 10)
        window.sees("No initiators are connected.")

        window.open("/network")
        window.act("portal1", "Disable")
        window.sees("No initiators are connected to this portal.")
        window.press("Disable")
        window.sees("Portal portal1 disabled")
        window.act("portal1", "Enable")
        window.sees("Portal portal1 enabled")
        window.act("portal1", "Delete")
        window.press("Delete")
        window.sees("Portal portal1 deleted")
        expect_equal([portal["name"] for portal in _listed(there, "portal", "list")], ["portal0"], "portals")
        expect_equal(window.complaints, [], "what the page complained of")


@case(seconds=120)
def test_where_initiators_go(context: Context) -> None:
    """A portal is drained, a target moved and a name server changed; addresses may be typed without their ports."""
    with site(context) as there, desk(there) as people:
        there.add("anna", "operator")
        there.here("target", "create", NAME, "--alias", "Mail store")
        there.here("isns", "set", "10.44.0.8", "--entity", "san1")
        window = people.window("anna")
        window.open("/network")
        window.press("Configure iSNS")
        window.type("Server address", "10.44.0.9")
        window.press("Save")
        window.done()
        told = json.loads(there.here("--output", "json", "isns", "show"))["isns"]
        expect_equal((told["server"], told["entity"]), ("10.44.0.9:3205", "san1"), "the name server")

        window.act("portal0", "Drain")
        window.type("Redirect to", "10.44.0.9")
        window.type("Logout timeout (seconds)", "5")
        window.press("Drain")
        window.done()
        window.sees("drained")
        drain = _listed(there, "portal", "list")[0]["drain"]
        expect_equal(drain, {"to": "10.44.0.9:3260", "seconds": 5}, "where they go meanwhile")
        window.act("portal0", "Resume")
        window.sees("Portal portal0 resumed")

        window.open("/targets")
        window.press("Mail store")
        window.press("Edit")
        window.type("Redirect initiators to", "10.44.0.9")
        window.press("Save")
        window.done()
        window.sees("10.44.0.9:3260")
        expect_equal(window.complaints, [], "what the page complained of")
