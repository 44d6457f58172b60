"""`sanctum host backup` and `sanctum host restore`, and the format of backup files."""

import json
import shutil
import stat
import tomllib
from pathlib import Path

from cluster.clustered import ask, sanctum
from cluster.site import site
from harness.model import MIB
from harness.runner import case

FIXTURES = Path(__file__).with_name("fixtures")
PASSPHRASE = "test-only pässphrase"
BACKUP = ("host", "backup", "/srv/backup")
RESTORE = ("host", "restore", "/srv/backup", "--yes")


def with_passphrase(host, *words, passphrase=PASSPHRASE, fails=False):
    """The output of a command that reads a passphrase."""
    line = [str(host.programs / "sanctum"), *words, "--passphrase-stdin"]
    done = host.run(line, stdin=passphrase, seconds=130, check=not fails)
    assert bool(done.returncode) == fails, done.stdout
    return done.stdout + done.stderr


def stored(host):
    files = (path for path in host.data.rglob("*") if path.is_file() and path.suffix != ".img")
    return {path: path.read_bytes() for path in files}


def configuration(host):
    users = [user["name"] for user in ask(host, "user", "list")]
    devices = [(one["name"], one["live"]["naa"]) for one in ask(host, "device", "list")]
    files = [(host.data / name).read_text() for name in ("secrets/secrets.toml", "settings/policy.toml")]
    return (
        sanctum(host, "settings", "show"),
        ask(host, "host", "show"),
        ask(host, "token", "list"),
        users,
        devices,
        files,
    )


def populate(place):
    place.start_san()
    san = place.san
    sanctum(san, "device", "create", "image", "vault", "--size=8M", "--encrypt")
    sanctum(san, "device", "create", "ram", "scratch", "--size=1M")
    sanctum(san, "user", "create", "anna", "--role=administrator", "--generate")
    sanctum(san, "token", "create", "monitoring", "--role=viewer")
    (san.srv / "policy.toml").write_text("version = 1\n[service]\nspin_us = 0\n")
    sanctum(san, "apply", "/srv/policy.toml", "--to=local")
    with_passphrase(san, *BACKUP)
    return san


@case(seconds=180)
def test_a_reinstalled_host_is_restored_even_after_a_crash(context):
    with site(context, nodes=0) as place:
        san = populate(place)
        before = configuration(san)
        assert stat.S_IMODE((san.srv / "backup").stat().st_mode) == 0o600
        san.kill_service()
        san.run(["sh", "-c", "cd /var/lib/sanctum && ls | grep -vx images | xargs rm -r"])
        with_passphrase(san, *RESTORE)
        # A crash after the commit leaves some entries in this directory.
        (san.data / "restore.committed").mkdir()
        for name in ("trust", "settings"):
            (san.data / name).rename(san.data / "restore.committed" / name)
        san.serve()
        assert configuration(san) == before
        assert ask(san, "device", "show", "vault")["live"]["state"] == "ready"


@case(seconds=180)
def test_an_old_backup_loses_no_data(context):
    with site(context, nodes=0) as place:
        san = populate(place)
        sanctum(san, "device", "resize", "vault", "16M")
        sanctum(san, "device", "create", "image", "later", "--size=8M", "--encrypt")
        sanctum(san, "user", "create", "ben", "--role=viewer", "--generate")
        keys = tomllib.loads((san.data / "secrets/secrets.toml").read_text())
        assert "service is running" in with_passphrase(san, *RESTORE, fails=True)
        san.kill_service()
        notes = with_passphrase(san, *RESTORE)
        assert "vault has grown" in notes
        assert "later is not in the backup" in notes
        san.serve()
        assert ask(san, "device", "show", "vault")["size"] == 16 * MIB
        assert tomllib.loads((san.data / "secrets/secrets.toml").read_text()) == keys
        assert [user["name"] for user in ask(san, "user", "list")] == ["anna"]
        assert "later" in (san.data / "before-restore-1/settings/current.toml").read_text()


@case(seconds=180)
def test_a_new_installation_destroys_neither_the_backup_nor_its_keys(context):
    with site(context, nodes=0) as place:
        san = populate(place)
        san.kill_service()
        san.run(["sh", "-c", "cd /var/lib/sanctum && mv images /srv && rm -r ./*"])
        place.start_san()
        sanctum(san, "device", "create", "image", "vault", "--size=8M", "--encrypt")
        assert "already exists" in with_passphrase(san, *BACKUP, fails=True)
        san.kill_service()
        san.run(["sh", "-c", "cd /var/lib/sanctum && rm -r images && mv /srv/images ."])
        assert "kept as disk-key.vault.other-1" in with_passphrase(san, *RESTORE)
        san.serve()
        assert ask(san, "device", "show", "vault")["live"]["state"] == "ready"


@case(seconds=180)
def test_bad_input_changes_nothing(context):
    with site(context, nodes=0) as place:
        place.start_san()
        san, file = place.san, place.san.srv / "backup"
        file.write_text("a letter")
        assert "already exists" in with_passphrase(san, *BACKUP, fails=True)
        assert file.read_text() == "a letter"
        file.unlink()
        with_passphrase(san, *BACKUP)
        first = file.read_text()
        with_passphrase(san, *BACKUP)
        assert "shorter than 12" in with_passphrase(san, *BACKUP, passphrase="short", fails=True)
        good = file.read_text()
        assert good != first
        san.kill_service()
        before, data = stored(san), json.loads(good)["content"]["data"]
        assert "passphrase is incorrect" in with_passphrase(san, *RESTORE, passphrase="another one", fails=True)
        for text, cause in (
            ("", "truncated"),
            (good[:-3], "truncated"),
            (good.replace(data, data[4:8] + data[:4] + data[8:]), "damaged"),
            (good.replace('"kind": "san"', '"kind": "node"'), "damaged"),
            (good.replace('"sanctum_backup": 1', '"sanctum_backup": 2'), "format 2"),
            ((FIXTURES / "cluster-format-1.backup").read_text(), "sanctum cluster restore"),
        ):
            file.write_text(text)
            assert cause in with_passphrase(san, *RESTORE, fails=True)
        assert stored(san) == before


@case(seconds=180)
def test_format_1_opens_as_users_save_it(context):
    with site(context, nodes=0) as place:
        san, fixture = place.san, FIXTURES / "host-format-1.backup"
        for encoding in ("utf-8-sig", "utf-16"):
            (san.srv / "backup").write_text(fixture.read_text(), encoding, newline="\r\n")
            (san.srv / "passphrase").write_text(f"{PASSPHRASE} \n\n", encoding, newline="\r\n")
            assert "intact" in sanctum(san, *RESTORE, "--check", "--passphrase-file=/srv/passphrase")
        assert not stored(san)
        shutil.copy(fixture, san.srv / "backup")
        assert "vault stays offline" in with_passphrase(san, *RESTORE)
        san.serve()
        assert [user["name"] for user in ask(san, "user", "list")] == ["anna"]
        assert [token["name"] for token in ask(san, "token", "list")] == ["monitoring"]
        assert [device["name"] for device in ask(san, "device", "list")] == ["disk0", "vault", "scratch"]
