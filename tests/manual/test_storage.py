"""The pages about the SAN, initiators, administration and troubleshooting."""

import json

from harness.runner import case
from manual import pages
from manual import site as sites
from packages.build import build


def output(outputs, text):
    return next(printed for typed, printed in outputs.items() if text in typed)


@case(seconds=600)
def test_install(context):
    """`tests/packages/test_repository.py` runs the commands of the apt repository."""
    packages, repository = build(context, "0.1.0"), pages.commands("install", "An apt repository")
    with sites.site(context.directory) as site:
        san = site.host("san1", installed=False)
        for package in packages:
            package.rename(san.home / package.name)
        outputs = site.follow(one for one in pages.commands("install") if one not in repository)
        assert "https://127.0.0.1:7260" in output(outputs, "setup")
        assert san.check("ps -o user:20= -C sanctumd").split() == ["sanctum-san"]
        san.check("cd /usr/share/doc/sanctumd && ls san.md reference/cli.md screenshots/dashboard.png")


def test_san(site):
    san = site.host("san1")
    san.check("qemu-img create -f vhdx old.vhdx 8M && qemu-io -c 'write -P 7 0 4k' old.vhdx")
    outputs = site.follow(pages.commands("san"))
    assert "read-only" in output(outputs, "access test")
    assert "archive" not in san.check("sanctum device list")
    url = "iscsi://10.0.2.10/iqn.2016-04.com.example:old/1"
    san.check(f"qemu-io -f raw -c 'read -P 7 0 4k' {url}")
    assert "beaf11" in san.check(f"iscsi-inq -e 1 -c 128 {url}")


def test_initiators(site):
    """`tests/units/test_multipath.py` runs the commands of `linux1`."""
    site.follow(pages.commands("san", "Set up the SAN"))
    site.follow(pages.starting("san", "sanctum lun create", "sanctum portal create"))
    outputs = site.follow(one for one in pages.commands("initiators") if one.host != "linux1")
    assert all(portal in output(outputs, "initiator sessions") for portal in ("10.0.2.10", "10.0.3.10"))
    account = f"{site.values['CHAP_USER']}%{site.values['CHAP_SECRET']}"
    url = f"iscsi://{account}@10.0.2.10/{site.values['TARGET_IQN']}/0"
    client = site.host("host1")
    client.check(f"iscsi-inq -i iqn.2026-01.com.example:linux1 {url}")
    client.check(f"! iscsi-inq -i iqn.2026-01.com.example:other {url}")
    client.check(f"! iscsi-inq -i iqn.2026-01.com.example:linux1 {url.replace(account + '@', '')}")


def test_administration(site):
    site.follow(pages.commands("san", "Set up the SAN"))
    site.host("desk").write("policy.toml", pages.file("administration", "policy.toml"))
    outputs = site.follow(pages.commands("administration"))
    assert "second storage network" in output(outputs, "settings history")
    assert "iqn." in output(outputs, "--on san1 target list")
    san = site.host("san1")
    assert [portal["name"] for portal in json.loads(san.check("sanctum portal list --json"))] == ["portal0"]
    san.write("alerts.toml", san.check("sanctum settings show") + pages.toml("alerts")[0])
    assert "operations@example.com" in san.check("sanctum settings diff alerts.toml")


def test_troubleshooting(site):
    site.follow(pages.commands("san", "Set up the SAN"))
    outputs = site.follow(pages.commands("troubleshooting"))
    assert "IOPS" in output(outputs, "--overwrite")
    assert "<html" in site.host("node1").check("cat report.html")
