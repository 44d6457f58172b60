"""The page about alerts."""

from manual import pages
from unattended.inbox import Inbox


def test_alerts(site, tmp_path):
    site.follow(pages.commands("san", "Set up the SAN"))
    server = site.fabric.node("server")
    site.switches[0].plug(server, "10.0.1.30/24")
    inbox = Inbox(server, "10.0.1.30", tmp_path)
    san = site.host("san1")
    san.write("slack-url.txt", f"{inbox.url}/slack\n")
    san.write("heartbeat-url.txt", f"{inbox.url}/heartbeat\n")
    outputs = site.follow(pages.commands("alerts"))
    assert "admins@example.com" in outputs["san1# sanctum alert list"]
    assert any("Test of alert" in request["body"]["text"] for request in inbox.messages("/slack"))
    san.write("alerts.toml", san.check("sanctum settings show") + pages.toml("alerts")[0])
    assert "operations@example.com" in san.check("sanctum settings diff alerts.toml")
