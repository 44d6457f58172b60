"""Shares as an administrator manages them: command line, settings, policy and API of a real `sanctumd`."""

import base64
import json
import os
import shlex
import shutil
import socket
import subprocess
import tarfile

import pytest

from harness import programs
from harness.cli import Cli, CommandFailed, service_command
from harness.ports import free_port
from harness.wait import until
from shares.client import FLAG_ENCRYPT, FLAG_HASH_V2, Client, status_of
from shares.domain import OUTSIDER, running_realm
from shares.sample_keytab import GROUP, RC4, write_keytab
from shares.server import PASSWORD, USER, put

ACCOUNT = f"--user {USER} --password-file -"


class Service:
    """A service with the branch role, and a directory to share."""

    def __init__(self, directory):
        self.data, self.files, self.port = directory / "data", directory / "files", free_port()
        self.keytab = write_keytab(directory / "keytab", versions=100)
        self.cli = Cli(programs.directory(), self.data / "api.sock")
        put(self.files / "note", b"text")
        init = [programs.directory() / "sanctumd", "init", "--role=branch", "--data-dir", self.data]
        subprocess.run(init, check=True, capture_output=True, timeout=60)

    def start(self):
        log = self.data.with_name("log")
        with log.open("w") as output:
            self.process = subprocess.Popen(service_command(programs.directory(), self.data), stdout=output, stderr=output)
        until("the service is ready", lambda: "ready portal=" in log.read_text(), 60)

    def stop(self):
        self.process.kill()
        self.process.wait()

    def run(self, line, stdin=PASSWORD):
        return self.cli.run(*shlex.split(line), stdin=stdin)

    def serve(self, options=ACCOUNT, name="files"):
        """The command that adds a share."""
        return f"branch serve {self.files} --share '{name}' --smb-at 127.0.0.1:{self.port} {options}"

    def secrets(self):
        return "".join(path.read_text() for path in (self.data / "secrets").iterdir())

    def refuses(self, line, cause, stdin=PASSWORD):
        """The command fails, names the cause, and changes nothing."""
        before = self.cli.settings(), self.secrets()
        with pytest.raises(CommandFailed, match=cause):
            self.run(line, stdin)
        assert (self.cli.settings(), self.secrets()) == before

    def api(self, method, path, body=None):
        words = ["curl", "-sS", "--fail-with-body", "--noproxy", "*", "--unix-socket", self.cli.socket, "-X", method]
        words += ["--json", json.dumps(body)] if body else []
        return subprocess.check_output([*words, f"http://localhost/api/v1{path}"], text=True, timeout=60)

    def flags(self, share="files"):
        with Client(self.port, share) as client:
            assert client.read("note") == b"text"
            return client.share_flags


@pytest.fixture
def service(tmp_path_factory):
    service = Service(tmp_path_factory.mktemp("smb"))
    try:
        service.start()
        yield service
    finally:
        service.stop()


def test_shares_are_added_and_removed_without_opening_http(service):
    before = service.cli.settings()["text"]
    names = ["files", "資料", "設計"]
    for name in names:
        service.run(service.serve(name=name))
    assert all(service.flags(name) & FLAG_HASH_V2 for name in names)
    assert service.run("branch status")["listening"] == []
    assert f"127.0.0.1:{service.port} content server (SMB)" in service.cli.table("branch", "status")
    service.refuses(service.serve(name="FILES"), "already has share `files`")
    for name in names:
        service.run(f"branch content remove {name}")
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", service.port))
    assert service.cli.settings()["text"] == before
    assert PASSWORD not in service.secrets()


def test_long_a_group_can_be_given_by_its_name(service):
    with running_realm() as realm:
        controller = realm.controller
        flags = controller.flags.replace("--bind-user sanctum", f"--bind-user {OUTSIDER}")
        service.run("user create admin --role administrator --password-stdin", "a test-only password")
        service.run(f"directory set {flags} --ca-file {controller.ca} --password-file -", controller.password)
        service.refuses(service.serve(f"--group nobody --keytab {realm.keytab}"), "does not exist")
        service.run(service.serve(f"--group 'CORP\\Readers' --keytab {realm.keytab}"))
        assert [one["share"]["groups"] for one in service.run("branch content list")] == [[realm.group]]


