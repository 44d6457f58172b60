"""RBD devices, membership of a gateway group, and the settings that its gateways share."""

import base64
import contextlib
import json
import os
import re
import shutil
import subprocess
import time
import tomllib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from backup.worker import FIXTURE, PASSWORD
from ceph.cluster import POOL, USER, keyring_entry
from ceph.group import SECONDS, Gateway, Group, rbd_device
from harness import ports, programs, wait
from harness.cli import CommandFailed
from harness.model import MIB, Account, Authentication, Device, Lun, Rule, Target
from initiator.chap import Credentials
from initiator.login import LoginFailed
from wire.support import pattern, read, write

NEW = ("--pool", POOL, "--size", "8M")


@pytest.fixture
def host(ceph, context):
    """A SAN host without Ceph settings, in the namespace of the Ceph cluster."""
    started = Gateway(context.directory / "host", "host", None, ceph.host)
    context.cleanup.callback(started.kill)
    started.start(SECONDS)
    return started


def refused(gateway, *words):
    """The message of a command that must fail."""
    with pytest.raises(CommandFailed) as failure:
        gateway.cli.run(*words, seconds=SECONDS)
    assert failure.value.problem["next_step"], failure.value
    return failure.value.text


def until(what, condition):
    return wait.until(what, condition, SECONDS, 0.1)


def devices(gateway):
    return {device["name"] for device in gateway.cli.run("device", "list")}


def initiators(gateway, target):
    return [rule["initiator"] for rule in gateway.cli.rules(target.name)]


def secrets(gateway):
    return (gateway.data_dir / "secrets/secrets.toml").read_text().partition("\n")[2]


def token(gateway):
    return gateway.cli.run("gateway", "token")["token"]


def numbers(gateway):
    return {peer["name"]: peer["number"] for peer in gateway.status()["gateways"]}


def settings_checks(gateway, name="gateway-settings"):
    command = [gateway.cli.program, "--socket", gateway.cli.socket, "health", "--json"]
    health = json.loads(subprocess.run(command, capture_output=True, timeout=SECONDS, check=False).stdout)
    return [check for check in health["checks"] if check["name"] == name]


def group_secret(gateway):
    return tomllib.loads(secrets(gateway))["gateway-group"]


def join_words(ceph, gateway, key):
    return ("gateway", "join", key, "--name", gateway.name, "--address", gateway.link, *ceph.flags)


def remove(group, gateway):
    survivor = group.running()[0]

    def removed():
        with contextlib.suppress(CommandFailed):
            survivor.cli.run("gateway", "remove", gateway.name)
        return gateway.name not in numbers(survivor)

    until("the gateway is removed", removed)


def add_repository(gateway, path):
    """Adds the repository `nas`, whose key is cheap to derive."""
    shutil.copytree(FIXTURE / "keys", path / "keys")
    shutil.copy(FIXTURE / "config", path)
    for folder in ("data", "index", "snapshots", "locks"):
        (path / folder).mkdir()
    password = path.with_suffix(".txt")
    password.write_text(PASSWORD)
    gateway.cli.run("backup", "repository", "create", "nas", "--password-file", str(password), "--path", str(path))


def make_due(group, claim=None):
    """Makes the group's only schedule due."""
    records = f"sanctum.schedules.{group.running()[0].status()['group']}"
    key = group.ceph.run("rados", "-p", POOL, "listomapkeys", records).decode().strip()
    due = {"created": "2001-01-01T00:00:00Z", "last_run": "2001-01-01T00:00:00Z", "claim": claim}
    group.ceph.run("rados", "-p", POOL, "setomapval", records, key, json.dumps(due))


def snapshots(gateway):
    return {snapshot["name"] for snapshot in gateway.cli.run("snapshot", "list")}


def backups(gateway):
    return {backup["id"] for backup in gateway.cli.run("backup", "list")}


def wipe(gateway):
    gateway.kill()
    shutil.rmtree(gateway.data_dir)
    gateway.report = {}


