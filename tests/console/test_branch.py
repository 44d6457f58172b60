"""The pages of a service with a branch cache."""

from __future__ import annotations

import os
import re
import shutil
from pathlib import Path

from branch.origin import Origin
from branch.peer import Peer, Responder
from branch.peerdist import sample
from branch.serving import inside
from console.site import PASSWORD, SAN, Site, site
from console.test_pages import BRANCH_PAGES, faults_of
from console.window import Window, desk
from harness.runner import Context, Skip, case, expect, expect_equal
from harness.wait import until
from shares.sample_keytab import GROUP, write_keytab

DESK = "10.44.0.2"
URL = f"http://{DESK}"
PROXY = "http://127.0.0.1:7281"
#: Of some segments.
CONTENT = sample(1_000_000)
UPDATES = sample(3_000_000, b"updates")


def _headquarters(context: Context, there: Site) -> Origin:
    """A content server at the desk."""
    contents = {"/disk.iso": CONTENT, "/note.txt": b"short", "/updates.zip": UPDATES}
    return context.cleanup.enter_context(inside(there.desk.namespace, lambda: Origin(contents, host=DESK, port=80)))


def _peer(context: Context, there: Site, origin: Origin) -> None:
    """A machine of the branch that has the updates already."""
    peer = context.cleanup.enter_context(inside(there.desk.namespace, lambda: Peer(DESK, 8080)))
    peer.hold(origin.info("/updates.zip", 2), UPDATES)
    context.cleanup.enter_context(inside(there.desk.namespace, lambda: Responder(peer, DESK)))


def _get(there: Site, url: str) -> bytes:
    """What a program of the branch's host gets through the branch."""
    got = there.directory / "got"
    there.san.run(["curl", "-sSf", "--max-time", "30", "-x", PROXY, "-o", str(got), url])
    return got.read_bytes()


def _published(there: Site) -> Path:
    """A directory with something in it."""
    directory = there.directory / "files"
    directory.mkdir(exist_ok=True)
    (directory / "disk.iso").write_bytes(CONTENT)
    return directory


def _refuses(window: Window, label: str, wrong: str, said: str, right: str, button: str) -> None:
    """What is wrong with a field is told there, and nothing is saved until it is right."""
    window.type(label, wrong)
    window.sees(said)
    expect(window.named(button).is_disabled(), f"{label} {wrong!r}: it can be saved")
    window.type(label, right)
    window.misses(said)


@case(seconds=120)
def test_what_was_fetched_and_why_not_shared(context: Context) -> None:
    """The client is turned on, its limits are set; then it is seen where each byte came from, until it is emptied."""
    disk = shutil.disk_usage(context.directory)
    if disk.free < disk.total * 0.06:
        raise Skip(f"the disk of {context.directory} is full: no cache takes its last 5 %")
    with site(context, "branch") as there, desk(there) as people:
        there.add("anna", "administrator")
        _headquarters(context, there)
        window = people.window("anna")
        expect_equal(window.page.get_by_role("link", name="Targets").count(), 0, "pages about disks")
        window.press("Overview")
        window.press("Change mode")
        window.press("Hosted")
        window.press("Add server")
        _refuses(window, "Host name or address", "no name", "Enter a host name or an IP address", "cache.example", "Save")
        _refuses(window, "Certificate thumbprint", "ab:cd", "64 hexadecimal digits", "", "Save")
        window.press("Local")
        window.press("Save")
        window.done()
        window.sees("HTTP proxy for local applications")
        window.press("Edit limits")
        for wrong in ("101 %", "much"):
            _refuses(window, "Cache size", wrong, "Enter a percentage or a size", "64 MiB", "Save")
        _refuses(window, "Retention (days)", "0", "1 to 65535", "7", "Save")
        window.press("Save")
        window.done()
        window.sees("of 64 MiB")
        for _ in range(2):
            expect(_get(there, f"{URL}/disk.iso") == CONTENT, "the content")
        _get(there, f"{URL}/note.txt")
        window.sees("977 KiB of 1.91 MiB (49%)")

        window.press("Downloads")
        window.sees("2 requests")
        window.sees("No: ")
        window.press(f"{URL}/disk.iso")
        window.sees("Cached locally")
        expect_equal(window.barriers(), [], "barriers in the details")
        window.sees("1 of 1 block", within="[role=dialog]")
        window.press("Close")
        window.press("Overview")
        window.press("Flush cache")
        window.press("Flush")
        window.sees("Cache flushed")
        window.sees("0 B of 64 MiB")
        expect_equal(window.complaints, [], "what the page complained of")