def test_invalid_shares_change_nothing(service, tmp_path):
    rc4 = write_keytab(tmp_path / "old", cipher=RC4)
    for line, cause in [
        (f"branch serve {service.files} --share files {ACCOUNT}", "no listen address"),
        (service.serve(""), "no guest access"),
        (service.serve(f"--group {GROUP}"), "requires a keytab"),
        (service.serve(f"--group Staff --keytab {service.keytab}"), "is not a SID"),
        (service.serve(f"{ACCOUNT} --keytab {service.files}/note"), "cannot import the keytab"),
        (service.serve(f"{ACCOUNT} --keytab {rc4}"), "cannot import the keytab: [^']*AES"),
        (service.serve(f"{ACCOUNT} --listen 127.0.0.1:{service.port}"), "already used by publish.listen"),
        (service.serve(name="ipc$"), "reserved"),
        (service.serve(name="x" * 300), "invalid share name"),
    ]:
        service.refuses(line, cause)


def test_changes_reach_clients(service):
    service.run(service.serve(f"{ACCOUNT} --hash-publication tagged"))
    assert not service.flags() & (FLAG_HASH_V2 | FLAG_ENCRYPT)
    service.run("branch content set files --hash-tag")
    assert service.flags() & FLAG_HASH_V2
    service.run("branch smb set --hash-publication none")
    assert not service.flags() & FLAG_HASH_V2
    service.run(f"branch content set /files/ --user {USER.upper()} --password-file - --encrypt true", "another password")
    assert status_of(Client, service.port) == "LOGON_FAILURE"
    with Client(service.port, password="another password", encrypt=True) as client:
        assert client.share_flags & FLAG_ENCRYPT
        client.open("note")
        for line in ("failed_logons_total 1", "connections ", "sessions 1", "opens 1"):
            until(line, lambda line=line: f"\nsanctum_branch_smb_{line}" in service.api("GET", "/metrics"), 30)
    service.refuses("branch content set files --remove-user nobody", "has no account")


def test_content_gains_and_loses_a_share(service):
    service.run(f"branch serve {service.files} --listen 127.0.0.1:{free_port()} {ACCOUNT} --tag '*.iso'")
    before = service.cli.settings()["text"]
    assert "smb]" not in before
    assert "share]" not in before
    service.refuses("branch content set / --encrypt true", "has no SMB share")
    service.run(f"branch content set / --share files --smb-at 127.0.0.1:{service.port}")
    assert service.flags() & FLAG_HASH_V2
    service.run("branch content set files --no-share")
    assert service.cli.settings()["text"] == before
    service.refuses(f"branch content set / --remove-user {USER}", "anyone could then read")


def test_a_client_that_predates_shares_keeps_them(service):
    service.run(service.serve(f"--group {GROUP} --keytab {service.keytab} --encrypt"))
    before = service.run("branch smb show")
    service.api("PUT", "/branch/contents/%2Ffiles", {"path": "/files", "directory": str(service.files)})
    service.api("PATCH", "/branch/settings", {"publish": {}, "latency_ms": 5})
    assert service.run("branch smb show") == before
    service.refuses("branch content set files --no-share", "anyone could then read")


def test_the_keytab_is_kept_secret_backed_up_rotated_and_deleted(service, tmp_path):
    encoded = base64.b64encode(service.keytab.read_bytes()).decode()[:200]
    service.run(service.serve(f"{ACCOUNT} --group {GROUP} --keytab {service.keytab}"))
    service.run(f"support-bundle {tmp_path}/bundle.tar.gz")
    with tarfile.open(tmp_path / "bundle.tar.gz") as bundle:
        text = "".join(bundle.extractfile(member).read().decode() for member in bundle if member.isfile())
    assert GROUP in text
    assert encoded not in text + str(service.cli.settings()) + str(service.cli.events())

    service.run(f"host backup {tmp_path}/backup --passphrase-stdin")
    service.stop()
    shutil.rmtree(service.data)
    service.run(f"host restore {tmp_path}/backup --passphrase-stdin --yes --data-dir {service.data}")
    service.start()
    assert encoded in service.secrets()
    assert service.run("branch status")["smb"]["principals"] == ["cifs/hq.example@CORP.EXAMPLE"]

    service.run(f"branch smb set --keytab {write_keytab(tmp_path / 'new', 'new.example')}")
    assert service.run("branch status")["smb"]["principals"] == ["cifs/new.example@CORP.EXAMPLE"]
    assert encoded not in service.secrets()
    as_path = service.cli.settings()["text"].replace("keytab/smb", "/etc/krb5.keytab")
    service.refuses("settings apply -", "smb set --keytab FILE", as_path)
    service.refuses("branch smb set --no-keytab", "requires a keytab")
    service.run(f"branch content set files --remove-group {GROUP.lower()}")
    service.api("PATCH", "/branch/settings", {"smb": {"hash_publication": "tagged"}})
    assert "keytab" in service.secrets()
    service.run("branch smb set --no-keytab")
    assert "keytab" not in service.secrets()


