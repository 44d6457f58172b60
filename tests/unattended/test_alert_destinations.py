"""`sanctum alert` and its form on a single host, with every type of destination."""

import json
import shutil

from console.site import site
from console.window import desk
from harness import programs, wait
from harness.runner import Skip, case
from unattended.inbox import Inbox

DESK = "10.44.0.2"
RSYSLOG = """
module(load="imudp")
module(load="imtcp")
input(type="imudp" port="514")
input(type="imtcp" port="514")
template(name="fields" type="string"
  string="%inputname%|%protocol-version%|%pri-text%|%hostname%|%app-name%|%msgid%|%msg%\\n")
action(type="omfile" file="LOG" template="fields")
"""


def refusal(host, *words):
    command = [str(programs.directory() / "sanctum"), "--socket", str(host.data / "api.sock"), "alert", *words]
    done = host.san.run(command, check=False)
    assert done.returncode != 0, words
    return done.stderr


@case(seconds=120)
def test_each_destination_gets_its_format_and_secrets_stay_hidden(context):
    with site(context) as host:
        inbox = Inbox(host.desk, DESK, context.directory)
        # Teams URLs are longer, and passwords can be shorter, than a CHAP secret.
        query = "?sig=" + "hush" * 100
        for kind in ("webhook", "slack", "teams", "discord", "ntfy", "heartbeat"):
            url = context.directory / "url.txt"
            url.write_text(f"{inbox.url}/{kind}{query}\r\n", encoding="utf-16")
            host.here("alert", "create", kind, f"--type={kind}", f"--url-file={url}", "--token-file=-", stdin="hush")
        host.here("alert", "create", "mail", *inbox.mail, "--user=anna", "--password-file=-", stdin='hush"ä')
        beats = wait.until("a heartbeat", lambda: inbox.messages(f"/heartbeat{query}"), 30)
        assert beats[0]["method"] == "GET"
        host.service.stop()
        host.serve()

        def tested(name, path):
            host.here("alert", "test", name)
            request = inbox.test_message(path + query)
            assert request["authorization"] == "Bearer hush"
            return request["body"]

        assert tested("webhook", "/webhook").keys() == {"host", "text", "events", "more"}
        assert "Test of alert" in tested("slack", "/slack")["text"]
        assert tested("discord", "/discord")["allowed_mentions"] == {"parse": []}
        assert tested("ntfy", "/")["topic"] == "ntfy"
        (card,) = tested("teams", "/teams")["attachments"]
        assert card["contentType"] == "application/vnd.microsoft.card.adaptive"
        assert "Test of alert" in card["content"]["body"][0]["inlines"][0]["text"]
        host.here("alert", "set", "mail", "--to=a@alerts.test, b@alerts.test")
        host.here("alert", "test", "mail")
        mail = inbox.test_message("mail")
        assert (mail["login"], mail["to"]) == (["anna", 'hush"ä'], "a@alerts.test, b@alerts.test")

        host.here("alert", "set", "slack", f"--url={inbox.url}/missing/hush")
        failure = refusal(host, "test", "slack")
        assert "404" in failure
        shown = [host.here(*words.split(), "--json") for words in ("alert list", "settings show", "event list")]
        assert "hush" not in "".join([failure, host.service.output(), *shown])
        for alert in json.loads(shown[0]):
            host.here("alert", "delete", alert["name"])
        assert "hush" not in (host.data / "secrets/secrets.toml").read_text()


@case(seconds=240)
def test_a_refused_recipient_does_not_stop_the_others(context):
    with site(context) as host:
        inbox = Inbox(host.desk, DESK, context.directory)
        (context.directory / "gone@alerts.test").write_text("550 no such user")
        full = context.directory / "full@alerts.test"
        full.write_text("452 mailbox full")

        def received(user, text):
            mails = [mail for mail in inbox.messages("mail") if f"{user}@alerts.test" in mail["recipients"]]
            return sum(text in mail["body"] for mail in mails)

        others = "--to=gone@alerts.test,full@alerts.test"
        host.here("alert", "create", "mail", others, *inbox.mail, "--severity=info", "--codes=user-added")
        # Only one event matches. A second one could be held back for the next message.
        host.add("marianne", "viewer")
        assert "recipient gone@alerts.test" in refusal(host, "test", "mail")
        assert received("admin", "Test of alert") == 1
        wait.until("the valid recipient has the event", lambda: received("admin", "marianne"), 60)
        full.unlink()
        wait.until("the repaired mailbox has the event", lambda: received("full", "marianne"), 60)
        wait.until("health names the recipient", lambda: "gone@" in host.here("health", check=False), 60, 1)
        assert [received(user, "marianne") for user in ("admin", "full", "gone")] == [1, 1, 0]
        host.here("alert", "set", "mail", "--to=admin@alerts.test")
        wait.until("the check clears", lambda: "gone@" not in host.here("health", check=False), 30, 1)


