"""Moves of a machine between two QEMUs: nothing is lost, and whatever goes wrong leaves one guest that runs."""

from __future__ import annotations

import os
import socket
import threading
import time
from pathlib import Path
from typing import Any

from harness import wait
from harness.runner import Context, Skip, case, expect, expect_equal
from machines.host import Disk, Host, Pauses, Refused, image

HOPS = 6


def key(context: Context, name: str = "key") -> str:
    """A directory with a key for moves."""
    directory = context.directory / name
    directory.mkdir()
    (directory / "keys.psk").write_text(f"move:{os.urandom(32).hex()}\n")
    return str(directory)


class Scene:
    """A machine that runs on a node, and a place for it to go to."""

    def __init__(self, context: Context, mebibytes: int) -> None:
        self.context = context
        self.disk, self.guest = Disk(context), image(context, mebibytes)
        self.here = Host(context, "node")
        self.here.start(self.disk, self.guest)
        expect(not self.here.running(), "a guest runs before it is told to")
        self.here.call("run")
        self.disk.goes_on(60)

    def other(self) -> Host:
        """A node that waits for the machine."""
        there = Host(self.context, "node")
        there.start(self.disk, self.guest, arrives=True)
        return there

    def moves(self, there: Host, way: dict[str, Any], secret: str | None = None) -> Any:
        """Has the machine go there in a certain way, and lets it run; what its old QEMU says of that."""
        port = there.call("receive", host="127.0.0.1", key=secret, way=way)
        self.here.call("send", host="127.0.0.1", port=port, key=secret, way=way)
        self.here.call("copied", way=way)
        expect(not self.here.running() and not there.running(), "a guest runs while its disk changes hands")
        figures = self.here.call("release")
        there.call("arrived")
        there.call("run")
        return figures

    def stays(self, there: Host) -> None:
        """After a move that failed: the guest runs on, and the other end is taken away."""
        self.here.call("call-off")
        there.end()
        expect(self.here.running(), "the guest stands still")
        self.disk.goes_on()


@case(seconds=240)
def test_six_hops(context: Context) -> None:
    """Back and forth with a key, while the guest changes its memory: no record and no page is lost."""
    scene, secret = Scene(context, 64), key(context)
    stills, pauses = [], []
    for _ in range(HOPS):
        there = scene.other()
        with Pauses(scene.disk) as watched:
            port = there.call("receive", host="127.0.0.1", key=secret)
            scene.here.call("send", host="127.0.0.1", port=port, key=secret)
            scene.here.call("copied")
            expect(not scene.here.running() and not there.running(), "a guest runs while its disk changes hands")
            figures = scene.here.call("release")
            there.call("arrived")
            there.call("run")
            try:
                scene.disk.goes_on()
            except wait.TimedOut as late:
                raise AssertionError(f"{late}; {there.call('status')}; {there.log()}") from None
        expect(not scene.here.running(), "the guest runs twice")
        scene.here.call("quit")
        scene.here.end()
        scene.here = there
        stills.append(figures["downtime"])
        pauses.append(watched.longest * 1000)
    context.note(f"stood still for {max(stills)} ms at most, no record for {max(pauses):.0f} ms at most")


@case(seconds=120)
def test_called_off(context: Context) -> None:
    """A move that would take too long is called off; the guest does not notice."""
    scene = Scene(context, 64)
    there = scene.other()
    port = there.call("receive", host="127.0.0.1")
    scene.here.call("send", host="127.0.0.1", port=port, way={"rate": 1 << 20})
    scene.stays(there)


@case(seconds=120)
def test_called_off_at_the_last_moment(context: Context) -> None:
    """A guest that stands still already, with all but its last state gone, runs on here."""
    scene = Scene(context, 8)
    there = scene.other()
    port = there.call("receive", host="127.0.0.1")
    scene.here.call("send", host="127.0.0.1", port=port)
    scene.here.call("copied")
    expect(not scene.here.running(), "the guest runs while its disk changes hands")
    scene.stays(there)


@case(seconds=120)
def test_a_paused_guest_moves_on(context: Context) -> None:
    """It stands still at each new place. Before it can leave one where it has not run, its QEMU has to be stirred."""
    scene = Scene(context, 8)
    scene.here.call("pause")
    last = scene.disk.count()
    for hop in range(2):
        there = scene.other()
        port = there.call("receive", host="127.0.0.1")
        if hop:
            scene.here.call("stir")
            last = scene.disk.count()
        scene.here.call("send", host="127.0.0.1", port=port)
        scene.here.call("copied")
        scene.here.call("release")
        there.call("arrived")
        scene.here.end()
        scene.here = there
        expect(not there.running(), "a paused guest runs")
        expect_equal(scene.disk.count(), last, "records of a paused guest")
    there.call("run")
    scene.disk.goes_on()


@case(seconds=120)
def test_another_key(context: Context) -> None:
    """Who has another key gets no memory."""
    scene = Scene(context, 8)
    there = scene.other()
    port = there.call("receive", host="127.0.0.1", key=key(context, "theirs"))
    try:
        scene.here.call("send", host="127.0.0.1", port=port, key=key(context, "ours"))
        scene.here.call("copied")
    except Refused as why:
        context.note(str(why).split(":", 2)[1].strip()[:80])
    else:
        raise AssertionError("the memory went to somebody with another key")
    scene.stays(there)


