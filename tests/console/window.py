"""A browser at the desk: Debian's Chromium, driven by Playwright."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from playwright.sync_api import Browser, BrowserContext, ConsoleMessage, Locator, Page, expect, sync_playwright

from console.site import AT, PASSWORD, Site
from harness.runner import Skip
from testbed.fabric import Node

#: Chromium asks its maker for news otherwise, and waits where there is no way to there.
FLAGS = (
    "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking",
    "--disable-component-update", "--disable-sync",
)  # fmt: skip
#: What a page may take, in milliseconds.
PATIENCE = 15_000
#: Without a GPU, an endless animation occupies a processor.
_STOP_SPINNERS = """{
    const sheet = new CSSStyleSheet();
    sheet.replaceSync("*, ::before, ::after { animation-iteration-count: 1 !important }");
    document.adoptedStyleSheets.push(sheet);
}"""
AXE = Path(__file__).resolve().parents[2] / "console/node_modules/axe-core/axe.min.js"


#: Lists that go beyond their place: what is done with a row is at its end.
WIDE = """() => {
  const end = (place) => Math.floor(place.getBoundingClientRect().right);
  const wide = [...document.querySelectorAll("table")].filter((table) => end(table) > end(table.parentElement));
  return wide.map((table) => table.getAttribute("aria-label"));
}"""


class Window:
    """A window of a browser, in which one person uses the console."""

    def __init__(self, context: BrowserContext, at: str) -> None:
        self.context = context
        #: Where the console is.
        self.at = at
        self.page: Page = context.new_page()
        self.page.set_default_timeout(PATIENCE)
        #: What the page has complained of.
        self.complaints: list[str] = []
        self.page.on("console", self._hear)
        self.page.on("pageerror", lambda error: self.complaints.append(str(error)))

    def _hear(self, message: ConsoleMessage) -> None:
        if message.type in ("error", "warning"):
            self.complaints.append(f"{message.text} {message.location.get('url', '')}")

    def unforeseen(self, *refused: str) -> list[str]:
        """What it has complained of but for requests to these paths, which were refused on purpose."""
        return [each for each in self.complaints if not any(path in each for path in refused)]

    def open(self, path: str = "/") -> None:
        """Goes to a page of the console."""
        self.page.goto(f"{self.at}/#{path}")

    def sign_in(self, user: str) -> None:
        """Signs in."""
        self.open()
        self.type("User name", user)
        self.type("Password", PASSWORD)
        self.press("Sign in")
        self.sees("Recent events")

    def field(self, label: str) -> Locator:
        """The field of this label, which may say that it has to be filled."""
        return self.page.get_by_label(re.compile(rf"^{re.escape(label)}(\s*\*)?$"))

    def type(self, label: str, text: str) -> None:
        """Types into a field."""
        self.field(label).fill(text)

    def choose(self, label: str, words: str) -> None:
        """Chooses from a list."""
        self.field(label).select_option(label=words)

    def press(self, name: str) -> None:
        """Presses a button or follows a link of this name."""
        self.named(name).click()

    def named(self, name: str) -> Locator:
        """The button, link, choice or menu item of this name."""
        roles = ("button", "link", "radio", "checkbox", "menuitem", "tab")
        found = self.page.get_by_role("button", name=name, exact=True)
        for role in roles[1:]:
            found = found.or_(self.page.get_by_role(role, name=name, exact=True))  # type: ignore[arg-type]
        return found.first

    def act(self, row: str, action: str, listing: str | None = None) -> None:
        """Does something with the row of a list that holds a text."""
        place = self.page.get_by_role("grid", name=listing) if listing else self.page
        place.get_by_role("row").filter(has_text=row).first.get_by_role("button", name="Kebab toggle").click()
        self.press(action)

    def sees(self, text: str, within: str | None = None) -> None:
        """Waits until a text is there."""
        place = self.page.locator(within) if within else self.page
        expect(place.get_by_text(text).locator("visible=true").first).to_be_visible(timeout=PATIENCE)

    def misses(self, text: str) -> None:
        """Waits until a text is gone."""
        expect(self.page.get_by_text(text)).to_have_count(0, timeout=PATIENCE)

    def another(self, place: str, before: str) -> str:
        """Waits until something else stands at a place than before; what it is."""
        here = self.page.locator(place).first
        expect(here).not_to_have_text(before, timeout=PATIENCE)
        return here.inner_text()

    def confirm(self, name: str) -> None:
        """Presses a button of the open dialog."""
        self.page.get_by_role("dialog").get_by_role("button", name=name, exact=True).click()

    def done(self) -> None:
        """Waits until no dialog is open any more."""
        expect(self.page.get_by_role("dialog")).to_have_count(0, timeout=PATIENCE)

    def picture(self, name: str, height: int) -> None:
        """Saves a screenshot for the manual as `name`.png in the directory SANCTUM_SCREENSHOTS, if that is set."""
        kept = os.environ.get("SANCTUM_SCREENSHOTS")
        if kept:
            before = self.page.viewport_size
            assert before
            self.page.set_viewport_size({"width": before["width"], "height": height})
            self.page.screenshot(path=Path(kept) / f"{name}.png", animations="disabled")
            # Each binary embeds the manual, and a palette saves half of an image's size.
            subprocess.run(["pngquant", "--force", "--nofs", "--ext=.png", Path(kept) / f"{name}.png"], check=True)
            self.page.set_viewport_size(before)

    def secret(self, title: str) -> str:
        """A generated secret, which the page shows once."""
        self.sees("Copy it now. It is not shown again.")
        return self.page.get_by_role("textbox", name=title).input_value()

    def barriers(self) -> list[str]:
        """What axe-core finds to be serious for people with disabilities."""
        self.page.evaluate(AXE.read_text())
        found = self.page.evaluate("axe.run({resultTypes: ['violations']}).then((found) => found.violations)")
        serious = [each for each in found if each["impact"] in ("serious", "critical")]
        told = [f"{each['id']}: {json.dumps([node['html'][:200] for node in each['nodes'][:3]])}" for each in serious]
        return told + [f"the list of {name} is wider than its place" for name in self.page.evaluate(WIDE)]


class Desk:
    """Browsers of several people."""

    def __init__(self, browser: Browser, at: str) -> None:
        self.browser = browser
        self.at = at

    def window(self, user: str | None = None, dark: bool = False, width: int = 1280, height: int = 1000) -> Window:
        """A new browser, in which somebody is signed in."""
        context = self.browser.new_context(
            ignore_https_errors=True,
            viewport={"width": width, "height": height},
            color_scheme="dark" if dark else "light",
            reduced_motion="reduce",
        )
        context.add_init_script(_STOP_SPINNERS)
        window = Window(context, self.at)
        if user:
            window.sign_in(user)
        return window


@contextmanager
def browsers(node: Node, directory: Path, at: str) -> Iterator[Desk]:
    """Chromium on a host of the tests, for the console at an address."""
    program = shutil.which("chromium-headless-shell")
    if not program:
        raise Skip("chromium-headless-shell is not installed")
    start = directory / "chromium"
    start.write_text(f'#!/bin/sh\nexec {shlex.join(node.words([program]))} "$@"\n')
    start.chmod(0o700)
    # A new interface gets an address of IPv6 after a while, at which a browser gives up what it is loading.
    node.sysctl("net.ipv6.conf.all.disable_ipv6", "1")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(
            executable_path=start, args=list(FLAGS), env={**os.environ, "HOME": str(directory)}
        )
        try:
            yield Desk(browser, at)
        except Exception:
            # What people saw last lies beside the logs.
            pages = [page for context in browser.contexts for page in context.pages]
            for number, page in enumerate(pages, 1):
                page.screenshot(path=directory / f"window{number}.png")
            raise
        finally:
            browser.close()


def desk(site: Site) -> AbstractContextManager[Desk]:
    """Browsers at the desk of a site."""
    return browsers(site.desk, site.directory, AT)
