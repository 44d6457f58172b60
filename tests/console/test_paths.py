"""The other ways through the target wizard: each kind of storage, without a mouse, and while the service is slow or
does not answer."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from playwright.sync_api import Route

from attach.support import run
from console.site import SAN, Site, site
from console.window import Window, desk
from guest import iso
from harness.runner import Context, case, expect, expect_equal

#: A page is gone through with fewer strokes of Tab.
STROKES = 80
#: Who has the focus, by what is read out.
FOCUSED = """() => {
  const here = document.activeElement;
  const text = here.labels?.[0]?.textContent || here.getAttribute("aria-label") || here.textContent;
  return text.replace(/[\\s*]+$/, "").trim();
}"""


def _begin(window: Window, alias: str, storage: str, device: str | None = None) -> None:
    """The wizard, as far as to where the storage is."""
    window.open("/targets")
    window.press("Create target")
    window.type("Alias", alias)
    window.press("Next")
    window.press(storage)
    window.press("Next")
    if device:
        window.press(device)
        window.press("Next")


def _refuses(window: Window, label: str, wrong: str, said: str) -> None:
    window.type(label, wrong)
    window.sees(said)
    expect(window.named("Next").is_disabled(), f"{label} {wrong!r}: there is a way on")


def _finish(window: Window) -> None:
    """Accepts the defaults of the remaining steps, and allows the desk's network."""
    while not window.named("Create target").is_visible():
        if window.field("Allowed network").is_visible():
            window.type("Allowed network", "10.44.0.0/24")
        window.press("Next")
    window.press("Create target")


def _inquiry(there: Site, name: str) -> str:
    """What a LUN says that it is."""
    return there.desk.run(["iscsi-inq", f"iscsi://{SAN}:3260/iqn.2026-11.local.sanctum:{name}/0"]).stdout


@contextmanager
def _loop(file: Path) -> Iterator[str]:
    """A disk of the test host."""
    device = run("losetup", "--find", "--show", str(file))
    try:
        yield device
    finally:
        run("losetup", "--detach", device)


@case(seconds=180)
def test_each_kind_of_storage(context: Context) -> None:
    """An ISO image, a whole disk, memory, and an image that is there: each with what can be wrong, then in use."""
    with site(context) as there, desk(there) as people:
        there.add("anna", "administrator")
        there.here("portal", "add", "storage", SAN)
        folder = context.directory / "images"
        folder.mkdir()
        iso.write(folder / "install.iso", "INSTALL", {"README.TXT": b"read me"})
        for name in ("old.img", "disk.raw"):
            (folder / name).write_bytes(name.encode().ljust(32 << 20, b"\0"))
        window = people.window("anna")

        _begin(window, "Install", "Optical drive")
        expect(window.named("Next").is_disabled(), "without an image")
        _refuses(window, "ISO image", "install.iso", "Enter an absolute path")
        window.type("ISO image", str(folder / "none.iso"))
        _finish(window)
        window.sees("none.iso", within=".pf-v6-c-alert.pf-m-danger")
        window.press("Location and size")
        window.type("ISO image", str(folder / "install.iso"))
        _finish(window)
        window.sees("Target created")
        expect("Device Type:MMC" in (seen := _inquiry(there, "install")), seen)

        with _loop(folder / "disk.raw") as device:
            _begin(window, "Raw", "Hard disk", "Physical disk")
            expect(window.named("Next").is_disabled(), "without a disk")
            window.choose("Disk", "Other (enter a path)")
            _refuses(window, "Path", "loop0", "Enter an absolute path")
            window.type("Path", device)
            _finish(window)
            window.sees("Target created")
            expect("DIRECT_ACCESS" in (seen := _inquiry(there, "raw")), seen)
            there.here("target", "delete", "iqn.2026-11.local.sanctum:raw")
            there.here("device", "delete", "raw")

        _begin(window, "Scratch", "Hard disk", "RAM disk")
        _refuses(window, "Size", "much", "Enter a size")
        window.type("Size", "16 MiB")
        _finish(window)
        window.sees("Target created")

        _begin(window, "Old", "Hard disk", "Image file")
        window.press("Use an existing file")
        expect(window.named("Next").is_disabled(), "without a file")
        _refuses(window, "File", "old.img", "Enter an absolute path")
        _browse(window, folder / "old.img")
        _finish(window)
        window.sees("Target created")
        expect_equal((folder / "old.img").read_bytes()[:7], b"old.img", "what was in it")
        kinds = {
            device["name"]: device["kind"] for device in json.loads(there.here("--output", "json", "device", "list"))
        }
        wanted = {"install": "iso", "scratch": "ram", "old": "image"}
        expect_equal({name: kinds.get(name) for name in wanted}, wanted, "devices")
        _same_defaults(window, there)


