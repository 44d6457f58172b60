"""The units of the packages under systemd: they start, tell that they are ready, and come back whatever happens."""

from __future__ import annotations

import json
import os
import re
import shlex
import time
import tomllib
from typing import Any

from guest.machine import Guest
from harness import wait
from harness.model import MIB
from harness.runner import Context, case, expect, expect_equal
from packages.build import build
from packages.tree import fresh, needs_root
from qemu_tools.test_programs import run
from units.machine import booted, furnish

_SAN = "sanctum-san"
#: Under QEMU's own translation all takes many times as long.
_PATIENCE = 120
#: The kernel's process flags PF_MEMALLOC_NOIO and PF_LOCAL_THROTTLE.
_FLUSHER = 0x180000


def _is(guest: Guest, unit: str, name: str) -> str:
    return guest.run(f"systemctl show --value --property={name} {unit}").good().strip()


def _comes_back(guest: Guest, what: str, unit: str, trouble: str) -> float:
    """After some trouble the unit's service is another process, and ready."""
    before, begin = _is(guest, unit, "MainPID"), time.monotonic()
    guest.run(trouble, _PATIENCE).good()

    def is_back() -> bool:
        return _is(guest, unit, "ActiveState") == "active" and _is(guest, unit, "MainPID") not in ("0", before)

    try:
        wait.until(f"{unit} is back after {what}", is_back, _PATIENCE, step=0.5)
    except wait.TimedOut as late:
        said = guest.run(f"systemctl status --no-pager --lines=30 {unit}", _PATIENCE).output
        raise AssertionError(f"{late}\n{said}") from None
    return time.monotonic() - begin


def _setup(guest: Guest, *words: str) -> None:
    """Types what an administrator types, and what that says is next."""
    said = guest.run(shlex.join(["sanctum", "setup", "--non-interactive", *words]), _PATIENCE).good()
    steps = said.partition("Next steps:\n")[2]
    # Commands are indented by five spaces. The steps for the web console need a person.
    unattended = (step for step in re.split(r"\n(?=\d\. )", steps) if not re.search("first administrator|web console", step))
    first, last = (re.findall(r"^ {5}(\S.*)", step, re.MULTILINE) for step in unattended)
    guest.run(" && ".join(first + last), _PATIENCE).good()


def _secrets(value: Any) -> list[str]:
    if isinstance(value, dict):
        return [text for inner in value.values() for text in _secrets(inner)]
    return [value] if isinstance(value, str) and len(value) >= 12 else []


def _serves_a_physical_disk(guest: Guest) -> None:
    """One that belongs to the unit's user, as an administrator arranges it."""
    guest.run("truncate -s 16M /root/disk && losetup /dev/loop5 /root/disk && chown sanctum-san /dev/loop5").good()
    guest.run("sanctum device create block physical --path /dev/loop5", _PATIENCE).good()
    shown = guest.run("sanctum device show physical", _PATIENCE).good()
    expect(re.search(r"state +ready", shown), shown)


def _node_keeps_its_disk(guest: Guest, url: str) -> None:
    """What a node has attached and mounted is the whole host's, and goes on without the node's service."""
    unit = "sanctum-node"
    _setup(guest, "--role", "node", "--listen", "10.0.2.15:7262")

    def say(*words: str) -> Any:
        line = shlex.join(["sanctum", "--socket", "/run/sanctum/node/api.sock", "--output", "json", *words])
        return json.loads(guest.run(line, _PATIENCE).good())

    secret, target = url.partition("%")[2].partition("@")[0], url.split("/")[3]
    guest.run(f"umask 077; echo {secret} >/run/secret").good()
    words = ["--portal", "10.0.2.15:3260", "--lun", "0", "--via", "fuse"]
    words += ["--chap-user", "initiator", "--chap-secret-file", "/run/secret"]
    made = say("initiator", "connect", target, *words)["attachments"][0]
    node = made["status"]["device"]
    guest.run(f"mkfs.ext4 -qF {node} && mount {node} /mnt && echo kept >/mnt/file", _PATIENCE).good()
    process = say("initiator", "list")[0]["status"]["pid"]
    for what, trouble in {
        "a restart": f"systemctl restart {unit}",
        "kill -9": f"systemctl kill --kill-who=main --signal=KILL {unit}",
    }.items():
        _comes_back(guest, what, unit, trouble)
        expect_equal(
            guest.run("cat /mnt/file && echo more >>/mnt/new && sync /mnt/new").good(), "kept", f"after {what}"
        )
        expect_equal(say("initiator", "list")[0]["status"]["pid"], process, f"who serves the disk after {what}")
    guest.run("umount /mnt", _PATIENCE).good()
    say("initiator", "disconnect", made["attachment"]["id"])


