"""A SAN's data directory that the release wrote opens with all of its contents."""

import contextlib
import json
from dataclasses import replace

import pytest

from compat import compare, release, scenes, stored, transcript
from initiator import reservations, scsi
from initiator.login import LoginFailed


@pytest.fixture(scope="module")
def san(shared_network):
    """Shared by the tests that change no settings."""
    return scenes.stored_san(shared_network)


@pytest.fixture
def https(san):
    with contextlib.closing(san.https()) as client:
        yield client


def alias(san):
    return san.sanctum(f"target show {stored.TARGET}")["alias"]


def bearer(san, name):
    token = json.loads((san.srv / f"{name}-token.json").read_text())["token"]
    return {"Authorization": f"Bearer {token}"}


def test_settings_history_users_and_tokens_are_listed(shared_network, san):
    assert transcript.replay(shared_network, "read-san") == []


def test_every_revision_can_be_shown(san):
    files = sorted((san.data / "settings" / "generations").glob("*.toml"))
    assert len(files) > 30
    texts = [san.get(f"/settings/history/{number}")["text"] for number in range(1, len(files) + 1)]
    assert len(set(texts)) == len(files)
    assert stored.TARGET not in texts[0]
    assert ['"first"' in texts[-3], '"second"' in texts[-2], '"third"' in texts[-1]] == [True] * 3


def test_rollback_to_a_released_revision(network):
    san = scenes.stored_san(network)
    newest = san.sanctum("settings show")["generation"]
    assert alias(san) == "third"
    assert san.sanctum(f"settings rollback {newest - 2}")["generation"] == newest + 1
    assert alias(san) == "first"


def test_export_with_secrets_can_be_applied(network):
    san = scenes.stored_san(network)
    san.sanctum("chap set-secret alice --generate")
    applied = san.sanctum("settings apply export.toml --passphrase-stdin", "test-only-passphrase\n")
    assert applied["secrets"] == ["alice"]
    with stored.log_in(san, stored.HOLDER, stored.RESERVED) as session:
        assert stored.read(session) == stored.pattern(stored.RESERVED)


def test_chap_secrets(san):
    with stored.log_in(san, stored.OUTSIDER, stored.RESERVED) as session:
        assert session.chap_algorithm is not None
    with pytest.raises(LoginFailed):
        stored.log_in(san, stored.OUTSIDER, stored.RESERVED, replace(stored.CHAP, secret="test-only-wrong"))


def test_password_sign_in(https):
    signed_in = https.request("POST", "/api/v1/session", {"user": "admin", "password": "test-only-password"})
    assert signed_in.status == 200, signed_in.body
    headers = {
        "Cookie": signed_in.headers["set-cookie"].partition(";")[0],
        "X-Sanctum-Guard": signed_in.json()["guard"],
    }
    session = https.request("GET", "/api/v1/session", headers=headers).json()
    assert (session["name"], session["role"]) == ("admin", "administrator")


def test_tokens(san, https):
    for name, role in (("backup", "operator"), ("monitor", "viewer")):
        assert https.request("GET", "/api/v1/session", headers=bearer(san, name)).json()["role"] == role
    assert https.request("GET", "/api/v1/status", headers=bearer(san, "revoked")).status == 401


def test_known_host_of_the_client_with_its_token_and_fingerprint(san):
    assert stored.TARGET in [target["name"] for target in san.sanctum("--on self target list")]


def test_events(network):
    san = network.restore("san", release.FIXTURES)
    written = [json.loads(line) for line in (san.data / "events" / "events.jsonl").read_text().splitlines()]
    assert {"by", "cause", "next_step", "difference"} <= {field for event in written for field in event}
    san.start()
    listed = sorted(san.sanctum("event list --limit 1000"), key=lambda event: event["id"])
    assert compare.differences(written, listed[: len(written)]) == []


def test_identity_of_a_device(san):
    with stored.log_in(san, stored.OUTSIDER, stored.RESERVED) as session:
        assert stored.identity(session) == release.load("generated-values")["identity"]


def test_persistent_reservation(san):
    with stored.log_in(san, stored.OUTSIDER, stored.RESERVED) as session:
        assert reservations.capabilities(session).aptpl_active
        holder = reservations.Holder(stored.KEYS[stored.HOLDER], stored.RESERVATION, 0)
        assert reservations.read_reservation(session) == holder
        registered = {one.key: one.transport_id for one in reservations.read_full_status(session)}
        assert registered == {
            key: reservations.transport_id(name, session.options.isid) for name, key in stored.KEYS.items()
        }
        assert stored.write(session, stored.pattern("outsider")).status == scsi.RESERVATION_CONFLICT
        assert stored.read(session) == stored.pattern(stored.RESERVED)
    with stored.log_in(san, stored.REGISTRANT, stored.RESERVED) as session:
        assert stored.write(session, stored.pattern(stored.RESERVED)).status == scsi.GOOD


@pytest.mark.parametrize("lun", stored.ENCRYPTED)
def test_encrypted_image(san, lun):
    name, block_size = stored.ENCRYPTED[lun]
    image = san.data / "images" / f"{name}.img"
    ciphertext = image.read_bytes()
    assert stored.pattern(lun)[:16] not in ciphertext
    with stored.log_in(san, stored.OUTSIDER, lun) as session:
        assert stored.read(session, block_size) == stored.pattern(lun)
        stored.write(session, stored.pattern(lun), block_size).good()
    assert image.read_bytes() == ciphertext


def test_interrupted_atomic_write_is_undone(network):
    san = network.restore("san", release.FIXTURES)
    assert stored.on_disk(san, "torn") == stored.TORN_DATA
    san.start()
    with stored.log_in(san, stored.OUTSIDER, stored.TORN) as session:
        assert stored.read(session) == stored.pattern(stored.TORN)