def _same_defaults(window: Window, there: Site) -> None:
    """The wizard's defaults are those of `device create image` and `target create`."""
    _begin(window, "Wizard", "Hard disk", "Image file")
    window.type("Size", "16 MiB")
    _finish(window)
    window.sees("Target created")
    prefix = "iqn.2026-11.local.sanctum:"
    there.here("device", "create", "image", "cli", "--size", "16M")
    there.here("target", "create", f"{prefix}cli")

    def options(noun: str, name: str) -> dict[str, object]:
        shown = json.loads(there.here("--output", "json", noun, "show", name))
        return {key: shown[key] for key in shown.keys() - {"name", "alias", "path", "live", "lun", "access"}}

    expect_equal(options("device", "wizard"), options("device", "cli"), "device options")
    expect_equal(options("target", f"{prefix}wizard"), options("target", f"{prefix}cli"), "target options")


def _browse(window: Window, file: Path) -> None:
    """Finds a file from the root on."""
    window.type("File", "")
    up = window.page.get_by_role("button", name="Parent directory")
    while True:
        window.page.get_by_role("group", name="Files in").wait_for()
        if not up.is_visible():
            break
        up.click()
    for part in file.parts[1:-1]:
        window.press(f"{part}/")
    window.press(file.name)
    expect_equal(window.field("File").input_value(), str(file), "what was found")


@case(seconds=120)
def test_without_a_mouse(context: Context) -> None:
    """A target made with Tab, Enter, the space bar and the arrows alone."""
    with site(context) as there, desk(there) as people:
        there.add("anna", "operator")
        window = people.window("anna")
        window.open("/targets")
        window.sees("IQN")
        keys = window.page.keyboard

        def go(name: str) -> None:
            seen = []
            for _ in range(STROKES):
                keys.press("Tab")
                seen.append(window.page.evaluate(FOCUSED))
                if seen[-1] == name:
                    return
            raise AssertionError(f"Tab leads to no {name}, but to {seen}")

        def on(*strokes: str) -> None:
            for stroke in strokes:
                keys.press(stroke)
            go("Next")
            keys.press("Enter")

        go("Create target")
        keys.press("Enter")
        go("Alias")
        keys.type("Mail store")
        on()
        on()
        go("Image file")
        on("ArrowDown")
        go("Size")
        keys.type("16 MiB")
        on()
        go("Allow multiple initiators")
        on("Space")
        on()
        go("Allowed network")
        keys.type("10.44.0.0/24")
        on()
        window.sees("Not allowed")
        go("Create target")
        keys.press("Enter")
        window.sees("Target created")
        made = json.loads(there.here("--output", "json", "target", "list"))
        made = next(target for target in made if target.get("alias") == "Mail store")
        expect(not made["allow_multiple"], f"what was chosen with the space bar: {made}")


@case(seconds=90)
def test_loading_empty_and_failed(context: Context) -> None:
    """A page says that it waits, that there is nothing yet and what to do, or what went wrong; and shows a whole day."""
    with site(context) as there, desk(there) as people:
        there.add("anna", "operator")
        window = people.window("anna")
        window.misses("Loading")
        answers: list[tuple[int, object]] = []
        held: list[Route] = []

        def answer(route: Route) -> None:
            """Once there is one."""
            if answers:
                status, body = answers[-1]
                route.fulfill(status=status, json=body)
            else:
                held.append(route)

        window.page.route("**/api/v1/targets", answer)
        window.open("/targets")
        window.page.get_by_text("Loading").wait_for(state="attached")
        problem = {"code": "busy", "what": "the disk of the settings does not answer", "next_step": "look at it"}
        answers.append((503, problem))
        held.pop().fulfill(status=503, json=problem)
        window.sees("the disk of the settings does not answer")
        window.sees("What to do: look at it")
        answers.append((200, []))
        window.sees("No targets")
        window.sees("Create a target to present storage to initiators.")

        rates = {"reads": 9, "writes": 1, "bytes_read": 1 << 20, "bytes_written": 1 << 10, "latency": 0.5}
        day = {"points": [rates] * 144, "step": 600, "end": "2026-12-01T12:00:00Z"}
        window.page.route("**/api/v1/performance?day=true*", lambda route: route.fulfill(json=day))
        window.open("/performance")
        window.press("Last 24 hours")
        for title in ("Throughput", "IOPS", "Latency"):
            window.page.get_by_role("img", name=title).locator("canvas").wait_for()
