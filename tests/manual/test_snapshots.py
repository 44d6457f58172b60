"""The page about snapshots."""

import json

from manual import pages


def test_snapshots(site):
    site.follow(pages.commands("san", "Set up the SAN"))
    san = site.host("san1")
    for name in ("data", "logs", "recovery"):
        san.check(f"sanctum lun create {name} --size 16M --initiator iqn.2026-01.com.example:{name}")
    script = (pages.DOCS / "snapshots.md").read_text().split("```sh\n")[1].split("```")[0]
    # The site has no database host, so the script records its SSH commands.
    san.write("database", script.replace('ssh="ssh', 'exec >>/var/lib/sanctum/san/calls; ssh="echo'))
    site.follow(pages.commands("snapshots"))
    snapshots = {one["name"]: one for one in json.loads(san.check("sanctum snapshot list data --json"))}
    assert "monday" not in snapshots
    assert snapshots["before-upgrade"]["locked_until"]
    assert snapshots["tuesday"]["consistency"] == "frozen"
    calls = san.check("cat /var/lib/sanctum/san/calls").splitlines()
    assert [call.split()[-2] for call in calls] == ["--freeze", "--unfreeze"]
    assert "data-monday" in san.check("sanctum lun list recovery")
    san.write("schedule.toml", san.check("sanctum settings show") + pages.toml("snapshots")[0])
    assert "01:30" in san.check("sanctum settings diff schedule.toml")
