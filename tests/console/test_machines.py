"""Virtual machines in the browser, on hosts of the cluster suite: made, looked at, moved while they run."""

from __future__ import annotations

import shlex

from cluster.clustered import add_disk, ask, form, role, sanctum
from cluster.guests import BRIDGE, SAID, SLOW_WRITES, Counter, add_machine, definition
from cluster.machine import Machine
from cluster.site import MACHINE_PORT, PUBLIC, Site
from cluster.site import site as hosts
from console.site import PASSWORD
from console.window import Desk, Window, browsers
from harness import programs, wait
from harness.runner import Context, case, expect, expect_equal
from vms.browser import console

#: Whether noVNC shows something that is not black.
_SHOWS = """() => {
  const canvas = document.querySelector(".screen canvas");
  if (!canvas || canvas.width < 300) return false;
  const copy = document.createElement("canvas");
  [copy.width, copy.height] = [canvas.width, canvas.height];
  const paper = copy.getContext("2d", { willReadFrequently: true });
  paper.drawImage(canvas, 0, 0);
  const { data } = paper.getImageData(0, 0, copy.width, copy.height);
  return data.some((value, place) => place % 4 < 3 && value > 100);
}"""
#: What a terminal shows.
_TEXT = 'document.querySelector(".screen .xterm-rows")?.textContent ?? ""'
#: With these a WebSocket begins.
_HANDSHAKE = (
    "Connection: Upgrade", "Upgrade: websocket", "Sec-WebSocket-Version: 13", "Sec-WebSocket-Key: c2FtcGxlIG5vbmNlIGZvcg==",
)  # fmt: skip


@case(seconds=300)
def test_the_screen_of_a_running_vm(context: Context) -> None:
    with hosts(context, bridge=BRIDGE) as place:
        place.start_san()
        place.start_nodes()
        form(place)
        add_machine(place, "mail", definition() + "kind.machine.screen = true\n")
        with console(context, place) as desk:
            _see(desk.window("anna"))


@case(seconds=300)
def test_a_machine_is_made_shown_and_moved(context: Context) -> None:
    """The wizard makes one of a cluster disk; people have its screen and its serial line wherever it runs, if they may."""
    with hosts(context) as place:
        place.start_san()
        place.start_nodes()
        form(place)
        add_disk(place, "mail")
        first = place.nodes[0]
        at = f"https://{place.address(first, PUBLIC)}:{MACHINE_PORT}"
        sanctum(first, "host", "console", at.removeprefix("https://"))
        add = ["user", "add", "anna", "--role", "administrator", "--password-stdin"]
        first.run([str(programs.directory() / "sanctum"), *add], stdin=f"{PASSWORD}\n")
        # Its guest says something on its serial line.
        with Counter(place, "mail", SLOW_WRITES), browsers(place.client, context.directory, at) as people:
            anna = people.window("anna")
            _create(anna, first)
            _talk(anna)
            _see(anna)
            _move(anna, first)
            # One of the two times it runs on another node than the one that is asked.
            _talk(anna)
            _see(anna)
            _pause(anna, first)
            _look(people)
            anna.open("/machines/mail")
            anna.page.get_by_role("img", name="CPU usage").wait_for(timeout=60_000)
            anna.picture("vm", height=1500)
            _change(anna, first)
            expect_equal(anna.unforeseen("/screen", "/serial"), [], "what the page complained of")
        _who_sees_it(place, first, at)


def _create(window: Window, first: Machine) -> None:
    """The wizard, with wrong input, until the machine runs."""
    window.open("/machines")
    window.press("Create VM")
    window.type("Name", "two words")
    window.sees("letters, digits, dots, hyphens and underscores")
    expect(window.named("Next").is_disabled(), "a wrong name")
    window.type("Name", "mail")
    window.type("Memory", "much")
    window.sees("Enter a size")
    window.type("Memory", "64 MiB")
    window.press("Next")
    expect(window.named("Next").is_disabled(), "without a disk")
    window.choose("Boot disk", "mail")
    window.press("Next")
    window.sees("This VM has no NIC")
    window.press("Next")
    window.type("Start after", "nobody")
    window.sees("Enter the names of existing roles")
    expect(window.named("Next").is_disabled(), "it starts after a role that is not there")
    window.type("Start after", "")
    window.press("Next")
    window.press("Create VM")
    window.sees("Hardware")
    wait.until("it runs", lambda: role(first, "mail")["state"] == "online", 60)
    machine = ask(first, "vm", "show", "mail")
    expect_equal((machine["disks"], machine["machine"]["memory"]), (["mail"], 64), "what it has")


def _see(window: Window) -> None:
    """The firmware says something on the screen; the keyboard comes back to who uses no pointer."""
    window.open("/machines/mail/screen")
    window.sees("connected")
    wait.until("the screen shows something", lambda: window.page.evaluate(_SHOWS), 30)
    _leave(window, "CANVAS")


def _talk(window: Window) -> None:
    """Its guest is heard on the serial line, and says what was typed."""
    window.open("/machines/mail/serial")
    window.sees("connected")
    wait.until("it says something", lambda: SAID in window.page.evaluate(_TEXT), 30)
    _typing_goes_to(window, "TEXTAREA")

    def typed() -> bool:
        # What is typed while the page connects anew, because the machine is somewhere else, gets nowhere.
        window.page.keyboard.press("7")
        return "7" in window.page.evaluate(_TEXT)

    wait.until("it says what was typed", typed, 30, step=0.2)
    _leave(window, "TEXTAREA")