@case(seconds=120)
def test_bad_input_changes_nothing(context):
    with site(context) as host:
        host.here("alert", "create", "log", "--type=syslog", f"--server={DESK}")
        before = host.here("settings", "show")
        for line, reason in {
            f"create log --type=syslog --server={DESK}": "already exists",
            f"create a/b --type=syslog --server={DESK}": "letters, digits",
            "create a --type=mail": "`server`",
            f"create a --type=mail --server={DESK} --from=a@b --to=nobody": "not an email address",
            "create a --type=slack": "--url-file",
            f"create a --type=slack --url={DESK}/hook": "https://",
            f"create a --type=ntfy --url=http://{DESK}": "topic",
            f"set log --severity=info --server={DESK}:99999": "PORT",
            "set log --to=a@b": "does not apply",
            "test other": "does not exist",
        }.items():
            assert reason in refusal(host, *line.split()), line
        assert host.here("settings", "show") == before


@case(seconds=120)
def test_rsyslog_parses_the_messages(context):
    if not shutil.which("rsyslogd"):
        raise Skip("rsyslog is not installed")
    with site(context) as host:
        log, config = context.directory / "syslog", context.directory / "rsyslog.conf"
        log.touch()
        config.write_text(RSYSLOG.replace("LOG", str(log)))
        host.desk.start(["rsyslogd", "-n", "-iNONE", "-f", str(config)])
        wait.until("rsyslogd listens", lambda: host.desk.command("ss", "-4Hlntu").count(":514") == 2, 30)
        for protocol in ("udp", "tcp"):
            options = [f"--server={DESK}", f"--protocol={protocol}", "--severity=info"]
            host.here("alert", "create", protocol, "--type=syslog", *options)
            start = f"im{protocol}|1|daemon.info|san1|sanctum|settings-changed|"
            wait.until(start, lambda start=start: start in log.read_text(), 30)
        assert "create alert tcp" in log.read_text()


@case(seconds=300)
def test_long_an_undeliverable_alert_is_a_problem_and_loses_nothing(context):
    """The queue and the open problem also survive a restart."""
    with site(context) as host:
        inbox = Inbox(host.desk, DESK, context.directory)
        host.here("alert", "create", "good", "--type=webhook", f"--url={inbox.url}/good")
        host.here("alert", "create", "bad", "--type=webhook", f"--url={inbox.url}/missing", "--severity=info")
        wait.until("the other alert reports it", lambda: inbox.events("/good"), 60)
        assert "404" in host.here("health", check=False)
        assert "undeliverable" in host.here("alert", "list")
        state = host.data / "events/alerts.json"
        wait.until("it is saved", lambda: not json.loads(state.read_text())["host"]["host/good"]["queue"], 30)
        attempts = len(inbox.messages("/missing"))
        host.service.kill()
        host.serve()
        wait.until("three more attempts", lambda: len(inbox.messages("/missing")) >= attempts + 3, 60)
        host.here("alert", "set", "bad", f"--url={inbox.url}/repaired")
        wait.until("it is resolved", lambda: len(inbox.events("/good")) > 1, 90)
        assert inbox.changes("/good") == [("health-alert-undeliverable", state) for state in ("firing", "resolved")]
        assert sum("create alert bad" in event["message"] for event in inbox.events("/repaired")) == 1


@case(seconds=300)
def test_long_the_form_creates_tests_edits_and_deletes(context):
    with site(context) as host, desk(host) as browsers:
        inbox = Inbox(host.desk, DESK, context.directory)
        host.add("anna", "administrator")
        window = browsers.window("anna")
        window.open("/alerts")
        window.press("Create alert")
        fields = {"Name": "admins", "Server": f"{DESK}:2525", "From": "san@alerts.test", "To": "nobody"}
        for label, text in (fields | {"SMTP user": "san", "SMTP password": "hush"}).items():
            window.type(label, text)
        window.choose("Encryption", "None (port 25)")
        window.confirm("Create alert")
        window.sees("is not an email address")
        assert window.barriers() == []
        window.type("To", "a@alerts.test")
        window.confirm("Create alert")
        window.done()
        window.act("admins", "Edit")
        window.type("To", "b@alerts.test; c@alerts.test")
        window.confirm("Save")
        window.done()
        window.press("Send test")
        window.sees("Test message of admins sent")
        mail = inbox.test_message("mail")
        assert (mail["login"], mail["to"]) == (["san", "hush"], "b@alerts.test, c@alerts.test")
        assert window.barriers() == []
        window.act("admins", "Delete")
        window.confirm("Delete")
        window.sees("Create an alert to be notified")

        window.press("Create alert")
        window.type("Name", "chat")
        window.choose("Type", "Slack")
        window.type("URL", f"{inbox.url}/missing")
        window.confirm("Create alert")
        window.press("Send test")
        window.sees("HTTP status 404")
        assert window.unforeseen("/alerts") == []
