"""Health and capacity of a single host."""

import json
import os
import signal
import socket
import subprocess
import time
from dataclasses import replace
from pathlib import Path

import pytest

from harness import ports, wait
from harness.model import MIB, Device, Lun, Target
from harness.runner import case
from initiator import scsi
from unattended.health_client import expect_checks, request
from wire.storage import FaultyFile, small
from wire.support import log_in, own, write

ROOT = Path(__file__).resolve().parents[2]
RULES = ROOT / "docs/prometheus-rules.yml"

SMARTCTL = """#!/bin/sh
cd "$(dirname "$0")"
case "$*" in
    "--json --scan") cat scan.json ;;
    --scan) cat scan.txt ;;
    *) for last; do :; done; cat "${last##*/}.json"; exit 8 ;;
esac
"""


def run(*words, **options):
    return subprocess.run(words, capture_output=True, text=True, timeout=60, check=False, **options)


def sanctum(cli, *words):
    return run(cli.program, "--socket", cli.socket, *words)


def service(context, **disks):
    """A service with its own file system and mock SMART data, so that the test machine's disks do not matter."""
    tools = context.directory / "tools"
    tools.mkdir()
    (tools / "smartctl").write_text(SMARTCTL)
    (tools / "smartctl").chmod(0o755)
    (tools / "scan.json").write_text(json.dumps({"devices": [{"name": f"/mock/{name}", "type": "scsi"} for name in disks]}))
    (tools / "scan.txt").write_text("".join(f"/mock/{name} -d scsi # a disk\n" for name in disks))
    for name, data in disks.items():
        (tools / f"{name}.json").write_text(json.dumps({"device": {"info_name": name}, **data}))
    return own(context, small(context, 256 * MIB, "state") / "data", {"PATH": f"{tools}:{os.environ['PATH']}"})


def serve(context, path):
    target = Target(ports.iqn("health"), (Lun(1, Device("data", 16 * MIB, path=path)),))
    context.server.add_target(target)
    return log_in(context, target)


def faulty(context, name):
    return FaultyFile(replace(context, directory=small(context, 100 * MIB, name)), 16 * MIB)


def fill(place, free):
    space = os.statvfs(place)
    with (place / "filler").open("ab") as file:
        os.posix_fallocate(file.fileno(), file.tell(), space.f_bavail * space.f_frsize - free)


@case(seconds=180, needs=("sanctum",))
def test_a_file_system_fills(context):
    place = small(context, 100 * MIB, 'a "b|c')
    context = service(context)
    cli, session = context.server.cli, serve(context, place / "data.img")

    def expect_status(status, code, plugin_code):
        plain, plugin = sanctum(cli, "health", "--json"), sanctum(cli, "health", "--nagios")
        assert (json.loads(plain.stdout)["status"], plain.returncode, plain.stderr) == (status, code, "")
        assert plugin.stdout.startswith(f"SANCTUM {status.upper()} - ")
        assert (plugin.returncode, plugin.stdout.count("|")) == (plugin_code, 1)

    write(session, 0, b"x" * MIB).good()
    expect_status("ok", 0, 0)
    fill(place, 10 * MIB)
    (warning,) = expect_checks(cli, "file-system-space warning")
    expect_status("warning", 1, 1)
    assert "warning, 1 problem" in cli.table("status")
    (device,) = cli.run("capacity")["devices"]
    assert (device["provisioned"], device["used"], device["free"]) == (16 * MIB, MIB, 10 * MIB)
    assert "90%" in cli.table("capacity")

    fill(place, 0)
    write(session, 8192, b"x" * 4096).check(scsi.DATA_PROTECT, 0x27)
    (critical,) = expect_checks(cli, "file-system-space critical")
    assert (critical["subject"], critical["since"]) == (str(place), warning["since"])
    expect_status("critical", 1, 2)
    metrics = request(cli, "metrics")
    assert 'sanctum_health_check{check="file-system-space"' in metrics
    checked = run("promtool", "check", "metrics", input=metrics)
    assert checked.returncode == 0, checked

    (place / "filler").unlink()
    expect_checks(cli)
    context.server.stop()
    unknown = sanctum(cli, "health", "--nagios")
    assert (unknown.returncode, unknown.stdout[:15]) == (3, "SANCTUM UNKNOWN")


