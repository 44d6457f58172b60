"""Foreign programs against our target and tgt: counts, names and statuses are what they did and told."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path
from trace.support import capture, program, run, trace_file, trace_live

from harness import ports
from harness.model import MIB, Account, Authentication, Device, Lun, Target
from harness.runner import Context, Skip, case, expect, expect_equal
from harness.server import Server
from harness.tgt import TgtServer
from initiator import reservations as pr
from initiator import scsi
from wire.support import disk, log_in, pattern, read, serve, simple, write


def _tgt(context: Context) -> tuple[Server, Target]:
    """A tgt with one LUN."""
    if not TgtServer.available():
        raise Skip("tgt is not installed")
    server = TgtServer(context.directory / "tgt")
    context.cleanup.callback(server.stop)
    server.start()
    target = Target(ports.iqn("traced"), (Lun(1, Device(ports.unique("traced"), 32 * MIB)),))
    server.add_target(target)
    return server, target


def _both(context: Context) -> list[tuple[Server, Target]]:
    return [(context.server, disk(context)), _tgt(context)]


@case(seconds=60)
def test_inquiry_pages_are_named_as_iscsi_inq_asked(context: Context) -> None:
    """`iscsi-inq` of a page: the trace names the page, and every command has its answer; by file and live."""
    for server, target in _both(context):
        url = server.url(target.name, 1)

        def act(url: str = url) -> None:
            run("iscsi-inq", "-e", "1", "-c", "131", url)

        seen = [trace_file(context, capture(context, act, server.port)), trace_live(context, act, server.port)]
        for traced in seen:
            expect(traced.of("SCSI-Command", command="INQUIRY", page="83h/identification"), f"{traced.records}")
            expect_equal(traced.summary["unanswered"], 0, "unanswered")
            expect_equal(traced.summary["searches"], 0, "searches")
            expect_equal(traced.summary["connections"], 1, "connections")
            login = traced.of("Login-Request")[0]["fields"]["keys"]
            expect(f"TargetName={target.name}" in login, login)


@case(seconds=60)
def test_reads_are_counted_as_iscsi_perf_counts_them(context: Context) -> None:
    """As many READs are answered as `iscsi-perf` counts, within what was in flight when it was ended."""
    for server, target in _both(context):
        told: list[str] = []

        def act(server: Server = server, target: Target = target, told: list[str] = told) -> None:
            done = subprocess.run(
                ["timeout", "--signal=INT", "2", "iscsi-perf", "-m", "8", "-b", "8", "-t", "1",
                 server.url(target.name, 1)],
                stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=20, check=False,
            )  # fmt: skip
            told.append(done.stdout)

        traced = trace_live(context, act, server.port, "--summary")
        reads = {name: entry for name, entry in traced.summary["commands"].items() if name.startswith("READ(")}
        expect(reads, f"{traced.summary} {told}")
        answers = sum(entry["answers"] for entry in reads.values())
        figures = re.findall(r"iops average (\d+)", told[0])
        expect(figures, told[0])
        dropped = traced.summary["dropped"]
        context.note(f"{server.kind}: {answers} reads traced, {figures[-1]} IOPS told, {dropped} packets dropped")
        if dropped == 0 and traced.summary["gaps"] == 0:
            requests = sum(entry["requests"] for entry in reads.values())
            expect(requests - answers <= 8, f"{requests} asked, {answers} answered")
            # It ran for one second by its own clock, and counts what is answered.
            expect(0.7 < answers / max(1, int(figures[-1])) < 1.6, f"{answers} reads, {figures[-1]} told")
        expect_equal(sum(entry["errors"] for entry in reads.values()), 0, "errors")


@case(seconds=60)
def test_packets_from_before_the_interrupt_are_traced(context: Context) -> None:
    url = context.server.url(disk(context).name, 1)

    def act() -> None:
        run("qemu-img", "bench", "-f", "raw", "-c", "1500", "-d", "1", "-s", "512", url)

    commands = trace_live(context, act, context.server.port, "--summary", paused=True).summary["commands"]
    expect_equal(sum(entry["answers"] for name, entry in commands.items() if name.startswith("READ(")), 1500, "reads")


@case(seconds=60)
def test_writes_offsets_and_statuses(context: Context) -> None:
    """A long write with R2T, a read beyond the end, a reservation conflict: fields, sense and key masking."""
    target = disk(context)
    key = 0x1122334455667788

    def act() -> None:
        session = log_in(context, target, keys={"InitialR2T": "Yes", "ImmediateData": "No"})
        write(session, 64, pattern(512 * 512)).good()
        read(session, 64, 512)
        session.run(scsi.read16(1 << 40, 8), expect_in=4096)
        pr.register(session, key).good()
        pr.reserve(session, key, 1).good()
        other = log_in(context, target)
        write(other, 0, pattern(512))
        pr.clear(session, key).good()

    file = capture(context, act, context.server.port)
    traced = trace_file(context, file)
    command = traced.of("SCSI-Command", command="WRITE(10)", lba=64)[0]
    expect_equal(command["fields"]["blocks"], 512, "blocks")
    asked = [entry for entry in traced.of("R2T") if entry["itt"] == command["itt"]]
    sent = [entry for entry in traced.of("Data-Out") if entry["itt"] == command["itt"]]
    expect_equal(sum(entry["fields"]["length"] for entry in asked), 512 * 512, "bytes asked for")
    expect_equal(sum(entry["fields"]["length"] for entry in sent), 512 * 512, "bytes sent")
    beyond = traced.of("SCSI-Response", command="READ(16)", status="CHECK-CONDITION")
    expect("21h/00h" in beyond[-1]["fields"]["sense"], f"{beyond}")
    expect(traced.of("SCSI-Response", status="RESERVATION-CONFLICT", error=True), "a conflict")
    expect_equal(traced.summary["statuses"]["RESERVATION-CONFLICT"], 1, "conflicts")
    hidden = traced.of("SCSI-Command", command="PERSISTENT RESERVE OUT", action="register")[0]
    expect_equal(hidden["fields"].get("action-key", "(hidden)"), "(hidden)", "the key")
    expect(f"{key:016x}" not in traced.text, "a key is shown")
    shown = trace_file(context, file, "--show-keys")
    expect(f"{key:016x}h" in shown.text, "the key when asked for")
    wrong = trace_file(context, file, "--errors-only")
    expect(wrong.records and all(record["error"] for record in wrong.records), f"{wrong.records}")
    only = trace_file(context, file, "--itt", f"{command['itt']:x}", "--opcode", "write10")
    expect(all(record["itt"] == command["itt"] for record in only.records) and only.records, f"{only.records}")


@case(seconds=60, needs=("digests",))
def test_digests_are_found_and_recomputed(context: Context) -> None:
    """With digests agreed on at login nothing is wrong; also when the capture begins after the login."""
    target = disk(context)
    keys = {"HeaderDigest": "CRC32C", "DataDigest": "CRC32C"}
    sessions: list[object] = []

    def act() -> None:
        session = log_in(context, target, keys=keys)
        sessions.append(session)
        write(session, 0, pattern(4096)).good()
        read(session, 0, 8)

    def more() -> None:
        session = sessions[0]
        for lba in range(40):
            write(session, lba * 8, pattern(4096)).good()  # type: ignore[arg-type]
            read(session, lba * 8, 8)  # type: ignore[arg-type]

    whole = trace_file(context, capture(context, act, context.server.port))
    port = str(context.server.port)
    late = trace_file(context, capture(context, more, context.server.port), "--target-port", port)
    for traced in (whole, late):
        for name in ("header_digest_errors", "data_digest_errors", "unanswered"):
            expect_equal(traced.summary[name], 0, name)
    commands = late.commands()
    expect_equal(sum(count for name, count in commands.items() if name.startswith("READ(")), 40, f"{commands}")
    expect_equal(sum(count for name, count in commands.items() if name.startswith("WRITE(")), 40, f"{commands}")


@case(seconds=60, needs=("chap-md5",))
def test_secrets_do_not_come_out(context: Context) -> None:
    """A CHAP login: algorithm and name are shown, challenge and response never."""
    account = Account("traced", "secret-of-traced-16")
    target = serve(context, simple("traced", authentication=Authentication((account,))))
    url = context.server.url(target.name, 1, f"{account.user}%{account.secret}@")
    file = capture(context, lambda: run("iscsi-inq", url) and None, context.server.port)
    raw = file.read_bytes()
    challenge = re.search(rb"CHAP_C=(0x[0-9a-fA-F]+)", raw)
    response = re.search(rb"CHAP_R=(0x[0-9a-fA-F]+)", raw)
    assert challenge and response, "the capture has them"
    for words in ((), ("--show-keys",)):
        traced = trace_file(context, file, *words)
        expect("CHAP_N=traced" in traced.text and "CHAP_A=" in traced.text, "name and algorithm")
        for secret in (challenge.group(1), response.group(1)):
            expect(secret.decode()[2:] not in traced.text, "a secret is shown")
        expect("CHAP_R=(hidden)" in traced.text and "CHAP_C=(hidden)" in traced.text, "hidden")


@case(seconds=60)
def test_packets_cut_short_by_the_capture(context: Context) -> None:
    """A capture of the first 160 bytes of each packet: all commands and statuses are there all the same."""
    target = disk(context)

    def act() -> None:
        session = log_in(context, target)
        for lba in range(20):
            write(session, lba * 64, pattern(32768)).good()
            read(session, lba * 64, 64)

    traced = trace_file(context, capture(context, act, context.server.port, "-s", "160"))
    commands = traced.commands()
    reads = sum(count for name, count in commands.items() if name.startswith("READ("))
    writes = sum(count for name, count in commands.items() if name.startswith("WRITE("))
    context.note(f"{reads} reads, {writes} writes of 20 each, {traced.summary['missing_bytes']} bytes missing")
    expect(traced.summary["cut_short"] > 0, f"{traced.summary}")
    expect(reads >= 18 and writes >= 18, f"{commands} {traced.summary}")
    expect_equal(traced.summary["data_digest_errors"], 0, "digests")


@case(seconds=60)
def test_live_writes_a_file_for_its_owner_that_reads_the_same(context: Context) -> None:
    """--write: mode 0600, nothing overwritten, and the file tells what was told live."""
    target = disk(context)
    url = context.server.url(target.name, 1)
    file = context.directory / "written.pcap"
    live = trace_live(context, lambda: run("iscsi-inq", url) and None, context.server.port, "--write", str(file))
    expect_equal(file.stat().st_mode & 0o777, 0o600, "mode")
    again = trace_file(context, file, "--target-port", str(context.server.port))
    expect_equal(again.summary["pdus"], live.summary["pdus"], "PDUs")
    expect_equal(again.commands(), live.commands(), "commands")
    done = subprocess.run(
        [str(program(context)), "trace", "--interface", "lo", "--write", str(file), "--seconds", "1"],
        stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=20, check=False,
    )  # fmt: skip
    expect(done.returncode != 0 and "another name" in done.stderr, done.stderr)
    tcpdump = run("tcpdump", "-r", str(file), "-n", "-c", "3")
    expect("IP 127.0.0.1" in tcpdump, tcpdump)


@case(seconds=30)
def test_filters_by_host_and_lun(context: Context) -> None:
    """Other hosts' connections are not followed; other LUNs are not told."""
    target = disk(context)
    file = capture(context, lambda: run("iscsi-inq", context.server.url(target.name, 1)) and None, context.server.port)
    expect_equal(trace_file(context, file, "--host", "192.0.2.9").records, [], "another host")
    told = trace_file(context, file, "--lun", "1").records
    expect(told and all(record["lun"] == 1 for record in told), f"{told}")
    expect_equal(trace_file(context, file, "--lun", "7").records, [], "another LUN")
    one = trace_file(context, file, "--count", "1").records
    expect_equal(len(one), 1, "one line")


@case(seconds=30)
def test_what_is_no_capture_is_said_so(context: Context) -> None:
    """Text, nothing, a damaged file: an error in words, and what came before the damage is told."""
    target = disk(context)
    good = capture(context, lambda: run("iscsi-inq", context.server.url(target.name, 1)) and None, context.server.port)
    other = context.directory / "other"
    for content, words in ((b"", "empty"), (b"hello, world\n" * 20, "not in pcap or pcapng format")):
        other.write_bytes(content)
        traced = trace_file(context, other, good=False)
        expect(traced.code == 1 and words in traced.error, traced.error)
    raw = good.read_bytes()
    other.write_bytes(raw[: len(raw) - 7])
    expect(trace_file(context, other).of("Login-Request"), "the part that is whole")
    missing = trace_file(context, Path("/nonexistent/file"), good=False)
    expect_equal(missing.code, 1, missing.error)
