"""Commands that remove LUNs or data ask on a terminal, and leave a cluster's LUN alone."""

import os
import pty
import subprocess

import pytest

from harness.cli import CommandFailed
from harness.runner import Context, case
from initiator import reservations as pr
from wire.clusters import Cluster, key
from wire.support import disk, log_in, sanctum


def _on_a_terminal(context: Context, answer: str, *words: str) -> str:
    """Runs a command that gets `answer` on its terminal; returns what it wrote there."""
    ours, theirs = pty.openpty()
    with open(ours, "r+b", buffering=0) as terminal, open(theirs, "r+b", buffering=0) as program:
        terminal.write(f"{answer}\n".encode())
        cli = sanctum(context).cli
        command = [cli.program, "--socket", cli.socket, *words]
        subprocess.run(command, stdin=program, stderr=program, stdout=subprocess.DEVNULL, timeout=60, check=True)
        program.write(b"END")
        shown = b""
        while not shown.endswith(b"END"):
            shown += os.read(ours, 4096)
    return shown.decode()


@case(needs=("sanctum",))
def test_a_terminal_is_asked_first(context: Context):
    cli = sanctum(context).cli
    target = disk(context)
    lun = target.luns[0]
    device, image = lun.device.name, context.server.path_of(lun.device)
    remove = ("lun", "remove", target.name, str(lun.number))
    before = cli.settings()
    for words in (("target", "delete", target.name), remove):
        assert f"will lose LUN {lun.number}" in _on_a_terminal(context, "no", *words)
    assert cli.settings() == before
    _on_a_terminal(context, "yes", *remove)
    assert str(image) in _on_a_terminal(context, "", "device", "delete", device, "--delete-file")
    assert image.exists()
    assert "Delete" not in _on_a_terminal(context, "no", "device", "delete", device, "--delete-file", "--yes")
    assert not image.exists()


@case(needs=("sanctum",))
def test_the_lun_of_a_cluster_needs_force(context: Context):
    cli = sanctum(context).cli
    target = disk(context)
    lun = target.luns[0]
    assert Cluster(context, lun.device.name).enrol() == "ok"
    remove = ("lun", "remove", target.name, str(lun.number))
    before = cli.settings()
    for words in (("target", "delete", target.name), remove):
        with pytest.raises(CommandFailed, match=f"LUN {lun.number} .*a failover cluster uses it.*--force"):
            cli.run(*words, "--yes")
    assert cli.settings() == before
    cli.run(*remove, "--force")
    assert cli.device(lun.device.name).get("lun") is None


@case(needs=("sanctum", "aptpl"))
def test_the_data_of_a_reserved_cluster_disk_is_kept(context: Context):
    cli = sanctum(context).cli
    target = disk(context)
    device, session = target.luns[0].device.name, log_in(context, target)
    cluster = Cluster(context, device)
    assert cluster.enrol() == "ok"
    cluster.give(5, session)
    pr.register_and_ignore(session, key(5), aptpl=True).good()
    pr.reserve(session, key(5), pr.WRITE_EXCLUSIVE_REGISTRANTS).good()
    cli.run("lun", "remove", target.name, str(target.luns[0].number), "--force")
    with pytest.raises(CommandFailed, match="a node of a failover cluster has reserved it"):
        cli.run("device", "delete", device, "--delete-file")
    cli.run("device", "release", device)
    cli.run("device", "delete", device, "--delete-file")
