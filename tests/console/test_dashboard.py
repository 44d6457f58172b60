"""The dashboard, and capacity on the device pages."""

from __future__ import annotations

import re
import signal
import time

from playwright.sync_api import Locator, expect

from cluster.clustered import add_disk, sanctum
from cluster.guests import BRIDGE, SLOW_WRITES, Counter, add_machine, definition, form_for_machines
from cluster.site import MACHINE_PORT, NETS, PRIVATE, PUBLIC, STORAGE
from cluster.site import site as hosts
from console.dashboard import clears_check, shows_check
from console.site import PASSWORD, site
from console.window import Window, browsers, desk
from harness.runner import Context, case

#: The longest wait for a change, in milliseconds.
TIMEOUT = 60_000
OVERCOMMITS = "This size overcommits the file system"


def _box(window: Window, column: str, name: str) -> Locator:
    boxes = window.page.get_by_role("figure").get_by_role("list", name=column).get_by_role("listitem")
    return boxes.filter(has=window.page.get_by_text(name, exact=True))


def _shows_state(window: Window, column: str, name: str, state: str, tone: str | None = None) -> None:
    """A running host's colour also depends on the free space of the test machine, so it is not always checked."""
    expect(_box(window, column, name).get_by_text(state, exact=True)).to_be_visible(timeout=TIMEOUT)
    if tone:
        expect(_box(window, column, name)).to_have_attribute("data-tone", tone)


def _shows_graphs(window: Window) -> None:
    for title in ("CPU usage", "Network traffic", "Disk I/O"):
        expect(window.page.get_by_role("img", name=title)).to_be_visible(timeout=TIMEOUT)
    expect(window.page.get_by_role("img", name="Memory usage")).to_contain_text(re.compile(r"\d [MGT]iB"))


def _overcommit(window: Window, directory: str) -> None:
    """The wizard and both dialogs warn. Leaves a thin image of 1 GiB on the file system of 256 MiB."""
    window.open("/targets/new")
    window.type("Alias", "Large")
    for _ in range(3):
        window.press("Next")
    window.sees("is free on")
    window.type("Size", "900 TiB")
    window.sees(OVERCOMMITS)
    window.open("/devices")
    window.press("Create device")
    window.type("Name", "thin")
    window.type("Path", f"{directory}/thin.img")
    window.sees(f"256 MiB is free on {directory}")
    window.type("Size", "300 MiB")
    window.sees(OVERCOMMITS)
    window.press("Thick provisioning")
    window.sees("Not enough free space")
    window.press("Thick provisioning")
    window.type("Size", "200 MiB")
    window.misses(OVERCOMMITS)
    window.confirm("Create device")
    window.done()
    window.sees("200 MiB free")
    window.press("thin")
    expect(window.page.get_by_role("main")).to_contain_text("Provisioned200 MiBUsed0 BFree200 MiB", timeout=TIMEOUT)
    window.press("Actions")
    window.press("Edit")
    window.type("Size", "250 MiB")
    window.sees(f"is free on {directory}")
    window.misses(OVERCOMMITS)
    window.type("Size", "1 GiB")
    window.sees(OVERCOMMITS)
    window.press("Save")
    window.done()


def _mute_and_unmute(window: Window, subject: str) -> None:
    window.page.locator(f'[data-subject="{subject}"]').get_by_role("button", name="Mute").click()
    window.type("Reason", "disks ordered")
    window.type("End date", time.strftime("%F", time.gmtime(time.time() + 7 * 86400)))
    window.confirm("Mute")
    window.done()
    clears_check(window, "overcommitted", subject)
    window.sees("by anna: disks ordered")
    window.misses("No problems detected")
    window.press("Unmute")
    shows_check(window, "overcommitted", subject)


