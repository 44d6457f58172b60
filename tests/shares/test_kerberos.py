"""Domain accounts, with tickets from Samba's domain controller. The clients use MIT Kerberos and Samba's Heimdal."""

from __future__ import annotations

import base64
import hashlib
import os
import random
import re
import struct
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.wait import until
from shares import messages
from shares.client import Client, File, status_of
from shares.domain import HOST, MEMBER, NESTED, OUTSIDER, Realm, running_realm
from shares.kerberos import KERBEROS, Initiator, edit_ticket
from shares.logon import MS_KERBEROS, AfterNegoex, log_on, logs, session_setup
from shares.reader import Reader
from shares.server import SHARE, Sanctum, content, put
from unattended.domain import PASSWORD, REALM, require

DATA = random.Random(1).randbytes(200_000)
DOMAIN_USERS = 513


@pytest.fixture(scope="module")
def realm() -> Iterator[Realm]:
    with running_realm() as running:
        yield running


def serve(directory: Path, realm: Realm) -> Sanctum:
    put(directory / "files/file", DATA)
    shared = content(directory / "files", groups=[realm.group]) | {"account": []}
    return Sanctum(directory, shared, smb={"keytab": realm.secret})


@pytest.fixture
def server(tmp_path: Path, realm: Realm, monkeypatch: pytest.MonkeyPatch) -> Iterator[Sanctum]:
    monkeypatch.setenv("RUST_LOG", "warn")
    with serve(tmp_path, realm) as running:
        yield running


def assert_reads(server: Sanctum, context: object, **options: object) -> None:
    with log_on(server, context, **options) as client, client.open("file") as file:
        assert file.read_all() == DATA
        assert hashlib.sha256(DATA[:65536]).digest() in file.wait_for_hashes(1)


def assert_refused(server: Sanctum, context: object, cause: str) -> None:
    with logs(server, cause):
        assert status_of(log_on, server, context, share=None) == "LOGON_FAILURE"


def access(file: File) -> set[str]:
    """The statuses of a request for data and a request for hashes."""
    return {status_of(file.read, 0, 100), file.read_hash(1).status}


@pytest.mark.parametrize("user", [MEMBER, NESTED])
def test_a_member_reads_data_and_hashes(realm: Realm, server: Sanctum, user: str) -> None:
    tickets = realm.kinit(user)
    for dialect in ("2.1", "3.0.2", "3.1.1"):
        assert_reads(server, Initiator(tickets), dialect=dialect)
    # AES-256-GCM uses the whole session key.
    assert_reads(server, Initiator(tickets), encrypt=True, ciphers=[4, 2])


def test_other_forms_of_the_logon(realm: Realm, server: Sanctum) -> None:
    tickets = realm.kinit(MEMBER)
    assert_reads(server, Initiator(tickets, mutual=False))
    assert_reads(server, Initiator(tickets, mechanism=KERBEROS))
    assert_reads(server, Initiator(tickets, host="localhost"))  # The keytab does not list this name.
    assert_reads(server, Initiator(realm.kinit(MEMBER.upper())))
    assert_reads(server, Initiator(realm.kinit(f"{MEMBER}@{REALM}", "-E")))
    assert_reads(server, AfterNegoex(MS_KERBEROS, Initiator(tickets, mechanism=KERBEROS)))
    assert_refused(server, AfterNegoex(MS_KERBEROS, Initiator(tickets, mechanism=KERBEROS), True), "mechListMIC")


def test_smbclient_reads_only_as_a_member(realm: Realm, server: Sanctum, tmp_path: Path) -> None:
    require("smbclient")

    def get(user: str) -> str:
        tickets = realm.kinit(user)
        command = ["smbclient", f"//{HOST}/{SHARE}", "--ip-address=127.0.0.1", f"--port={server.port}", "--no-pass"]
        command += ["--configfile=/dev/null", f"--use-krb5-ccache={tickets['KRB5CCNAME']}", "-c", f"get file {user}"]
        done = subprocess.run(command, env=os.environ | tickets, cwd=tmp_path, capture_output=True, timeout=120)
        return (done.stdout + done.stderr).decode()

    assert "getting file" in get(MEMBER)
    assert (tmp_path / MEMBER).read_bytes() == DATA
    assert "NT_STATUS_ACCESS_DENIED" in get(OUTSIDER)
    assert not (tmp_path / OUTSIDER).exists()


def test_a_non_member_gets_neither_data_nor_hashes(realm: Realm, server: Sanctum) -> None:
    with (
        log_on(server, Initiator(realm.kinit(MEMBER))) as member,
        log_on(server, Initiator(realm.kinit(OUTSIDER)), share="IPC$") as outsider,
    ):
        file = member.open("file")
        file.wait_for_hashes(1)
        assert access(file) == {"SUCCESS"}
        assert status_of(outsider.connect, SHARE) == "ACCESS_DENIED"
        file.client = outsider
        assert access(file) == {"FILE_CLOSED"}


def test_the_primary_group_and_extra_sids_count(realm: Realm, server: Sanctum) -> None:
    tickets = realm.kinit(OUTSIDER)
    # The controller adds S-1-18-1, "identity asserted by the authentication authority", as an extra SID.
    for sid in (f"{realm.group.rpartition('-')[0]}-{DOMAIN_USERS}", "S-1-18-1"):
        server.apply(content=[content(server.files, groups=[sid])])
        assert_reads(server, Initiator(tickets))


