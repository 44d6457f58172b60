"""The manual in the web console."""

from __future__ import annotations

import re
from pathlib import Path

from playwright.sync_api import expect as appears

from console.site import site
from console.window import PATIENCE, Window, desk
from harness import wait
from harness.runner import Context, case, expect_equal

CONSOLE = Path(__file__).resolve().parents[2] / "console"
#: Whether all images of the page have loaded.
IMAGES_LOADED = "[...document.images].every((image) => image.complete && image.naturalWidth > 0)"


@case(seconds=120)
def test_the_manual_is_bundled(context: Context) -> None:
    """Help opens the right page. Every page in the table of contents renders, with its images and links."""
    with site(context) as there, desk(there) as people:
        there.add("vera", "viewer")
        window = people.window("vera")
        window.open("/targets")
        window.sees("IQN")
        with window.context.expect_page() as opened:
            window.press("Help")
        appears(opened.value.locator(".manual h1")).to_contain_text("SAN", timeout=PATIENCE)
        opened.value.close()

        window.press("Manual")
        window.sees("Guides")
        pages = _links(window, "main li a")
        helps = re.findall(r'help: "([^"]+)"', (CONSOLE / "src/pages.ts").read_text())
        expect_equal({f"#/manual/{page}" for page in helps} - set(pages), set(), "Help links to unknown pages")
        links, anchors, title = set(), set(pages), ""
        for page in pages:
            window.open(page.removeprefix("#"))
            title = window.another(".manual h1", title)
            wait.until(f"the images of {page}", lambda: window.page.evaluate(IMAGES_LOADED), 15)
            source = (CONSOLE / f"../docs/{page.removeprefix('#/manual/')}.md").read_text()
            expect_equal(window.page.locator(".manual img").count(), source.count("!["), f"images of {page}")
            links |= set(_links(window, ".manual a[href^='#']"))
            names = window.page.locator(".manual [id]").evaluate_all("(all) => all.map((each) => each.id)")
            anchors |= {f"{page}#{name.removeprefix('manual-')}" for name in names}
        expect_equal(links - anchors, set(), "broken links")

        window.open("/manual/reference/cli")
        last = window.page.locator(".manual h2").last
        appears(window.page.locator(".manual")).to_contain_text("sanctum vm migrate", timeout=PATIENCE)
        window.open(f"/manual/reference/cli#{str(last.get_attribute('id')).removeprefix('manual-')}")
        appears(last).to_be_in_viewport()
        window.open("/manual/nothing")
        window.sees("The manual has no page named nothing.")
        expect_equal(window.complaints, [], "errors in the browser's log")


def _links(window: Window, selector: str) -> list[str]:
    """The targets of the links that match a selector."""
    return list(window.page.locator(selector).evaluate_all("(all) => all.map((link) => link.getAttribute('href'))"))