def test_a_failed_creation_names_its_cause_and_changes_nothing(ceph, host, context):
    wrong, weak, damaged = (context.directory / name for name in ("wrong", "weak", "damaged"))
    wrong.write_text(keyring_entry(f"client.{USER}"))
    weak.write_text(keyring_entry("client.weak", mon="allow r", osd="profile rbd"))
    damaged.write_text(f"[client.{USER}]\nkey = AQAAAAAAAAAAABAAtruncated\n")
    ceph.ceph("auth", "import", "-i", str(weak))
    ceph.rbd("create", "plain", "--size", "8M", "--image-feature", "layering")
    ceph.rbd("create", "locked", "--size", "8M")
    ceph.rbd("lock", "add", "locked", "other")
    conf = ("--ceph-conf", str(ceph.conf))
    before = host.cli.settings(), secrets(host), ceph.rbd("ls")
    for words, message in [
        ((*NEW, *conf, "--keyring", str(wrong)), "key is wrong"),
        ((*NEW, *conf, "--keyring", str(weak)), "not allowed to blocklist"),
        ((*NEW, *conf, "--keyring", str(damaged)), "line 2 of the keyring"),
        ((*NEW, *conf, "--keyring", str(ceph.conf)), "keyring has no"),
        ((*NEW, *conf, "--keyring", str(weak), "--ceph-user", "bob"), "its users are: weak"),
        ((*NEW, "--ceph-conf", str(context.directory / "missing")), "No such file"),
        ((*NEW, *ceph.flags, "--cache", "write-back"), "only cache mode"),
        (("--pool", POOL, "--size", "1P", *ceph.flags), "at most 976 TiB"),
        ((*NEW, *ceph.flags, "--image", "plain"), "omit --size"),
        (("--pool", "missing", "--size", "8M", *ceph.flags), "pool missing does not exist"),
        (("--pool", POOL, *ceph.flags), "give --size"),
        (("--pool", POOL, "--image", "plain", *ceph.flags), "exclusive-lock"),
        (("--pool", POOL, "--image", "locked", *ceph.flags), "locked by another"),
    ]:
        text = refused(host, "device", "create", "rbd", "disk", *words)
        assert message in text and "AQAAAA" not in text
    assert (host.cli.settings(), secrets(host), ceph.rbd("ls")) == before
    assert "does not use Ceph" in refused(host, "gateway", "status")


def test_a_single_host_becomes_a_group(ceph, host, context):
    group, data = Group(ceph, context.directory, context.cleanup, 0), pattern(MIB)
    group.gateways.append(host)
    (context.directory / "old").write_bytes(data)
    ceph.rbd("import", "--no-progress", str(context.directory / "old"), "old")
    keyring = context.directory / "keyring"
    keyring.write_text("; exported\n" + ceph.keyring.read_text(), encoding="utf-16", newline="\r\n")
    create = (
        "device",
        "create",
        "rbd",
        "old",
        "--pool",
        POOL,
        "--ceph-conf",
        str(ceph.conf),
        "--keyring",
        str(keyring),
    )
    assert "cannot encrypt an existing" in refused(host, *create, "--encrypt")
    host.cli.run(*create)
    assert "already used by device" in refused(
        host, "device", "create", "rbd", "twin", "--pool", POOL, "--image", "old"
    )
    target = Target(ports.iqn("old"))
    host.add_target(target)
    host.cli.add_lun(target.name, "old", 1)
    assert read(group.log_in(host, target), 0, 2048) == data

    host.cli.run("gateway", "create", "--name", host.name, "--address", host.link)
    second = group.add()
    group.settle()
    assert numbers(second) == {"host": 1, "gw2": 2}
    assert read(group.log_in(second, target), 0, 2048) == data

    keyring.write_text(keyring_entry("client.next", mon="profile rbd", osd="profile rbd"))
    assert "cannot authenticate" in refused(host, "gateway", "set", "--keyring", str(keyring))
    ceph.ceph("auth", "import", "-i", str(keyring))
    host.cli.run("gateway", "set", "--keyring", str(keyring))
    group.move(Target(target.name, (Lun(1, Device("old")),)), host)
    assert read(group.log_in(host, target), 0, 2048) == data
    assert ceph.keyring.read_text().split()[3] not in secrets(host)


