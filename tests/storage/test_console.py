"""The wizard and the status page, in Chromium."""

import pytest

from cluster.site import PUBLIC
from console.window import browsers
from manual.site import PASSWORD
from storage.office import POOL, SECONDS

pytestmark = pytest.mark.timeout(900)


def tick(window, disk):
    window.page.get_by_label(f"serial number {disk.rpartition('/')[2]},").check()


def apply(window, button):
    window.confirm(button)
    window.page.get_by_role("dialog").wait_for(state="detached", timeout=1000 * SECONDS)


def test_long_wizard_and_status(office, tmp_path):
    a, b, _ = office.servers
    office.form(a, b, office.witness)
    *disks, last, spare = (host.disks.add() for host in (a, a, b, b, a))
    address = f"https://{office.place.address(a.machine, PUBLIC)}:7260"
    with browsers(office.place.client, tmp_path, address) as people:
        window = people.window()
        window.page.goto(f"{address}/#setup={(a.machine.data / 'node/people/setup-secret').read_text().strip()}")
        window.type("User name", "anna")
        window.type("Password", PASSWORD)
        window.press("Create administrator")
        window.press("Replicated storage")
        window.sees("The site has no replicated storage")
        window.press("Create")
        for disk in disks:
            tick(window, disk)
        window.confirm("Review")
        window.sees("only one disk")
        tick(window, last)
        window.confirm("Review")
        window.sees("Usable space")
        assert window.barriers() == []
        apply(window, "Erase disks and apply")
        window.sees("4 of 4")

        window.act("osd.0", "Replace", "disks")
        tick(window, spare)
        window.confirm("Review")
        apply(window, "Erase disks and apply")
        assert a.osds() == ["osd.1", "osd.4"]

        b.power_off()
        window.page.get_by_text(f"No: {b} is behind").wait_for(timeout=1000 * SECONDS)
        window.sees("2 of 4")
        assert window.barriers() == []
        b.boot()
        office.settle()
        window.press("Destroy")
        window.type(f"Type {POOL} to confirm", POOL)
        apply(window, "Destroy")
        window.sees("The site has no replicated storage")
