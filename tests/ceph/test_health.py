"""Health checks, metrics and `doctor` on gateways."""

import json
import subprocess

from ceph import network
from ceph.cluster import USER
from ceph.group import SECONDS
from harness import programs, wait
from unattended import health_client


def expect_checks(gateway, *wanted):
    return health_client.expect_checks(gateway.cli, *wanted, cluster=True)


def metrics(gateway):
    text = health_client.request(gateway.cli, "metrics")
    subprocess.run(["promtool", "check", "metrics"], input=text, text=True, timeout=SECONDS, check=True)
    samples = (line.rsplit(" ", 1) for line in text.splitlines() if not line.startswith("#"))
    return {name.removeprefix("sanctum_").removesuffix("{}"): float(value) for name, value in samples}


def doctor(gateway, check="ceph"):
    """The verdict and text of each finding of one check."""
    words = [
        str(programs.directory() / "sanctum"),
        "doctor",
        "--json",
        "--disk-test=off",
        f"--data-dir={gateway.data_dir}",
    ]
    report = json.loads(gateway.node.run(words, check=False, seconds=SECONDS).stdout)
    return "\n".join(f"{one['verdict']}: {one['saw']}" for one in report["findings"] if one["check"] == check)


def test_a_dead_gateway_is_one_warning(group):
    first, second = group.gateways
    target = group.disk(second)
    owner = f'device_owner{{device="{target.luns[0].device.name}",gateway="gw1"}}'
    group.log_in(first, target)
    expect_checks(first)
    before = metrics(first)
    assert before["ceph_up"] == before['gateway_up{gateway="gw2"}'] == before['gateway_linked{gateway="gw2"}'] == 1
    assert before["ceph_latency_seconds"] > 0
    assert before["gateway_forwarded_commands_total"] > 0
    assert owner not in before

    second.kill()
    assert expect_checks(first, "gateway-down warning")[0]["subject"] == "gw2"
    after = metrics(first)
    assert (after[owner], after['gateway_up{gateway="gw2"}']) == (1, 0)
    assert after["gateway_takeovers_total"] == before["gateway_takeovers_total"] + 1

    first.cli.run("gateway", "drain", "gw2")
    second.start(SECONDS)
    expect_checks(first, "gateway-drained warning")
    assert metrics(first)['gateway_drained{gateway="gw2"}'] == 1
    first.cli.run("gateway", "resume", "gw2")
    expect_checks(first)


def test_doctor_tests_the_key_and_the_peer_port(group, context):
    gateway, ceph = group.gateways[0], group.ceph
    blocklist = ceph.run("ceph", "osd", "blocklist", "ls")
    assert doctor(gateway) == f"ok: client.{USER} can read pool rbd and blocklist clients"
    assert ceph.run("ceph", "osd", "blocklist", "ls") == blocklist
    assert f"ok: port {gateway.link.split(':')[1]} is in use by sanctumd" in doctor(gateway, "own-port")

    context.cleanup.callback(ceph.ceph, "auth", "import", "-i", str(ceph.keyring))
    ceph.ceph("auth", "caps", f"client.{USER}", "mon", "allow r", "osd", "profile rbd")
    assert doctor(gateway) == f"failure: client.{USER} may not blocklist clients"
    ceph.ceph("auth", "rm", f"client.{USER}")
    assert doctor(gateway).startswith("failure: cannot use Ceph: cannot authenticate")


def test_long_a_gateway_is_cut_from_ceph(group):
    first, second = group.gateways
    group.disk(first)
    expect_checks(first)
    with first.cut(network.CEPH):
        expect_checks(first, "ceph-unreachable critical")
        expect_checks(second, "gateway-down warning")
        assert metrics(first)["ceph_up"] == 0
        assert doctor(first).startswith("failure: cannot use Ceph")
    for gateway in group.gateways:
        expect_checks(gateway)


def test_long_the_peer_link_is_cut(group):
    first, second = group.gateways
    group.disk(first)
    with first.cut(network.PEERS):
        assert expect_checks(second, "gateway-unlinked warning")[0]["subject"] == "gw1"
        assert second.link in expect_checks(first, "gateway-unlinked warning")[0]["cause"]
    for gateway in group.gateways:
        expect_checks(gateway)


def test_long_ceph_is_slow(group):
    gateway = group.gateways[0]
    group.gateways[1].cli.run("gateway", "leave", "--yes")
    group.gateways[1].stop()
    expect_checks(gateway)
    # The OSD applies the delay about seven times in one heartbeat.
    option = ("config", "set", "osd", "osd_debug_inject_dispatch_delay_probability")
    group.ceph.ceph("config", "set", "osd", "osd_debug_inject_dispatch_delay_duration", "0.045")
    group.ceph.ceph(*option, "1")
    try:
        expect_checks(gateway, "ceph-slow warning")
    finally:
        group.ceph.ceph(*option, "0")
    expect_checks(gateway)


def test_long_no_gateway_can_open_an_image(group):
    name = group.disk().luns[0].device.name
    for gateway in group.gateways:
        gateway.stop()
    group.ceph.rbd("rename", name, "elsewhere")
    for gateway in group.gateways:
        gateway.start(SECONDS)
    for gateway in group.gateways:

        def causes(gateway=gateway):
            return [one["cause"] for one in health_client.checks(gateway.cli) if one["name"] == "lun-unavailable"]

        wait.until("the cause is known", lambda: "does not exist" in "".join(causes()), SECONDS, 0.25)
        assert expect_checks(gateway, "lun-unavailable critical")[0]["subject"] == name
    group.ceph.rbd("rename", "elsewhere", name)
    for gateway in group.gateways:
        expect_checks(gateway)
