"""An isolated host with systemd, on which commands run in a terminal."""

from __future__ import annotations

import contextlib
import os
import pty
import re
import select
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from cluster.machine import Machine
from harness import programs, wait
from manual.pages import ROOT

#: Upper bound of one command, in seconds.
TIMEOUT = 120.0
_ENVIRONMENT = ["env", "-i", "--chdir=/srv/home", "HOME=/srv/home", "PATH=/usr/sbin:/usr/bin", "NO_COLOR=1", "PAGER=cat"]

#: Gives the host its own /usr and /tmp, and the only units that its systemd can see.
_PREPARE = """set -e
mkdir -p /run/usr/upper /run/usr/work /run/systemd/system /run/units/service.d /srv/home /srv/log /run/source /run/programs
mount -t overlay -o lowerdir=/usr,upperdir=/run/usr/upper,workdir=/run/usr/work usr /usr
mount --bind "$1" /run/source
mount --bind "$2" /run/programs
mount -t tmpfs tmp /tmp
mount -t tmpfs cache /var/cache
mount -t tmpfs lists /var/lib/apt/lists
chmod 755 /var/lib/sanctum
cd /run/units
for target in default multi-user basic shutdown exit; do printf '[Unit]\nDefaultDependencies=no\n' > $target.target; done
printf '[Service]\nStandardOutput=append:/srv/log/%%N.log\n' > service.d/log.conf
for unit in sanctum-san sanctum-node sanctum-witness sanctum-branch sanctum-host sanctum-files@ sanctum-mon sanctum-mgr sanctum-osd@ postgresql postgresql@ smbd nmbd; do
    ln -s /lib/systemd/system/$unit.service .
done
ln -s /lib/systemd/system/sanctum-files.socket .
mkdir sanctum-files@.service.d
ln -s /dev/null sanctum-files@.service.d/log.conf
# A test machine can have a /dev/kvm on which no guest boots.
printf '[Service]\nEnvironment=LIBGUESTFS_BACKEND_SETTINGS=force_tcg\n' > sanctum-files@.service.d/emulate.conf
# The kernel identifies a loop device by its file's path, and all hosts share the kernel.
mkdir -p sanctum-node.service.d /run/sanctum/node
ln -s "$3/roles" /run/sanctum/node/roles
{
    printf '[Service]\nExecStart=\n'
    sed -n "/^ExecStart=/s|--run-dir [^ ]*|--run-dir $3|p" /run/source/systemd/sanctum-node.service
} > sanctum-node.service.d/run-dir.conf
"""

#: Does what installing the Debian packages does, without the time that it takes to build them.
_INSTALL = """set -e
cd /run/source
for program in sanctum sanctumd sanctum-backup sanctum-host; do
    touch /usr/bin/$program; mount --bind /run/programs/$program /usr/bin/$program
done
cp systemd/*.service systemd/*.socket /lib/systemd/system
for role in san witness branch; do cat systemd/unprivileged.conf >> /lib/systemd/system/sanctum-$role.service; done
systemd-sysusers "$PWD/debian/sanctumd.sysusers"
systemd-tmpfiles --create "$PWD/debian/sanctumd.tmpfiles"
"""


class Host:
    """A booted machine. Its systemd is not process 1, so it runs as root's user manager at the system manager's socket."""

    def __init__(self, machine: Machine, installed: bool) -> None:
        self.machine = machine
        self.home = machine.srv / "home"
        places = [str(ROOT / "packaging"), str(programs.directory()), machine.run_dir]
        machine.run(["sh", "-c", _PREPARE, "sh", *places])
        if installed:
            machine.run(["sh", "-c", _INSTALL])
        variables = ["XDG_RUNTIME_DIR=/run", "SYSTEMD_UNIT_PATH=/run/units", "SYSTEMD_LOG_TARGET=console"]
        generators = ["SYSTEMD_GENERATOR_PATH=/run/none", "SYSTEMD_ENVIRONMENT_GENERATOR_PATH=/run/none"]
        machine.start([*_ENVIRONMENT, *variables, *generators, "/lib/systemd/systemd", "--user"])
        ready = ["systemctl", "is-active", "default.target"]
        wait.until("systemd runs", lambda: machine.run(ready, check=False).returncode == 0, TIMEOUT)
        # Services of other users report their start here.
        machine.run(["chmod", "666", "/run/systemd/notify"])

    def words(self, line: str) -> list[str]:
        """The command line that runs a shell line on this host."""
        return self.machine.words([*_ENVIRONMENT, "sh", "-c", line])

    def check(self, line: str) -> str:
        """Runs a shell line that must succeed and asks nothing."""
        return self.machine.run([*_ENVIRONMENT, "sh", "-c", line], seconds=TIMEOUT).stdout

    def type(self, line: str, answer: Callable[[str], str | None]) -> str:
        """Runs a shell line in a terminal. `answer` gives the reply to a prompt, or `None` for other output."""
        ours, theirs = pty.openpty()
        words = ["setsid", "--ctty", "--wait", *self.words(line)]
        with contextlib.ExitStack() as cleanup:
            cleanup.callback(os.close, ours)
            process = cleanup.enter_context(subprocess.Popen(words, stdin=theirs, stdout=theirs, stderr=theirs))
            cleanup.callback(process.kill)
            os.close(theirs)
            output = _converse(ours, answer)
            code = process.wait(TIMEOUT)
        assert code == 0, f"{self.machine.label}# {line}\nexit code {code}:\n{output}"
        return output

    def write(self, name: str, content: str | bytes) -> Path:
        """Saves a file in the directory where commands run."""
        path = self.home / name
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        return path


def _converse(terminal: int, answer: Callable[[str], str | None]) -> str:
    """Reads a terminal until its last user has closed it."""
    output, answered, deadline = "", 0, time.monotonic() + TIMEOUT
    while True:
        assert select.select([terminal], [], [], max(0, deadline - time.monotonic()))[0], f"no end after:\n{output}"
        try:
            output += os.read(terminal, 65536).decode(errors="replace")
        except OSError:
            return re.sub(r"\x1b\[[0-9;?]*[a-zA-Z]|\r", "", output)
        if reply := answer(output[answered:].rpartition("\n")[2]):
            os.write(terminal, f"{reply}\n".encode())
            answered = len(output)
