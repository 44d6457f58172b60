"""One-time codes, and the accounts of a cluster."""

import hashlib
import json
import secrets

import pytest

from compat import hosts
from harness.wait import until
from unattended.accounts import (
    add_user,
    answers,
    ask,
    bearer,
    boot,
    enroll,
    events,
    failing,
    oathtool,
    personal_token,
    role,
    session,
    sign_in,
    start,
    users,
)
from unattended.domain import PASSWORD, require
from unattended.openldap import openldap

CLUSTER = "10.88.1.101"
OTHER = "test-only-other-password"


@pytest.fixture
def network(tmp_path_factory):
    require()
    with hosts.network(tmp_path_factory.mktemp("net")) as made:
        yield made


def soon(what, condition):
    return until(what, condition, 60, 0.2)


def token(host, purpose):
    return host.sanctum(f"host token --for {purpose}")["token"]


def form(first, second, witness=None):
    more = f"--witness {token(witness, 'witness')}" if witness else ""
    first.check(
        f"sanctum cluster create --name site --address {CLUSTER}/24 --yes --node {token(second, 'join')} {more}"
    )
    soon("both nodes", lambda: [node["state"] for node in second.get("/cluster")["nodes"]] == ["up", "up"])
    soon("all votes", lambda: not witness or len(first.get("/cluster")["voters"]) == 3)


def test_totp_agrees_with_oathtool(network):
    host = boot(network, "node1")
    add_user(host, "anna")
    add_user(host, "ben", "viewer")
    key, recovery = enroll(host, "anna")
    assert sign_in(host, "anna").json()["details"] == ["totp-required"]
    code = oathtool(key, 1)
    assert sign_in(host, "anna", OTHER, code).status == 401
    assert sign_in(host, "anna", code=oathtool(key, 4)).status == 401
    session(host, "anna", code=code)
    add = f"host add one 127.0.0.1 --fingerprint {host.get('/host')['fingerprint']} --user anna --password-file -"
    assert "--code-file" in host.run(["sanctum", *add.split()], PASSWORD).stderr
    host.sanctum(f"{add} --code-file -", f"{PASSWORD}\n{recovery[0]}\n")

    host.kill()
    start(host)
    assert [sign_in(host, "anna", code=used).status for used in (code, recovery[0])] == [401, 401]
    ben = session(host, "ben")
    assert ask(host, "DELETE", "/users/anna/totp", headers=ben).status == 403
    host.sanctum("--on one user totp disable anna", f"{PASSWORD}\n{recovery[1]}\n")
    new = {"key": key, "code": oathtool(key)}
    assert ask(host, "PUT", "/users/anna/totp", {**new, "password": PASSWORD}, ben).status == 403
    assert ask(host, "PUT", "/users/ben/totp", new, ben).status == 403
    session(host, "anna")

    assert host.request("PUT", "/api/v1/users/ben/totp", {"key": key, "code": oathtool(key)}).status == 200
    assert any(sign_in(host, "ben", code="wrong").status == 429 for _ in range(12))
    host.sanctum("--on one user totp reset ben")
    key, _ = enroll(host, "ben")
    host.kill()
    (host.data / "people/sealing.key").unlink()
    start(host)
    assert [sign_in(host, user, code=oathtool(key, 1)).status for user in ("anna ", "ben")] == [200, 401]


def test_one_sign_in_after_a_drain_and_without_quorum(network, tmp_path):
    first, second, witness = boot(network, "node1"), boot(network, "node2"), boot(network, "witness", "witness")
    desk = network.boot("client")
    first.sanctum(f"host set --console {first.address} --console 127.0.0.1")
    add_user(first, "anna")
    secret = (second.data / "people/setup-secret").read_text()
    form(first, second, witness)
    soon("the console at the cluster's address", lambda: answers(desk, CLUSTER))

    def front():
        return answers(desk, CLUSTER) and ask(desk, "GET", "/setup", at=CLUSTER).json()

    assert front() == {"needed": False, "host": "node1", "cluster": "site"}
    pin = first.get("/host")["fingerprint"]
    desk.sanctum(f"host add site {CLUSTER} --fingerprint {pin} --user anna --password-file -", PASSWORD)
    first.check("sanctum cluster node drain node1")
    soon("node2 has the address", lambda: front() == {"needed": False, "host": "node2", "cluster": "site"})
    assert sign_in(desk, "anna", at=CLUSTER).json()["role"] == "administrator"
    assert desk.sanctum("--on site host show")["name"] == "node2"
    assert ask(second, "POST", "/setup", {"secret": secret, "user": "eve", "password": PASSWORD}).status == 409

    add_user(second, "ben", "viewer")
    soon("ben on node1", lambda: "ben" in users(first))
    ben = session(first, "ben")
    second.sanctum("user set-password ben --password-stdin", OTHER)
    soon("the old session ends", lambda: role(first, ben) is None)
    ben = personal_token(second, "ben", OTHER)
    first.sanctum("user delete ben")
    soon("the token ends", lambda: role(second, ben) is None)

    with openldap(tmp_path, desk.address, desk.machine.node) as server:
        server.add_group("staff", "sanctum")
        (first.srv / "ca.pem").write_text(server.ca.read_text())
        first.sanctum(f"directory set {server.flags} --ca-file ca.pem --password-file -", PASSWORD)
        first.sanctum("directory map staff --role operator")
        soon("the settings on node2", lambda: second.get("/directory") == first.get("/directory"))
        assert sign_in(second, "sanctum").json()["role"] == "operator"

    key, recovery = enroll(first, "anna")
    soon("the second factor on node2", lambda: second.get("/users")[0].get("totp"))
    code = oathtool(key, 1)
    assert [sign_in(node, "anna", code=code).status for node in (first, second)] == [200, 401]

    for host in (first, witness, second):
        host.kill()
    start(second)
    assert not second.get("/cluster")["quorum"]
    assert [sign_in(second, "anna", code=one).status for one in (code, recovery[0], recovery[0])] == [401, 200, 401]
    (first.data / "people/sealing.key").write_text("damaged")
    start(first)
    soon("quorum", lambda: all(node.get("/cluster")["quorum"] for node in (first, second)))
    add_user(second, "carl")
    soon("node1 has the cluster's accounts", lambda: "carl" in users(first))
    assert [sign_in(first, "anna", code=one).status for one in recovery[:2]] == [401, 200]