@case(seconds=120, needs=("sanctum",))
def test_overcommitment_and_days_until_full(context):
    server = service(context).server
    cli = server.cli
    assert "warning" not in cli.run("device", "create", "image", "a", "--size=100M", "--provisioning=thick")
    assert "warning" not in cli.run("device", "create", "image", "b", "--size=100M")
    expect_checks(cli)
    assert "can grow by 200 MiB" in cli.run("device", "create", "image", "c", "--size=100M")["warning"]
    assert "can grow by 300 MiB" in sanctum(cli, "device", "resize", "c", "200M").stderr
    assert json.loads(request(cli, "capacity/image"))["unallocated"] == 300 * MIB
    expect_checks(cli, "overcommitted warning")
    cli.remove_device("c")
    expect_checks(cli)
    created = sanctum(cli, "lun", "create", "big", "--size=2T", "--initiator=iqn.2026-01.test:a")
    assert "overcommitted" in created.stdout + created.stderr

    (space,) = cli.run("capacity")["file_systems"]
    assert "days_until_full" not in space
    server.stop()
    yesterday = [int(time.time()) - 86400, space["used"] - space["free"] // 4]
    (server.data_dir / "capacity.json").write_text(json.dumps({space["mount_point"]: [yesterday]}))
    server.start()
    days = wait.until("an estimate", lambda: cli.run("capacity")["devices"][0].get("days_until_full"), 30)
    assert days == pytest.approx(4, rel=0.05)
    assert "sanctum_filesystem_until_full_seconds{" in request(cli, "metrics")


@case(seconds=240, needs=("sanctum",))
def test_a_hung_disk_blocks_nothing(context):
    """One file system answers nothing, not even `stat`. Another answers everything but I/O."""
    dead, stuck = faulty(context, "dead"), faulty(context, "stuck")
    place = small(context, 100 * MIB)
    context = service(context)
    cli = context.server.cli
    cli.create_device(Device("dead", 16 * MIB, path=dead.path))
    target = Target(ports.iqn("health"), (Lun(1, Device("stuck", 16 * MIB, path=stuck.path)),))
    context.server.add_target(target)
    session = log_in(context, target)
    cli.create_device(Device("good", 16 * MIB, path=place / "good.img"))
    expect_checks(cli)

    context.cleanup.callback(dead.process.send_signal, signal.SIGCONT)
    dead.process.send_signal(signal.SIGSTOP)
    stuck.tell("hold")
    session.start(scsi.read10(0, 8), expect_in=4096)
    found = expect_checks(cli, "device-failed critical", "file-system-hung critical")
    assert [one["subject"] for one in found] == ["stuck", str(dead.path)]
    fill(place, 10 * MIB)
    stuck.tell("heal")
    expect_checks(cli, "file-system-hung critical", "file-system-space warning")
    threads = run("ps", "-Lo", "comm=", "-p", str(context.server.pid())).stdout.split()
    assert 2 <= threads.count("health") <= 3
    dead.process.send_signal(signal.SIGCONT)
    expect_checks(cli, "file-system-space warning")

    stuck.tell("fail read EIO")
    log_in(context, target).run(scsi.read10(0, 8), expect_in=4096).check(scsi.MEDIUM_ERROR, 0x11)
    assert "I/O errors" in expect_checks(cli, "device-failed critical", "file-system-space warning")[0]["message"]


@case(seconds=120, needs=("sanctum",))
def test_faults_at_the_start(context):
    server = service(context).server
    cli = server.cli
    cli.create_device(Device("data", MIB))
    image = Path(cli.device("data")["path"])
    address = ("127.0.0.1", ports.free_port("127.0.0.1"))
    cli.add_portal("second", f"{address[0]}:{address[1]}")
    server.stop()
    away = image.rename(image.with_name("away"))
    with socket.create_server(address):
        server.start()
        assert sanctum(cli, "health").returncode == 1
        expect_checks(cli, "device-failed critical", "portal-down warning")
    away.rename(image)
    cli.load("data")
    expect_checks(cli)


@case(seconds=120, needs=("sanctum",))
def test_certificate_expiry(context):
    cli = service(context).server.cli
    certificate, key = context.directory / "console.pem", context.directory / "console.key"

    def issue(days):
        words = f"req -x509 -newkey ed25519 -nodes -subj /CN=localhost -days {days}".split()
        assert run("openssl", *words, "-out", certificate, "-keyout", key).returncode == 0

    issue(20)
    cli.apply(cli.settings()["text"].replace("[service]", f'[service]\ncertificate = "{certificate}"\ncertificate_key = "{key}"'))
    expect_checks(cli, "certificate-expiry warning")
    issue(2)
    expect_checks(cli, "certificate-expiry critical")
    certificate.unlink()
    expect_checks(cli, "certificate-expiry critical", "certificate-unreadable warning")
    issue(90)
    expect_checks(cli)


@case(seconds=120, needs=("sanctum",))
def test_smart(context):
    good = {"smart_status": {"passed": True}}
    worn = {**good, "nvme_smart_health_information_log": {"percentage_used": 95}}
    server = service(context, good=good, worn=worn, failing={"smart_status": {"passed": False}}, virtual={}).server
    found = expect_checks(server.cli, "disk-health critical", "disk-health warning")
    assert [one["subject"] for one in found] == ["failing", "worn"]

    # As in the packages: the script runs smartctl, and the service only reads the report.
    server.stop()
    script = """set -e; mount -t tmpfs run /run; mkdir /run/sanctum-smart
        "$0" /run/sanctum-smart/report.json; echo > "$1"; shift; exec "$@" """
    words = [str(ROOT / "packaging/smart-report"), str(context.directory / "tools/scan.json"), *server.command()]
    server.command = lambda: ["unshare", "--mount", "sh", "-c", script, *words]
    server.start()
    expect_checks(server.cli, "disk-health critical", "disk-health warning")

    server.stop()
    (context.directory / "tools/good.json").write_text("")
    script = script.replace("shift;", "touch -d yesterday /run/sanctum-smart/report.json; shift;")
    server.start()
    unknown = ["disk-health-unknown warning"] * 2
    found = expect_checks(server.cli, "disk-health critical", "disk-health warning", *unknown)
    assert [one["subject"] for one in found[2:]] == ["/mock/good", "disks"]
    assert "out of date" in found[3]["cause"]


@case(seconds=120, needs=("sanctum",))
def test_a_mute_survives_a_restart_but_not_an_escalation_or_its_end(context):
    place = small(context, 100 * MIB)
    server = service(context).server
    cli, mute = server.cli, ("health", "mute", "file-system-space")
    cli.create_device(Device("data", 16 * MIB, path=place / "data.img"))
    fill(place, 10 * MIB)
    expect_checks(cli, "file-system-space warning")
    for line, reason in {
        "--until=1d": "--reason",
        "--until=1d --reason=": "reason is empty",
        "--until=2020-01-01 --reason=x": "in the past",
        "--until=2y --reason=x": "more than a year",
        "/mistyped --until=1d --reason=x": "no such check",
    }.items():
        assert reason in sanctum(cli, *mute, *line.split()).stderr, line
    cli.run(*mute, str(place), "--until=1y", "--reason=Größere Platte")
    assert sanctum(cli, "health", "--nagios").stdout.startswith("SANCTUM OK - 1 muted problem")
    assert 'sanctum_health_check_muted{check="file-system-space"' in request(cli, "metrics")
    server.stop()
    server.start()
    assert "Größere Platte" in cli.table("health")
    fill(place, 0)
    expect_checks(cli, "file-system-space critical")
    cli.run(*mute, "--until=1h", "--reason=x")
    assert cli.run("health")["status"] == "ok"
    assert len(cli.run("health", "unmute", "file-system-space")) == 2
    assert "no such mute" in sanctum(cli, "health", "unmute", "file-system-space").stderr
    cli.run(*mute, "--until=6s", "--reason=x")
    expect_checks(cli, "file-system-space critical")


def test_promtool_accepts_the_rules_and_they_fire(tmp_path):
    series = {
        'up{job="sanctum",instance="c"}': 0,
        'sanctum_health_check{check="node-down",instance="a"}': 2,
        'sanctum_health_check{check="node-down",instance="b"}': 2,
        'sanctum_health_check{check="path-lost",instance="a"}': 1,
        'sanctum_filesystem_until_full_seconds{mountpoint="/soon"}': 86400,
        'sanctum_filesystem_until_full_seconds{mountpoint="/later"}': 30 * 86400,
    }
    names = ("Down", "HealthCritical", "HealthWarning", "FileSystemFillingUp")
    firing = {
        "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": "7h",
        "exp_samples": [{"labels": f'{{alertname="Sanctum{name}"}}', "value": 1} for name in names],
    }
    inputs = [{"series": name, "values": f"{value}+0x500"} for name, value in series.items()]
    test = {"interval": "1m", "input_series": inputs, "promql_expr_test": [firing]}
    (tmp_path / "test.yml").write_text(json.dumps({"rule_files": [str(RULES)], "tests": [test]}))
    for words in (("check", "rules", RULES), ("test", "rules", tmp_path / "test.yml")):
        done = run("promtool", *words)
        assert done.returncode == 0, done


@case(seconds=120, needs=("sanctum",))
def test_a_failed_flush_outlasts_the_fault(context):
    file = faulty(context, "disk")
    context = service(context)
    target = Target(ports.iqn("health"), (Lun(1, Device("data", 16 * MIB, path=file.path, cache="write-back")),))
    context.server.add_target(target)
    session = log_in(context, target)
    write(session, 0, b"x" * 4096).good()
    file.tell("fail sync EIO")
    session.run(scsi.synchronize_cache10())
    file.tell("heal")
    assert "a flush failed" in expect_checks(context.server.cli, "device-failed critical")[0]["cause"]


@case(seconds=120, needs=("sanctum",))
def test_long_a_full_file_system_does_not_hide_other_errors(context):
    file = faulty(context, "disk")
    context = service(context)
    cli, session = context.server.cli, serve(context, file.path)
    fill(file.path.parent, MIB)
    expect_checks(cli, "file-system-space critical")
    file.tell("fail read EIO")
    session.run(scsi.read10(0, 8), expect_in=4096).check(scsi.MEDIUM_ERROR, 0x11)
    expect_checks(cli, "device-failed critical", "file-system-space critical")
    file.process.kill()
    expect_checks(cli, "device-failed critical", "file-system-error warning", "file-system-space critical")
