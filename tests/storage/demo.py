"""Replicates the disks of two servers with a witness, and cuts the power of one while a VM writes on the other.

The hosts run in namespaces on this machine, and the demo needs root. `cargo xtask demo site` builds the programs and
runs this script.
"""

from __future__ import annotations

import argparse
import contextlib
import shlex
import signal
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from harness import programs  # noqa: E402
from harness.runner import Skip  # noqa: E402
from storage.load import Guest, create_vm, place  # noqa: E402
from storage.office import Host, Office, office  # noqa: E402


def _show(host: Host, line: str) -> None:
    print(f"{host}# sanctum {line}")
    print(host.run(line))


def _play(site: Office) -> None:
    first, second, _ = site.servers
    print("== A site of two servers and a witness ==\n")
    site.form(first, second, site.witness)
    _show(first, "site status")
    _show(first, "storage create --yes " + " ".join(f"--disk {host.disks.add()}" for host in (first, first, second, second)))
    _show(first, "storage status")
    print(f"== A VM on {second} writes all the time, and halts at its first I/O error ==\n")
    create_vm(second, "web")
    place("web", second, first)
    _show(second, "vm list")
    with Guest(second.machine, "web") as guest:
        print(f"== {first} loses power ==\n")
        first.power_off()
        print(f"The VM writes again after {guest.pause():.1f} s.\n")
        site.await_state("degraded")
        _show(second, "storage status")
        print(f"== {first} returns and catches up ==\n")
        began = time.time()
        first.boot()
        site.settle()
        _show(second, "storage status")
        print(f"The longest pause during the return was {guest.pause(began):.1f} s. The VM saw no I/O error.")


def main() -> int:
    """Runs the demo and returns the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--bin-dir", type=Path, default=programs.directory(), help="directory with the programs")
    parser.add_argument("--keep", action="store_true", help="keep the hosts running until Ctrl-C")
    options = parser.parse_args()
    programs.use(options.bin_dir)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with tempfile.TemporaryDirectory(prefix="sanctum-demo-") as directory, office(Path(directory)) as site:
            _play(site)
            if options.keep:
                shell = site.any.machine.words(["env", f"PATH={programs.directory()}:/usr/sbin:/usr/bin", "bash"])
                print(f"\nThe hosts are still running. Press Ctrl-C to remove them. For a shell on {site.any}:\n  {shlex.join(shell)}")
                with contextlib.suppress(KeyboardInterrupt):
                    signal.pause()
    except (AssertionError, Skip) as error:
        sys.exit(f"demo: {error}")
    except KeyboardInterrupt:
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
