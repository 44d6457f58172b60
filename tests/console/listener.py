"""Takes mail and web requests, and writes down what it got: `listener.py ADDRESS FILE`. Mail at port 2525, web at 8080."""

from __future__ import annotations

import http.server
import socketserver
import sys
import threading
from pathlib import Path

ADDRESS, FILE = sys.argv[1], Path(sys.argv[2])
_writing = threading.Lock()


def note(text: str) -> None:
    """One line for each thing that came."""
    with _writing, FILE.open("a") as file:
        file.write(" ".join(text.splitlines()) + "\n")


class Mail(socketserver.StreamRequestHandler):
    """As much of SMTP (RFC 5321) as a sender needs."""

    def handle(self) -> None:
        """One connection."""
        self.wfile.write(b"220 listener\r\n")
        for line in iter(self.rfile.readline, b""):
            word = line.split()[0].upper()
            if word == b"EHLO":
                note(line.decode())
            if word == b"DATA":
                self.wfile.write(b"354 go on\r\n")
                lines = list(iter(self.rfile.readline, b".\r\n"))
                note("mail " + b"".join(lines).decode())
            self.wfile.write(b"221 bye\r\n" if word == b"QUIT" else b"250 listener\r\n")


class Web(http.server.BaseHTTPRequestHandler):
    """Takes what is posted."""

    def do_POST(self) -> None:
        """One request."""
        body = self.rfile.read(int(self.headers["content-length"])).decode()
        note(f"web {self.headers['authorization']} {body}")
        self.send_response(204)
        self.end_headers()


class Server(socketserver.ThreadingTCPServer):
    """Can be started again at once."""

    allow_reuse_address = True
    daemon_threads = True


mail = Server((ADDRESS, 2525), Mail)
threading.Thread(target=mail.serve_forever, daemon=True).start()
FILE.touch()
Server((ADDRESS, 8080), Web).serve_forever()
