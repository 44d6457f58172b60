"""The web console as people use it."""

from __future__ import annotations

import json
import re

from console.site import PASSWORD, SAN, Site, site
from console.window import Desk, Window, desk
from harness import wait
from harness.runner import Context, case, expect, expect_equal

#: Every page, with a text that is there once it is.
PAGES = {
    "/": "Recent events",
    "/performance": "Current activity",
    "/events": "Message",
    "/site": "This host is not part of a site",
    "/alerts": "Create alert",
    "/settings": "Active settings",
    "/people": "Create user",
    "/maintenance": "Maintenance",
    "/targets": "IQN",
    "/targets/new": "Alias",
    "/devices": "Image file",
    "/devices/disk0": "NAA identifier",
    "/pools": "No pools",
    "/access": "Test access",
    "/chap": "Used by",
    "/network": "Interfaces",
    "/sessions": "No sessions",
    "/gateways": "This host does not use Ceph",
    "/snapshots": "No snapshots",
    "/backups": "No repositories",
    "/disks": "Disks on this host",
    "/cluster": "This host is not in a cluster",
    "/machines": "One node is enough",
    "/storage": "This host is not a cluster node",
    "/replicated": "Replicated storage needs a site",
    "/isos": "This host is not a cluster node",
    "/vm-backups": "This host is not a cluster node",
    "/validation": "Run validation",
    "/manual": "Guides",
    "/manual/san": "sanctum lun create",
}
#: Those that only a service with a branch cache has.
BRANCH_PAGES = {
    "/branch": "Traffic by source",
    "/fetched": "Last requested",
    "/published": "Allowed users",
    "/hosted": "Cache usage",
}
SECRET = "fourteen chars"
#: Two initiators; the pattern matches the name that QEMU uses.
HOSTS = ("iqn.1993-08.org.debian:desk", "iqn.2008-11.org.linux-kvm*")


def _answered_there(there: Site, *words: str, environment: dict[str, str] | None = None) -> str:
    """What a program says that reaches the SAN from the desk."""
    return there.desk.run(words, environment=environment).stdout


def _add_portal(window: Window) -> None:
    """In the network in which the desk is."""
    window.open("/network")
    window.press("Create portal")
    window.choose("Address", f"{SAN} (eth0)")
    window.press("Create portal")
    window.sees("portal1")


@case(seconds=120)
def test_from_nothing_to_a_lun_in_use(context: Context) -> None:
    """The first administrator, a portal, the whole wizard; then libiscsi's and QEMU's programs use what it made."""
    with site(context) as there, desk(there) as people:
        window = people.window()
        window.open()
        window.type("Setup secret", (there.data / "people/setup-secret").read_text())
        window.type("User name", "anna")
        window.type("Password", PASSWORD)
        window.press("Create administrator")
        window.sees("Recent events")
        _add_portal(window)
        window.open("/targets")
        window.press("Create target")
        window.type("Alias", "Mail store")
        window.press("Next")
        window.press("Hard disk")
        window.press("Next")
        window.press("Image file")
        window.press("Next")
        window.type("Size", "64 MiB")
        window.press("Next")
        window.press("Thick provisioning")
        window.press("Next")
        window.press("Write-back")
        window.press("Next")
        window.type("Allowed initiators", f"{HOSTS[0]}, {HOSTS[1]}")
        window.choose("CHAP account", "Create an account")
        window.type("CHAP user name", "mail")
        window.press("Next")
        window.sees(", ".join(HOSTS))
        # Going back from the review keeps what was entered.
        window.press("Back")
        expect_equal(window.field("CHAP user name").input_value(), "mail", "the user name")
        window.type("Allowed network", "10.44.0.0/24")
        window.press("Next")
        window.sees("10.44.0.0/24")
        window.press("Create target")
        window.sees("How to connect")
        window.sees("iscsiadm -m discovery")
        target = "iqn.2026-11.local.sanctum:mail-store"
        rules = json.loads(there.here("--output", "json", "access", "list", target))
        expect_equal([rule["initiator"] for rule in rules], list(HOSTS), "one access rule for each initiator")
        proof = {"LIBISCSI_CHAP_USERNAME": "mail", "LIBISCSI_CHAP_PASSWORD": window.secret("CHAP secret of mail")}
        seen = _answered_there(there, "iscsi-ls", "-i", HOSTS[0], "-s", f"iscsi://{SAN}:3260", environment=proof)
        expect(target in seen and "Size:63M" in seen, f"the target and its LUN: {seen}")
        url = f"iscsi://{SAN}:3260/{target}/0"
        written = _answered_there(there, "qemu-io", "-f", "raw", "-c", "write -P 7 1M 1M", url, environment=proof)
        expect("wrote 1048576" in written, written)
        expect(
            "Pattern"
            not in _answered_there(there, "qemu-io", "-f", "raw", "-c", "read -P 7 1M 1M", url, environment=proof),
            "read",
        )
        expect_equal(window.complaints, [], "what the page complained of")


