"""`sanctum branch get --file` writes to what is at the path, as `curl -o` does."""

import os
import stat
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from branch.peerdist import sample
from branch.scene import Server
from branch.serving import Service
from branch.test_files import sanctum
from harness.runner import Context, case

DATA = sample(100_000)


def _get(context: Context, server: Server, file: Path):
    done = sanctum(context, "get", f"{server.url}/file", "--file", str(file))
    assert done.returncode == 0, done.stderr


@case(seconds=60)
def test_pipes_links_and_modes_are_kept(context: Context):
    server = Server(context)
    server.put("file", DATA)
    pipe, link, twin, real = (context.directory / name for name in ("pipe", "link", "twin", "real"))

    os.mkfifo(pipe)
    # Opened for writing too, so that neither side blocks in `open`.
    with pipe.open("r+b", buffering=0) as held, pipe.open("rb") as reader, ThreadPoolExecutor() as pool:
        piped = pool.submit(reader.read)
        with held:
            _get(context, server, pipe)
        assert piped.result() == DATA
    assert pipe.is_fifo()

    real.write_bytes(b"old")
    real.chmod(0o750)
    _get(context, server, real)
    assert (real.read_bytes(), stat.S_IMODE(real.stat().st_mode)) == (DATA, 0o750)

    link.symlink_to(real)
    twin.hardlink_to(real)
    for other_name in (link, twin):
        real.write_bytes(DATA * 2)
        _get(context, server, other_name)
        assert real.read_bytes() == DATA
    assert link.is_symlink()


class Redirector(Service):
    """Redirects by a table, and answers other requests with their path."""

    def __init__(self, table):
        self.table = table
        super().__init__()

    def answer(self, call):
        if call.path in self.table:
            call.respond(302, headers={"Location": self.table[call.path]})
        else:
            call.respond(200, call.path.encode())


@case()
def test_get_follows_redirections_and_keeps_the_password_to_the_first_server(context):
    mirror = context.cleanup.enter_context(Redirector({}))
    table = {"/a/B%C3%BCro%201": "../b", "/b": f"{mirror.url}/c", "/loop": "/loop"}
    first = context.cleanup.enter_context(Redirector(table))
    file = context.directory / "file"
    done = sanctum(context, "get", f"http://anna:p%40ss@{first.address}/a/Büro 1#top", "--file", str(file))
    assert (done.returncode, file.read_bytes()) == (0, b"/c"), done.stderr
    assert [seen.headers.get("authorization") for seen in first.requests] == ["Basic YW5uYTpwQHNz"] * 2
    assert "authorization" not in mirror.requests[0].headers
    assert "more than 20 times" in sanctum(context, "get", f"{first.url}/loop", "--file", str(file)).stderr