@case(seconds=120)
def test_content_is_published(context: Context) -> None:
    """A directory for somebody with a password; two change it at once; its hashes are made; it goes."""
    with site(context, "branch") as there, desk(there) as people:
        for name in ("anna", "ben"):
            there.add(name, "administrator")
        directory = _published(there)
        window = people.window("anna")
        window.open("/published")
        window.press("Add content")
        _refuses(window, "URL path", "images/", "such as / or /images", "/images", "Add")
        _refuses(window, "Directory", "files", "Enter an absolute path", f"{directory}/none", "Add")
        _refuses(window, "Allowed networks", "10.0.0.1", "such as 10.0.0.0/8", "10.0.0.0/8", "Add")
        _refuses(window, "HTTP listen address", "99999", "such as 80 or", f"{SAN}:8080", "Add")
        window.press("Add account")
        window.type("User name", "carl")
        _refuses(window, "Password", "short", "Enter at least 12 characters", PASSWORD, "Add")
        expect_equal(window.barriers(), [], "barriers in the form")
        window.press("Add")
        window.sees(f"directory {directory}/none does not exist")
        window.type("Directory", str(directory))
        window.press("Add")
        window.done()
        window.sees("carl")

        def asks(*words: str) -> str:
            url = f"http://{SAN}:8080/images/disk.iso"
            return there.desk.run(["curl", "-s", "-o", "/dev/null", "-w", "%{http_code}", *words, url]).stdout

        expect_equal([asks(), asks("-u", f"carl:{PASSWORD}")], ["401", "200"], "who gets it")
        _both_change(window, people.window("ben"))
        expect_equal(asks("-u", f"carl:{PASSWORD}"), "200", "with the password of before")
        window.act("/images", "Generate hashes")
        window.sees("Generating hashes for /images")
        window.open("/branch")
        window.sees("Content information cache")
        window.open("/published")
        window.act("/images", "Remove")
        window.press("Remove")
        window.sees("Add a directory or an origin web server")
        expect("8080" not in there.here("settings", "show"), "its address is closed")
        expect_equal(window.unforeseen("/branch/contents"), [], "what the page complained of")


@case(seconds=120)
def test_a_package_begins_a_branch(context: Context) -> None:
    """Blocks of what is published go into a file, and from there into a cache that has none of them."""
    with site(context, "branch") as there, desk(there) as people:
        there.add("anna", "administrator")
        directory, package = _published(there), there.directory / "first.package"
        published = {"path": "/images", "directory": str(directory), "listen": [f"{SAN}:8080"]}
        there.signed_in("anna").ask("POST", "/branch/contents", published).json()
        window = people.window("anna")
        window.open("/published")
        window.press("Export package")
        _refuses(window, "File", "first.package", "Enter an absolute path", str(directory / "disk.iso"), "Export")
        window.press("Export")
        window.sees("already exists")
        window.type("File", str(package))
        window.choose("Content", "/images")
        expect_equal(window.barriers(), [], "barriers in the form")
        window.press("Export")
        window.done()
        expect(package.stat().st_size > len(CONTENT), "the package has the content")
        window.open("/branch")
        window.sees("0 B of ")
        window.press("Import package")
        window.type("File", str(directory / "disk.iso"))
        window.press("Import")
        window.page.get_by_role("dialog").get_by_text("disk.iso").first.wait_for()
        window.type("File", str(package))
        window.press("Import")
        window.done()
        window.misses("0 B of ")
        status = there.signed_in("anna").ask("GET", "/branch").json()
        expect(status["cache"]["bytes"] > len(CONTENT), f"the cache holds {status['cache']}")
        expect_equal(window.unforeseen("/branch/package"), [], "what the page complained of")


