"""`sanctum branch get` and `branch mount` with the user's tickets from Samba's domain controller."""

import subprocess

import pytest

from branch.peerdist import sample
from harness.wait import until
from shares.domain import MEMBER, NESTED, OUTSIDER, running_realm
from shares.reader import Reader
from shares.server import SHARE, Sanctum, content, put

DATA = sample(300_000, b"ticket")


@pytest.fixture(scope="module")
def realm():
    with running_realm() as realm:
        yield realm


@pytest.fixture
def server(realm, tmp_path):
    contents = [content(tmp_path / name, name, groups=[realm.group], encrypt=name != SHARE) for name in (SHARE, "safe")]
    for name in (SHARE, "safe"):
        put(tmp_path / name / "data", DATA)
    with Sanctum(tmp_path / "server", *contents, smb={"keytab": realm.secret}) as server:
        yield server


def url(server, path=f"{SHARE}/data"):
    return f"smb://localhost:{server.port}/{path}"


def signed_in(realm, directory, user, *options):
    """All users of a test have the same private cache."""
    reader = Reader(directory / "user", user=None)
    reader.environment |= realm.kinit(user, *options)
    return reader


def test_only_members_read_with_their_tickets(realm, server, tmp_path):
    member = signed_in(realm, tmp_path, MEMBER)
    assert member.get(url(server), DATA)["from_server"] == len(DATA)
    assert signed_in(realm, tmp_path, NESTED).get(url(server, "safe/data"), DATA)["from_cache"] == len(DATA)
    assert "denied access" in signed_in(realm, tmp_path, OUTSIDER).error(url(server))
    subprocess.run(["kdestroy"], env=member.environment, check=True, timeout=30)
    error = member.error(url(server))
    assert "No credentials cache found" in error
    assert "kinit" in error


def test_long_an_expired_ticket(realm, server, tmp_path):
    reader = signed_in(realm, tmp_path, MEMBER, "-l", "3s")
    until("the ticket expires", lambda: subprocess.call(["klist", "-s"], env=reader.environment), 30, 0.5)
    assert "expired" in reader.error(url(server))


def test_long_a_mount_is_private_and_replaces_a_refused_ticket(realm, server, tmp_path):
    with signed_in(realm, tmp_path, MEMBER).mounted(url(server, SHARE)) as folder:
        assert (folder / "data").read_bytes() == DATA
        assert b"allow_other" not in subprocess.check_output(["findmnt", "--raw", "--output=OPTIONS", folder])
        realm.change_key()
        server.settings["smb"]["keytab"] = realm.secret
        server.stop()
        server.start()
        assert (folder / "data").read_bytes() == DATA