def test_a_domain_user_cannot_use_ntlm(server: Sanctum) -> None:
    with logs(server, "domain users need Kerberos"):
        assert status_of(Client, server.port, user=MEMBER, password=PASSWORD) == "LOGON_FAILURE"


def test_a_replayed_ticket_is_refused(realm: Realm, server: Sanctum, tmp_path: Path) -> None:
    tickets = realm.kinit(MEMBER)
    original, replay, after_restart = (Initiator(tickets) for _ in range(3))
    replay.token = after_restart.token = original.token
    created = time.time()
    assert_reads(server, original)
    server.apply(content=[content(server.files, groups=[realm.group], tagged=True)])
    assert_refused(server, replay, "the authenticator was replayed")

    until("the token is older than the tolerance at a start", lambda: time.time() > created + 3, 30, 0.1)
    with serve(tmp_path / "restarted", realm) as restarted:
        assert_refused(restarted, after_restart, "older than the server's start")
        assert_reads(restarted, Initiator(tickets))


def test_a_tampered_pac_is_refused(realm: Realm, server: Sanctum) -> None:
    control = Initiator(realm.kinit(MEMBER))
    control.token = edit_ticket(control.token, realm.keytab, bytes)
    assert_reads(server, control)

    old, new = (struct.pack("<I", rid) for rid in (DOMAIN_USERS, int(realm.group.rpartition("-")[2])))

    def join_readers(ticket: bytes) -> bytes:
        head, header, logon_info = ticket.partition(b"\x01\x10\x08\x00\xcc\xcc\xcc\xcc")
        assert logon_info[116:120] == old, "the primary group"
        return head + header + logon_info[:116] + new + logon_info[120:]

    forged = Initiator(realm.kinit(OUTSIDER))
    forged.token = edit_ticket(forged.token, realm.keytab, join_readers)
    assert_refused(server, forged, "server signature is wrong")


def test_an_expired_ticket_is_refused(realm: Realm, server: Sanctum) -> None:
    field, now = b"\xa7\x11\x18\x0f", time.strftime("%Y%m%d%H%M%S", time.gmtime()).encode()
    context = Initiator(realm.kinit(MEMBER))
    context.token = edit_ticket(context.token, realm.keytab, lambda old: re.sub(field + rb"\d{14}", field + now, old))
    assert_refused(server, context, "the ticket has expired")


def test_long_a_session_expires_with_its_ticket_and_is_renewed(realm: Realm, server: Sanctum) -> None:
    # Samba does not accept a ticket-granting ticket this short, so kinit gets the service ticket itself.
    tickets = realm.kinit(MEMBER, "-l", "15s", "-S", f"cifs/{HOST}")
    unused = Initiator(tickets)
    with log_on(server, Initiator(tickets)) as client:
        file = client.open("file")
        file.wait_for_hashes(1)
        until("the session expires", lambda: access(file) == {"NETWORK_SESSION_EXPIRED"}, 60, 0.5)
        assert client.call(messages.create("file")).status == "NETWORK_SESSION_EXPIRED"
        assert_refused(server, unused, "the ticket has expired")
        client.call(session_setup(Initiator(realm.kinit(MEMBER)).token)).check()
        assert access(file) == {"SUCCESS"}


def test_only_the_same_user_can_authenticate_a_session_again(realm: Realm, server: Sanctum) -> None:
    tickets = realm.kinit(MEMBER)
    with log_on(server, Initiator(tickets)) as client:
        file = client.open("file")
        client.call(session_setup(Initiator(tickets).token)).check()
        assert file.read_all() == DATA
        assert client.call(session_setup(Initiator(realm.kinit(OUTSIDER)).token)).status == "ACCESS_DENIED"
        assert access(file) == {"USER_SESSION_DELETED"}


def test_a_new_ticket_without_the_group_ends_access(realm: Realm, server: Sanctum) -> None:
    realm.controller.set_members("staff", NESTED, OUTSIDER)
    as_member = Initiator(realm.kinit(OUTSIDER))
    realm.controller.set_members("staff", NESTED)
    with log_on(server, as_member) as client:
        file = client.open("file")
        file.wait_for_hashes(1)
        client.call(session_setup(Initiator(realm.kinit(OUTSIDER)).token)).check()
        assert access(file) == {"NETWORK_NAME_DELETED"}


def test_the_service_key_changes_without_a_restart(realm: Realm, server: Sanctum) -> None:
    old_tickets, old_keytab = realm.kinit(MEMBER), realm.keytab.read_bytes()
    with log_on(server, Initiator(old_tickets)) as connected:
        realm.change_key()
        new_tickets = realm.kinit(MEMBER)
        assert_refused(server, Initiator(new_tickets), "export the keytab again")

        both = base64.b64encode(old_keytab + realm.keytab.read_bytes()[2:]).decode()
        server.apply(smb=server.settings["smb"] | {"keytab": both})
        assert_reads(server, Initiator(old_tickets))
        assert_reads(server, Initiator(new_tickets))

        server.apply(smb=server.settings["smb"] | {"keytab": realm.secret})
        assert status_of(log_on, server, Initiator(old_tickets)) == "LOGON_FAILURE"
        assert connected.read("file") == DATA


def test_branch_get_uses_the_ticket_cache(realm: Realm, server: Sanctum, tmp_path: Path) -> None:
    reader = Reader(tmp_path / "user", user=None)
    reader.environment |= realm.kinit(MEMBER)
    assert reader.get(f"smb://localhost:{server.port}/{SHARE}/file", DATA)["from_server"] == len(DATA)
