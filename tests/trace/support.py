"""Runs `sanctum trace`, beside tcpdump or on an interface, and reads its JSON lines."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from harness import wait
from harness.runner import Context, Skip
from harness.sanctum import SanctumServer


def program(context: Context) -> Path:
    """`sanctum`, beside the server under test or where the suite was told."""
    server = context.server
    if isinstance(server, SanctumServer):
        return server.programs / "sanctum"
    raise Skip("only beside our own server, whose programs are known")


@dataclass
class Traced:
    """What a trace told."""

    records: list[dict[str, Any]]
    summary: dict[str, Any]
    error: str = ""
    code: int = 0
    text: str = field(default="", repr=False)

    def of(self, pdu: str, **wanted: Any) -> list[dict[str, Any]]:
        """Records of a PDU whose fields have these values."""
        return [
            record
            for record in self.records
            if record["pdu"] == pdu
            and all((record.get(name) if name in record else record["fields"].get(name)) == value
                    for name, value in wanted.items())
        ]  # fmt: skip

    def commands(self) -> dict[str, int]:
        """Requests by command."""
        return {name: entry["requests"] for name, entry in self.summary["commands"].items()}


def _parsed(text: str, error: str, code: int) -> Traced:
    lines = [json.loads(line) for line in text.splitlines()]
    summary = lines.pop()["summary"] if lines and "summary" in lines[-1] else {}
    return Traced(lines, summary, error, code, text)


def trace_file(context: Context, file: Path, *words: str, good: bool = True) -> Traced:
    """A capture file, traced."""
    done = subprocess.run(
        [str(program(context)), "--output", "json", "trace", str(file), *words],
        stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    assert "panicked" not in done.stderr, done.stderr
    assert not good or done.returncode == 0, f"exit {done.returncode}: {done.stderr}"
    return _parsed(done.stdout, done.stderr, done.returncode)


def _told(process: subprocess.Popen[str], word: str) -> None:
    """Waits for a line on standard error: the packet socket stands then."""
    assert process.stderr is not None
    line = process.stderr.readline()
    assert word in line, f"{process.args}: {line}"


def trace_live(
    context: Context, act: Callable[[], None], port: int, *words: str, interface: str = "lo", paused: bool = False
) -> Traced:
    """Traces an interface while something is done. A `paused` tracer reads no packet before it is interrupted."""
    if os.geteuid() != 0:
        raise Skip("needs root for a packet socket")
    command = [str(program(context)), "--output", "json", "trace", "--interface", interface]
    process = subprocess.Popen(
        [*command, "--port", str(port), *words],
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
    )  # fmt: skip
    try:
        _told(process, "listening")
        if paused:
            process.send_signal(signal.SIGSTOP)
        act()
        process.send_signal(signal.SIGINT)
        process.send_signal(signal.SIGCONT)
        text, error = process.communicate(timeout=20)
    finally:
        process.kill()
        process.wait()
    assert process.returncode == 0, f"exit {process.returncode}: {error}"
    return _parsed(text, error, process.returncode)


def capture(context: Context, act: Callable[[], None], port: int, *words: str) -> Path:
    """What tcpdump captures while something is done."""
    if os.geteuid() != 0 or shutil.which("tcpdump") is None:
        raise Skip("needs root and tcpdump")
    file = context.directory / f"capture-{port}-{len(list(context.directory.iterdir()))}.pcap"
    process = subprocess.Popen(
        ["tcpdump", "-i", "lo", "-w", str(file), "-U", "--immediate-mode", "-B", "65536", *words,
         "tcp", "port", str(port)],
        stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True,
    )  # fmt: skip
    try:
        _told(process, "listening")
        act()
        wait.until("all packets", _settled(file), 10)
        process.send_signal(signal.SIGINT)
        process.communicate(timeout=20)
    finally:
        process.kill()
        process.wait()
    return file


def _settled(file: Path) -> Callable[[], bool]:
    seen: list[int] = []

    def look() -> bool:
        seen.append(file.stat().st_size if file.exists() else 0)
        return len(seen) > 15 and len(set(seen[-15:])) == 1 and seen[-1] > 24

    return look


def run(*words: str | Path, seconds: float = 30.0, good: bool = True) -> str:
    """A foreign program's output."""
    done = subprocess.run(
        [str(word) for word in words],
        stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace", timeout=seconds, check=False,
    )  # fmt: skip
    assert not good or done.returncode == 0, f"{words}: exit {done.returncode}: {done.stdout}{done.stderr}"
    return done.stdout + done.stderr
