"""Serves a LUN on Ceph through two gateways, and powers off its owner while a client writes.

Ceph, the gateways and the client run in network namespaces on this machine. The demo needs root and changes nothing
outside them. `cargo xtask demo ceph` builds the programs and runs this script.
"""

from __future__ import annotations

import argparse
import contextlib
import signal
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from ceph import cluster, network  # noqa: E402
from ceph.group import SECONDS, Gateway, Group  # noqa: E402
from ceph.load import Load  # noqa: E402
from harness import isolation, programs, wait  # noqa: E402
from harness.cli import CommandFailed  # noqa: E402
from harness.model import Device, Lun, Target  # noqa: E402
from testbed import fabric  # noqa: E402

_TARGET = Target("iqn.2026-11.com.example:data", (Lun(1, Device("data")),))


def _show(gateway: Gateway, line: str) -> None:
    print(f"{gateway}# sanctum {line}\n{gateway.cli.table(*line.split())}")


def _play(group: Group) -> None:
    first, second = group.gateways
    _show(first, "gateway status")
    print("== Create a LUN on one gateway; both serve it ==\n")
    _show(first, f"device create rbd data --pool {cluster.POOL} --size 64MiB")
    _show(first, f"target create {_TARGET.name}")
    _show(first, f"lun add {_TARGET.name} data --number 1")
    _show(first, f"access add {_TARGET.name} allow --network {network.EVERYTHING}")
    group.wait_for(_TARGET)
    _show(second, "target list")
    owner = group.owner(_TARGET)
    survivor = second if owner is first else first
    print("== A client writes through both gateways and verifies every block ==\n")
    with Load(group, _TARGET, hosts=1) as load:
        _show(survivor, "gateway status")
        print(f"client: {load}\n\n== {owner}, the LUN's owner, loses power ==\n")
        with owner.powered_off():
            load.progress()
            _show(survivor, "gateway status")
        print(f"client: {load} (it gives up a silent path after 3 s)\n\n== {owner} returns; the LUN moves back ==\n")
        owner.start()
        wait.until("the LUN moves back", lambda: group.owner(_TARGET) is owner, SECONDS, 0.5)
        load.recover()
        _show(survivor, "gateway status")
    print(f"client: {load}. No I/O failed, and the image in Ceph holds every acknowledged write.")


def main() -> int:
    """Runs the demo and returns the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--bin-dir", type=Path, default=programs.directory(), help="directory with the programs")
    parser.add_argument("--keep", action="store_true", help="keep the hosts running until Ctrl-C")
    options = parser.parse_args()
    if reason := fabric.available() or cluster.unavailable():
        sys.exit(f"demo: {reason}")
    programs.use(options.bin_dir)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with isolation.private_network(), network.bridge(), contextlib.ExitStack() as cleanup:
            directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="sanctum-demo-")))
            print("== Start Ceph and a group of two gateways ==\n")
            group = Group(cleanup.enter_context(cluster.Ceph(directory / "ceph", network.CEPH)), directory, cleanup)
            _play(group)
            if options.keep:
                print("\nThe gateways are still running. Press Ctrl-C to remove them. To manage one:")
                for gateway in group.gateways:
                    print(f"  {gateway.cli.program} --socket {gateway.cli.socket} gateway status")
                with contextlib.suppress(KeyboardInterrupt):
                    signal.pause()
    except (AssertionError, CommandFailed) as error:
        sys.exit(f"demo: {error}")
    except KeyboardInterrupt:
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
