"""What a target may ask for, and an initiator has to follow."""

from __future__ import annotations

import time
from pathlib import Path

from harness import wait
from harness.runner import Context, case
from hostile.driver import Driver
from hostile.support import AT, attach, check_read, read, sound, together
from hostile.target import (
    BLOCK,
    BUSY,
    CONFLICT,
    FULL,
    NON_OPTIMIZED,
    OPTIMIZED,
    STANDBY,
    TRANSITIONING,
    UNAVAILABLE,
    Peer,
    Script,
    Target,
    Task,
    sense,
)  # fmt: skip
from initiator import pdu as wire
from initiator.pdu import Pdu


class Redirect(Script):
    """Sends who logs in elsewhere, so often."""

    def __init__(self, address: str, status: int = 0x0101, times: int = 1 << 30) -> None:
        self.address, self.status, self.times = address, status, times
        self.sent = 0

    def login(self, peer: Peer, pdu: Pdu, keys: dict[str, str]) -> bool:
        if self.sent >= self.times:
            return False
        self.sent += 1
        peer.login_answer(pdu, [("TargetAddress", self.address)], status=self.status)
        return True


def redirect(host: str, status: int) -> None:
    """One row: the first portal sends to a second target."""

    def run(place: Path) -> None:
        with Target(host=host) as there, Target(script=Redirect(f"{there.address()},1", status)) as here:
            here_script = here.script
            assert isinstance(here_script, Redirect)
            with Driver(place) as driver:
                attach(driver, here, later=True)
                wait.until("facts", lambda: driver.call("facts", lun="a")["blocks"], 10)
                check_read(driver)
                assert there.logins and not here.logins
                assert bool(driver.seen("Moved")) == (status == 0x0102)
                # A lost session asks the portal again after a temporary redirection alone.
                asked = here_script.sent
                there.cut()
                check_read(driver)
                assert (here_script.sent > asked) == (status == 0x0101)
                sound(driver)

    return run  # type: ignore[return-value]


def redirect_in_circles(place: Path) -> None:
    """A portal that sends to itself: bounded, slowly, and followed again once it makes sense."""
    with Target() as there, Target() as here:
        script = here.script = Redirect(here.address())
        with Driver(place) as driver:
            kind, _ = driver.outcome("attach", lun="a", **fields(here), first_wait=2.0)
            assert kind in ("Timeout", "Refused"), kind
            assert 5 <= script.sent <= 60, f"{script.sent} redirections in two seconds"
            driver.call("attach", lun="a", **fields(here), later=True, patience=15.0)
            time_bound = wait.until("a full circle", lambda: script.sent > 12, 5)
            assert time_bound
            script.address = there.address()
            wait.until("facts", lambda: driver.call("facts", lun="a")["blocks"], 10)
            check_read(driver)
            sound(driver)


def fields(target: Target) -> dict[str, object]:
    """For attachments that are not to be there yet."""
    return {"portals": target.addresses(), "target": target.name, "initiator": "iqn.2026-11.test:circle"}


@case(40)
def test_redirections_are_followed(context: Context) -> None:
    """Temporary and permanent, over IPv4 and IPv6; circles end."""
    together(
        context,
        [
            ("temporary", redirect("127.0.0.1", 0x0101)),
            ("permanent", redirect("127.0.0.1", 0x0102)),
            ("temporary to IPv6", redirect("::1", 0x0101)),
            ("permanent to IPv6", redirect("::1", 0x0102)),
            ("in circles", redirect_in_circles),
        ],
    )


