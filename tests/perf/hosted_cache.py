"""How fast a hosted cache gives blocks, beside nginx that gives the same bytes as files.

Both have one core, and `wrk` another one. What nginx has are the very answers of the cache, each in a file.
"""

from __future__ import annotations

import http.client
import json
import os
import random
import subprocess
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from branch import messages
from branch.client import content_info
from branch.host import Host
from harness import wait
from harness.ports import free_port
from perf import plots
from perf.nginx import start_words
from perf.report import OURS, Measure, Section, cpu_seconds, in_turn, on_cores, random_file, stable

#: Ours over nginx's throughput, at least. The same of the processor time for a block: that is what counts where the client
#: is the limit, or others use the machine.
PROMISE = 0.8
SIZE = 128 << 20
#: Connections at once.
CONNECTIONS = (1, 16, 128)
SECONDS = 3
NGINX = "nginx"

#: wrk asks for what a file holds: a request a line, in hexadecimal digits. All connections ask for the same at about the same
#: time, as the machines of a branch do that get an update.
SCRIPT = """
local requests, asked, together = {}, 0, 1
function init(words)
  together = tonumber(words[2])
  for line in io.lines(words[1]) do
    requests[#requests + 1] = line:gsub("..", function(digits) return string.char(tonumber(digits, 16)) end)
  end
end
function request()
  asked = asked + 1
  return requests[math.floor((asked - 1) / together) % #requests + 1]
end
function done(summary, latency)
  local errors = summary.errors
  io.write(string.format('\\n{"requests": %d, "bytes": %d, "seconds": %f, "p50": %f, "p99": %f, "errors": %d}\\n',
    summary.requests, summary.bytes, summary.duration / 1e6, latency:percentile(50) / 1e3, latency:percentile(99) / 1e3,
    errors.connect + errors.read + errors.write + errors.status + errors.timeout))
end
"""

_NGINX = """
  sendfile on;
  keepalive_requests 1000000000;
  open_file_cache max=10000;
  server {{ listen {at}; root {files}; }}
"""


@dataclass
class Served:
    """Somebody who gives blocks."""

    name: str
    at: str
    #: Whose processor time counts.
    pid: int
    requests: Path


def _asked(at: str, head: str, body: bytes = b"") -> bytes:
    """A request as it travels."""
    length = f"Content-Length: {len(body)}\r\n" if body else ""
    return f"{head} HTTP/1.1\r\nHost: {at}\r\n{length}\r\n".encode() + body


def _filled(directory: Path) -> tuple[Host, str, list[bytes]]:
    """A hosted cache with blocks, and what each of these is asked for by."""
    content, package = directory / "content", directory / "package"
    content.mkdir()
    random_file(content / "large", SIZE)
    at = f"127.0.0.1:{free_port()}"
    contents = [{"path": "/", "directory": str(content)}]
    server = Host(directory / "server", mode="disabled", information="v1", publish={"listen": [at]}, content=contents)
    try:
        assert server.ask(f"export {package}", 120) is True
        info = content_info(f"http://{at}/large", 1)
    finally:
        server.stop()
    assert info is not None
    own = f"127.0.0.1:{free_port()}"
    with on_cores(1):
        hosted = {"listen": [own], "networks": ["127.0.0.0/8"], "announce": False}
        cache = Host(directory / "cache", mode="disabled", hosted=hosted)
    assert cache.ask(f"import {package}", 120) is True
    package.unlink()
    return cache, own, [messages.GetBlocks(one.identifier, ((index, 1),)).encode() for one, index in info.blocks()]


def _copied(own: str, questions: Sequence[bytes], files: Path) -> None:
    """Keeps each answer of the cache as a file."""
    files.mkdir()
    connection = http.client.HTTPConnection(own, timeout=20)
    for place, question in enumerate(questions):
        connection.request("POST", messages.PATH, question)
        answer = connection.getresponse().read()
        assert len(answer) > SIZE // len(questions), "the cache lacks a block"
        (files / str(place)).write_bytes(answer)
    connection.close()


def _written(path: Path, requests: Sequence[bytes]) -> Path:
    mixed = list(requests)
    random.Random(1).shuffle(mixed)
    path.write_text("".join(f"{one.hex()}\n" for one in mixed))
    return path


