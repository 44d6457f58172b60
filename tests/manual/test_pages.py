"""The manual as a whole."""

import re

import pytest

from manual import pages

PAGES = [*pages.ROOT.glob("*.md"), *pages.DOCS.rglob("*.md")]


def links(page):
    return [link for link in re.findall(r"\]\(([^)\s]+)\)", page.read_text()) if "://" not in link]


def anchors(page):
    headings = re.findall(r"^#+ (.*)", page.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(pages.ROOT)))
def test_links_lead_somewhere(page):
    for link in links(page):
        path, _, anchor = link.partition("#")
        target = page.parent / path if path else page
        assert target.exists(), link
        assert not anchor or anchor in anchors(target), link


def test_every_page_and_screenshot_is_linked():
    linked = {(page.parent / link.partition("#")[0]).resolve() for page in PAGES for link in links(page)}
    assert {*pages.DOCS.rglob("*.md"), *pages.DOCS.rglob("*.png")} <= linked


def test_every_page_with_examples_has_a_test():
    tested = "".join(path.read_text() for path in (pages.ROOT / "tests").glob("*/test_*.py"))
    for page in pages.DOCS.glob("*.md"):
        assert not pages.commands(page.stem) or f'pages.commands("{page.stem}")' in tested, page.name