def comes_back(act: str) -> object:
    """One row: a message, after which the session is another one and reads go on."""

    def run(place: Path) -> None:
        with Target() as target, Driver(place) as driver:
            attach(driver, target)
            peer = target.peers[0]
            if act == "logout":
                peer.message(1, 0, 0, 5)
            elif act == "negotiation":
                peer.message(4, 0, 0, 5)
            elif act == "connection drop":
                peer.message(2, 0, 1, 0)
                target.cut()
            else:
                peer.message(3, 0, 1, 0)
                target.cut()
            began = time.monotonic()
            wait.until("another session", lambda: len(target.logins) > 1, 8)
            took = time.monotonic() - began
            check_read(driver)
            if act in ("logout", "negotiation"):
                assert target.logouts == 1, "asked to log out, and did not"
            else:
                assert took > 0.9, f"asked to wait for a second, and came back after {took:.2f}"
            assert not target.problems, target.problems
            sound(driver)

    return run


def scsi_event(place: Path) -> None:
    """An asynchronous SCSI event: the capacity has changed."""
    with Target() as target, Driver(place) as driver:
        attach(driver, target)
        target.blocks -= 100
        data = sense(6, 0x2A09)
        target.peers[0].message(0, data=len(data).to_bytes(2, "big") + data)
        driver.until_event("Attention")
        wait.until("the new size", lambda: driver.call("facts", lun="a")["blocks"] == target.blocks, 5)
        sound(driver)


@case(40)
def test_messages_are_followed(context: Context) -> None:
    """Logout request, drops, negotiation request, SCSI event."""
    rows = [(act, comes_back(act)) for act in ("logout", "negotiation", "connection drop", "session drop")]
    together(context, [*rows, ("scsi event", scsi_event)])  # type: ignore[list-item]


def reads_through(target: Target, driver: Driver) -> set[int]:
    """Portals that carried some reads just now."""
    target.commands.clear()
    for number in range(8):
        check_read(driver, AT + number, 1)
    return {portal for portal, opcode in target.commands if opcode == 0x88}


def access_states(place: Path) -> None:
    """Two groups: reads are where the optimized path is, and nowhere while there is none."""
    with Target(portals=2, groups=(1, 2)) as target, Driver(place) as driver:
        target.states = {1: OPTIMIZED, 2: NON_OPTIMIZED}
        attach(driver, target)
        driver.until_paths("both ready", lambda paths: all(p["state"] == "ready" for p in paths))
        assert reads_through(target, driver) == {0}
        for states, serving in (
            ({1: NON_OPTIMIZED, 2: OPTIMIZED}, {1}),
            ({1: OPTIMIZED, 2: STANDBY}, {0}),
            ({1: UNAVAILABLE, 2: NON_OPTIMIZED}, {1}),
            ({1: STANDBY, 2: OPTIMIZED}, {1}),
        ):
            target.states = states
            target.attend(0x2A06)
            # The attention is met by commands; the paths are asked, and then used by what they say.
            wait.until(f"reads over {serving}", lambda s=serving: reads_through(target, driver) == s, 10)
        target.states = {1: TRANSITIONING, 2: TRANSITIONING}
        future = driver.start("read", lun="a", lba=AT, blocks=1)
        wait.until("it was tried", lambda: driver.seen("AccessChanged"), 5)
        assert not future.done() or future.exception() is None
        target.states = {1: OPTIMIZED, 2: OPTIMIZED}
        future.result(10)
        check_read(driver)
        sound(driver)


@case(40)
def test_access_states_are_followed(context: Context) -> None:
    """ALUA."""
    together(context, [("two groups", access_states)])


class Statuses(Script):
    """Answers reads and writes with each status in turn, then lets them pass."""

    def __init__(self, opcode: int, answers: list[tuple[int, bytes]]) -> None:
        self.opcode, self.answers = opcode, answers

    def command(self, peer: Peer, task: Task) -> bool:
        if task.opcode != self.opcode or not self.answers:
            return False
        status, data = self.answers.pop(0)
        peer.respond(task, status, data)
        return True


