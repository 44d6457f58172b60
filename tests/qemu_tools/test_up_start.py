"""The beginning and the end of `cargo xtask up`, and the version of what it builds."""

import json
import re
import subprocess
from pathlib import Path

import pytest

from harness import ports, programs
from qemu_tools.test_programs import run
from qemu_tools.test_up_errors import up, xtask


def test_up_ends_with_a_link_that_creates_the_first_administrator(tmp_path):
    data = tmp_path / "data"
    try:
        link = up(data, "--portal", f"127.0.0.1:{ports.free_port()}").stdout.split()[-1]
        console, secret = link.split("#setup=")
        body = json.dumps({"secret": secret, "user": "anna", "password": "a long enough sentence"})
        session = json.loads(run("curl", "-sSk", "--noproxy", "*", "--json", body, f"{console}api/v1/setup"))
        assert session["role"] == "administrator"
        assert secret not in (data / "sanctumd.log").read_text()
        assert up(data).stdout.split()[-1] == console
    finally:
        xtask("down", "--data-dir", data)


@pytest.mark.parametrize(
    ("node", "cause"), [(None, "cannot run node"), ("v18.19.0", "v18.19.0 is installed"), ("v26.1.0", "cannot run npm")]
)
def test_a_missing_prerequisite_is_named_before_cargo_runs(tmp_path, node, cause):
    if node:
        (tmp_path / "node").write_text(f"#!/bin/sh\necho {node}\n")
        (tmp_path / "node").chmod(0o755)
    start = programs.target_dir() / "debug/xtask-start"
    variables = {"PATH": str(tmp_path), "CARGO_MANIFEST_DIR": str(tmp_path)}
    done = subprocess.run([start, "up"], env=variables, capture_output=True, text=True, timeout=30, check=False)
    assert done.returncode == 1
    assert cause in done.stderr
    assert "nodejs.org" in done.stderr


@pytest.mark.parametrize("name", ["sanctum", "sanctumd", "sanctum-backup"])
def test_the_version_names_a_commit(name):
    root = Path(__file__).parents[2]
    commit = re.fullmatch(rf"{name} \d+\.\d+\.\d+ \((.+)\)\n", run(programs.directory() / name, "--version"))[1]
    git = ["git", f"--git-dir={root}/.git"]
    if subprocess.run([*git, "rev-parse", "HEAD"], capture_output=True, check=False).returncode == 0:
        assert run(*git, "cat-file", "-t", commit) == "commit\n"
    else:
        assert commit == "unknown commit"
