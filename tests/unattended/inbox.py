"""Starts `alert_sink` on a test host and reads what it has received."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

from harness import wait
from testbed.fabric import Node
from unattended import alert_sink

#: The file system that tests fill.
POOL = "/mnt/pool"


def relevant(items: list[Any]) -> list[Any]:
    """Leaves out the checks or events about the test machine's own disk, which may be nearly full."""
    return [item for item in items if item["subject"] == POOL or "% full" not in item["message"]]


class Inbox:
    """The sink ends with its host."""

    def __init__(self, host: Node, address: str, directory: Path) -> None:
        self.url = f"http://{address}:{alert_sink.HTTP_PORT}"
        server = f"--server={address}:{alert_sink.SMTP_PORT}"
        #: The options of `sanctum alert create` for mail to the sink.
        self.mail = ["--type=mail", server, "--tls=never", "--from=site@alerts.test", "--to=admin@alerts.test"]
        self._file = directory / "inbox.jsonl"
        host.start([sys.executable, "-I", alert_sink.__file__, str(self._file)])
        wait.until("the sink listens", self._file.exists, 30)

    def messages(self, path: str) -> list[Any]:
        """The requests for a URL path, or the mails for "mail"."""
        received = [json.loads(line) for line in self._file.read_text().split("\n")[:-1]]
        return [message for message in received if message["path"] == path]

    def test_message(self, path: str) -> Any:
        """The only message there that `sanctum alert test` has sent."""
        (message,) = [one for one in self.messages(path) if "Test of alert" in str(one["body"])]
        return message

    def events(self, path: str) -> list[Any]:
        """The events that a generic webhook has received, each with its time of arrival."""
        requests = self.messages(path)
        return relevant([event | {"arrived": one["time"]} for one in requests for event in one["body"]["events"]])

    def changes(self, path: str) -> list[tuple[str, str]]:
        """The code and state of each of those events."""
        return [(event["code"], event.get("state", "")) for event in self.events(path)]

    def mailed(self) -> list[Any]:
        """The events in the mails. Each paragraph starts with the time, severity and subject."""
        events = []
        for mail in self.messages("mail"):
            for paragraph in mail["body"].replace("\r\n", "\n").strip().split("\n\n"):
                _, severity, subject, *_ = paragraph.split()
                events.append({"severity": severity, "subject": subject, "message": paragraph, "arrived": mail["time"]})
        return relevant(events)
