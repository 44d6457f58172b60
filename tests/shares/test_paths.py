"""Paths cannot leave a share, hidden files stay hidden, and every listed name can be opened."""

import os

import pytest

from shares.client import Client, status_of
from shares.server import Sanctum, content, put

REFUSALS = {
    "ACCESS_DENIED",
    "INVALID_PARAMETER",
    "OBJECT_NAME_INVALID",
    "OBJECT_NAME_NOT_FOUND",
    "OBJECT_PATH_NOT_FOUND",
    "OBJECT_PATH_SYNTAX_BAD",
}


@pytest.fixture
def client(tmp_path):
    with Sanctum(tmp_path) as server, Client(server.port) as client:
        yield client


def test_dots_links_and_stream_names_cannot_leave_the_share(tmp_path, client):
    files, outside = tmp_path / "files", put(tmp_path / "outside", b"outside")
    inside = put(files / "folder/inside", b"inside")
    links = {"relative": "../outside", "absolute": outside, "up": "..", "loop": "loop", "chain": "relative"}
    for name, target in (links | {"near": "folder/inside", "far": inside}).items():
        (files / name).symlink_to(target)
    dots = ["..", r"..\outside", "../outside", r"\..\outside", r"folder\..\..\outside", "folder/../../outside"]
    disguised = [r".. \outside", "..\0\\outside", ".\uf029\\outside", "..\uf026outside", "\uff0e\uff0e\\outside"]
    streams = [r"..\outside::$DATA", "relative::$DATA", r"..::$INDEX_ALLOCATION\outside", r"near:..\outside", "near:x"]
    absolute = [str(outside), str(outside).replace("/", "\\")]
    for name in [*dots, *disguised, *streams, *absolute, *links, "RELATIVE", r"up\outside", r"UP\OUTSIDE"]:
        assert status_of(client.open, name) in REFUSALS, name
    for name in [*links, ".\uf029"]:
        assert client.names("", name) == []
    assert status_of(client.names, "", r"..\outside") in REFUSALS
    assert client.names() == ["far", "folder", "near"]
    assert client.read("near") == client.read("FAR") == b"inside"


def test_the_files_that_http_hides_are_hidden(tmp_path, client):
    files = tmp_path / "files"
    put(files / "private", b"owner only").chmod(0o600)
    os.mkfifo(files / "pipe")
    assert client.names() == client.names("", "private") == client.names("", "pipe") == []
    assert status_of(client.open, "private") == status_of(client.open, "PRIVATE") == "ACCESS_DENIED"
    assert status_of(client.open, "pipe") == "OBJECT_NAME_NOT_FOUND"


def test_a_restricted_content_is_not_reachable_through_the_share_around_it(tmp_path):
    with Sanctum(tmp_path) as server, Client(server.port) as client:
        put(server.files / "staff/salaries", b"restricted")
        (server.files / "link").symlink_to("staff/salaries")
        earlier = client.open(r"staff\salaries")
        staff = content(server.files / "staff", "staff", groups=["S-1-5-21-1-2-3-1104"]) | {"account": []}
        server.apply(content=[content(server.files), staff])
        assert client.names() == []
        for name in ["staff", r"staff\salaries", r"STAFF\Salaries", r"staff\missing", "link"]:
            assert status_of(client.open, name) == "ACCESS_DENIED", name
        assert status_of(earlier.read_all) == earlier.read_hash(1).status == "ACCESS_DENIED"


def test_an_exact_name_has_priority_over_other_letter_cases(tmp_path, client):
    for name in ["readme", "README", "Cafe\u0301"]:
        put(tmp_path / "files/Folder" / name, name.encode())
    for asked, found in {"readme": "readme", "README": "README", "ReadMe": "README", "CAFÉ": "Cafe\u0301"}.items():
        assert client.read(f"folder\\{asked}") == found.encode()
    assert status_of(client.open, r"folder\NEW") == "OBJECT_NAME_NOT_FOUND"
    assert (
        status_of(client.open, r"missing\new") == status_of(client.open, r"folder\readme\x") == "OBJECT_PATH_NOT_FOUND"
    )
    put(tmp_path / "files/Folder/new", b"new")
    assert client.read(r"folder\NEW") == b"new"


def test_names_that_windows_forbids_are_translated(tmp_path, client):
    names = {
        b"12:30?": "12\uf02230\uf025",
        b"a\\b": "a\uf026b",
        b"A\\b": "A\uf026b",
        b"etc.": "etc\uf029",
        b"caf\xe9\n": "caf\uf0e9\uf00a",
        b"*" * 200: "\uf021" * 200,
    }
    for name in names:
        put(tmp_path / "files" / os.fsdecode(name), name)
    assert {client.read(name): name for name in client.names()} == names
