"""Page loads of the web console in a large site."""

from __future__ import annotations

import contextlib
import json
import tempfile
from collections.abc import Iterator
from pathlib import Path

from console.site import PASSWORD
from console.window import Desk, Window, browsers
from manual import site as sites
from perf.report import OURS, Measure, Promise, Section

NODES, VMS = 16, 500
#: Page loads in each round.
_LOADS = 3
#: The path of each page, and the elements that show its data.
_PAGES = {
    "dashboard": ("/", ["[data-health]", ".diagram [data-tone=ok]", f".capacity li:nth-child({NODES})"]),
    "VM list": ("/machines", ["table a[href$='/vm1']"]),
}
#: Logs the time from the start of a load to the first frame with all elements. Playwright's own polling is too coarse.
_TIMER = """new MutationObserver((_, observer) => {
  if (!%s.every((selector) => document.querySelector(selector))) return;
  observer.disconnect();
  requestAnimationFrame(() => setTimeout(() => console.debug("shown", performance.now())));
}).observe(document, { childList: true, subtree: true, attributeFilter: ["data-tone"] })"""
#: Where the kernel schedules by session, a thread's own priority has no effect on other sessions.
_YIELD_CPU = """set -e; for role in node san; do
    cd /proc/$(systemctl show --value -p MainPID sanctum-$role)
    renice -n 19 $(ls task) || true
    if [ -e autogroup ]; then echo 19 >autogroup; fi
done"""


@contextlib.contextmanager
def _large_site() -> Iterator[tuple[sites.Site, Desk]]:
    sites.NUMBERS.update({f"node{number}": 100 + number for number in range(3, NODES + 1)})
    # Socket paths are limited, so the directory has a short name.
    with tempfile.TemporaryDirectory(prefix="site") as name, sites.site(Path(name)) as site:
        Path(name).chmod(0o755)
        first = site.host("node1")
        first.check("sanctum site create office --pool-path /srv/pool")
        first.check(f"echo {PASSWORD} | sanctum user create anna --role administrator --password-stdin")
        first.check("sanctum vm create base --disk 1M --memory 64M --nic br0 --offline && sanctum vm template base")
        for start in range(1, VMS, 10):
            first.check(f"sanctum vm clone base {' '.join(f'vm{number}' for number in range(start, min(start + 10, VMS)))}")
        # Last, because every node applies every change, and all of them share this machine.
        for number in range(2, NODES + 1):
            first.check(f"sanctum site add {site.host(f'node{number}').check('sanctum site prepare')}")
        desk = site.host("desk").machine.node
        assert desk is not None
        with browsers(desk, Path(name), "https://10.0.1.11:7260") as people:
            yield site, people


def _reload(window: Window) -> float:
    """Milliseconds until the page shows its data."""
    with window.page.expect_console_message(lambda message: message.text.startswith("shown "), timeout=60_000) as shown:
        window.page.reload(wait_until="commit")
    window.page.locator("main .pf-v6-c-skeleton").first.wait_for(state="detached")
    return float(shown.value.text.split()[1])


def _measure_pages(people: Desk, section: Section, rounds: int, variant: str = "", cached: bool = True) -> None:
    for name, (path, elements) in _PAGES.items():
        window = people.window("anna", width=1366, height=768)
        window.page.add_init_script(_TIMER % json.dumps(elements))
        if not cached:
            browser = window.context.new_cdp_session(window.page)
            browser.send("Network.enable")
            browser.send("Network.setCacheDisabled", {"cacheDisabled": True})
        window.open(path)
        for _ in range(rounds):
            section.add(name + variant, OURS, time=_reload(window))
        window.context.close()


def measure(_directory: Path, _charts: Path, rounds: int) -> Section:
    """The time from a reload until the page shows its data."""
    text = (
        f"Chromium reloads a page of a site with {NODES} nodes and {VMS} stopped VMs. All hosts and the browser share this machine. "
        "Real hosts have their own CPUs, so further cases give those that do not serve the page the lowest priority."
    )
    section = Section("Web console", text, {"time": Measure("time", "ms", more=False)}, "")
    rounds *= _LOADS
    with _large_site() as (site, people):
        _measure_pages(people, section, rounds)
        for number in range(2, NODES + 1):
            site.host(f"node{number}").check(_YIELD_CPU)
        _measure_pages(people, section, rounds, ", other hosts at low priority")
        _measure_pages(people, section, rounds, ", low priority, no browser cache", cached=False)
        # The site must have stayed healthy.
        site.host("node1").check("sanctum health")
    for name in _PAGES:
        spread = section.spread(name, OURS, "time")
        assert spread is not None
        section.promises.append(Promise(f"{name}: seconds, median", spread.median / 1000, 1, at_least=False))
    return section