def passes(opcode: int, answers: list[tuple[int, bytes]]) -> object:
    """One row: after these answers the command is done all the same."""

    def run(place: Path) -> None:
        with Target() as target, Driver(place) as driver:
            attach(driver, target)
            script = target.script = Statuses(opcode, list(answers))
            if opcode == 0x88:
                check_read(driver)
            else:
                driver.call("write", lun="a", lba=AT, byte=9, blocks=2)
                assert target.disk[AT * BLOCK : (AT + 2) * BLOCK] == b"\x09" * (2 * BLOCK)
            assert not script.answers, "not all of it was met"
            sound(driver)

    return run


def ends(opcode: int, answers: list[tuple[int, bytes]], kind: str) -> object:
    """One row: the command ends with that error, and the next one is well."""

    def run(place: Path) -> None:
        with Target() as target, Driver(place) as driver:
            attach(driver, target, patience=4.0)
            target.script = Statuses(opcode, list(answers))
            verb = {"lba": AT, "blocks": 2} if opcode == 0x88 else {"lba": AT, "byte": 9, "blocks": 2}
            seen, text = driver.outcome("read" if opcode == 0x88 else "write", lun="a", **verb)
            assert seen == kind, f"{seen}: {text}"
            target.script = Script()
            check_read(driver, AT + 8, 8)
            sound(driver)

    return run


@case(40)
def test_statuses(context: Context) -> None:
    """What is waited out, and what is an error."""
    busy, full, attention = (BUSY, b""), (FULL, b""), (2, sense(6, 0x2900))
    ready = (2, sense(2, 0x0401))
    together(
        context,
        [
            ("busy", passes(0x88, [busy] * 5)),
            ("task set full", passes(0x8A, [full] * 5)),
            ("becoming ready", passes(0x8A, [ready] * 4)),
            ("attentions", passes(0x88, [attention] * 10)),
            ("aborted", passes(0x8A, [(2, sense(11, 0))] * 3)),
            ("recovered", ends(0x88, [(2, sense(3, 0x1100))], "Medium")),
            ("no sense", passes(0x88, [(2, b"")] * 3)),
            ("attentions without end", ends(0x88, [attention] * 100000, "Protocol")),
            ("busy without end", ends(0x88, [busy] * 100000, "Unreachable")),
            ("protected", ends(0x8A, [(2, sense(7, 0x2700))], "ReadOnly")),
            ("no space", ends(0x8A, [(2, sense(7, 0x2707))], "NoSpace")),
            ("an unknown status", ends(0x88, [(0x77, b"")], "Status")),
        ],  # type: ignore[list-item]
    )


def conflict(place: Path) -> None:
    """RESERVATION CONFLICT fences, for good."""
    with Target() as target, Driver(place) as driver:
        attach(driver, target)
        target.script = Statuses(0x8A, [(CONFLICT, b"")])
        assert driver.outcome("write", lun="a", lba=1, byte=1, blocks=1)[0] == "Fenced"
        assert driver.outcome("read", lun="a", lba=1, blocks=1)[0] == "Fenced"
        assert driver.call("fenced", lun="a") == "Conflict"
        sound(driver)


def lost_key(place: Path) -> None:
    """A registration that is gone after a lost session fences; no write passes."""
    with Target() as target, Driver(place) as driver:
        attach(driver, target)
        driver.call("register", lun="a", old=0, new=5)
        driver.call("reserve", lun="a", key=5, kind=5)
        driver.call("write", lun="a", lba=1, byte=1, blocks=1)
        target.keys.clear()
        target.holder = None
        target.cut()
        assert driver.outcome("write", lun="a", lba=1, byte=2, blocks=1)[0] == "Fenced"
        assert target.disk[BLOCK] == 1, "a write passed the fence"
        sound(driver)


def deferred(place: Path) -> None:
    """A deferred error fails the next flush, once, and no write."""
    with Target() as target, Driver(place) as driver:
        attach(driver, target)
        driver.call("write", lun="a", lba=1, byte=1, blocks=1)
        target.script = Statuses(0x88, [(2, sense(3, 0x0C02, deferred=True))])
        check_read(driver)
        assert driver.outcome("flush", lun="a")[0] == "Deferred"
        driver.call("flush", lun="a")
        sound(driver)