def test_devices_and_secrets_are_changed_on_any_gateway(ceph, group):
    first, second = group.gateways
    device, data = rbd_device(size=8 * MIB, more={"encrypt": None}), pattern(4096)
    # Both accounts get the secret name "alice_1" on the gateway that creates them.
    second.cli.add_account(Account("alice+1", "local-secret-0"))
    chap = Authentication((Account("alice=1", "shared-secret-1"),))
    target = group.serve(Target(ports.iqn("chap"), (Lun(1, device),), chap))
    old, new = Credentials("alice=1", "shared-secret-1"), Credentials("alice=1", "shared-secret-2")
    write(group.log_in(second, target, credentials=old), 0, data).good()
    assert "local-secret-0" in secrets(second) and data not in ceph.export(device.name)
    stored = group.directory / "stored"
    ceph.run("rados", "-p", POOL, "getomapval", f"sanctum.settings.{first.status()['group']}", "settings", str(stored))
    assert stored.read_bytes() and b"shared-secret" not in stored.read_bytes()

    second.cli.run("chap", "set", "alice=1", "--secret-stdin", stdin=new.secret)
    second.cli.grow(device.name, 16 * MIB)
    until("the device has grown", lambda: first.cli.device(device.name)["live"]["size"] == 16 * MIB)
    with pytest.raises(LoginFailed):
        group.log_in(first, target, credentials=old)

    first.cli.remove_lun(target.name, 1)
    first.cli.remove_device(device.name, delete_file=False)
    until("the device is gone", lambda: not devices(second))
    second.cli.run("device", "create", "rbd", device.name, "--pool", POOL)
    first.cli.add_lun(target.name, device.name, 1)
    for owner in group.gateways:
        group.move(target, owner)
        assert read(group.log_in(first, target, credentials=new), 0, 8) == data

    assert "remove the LUN first" in refused(first, "device", "delete", device.name, "--delete-file")
    first.cli.delete_target(target.name)
    first.cli.remove_device(device.name)
    assert device.name not in ceph.rbd("ls") and "disk-key" not in secrets(first)
    until("the device is gone", lambda: not devices(second))
    assert not second.cli.targets() and "shared-secret" not in secrets(second)


def test_concurrent_changes_of_one_target_all_succeed(group):
    group.add()
    target = group.disk()

    def add_rules(gateway):
        names = [f"iqn.2026-01.org.example:{gateway.name}-{index}" for index in range(8)]
        for name in names:
            gateway.cli.add_rule(target.name, Rule(name))
        return names

    with ThreadPoolExecutor() as pool:
        wanted = sorted(["*", *(name for names in pool.map(add_rules, group.gateways) for name in names)])
    until("all have all rules", lambda: all(sorted(initiators(each, target)) == wanted for each in group.gateways))


def test_conflicts_with_another_gateways_settings_are_refused(ceph, group):
    first, second = group.gateways
    target, other = group.disk(), ports.iqn("local")
    first.cli.run("device", "create", "rbd", "scheduled", *NEW)
    second.cli.run("device", "create", "ram", "local", "--size", "1M")
    second.cli.run("schedule", "create", "daily", "scheduled", "--every", "day", "--keep-daily", "1")
    first.cli.add_portal("extra", f"{first.host}:{ports.free_port()}")
    for gateway in group.gateways:
        gateway.cli.run("chap", "create", "bob", "--secret-stdin", stdin=f"secret-of-{gateway.name}")
        gateway.cli.run("target", "create", other)
    before = first.cli.settings(), ceph.rbd("ls")
    for words, message in [
        (("device", "create", "rbd", "local", *NEW), "gw2 has a local device"),
        (("lun", "add", other, "scheduled"), "gw2 has a local target"),
        (("target", "set", target.name, "--chap", "bob"), "gw2 has a local CHAP account"),
        (("target", "set", target.name, "--portal", "extra"), "does not exist on gateway gw2"),
        (("device", "delete", "scheduled", "--delete-file"), "schedule daily uses it"),
        (("settings", "rollback", "1"), "sanctum gateway leave"),
    ]:
        assert message in refused(first, *words)
    assert (first.cli.settings(), ceph.rbd("ls")) == before
    second.cli.run("device", "create", "image", "file", "--size", "1M")
    assert "needs another schedule" in refused(
        second, "schedule", "create", "mixed", "scheduled", "file", "--every", "day"
    )
    assert "exists only on this host" in refused(second, "lun", "add", target.name, "local")


