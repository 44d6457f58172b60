"""One console for many hosts: `sanctum console` on the desk's own machine."""

from __future__ import annotations

import re

from playwright.sync_api import expect as appears

from console.site import PASSWORD, SAN, site
from console.window import browsers
from harness import programs, wait
from harness.runner import Context, case, expect, expect_equal


@case(seconds=120)
def test_a_known_host_is_managed_and_another_one_is_not(context: Context) -> None:
    """Passed on with the user's token to the key that was pinned; who does not know the address gets nothing."""
    with site(context) as there:
        for name, user, role in (("san", "anna", "operator"), ("spare", "vera", "viewer")):
            there.add(user, role)
            add = (
                "host",
                "add",
                name,
                SAN,
                "--user",
                user,
                "--password-file",
                "-",
                "--fingerprint",
                there.fingerprint(),
            )
            code, said = there.there(*add, stdin=f"{PASSWORD}\n")
            expect_equal(code, 0, said)
        expect_equal(there.there("host", "use", "san")[0], 0, "use")
        home = {"HOME": str(there.directory), "XDG_CONFIG_HOME": str(there.directory / "config")}
        words = [str(programs.directory() / "sanctum"), "console"]
        console = there.desk.start(words, environment=home)
        said = wait.until(
            "its address", lambda: re.search(r"(http://127\.0\.0\.1:\d+)/(\w+)/san/", console.output()), 20
        )
        at, secret = said.groups()
        for path in ("/", "/api/v1/status", "/wrong/san/api/v1/status", f"/{secret[:-1]}/san/"):
            status = there.desk.command("curl", "-s", "-o", "/dev/null", "-w", "%{http_code}", f"{at}{path}")
            expect_equal(status, "404", f"{path}, for who does not know the secret")
        with browsers(there.desk, there.directory, f"{at}/{secret}/san") as people:
            window = people.window()
            window.open()
            window.sees("Recent events")
            hosts = window.page.get_by_role("list", name="Known hosts")
            hosts.get_by_text("san, current").wait_for()
            hosts.get_by_role("link", name="spare").click()
            window.sees("(viewer)")
            hosts.get_by_role("link", name="san").click()
            window.sees("(operator)")
            window.open("/chap")
            window.press("Create account")
            window.type("User name", "far")
            window.press("Create account")
            window.sees("Secret of far saved")
            expect("far" in there.here("chap", "list"), "it was done there")
            expect("anna" in there.here("settings", "history"), "and by whom")
            # A host is made known in the browser, and another one asked for its part in a cluster.
            there.add("adam", "administrator")
            there.here("host", "listen", SAN)
            window.open()
            for name in ("one", "other"):
                window.press("Add host")
                window.type("Name", name)
                window.type("Address", SAN)
                window.type("User name", "adam")
                window.type("Password", PASSWORD)
                window.press("Get fingerprint")
                window.sees(there.fingerprint())
                window.press("Trust and add")
                hosts.get_by_role("link", name=name).wait_for()
            hosts.get_by_role("link", name="one").click()
            window.sees("(administrator)")
            window.open("/cluster/new")
            window.choose("Add a known host as a node", f"other ({SAN}:7260)")
            appears(window.field("Join token of node 2")).to_have_value(re.compile("^sanctum-join-"))
            # Somebody else answers at that address now.
            file = there.directory / "config/sanctum/hosts.toml"
            file.write_text(file.read_text().replace(there.fingerprint(), "0" * 64))
            window.page.reload()
            window.sees("cannot reach the service at")
        console.stop()
