"""A mounted folder behaves as a read-only network mount."""

import os
import subprocess

from branch.client import get
from branch.scene import Server
from branch.serving import Service
from branch.test_files import mounted
from harness import wait
from harness.runner import case


class Relay(Service):
    """Passes requests on to a server, so that they can be counted."""

    def __init__(self, url):
        self.server = url
        super().__init__()

    def answer(self, call):
        reply = get(self.server + call.path, call.headers)
        kept = {name: value for name, value in reply.headers.items() if name != "content-length"}
        call.respond(reply.status, reply.body, kept)


@case(seconds=60)
def test_an_unchanged_listing_is_fetched_once(context):
    server = Server(context)
    server.put("one", b"1")
    relay = context.cleanup.enter_context(Relay(server.url))
    folder, _ = mounted(context, relay.url)

    def statuses():
        assert os.listdir(folder) == ["one"]
        return [seen.status for seen in relay.requests if seen.path == "/"]

    wait.until("the listing is checked twice", lambda: len(statuses()) >= 3, 20, step=0.2)
    assert statuses()[:3] == [200, 304, 304]
    server.put("two", b"2")
    wait.until("the new file is listed", lambda: sorted(os.listdir(folder)) == ["one", "two"])


@case(seconds=60)
def test_a_slow_reader_sees_every_file_that_stays(context):
    server = Server(context)
    names = {f"file{number}" for number in range(3000)}
    for name in names:
        (server.place / name).touch()
    folder, _ = mounted(context, server.url)
    with os.scandir(folder) as entries:
        seen = [next(entries).name for _ in range(10)]
        for name in seen:
            (server.place / name).unlink()
        wait.until("the listing has changed", lambda: seen[-1] not in os.listdir(folder), step=0.2)
        seen += [entry.name for entry in entries]
    assert sorted(seen) == sorted(names)


@case(seconds=60)
def test_other_users_run_programs_from_a_mount_of_root(context):
    server = Server(context)
    server.put("data", b"text")
    server.put("install", b"#!/bin/sh\ncat data\n")
    (server.place / "install").chmod(0o755)
    folder, _ = mounted(context, server.url)
    nobody = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"]
    assert subprocess.run([*nobody, "./install"], cwd=folder, capture_output=True, timeout=20).stdout == b"text"
    assert not os.access(folder / "data", os.X_OK)


@case(seconds=60)
def test_names_with_a_dot_can_be_opened(context):
    server = Server(context)
    (server.place / ".disk").mkdir()
    (server.place / ".disk/.info").write_text("Debian")
    folder, _ = mounted(context, server.url)
    assert (folder / ".disk/.info").read_text() == "Debian"
    assert os.listdir(folder) == [] and not (folder / ".other").exists()