def _both_change(anna: Window, ben: Window) -> None:
    """Whoever saves second is shown what the first has saved."""
    ben.open("/published")
    for window in (anna, ben):
        window.act("/images", "Edit")
        window.press("Files that match a pattern")
    anna.type("File patterns", "*.iso")
    ben.type("File patterns", "*.txt")
    anna.press("Save")
    anna.done()
    ben.press("Save")
    ben.sees("Another user changed these settings")
    ben.sees("*.iso", within="[role=dialog] dl")
    ben.press("Cancel")
    ben.done()


def _file(window: Window, button: str) -> Path:
    """What a button gives to be saved."""
    with window.page.expect_download() as begun:
        window.press(button)
    return Path(begun.value.path())


@case(seconds=120)
def test_key_certificate_and_hosted_cache(context: Context) -> None:
    """Key and certificate go out and come in again; this host is a hosted cache, for who may only look, too."""
    with site(context, "branch") as there, desk(there) as people:
        there.add("anna", "administrator")
        there.add("vera", "viewer")
        window = people.window("anna")
        window.open("/published")
        window.press("Export key")
        window.type("Passphrase", "short")
        window.sees("at least 8 characters")
        window.type("Passphrase", PASSWORD)
        key = _file(window, "Export")
        window.done()
        window.press("Replace key")
        window.press("Import from a file")
        window.page.locator("input[type=file]").set_input_files(key)
        window.type("Passphrase", "another one")
        expect_equal(window.barriers(), [], "barriers in the form")
        window.press("Replace")
        window.sees("the passphrase is wrong")
        window.type("Passphrase", PASSWORD)
        window.press("Replace")
        window.done()
        thumbprint = window.page.locator("pre").inner_text()
        expect(re.fullmatch(r"[0-9a-f]{64}", thumbprint) is not None, f"the thumbprint: {thumbprint}")
        window.press("Export with key")
        pair = _file(window, "Export")
        window.done()
        window.press("Replace certificate")
        window.page.locator("input[type=file]").set_input_files(pair)
        window.press("Replace")
        window.done()
        expect_equal(window.page.locator("pre").inner_text(), thumbprint, "the thumbprint of the same certificate")

        window.open("/hosted")
        window.press("Enable")
        _refuses(window, "Allowed networks", "10.44.0.1", "such as 10.1.0.0/16", "10.44.0.0/24", "Save")
        _refuses(window, "Quota per client (%)", "0", "1 to 100", "30", "Save")
        window.press("Save")
        window.done()
        window.sees("30% of the cache")
        expect_equal(window.unforeseen("/branch/key"), [], "what the page complained of")
        _only_looks(people.window("vera"))
        window.press("Disable")
        window.confirm("Disable")
        window.sees("The hosted cache is disabled")


def _only_looks(vera: Window) -> None:
    """No page has a button that changes something."""
    expect_equal(vera.page.get_by_role("link", name="Downloads").count(), 0, "what others have asked for")
    for path, text in {**BRANCH_PAGES, "/published": "Add a directory or an origin web server"}.items():
        if path == "/fetched":
            continue
        vera.open(path)
        vera.sees(text)
        # Lists are sorted by the buttons in their heads.
        names = vera.page.get_by_role("main").locator("button:not(th button)").all_inner_texts()
        expect_equal(names, [], f"what {path} offers")
    expect_equal(vera.complaints, [], "what the page complained of")


