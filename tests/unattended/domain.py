"""An Active Directory domain controller (Samba) with LDAP, a KDC and DNS, on the standard ports.

It runs in the network namespace of the test file, or in a node of a fabric.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import shutil
import signal
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from harness.wait import until
from testbed.fabric import Node

DOMAIN = "corp.test"
REALM = DOMAIN.upper()
NETBIOS = "CORP"
BASE = "DC=corp,DC=test"
HOST = f"dc.{DOMAIN}"
#: The password of every account.
PASSWORD = "Test-only-password-1"


def require(*programs: str) -> None:
    """Skips the test unless it runs as root and the programs are installed."""
    if os.geteuid() != 0:
        pytest.skip("namespaces need root")
    if missing := [program for program in programs if shutil.which(program) is None]:
        pytest.skip(f"not installed: {', '.join(missing)}")


def run(*words: str | Path, stdin: str = "") -> str:
    """Runs a program that must succeed, and returns its output."""
    done = subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=400, check=False)
    assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
    return done.stdout


def issue_certificate(directory: Path, address: str) -> Path:
    """Creates an authority (`ca.pem`, returned) and its certificate for `address` (`server.pem`, `server.key`)."""
    directory.mkdir(parents=True, exist_ok=True)
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2".split()
    ca, key = directory / "ca.pem", directory / "ca.key"
    run(*new, "-subj", f"/CN=Test authority {secrets.token_hex(4)}", "-keyout", key, "-out", ca)
    names = ["-subj", f"/CN={HOST}", "-addext", f"subjectAltName=DNS:{HOST},IP:{address}"]
    files: list[str | Path] = ["-keyout", directory / "server.key", "-out", directory / "server.pem"]
    run(*new, *names, "-addext", "basicConstraints=CA:FALSE", "-CA", ca, "-CAkey", key, *files)
    return ca


class Daemon:
    """A server that runs in the foreground, in a process group of its own."""

    def __init__(self, words: Sequence[str | Path], log: Path, ports: Sequence[int], prefix: Sequence[str]) -> None:
        self._words, self._log, self._ports, self._prefix = words, log, ports, prefix
        self._process: subprocess.Popen[bytes] | None = None

    def _listening(self) -> list[bool]:
        sockets = run(*self._prefix, "ss", "-Hltn")
        return [f":{port} " in sockets for port in self._ports]

    def start(self) -> None:
        """Starts the server and waits until it listens."""
        with self._log.open("ab") as log:
            process = self._process = subprocess.Popen(
                [*self._prefix, *self._words], stdin=subprocess.PIPE, stdout=log, stderr=log, start_new_session=True
            )

        def ready() -> bool:
            assert process.poll() is None, self._log.read_text()
            return all(self._listening())

        until(f"{self._words[0]} listens", ready, 180, 0.3)

    def stop(self) -> None:
        """Kills the server, if it runs."""
        if process := self._process:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.communicate(timeout=30)
            self._process = None
            until(f"{self._words[0]} has closed its ports", lambda: not any(self._listening()), 30, 0.1)


class Domain(Daemon):
    """The controller of `corp.test`. Its DNS zone accepts only secure updates."""

    def __init__(self, directory: Path, address: str, node: Node | None) -> None:
        self.directory, self.address = directory, address
        self.config = directory / "etc/smb.conf"
        #: The arguments of `sanctum directory set`.
        self.flags = f"--domain {DOMAIN} --server {address} --bind-user sanctum"
        self.password = PASSWORD
        self.ca = issue_certificate(directory / "tls", address)
        #: For `KRB5_CONFIG` of a Kerberos client.
        self.krb5_conf = directory / "krb5.conf"
        self.krb5_conf.write_text(
            f"[libdefaults]\ndefault_realm = {REALM}\ndns_lookup_kdc = false\ndns_lookup_realm = false\n"
            f"dns_canonicalize_hostname = false\nrdns = false\n[realms]\n{REALM} = {{\nkdc = {address}\n}}\n"
        )
        words = ["env", f"KRB5_CONFIG={self.krb5_conf}", "samba", "-i", "-M", "single", "-s", str(self.config)]
        super().__init__(words, directory / "samba.log", (53, 88, 389, 636), node.words([]) if node else [])

    def provision(self) -> None:
        """Creates the domain's database."""
        options = {
            "interfaces": f"{self.address}/24",
            "bind interfaces only": "yes",
            "server services": "ldap, kdc, dns",
            "tls cafile": self.ca,
            "tls certfile": self.directory / "tls/server.pem",
            "tls keyfile": self.directory / "tls/server.key",
            "log file": self.directory / "log",
            "pid directory": self.directory,
            "ncalrpc dir": self.directory / "rpc",
            # Works on file systems without ACLs or extended attributes.
            "vfs objects": "dfs_samba4 acl_xattr xattr_tdb",
            "xattr_tdb:file": self.directory / "xattr.tdb",
        }
        self.config.parent.mkdir()
        self.config.touch()
        names = [f"--realm={REALM}", f"--domain={NETBIOS}", "--host-name=dc", f"--host-ip={self.address}"]
        flags = [f"--option={key}={value}" for key, value in options.items()]
        self.tool("domain", "provision", f"--targetdir={self.directory}", f"--adminpass={PASSWORD}", *names, *flags)
        # Provisioning copies the host's resolver as a forwarder. No query may leave the test.
        lines = self.config.read_text().splitlines(keepends=True)
        self.config.write_text("".join(line for line in lines if "dns forwarder" not in line))

    def tool(self, *words: str) -> str:
        """Runs `samba-tool` on the local database, such as `tool("group", "add", "admins")`."""
        return run(*self._prefix, "samba-tool", *words, "-s", self.config)

    def add_user(self, name: str) -> None:
        """Creates an account with `PASSWORD`."""
        self.tool("user", "create", name, PASSWORD)

    def modify(self, name: str, *lines: str) -> None:
        """Applies one LDIF record to a user or group. This is faster than `samba-tool`."""
        record = "\n".join([f"dn: CN={name},CN=Users,{BASE}", *lines, ""])
        run("ldbmodify", f"--configfile={self.config}", "-H", self.directory / "private/sam.ldb", stdin=record)

    def add_group(self, name: str, *members: str) -> None:
        """Creates a security group of users and groups."""
        self.modify(name, "changetype: add", "objectClass: group", f"sAMAccountName: {name}")
        self.set_members(name, *members)

    def set_members(self, name: str, *members: str) -> None:
        """Replaces the members of a group."""
        self.modify(
            name, "changetype: modify", "replace: member", *(f"member: CN={one},CN=Users,{BASE}" for one in members)
        )

    def disable(self, name: str) -> None:
        """Disables an account."""
        self.tool("user", "disable", name)

    def delete_user(self, name: str) -> None:
        """Deletes an account."""
        self.modify(name, "changetype: delete")

    def keytab(self, user: str) -> Path:
        """Exports the keys of the principal `user@CORP.TEST`."""
        path = self.directory / f"{user}.keytab"
        self.tool("domain", "exportkeytab", str(path), f"--principal={user}@{REALM}")
        return path


@contextlib.contextmanager
def domain(directory: Path, address: str = "127.0.0.1", node: Node | None = None) -> Iterator[Domain]:
    """A running controller. `directory` must have a short path, because it holds Unix sockets."""
    require("samba", "samba-tool", "openssl")
    controller = Domain(directory, address, node)
    controller.provision()
    try:
        controller.start()
        yield controller
    finally:
        controller.stop()
