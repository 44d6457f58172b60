"""The download of a large file starts before the content server has its hashes, and then continues through the cache."""

from __future__ import annotations

import contextlib
import http.client
import os
import threading
from collections.abc import Mapping

import pytest

from branch.origin import Content, Origin
from branch.peerdist import sample
from branch.scene import Client, Server
from branch.serving import Call, Delivery
from harness.runner import Context
from harness.wait import until

SIZE, START, END, PASSED = 65 << 20, 1000, 5_000_000, 1_000_001


def download(context: Context, client: Client, headers: Mapping[str, str]) -> http.client.HTTPResponse:
    """Starts a download. Its timeout is shorter than the 20 seconds that a server waits for hashes."""
    connection = context.cleanup.enter_context(contextlib.closing(http.client.HTTPConnection(client.at, timeout=10)))
    connection.request("GET", "/big", headers=headers)
    return context.cleanup.enter_context(connection.getresponse())


class Hashing(Origin):
    """Stalls the first response after `PASSED` bytes until `resumed`, and has hashes only once `hashed` is set."""

    def __init__(self, content: Content) -> None:
        self.hashed, self.resumed = threading.Event(), threading.Event()
        super().__init__({}, versions=(1,))
        self.put("/big", content)
        self.lies.hashes_later = True
        self.lies.delivery["range"] = Delivery(stall=PASSED, until=self.resumed)

    def answer(self, call: Call) -> None:
        if "HashRequest" in call.headers.get("x-p2p-peerdistex", ""):
            self.hashed.wait(30)
        super().answer(call)


@pytest.mark.parametrize("event", ["hashed", "replaced", "wrong blocks"])
def test_the_rest_uses_the_hashes_of_the_same_version(context: Context, event: str) -> None:
    data = sample(END, b"old").ljust(SIZE, b"\0")
    origin = context.cleanup.enter_context(Hashing(Content(data, '"old"', None)))
    client = Client(context, origin.url)
    reply = download(context, client, {"Range": f"bytes={START}-{END - 1}"})
    first = reply.read(PASSED)
    origin.lies.delivery.clear()
    if event == "replaced":
        origin.put("/big", Content(bytes(SIZE), '"new"', None))
    if event == "wrong blocks":
        origin.lies.data = lambda data: bytes(len(data))
    origin.hashed.set()
    if event != "hashed":
        until("the hashes are sent", lambda: origin.sent("hashes"))
        origin.resumed.set()
    assert first + reply.read() == data[START:END]
    assert client.figures()["not_shared"] == (PASSED if event == "hashed" else END - START)


def test_the_first_byte_does_not_wait_for_the_hashes(context: Context) -> None:
    server, data = Server(context), sample(PASSED, b"start")
    server.put("big", data)
    os.truncate(server.place / "big", 60 << 30)
    assert download(context, Client(context, server.url), {}).read(PASSED) == data
    assert server.figures()["hashed"] == 0