def test_long_a_restored_gateway_overwrites_nothing(group):
    first, second = group.gateways
    target, copy = group.disk(), group.directory / "copy"
    second.cli.run("schedule", "create", "yearly", target.luns[0].device.name, "--every", "year")
    second.cli.run("schedule", "list")
    second.cli.run("device", "create", "ram", "clash", "--size", "1M")
    shutil.copytree(second.data_dir / "settings", copy)
    second.cli.remove_device("clash", delete_file=False)
    assert second.stop() == 0
    first.cli.run("device", "create", "rbd", "clash", *NEW)
    first.cli.add_rule(target.name, Rule("iqn.2026-01.org.example:newer"))
    newer = first.cli.settings()
    shutil.rmtree(second.data_dir / "settings")
    copy.rename(second.data_dir / "settings")
    second.start(SECONDS)

    [check] = until("the failed pull is reported", lambda: settings_checks(second))
    assert "local device clash" in check["cause"]
    make_due(group)
    until("the other gateway runs its schedule", lambda: snapshots(first))
    assert "newest version" in refused(second, "target", "set", target.name, "--alias", "outdated")
    second.cli.remove_device("clash", delete_file=False)
    assert initiators(second, target) == initiators(first, target) and second.cli.device("clash")["kind"] == "rbd"
    until("the check clears", lambda: not settings_checks(second))
    assert first.cli.settings() == newer


def test_long_a_gateway_catches_up_with_a_device_that_was_created_again(group):
    first, second = group.gateways
    target, data = group.disk(), pattern(4096)
    name = target.luns[0].device.name
    assert second.stop() == 0
    first.cli.remove_lun(target.name, 1)
    first.cli.remove_device(name)
    first.cli.run("device", "create", "rbd", name, *NEW, "--encrypt")
    first.cli.add_lun(target.name, name, 1)
    write(group.log_in(first, target), 0, data).good()
    second.start(SECONDS)
    until("it has the new device", lambda: first.cli.device(name)["id"] in second.cli.settings()["text"])
    group.settle()
    group.move(target, second)
    assert read(group.log_in(second, target), 0, 8) == data


def test_long_an_image_that_took_the_name_is_neither_served_nor_deleted(ceph, host):
    host.cli.run("device", "create", "rbd", "taken", *NEW, *ceph.flags)
    assert host.stop() == 0
    ceph.rbd("rename", "taken", "original")
    ceph.rbd("create", "taken", "--size", "8M")
    host.start(SECONDS)
    until("the cause is shown", lambda: "was replaced" in host.cli.device("taken")["live"].get("reason", ""))
    with contextlib.suppress(CommandFailed):
        host.cli.run("device", "delete", "taken", "--delete-file", seconds=SECONDS)
    assert "taken" in ceph.rbd("ls")


def test_long_a_device_that_cannot_be_served_is_removed_again(ceph, host):
    ceph.create_pool("cached")
    ceph.rbd("config", "pool", "set", "cached", "rbd_cache", "true")
    before = host.cli.settings()["text"], secrets(host)
    assert "client cache" in refused(
        host, "device", "create", "rbd", "disk", "--pool", "cached", "--size", "8M", *ceph.flags
    )
    assert (host.cli.settings()["text"], secrets(host)) == before and not ceph.rbd("ls", "cached")


def test_long_only_local_changes_work_while_ceph_is_down(ceph, group):
    first, second = group.gateways
    target = group.disk()
    with ceph.frozen():
        for index in range(3):
            start = time.monotonic()
            assert "Ceph is unavailable" in refused(first, "target", "set", target.name, "--alias", "refused")
            first.cli.run("device", "create", "ram", f"local{index}", "--size", "1M")
            assert time.monotonic() - start < 15
        assert "Ceph is unavailable" in refused(first, "device", "create", "rbd", "refused", *NEW)
        assert not settings_checks(first)
    group.settle()

    def change():
        with contextlib.suppress(CommandFailed):
            return second.cli.run("target", "set", target.name, "--max-connections", "2")

    until("a shared change works", change)
    until("it arrives", lambda: first.cli.targets()[0].get("max_connections") == 2)
    assert "alias" not in first.cli.targets()[0] and len(devices(first) - devices(second)) == 3