@case(seconds=120)
def test_wrong_input_is_told_at_its_field(context: Context) -> None:
    """Every field of the wizard says what is wrong with it, and there is no way on until it is right."""
    with site(context) as there, desk(there) as people:
        there.add("anna", "administrator")
        window = people.window("anna")
        window.open("/targets/new")

        def refuses(label: str, wrong: str, said: str, right: str) -> None:
            window.type(label, wrong)
            window.sees(said)
            expect(window.named("Next").is_disabled(), f"{label} {wrong!r}: there is a way on")
            window.type(label, right)
            window.misses(said)

        expect(window.named("Next").is_disabled(), "without an alias")
        refuses("Alias", "!!", "Include a letter (a to z) or a digit", "Disk")
        refuses("IQN", "disk", "such as iqn.2026-11.com.example:disks", "")
        taken = there.here("--output", "json", "target", "list").split('"name": "')[1].split('"')[0]
        refuses("IQN", taken, "A target with this IQN already exists", "")
        window.press("Next")
        window.press("Next")
        window.press("Next")
        for wrong in ("ten", "-5G", "0", "1.5"):
            refuses("Size", wrong, "Enter a size", "1 GiB")
        refuses("Size", "1000", "a multiple of 512 bytes", "1 GiB")
        refuses("Path", "disk.img", "Enter an absolute path", "")
        for _ in range(3):
            window.press("Next")
        expect(window.named("Next").is_disabled(), "no initiator has access by default")
        window.type("Allowed initiators", "*")
        refuses("Allowed network", "10.0.0", "such as 10.0.0.0/24", "")
        window.choose("CHAP account", "Create an account")
        window.type("CHAP user name", "x")
        window.press("Enter a secret")
        refuses("CHAP secret", "short", "Enter 12 to 16 characters", SECRET)
        window.choose("CHAP account", "None")
        window.sees("Any host that can reach a portal can read and write this LUN")
        window.press("Next")
        # What only the service can know is told, too, and nothing is left of the half that was done.
        (there.data / "images").mkdir(exist_ok=True)
        (there.data / "images/disk.img").write_text("not ours")
        before = there.here("settings", "show")
        window.press("Create target")
        window.sees("disk.img")
        expect_equal(there.here("settings", "show"), before, "the settings")
        expect_equal((there.data / "images/disk.img").read_text(), "not ours", "the file that was there")


@case(seconds=120)
def test_two_people_change_one_thing(context: Context) -> None:
    """Whoever saves second is shown what the first has saved, and decides."""
    with site(context) as there, desk(there) as people:
        for name in ("anna", "ben"):
            there.add(name, "operator")
        windows = [people.window(name) for name in ("anna", "ben")]
        for window in windows:
            window.open("/targets")
            window.page.get_by_role("grid").get_by_role("link").first.click()
            window.press("Edit")
        anna, ben = windows
        anna.type("Alias", "from anna")
        ben.type("Alias", "from ben")
        anna.press("Save")
        anna.misses("Edit target")
        ben.press("Save")
        ben.sees("Another user changed these settings")
        ben.sees("from anna", within="[role=dialog] dl")
        expect("from anna" in there.here("target", "list"), "nothing was written over")
        ben.press("Save")
        ben.misses("Edit target")
        expect("from ben" in there.here("target", "list"), "once he knew")
        anna.sees("from ben")


