"""What a file costs that has the largest permitted size and is all mistakes."""

import random
import subprocess
import time
from pathlib import Path

from harness.model import MIB
from harness.runner import case
from wire.support import own, sanctum

MEMORY_MAX = 200 * MIB
#: Each command that reads a file, and the size limit of that file.
READERS = {
    "settings diff FILE": 8 * MIB,
    "apply FILE --to local --dry-run": 8 * MIB,
    "cluster role add garbage --file FILE": 64 * 1024,
    "chap add garbage --secret-file FILE": 1024,
}


def garbage(size):
    def repeated(piece, head=""):
        text = f"version = 1\n{head}"
        return (text + piece * ((size - len(text)) // len(piece))).encode()

    yield "random bytes", random.Random(1).randbytes(size)
    yield "random text", bytes(random.Random(2).choices(b"abc=[]{}.,\"' \n1#", k=size))
    yield "lone equals signs", repeated("=\n")
    yield "one key many times", repeated("a=1\n")
    yield "unknown keys", b"version = 1\n" + b"".join(b"k%07d=1\n" % n for n in range(size // 11 - 2))
    yield "unknown tables", repeated("[[a]]\n")
    yield "empty devices", repeated("[[iscsi.device]]\n")
    yield "nested arrays", repeated("[", "a=")
    yield "one dotted key", repeated("a.")
    yield "one long array", repeated("1,", "a=[")
    deep = b"".join(b"k%07d.a.a.a.a.a.a.a=1\n" % n for n in range(size // 52))
    yield "deep keys after comments", repeated("#" * 99 + "\n")[: size // 2] + b"\n" + deep
    yield "one long word", repeated("a")


def peak(pid):
    status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    return int(status["VmHWM"].split()[0]) * 1024


@case(needs=("sanctum",), seconds=600)
def test_garbage_is_refused_within_the_memory_bound(context):
    server, file = sanctum(own(context)), context.directory / "garbage"
    for reader, size in READERS.items():
        words = [server.cli.program, "--socket", server.cli.socket, *reader.replace("FILE", str(file)).split()]
        slowest = (0, "")
        for kind, content in garbage(size):
            file.write_bytes(content)
            begin = time.monotonic()
            done = subprocess.run(["prlimit", f"--data={MEMORY_MAX}", *words], capture_output=True, timeout=60)
            slowest = max(slowest, (time.monotonic() - begin, kind))
            if "chap" in reader and done.returncode == 0:
                server.cli.remove_account("garbage")
            else:
                assert done.returncode in (1, 2), (reader, kind, done.stderr[:500])
            assert len(done.stdout + done.stderr) < 20_000, (reader, kind)
            assert peak(server.pid()) < MEMORY_MAX, (reader, kind)
        context.note(f"{reader}: at most {slowest[0]:.2f} s ({slowest[1]})")
    context.note(f"peak of the service: {peak(server.pid()) // MIB} MiB")
