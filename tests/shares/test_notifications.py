"""CHANGE_NOTIFY for changes that are made on the server."""

import struct

import pytest

from shares import messages
from shares.client import Client, chain
from shares.server import Sanctum, content

ADDED, REMOVED, MODIFIED, OLD_NAME, NEW_NAME = range(1, 6)
LIST_AGAIN = "NOTIFY_ENUM_DIR"


class Watch:
    """Keeps a request pending on the root of the share."""

    def __init__(self, client, recursive=False):
        self.client = client
        self.message = messages.notify(client.open("").id, recursive=recursive)
        self.request = client.pending(self.message)

    def until(self, *wanted):
        """Returns the changes up to the response that has one of `wanted`."""
        changes = []
        while not set(wanted) & set(changes):
            response = self.client.receive(self.request)
            self.request = self.client.pending(self.message)
            if response.status == LIST_AGAIN:
                changes.append(LIST_AGAIN)
                continue
            for entry in chain(response.check().output):
                action, length = struct.unpack_from("<4xII", entry)
                changes.append((action, entry[12:][:length].decode("utf-16-le")))
        return changes

    def expect(self, *changes):
        assert self.until(changes[-1], LIST_AGAIN) == list(changes)


@pytest.fixture
def files(tmp_path):
    return tmp_path / "files"


@pytest.fixture
def put(tmp_path):
    """Moves a finished file into the share, which causes exactly one event."""

    def move_in(path, data):
        (tmp_path / "new").write_bytes(data)
        return (tmp_path / "new").rename(path)

    return move_in


@pytest.fixture
def client(tmp_path, files):
    with Sanctum(tmp_path, content(files), content(files / "staff", "staff")) as server, Client(server.port) as client:
        yield client


def test_each_kind_of_change_is_reported(files, client, put):
    (files / "folder").mkdir()
    watch = Watch(client)
    put(files / "folder/below", b"not watched")
    path = put(files / "a", b"data")
    watch.expect((ADDED, "a"))
    with path.open("ab") as file:
        file.write(b"more")
    watch.expect((MODIFIED, "a"))
    path = path.rename(files / "b")
    watch.expect((OLD_NAME, "a"), (NEW_NAME, "b"))
    path.unlink()
    watch.expect((REMOVED, "b"))


def test_a_tree_watch_follows_new_and_moved_folders(tmp_path, files, client, put):
    (files / "a/b").mkdir(parents=True)
    watch = Watch(client, recursive=True)
    (files / "a/b/c").mkdir()
    watch.expect((ADDED, r"a\b\c"))
    put(files / "a/b/c/file", b"")
    watch.expect((ADDED, r"a\b\c\file"))
    (files / "a").rename(files / "z")
    watch.expect((OLD_NAME, "a"), (NEW_NAME, "z"))
    (files / "z/b/c/file").unlink()
    watch.expect((REMOVED, r"z\b\c\file"))
    (files / "z").rename(tmp_path / "outside")
    put(tmp_path / "outside/b/file", b"")
    put(files / "last", b"")
    watch.expect((REMOVED, "z"), (ADDED, "last"))


def test_hidden_names_are_not_reported(tmp_path, files, client, put):
    (files / "private").touch(0o600)
    (files / "up").symlink_to("..")
    watch = Watch(client, recursive=True)
    (files / "new-private").touch(0o600)
    for path in [files / "private", files / "new-private", files / "staff/file", tmp_path / "outside"]:
        path.write_bytes(b"data")
        path.unlink()
    put(files / ".last", b"")
    watch.expect((ADDED, ".last"))


def test_a_watch_survives_more_changes_than_it_can_report(files, client, put):
    watch = Watch(client, recursive=True)
    for number in range(1000):
        (files / f"folder-{number}").mkdir()
    watch.until(LIST_AGAIN)
    for attempt in range(100):
        put(files / f"folder-999/{attempt}", b"")
        change = (ADDED, rf"folder-999\{attempt}")
        if change in watch.until(change, LIST_AGAIN):
            return
    pytest.fail("changes in a new folder are not reported")