@case(seconds=120)
def test_the_service_dies_and_comes_back(context: Context) -> None:
    """The page says so, and goes on by itself."""
    with site(context) as there, desk(there) as people:
        there.add("anna", "administrator")
        window = people.window("anna")
        window.open("/chap")
        window.press("Create account")
        window.type("User name", "half typed")
        there.san.processes[-1].kill()
        window.sees("The service is not responding")
        there.serve()
        # Sessions live in memory: one signs in anew.
        window.sees("Sign in to")
        window.type("User name", "anna")
        window.type("Password", PASSWORD)
        window.press("Sign in")
        window.sees("Discovery authentication")
        window.misses("The service is not responding")


@case(seconds=120)
def test_a_viewer_is_offered_nothing(context: Context) -> None:
    """No page has a button that changes something, and nothing changes."""
    with site(context) as there, desk(there) as people:
        there.add("vera", "viewer")
        before = there.here("settings", "show")
        window = people.window("vera")
        changing = re.compile(r"(Actions|Add|Apply|Change|Configure|Connect|Create|Delete|Edit|Export|Kebab|Remove|Run)\b")
        for path in PAGES:
            if path in ("/people", "/targets/new", "/manual/san"):
                continue
            window.open(path)
            window.sees(_for_viewers(path))
            names = window.page.get_by_role("button").all_inner_texts()
            names += window.page.get_by_role("main").get_by_role("link").all_inner_texts()
            expect_equal(window.page.get_by_role("button", name="Kebab toggle").count(), 0, f"menus of rows on {path}")
            offered = [name for name in names if changing.match(name)]
            expect_equal(offered, [], f"what {path} offers")
        expect_equal(there.here("settings", "show"), before, "the settings")


def _for_viewers(path: str) -> str:
    return {"/validation": "No reports", "/alerts": "No alerts"}.get(path, PAGES[path])


def _furnish(there: Site) -> None:
    """Something to see on every page."""
    name = "iqn.2026-11.com.example:mail"
    there.here("portal", "add", "storage", SAN)
    there.here("chap", "add", "mail1", "--generate")
    there.here("device", "create", "image", "mail", "--size", "40G", "--cache", "write-back")
    there.here("device", "create", "ram", "scratch", "--size", "64M")
    there.here("target", "create", name, "--alias", "Mail store", "--chap", "mail1")
    there.here("lun", "add", name, "mail")
    there.here("access", "add", name, "allow", "--initiator", "iqn.1993-08.org.debian:*", "--network", "10.44.0.0/24")
    there.here("access", "add", name, "read-only", "--initiator", "iqn.2004-10.backup:*")
    for lun, size in (("sql-data", "200G"), ("vm-store", "500G")):
        hosts = [f"--initiator=iqn.1991-05.com.microsoft:hv{number}.example.com" for number in (1, 2)]
        there.here("lun", "create", lun, "--size", size, *hosts, "--chap")


def faults_of(people: Desk, pages: dict[str, str], pictures: dict[str, tuple[str, int]]) -> list[str]:
    """Light and dark, narrow and wide: barriers for people with disabilities, and what the pages complain of."""
    faults: list[str] = []
    for dark in (False, True):
        window = people.window("anna", dark=dark)
        for path, text in pages.items():
            window.open(path)
            window.sees(text)
            wait.until(f"{path} has loaded", lambda: window.page.get_by_text("Loading", exact=True).count() == 0, 15)
            faults += [f"{path}: {each}" for each in window.barriers()]
            if path in pictures and not dark:
                window.picture(*pictures[path])
        # The browser logs the 404 of a host without Ceph.
        faults += [each for each in window.complaints if not ("/api/v1/gateways" in each and "status of 404" in each)]
        window.context.close()
    narrow = people.window("anna", width=400)
    title = ""
    for path in pages:
        narrow.open(path)
        # The page of before has a heading, too.
        title = narrow.another("h1", title)
        narrow.misses("Loading")
        wide = narrow.page.evaluate("document.documentElement.scrollWidth")
        if wide > 400:
            faults.append(f"{path} is {wide} pixels wide on a screen of 400")
    return faults


@case(seconds=240)
def test_every_page_is_whole(context: Context) -> None:
    """No barrier for people with disabilities, no complaint of the page."""
    with site(context) as there, desk(there) as people:
        there.add("anna", "administrator")
        _furnish(there)
        faults = faults_of(people, PAGES, {"/targets": ("targets", 660)})
        expect(not faults, "\n".join(faults))
