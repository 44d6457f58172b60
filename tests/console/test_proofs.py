"""The console where there is much of everything, and what it costs: part `console` of `cargo xtask prove`."""

from __future__ import annotations

import json
import os
import time
from pathlib import Path

from console.site import SAN, Site, site
from console.test_pages import PAGES
from console.window import PATIENCE, Window, desk
from harness import programs, wait
from harness.runner import Context, Skip, case, expect, expect_equal

TARGETS = 40
#: LUNs of a target, and sessions with it.
EACH = 25
#: What the API is asked for by the pages whose lists are long then.
LISTS = ("/status", "/targets", "/devices", "/sessions", "/performance")
#: Open consoles, and for how long their cost is measured.
CONSOLES, SECONDS = 10, 60


def _needs_time() -> None:
    if not os.environ.get("SANCTUM_PROOFS"):
        raise Skip("SANCTUM_PROOFS is not set")


def _fill(there: Site) -> list[str]:
    """A thousand LUNs, by one document, as an automation would; the names of their targets."""
    lines = [there.here("settings", "show")]
    for target in range(TARGETS):
        names = [f"d{target:02}-{number:02}" for number in range(EACH)]
        lines += [f'[[iscsi.device]]\nname = "{name}"\nkind = "ram"\nsize = 1048576\n' for name in names]
        lines.append(f'[[iscsi.target]]\nname = "iqn.2026-11.com.example:t{target:02}"\n')
        lines += [f'[[iscsi.target.lun]]\nnumber = {n}\ndevice = "{name}"\n' for n, name in enumerate(names)]
        lines.append('[[iscsi.target.access]]\nnetwork = "10.44.0.0/24"\naction = "allow"\n')
    there.here("settings", "apply", "-", stdin="\n".join(lines))
    return [f"iqn.2026-11.com.example:t{target:02}" for target in range(TARGETS)]


def _log_in(there: Site, targets: list[str]) -> None:
    """A thousand sessions that read a little."""
    load = str(programs.directory() / "loadgen")
    for target in targets:
        words = ["--portal", f"{SAN}:3260", "--target", target, "--sessions", str(EACH), "--depth", "1", "--rate", "5"]
        there.desk.start([load, "bench", *words, "--seconds", "900"])

    def all_there() -> bool:
        return len(json.loads(there.here("--output", "json", "session", "list"))) == TARGETS * EACH

    wait.until("a thousand sessions", all_there, 120, step=1)


def _opens(window: Window, path: str, text: str) -> float:
    """Seconds until a page is there."""
    begin = time.monotonic()
    window.open(path)
    window.sees(text)
    return time.monotonic() - begin


@case(seconds=900)
def test_a_thousand_luns_and_sessions(context: Context) -> None:
    """Every page can be used, and the API answers at once."""
    _needs_time()
    with site(context) as there, desk(there) as people:
        there.add("anna", "administrator")
        there.here("portal", "add", "lan", SAN)
        _log_in(there, _fill(there))
        anna = there.signed_in("anna")
        told = []
        for path in LISTS:
            begin = time.monotonic()
            anna.ask("GET", path).json()
            told.append(f"{path} {1000 * (time.monotonic() - begin):.0f} ms")
        context.note("the API: " + ", ".join(told))
        window = people.window("anna")
        took = {path: _opens(window, path, text) for path, text in PAGES.items() if path != "/sessions"}
        took["/sessions"] = _opens(window, "/sessions", "10.44.0.2")
        slowest = sorted(took, key=lambda path: took[path])[-3:]
        context.note(
            "pages: " + ", ".join(f"{path} {1000 * took[path]:.0f} ms" for path in reversed(slowest)) + " the slowest"
        )
        expect(max(took.values()) * 1000 < PATIENCE, f"pages: {took}")
        expect_equal(window.complaints, [], "what the page complained of")


def _processor_time(process: int) -> float:
    """Seconds that a process has used."""
    fields = Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def _used(process: int) -> float:
    """Per cent of a processor that a process uses for a while."""
    before, end = _processor_time(process), time.monotonic() + SECONDS
    wait.until("the time is over", lambda: time.monotonic() > end, SECONDS + 10, step=0.5)
    return 100 * (_processor_time(process) - before) / SECONDS


@case(seconds=400)
def test_ten_open_consoles(context: Context) -> None:
    """What the service works for windows that stay open; and what a first visit loads."""
    _needs_time()
    with site(context) as there, desk(there) as people:
        there.add("anna", "administrator")
        assert there.service
        service = there.service.pid
        alone = _used(service)
        windows = [people.window("anna") for _ in range(CONSOLES)]
        loaded = windows[0].page.evaluate(
            "performance.getEntriesByType('resource').concat(performance.getEntriesByType('navigation'))"
            ".reduce((sum, entry) => sum + entry.transferSize, 0)"
        )
        context.note(f"a first visit loads {loaded / 1024:.0f} KiB")
        expect(0 < loaded <= 1 << 20, f"a first visit loads {loaded} bytes")
        paths = list(PAGES)
        for number, window in enumerate(windows):
            window.open(paths[number % len(paths)])
            window.sees(PAGES[paths[number % len(paths)]])
        watched = _used(service)
        context.note(
            f"{CONSOLES} open consoles: {watched - alone:.2f} % of a processor ({watched:.2f} %, {alone:.2f} % alone)"
        )
        expect(watched - alone < 10, "far more than the one per cent that is promised")