def write_posts(path: Path, at: str, bodies: Sequence[bytes]) -> Path:
    """Writes the file of requests that `SCRIPT` sends to the hosted cache at `at`."""
    return _written(path, [_asked(at, f"POST {messages.PATH}", body) for body in bodies])


def load(served: Served, script: Path, connections: int, seconds: int = SECONDS) -> tuple[dict[str, float], float]:
    """Asks for as much as comes for some seconds: what wrk says, and which share of its core it was busy."""
    words = [
        "wrk",
        "--threads",
        "1",
        "--connections",
        str(connections),
        "--duration",
        f"{seconds}s",
        "--script",
        str(script),
    ]
    before, begin = os.times(), time.monotonic()
    with on_cores(1, first=1):
        done = subprocess.run(
            [*words, f"http://{served.at}", "--", str(served.requests), str(connections)],
            capture_output=True,
            text=True,
            timeout=60,
            check=True,
        )
    took, after = time.monotonic() - begin, os.times()
    spent = after.children_user + after.children_system - before.children_user - before.children_system
    told: dict[str, float] = json.loads(done.stdout.splitlines()[-1])
    assert told["requests"] and not told["errors"], f"{served.name}: {done.stdout}"
    return told, spent / took


def measure(directory: Path, charts: Path, rounds: int) -> Section:
    """Few connections and many."""
    section = Section(
        "Hosted cache",
        f"Blocks of 64 KiB, {SIZE >> 20} MiB in all and in memory, over loopback: the server on one core, `wrk` on another. The blocks "
        "travel encrypted as they lie in the store, and all connections ask for the same ones at about the same time, as machines do "
        "that get an update; nginx has the same answers as files, and sends them without a copy (`sendfile`).",
        {
            "rate": Measure("throughput", "MB/s"),
            "cpu": Measure("processor time", "µs/block", 1, more=False),
            "p50": Measure("half of the answers within", "ms", 2, more=False),
            "p99": Measure("99 % of them within", "ms", 2, more=False),
            "client": Measure("client busy", "%"),
        },
        NGINX,
    )
    script = directory / "blocks.lua"
    script.write_text(SCRIPT)
    cache, own, questions = _filled(directory)
    nginx = None
    try:
        files = directory / "files"
        _copied(own, questions, files)
        stable(directory)
        ours = Served(OURS, own, cache.process.pid, write_posts(directory / "posts", own, questions))
        at = f"127.0.0.1:{free_port()}"
        words = start_words(directory, _NGINX.format(at=at, files=files))
        with on_cores(1):
            nginx = subprocess.Popen(words)
        worker = wait.until("nginx has a worker", lambda: _child(nginx.pid), 10)
        gets = [_asked(at, f"GET /{place}") for place in range(len(questions))]
        theirs = Served(NGINX, at, worker, _written(directory / "gets", gets))
        for connections in CONNECTIONS:
            case = f"{connections} connection{'s' if connections > 1 else ''}"
            runs = [lambda one=one: _run(section, case, one, script, connections) for one in (ours, theirs)]  # noqa: B023
            in_turn(rounds, runs)  # type: ignore[arg-type]
            section.promise(case, "rate", PROMISE)
            section.promise(case, "cpu", 1 / PROMISE, at_least=False)
    finally:
        cache.stop()
        if nginx is not None:
            nginx.terminate()
            nginx.wait(10)
    section.notes.append(section.client_limits())
    title = "Hosted cache: blocks of 64 KiB from one core"
    plots.bars(section, ["rate", "cpu"], charts / "branch-hosted.svg", title)
    return section


def _child(pid: int) -> int | None:
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    return int(children[0]) if children else None


def _run(section: Section, case: str, served: Served, script: Path, connections: int) -> None:
    spent = cpu_seconds(served.pid)
    told, busy = load(served, script, connections)
    spent = cpu_seconds(served.pid) - spent
    section.add(
        case,
        served.name,
        rate=told["bytes"] / told["seconds"] / 1e6,
        cpu=spent / told["requests"] * 1e6,
        p50=told["p50"],
        p99=told["p99"],
        client=busy * 100,
    )