@case(seconds=120)
def test_a_key_at_one_end(context: Context) -> None:
    """Where encryption was decided, nothing goes to somebody who does without."""
    scene = Scene(context, 8)
    there = scene.other()
    port = there.call("receive", host="127.0.0.1")
    try:
        scene.here.call("send", host="127.0.0.1", port=port, key=key(context))
        scene.here.call("copied")
    except Refused as why:
        context.note(str(why).split(":", 2)[1].strip()[:80])
    else:
        raise AssertionError("the memory went to somebody without a key")
    scene.stays(there)


@case(seconds=120)
def test_several_connections(context: Context) -> None:
    """Memory goes over four connections, each of them encrypted."""
    scene = Scene(context, 64)
    there = scene.other()
    scene.moves(there, {"connections": 4}, key(context))
    scene.here.end()
    scene.disk.goes_on()


@case(seconds=120)
def test_differences(context: Context) -> None:
    """Of memory that has gone before only differences go, over one connection, whoever asks for several."""
    scene = Scene(context, 64)
    there = scene.other()
    scene.moves(there, {"differences": True, "connections": 4, "rate": 64 << 20})
    scene.here.end()
    scene.disk.goes_on()


def split(scene: Scene, rate: int) -> Host:
    """Where a machine runs while most of its memory is still at the old place."""
    there = scene.other()
    try:
        scene.moves(there, {"post-copy": True, "rate": rate})
    except Refused as why:
        if "Postcopy is not supported" in str(why):
            raise Skip("QEMU may not use userfaultfd here") from None
        raise
    stands = scene.here.call("stand"), there.call("stand")
    expect(stands == ("Left", "Comes"), f"the guest is not in two parts: {stands}")
    return there


@case(seconds=120)
def test_post_copy(context: Context) -> None:
    """The guest runs before its memory is there, and finds all of it as it was; its old QEMU is needed until then."""
    scene = Scene(context, 64)
    with Pauses(scene.disk) as watched:
        there = split(scene, 16 << 20)
        scene.disk.goes_on()
    scene.here.call("followed")
    expect(not scene.here.running(), "the guest runs twice")
    scene.here.end()
    wait.until("all of it is there", lambda: there.call("stand") == "Whole", 10)
    scene.disk.goes_on()
    context.note(f"no record for {watched.longest * 1000:.0f} ms at most")


@case(seconds=120)
def test_post_copy_that_breaks(context: Context) -> None:
    """The old QEMU is lost before all memory has followed: whoever looks at the new one hears that it cannot go on."""
    scene = Scene(context, 64)
    there = split(scene, 4 << 20)
    scene.here.end()

    def is_torn() -> bool:
        try:
            return there.call("stand") == "Torn"
        except Refused:
            # It waits for memory itself.
            return True

    wait.until("that is seen", is_torn, 30)


class Relay:
    """Passes a connection on until it is cut: then nothing comes through, and nobody is told."""

    def __init__(self, context: Context, port: int) -> None:
        self._to, self._cut = port, threading.Event()
        self._listener = context.cleanup.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.port = self._listener.getsockname()[1]
        self._ends: list[socket.socket] = []
        context.cleanup.callback(lambda: [end.close() for end in self._ends])
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        near, _ = self._listener.accept()
        far = socket.create_connection(("127.0.0.1", self._to))
        self._ends += [near, far]
        for source, sink in ((near, far), (far, near)):
            threading.Thread(target=self._pass, args=(source, sink), daemon=True).start()

    def _pass(self, source: socket.socket, sink: socket.socket) -> None:
        try:
            while not self._cut.is_set() and (data := source.recv(65536)):
                if not self._cut.is_set():
                    sink.sendall(data)
        except OSError:
            pass

    def cut(self) -> None:
        """From now on nothing comes through."""
        self._cut.set()


@case(seconds=120)
def test_a_network_that_dies(context: Context) -> None:
    """Neither QEMU notices that the network between them is dead; the node does, within seconds."""
    scene = Scene(context, 64)
    there = scene.other()
    relay = Relay(context, there.call("receive", host="127.0.0.1"))
    scene.here.call("send", host="127.0.0.1", port=relay.port, way={"rate": 8 << 20})
    relay.cut()
    began = time.monotonic()
    try:
        scene.here.call("copied")
    except Refused as why:
        expect("no data reached" in str(why), str(why))
    else:
        raise AssertionError("the memory went over a dead network")
    context.note(f"noticed after {time.monotonic() - began:.1f} s")
    scene.stays(there)


@case(seconds=60)
def test_trial_of_virtualization(context: Context) -> None:
    """Where /dev/kvm is not there or is too slow, a machine does without."""
    host = Host(context, "node")
    began = time.monotonic()
    works = host.call("try")
    expect(time.monotonic() - began < 10, "the trial takes too long")
    expect(not works or Path("/dev/kvm").exists(), "virtualization works without its device")
    context.note("virtualization works" if works else "virtualization does not work here")


@case(seconds=120)
def test_taken_back(context: Context) -> None:
    """All of a guest has gone, and the node that it went to is lost before it ran there: it goes on where it was."""
    scene = Scene(context, 8)
    there = scene.other()
    port = there.call("receive", host="127.0.0.1")
    scene.here.call("send", host="127.0.0.1", port=port)
    scene.here.call("copied")
    scene.here.call("release")
    there.call("arrived")
    there.end()
    scene.here.call("run")
    scene.disk.goes_on()
    expect(scene.here.running(), "the guest stands still")
