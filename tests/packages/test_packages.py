"""Debian's packages in a fresh Debian: installed, upgraded, removed and purged, and what is stored stays."""

from __future__ import annotations

import json
import os
import re
import subprocess
import time
import tomllib
from typing import Any

from harness import ports, wait
from harness.model import MIB
from harness.runner import Context, case, expect, expect_equal
from packages.build import build
from packages.tree import Tree, fresh, needs_root
from qemu_tools.test_programs import run

_UNITS = "/lib/systemd/system"
_DATA = "/var/lib/sanctum/san"
#: What `systemd-analyze security` may say at most, in tenths: 0 is a cage, 100 none.
_EXPOSURE = {"san": 20, "witness": 20, "branch": 20, "node": 91, "host": 96}
#: Runs a program that others can find.
_NOTED = 'echo $$ >/run/service.pid; exec "$@"'


class Service:
    """The SAN's service of a tree, started as its unit says, for there is no service manager."""

    def __init__(self, tree: Tree, port: int) -> None:
        self.tree = tree
        self.port = port
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Starts it without privileges and waits until it answers."""
        text = self.tree.place(f"{_UNITS}/sanctum-san.service").read_text()
        command = re.findall(r"^ExecStart=(.+)$", text, re.MULTILINE)[-1].split()
        self.tree.run("install", "-d", "-o", "sanctum-san", "-g", "sanctum-san", "/run/sanctum", "/run/sanctum/san")
        user = ["--reuid=sanctum-san", "--regid=sanctum-san", "--init-groups", "--no-new-privs", "--bounding-set=-all"]
        with (self.tree.directory / "service.log").open("ab") as log:
            self.process = subprocess.Popen(
                self.tree.words(["sh", "-c", _NOTED, "sh", "setpriv", *user, "--inh-caps=-all", *command]),
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True,
            )  # fmt: skip
        wait.until("the service answers", self._answers, 30)

    def _answers(self) -> bool:
        assert self.process is not None and self.process.poll() is None, f"it ended: {self.log()}"
        return subprocess.run(self.tree.words(["sanctum", "status"]), capture_output=True, check=False).returncode == 0

    def log(self) -> str:
        """The end of what it said."""
        return (self.tree.directory / "service.log").read_text(errors="replace")[-2000:]

    def stop(self) -> None:
        """Ends it in order."""
        assert self.process is not None
        self.tree.run("sh", "-c", "kill $(cat /run/service.pid)")
        expect_equal(self.process.wait(60), 0, f"exit code of the service: {self.log()}")

    def say(self, *words: str) -> Any:
        """What the client answers in JSON; it finds the service by itself."""
        return json.loads(self.tree.run("sanctum", "--output", "json", *words))

    def lun(self) -> str:
        """The first LUN as libiscsi's programs take it."""
        secrets = tomllib.loads(self.tree.place(f"{_DATA}/secrets/secrets.toml").read_text())
        target = self.say("target", "list")[0]["name"]
        return f"iscsi://initiator%{_find(secrets, 'initiator')}@127.0.0.1:{self.port}/{target}/0"


def _find(value: Any, key: str) -> str:
    """The text under a key, wherever it is."""
    found = [_find(inner, key) for inner in value.values() if isinstance(inner, dict)]
    return str(value[key]) if isinstance(value.get(key), str) else next(filter(None, found), "")


def _units_are_tight(context: Context, tree: Tree) -> None:
    """systemd finds nothing wrong with the units, and little that they may do."""
    for role, most in _EXPOSURE.items():
        unit = f"{_UNITS}/sanctum-{role}.service"
        # Who has disks needs a thread for each command that waits for one.
        free = "TasksMax=infinity" in tree.place(unit).read_text().splitlines()
        expect_equal(free, role in ("san", "node"), f"{role} has as many threads as it needs")
        said = tree.run("systemd-analyze", "verify", "--man=no", unit)
        expect(f"sanctum-{role}" not in said, f"systemd-analyze verify: {said}")
        said = tree.run("systemd-analyze", "security", "--offline=true", "--no-pager", f"--threshold={most}", unit)
        level = re.search(r"exposure level for \S+: (\S+)", said)
        expect(level, f"systemd-analyze security: {said}")
        context.note(f"{role} {level[1] if level else ''}")


