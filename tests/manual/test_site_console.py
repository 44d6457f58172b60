"""A whole site in one browser window, without a shell after `site prepare`."""

import re

import pytest

from console.window import browsers
from harness import wait
from manual.site import PASSWORD
from manual.test_site import NODE1, SECONDS, problems
from manual.test_vms import query

SLOW = 60_000
SYSLOG = "import socket; s = socket.socket(type=socket.SOCK_DGRAM); s.bind(('10.0.1.30', 514))\nwhile True: s.recv(9999)"
PAGES = {"/": "Recent events", "/site": "Repositories for VMs", "/machines": "mail-restored", "/host-networks": "br0", "/maintenance": "Doctor", "/mounts": "No mounts"}


def finish(window):
    window.named("Done").click(timeout=SLOW)
    window.done()


def submit(window, button):
    window.confirm(button)
    window.page.get_by_role("dialog").wait_for(state="detached", timeout=SLOW)


def create_site(window, link, tokens):
    window.page.goto(link)
    window.type("User name", "anna")
    window.type("Password", PASSWORD)
    window.press("Create administrator")
    window.press("Site")
    window.press("Create site")
    window.type("Name", "office")
    window.type("Site address", "10.0.1.100/24")
    window.type("Other hosts", "\n".join(tokens))
    window.confirm("Create site")
    finish(window)
    window.press("Create pool")
    window.type("Name", "main")
    window.type("Directory", "/srv/pool")
    window.confirm("Create pool")
    finish(window)
    window.sees("pool main")
    window.misses("Unavailable")


def create_bridges(window):
    window.press("Host networks")
    for node in ("node1", "node2"):
        window.choose("Managed host", f"{node} (node)")
        window.page.wait_for_url(f"**/?on={node}/node#/host-networks")
        window.press("Create bridge")
        submit(window, "Create bridge")
        window.sees("create bridge br0 on eth0")
        window.press("Keep the change")
        window.sees("Network change confirmed")


def create_lun(window):
    window.press("Targets")
    window.page.wait_for_url("**/?on=san1/san#/targets")
    window.press("Create target")
    window.type("Alias", "files")
    for choice in ("Hard disk", "Image file"):
        window.press("Next")
        window.press(choice)
    window.press("Next")
    window.type("Size", "64 MiB")
    for _ in range(3):
        window.press("Next")
    window.type("Allowed initiators", "iqn.2026-01.com.example:files")
    window.choose("CHAP account", "Create an account")
    window.type("CHAP user name", "files")
    window.press("Next")
    window.press("Create target")
    assert window.secret("CHAP secret of files")


def validate(window):
    window.press("Validation")
    window.press("Run validation")
    with window.page.expect_download(timeout=4 * SLOW) as download:
        window.named("Download HTML").click(timeout=4 * SLOW)
    assert download.value.path().read_text().startswith("<!DOCTYPE html>")
    results = window.page.get_by_role("grid", name="findings").locator("td[data-label=Result]").all_inner_texts()
    assert "Failed" not in results
    assert results == sorted(results, key=lambda result: result != "Warning")


def create_vm(window):
    window.press("Virtual machines")
    window.press("Create VM")
    window.type("Name", "mail")
    window.type("Memory", "64 MiB")
    window.press("Next")
    window.type("Size", "64 MiB")
    window.press("Next")
    window.press("Add NIC")
    window.press("Next")
    window.press("Next")
    window.press("Create VM")
    window.sees("Hardware")


def protect(window):
    window.press("Site")
    window.press("Add repository")
    window.type("Name", "nas")
    window.choose("Type", "Directory")
    window.type("Path", "/srv/backup")
    for label in ("Repository password", "Repeat password"):
        window.type(label, PASSWORD)
    window.press("I have saved the password")
    submit(window, "Create repository")
    window.press("Back up the configuration")
    for label in ("Passphrase", "Repeat passphrase"):
        window.type(label, PASSWORD)
    submit(window, "Back up")
    window.sees("Daily to nas")
    window.page.reload()
    window.sees("Daily to nas")
    window.picture("site", 768)

    window.type("Search the site", "mai")
    window.press("mail")
    window.press("Back up now")
    submit(window, "Back up")
    window.act("nas", "Restore", "backups")
    submit(window, "Restore")
    window.open("/machines")
    window.page.reload()
    window.sees("mail-restored", within="main")
    window.picture("restored", 768)


