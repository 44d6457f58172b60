"""`sanctum bench` against our target and tgt: figures that hold together, what it refuses, and how it ends early."""

from __future__ import annotations

import json
import os
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path
from trace.support import program, trace_live
from typing import Any

from harness import ports
from harness.model import MIB, Account, Authentication, Device, Lun, Target
from harness.runner import Context, case, expect, expect_equal
from harness.tgt import TgtServer
from hostile.target import BLOCKS, BUSY, CONFLICT, FULL, Peer, Script, contents
from hostile.target import Target as Scripted
from hostile.target import Task as Command
from initiator import reservations as pr
from wire.support import disk, log_in, pattern, read, serve, simple, write


def _bench(context: Context, *words: str, env: dict[str, str] | None = None) -> tuple[int, dict[str, Any], str]:
    """Exit code, JSON, and what it said on standard error."""
    done = subprocess.run(
        [str(program(context)), "--output", "json", "bench", *words],
        stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60, check=False,
        env={**os.environ, **(env or {})},
    )  # fmt: skip
    return done.returncode, json.loads(done.stdout) if done.stdout else {}, done.stderr


def _measured(context: Context, *words: str) -> dict[str, Any]:
    code, report, error = _bench(context, *words)
    assert code == 0, f"exit {code}: {error}"
    return report


def _holds_together(line: dict[str, Any]) -> None:
    expect(line["commands"] > 0 and line["iops"] > 0, f"{line}")
    expect(line["p50_us"] <= line["p99_us"] <= line["p999_us"] <= line["max_us"], f"latencies {line}")
    bytes_a_second = line["iops"] * line["block_size"] / 1e6
    expect(abs(line["megabytes"] - bytes_a_second) < 0.01 * bytes_a_second + 0.1, f"throughput {line}")
    expect(0 < line["cpu_us"] * line["iops"] / 1e6 < 4, f"processor time {line}")


@case(seconds=90)
def test_the_standard_set_reads_only_and_agrees_with_a_trace(context: Context) -> None:
    """--profile on ours and tgt: five lines, nothing written; a trace counts the commands that it counts."""
    target = disk(context)
    session = log_in(context, target)
    before = pattern(64 * 512)
    write(session, 0, before).good()
    report = _measured(context, context.server.url(target.name, 1), "--profile", "--seconds", "1")
    shapes = [(line["access"], line["block_size"], line["depth"]) for line in report["lines"]]
    expect_equal(
        shapes,
        [("random", 4096, 1), ("random", 4096, 8), ("random", 4096, 32), ("sequential", 65536, 8),
         ("sequential", MIB, 4)],
        "the set",
    )  # fmt: skip
    for line in report["lines"]:
        _holds_together(line)
        expect_equal(line["pattern"], "read", "only reads")
    expect_equal(report["size"], 32 * MIB, "size")
    expect(read(session, 0, 64) == before, "contents")
    told: list[dict[str, Any]] = []
    words = (context.server.url(target.name, 1), "--seconds", "1", "--rate", "500", "--sessions", "2")

    def act() -> None:
        told.append(_measured(context, *words)["lines"][0])

    traced = trace_live(context, act, context.server.port, "--summary")
    counted = traced.summary["commands"]["READ(16)"]["answers"]
    expect(abs(counted - told[0]["commands"]) <= told[0]["unfinished"] + 2, f"traced {counted}, told {told[0]}")
    due = told[0]["commands"] + told[0]["unfinished"]
    expect(499 <= due <= 600 and told[0]["commands"] > 250, f"500 a second: {told[0]}")
    if TgtServer.available():
        _tgt(context)


def _tgt(context: Context) -> None:
    server = TgtServer(context.directory / "tgt")
    context.cleanup.callback(server.stop)
    server.start()
    target = Target(ports.iqn("bench"), (Lun(1, Device(ports.unique("bench"), 32 * MIB)),))
    server.add_target(target)
    line = _measured(context, server.url(target.name, 1), "--seconds", "1", "--depth", "8")["lines"][0]
    _holds_together(line)
    context.note(f"tgt {line['iops']:.0f} IOPS")


