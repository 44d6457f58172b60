"""Directory sign-in against Samba and OpenLDAP."""

import shlex

import pytest

from compat import hosts
from harness.wait import until
from unattended.accounts import (
    add_user,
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
from unattended.domain import BASE, PASSWORD, Domain, domain, issue_certificate, require
from unattended.openldap import openldap


@pytest.fixture(scope="module", params=[openldap, domain], ids=["slapd", "samba"])
def scene(request, tmp_path_factory):
    require()
    directory = tmp_path_factory.mktemp("dir")
    with hosts.network(directory) as network:
        host = boot(network, "node1")
        with request.param(directory / "dc", "127.0.0.1", host.machine.node) as server:
            if isinstance(server, Domain):
                server.add_user("sanctum")
            for name in ("alice", "bob", "carol", "dave", "erin"):
                server.add_user(name)
            server.add_group("team", "alice", "dave")
            server.add_group("department", "team")
            server.add_group("admins", "department")
            server.set_members("team", "alice", "dave", "admins")
            server.add_group("staff (all)", "alice", "bob", "dave", "erin")
            # As PowerShell saves text.
            (host.srv / "ca.pem").write_text(server.ca.read_text(), encoding="utf-16", newline="\r\n")
            configure = f"directory set {server.flags} --ca-file ca.pem --password-file - --recheck 1"
            assert "needs a local administrator" in refusal(host, configure, PASSWORD)
            add_user(host, "admin")
            host.sanctum(configure, PASSWORD)
            host.sanctum("directory map admins --role administrator")
            host.sanctum("directory map 'staff (all)' --role viewer")
            yield host, server


def refusal(host, line, stdin=""):
    done = host.run(["sanctum", *shlex.split(line)], stdin)
    assert done.returncode != 0, done.stdout
    return done.stderr


def test_nested_groups_give_the_highest_role_under_every_form_of_the_name(scene):
    host, server = scene
    for name in ("alice", "Alice@CORP.test", "CORP\\alice"):
        answer = sign_in(host, name).json()
        assert (answer.get("name"), answer.get("role")) == ("alice@corp.test", "administrator"), events(host)
    assert sign_in(host, "bob").json()["role"] == "viewer"
    assert sign_in(host, "carol").status == 401
    assert "not a member of a mapped group" in refusal(host, "directory test carol")
    if isinstance(server, Domain):
        group = f"CN=Domain Users,CN=Users,{BASE}"
    else:
        group = f"cn=posix,{BASE}"
        server.modify(group, "objectClass: posixGroup", "gidNumber: 7", "memberUid: carol")
    host.sanctum(f"directory map '{group}' --role operator")
    carol = session(host, "carol")
    assert role(host, carol) == "operator"
    host.sanctum(f"directory unmap '{group}'")
    until("the session ends", lambda: role(host, carol) is None, 30, 0.2)


def test_empty_passwords_and_filter_injection_are_refused(scene):
    host, server = scene
    if not isinstance(server, Domain):
        assert "anonymous" in server.client("ldapwhoami", f"uid=alice,{BASE}", "")
    for password in ("", "\0", "wrong"):
        assert sign_in(host, "alice", password).status == 401
    injected = ["*", "ali*", "x)(uid=alice", "x)(sAMAccountName=alice", "alice)(", "\\61lice", "alice\0"]
    for name in (*injected, "", "OTHER\\alice", "alice@other.test", "a" * 1000):
        assert sign_in(host, name).status == 401, name


def test_sessions_and_tokens_follow_the_directory(scene):
    host, server = scene
    held = [session(host, "dave"), personal_token(host, "dave")]

    def roles():
        return {role(host, one) for one in held}

    assert roles() == {"administrator"}
    server.set_members("team", "alice")
    until("the lower role", lambda: roles() == {"viewer"}, 30, 0.2)
    server.disable("dave")
    assert sign_in(host, "dave").status == 401
    until("the end of access", lambda: roles() == {None}, 30, 0.2)
    assert "disabled" in refusal(host, "directory test dave")
    if isinstance(server, Domain):
        server.add_user("fred")
        server.set_members("team", "alice", "fred")
        held = [session(host, "fred"), personal_token(host, "fred")]
        server.tool("user", "setpassword", "fred", f"--newpassword={PASSWORD}2")
        until("the effect of a new password", lambda: roles() == {None}, 30, 0.2)
        held = [personal_token(host, "fred", f"{PASSWORD}2")]
        # Denies read access to userAccountControl, then allows it again.
        for denial, expected in (("(OD;;RP;bf967a68-0de6-11d0-a285-00aa003049e2;;AU)", None), ("", "administrator")):
            descriptor = f"nTSecurityDescriptor: O:DAG:DAD:P{denial}(A;;RPLCLORC;;;AU)"
            server.modify("fred", "changetype: modify", "replace: nTSecurityDescriptor", descriptor)
            until("the effect of the ACL", lambda expected=expected: roles() == {expected}, 30, 0.2)
        server.tool("user", "setpassword", "fred", f"--newpassword={PASSWORD}3", "--must-change-at-next-login")
        until("the effect of a reset", lambda: roles() == {None}, 30, 0.2)


def test_a_new_account_with_an_old_name_inherits_nothing(scene):
    host, server = scene
    token = personal_token(host, "erin")
    key, _ = enroll(host, "erin@corp.test")
    assert sign_in(host, "CORP\\erin").json()["details"] == ["totp-required"]
    assert sign_in(host, "erin", code=oathtool(key, 1)).status == 200
    server.delete_user("erin")
    server.add_user("erin")
    server.set_members("staff (all)", "alice", "bob", "erin")
    assert sign_in(host, "erin").json()["name"] == "erin@corp.test"
    until("the old token ends", lambda: role(host, token) is None, 30, 0.2)


def test_bad_settings_change_nothing(scene, tmp_path):
    host, _ = scene
    before = host.sanctum("directory show")
    (host.srv / "other.pem").write_text(issue_certificate(tmp_path, "127.0.0.1").read_text())
    session(host, "alice")
    for line, cause in {
        "directory set --ca-file other.pem --server ldaps://127.0.0.1": "trusted CA",
        "directory set --ca-file other.pem --server ldap://127.0.0.1": "trusted CA",
        "directory set --system-ca": "trusted CA",
        "directory set --server localhost": "not valid for name",
        "directory set --ca-file -": "no certificate",
        "directory set --password-file -": "service account was refused",
        f"directory set --base-dn ou=missing,{BASE}": "does not exist",
        "directory set --user-filter '(a=b'": "invalid user filter",
        "directory map 'adm*' --role viewer": "does not exist",
        "user set alice@corp.test --role viewer": "come from the directory",
        "user delete admin": "last administrator",
    }.items():
        assert cause in refusal(host, line, "wrong"), line
    assert host.sanctum("directory show") == before
    assert PASSWORD not in f"{before}{events(host)}{host.log()}{(host.data / 'people/people.json').read_text()}"


def test_the_second_server_is_used_and_settings_survive_a_restart(scene):
    host, _ = scene
    host.sanctum("directory set --server 127.0.0.1:1 --server ldaps://127.0.0.1")
    assert host.stop() == 0
    start(host)
    assert sign_in(host, "bob").status == 200
    assert "127.0.0.1:1" in refusal(host, "directory test")


def test_only_the_local_administrator_signs_in_while_the_directory_is_down_or_untrusted(scene):
    host, server = scene
    bob = session(host, "bob")
    server.stop()
    assert sign_in(host, "bob").status == 503
    assert sign_in(host, "admin").json()["role"] == "administrator"
    until("the health check", lambda: failing(host, "directory-unavailable"), 30, 0.2)
    issue_certificate(server.directory / "tls", server.address)
    server.start()
    assert sign_in(host, "bob").status == 503
    assert "trusted CA" in refusal(host, "directory set --recheck 2")
    host.sanctum("directory set --ca-file -", server.ca.read_text())
    until("health clears", lambda: not failing(host, "directory-unavailable"), 30, 0.2)
    assert role(host, bob) == "viewer"
    host.sanctum("directory delete --yes")
    assert (role(host, bob), users(host)) == (None, {"admin"})
