"""Directory settings and two-factor authentication in the browser."""

from console.site import site
from console.window import desk
from harness.runner import Context, case
from unattended.accounts import oathtool
from unattended.domain import DOMAIN, PASSWORD
from unattended.openldap import SERVICE, openldap


def _configure(anna, server):
    anna.open("/people")
    anna.press("Configure directory")
    anna.press("LDAP")
    for label, text in {
        "Domain": DOMAIN,
        "Servers": server.address,
        "Service account": SERVICE,
        "Service account password": "wrong",
    }.items():
        anna.type(label, text)
    anna.page.locator("input[type=file]").set_input_files(server.ca)
    anna.confirm("Verify and save")
    anna.sees("service account was refused")
    anna.type("Service account password", PASSWORD)
    anna.confirm("Verify and save")
    anna.done()
    anna.press("Map group")
    anna.type("Group", "staff")
    anna.confirm("Save")
    anna.done()
    anna.press("Test directory")
    anna.type("User name", "alice")
    anna.confirm("Test")
    anna.sees("The user has the role viewer, through staff.")
    anna.confirm("Cancel")


def _enter_password(alice):
    alice.type("User name", "CORP\\alice")
    alice.type("Password", PASSWORD)
    alice.press("Sign in")


@case(seconds=240)
def test_long_a_directory_user_signs_in_with_a_second_factor(context: Context) -> None:
    """From the directory form to the administrator's reset of the second factor."""
    with (
        site(context) as there,
        openldap(context.directory / "ldap", "127.0.0.1", there.san) as server,
        desk(there) as people,
    ):
        server.add_user("alice")
        server.add_group("staff", "alice")
        there.add("anna", "administrator")
        anna, alice, menu = people.window("anna"), people.window(), "alice@corp.test (viewer)"
        _configure(anna, server)
        alice.open()
        _enter_password(alice)
        alice.page.get_by_text(menu).click()
        alice.press("Two-factor authentication")
        key = alice.page.get_by_role("dialog").locator("code").inner_text()
        assert alice.barriers() == []
        alice.type("Password", PASSWORD)
        alice.type("One-time code", oathtool(key))
        alice.confirm("Enable")
        assert len(alice.secret("Recovery codes").split()) == 8
        alice.confirm("Done")
        alice.page.get_by_text(menu).click()
        alice.press("Sign out")
        _enter_password(alice)
        alice.type("One-time code", oathtool(key, 1))
        alice.press("Sign in")
        alice.sees(menu)
        anna.sees("Enabled")
        assert anna.barriers() == []
        anna.act("alice@corp.test", "Reset two-factor")
        anna.confirm("Reset")
        anna.misses("Enabled")
        assert anna.unforeseen("/directory") == []
