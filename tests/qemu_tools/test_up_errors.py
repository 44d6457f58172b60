"""`cargo xtask up` names the cause when it cannot end with a usable LUN."""

import re
import socket
import subprocess

from harness import ports, programs, wait


def xtask(*words):
    command = [*programs.xtask(), *map(str, words)]
    return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120, check=False)


def up(directory, *words):
    return xtask("up", "--bin-dir", programs.directory(), "--data-dir", directory, *words)


def test_missing_binaries_are_named(tmp_path):
    done = xtask("up", "--bin-dir", tmp_path / "missing", "--data-dir", tmp_path / "data")
    assert done.returncode != 0
    assert f"cannot run {tmp_path}/missing/sanctumd" in done.stderr


def test_a_bad_size_is_explained(tmp_path):
    done = up(tmp_path / "data", "--size", 1000)
    assert done.returncode != 0
    assert "sanctumd init failed: invalid size 1000" in done.stderr


def test_an_existing_directory_whose_port_is_in_use(tmp_path):
    data, port = tmp_path / "data", ports.free_port()
    try:
        first = up(data, "--portal", f"127.0.0.1:{port}")
        assert first.returncode == 0, first.stderr
        assert f"cargo xtask down --data-dir {data}" in first.stdout
        assert xtask("down", "--data-dir", data).returncode == 0
        with socket.create_server(("127.0.0.1", port)):
            second = up(data)
    finally:
        xtask("down", "--data-dir", data)
    assert second.returncode != 0
    assert "cannot listen" in second.stderr
    assert f"keeps its portal on port {port}" in second.stdout


def test_no_link_leads_to_another_program_on_the_console_port(tmp_path):
    data = tmp_path / "data"
    try:
        first = up(data, "--portal", f"127.0.0.1:{ports.free_port()}", "--size", "1G")
        assert first.returncode == 0, first.stderr
        port = int(re.search(r":(\d+)/#setup=", first.stdout)[1])
        assert xtask("down", "--data-dir", data).returncode == 0
        with socket.create_server(("127.0.0.1", port)):
            refused = up(data)
        assert refused.returncode != 0
        assert f"cannot listen on 127.0.0.1:{port}" in refused.stderr
        assert "#setup=" not in refused.stdout

        wait.until("the health check clears", lambda: "#setup=" in up(data).stdout, 30)
        command = re.search(r".*qemu-img info.*", first.stdout)[0]
        assert "virtual size: 1 GiB" in subprocess.check_output(["sh", "-c", command], text=True, timeout=30)
    finally:
        xtask("down", "--data-dir", data)


def test_no_link_leads_to_an_address_that_the_host_does_not_have(tmp_path):
    data = tmp_path / "data"
    try:
        first = up(data, "--portal", f"127.0.0.1:{ports.free_port()}")
        assert first.returncode == 0, first.stderr
        sanctum = [programs.directory() / "sanctum", "--socket", re.search(r"socket +(\S+)", first.stdout)[1]]
        command = [*sanctum, "host", "set", "--console", f"203.0.113.77:{ports.free_port()}"]
        changed = subprocess.run(command, capture_output=True, text=True, timeout=30, check=True)
        refused = up(data)
    finally:
        xtask("down", "--data-dir", data)
    cause = "this host does not have the address 203.0.113.77"
    assert cause in changed.stderr
    assert cause in refused.stderr
    assert refused.returncode != 0
    assert "#setup=" not in refused.stdout
