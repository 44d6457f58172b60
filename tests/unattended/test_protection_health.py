"""Health checks, metrics and Prometheus rules of snapshots and backups."""

from __future__ import annotations

import json
import random
import re
import time

import pytest

from harness.runner import case
from unattended.health_client import expect_checks, request
from unattended.test_health import RULES, fill, run, sanctum, service
from wire.storage import small

MIB = 1 << 20


def metric(cli, series):
    lines = request(cli, "metrics").splitlines()
    (line,) = (line for line in lines if line.startswith(f"sanctum_{series} "))
    return float(line.split()[-1])


@case(seconds=180, needs=("sanctum",))
def test_long_snapshot_space_and_loss(context):
    place = small(context, 100 * MIB)
    cli = service(context).server.cli
    cli.run("device", "create", "image", "a", "--size=4M", "--provisioning=thick", f"--path={place}/a.img")
    fill(place, 10 * MIB)
    expect_checks(cli)
    cli.run("snapshot", "create", "a", "first")
    (check,) = expect_checks(cli, "snapshot-space warning")
    assert check["subject"] == str(place)
    assert metric(cli, 'snapshot_last_success_timestamp_seconds{device="a"}') == pytest.approx(time.time(), abs=120)
    fill(place, MIB)
    expect_checks(cli, "snapshot-space critical")

    (place / "filler").unlink()
    (snapshot,) = cli.run("snapshot", "list", "a")
    (place / snapshot["path"]).unlink()
    expect_checks(cli, "snapshot-lost critical")
    assert metric(cli, 'snapshots{device="a",state="lost"}') == 1
    assert metric(cli, 'snapshot_last_success_timestamp_seconds{device="a"}') == 0
    cli.run("snapshot", "delete", "a", "first", "--yes")
    expect_checks(cli)


@case(seconds=240, needs=("sanctum",))
def test_long_overdue_failed_and_damaged_backups(context):
    image = small(context, 100 * MIB) / "a.img"
    image.write_bytes(random.Random(1).randbytes(4 * MIB))
    repository, password = context.directory / "repository", context.directory / "password"
    password.write_text("a long enough sentence\n")
    server = service(context).server
    cli = server.cli
    cli.run("device", "create", "image", "a", "--existing", f"--path={image}")
    cli.run("backup", "repository", "create", "r", f"--path={repository}", f"--password-file={password}")
    cli.run("schedule", "create", "near", "a", "--every=year")
    cli.run("schedule", "create", "far", "a", "--every=year", "--repository=r")
    expect_checks(cli)
    server.stop()
    state = server.data_dir / "schedules.json"
    state.write_text(re.sub(r'"created": ?"[^"]+"', '"created": "2020-01-01T00:00:00Z"', state.read_text()))
    server.start()
    expect_checks(cli, "backup-age warning", "snapshot-age warning")
    cli.run("schedule", "run", "near")
    cli.run("schedule", "run", "far")
    expect_checks(cli)
    labels = '{repository="r",device="a"}'
    assert metric(cli, f"backup_last_success_timestamp_seconds{labels}") == pytest.approx(time.time(), abs=120)

    moved = repository.rename(repository.with_name("moved"))
    assert sanctum(cli, "schedule", "run", "far").returncode != 0
    (failure,) = expect_checks(cli, "backup-failed warning")
    assert metric(cli, f"backup_failed{labels}") == 1
    moved.rename(repository)
    follow_remedy(cli, failure)

    pack = max(repository.glob("data/*/*"), key=lambda path: path.stat().st_size)
    pack.write_bytes(pack.read_bytes()[::-1])
    assert sanctum(cli, "backup", "verify", "--repository=r").returncode != 0
    server.stop()
    server.start()
    (damage,) = expect_checks(cli, "backup-verification critical")
    pack.write_bytes(pack.read_bytes()[::-1])
    follow_remedy(cli, damage)
    assert metric(cli, 'backup_verified_timestamp_seconds{repository="r"}') == pytest.approx(time.time(), abs=120)
    checked = run("promtool", "check", "metrics", input=request(cli, "metrics"))
    assert checked.returncode == 0, checked


def follow_remedy(cli, check):
    """The command in the remedy clears the check, and starts no other."""
    cli.run(*re.search(r"`sanctum (.+)`", check["remedy"])[1].split())
    expect_checks(cli)


def test_backup_rules(tmp_path):
    series = {
        'last_success_timestamp_seconds{device="old",repository="a"}': 1,
        'last_success_timestamp_seconds{device="moved",repository="a"}': 1,
        'last_success_timestamp_seconds{device="moved",repository="b"}': 40,
        'verified_timestamp_seconds{repository="a"}': 0,
        'verified_timestamp_seconds{repository="b"}': 40,
    }
    expected = ('{alertname="SanctumBackupOld",device="old"}', '{alertname="SanctumBackupNotVerified",repository="a"}')
    firing = {
        "expr": 'count by (alertname, device, repository) (ALERTS{alertstate="firing"})',
        "eval_time": "44d",
        "exp_samples": [{"labels": labels, "value": 1} for labels in expected],
    }
    inputs = [{"series": f"sanctum_backup_{name}", "values": f"{day * 86400}+0x45"} for name, day in series.items()]
    test = {"interval": "1d", "input_series": inputs, "promql_expr_test": [firing]}
    (tmp_path / "test.yml").write_text(json.dumps({"rule_files": [str(RULES)], "evaluation_interval": "1d", "tests": [test]}))
    done = run("promtool", "test", "rules", tmp_path / "test.yml")
    assert done.returncode == 0, done