def _san_is_protected(guest: Guest) -> bool:
    """Whether the SAN has the I/O flusher flag and OOM protection. No thread may have kept a capability."""
    process = f"/proc/{_is(guest, _SAN, 'MainPID')}"
    kept = guest.run(f"grep -hsE '^Cap(Inh|Prm|Eff|Amb)' {process}/task/*/status | cut -f2 | sort -u").good()
    expect_equal(kept.strip(), "0" * 16, "capabilities")
    is_flusher = int(guest.run(f"cat {process}/stat").good().split()[8]) & _FLUSHER == _FLUSHER
    expect_equal(int(guest.run(f"cat {process}/oom_score_adj").good()), -900 * is_flusher, "OOM protection")
    return is_flusher


def _lun(guest: Guest) -> tuple[str, list[str]]:
    """The SAN's LUN as libiscsi's programs take it from outside, and the secrets."""
    kept = tomllib.loads(guest.run("cat /var/lib/sanctum/san/secrets/secrets.toml").good())
    target = guest.run("sanctum target list --output json | tr ',' '\\n' | grep -o 'iqn[^\"]*' | head -n 1").good()
    guest.run(f"sanctum access add {target.strip()} allow --network 10.0.2.0/24", _PATIENCE).good()
    secrets = _secrets(kept)
    secret = guest.run("grep -A3 initiator /var/lib/sanctum/san/secrets/secrets.toml").good()
    mine = next(text for text in secrets if text in secret)
    return f"iscsi://initiator%{mine}@127.0.0.1:{guest.port}/{target.strip()}/0", secrets


@case(seconds=1800)
def test_services_under_systemd(context: Context) -> None:
    """A SAN, with a witness and a node beside it: set up, used, killed, frozen, upgraded, removed."""
    needs_root()
    with fresh(context) as tree:
        tree.apt("install", *tree.take(build(context, "0.1.0")))
        newer = tree.take(build(context, "0.1.1"))
        furnish(tree)
        with booted(context, tree) as guest:
            _story(context, guest, newer)


def _story(context: Context, guest: Guest, newer: list[str]) -> None:
    _setup(guest, "--address", "10.0.2.15", "--size", "40M")
    expect_equal(_is(guest, _SAN, "Type"), "notify", "how it tells that it is ready")
    expect("active (running)" in guest.run(f"systemctl status {_SAN}").good(), "systemctl status")
    driver = guest.run("sanctum --output json status | tr ',' '\\n' | grep driver").good()
    expect("uring" in driver, f"io_uring under the unit's filter: {driver}")

    url, secrets = _lun(guest)
    source = context.directory / "source.raw"
    source.write_bytes(os.urandom(40 * MIB))
    run("qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", source, url, seconds=_PATIENCE)

    def same(when: str) -> None:
        said = run("qemu-img", "compare", "-f", "raw", "-F", "raw", source, url, seconds=_PATIENCE)
        expect("identical" in said, f"contents {when}: {said}")

    _serves_a_physical_disk(guest)
    for what, trouble in {
        "a restart": f"systemctl restart {_SAN}",
        "kill -9": f"systemctl kill --signal=KILL {_SAN}",
        "a freeze": f"kill -STOP $(systemctl show --value --property=MainPID {_SAN})",
        "an upgrade": f"dpkg --install {shlex.join(newer)}",
    }.items():
        took = _comes_back(guest, what, _SAN, trouble)
        context.note(f"back after {what}: {took:.0f} s")
        same(f"after {what}")
    expect_equal(_is(guest, _SAN, "NRestarts"), "0", "restarts since the upgrade")

    _setup(guest, "--role", "witness", "--listen", "10.0.2.15:7261")
    guest.run("systemctl is-active sanctum-witness").good()
    _setup(guest, "--role", "branch")
    guest.run("sanctum branch status").good()
    expect(not _san_is_protected(guest), "a SAN without a node needs no protection from memory pressure")
    _node_keeps_its_disk(guest, url)
    _comes_back(guest, "a restart", _SAN, f"systemctl restart {_SAN}")
    expect(_san_is_protected(guest), "a SAN on a node is protected from memory pressure")
    journal = guest.run("journalctl --no-pager", _PATIENCE).good()
    expect("watchdog" in journal.lower(), "the journal tells why the frozen service was ended")
    secrets.append(guest.run("cat /var/lib/sanctum/san/people/setup-secret").good().strip())
    expect_equal([secret for secret in secrets if secret in journal], [], "secrets in the journal")

    guest.run("dpkg --remove sanctumd", _PATIENCE).good()
    expect(guest.run(f"systemctl is-active {_SAN}").code != 0, "the service ends with its package")
    guest.run("ls /var/lib/sanctum/san/images/disk0.img").good()
