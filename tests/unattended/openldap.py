"""An OpenLDAP server for `corp.test`."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

from testbed.fabric import Node
from unattended.domain import BASE, DOMAIN, PASSWORD, Daemon, issue_certificate, require, run

SERVICE = f"uid=sanctum,{BASE}"

# With `bind_anon_dn`, a bind with an empty password succeeds.
_CONFIG = """\
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/nis.schema
modulepath /usr/lib/ldap
moduleload back_mdb
moduleload ppolicy
allow bind_anon_dn
TLSCertificateFile {directory}/tls/server.pem
TLSCertificateKeyFile {directory}/tls/server.key
database mdb
suffix {base}
rootdn cn=root,{base}
rootpw {password}
directory {directory}
dbnosync
access to attrs=userPassword by * auth
access to * by users read by * auth
overlay ppolicy
"""


class OpenLdap(Daemon):
    """Has the same methods for accounts as `Domain`."""

    def __init__(self, directory: Path, address: str, node: Node) -> None:
        self.directory, self.address = directory, address
        self.ca = issue_certificate(directory / "tls", address)
        config = directory / "slapd.conf"
        config.write_text(_CONFIG.format(directory=directory, base=BASE, password=PASSWORD))
        words = ["slapd", "-d", "stats", "-f", str(config), "-h", f"ldap://{address} ldaps://{address}"]
        super().__init__(words, directory / "slapd.log", (389, 636), node.words([]))
        #: The arguments of `sanctum directory set`.
        self.flags = f"--type ldap --domain {DOMAIN} --server ldap://{address} --bind-user {SERVICE}"

    def client(self, program: str, dn: str, password: str, *words: str, stdin: str = "") -> str:
        """Runs one of OpenLDAP's clients."""
        return run(
            *self._prefix, program, "-x", "-H", f"ldap://{self.address}", "-D", dn, "-w", password, *words, stdin=stdin
        )

    def modify(self, dn: str, *lines: str) -> None:
        """Applies one LDIF record."""
        self.client("ldapadd", f"cn=root,{BASE}", PASSWORD, stdin="\n".join([f"dn: {dn}", *lines, ""]))

    def add_user(self, name: str) -> None:
        """Creates an account with `PASSWORD`."""
        self.modify(
            f"uid={name},{BASE}",
            "objectClass: account",
            "objectClass: simpleSecurityObject",
            f"userPassword: {PASSWORD}",
        )

    def add_group(self, name: str, *members: str) -> None:
        """Creates a group of users and groups."""
        self.modify(f"cn={name},{BASE}", "objectClass: groupOfNames", *_members(members))

    def set_members(self, name: str, *members: str) -> None:
        """Replaces the members of a group."""
        self.modify(f"cn={name},{BASE}", "changetype: modify", "replace: member", *_members(members))

    def disable(self, name: str) -> None:
        """Locks an account. Without a policy, the server itself still accepts its password."""
        self.modify(
            f"uid={name},{BASE}",
            "changetype: modify",
            "add: pwdAccountLockedTime",
            "pwdAccountLockedTime: 000001010000Z",
        )

    def delete_user(self, name: str) -> None:
        """Deletes an account."""
        self.modify(f"uid={name},{BASE}", "changetype: delete")


def _members(names: tuple[str, ...]) -> list[str]:
    return [f"member: {key}={name},{BASE}" for name in names for key in ("uid", "cn")]


@contextlib.contextmanager
def openldap(directory: Path, address: str, node: Node) -> Iterator[OpenLdap]:
    """A running server with the service account."""
    require("slapd", "ldapadd", "openssl")
    server = OpenLdap(directory, address, node)
    try:
        server.start()
        server.modify(BASE, "objectClass: domain")
        server.add_user("sanctum")
        yield server
    finally:
        server.stop()