def test_clashes_lose_nothing_and_deleted_users_stay_deleted(network):
    first, second = boot(network, "node1"), boot(network, "node2")
    add_user(first, "anna")
    add_user(second, "anna", "operator", OTHER)
    add_user(second, "ben")
    add_user(second, "carl")
    tokens = [bearer(node.sanctum("token create backup --role viewer")) for node in (first, second)]
    tokens.append(personal_token(second, "anna", OTHER))
    file = second.data / "people/people.json"
    before = file.read_bytes()
    form(first, second)
    for node in (first, second):
        soon(
            "the report",
            lambda node=node: failing(node, "account-name-clash") == {"user anna.node2", "token backup.node2"},
        )
        assert "renamed to anna.node2" in events(node)
        assert sign_in(node, "anna").json()["role"] == "administrator"
        assert sign_in(node, "anna.node2", OTHER).json()["role"] == "operator"
        assert [role(node, one) for one in tokens] == ["viewer", "viewer", "operator"]
    first.sanctum("user acknowledge")
    soon("the report clears", lambda: not failing(second, "account-name-clash"))

    # A crash after the import, before the node has replaced its file.
    second.kill()
    file.write_bytes(before)
    first.sanctum("user delete ben")
    start(second)
    soon("the cluster's users", lambda: users(second) == {"anna", "anna.node2", "carl"})

    first.check("sanctum cluster node evict node2 --yes")
    soon("node2 has left", lambda: "cluster" not in second.get("/host"))
    first.sanctum("user delete carl")
    session(second, "anna")
    add_user(second, "dora")
    second.sanctum("user set-password anna --password-stdin", OTHER)
    first.check(f"sanctum cluster node add {token(second, 'join')}")
    soon("only dora is added", lambda: users(first) == users(second) == {"anna", "anna.node2", "dora"})
    soon("the report", lambda: failing(first, "account-name-clash") == {"changes on node2"})
    assert (second.data / "people/before-cluster.json").exists()

    first.check("sanctum cluster destroy --force --yes")
    for node in (first, second):
        soon("the end of the cluster", lambda node=node: "cluster" not in node.get("/host"))
        session(node, "dora")
        node.sanctum("user delete dora")


def test_long_other_directory_settings_are_set_aside_and_access_ends_without_quorum(network, tmp_path):
    first, second = boot(network, "node1"), boot(network, "node2")
    with openldap(tmp_path, second.address, second.machine.node) as server:
        server.add_user("alice")
        server.add_group("staff", "alice")
        for node, granted in ((first, "viewer"), (second, "operator")):
            add_user(node, node.name)
            (node.srv / "ca.pem").write_text(server.ca.read_text())
            node.sanctum(f"directory set {server.flags} --ca-file ca.pem --password-file - --recheck 1", PASSWORD)
            node.sanctum(f"directory map staff --role {granted}")
        alice = personal_token(second, "alice")
        form(first, second)
        soon("the cluster's role", lambda: role(first, alice) == role(second, alice) == "viewer")
        soon("the report", lambda: failing(first, "account-name-clash") == {"directory of node2"})
        kept = json.loads((second.data / "people/before-cluster.json").read_text())
        assert kept["directory"]["settings"]["groups"][0]["role"] == "operator"
        first.kill()
        soon("no quorum", lambda: not second.get("/cluster")["quorum"])
        session(second, "alice")
        server.disable("alice")
        soon("the token is refused", lambda: role(second, alice) is None)


def fill(host):
    """Gives a host as many users and tokens as it may have. Returns the user names and one token."""
    assert host.stop() == 0
    names = [f"user-{secrets.token_hex(8)}" for _ in range(256)]
    tokens = [f"sanctum_{secrets.token_hex(32)}" for _ in range(1024)]
    stored = {
        "users": [
            {"name": name, "role": "viewer", "password": f"$argon2id$v=19$m=19456,t=2,p=1${secrets.token_urlsafe(48)}"}
            for name in names
        ],
        "tokens": [
            {
                "name": secrets.token_hex(32),
                "role": "viewer",
                "sum": hashlib.sha256(text.encode()).hexdigest(),
                "user": name,
                "made_by": name,
            }
            for text, name in zip(tokens, names * 4, strict=True)
        ],
    }
    file = host.data / "people/people.json"
    file.touch(0o600)
    file.write_text(json.dumps(stored))
    start(host)
    return set(names), bearer({"token": tokens[-1]})


def test_long_a_full_host_fits_into_a_cluster_and_a_second_one_keeps_its_own_accounts(network):
    first, second, third = boot(network, "node1"), boot(network, "node2"), boot(network, "client")
    names, held = fill(first)
    add_user(second, "anna")
    form(first, second)
    soon("all users", lambda: users(first) == users(second) == {*names, "anna"})
    assert role(second, held) == "viewer"
    names, held = fill(third)
    first.check(f"sanctum cluster node add {token(third, 'join')}")
    soon("the report", lambda: failing(third, "accounts-not-shared"))
    assert role(third, held) == "viewer"
    third.sanctum(f"user delete {names.pop()}")
    assert users(third) == names
