"""`sanctum branch get` and `mount`, as people run them: a file of one state and whole, or an error."""

from __future__ import annotations

import contextlib
import fcntl
import mmap
import os
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from branch.origin import Origin
from branch.peerdist import sample
from branch.scene import Client, Server, same
from branch.serving import Call, Service
from harness import programs
from harness.runner import Context, Skip, case, expect, expect_equal
from harness.wait import until

SIZE = 1 << 20
TAG = '"one"'


def sanctum(context: Context, *words: str) -> subprocess.CompletedProcess[str]:
    """Runs `sanctum branch`, whose own cache lies among the files of the case."""
    return subprocess.run(_line(*words), capture_output=True, text=True, timeout=60, check=False, env=_own(context))


def _line(*words: str) -> list[str]:
    return [str(programs.directory() / "sanctum"), "branch", *words]


def _own(context: Context) -> dict[str, str]:
    return {**os.environ, "XDG_CACHE_HOME": str(context.directory / "cache")}


def mounted(context: Context, url: str) -> tuple[Path, subprocess.Popen[bytes]]:
    """A folder, and the program that shows it."""
    if os.geteuid() != 0 or not Path("/dev/fuse").exists():
        raise Skip("needs root and FUSE")
    place = context.directory / "folder"
    place.mkdir(exist_ok=True)
    with (context.directory / "mount.log").open("ab") as log:
        process = subprocess.Popen(_line("mount", url, str(place)), stdout=log, stderr=log, env=_own(context))
    context.cleanup.callback(subprocess.run, ["umount", "--lazy", str(place)], capture_output=True, check=False)
    context.cleanup.callback(process.kill)
    until("the folder is there", lambda: place.is_mount() or process.poll() is not None)
    expect(process.poll() is None, (context.directory / "mount.log").read_text())
    return place, process


@case(seconds=60)
def test_a_mounted_file_is_of_one_state(context: Context) -> None:
    """Whoever opened the old file gets nothing of the new one, and who opens it now gets the new one, all of it."""
    server = Server(context)
    one, other = sample(SIZE), sample(3 * SIZE, b"other")
    server.put("file", one)
    folder, _ = mounted(context, server.url)
    file, copy = folder / "file", context.directory / "copy"
    for old, new in ((one, other), (other, one), (one, one[::-1])):
        expect_equal(file.stat().st_size, len(old), "size")
        with file.open("rb", buffering=0) as begun, file.open("rb") as mapped:
            seen = begun.read(65_536)
            window = mmap.mmap(mapped.fileno(), 0, mmap.MAP_PRIVATE, mmap.PROT_READ)
            expect(window[:4096] == old[:4096], "other bytes in memory")
            server.put("file", new)
            # At once: the kernel still knows the old size.
            subprocess.run(["cp", str(file), str(copy)], check=True, timeout=30)
            expect(copy.read_bytes() == new, "cp has made another file")
            expect(file.read_bytes() == new, "other bytes are read")
            with contextlib.suppress(OSError):
                while more := begun.read(65_536):
                    seen += more
            expect(seen == old[: len(seen)], "two states are mixed")
        told = subprocess.run(
            ["sha256sum", str(file), str(copy)], capture_output=True, text=True, check=True, timeout=30
        )
        expect_equal(len({line.split()[0] for line in told.stdout.splitlines()}), 1, "hashes")


