"""`cargo xtask demo ceph`."""

import sys

from ceph import demo
from harness import programs


def test_long_demo(bridge, monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", ["demo", "--bin-dir", str(programs.directory())])
    assert demo.main() == 0
    assert "No I/O failed" in capsys.readouterr().out