def test_join_leave_and_remove(ceph, group, host):
    first, second = group.gateways
    target = group.disk(second)
    name = target.luns[0].device.name
    member = ("--name", host.name, "--address", host.link, *ceph.flags)
    assert "invalid join token" in refused(host, "gateway", "join", token(first)[:-9], *member)
    assert "cannot listen" in refused(host, "gateway", "join", token(first), "--address", host.portal, *ceph.flags)
    assert "already gateway gw2" in refused(second, "gateway", "join", token(first), *member)
    host.cli.run("device", "create", "ram", name, "--size", "1M")
    assert f"local device {name}" in refused(host, "gateway", "join", token(first), *member)
    host.cli.remove_device(name, delete_file=False)
    refused(first, "gateway", "remove", "gw2")

    second.cli.run("gateway", "leave")
    assert not devices(second) and not second.cli.targets() and "gateway-group" not in secrets(second)
    assert group.owner(target, other_than=second) is first
    until("gw2 is forgotten", lambda: numbers(first) == {"gw1": 1})
    assert "no other gateway" in refused(first, "gateway", "leave")

    host.cli.run("gateway", "join", "-", *member, stdin=token(first) + "\r\n")
    assert devices(host) == {name} and numbers(host) == {"gw1": 1, "host": 2}
    assert host.stop() == 0
    until("the host is down", lambda: [peer["up"] for peer in first.status()["gateways"]] == [True, False])
    first.cli.run("gateway", "remove", "host")
    until("the host is forgotten", lambda: numbers(first) == {"gw1": 1})
    first.cli.run("gateway", "leave", "--force")
    assert name in ceph.rbd("ls")


def test_long_gateways_are_rebuilt_from_ceph(ceph, group, host):
    first, second = group.gateways
    target, data, saved = group.disk(second, more={"encrypt": None}), pattern(4096), token(first)
    write(group.log_in(first, target), 0, data).good()
    assert "is running" in refused(host, "gateway", "join", saved, "--name", "gw2", "--address", host.link, *ceph.flags)
    wipe(second)
    group.join(second)
    group.settle()
    assert numbers(second) == {"gw1": 1, "gw2": 2}
    assert read(group.log_in(second, target), 0, 8) == data

    for gateway in group.gateways:
        wipe(gateway)
    second.start(SECONDS)
    second.cli.run("gateway", "join", saved, "--name", "gw2", "--address", second.link, *ceph.flags, seconds=SECONDS)
    group.settle()
    assert read(group.log_in(second, target), 0, 8) == data


def test_a_removal_rotates_the_secret_and_a_rebuilt_group_opens_a_kept_image(ceph, group):
    group.add()
    first, offline, removed = group.gateways
    saved, old = token(first), group_secret(first)
    assert old.encode() not in base64.urlsafe_b64decode(saved.partition(".")[2] + "==")
    assert offline.stop() == removed.stop() == 0
    remove(group, removed)
    assert group_secret(first) != old
    removed.start()
    until("it is shut out", lambda: "was removed" in removed.status().get("ceph_error", ""))
    assert group_secret(removed) == old and "gw3" not in numbers(first)
    removed.cli.run("gateway", "leave", "--force")
    assert "was revoked" in refused(removed, *join_words(ceph, removed, saved))
    removed.kill()

    recovery = first.cli.run("gateway", "recovery-key")["token"]
    offline.start()
    target, data = group.disk(first, more={"encrypt": None}), pattern(4096)
    name = target.luns[0].device.name
    assert group_secret(offline) == group_secret(first)
    write(group.log_in(offline, target), 0, data).good()
    first.cli.remove_lun(target.name, 1)
    first.cli.remove_device(name, delete_file=False)
    for gateway in (offline, first):
        assert gateway.stop() == 0
        wipe(gateway)
    first.start()
    first.cli.run(*join_words(ceph, first, recovery))
    first.cli.run("device", "create", "rbd", name, "--pool", POOL)
    first.cli.add_lun(target.name, name, 1)
    assert read(group.log_in(first, target), 0, 8) == data