@pytest.mark.parametrize(("publication", "encoding"), [("none", "utf-16"), ("all", "utf-8-sig")])
def test_a_policy_locks_the_smb_settings(service, tmp_path, publication, encoding):
    service.run(service.serve(f"{ACCOUNT} --hash-publication tagged"))
    listen = f'listen = ["127.0.0.1:{service.port}"]\n' if publication == "none" else ""
    policy = tmp_path / "site.toml"
    policy.write_text(f'version = 1\n[branch.smb]\nhash_publication = "{publication}"\n{listen}', encoding, newline="\r\n")
    service.run(f"apply {policy} --to local")
    assert bool(service.flags() & FLAG_HASH_V2) == (publication == "all")
    service.refuses("branch smb set --hash-publication tagged", "policy")
    service.run("branch content remove files")
    assert ("listen" in service.run("branch smb show")["settings"]) == bool(listen)


def test_an_address_in_use_is_reported(service):
    with socket.create_server(("127.0.0.1", service.port)):
        service.refuses(service.serve(), "Address already in use")
        service.cli.apply(service.cli.settings()["text"] + f'[branch.smb]\nlisten = ["127.0.0.1:{service.port}"]\n')
        assert "not listening" in service.cli.table("branch", "smb", "show")
        until("the health check fails", lambda: "branch-cache" in service.api("GET", "/health"), 60)


def test_restored_settings_never_take_another_shares_password(service):
    service.run(service.serve())
    saved = service.cli.settings()["text"]
    service.run("branch content remove files")
    service.run(service.serve(name="other"), "another password")
    service.refuses("settings apply -", "not in the secrets store", saved)


def test_effects_on_other_content_are_reported(service):
    (service.files / "inner").mkdir()
    service.run(f"branch serve {service.files} --listen 127.0.0.1:{free_port()}")
    service.run(f"branch smb set --listen 127.0.0.1:{service.port} --keytab {service.keytab}")
    output = service.cli.table("branch", "serve", f"{service.files}/inner", "--share=inner", f"--group={GROUP}")
    assert "inner can no longer be read through content /" in output
    assert "URLs below /inner lead to the share" in output
    output = service.cli.table("branch", "content", "set", "/", "--share=outer", f"--group={GROUP}")
    assert "can no longer be read anonymously" in output
    assert "inner is hidden in the new share" in output


def test_restricted_files_are_counted_and_can_be_served(service):
    os.setxattr(put(service.files / "salaries", b"secret"), "user.NTACL", b"an unknown format")
    count = "content /files withholds 1 file that an ACL restricts"
    password = put(service.data.with_name("password"), PASSWORD.encode())

    def text(line):
        return service.cli.table(*shlex.split(line))

    assert f"warning: {count}" in text(service.serve(f"--user {USER} --password-file {password}"))
    until("health has the count", lambda: count in service.api("GET", "/health"), 60, 0.2)
    assert "serves 1 file" in text("branch content set files --ignore-acls")
    service.run("branch content set files --hash-tag")
    assert "ignored" in text("branch content list")
    with Client(service.port) as client:
        file = client.open("salaries")
        assert file.read_all() == b"secret"
        assert count in text("branch content set files --ignore-acls false")
        assert status_of(file.read_all) == status_of(client.open, "salaries") == "ACCESS_DENIED"