def _leave(window: Window, place: str) -> None:
    """Keys go to the machine, `Tab` among them, until they are to come back."""
    _typing_goes_to(window, place)
    window.page.keyboard.press("Tab")
    _typing_goes_to(window, place)
    window.page.keyboard.press("Control+Alt+KeyG")
    _typing_goes_to(window, "BUTTON")


def _typing_goes_to(window: Window, place: str) -> None:
    """The page follows a moment later."""
    there = "document.activeElement.tagName"
    wait.until(f"keys go to a {place}", lambda: window.page.evaluate(there) == place, 10)


def _move(window: Window, first: Machine) -> None:
    """Its page moves it, and says where it is."""
    here = role(first, "mail")["node"]
    there = "node2" if here == "node1" else "node1"
    window.open("/machines/mail")
    window.press("Actions")
    window.press("Migrate")
    window.choose("Destination node", there)
    window.press("Allow post-copy")
    window.sees("the VM restarts from its disks")
    window.press("Allow post-copy")
    window.press("Migrate")
    window.done()

    def moved() -> bool:
        seen = role(first, "mail")
        return bool(seen["state"] == "online" and seen["node"] == there)

    wait.until("it is there", moved, 60)


def _pause(window: Window, first: Machine) -> None:
    """One that stands still is not said to be online, in no list."""
    for act, state in (("Pause", "paused"), ("Resume", "online")):
        window.open("/machines/mail")
        window.press("Actions")
        window.press(act)
        wait.until(f"it is {state}", lambda state=state: role(first, "mail")["state"] == state, 30)
        window.open("/machines")
        window.sees(state, "table")


def _change(window: Window, first: Machine) -> None:
    """Its memory is changed where it is looked at."""
    window.open("/machines/mail")
    window.press("Actions")
    window.press("Edit")
    expect_equal(window.field("Memory").input_value(), "64 MiB", "what it has")
    window.type("Memory", "96 MiB")
    window.press("Save")
    window.done()

    def is_changed() -> bool:
        seen = role(first, "mail")
        kinds = [resource["kind"] for resource in seen["role"]["resources"].values()]
        memory = next(kind["machine"]["memory"] for kind in kinds if kind["type"] == "machine")
        return bool(memory == 96 and seen["state"] == "online")  # noqa: PLR2004 - as typed

    wait.until("it is to have more memory, and runs", is_changed, 60)


def _look(people: Desk) -> None:
    """Light and dark, narrow and wide: no barrier for people with disabilities."""
    pages = {
        "/machines": "64 MiB",
        "/machines/mail": "Hardware",
        "/machines/new": "vCPUs",
        "/machines/mail/serial": "connected",
        "/machines/mail/screen": "connected",
    }
    faults = []
    for dark, width in ((False, 1280), (True, 1280), (False, 400)):
        window = people.window("anna", dark=dark, width=width)
        for path, text in pages.items():
            window.open(path)
            window.sees(text)
            window.misses("Loading")
            if window.page.evaluate("document.documentElement.scrollWidth") > width:
                faults.append(f"{path} is wider than a screen of {width}")
            if width > 400:  # noqa: PLR2004
                faults += [f"{path}: {each}" for each in window.barriers()]
        faults += window.unforeseen("/screen", "/serial")
        window.context.close()
    expect(not faults, "\n".join(faults))


def _who_sees_it(place: Site, first: Machine, at: str) -> None:
    """Operators, and no page of another site, whatever it sends along."""

    def answer(token: str, *headers: str, of: str = "screen") -> str:
        words = ["curl", "-sk", "-i", "-N", "--http1.1", "--max-time", "3", f"{at}/api/v1/cluster/machines/mail/{of}"]
        for header in (*_HANDSHAKE, f"Authorization: Bearer {token}", *headers):
            words += ["-H", header]
        # What is no text is left out of the frames.
        return place.client.run(["sh", "-c", f"{shlex.join(words)} | tr -cd '[:print:][:space:]'"], check=False).stdout

    operator, viewer = (
        str(ask(first, "token", "add", name, "--role", name)["token"]) for name in ("operator", "viewer")
    )
    expect("RFB 003" in answer(operator), "an operator's program sees it")
    expect("RFB 003" in answer(operator, f"Origin: {at}"), "so does a page of this host")
    for told, headers in (
        ("a page of another site", ("Origin: https://example.com",)),
        ("one that came without TLS", (f"Origin: {at.replace('https', 'http')}",)),
    ):
        for of in ("screen", "serial"):
            said = answer(operator, *headers, of=of)
            expect(" 403 " in said and " 101 " not in said, f"{told}: {said}")
    for of in ("screen", "serial"):
        said = answer(viewer, of=of)
        expect(" 403 " in said and "requires an operator" in said, f"a viewer: {said}")
    expect(" 101 " in answer(operator, of="serial"), "an operator's program has its serial line")
    codes = {event["code"] for event in ask(first, "event", "list", "--limit", "200")}
    expect({"screen-opened", "serial-opened"} <= codes, "nobody could tell who has seen it")
