"""Page loads of the web console in a large site."""

from __future__ import annotations

import contextlib
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from console.site import PASSWORD
from console.window import Desk, browsers
from manual import site as sites
from perf.report import OURS, Measure, Promise, Section

NODES, VMS = 16, 500
#: The path of each page, and what it shows once its data is there.
_PAGES = {"dashboard": ("/", f"text=node{NODES} >> visible=true"), "VM list": ("/machines", "table >> text=vm1 >> visible=true")}


@contextlib.contextmanager
def _large_site() -> Iterator[Desk]:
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
            yield people


def measure(_directory: Path, _charts: Path, rounds: int) -> Section:
    """The time from a reload until the page shows its data."""
    text = f"Chromium reloads a page of a site with {NODES} nodes and {VMS} stopped VMs. All hosts and the browser share this machine."
    section = Section("Web console", text, {"time": Measure("time", "ms", more=False)}, "")
    with _large_site() as people:
        window = people.window("anna", width=1366, height=768)
        for case, (path, content) in _PAGES.items():
            window.open(path)
            for _ in range(rounds):
                start = time.monotonic()
                window.page.reload(wait_until="commit")
                window.page.locator("main").locator(content).first.wait_for()
                section.add(case, OURS, time=1000 * (time.monotonic() - start))
            spread = section.spread(case, OURS, "time")
            assert spread is not None
            section.promises.append(Promise(f"{case}: seconds, median", spread.median / 1000, 1, at_least=False))
    return section
