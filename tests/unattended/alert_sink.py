"""An SMTP and HTTP server that writes each message to a file as a line of JSON. Run as `alert_sink.py FILE`.

A mail recipient is refused while a file with its address as the name exists beside FILE. That file holds the reply.
"""

from __future__ import annotations

import base64
import contextlib
import email
import email.policy
import http.server
import json
import socketserver
import sys
import threading
import time
from pathlib import Path

SMTP_PORT, HTTP_PORT = 2525, 8080
_writing = threading.Lock()


def _write(**message: object) -> None:
    with _writing, Path(sys.argv[1]).open("a") as file:
        file.write(json.dumps({"time": time.time(), **message}) + "\n")


class _Smtp(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        replies = {b"EHLO": b"250-sink\r\n250 AUTH PLAIN", b"AUTH": b"235 accepted", b"QUIT": b"221 bye"}
        login: list[str] = []
        recipients: list[str] = []
        self.wfile.write(b"220 sink\r\n")
        for line in self.rfile:
            verb, *arguments = line.split()
            if verb == b"AUTH":
                login = base64.b64decode(arguments[1]).decode().split("\0")[1:]
            if verb == b"RCPT":
                address = arguments[0].decode().removeprefix("TO:").strip("<>")
                with contextlib.suppress(FileNotFoundError):
                    self.wfile.write(Path(sys.argv[1]).with_name(address).read_bytes() + b"\r\n")
                    continue
                recipients.append(address)
            if verb == b"DATA":
                self.wfile.write(b"354 continue\r\n")
                data = b""
                while (part := self.rfile.readline()) not in (b".\r\n", b""):
                    data += part.removeprefix(b".")
                mail = email.message_from_bytes(data, policy=email.policy.default)
                headers = {"to": mail["to"], "subject": mail["subject"]}
                _write(path="mail", login=login, recipients=recipients, body=mail.get_content(), **headers)
            self.wfile.write(replies.get(verb, b"250 ok") + b"\r\n")


class _Http(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers.get("content-length", 0))) or "null")
        _write(path=self.path, method=self.command, authorization=self.headers["authorization"], body=body)
        self.send_response(404 if self.path.startswith("/missing") else 204)
        self.end_headers()

    def do_GET(self) -> None:
        self.do_POST()


def main() -> None:
    """Serves on all addresses of its network namespace."""
    smtp = socketserver.ThreadingTCPServer(("", SMTP_PORT), _Smtp)
    web = socketserver.ThreadingTCPServer(("", HTTP_PORT), _Http)
    threading.Thread(target=smtp.serve_forever, daemon=True).start()
    Path(sys.argv[1]).touch()
    web.serve_forever()


if __name__ == "__main__":
    main()