@case(seconds=240)
def test_health_capacity_and_graphs_of_a_san(context: Context) -> None:
    """Overcommitment is announced, appears and clears. A service that does not respond is never shown as healthy."""
    with site(context) as there, desk(there) as people:
        assert there.service
        small = there.directory.resolve() / "small"
        small.mkdir()
        # The mount exists only in the service's mount namespace.
        mount = ["mount", "-t", "tmpfs", "-o", "size=256m,mode=700", "small", str(small)]
        there.san.run(["nsenter", "--mount", f"--target={there.service.pid}", *mount])
        there.add("anna", "administrator")
        window = people.window("anna")
        _overcommit(window, str(small))
        window.open()
        text = shows_check(window, "overcommitted", str(small), "warning", seconds=60)
        assert re.search(r"Cause: \S.*What to do: \S", text, re.DOTALL), text
        window.misses("No problems detected")
        window.sees("1 GiB provisioned (overcommitted)")
        _shows_state(window, "Storage", str(small), "Overcommitted", "warning")
        _shows_graphs(window)
        for button, period in (("Day", "day"), ("Week", "week"), ("30 days", "month")):
            with window.page.expect_response(re.compile(rf"/history\?range={period}$")) as response:
                window.press(button)
            assert response.value.ok
            _shows_graphs(window)
        assert window.barriers() == []
        _mute_and_unmute(window, str(small))
        there.here("device", "delete", "thin", "--yes")
        clears_check(window, "overcommitted", str(small), seconds=60)
        assert window.complaints == []
        there.service.send(signal.SIGSTOP)
        try:
            expect(window.page.get_by_text("Health is unknown")).to_be_visible(timeout=TIMEOUT)
            window.misses("No problems detected")
            expect(window.page.locator("[data-tone=ok]")).to_have_count(0)
        finally:
            there.service.send(signal.SIGCONT)
        window.misses("Health is unknown")


@case(seconds=400)
def test_long_the_diagram_follows_a_cluster(context: Context) -> None:
    """A network, a node and the SAN fail in turn. The VM's page has graphs."""
    with hosts(context, bridge=BRIDGE) as place:
        place.start_san()
        place.start_nodes()
        form_for_machines(place)
        add_disk(place, "mail")
        first, second = place.nodes
        sanctum(first, "cluster", "network", "set", f"{NETS[STORAGE]}.0/24", "storage")
        address = f"{place.address(first, PUBLIC)}:{MACHINE_PORT}"
        sanctum(first, "host", "console", address)
        add = ["user", "add", "anna", "--role", "administrator", "--password-stdin"]
        first.run([str(first.programs / "sanctum"), *add], stdin=f"{PASSWORD}\n")
        with Counter(place, "mail", SLOW_WRITES), browsers(place.client, context.directory, f"https://{address}") as people:
            add_machine(place, "mail", definition("mail"))
            window = people.window("anna")
            window.open("/machines/mail")
            _shows_graphs(window)
            assert window.barriers() == []
            window.open()
            private = f"{NETS[PRIVATE]}.0/24"
            _shows_state(window, "Nodes", second.label, "Up")
            _shows_state(window, "Networks", private, "Up", "ok")
            _shows_state(window, "Storage", place.san.label, "Reachable")
            place.unplug(second, PRIVATE)
            _shows_state(window, "Networks", private, "Down", "critical")
            shows_check(window, "network-down", seconds=60)
            window.picture("dashboard", 1440)
            place.mend()
            _shows_state(window, "Networks", private, "Up", "ok")
            sanctum(place.san, "device", "create", "image", "large", "--size", "8T")
            assert f"{place.san.label}: " in shows_check(window, "overcommitted", seconds=60)
            expect(_box(window, "Storage", place.san.label)).not_to_have_attribute("data-tone", "ok")
            place.power_off(second)
            _shows_state(window, "Nodes", second.label, "Down", "critical")
            for dark, width in ((True, 1280), (False, 400)):
                other = people.window("anna", dark=dark, width=width)
                shows_check(other, "node-down", second.label, seconds=60)
                _shows_graphs(other)
                assert other.barriers() == []
                assert other.page.get_by_role("main").evaluate("(main) => main.scrollWidth <= main.clientWidth")
                other.context.close()
            place.power_off(place.san)
            _shows_state(window, "Nodes", first.label, "No quorum", "critical")
            _shows_state(window, "Storage", place.san.label, "Unknown", "idle")
