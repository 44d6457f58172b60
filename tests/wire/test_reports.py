"""Warnings before a change, and the places that errors name."""

import subprocess

from harness.runner import Context, case
from wire.support import disk, log_in, own, sanctum


def _run(context: Context, *words: str) -> str:
    """The standard error of a command."""
    cli = sanctum(context).cli
    command = [str(cli.program), "--socket", str(cli.socket), *words]
    return subprocess.run(command, input="", capture_output=True, text=True, timeout=60, check=False).stderr


@case(needs=("sanctum",))
def test_deleting_a_portal_in_use_warns(context: Context) -> None:
    context = own(context)
    log_in(context, disk(context))
    server = sanctum(context)
    name = server.cli.portals()[0]["name"]
    warning = _run(context, "portal", "delete", name)
    server.cli.add_portal(name, f"{server.host}:{server.port}")
    assert "closes 1 connection" in warning and "--group 1" in warning


@case(needs=("sanctum",))
def test_line_numbers_refer_to_the_users_file(context: Context) -> None:
    context = own(context)
    server, file = sanctum(context), context.directory / "policy.toml"
    server.cli.run("chap", "create", "own", "--generate")
    mistake = '[[iscsi.chap]]\nuser = "guest"\nsecret = "unknown"\n'
    file.write_text(f"version = 1\n{mistake}")
    error = _run(context, "apply", str(file), "--to", "local", "--dry-run")
    assert f"{file}: line 4, column 1: iscsi.chap[0].secret" in error
    # The stored file starts with a header.
    text = (server.data_dir / "settings/current.toml").read_text() + mistake
    file.write_text(text)
    assert f"line {len(text.splitlines())}," in _run(context, "settings", "apply", str(file))