def size(place: Path) -> None:
    """The unit grows and shrinks."""
    with Target() as target, Driver(place) as driver:
        attach(driver, target)
        target.disk += bytes(100 * BLOCK)
        for blocks in (target.blocks + 100, target.blocks - 200):
            target.blocks = blocks
            target.attend(0x2A09)
            check_read(driver)
            wait.until("the new size", lambda b=blocks: driver.call("facts", lun="a")["blocks"] == b, 5)
            assert len(read(driver, blocks - 1, 1)) == BLOCK
            assert driver.outcome("read", lun="a", lba=blocks, blocks=1)[0] == "Range"
        sound(driver)


class Forgetful(Script):
    """Keeps the first command of a kind without an answer."""

    def __init__(self, opcode: int) -> None:
        self.opcode, self.kept = opcode, 0

    def command(self, peer: Peer, task: Task) -> bool:
        if task.opcode != self.opcode or self.kept:
            return False
        self.kept += 1
        return True


def aborted(place: Path) -> None:
    """What a reset left without an answer is ended by ABORT TASK and sent again."""
    with Target() as target, Driver(place) as driver:
        attach(driver, target)
        script = target.script = Forgetful(0x8A)
        future = driver.start("write", lun="a", lba=AT, byte=9, blocks=1)
        wait.until("it came", lambda: script.kept, 5)
        target.attend(0x2900)
        check_read(driver, AT + 8)
        future.result(10)
        assert target.functions == [1], f"functions {target.functions}"
        assert target.disk[AT * BLOCK] == 9
        assert len(target.logins) == 1, "in the same session"
        sound(driver)


def given_up(place: Path) -> None:
    """A caller whose patience ends is told, and its write is ended before anything else is changed."""
    with Target() as target, Driver(place) as driver:
        attach(driver, target, patience=1.5)
        target.script = Forgetful(0x8A)
        assert driver.outcome("write", lun="a", lba=AT, byte=9, blocks=1)[0] == "Unreachable"
        driver.call("write", lun="a", lba=AT, byte=8, blocks=1)
        assert target.functions == [1], f"functions {target.functions}"
        assert target.disk[AT * BLOCK] == 8
        sound(driver)


@case(40)
def test_ends_of_commands(context: Context) -> None:
    """Fences, deferred errors, sizes, aborts."""
    rows = [conflict, lost_key, deferred, size, aborted, given_up]
    together(context, [(row.__name__.replace("_", " "), row) for row in rows])


def secrets(place: Path, **files: str) -> dict[str, str]:
    """Files with secrets."""
    named = {}
    for name, text in files.items():
        path = place / name
        path.touch(0o600)
        path.write_text(text + "\n")
        named[name] = str(path)
    return named


def proves(algorithms: list[int], mutual: bool) -> object:
    """One row: a login with CHAP."""

    def run(place: Path) -> None:
        target = Target(secret="sixteen-letters-1", mutual_secret="sixteen-letters-2" if mutual else None)
        with target, Driver(place) as driver:
            files = secrets(place, secret_file="sixteen-letters-1")
            if mutual:
                files |= secrets(place, mutual_secret_file="sixteen-letters-2")
                files["mutual_user"] = "san"
            attach(driver, target, user="joe", algorithms=algorithms, **files)
            check_read(driver)
            assert target.proven == [algorithms[0] if algorithms else 8]
            sound(driver)

    return run


class Reflects(Script):
    """Sends our own challenge of the last login back as its own."""

    def __init__(self) -> None:
        self.challenge = ""

    def login(self, peer: Peer, pdu: Pdu, keys: dict[str, str]) -> bool:
        if "CHAP_C" in keys:
            self.challenge = keys["CHAP_C"]
            # The only proof at hand is what we were sent.
            peer.login_answer(pdu, [("CHAP_N", "san"), ("CHAP_R", keys["CHAP_R"])], transit=True)
            return True
        if "CHAP_A" in keys and self.challenge:
            answer = [("CHAP_A", "5"), ("CHAP_I", "1"), ("CHAP_C", self.challenge)]
            peer.login_answer(pdu, answer)
            peer.stage = "proof"
            return True
        return False