@case(seconds=60)
def test_nothing_is_overwritten_that_was_not_given_up(context: Context) -> None:
    """Without --overwrite, with a signature, beside registrations: refused, and contents stay; then it writes."""
    target = disk(context)
    url = context.server.url(target.name, 1)
    session = log_in(context, target)
    label = b"EFI PART" + pattern(504)
    write(session, 1, label).good()
    ext = bytearray(512)
    ext[56:58] = b"\x53\xef"
    write(session, 2, bytes(ext)).good()
    load = (url, "--pattern", "write", "--seconds", "1", "--size", "8M")
    for words, why in (
        ((), "--overwrite"),
        (("--overwrite",), "GPT, ext2/3/4"),
        (("--overwrite", "--destroy", "GPT"), "ext2/3/4"),
        (("--overwrite", "--destroy", "everything"), "GPT"),
    ):
        code, _, error = _bench(context, *load, *words)
        expect(code != 0 and why in error, f"{words}: {code} {error}")
        expect(read(session, 1, 1) == label, "contents")
    pr.register(session, 7).good()
    code, _, error = _bench(context, *load, "--overwrite", "--destroy", "GPT", "--destroy", "ext2/3/4")
    expect(code == 4 and "registered" in error, f"{code} {error}")
    pr.register(session, 0, 7).good()
    report = _measured(context, *load, "--overwrite", "--destroy", "GPT", "--destroy", "ext2/3/4")
    _holds_together(report["lines"][0])
    expect(read(session, 1, 1) != label, "it was written")
    # Beyond what it may use, nothing changed.
    expect(read(session, 8 * MIB // 512, 64) == bytes(64 * 512), "beyond --size")


class _NoKeys(Script):
    """READ KEYS does not end with a list of keys, but as `answer` says."""

    def __init__(self, answer: Callable[[Peer, Command], None]) -> None:
        self.answer = answer

    def command(self, peer: Peer, task: Command) -> bool:
        if task.opcode != 0x5E:
            return False
        self.answer(peer, task)
        return True


@case(seconds=60)
def test_registrations_that_are_not_told_are_not_taken_for_none(context: Context) -> None:
    """Only a target that does not know the command has none; whatever else it answers, nothing is written."""

    def written(answer: Callable[[Peer, Command], None]) -> tuple[bool, int, str]:
        with Scripted(script=_NoKeys(answer)) as target:
            url = f"iscsi://{target.address()}/{target.name}/0"
            code, _, error = _bench(context, url, "--pattern", "write", "--overwrite", "--seconds", "1")
            return target.disk != contents(0, BLOCKS), code, error

    for name, answer in (
        ("busy", lambda peer, task: peer.respond(task, BUSY)),
        ("task set full", lambda peer, task: peer.respond(task, FULL)),
        ("conflict", lambda peer, task: peer.respond(task, CONFLICT)),
        ("not ready", lambda peer, task: peer.check(task, 2, 0x0401)),
        ("no data", lambda peer, task: peer.data_in(task, b"")),
    ):
        wrote, code, error = written(answer)
        expect(code == 1 and "PERSISTENT RESERVE IN" in error and not wrote, f"{name}: {wrote} {code} {error}")
    wrote, code, error = written(lambda peer, task: peer.check(task, 5, 0x2000))
    expect(code == 0 and wrote, f"unknown command: {wrote} {code} {error}")


class _Narrow(Script):
    """A command window of eight."""

    def connected(self, peer: Peer) -> bool:
        peer.window = 8
        return False


@case(seconds=60)
def test_the_depth_told_is_the_one_that_was_reached(context: Context) -> None:
    """A target that takes eight commands at once is not measured at depth 64, and the text says so."""
    with Scripted(script=_Narrow()) as target:
        words = (f"iscsi://{target.address()}/{target.name}/0", "--depth", "64", "--seconds", "1")
        line = _measured(context, *words)["lines"][0]
        # The window moves on with a command's data, just before its status.
        expect(8 <= line["depth"] <= 9 and line["depth_wanted"] == 64, f"{line}")
        done = subprocess.run(
            [str(program(context)), "bench", *words],
            stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60, check=True,
        )  # fmt: skip
        expect("per session, not 64" in done.stdout, done.stdout)


@case(seconds=60)
def test_blocks_of_4096_mixed_and_digests(context: Context) -> None:
    """A LUN with blocks of 4 KiB; half a block is refused; digests when asked for."""
    target = disk(context, block_size=4096)
    url = context.server.url(target.name, 1)
    words = ("--pattern", "mixed", "--reads", "50", "--overwrite", "--seconds", "1", "--digests")
    report = _measured(context, url, *words, "--block-size", "8K", "--access", "sequential")
    _holds_together(report["lines"][0])
    expect_equal(report["logical_block"], 4096, "block")
    expect(report["agreed"]["data_digest"] and report["agreed"]["header_digest"], f"{report['agreed']}")
    code, _, error = _bench(context, url, "--block-size", "2K", "--seconds", "1")
    expect(code == 1 and "4096" in error, error)


@case(seconds=60)
def test_ctrl_c_ends_with_what_was_measured(context: Context) -> None:
    """SIGINT in the middle: exit 0, the figures until then, marked."""
    target = disk(context)
    process = subprocess.Popen(
        [str(program(context)), "--output", "json", "bench", context.server.url(target.name, 1), "--seconds", "50"],
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
    )  # fmt: skip
    context.cleanup.callback(process.wait)
    context.cleanup.callback(process.kill)

    def act() -> None:
        process.send_signal(signal.SIGINT)

    # Once commands pass, it measures.
    from harness import wait

    def is_busy() -> bool:
        status = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
        return int(status[11]) + int(status[12]) > 20

    wait.until("processor time", is_busy, 20)
    act()
    text, error = process.communicate(timeout=20)
    expect_equal(process.returncode, 0, error)
    report = json.loads(text)
    expect(report["interrupted"] and report["lines"][0]["interrupted"], f"{report}")
    expect(report["lines"][0]["commands"] > 0, f"{report}")


@case(seconds=60, needs=("chap-md5",))
def test_secrets_come_by_file_or_environment_never_by_url(context: Context) -> None:
    """CHAP: by file, by variable; in the URL refused and not repeated; a wrong one is refused by the target."""
    account = Account("bench", "secret-of-bench-16")
    target = serve(context, simple("bench", authentication=Authentication((account,))))
    url = context.server.url(target.name, 1, "bench@")
    file = context.directory / "secret"
    file.write_text(account.secret + "\nof the account bench\n")
    for words, env in (
        (("--chap-secret-file", str(file)), {}),
        ((), {"LIBISCSI_CHAP_PASSWORD": account.secret}),
    ):
        code, report, error = _bench(context, url, "--seconds", "1", *words, env=env)
        expect(code == 0 and report["lines"][0]["commands"] > 0, error)
        expect(account.secret not in json.dumps(report) + error, "the secret is shown")
    code, _, error = _bench(context, context.server.url(target.name, 1, f"bench%{account.secret}@"))
    expect(code == 2 and account.secret not in error and "other users" in error, f"{code} {error}")
    code, _, error = _bench(context, url, env={"LIBISCSI_CHAP_PASSWORD": "another-secret-16"})
    expect(code == 1 and "AuthenticationFailure" in error, f"{code} {error}")
    code, _, error = _bench(context, url)
    expect(code == 2 and "--chap-secret-file" in error, f"{code} {error}")


@case(seconds=60)
def test_errors_say_what_failed(context: Context) -> None:
    """No such host, nobody listening, no such target, no such LUN, a LUN too small."""
    target = disk(context)
    free = ports.free_port()
    for url, why in (
        (f"iscsi://no-such-host.invalid/{target.name}/1", "no-such-host.invalid"),
        (f"iscsi://127.0.0.1:{free}/{target.name}/1", f"127.0.0.1:{free}"),
        (context.server.url("iqn.2026-11.test:none", 1), "NotFound"),
        (context.server.url(target.name, 9), "LUN 9"),
        (f"iscsi://localhost:{context.server.port}/{target.name}", "iscsi://[user@]host"),
    ):
        code, _, error = _bench(context, url, "--seconds", "1")
        expect(code in (1, 2) and why in error, f"{url}: {code} {error}")
        expect("what" in json.loads(error), error)
    code, _, error = _bench(context, context.server.url(target.name, 1), "--size", "1K", "--seconds", "1")
    expect(code == 1 and "larger" in error, error)
    done = subprocess.run(
        [str(program(context)), "bench", context.server.url(target.name, 1), "--seconds", "1"],
        stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    expect("IOPS" in done.stdout and "negotiated" in done.stdout and done.returncode == 0, done.stdout + done.stderr)
    context.note(done.stdout.strip().splitlines()[-1])