def _client_alone(tree: Tree, client: str) -> None:
    """The client's package brings the command with what shells and `man` know of it, and no service."""
    tree.apt("install", client)
    expect("sanctum" in tree.run("sanctum", "--version"), "the client runs")
    expect(not tree.place("/usr/bin/sanctumd").exists(), "no service")
    for file in ("bash-completion/completions/sanctum", "zsh/vendor-completions/_sanctum"):
        expect("SANCTUM_COMPLETE" in tree.place(f"/usr/share/{file}").read_text(), file)


@case(seconds=600)
def test_data_outlives_the_packages(context: Context) -> None:
    _life_cycle(context, "bookworm")


@case(seconds=600)
def test_data_outlives_the_packages_on_debian_13(context: Context) -> None:
    _life_cycle(context, "trixie")


def _life_cycle(context: Context, release: str) -> None:
    """Install, set up, store; upgrade (cut off in the middle), downgrade, remove, install again, purge."""
    needs_root()
    begin = time.monotonic()
    old, new = build(context, "0.1.0"), build(context, "0.1.1")
    context.note(f"packed in {time.monotonic() - begin:.0f} s")
    port = ports.free_port("127.0.0.1")
    with fresh(context, release) as tree:
        older, newer = tree.take(old), tree.take(new)
        _client_alone(tree, older[0])
        said = tree.apt("install", older[1])
        expect("sanctum setup" in said, f"the next command is told: {said[-500:]}")
        _units_are_tight(context, tree)
        said = tree.run("sanctum", "setup", "--non-interactive", "--address", f"127.0.0.1:{port}", "--size", "64M")
        expect("systemctl enable --now sanctum-san\n" in said, f"what starts it: {said}")

        service = Service(tree, port)
        service.start()
        source = context.directory / "source.raw"
        source.write_bytes(os.urandom(64 * MIB))
        run("qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", source, service.lun())
        settings = service.say("settings", "show")
        console = tomllib.loads(settings["text"])["service"]["console"][0]
        expect("<!doctype html>" in run("curl", "--silent", "--insecure", f"https://{console}/").lower(), "the console")

        def all_is_there(when: str) -> None:
            service.start()
            expect_equal(service.say("settings", "show"), settings, f"settings {when}")
            same = run("qemu-img", "compare", "-f", "raw", "-F", "raw", source, service.lun())
            expect("identical" in same, f"contents {when}: {same}")
            service.stop()

        service.stop()
        tree.run("dpkg", "--unpack", *newer)
        all_is_there("while an upgrade is half done")
        tree.run("dpkg", "--configure", "--pending")
        expect("0.1.1" in tree.run("dpkg-query", "--show", "sanctumd"), "the new version")
        expect("sanctum-backup" in tree.run("sanctum-backup", "--version"), "the backup worker runs")
        all_is_there("after an upgrade")
        tree.apt("install", "--allow-downgrades", *older)
        all_is_there("after a downgrade")
        tree.apt("remove", "sanctum", "sanctumd")
        expect(not tree.place("/usr/bin/sanctumd").exists(), "the service is removed")
        tree.apt("install", *newer)
        all_is_there("after a removal and an installation")

        # Of somebody who runs the service without its units.
        own = tree.place("/var/lib/sanctum/images/own.img")
        own.parent.mkdir()
        own.write_text("data")
        said = tree.apt("purge", "sanctum", "sanctumd")
        expect(_DATA in said, f"what stays is told: {said[-500:]}")
        image = tree.place(f"{_DATA}/images/disk0.img")
        expect(image.read_bytes() == source.read_bytes(), "the image after a purge")
        left = sorted(path.name for path in tree.place(_DATA).iterdir())
        expect(set(left) <= {"images", "devices"}, f"after a purge there is {left}")
        expect(not tree.place("/var/lib/sanctum/witness").exists(), "what was never used goes")
        expect_equal(own.read_text(), "data", "what lies there by hand")
