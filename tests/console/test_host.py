"""What is done most on the pages about the host: its events, settings and people."""

from __future__ import annotations

import json
from pathlib import Path

from console.site import PASSWORD, Site, site
from console.window import Window, desk
from harness.runner import Context, case, expect, expect_equal


def _saved(window: Window, button: str) -> tuple[str, str]:
    """Name and text of the file that a button saves."""
    with window.page.expect_download() as begun:
        window.press(button)
    return begun.value.suggested_filename, Path(begun.value.path()).read_text()


@case(seconds=120)
def test_settings_and_events(context: Context) -> None:
    """A change by hand, compared before; the generation of before; the document as a file; and who did it all."""
    with site(context) as there, desk(there) as people:
        there.add("anna", "administrator")
        there.add("ben", "administrator")
        there.here("device", "create", "image", "full", "--size", "1M", "--provisioning", "thick")
        window = people.window("anna")
        window.open("/settings")
        document = window.page.get_by_label("Settings document")
        before = document.input_value()
        expect('provisioning = "thick"' in before, f"the editor shows the standard names: {before}")
        expect(window.named("Preview changes").is_disabled(), "unchanged text is no change")
        document.fill(f"{before}\n")
        window.press("Preview changes")
        window.sees("No changes.")
        document.fill(before.replace('name = "portal0"', 'name = "first"'))
        window.press("Preview changes")
        window.sees('+name = "first"')
        # The page learns of the new revision late.
        window.page.route("**/api/v1/settings", lambda _: None)
        window.press("Apply")
        window.named("Preview changes").wait_for()
        expect("first" in there.here("portal", "list"), "it is in force")
        document.fill(f"nonsense = 1\n{before}")
        window.press("Preview changes")
        window.sees("nonsense", within=".pf-v6-c-alert")
        window.press("Discard changes")
        expect('name = "first"' in document.input_value(), "discarding keeps the applied revision")
        window.page.unroute("**/api/v1/settings")

        _two_at_once(window, there)

        window.press("Discard changes")
        window.press("History")
        window.page.get_by_role("row").filter(has_text="anna").filter(has_text="apply a settings document").wait_for()
        old = 2
        window.act("serve the web console", "Roll back")
        window.sees('+name = "portal0"')
        window.press("Roll back")
        window.sees(f"Settings rolled back to revision {old}")
        expect("portal0" in there.here("portal", "list"), "it is in force again")

        window.press("Export")
        name, text = _saved(window, "Download")
        expect(name.endswith(".toml") and 'name = "portal0"' in text, f"{name}: {text}")
        _restore_with_secrets(window, there)
        _events(window)
        expect_equal(window.unforeseen("/settings/diff", "/settings/apply"), [], "what the page complained of")


def _restore_with_secrets(window: Window, there: Site) -> None:
    there.here("chap", "create", "mail1", "--generate")
    window.press("Export")
    window.type("Passphrase", PASSWORD)
    name, text = _saved(window, "Download")
    there.here("chap", "delete", "mail1")
    window.press("Import")
    saved = text.replace("\n", "\r\n").encode("utf-8-sig")
    window.page.locator("input[type=file]").set_input_files({"name": name, "mimeType": "text/plain", "buffer": saved})
    window.press("Compare")
    window.sees("passphrase", within=".pf-v6-c-alert.pf-m-danger")
    window.type("Passphrase", PASSWORD)
    window.press("Compare")
    window.sees("Secrets that are created or replaced")
    expect("mail1" not in there.here("chap", "list"), "the comparison changes nothing")
    expect(window.named("Replace settings").is_disabled(), "a double click on Compare cannot apply the file")
    window.press("Go back to compare again")
    window.press("Compare")
    window.page.get_by_label("I have reviewed the changes").check()
    window.press("Replace settings")
    window.sees("Settings imported")
    expect("mail1" in there.here("chap", "list"), "the account is back")


def _two_at_once(window: Window, there: Site) -> None:
    """What somebody else has put into force is not written over by who began before."""
    document = window.page.get_by_label("Settings document")
    mine = document.input_value() + "# mine\n"
    document.fill(mine)
    there.here("device", "create", "ram", "theirs", "--size", "16M")
    window.sees("Another user changed the settings")
    window.press("Preview changes")
    window.press("Apply")
    window.sees("revision", within=".pf-v6-c-alert.pf-m-danger")
    expect_equal(document.input_value(), mine, "what was typed")
    expect("theirs" in there.here("device", "list"), "what the other one has made")


def _events(window: Window) -> None:
    """Found by who did it and by how much they matter; saved as they are shown."""
    window.open("/events")
    window.press("User actions only")
    window.misses("service-started")
    window.press("Show changes")
    window.page.get_by_label("Search events").fill("theirs")
    window.sees("changed the settings")
    name, text = _saved(window, "Download JSON")
    expect_equal(name, "events.json", "the file")
    expect(all(event["by"] for event in json.loads(text)), "only what somebody did")
    window.page.get_by_label("Severity").select_option(label="Error and above")
    window.sees("No events match the filters.")


@case(seconds=120)
def test_people(context: Context) -> None:
    """Somebody is added, gets another role, and goes; a token is shown once, works, and is taken away."""
    with site(context) as there, desk(there) as people:
        there.add("anna", "administrator")
        window = people.window("anna")
        window.open("/people")
        window.press("Create user")
        window.type("Name", "ben")
        window.type("Password", "short")
        window.sees("Enter at least 12 characters")
        window.type("Password", PASSWORD)
        window.press("Create user")
        window.done()
        ben = people.window("ben")
        window.act("ben", "Edit")
        window.press("Operator")
        window.press("Save")
        window.done()
        ben.page.reload()
        ben.open("/devices")
        ben.press("Create device")

        window.press("Create token")
        window.type("Name", "backup")
        window.type("Expires after (days)", "0")
        window.sees("a whole number")
        window.type("Expires after (days)", "30")
        window.press("Create token")
        token = window.secret("API token backup")
        ask = there.browser("program")
        bearer = ("-H", f"Authorization: Bearer {token}")
        expect_equal(ask.ask("GET", "/status", None, *bearer).status, 200, "with the token")
        window.act("backup", "Delete")
        window.sees("Programs that use this token lose access immediately.")
        window.press("Delete")
        window.sees("Token backup deleted")
        expect_equal(ask.ask("GET", "/status", None, *bearer).status, 401, "once it is gone")

        window.act("ben", "Delete")
        window.sees("The user is signed out everywhere, and the user's tokens are revoked.")
        window.press("Delete")
        window.sees("User ben deleted")
        ben.sees("Sign in to")
        expect_equal(window.complaints, [], "what the page complained of")