@case(seconds=120)
def test_every_page_is_whole(context: Context) -> None:
    """No barrier for people with disabilities, no complaint of the page."""
    with site(context, "branch") as there, desk(there) as people:
        there.add("anna", "administrator")
        origin = _headquarters(context, there)
        _peer(context, there, origin)
        browser = there.signed_in("anna")
        hosted = {"listen": [f"{SAN}:80"], "listen_tls": [f"{SAN}:443"], "networks": ["10.44.0.0/24"]}
        browser.ask("PATCH", "/branch/settings", {"mode": "distributed", "hosted": hosted}).json()
        files = {"path": "/files", "directory": "/srv", "listen": [f"{SAN}:8080"]}
        browser.ask("POST", "/branch/contents", files).json()
        portal = {"path": "/intranet", "origin": URL, "hashes": "tagged", "tagged": ["*.iso"]}
        browser.ask("POST", "/branch/contents", portal).json()
        for path in ("disk.iso", "disk.iso", "note.txt", "updates.zip"):
            _get(there, f"{URL}/{path}")
        faults = faults_of(people, BRANCH_PAGES, {"/branch": ("branch", 784)})
        expect(not faults, "\n".join(faults))


@case(seconds=120)
def test_long_smb_share(context: Context) -> None:
    """A share is added, read, restricted to a domain group and removed."""
    with site(context, "branch") as there, desk(there) as people:
        there.add("anna", "administrator")
        window = people.window("anna")
        window.open("/published")
        window.press("Add content")
        window.type("Directory", str(_published(there)))
        window.field("Share over SMB").check()
        window.sees("Shares have no guest access")
        window.press("Add account")
        window.type("User name", "reader")
        window.type("Password", PASSWORD)
        _refuses(window, "SMB listen address", "files", "such as 10.0.0.5", SAN, "Add")
        _refuses(window, "Share name", "a/b", "Enter up to 80 characters", "software", "Add")
        _refuses(window, "Allowed domain groups", GROUP, "require a keytab", "", "Add")
        expect_equal(window.barriers(), [], "barriers in the form")
        window.press("Add")
        window.done()
        window.sees(f"{SAN}:445")
        expect("content server (HTTP)" not in there.here("branch", "status"), "HTTP stays off")
        listing = there.desk.run(["smbclient", f"//{SAN}/software", "-U", f"reader%{PASSWORD}", "-c", "ls"])
        expect("disk.iso" in listing.stdout, "the share lists its file")
        os.setxattr(there.directory / "files/disk.iso", "user.NTACL", b"an unknown format")
        until("the file is counted", lambda: "withholds" in there.here("branch", "status"), 60)
        window.sees("1 file withheld")

        window.press("Import keytab")
        window.page.locator("input[type=file]").set_input_files(there.directory / "files/disk.iso")
        window.press("Import")
        window.sees("cannot import the keytab")
        window.page.locator("input[type=file]").set_input_files(write_keytab(there.directory / "keytab"))
        window.press("Import")
        window.done()
        window.press("Edit SMB settings")
        window.press("Tagged shares")
        window.press("Save")
        window.done()
        window.sees("software (no hashes)")
        window.sees("cifs/hq.example@CORP.EXAMPLE")

        window.act("/software", "Edit")
        _refuses(window, "Allowed domain groups", "S-1-5-21-x", "Enter SIDs", GROUP, "Save")
        window.field("Require encryption").check()
        window.field("Ignore ACLs").check()
        window.field("Tag for hash publication").check()
        window.press("Save")
        window.done()
        window.sees("software (tagged, encrypted)")
        window.sees(GROUP)
        window.sees("1 file served (ACLs ignored)")
        expect_equal(window.barriers(), [], "barriers in the page")

        window.act("/software", "Edit")
        window.field("Share over SMB").uncheck()
        window.press("Save")
        window.done()
        window.sees("Not shared")
        window.misses(f"{SAN}:445")
        window.press("Delete keytab")
        window.press("Delete")
        window.sees("local accounts only")