def test_a_backup_schedule_survives_its_gateway_with_its_guards(group):
    first, second = group.gateways
    name, nas = group.disk(second, size=MIB).luns[0].device.name, group.directory / "nas"
    renamed = group.directory / "renamed.toml"
    renamed.write_text(re.sub(r"(?m)^name = .*", 'name = "other"', second.cli.settings()["text"], count=1))
    second.cli.run("settings", "apply", str(renamed))
    add_repository(first, nas)
    first.cli.run("schedule", "create", "nightly", name, "--repository", "nas", "--every", "year", "--keep-last", "1")
    first.cli.run("schedule", "run", "nightly")
    [old], state = backups(first), first.cli.run("schedule", "list")
    until("the other gateway has the schedule", lambda: second.cli.run("schedule", "list") == state)
    until("the missing recovery key is reported", lambda: settings_checks(second, "gateway-recovery-key"))
    (first.data_dir / "expiry-suspended").touch()
    first.cli.run("schedule", "list")
    until("expiry is suspended", lambda: second.cli.run("schedule", "show", "nightly")["expiry_suspended"])
    first.kill()
    remove(group, first)
    assert "clock jumped" in refused(second, "backup", "prune", "--keep-last", "1", "--yes")
    (second.data_dir / "expiry-suspended").unlink()
    second.cli.run("schedule", "run", "nightly")
    [new] = backups(second)
    assert new != old

    (nas / "snapshots" / new).unlink()
    assert f"missing: {new[:8]}" in refused(group.add(), "backup", "prune", "--keep-last", "1", "--yes")

    until("the new gateway is up", lambda: [peer["up"] for peer in second.status()["gateways"]] == [True, True])
    second.cli.run("gateway", "leave")
    assert PASSWORD in secrets(second) and not backups(second)
    assert second.cli.run("schedule", "list") == []


def test_long_a_due_schedule_runs_once_and_fails_over(group):
    first, second = group.gateways
    name = group.disk(second).luns[0].device.name
    first.cli.run("schedule", "create", "yearly", name, "--every", "year")
    first.cli.run("schedule", "list")
    for count, claim in enumerate((None, "gw1"), 1):
        make_due(group, claim)
        until("it has run", lambda: second.cli.run("schedule", "show", "yearly")["last_success"])
        assert len(snapshots(second)) == count
        first.kill()


def test_schedules_of_one_name_expire_only_their_own_backups(group):
    first, second = group.gateways
    target, nas = group.disk(size=MIB), group.directory / "nas"
    name = target.luns[0].device.name
    add_repository(first, nas)
    # Another name for the same location keeps the schedule of gw2 local.
    password = ("--password-file", str(nas.with_suffix(".txt")))
    second.cli.run("backup", "repository", "create", "own", *password, "--path", str(nas))
    first.cli.run("schedule", "create", "other", name, "--repository", "nas", "--every", "year")
    second.cli.run("schedule", "create", "same", name, "--repository", "own", "--every", "year")
    first.cli.run("schedule", "create", "same", name, "--repository", "nas", "--every", "year", "--keep-last", "1")
    second.cli.run("schedule", "run", "same")
    [foreign] = backups(second)
    for _ in range(2):
        first.cli.run("schedule", "run", "same")
    assert len(left := backups(first)) == 2 and foreign in left
    [check] = until("the kept backup is reported", lambda: settings_checks(first, "gateway-retention"))
    assert "does not expire 1 of" in check["message"]
    records = json.loads((first.data_dir / "schedules.json").read_text())["schedules"]
    assert set(records["same"]["made"]) == left - {foreign}

    for schedule in ("same", "other"):
        first.cli.run("schedule", "delete", schedule)
    images = group.ceph.rbd("ls")
    assert "a schedule on gateway gw2" in refused(first, "backup", "restore", name, "--in-place", "--yes")
    first.cli.remove_lun(target.name, 1)
    assert "a schedule on gateway gw2" in refused(first, "device", "delete", name, "--delete-file", "--yes")
    assert group.ceph.rbd("ls") == images


