"""The page about LUN backups."""

import json
import shutil

from manual import pages

IMAGES = "/var/lib/sanctum/san/images"


def test_backup(site, tmp_path):
    set_up = pages.commands("san", "Set up the SAN")
    site.follow(set_up)
    san = site.host("san1")
    for name in ("data", "logs", "recovery"):
        san.check(f"sanctum lun create {name} --size 16M --initiator iqn.2026-01.com.example:{name}")
    san.check(f"dd if=/dev/urandom of={IMAGES}/data.img bs=1M seek=7 count=2 conv=notrunc,fsync")
    digest = san.check(f"sha256sum <{IMAGES}/data.img")
    commands = pages.commands("backup")
    lost = commands.index(pages.commands("backup", "Restore on a new host")[0])
    site.follow(commands[:lost])
    assert san.check(f"sha256sum <{IMAGES}/data-restored.img") == digest
    refused = san.check("! sanctum backup repository create lost --path /tmp/lost --password-file password.txt 2>&1")
    assert "private /tmp" in refused

    password = san.check("cat password.txt")
    shutil.copytree(san.machine.srv / "backup", tmp_path / "backup")
    site.wipe("san1")
    site.follow(set_up)
    san = site.host("san1")
    shutil.copytree(tmp_path / "backup", san.machine.srv / "backup")
    san.write("password.txt", password)
    site.follow(commands[lost:])
    assert san.check(f"sha256sum <{IMAGES}/data.img") == digest
    assert san.check("sha256sum <restored/disk.img") == digest
    assert len(json.loads(san.check("sanctum backup list data --json"))) == 2
