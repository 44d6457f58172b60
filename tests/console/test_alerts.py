"""Whom the service tells of what happens: mail and web requests that arrive, and figures that Prometheus reads."""

from __future__ import annotations

import sys
from pathlib import Path

from console.site import site
from harness import wait
from harness.runner import Context, case, expect

DESK = "10.44.0.2"
ALERTS = f"""
[[alert]]
name = "admins"
severity = "info"
codes = ["settings-changed"]
[alert.mail]
server = "{DESK}:2525"
tls = "never"
from = "san@example.com"
to = ["a@example.com", "b@example.com"]

[[alert]]
name = "chat"
severity = "info"
codes = ["settings-changed"]
[alert.webhook]
url = "http://{DESK}:8080/hook"
token_file = "TOKEN"
"""


@case(seconds=90)
def test_people_are_told(context: Context) -> None:
    """A change comes as mail and as JSON, with its token; nobody is told of what they did not ask for."""
    with site(context) as there:
        got = there.directory / "got"
        there.desk.start([sys.executable, str(Path(__file__).with_name("listener.py")), DESK, str(got)])
        wait.until("the listener", got.exists, 10)
        token = there.directory / "token"
        token.write_text("a token\n")
        settings = there.directory / "settings.toml"
        settings.write_text(there.here("settings", "show") + ALERTS.replace("TOKEN", str(token)))
        there.here("settings", "apply", str(settings))
        there.here("token", "add", "unasked", "--role", "viewer")
        there.here("device", "create", "ram", "scratch", "--size", "16M")
        told = wait.until("both", lambda: text if (text := got.read_text()).count("\n") >= 3 else None, 30)
        mail = next(line for line in told.splitlines() if line.startswith("mail"))
        web = next(line for line in told.splitlines() if line.startswith("web"))
        expect("scratch" in mail or "settings" in mail, f"the mail: {mail}")
        expect("To: a@example.com" in mail and "Subject: [" in mail, f"its head: {mail}")
        expect("Message-ID: <" in mail and "MIME-Version: 1.0" in mail, f"headers that Gmail requires: {mail}")
        expect("EHLO " in told and "EHLO [" not in told, f"a host name in the greeting: {told}")
        expect(web.startswith("web Bearer a token") and '"code":"settings-changed"' in web, f"the request: {web}")
        expect("unasked" not in told, "of other events nobody is told")
        # Within the minute after a message nothing is sent; the service does not live to its end.
        there.here("device", "create", "ram", "later", "--size", "16M")
        wait.until("whom it has told is noted", (there.data / "events/alerts.json").exists, 10)
        assert there.service
        there.service.kill()
        there.serve()
        wait.until("what was left", lambda: got.read_text().count("later") >= len(("mail", "web")), 30)


@case(seconds=90)
def test_figures_for_prometheus(context: Context) -> None:
    """Each device with its target and LUN, sessions, portals; as OpenMetrics has it."""
    with site(context) as there:
        there.add("anna", "viewer")
        answer = there.signed_in("anna").ask("GET", "/metrics")
        expect("application/openmetrics-text" in answer.headers, answer.headers)
        lines = answer.body.splitlines()
        expect(lines[-1] == "# EOF", lines[-1])
        for wanted in (
            'sanctum_device_ready{device="disk0",target="iqn.',
            'sanctum_device_operations_total{device="disk0"',
            "sanctum_device_latency_seconds_bucket{",
            'sanctum_portal_listening{portal="portal0"} 1',
            'sanctum_portal_connections_served_total{portal="portal0"} 0',
        ):
            expect(any(line.startswith(wanted) for line in lines), f"{wanted} in {answer.body[:3000]}")
