"""The usage history under the packaged unit's sandbox."""

import json

from harness import wait
from manual import pages


def test_the_sandboxed_service_records_and_saves_its_history(site):
    site.follow(pages.commands("san", "Set up the SAN"))
    san = site.host("san1")
    request = "curl -s --unix-socket /run/sanctum/san/api.sock http://localhost/api/v1/host/history"
    points = wait.until("the first sample", lambda: json.loads(san.check(request))["points"], 60, 0.5)
    assert points[0]["cpu"] > 0
    assert points[0]["memory_used"] > 0
    san.check("systemctl stop sanctum-san")
    assert san.check("stat -c '%U %a %s' /var/lib/sanctum/san/history/*").split() == ["sanctum-san", "600", "78592"]