def maintain(window, node):
    window.press("Maintenance")
    window.press("Check host")
    window.page.get_by_role("grid", name="findings").wait_for(timeout=SLOW)
    window.press("Show log")
    window.press("All cluster members")
    window.sees("Download the last day")
    with window.page.expect_download() as download:
        window.press("Download support bundle")
    assert "==> health.json <==" in download.value.path().read_text()
    window.press("Back up cluster")
    for label in ("Passphrase", "Repeat passphrase"):
        window.type(label, PASSWORD)
    with window.page.expect_download(timeout=SLOW) as download:
        window.confirm("Download")
    node.write("site.backup", download.value.path().read_bytes())
    node.check(f"echo {PASSWORD} | sanctum cluster restore site.backup --check --passphrase-stdin")

    node.check("sanctum cluster role create files --ip 10.0.1.101/24 && sanctum cluster maintenance on")
    window.press("Dashboard")
    window.press("Exit maintenance mode")
    wait.until("maintenance mode is off", lambda: not query(node, "cluster status").get("maintenance"), SECONDS)
    window.open("/cluster/role/files")
    window.act("10.0.1.101", "Edit resource")
    window.type("Address", "10.0.1.102")
    submit(window, "Save")
    window.sees("10.0.1.102")


@pytest.mark.timeout(900)
def test_the_console_creates_and_manages_a_site(site, tmp_path):
    site.bare = True
    desk, node = site.host("desk"), site.host("node1")
    link = re.search(r"https://\S+", node.check("sanctum site prepare 2>&1"))[0]
    tokens = [site.host("node2").check("sanctum site prepare"), site.host("san1").check("sanctum site prepare --san")]
    with browsers(desk.machine.node, tmp_path, f"https://{NODE1}:7260") as people:
        window = people.window(width=1366, height=768)
        create_site(window, link, tokens)
        create_bridges(window)
        create_lun(window)
        assert "files" in site.host("san1").check("sanctum chap list")
        validate(window)
        create_vm(window)
        wait.until("the VM runs", lambda: query(node, "vm show mail")["state"] == "online", SECONDS)
        other = {"node1": "node2", "node2": "node1"}[query(node, "vm show mail")["node"]]
        window.press("Actions")
        window.press("Migrate")
        window.choose("Destination node", other)
        submit(window, "Migrate")
        wait.until("the VM has moved", lambda: query(node, "vm show mail")["node"] == other, SECONDS)
        window.press("Dashboard")
        window.sees("Getting started: 5 of 8 done")
        wait.until("the site's address has restarted", lambda: problems(node) == [], SECONDS)
        window.page.reload()
        window.sees("Getting started")
        window.picture("getting-started", 768)
        protect(window)

        desk.machine.start(["python3", "-c", SYSLOG])
        window.press("Alerts")
        window.press("Create alert")
        window.type("Name", "log")
        window.choose("Type", "Syslog")
        window.type("Server", "10.0.1.30")
        submit(window, "Create alert")

        maintain(window, node)
        node.check("sanctum alert test log")
        wait.until("no warning is left", lambda: problems(node) == [], SECONDS)
        for width, height in ((1366, 768), (390, 844)):
            window.page.set_viewport_size({"width": width, "height": height})
            for path, text in PAGES.items():
                window.open(path)
                window.sees(text, within="main")
                window.page.screenshot(path=tmp_path / f"{path[1:] or 'dashboard'}-{width}.png")
                assert window.page.evaluate("document.querySelector('header').scrollWidth") <= width
                assert window.barriers() == [], (path, width)
        assert window.unforeseen("/cluster", "/events/stream", "/host/network") == []
