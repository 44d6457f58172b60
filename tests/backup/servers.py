"""The programs that backups are tested against: restic, and rclone as a REST and S3 server."""

from __future__ import annotations

import contextlib
import http.client
import shutil
import subprocess
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from harness import ports, programs, wait

#: The servers' user and password, which are also the S3 access key and secret key.
USER, SECRET = "backup", "server-secret"


def debian(name: str) -> str:
    """Debian's restic or rclone."""
    return shutil.which(name) or pytest.skip(f"{name} is not installed")


def recent(name: str) -> str:
    """conda-forge's restic or rclone, which `cargo xtask test` installs."""
    path = programs.target_dir() / "backup-peers/bin" / name
    return str(path) if path.exists() else pytest.skip(f"{path} is not installed: it needs micromamba")


@contextlib.contextmanager
def _serve(words: list[str], port: int | None) -> Iterator[str]:
    port = port or ports.free_port()
    address = f"127.0.0.1:{port}"
    with subprocess.Popen([*words, "--addr", address, "--config", "", "--quiet"], stdin=subprocess.DEVNULL) as server:
        try:
            wait.listening("127.0.0.1", port, 60)
            yield address
        finally:
            server.kill()


@contextlib.contextmanager
def rest_server(directory: Path, *options: str, port: int | None = None) -> Iterator[str]:
    """Serves `directory` as a repository. Yields its URL."""
    directory.mkdir(exist_ok=True)
    words = [debian("rclone"), "serve", "restic", str(directory), "--user", USER, "--pass", SECRET, *options]
    with _serve(words, port) as address:
        yield f"{'https' if '--cert' in options else 'http'}://{address}/"


@contextlib.contextmanager
def s3_server(directory: Path) -> Iterator[str]:
    """Serves `directory`/bucket as a bucket. Yields its URL."""
    (directory / "bucket").mkdir(parents=True, exist_ok=True)
    with _serve([recent("rclone"), "serve", "s3", str(directory), "--auth-key", f"{USER},{SECRET}"], None) as address:
        yield f"http://{address}/bucket"


@contextlib.contextmanager
def faulty(url: str, fault: Callable[[str], int | None]) -> Iterator[str]:
    """A proxy for the server at `url`. `fault` gets "METHOD PATH" and can return a status that replaces the response."""

    class Handler(BaseHTTPRequestHandler):
        def forward(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            with contextlib.closing(http.client.HTTPConnection(urlsplit(url).netloc, timeout=60)) as server:
                server.request(self.command, self.path, body, dict(self.headers))
                response = server.getresponse()
                content = response.read()
            status = fault(f"{self.command} {self.path}")
            self.send_response_only(status or response.status)
            if content_range := response.getheader("Content-Range"):
                self.send_header("Content-Range", content_range)
            self.end_headers()
            self.wfile.write(b"" if status else content)

    for method in ("GET", "POST", "DELETE"):
        setattr(Handler, f"do_{method}", Handler.forward)
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{proxy.server_port}/"
        finally:
            proxy.shutdown()
