"""The link that `cargo xtask up` prints, in a browser."""

from console.site import AT, PASSWORD, site
from console.window import desk


def test_the_link_signs_the_first_administrator_in_once(context):
    with site(context) as there, desk(there) as people:
        secret = (there.data / "people/setup-secret").read_text().strip()
        window = people.window()
        window.page.goto(f"{AT}/#setup={secret}")
        window.sees("Filled in from your link")
        assert secret not in window.page.url
        window.type("User name", "anna")
        window.type("Password", PASSWORD)
        window.press("Create administrator")
        window.sees("Recent events")
        other = people.window()
        other.page.goto(f"{AT}/#setup={secret}")
        other.sees("Sign in to san1")