def unproven(target_secret: str | None, script: Script | None = None, **wishes: str) -> object:
    """One row: a target that does not prove who it is, or wants nothing of us, is not used."""

    def run(place: Path) -> None:
        target = Target(secret=target_secret, mutual_secret="a-secret-of-others", script=script or Script())
        with target, Driver(place) as driver:
            ours = {"secret_file": "sixteen-letters-1", "mutual_secret_file": "sixteen-letters-2", **wishes}
            files = secrets(place, **ours)
            login = {**fields(target), **files, "user": "joe", "algorithms": [5]}
            kind, text = driver.outcome("attach", lun="a", first_wait=1.5, **login)
            assert kind in ("Timeout", "Refused"), f"{kind}: {text}"
            assert not target.logins, "it was used all the same"
            sound(driver)

    return run


@case(40)
def test_authentication(context: Context) -> None:
    """CHAP in all forms; no target gets in that cannot prove itself."""
    rows = [(f"hash {number}", proves([number], False)) for number in (5, 6, 7, 8)]
    rows += [(f"mutual {number}", proves([number], True)) for number in (5, 6, 7, 8)]
    rows += [
        ("the best hash first", proves([], False)),
        ("no CHAP at the target", unproven(None)),
        ("wrong secret of the target", unproven("sixteen-letters-1")),
        ("wrong secret of ours", unproven("something-else-17")),
        ("reflection", unproven("sixteen-letters-1", Reflects())),
        ("one secret both ways", unproven("sixteen-letters-1", mutual_secret_file="sixteen-letters-1")),
    ]
    together(context, rows)  # type: ignore[arg-type]


def digests(place: Path) -> None:
    """Digests in both directions, with R2Ts and unaligned pieces."""
    with Target(initial_r2t=True) as target, Driver(place) as driver:
        attach(driver, target, digests=["require", "require"])
        check_read(driver, 0, 200)
        driver.call("write", lun="a", lba=AT, byte=5, blocks=700)
        assert bytes(target.disk[AT * BLOCK : (AT + 700) * BLOCK]) == b"\5" * (700 * BLOCK)
        assert driver.call("paths", lun="a")[0]["digests"] == [True, True]
        assert not target.problems, target.problems
        sound(driver)


def pinged(place: Path) -> None:
    """A target's ping is answered; a discovery and a listing work."""
    with Target(portals=2) as target, Driver(place) as driver:
        attach(driver, target)
        # Attaching returns after the first login, and a ping during the other login would end that connection.
        wait.until("both logins", lambda: len(target.logins) == 2, 10)
        ping = target.peers[0].answer(wire.NOP_IN, wire.NO_TAG, advance=False)
        target.peers[0].send(ping.put(20, 77))
        wait.until("an answer", lambda: target.pongs, 5)
        found = driver.call("discover", portals=[target.address()], initiator="iqn.2026-11.test:discovery")
        assert [f["target"] for f in found] == [target.name]
        assert [p["address"] for p in found[0]["portals"]] == target.addresses()
        luns = driver.call("luns", **fields(target))
        assert [lun["number"] for lun in luns] == [0] and luns[0]["size"] == [target.blocks * BLOCK, BLOCK]
        driver.call("compare_and_write", lun="a", lba=0, compare="00" * 512, write="11" * 512)
        seen = driver.outcome("compare_and_write", lun="a", lba=0, compare="00" * 512, write="11" * 512)[0]
        assert seen == "Miscompare", seen
        sound(driver)


@case(40)
def test_the_rest(context: Context) -> None:
    """Digests, pings, discovery."""
    together(context, [("digests", digests), ("pings and listings", pinged)])
