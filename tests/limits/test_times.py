"""What does not go on is not waited for without end."""

from __future__ import annotations

import socket

from harness import wait
from harness.runner import Context, case, expect
from initiator import scsi
from wire.support import connect, sanctum
from wire.test_failing import Bed


@case(seconds=90, needs=("sanctum",))
def test_silence_has_an_end(context: Context) -> None:
    """A login, a name server and a command on a disk from which nothing comes: ended, given up and told of in time."""
    bed = Bed(context)
    server, login = sanctum(bed.context), connect(bed.context)
    bed.file.tell("hold")
    bed.session.start(scsi.read10(0, 8), expect_in=8 * 512)
    bed.file.stuck()
    deaf = socket.create_server(("127.0.0.1", 0))
    context.cleanup.callback(deaf.close)
    server.cli.run("isns", "set", f"127.0.0.1:{deaf.getsockname()[1]}")

    def given_up() -> bool:
        return "no response within" in (server.cli.run("isns", "show")["isns"].get("reason") or "")

    wait.until("the name server given up", given_up, 30, step=0.5)
    expect(login.at_end(30), "the login is ended")
    wait.until("the command in the log", lambda: "slow command has not completed" in server.log.read_text(), 30)
    bed.file.tell("heal")