def test_long_separate_disks_at_one_path_are_reported(group):
    first, second = group.gateways
    name, nas = group.disk(size=MIB).luns[0].device.name, group.directory / "nas"
    add_repository(second, nas)
    second.cli.run("backup", "run", name)
    shutil.rmtree(nas)
    nas.mkdir()
    password = ("--password-file", str(nas.with_suffix(".txt")))
    first.cli.run("backup", "repository", "create", "nas", *password, "--path", str(nas))
    assert second.stop() == 0
    first.cli.run("schedule", "create", "nightly", name, "--repository", "nas", "--every", "year")
    first.cli.run("schedule", "run", "nightly")
    second.start()
    until("the other disk is reported", lambda: settings_checks(second, "gateway-repository"))


def _check_removed_host(group, target):
    """A removed host of the older release takes the LUN while the group is down, and loses it again."""
    first, second, removed = group.gateways
    assert first.stop() == second.stop() == 0
    removed.start()
    assert group.owner(target) is removed
    first.start()
    assert group.owner(target, other_than=removed) is first
    [check] = until("the host is reported", lambda: settings_checks(first, "gateway-unauthorized"))
    assert check["subject"] == "gw3" and "gw3" not in numbers(first)
    assert set(first.owners().values()) == {"gw1"}
    assert removed.stop() == 0


def test_long_an_upgrade_keeps_links_schedules_and_keys(ceph, context):
    """`SANCTUM_PREVIOUS` names the programs of release 30bc503b."""
    if not (previous := os.environ.get("SANCTUM_PREVIOUS")):
        pytest.skip("SANCTUM_PREVIOUS is not set")
    group = Group(ceph, context.directory, context.cleanup, 0)
    for name in ("gw1", "gw2", "gw3"):
        gateway = Gateway(context.directory / name, name, None, ceph.host)
        context.cleanup.callback(gateway.kill)
        gateway.programs = Path(previous)
        group.join(gateway)
        group.gateways.append(gateway)
    first, second, third = group.gateways
    target, saved = group.disk(first), token(first)
    name, old = target.luns[0].device.name, group_secret(first)
    first.cli.run("device", "create", "rbd", "kept", *NEW, "--encrypt")
    first.cli.remove_device("kept", delete_file=False)
    for gateway, keep in ((first, "1"), (second, "9")):
        gateway.cli.run("schedule", "create", "same", name, "--every", "year", "--keep-last", keep)
    second.cli.run("schedule", "create", "own", name, "--every", "year")
    second.cli.run("schedule", "run", "same")
    [foreign] = snapshots(second)
    assert third.stop() == 0
    for gateway in (first, second):
        assert gateway.stop() == 0
        gateway.programs = programs.directory()
        gateway.start()
        group.settle()
        if gateway is first:
            first.cli.program = first.programs / "sanctum"
            add_repository(first, group.directory / "nas")
            first.cli.run("backup", "run", name)
            assert "older release" in refused(first, "backup", "restore", name, "--in-place", "--yes")
        for owner, other in ((second, first), (first, second)):
            group.move(target, owner)
            write(group.log_in(other, target), 0, data := pattern(4096)).good()
            assert read(group.log_in(other, target), 0, 8) == data
        first.cli.run("schedule", "run", "same")
        assert len(left := snapshots(first)) == 2 and foreign in left
        if gateway is first:
            wipe(third)
            group.join(third)
            assert third.stop() == 0
            remove(group, third)
            until("the delayed rotation is reported", lambda: settings_checks(first, "gateway-secret"))
            second.cli.run("target", "set", target.name, "--alias", "mixed")
    assert old != group_secret(first) == group_secret(second)
    first.cli.run("schedule", "run", "own")
    until("the conflict is reported", lambda: settings_checks(second, "gateway-schedule"))
    _check_removed_host(group, target)
    wipe(third)
    third.programs = programs.directory()
    third.start()
    assert "was revoked" in refused(third, *join_words(ceph, third, saved))
    third.cli.run(*join_words(ceph, third, token(first)))
    assert third.cli.run("device", "create", "rbd", "kept", "--pool", POOL) and "disk-key" in secrets(third)