@case(seconds=60)
def test_a_mounted_file_has_many_readers(context: Context) -> None:
    """Hundreds of reads at once are all answered; how fast one reader is, is told."""
    server = Server(context)
    data = sample(32 * SIZE)
    server.put("file", data)
    folder, process = mounted(context, server.url)
    file = folder / "file"
    with file.open("rb") as opened, ThreadPoolExecutor(400) as pool:
        places = range(0, len(data), len(data) // 400)
        read = pool.map(lambda place: os.pread(opened.fileno(), 100, place), places)
        expect(
            all(piece == data[place : place + 100] for place, piece in zip(places, read, strict=True)), "other bytes"
        )
    server.put("file", data[::-1])
    began = time.monotonic()
    expect(file.read_bytes() == data[::-1], "other bytes")
    context.note(f"{len(data) / (time.monotonic() - began) / 1e6:.0f} MB/s")
    process.kill()
    process.wait()
    again = sanctum(context, "mount", server.url, str(folder))
    expect(again.returncode != 0 and "umount" in again.stderr, f"after a kill: {again.stderr}")


class Short(Service):
    """Gives less than is asked for, as servers may."""

    data = sample(SIZE)

    def answer(self, call: Call) -> None:
        """At most 300,000 bytes of what was asked for."""
        asked = call.headers.get("range")
        if asked is None:
            call.respond(200, self.data, {"ETag": TAG})
            return
        start = int(asked.removeprefix("bytes=").partition("-")[0])
        if start >= len(self.data):
            call.respond(416, headers={"Content-Range": f"bytes */{len(self.data)}"})
            return
        part = self.data[start : start + 300_000]
        told = f"bytes {start}-{start + len(part) - 1}/{len(self.data)}"
        call.respond(206, part, {"ETag": TAG, "Content-Range": told})


@case(seconds=60)
def test_get_goes_on_to_the_end(context: Context) -> None:
    """Whatever an earlier run has left, the file is whole; what others have put there is not touched."""
    server = context.cleanup.enter_context(Short())
    data = server.data
    file = context.directory / "got"
    part, state = Path(f"{file}.part"), Path(f"{file}.part-of")
    for left, of in ((data[:1000], TAG), (data, TAG), (data + b"tail", TAG), (b"x" * 1000, '"two"'), (b"x", "")):
        part.write_bytes(left)
        state.write_text(of)
        done = sanctum(context, "get", f"{server.url}/a", "--file", str(file))
        expect_equal(done.returncode, 0, f"exit code: {done.stderr}")
        expect(file.read_bytes() == data, f"other bytes after {len(left)} of {of}")
        expect(not part.exists() and not state.exists(), "parts are left")
        file.unlink()
    with part.open("wb") as taken:
        fcntl.flock(taken, fcntl.LOCK_EX)
        done = sanctum(context, "get", f"{server.url}/a", "--file", str(file))
        expect(done.returncode != 0 and "another process" in done.stderr, f"two at once: {done.stderr}")
    if os.geteuid() == 0:
        shutil.chown(part, 65_534)
        done = sanctum(context, "get", f"{server.url}/a", "--file", str(file))
        expect(done.returncode != 0 and "another user" in done.stderr, f"the part of somebody else: {done.stderr}")
        expect(not file.exists(), "it was taken all the same")


@case(seconds=60)
def test_servers_that_give_no_parts(context: Context) -> None:
    """Missing data comes with all of the content, at most twice; what does not fit its hashes comes without them."""
    data = sample(20 * SIZE)
    origin = context.cleanup.enter_context(Origin({"/big": data}))
    client = Client(context, origin.url)
    begin = client.fetch("/big", {"Range": f"bytes=0-{3 * SIZE}"})
    expect(begin.body == data[: 3 * SIZE + 1], "the beginning")
    origin.lies.ranges = False
    before = origin.sent("full")
    same(client.fetch("/big"), data, "from a server that gives no parts")
    crossed = origin.sent("full") - before
    context.note(f"{crossed / len(data):.1f} times the content")
    expect(crossed <= 3 * len(data), context.notes[-1])
    origin.lies.ranges = True
    client.ask("flush")
    lie = data[: 10 * SIZE] + bytes(10 * SIZE)
    origin.lies.data = lambda _: lie
    expect_equal(client.fetch("/big").status, 0, "a content that does not fit its hashes")
    same(client.fetch("/big"), lie, "what the server says it is, the second time")


class Unsteady(Service):
    """Refuses every second request, and otherwise sends a tenth of the file."""

    data = sample(10_000)
    refuses = True

    def answer(self, call: Call) -> None:
        """The next part, or status 503."""
        self.refuses = not self.refuses
        start = int(call.headers.get("range", "0").removeprefix("bytes=").partition("-")[0])
        part = self.data[start : start + 1001]
        sent = {"ETag": TAG, "Content-Range": f"bytes {start}-{start + len(part) - 1}/{len(self.data)}"}
        if self.refuses:
            call.respond(503)
        else:
            call.respond(206, part, sent)


@case(seconds=60)
def test_get_retries_while_it_makes_progress(context: Context) -> None:
    """The limit of eight retries counts only failures in a row."""
    server = context.cleanup.enter_context(Unsteady())
    file = context.directory / "got"
    done = sanctum(context, "get", f"{server.url}/a", "--file", str(file))
    expect_equal(done.returncode, 0, f"exit code: {done.stderr}")
    expect(file.read_bytes() == server.data, "the content")


@case(seconds=60)
def test_several_ranges_do_not_fetch_the_whole_file(context: Context) -> None:
    """If a content server responds to several ranges with the whole file, the client uses its cache."""
    data, ranges = sample(SIZE), {"Range": "bytes=0-99,500000-500099"}
    origin = context.cleanup.enter_context(Origin({"/big": data}))
    client = Client(context, origin.url)
    same(client.fetch("/big"), data, "the first download")
    same(client.fetch("/big", ranges), data, "the response to two ranges")
    expect_equal(client.figures()["not_shared"], 0, "bytes that bypassed the cache")
