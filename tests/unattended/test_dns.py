"""DNS names of the cluster and of roles, against BIND and an Active Directory domain controller."""

from __future__ import annotations

import base64
import contextlib
import secrets
import tempfile
from collections.abc import Iterator
from pathlib import Path

from cluster.clustered import ask, form, role, sanctum
from cluster.machine import Machine
from cluster.site import CLUSTER, NETS, PUBLIC, ROLE, Site, site
from harness.runner import Context, case
from harness.wait import until
from unattended.domain import DOMAIN, REALM, domain, require

#: The DNS server runs on the site's observer.
SERVER = f"{NETS[PUBLIC]}.202"
NAME = f"site.{DOMAIN}"
NEW_ADDRESS = f"{NETS[PUBLIC]}.102"


@contextlib.contextmanager
def bind(place: Site, secret: str) -> Iterator[None]:
    """BIND with an empty zone that accepts updates signed with the key `roles`."""
    require("named", "nsupdate")
    directory = Path(tempfile.mkdtemp(dir=place.directory))
    (directory / "zone").write_text(f"$TTL 60\n@ SOA ns admin 1 60 60 60 60\n@ NS ns\nns A {SERVER}\n")
    (directory / "named.conf").write_text(
        f'options {{ directory "{directory}"; listen-on {{ {SERVER}; }}; pid-file none; session-keyfile none;'
        " recursion no; dnssec-validation no; }; controls { };\n"
        f'key roles {{ algorithm hmac-sha256; secret "{secret}"; }};\n'
        f'zone "{DOMAIN}" {{ type primary; file "zone"; allow-update {{ key roles; }}; }};\n'
    )
    with place.observer.running(["named", "-g", "-n", "1", "-c", str(directory / "named.conf")]):
        resolves(place, f"ns.{DOMAIN}", SERVER)
        yield


def resolves(place: Site, name: str, address: str) -> None:
    """Waits until `address` is the only address of `name`."""
    query = ["dig", "+short", "+tries=1", f"@{SERVER}", name]
    until(f"{name} is {address}", lambda: place.client.command(*query, check=False).split() == [address], 60, 0.3)


def _reaches(host: Machine, text: str) -> None:
    until(f"the DNS status has {text!r}", lambda: text in ask(host, "cluster", "show")["dns_status"], 60, 0.3)


def _refused(host: Machine, reason: str, *words: str) -> None:
    before = ask(host, "cluster", "status")["version"]
    done = host.run([str(host.programs / "sanctum"), "cluster", *words], check=False)
    assert done.returncode != 0
    assert reason in done.stderr
    assert ask(host, "cluster", "status")["version"] == before


def _cluster(place: Site) -> Machine:
    place.start_san()
    place.start_nodes()
    form(place, "relaxed")
    return place.nodes[0]


def _move_address(host: Machine) -> None:
    other = "node2" if role(host, "cluster")["node"] == "node1" else "node1"
    sanctum(host, "cluster", "role", "move", "cluster", "--to", other, check=False)

    def answers() -> bool:
        return f'"told_by": "{other}"' in sanctum(
            host, "cluster", "status", "--at", CLUSTER, "--output=json", check=False
        )

    until(f"{other} answers at the cluster address", answers, 30, 0.3)


@case(seconds=300)
def test_the_cluster_name_survives_a_dns_outage_and_follows_the_address(context: Context) -> None:
    """The DNS server starts after the name has failed, as after a power failure."""
    require("named", "nsupdate")
    with site(context) as place:
        host = _cluster(place)
        secret = base64.b64encode(secrets.token_bytes(32)).decode()
        (host.srv / "key").write_text(secret)
        sanctum(host, "cluster", "key", "set", "roles", "--secret-file=/srv/key")
        register = ("set", f"--dns-name={NAME}", f"--dns-server={SERVER}")
        _refused(host, "--dns-server", "set", f"--dns-name={NAME}")
        _refused(host, "missing", *register, "--dns-key=missing", "--name=other")
        for name in ("site", "a..test", "a.test\nupdate delete corp.test"):
            _refused(host, "invalid DNS name", "set", f"--dns-name={name}", f"--dns-server={SERVER}")

        epoch = until("the address is placed", lambda: role(host, "cluster").get("epoch"), 30, 0.3)
        sanctum(host, "cluster", *register, "--dns-key=roles")
        _reaches(host, "failed: nsupdate")
        assert role(host, "cluster")["epoch"] == epoch
        assert ask(host, "cluster", "status", "--at", CLUSTER)["quorum"]
        _move_address(host)
        _reaches(host, "failed: nsupdate")
        _refused(host, "DNS name", "key", "delete", "roles")
        _refused(host, "needs a cluster address", "set", "--address=")

        with bind(place, secret):
            resolves(place, NAME, CLUSTER)
            _reaches(host, "registered")
            assert NAME in sanctum(place.nodes[1], "cluster", "show")
            sanctum(host, "cluster", "set", f"--address={NEW_ADDRESS}/24")
            resolves(place, NAME, NEW_ADDRESS)
            sanctum(host, "cluster", "set", f"--dns-name=other.{DOMAIN}")
            resolves(place, f"other.{DOMAIN}", NEW_ADDRESS)
        sanctum(host, "cluster", "set", "--dns-name=", "--address=")
        assert ask(host, "cluster", "show")["dns"] is None
        sanctum(host, "cluster", "key", "delete", "roles")


@case(seconds=540)
def test_long_a_secure_active_directory_zone_needs_a_valid_keytab(context: Context) -> None:
    """The nodes are not domain members and have no Kerberos configuration."""
    require("kinit", "nsupdate")
    with (
        site(context) as place,
        tempfile.TemporaryDirectory() as directory,
        domain(Path(directory), SERVER, place.observer) as controller,
    ):
        host = _cluster(place)
        controller.add_user("updater")
        keytab = controller.keytab("updater")
        (host.srv / "old").write_bytes(keytab.read_bytes())
        keytab.unlink()
        controller.tool("user", "setpassword", "updater", f"--newpassword={controller.password}2")
        (host.srv / "new").write_bytes(controller.keytab("updater").read_bytes())
        (host.srv / "large").write_bytes(keytab.read_bytes().ljust(4097, b"\0"))
        (host.srv / "largest").write_bytes(keytab.read_bytes().ljust(4096, b"\0"))
        (host.srv / "text").write_text("not a keytab")
        store = ("key", "set", "ad", f"--principal=updater@{REALM}")
        _refused(host, "not a Kerberos keytab", *store, "--keytab=/srv/text")
        _refused(host, "larger than 4096", *store, "--keytab=/srv/large")
        _refused(host, "no key for", "key", "set", "ad", f"--principal=updater@{DOMAIN}", "--keytab=/srv/new")
        sanctum(host, "cluster", *store, "--keytab=/srv/largest")

        sanctum(host, "cluster", "set", f"--dns-name={NAME}", f"--dns-server={SERVER}")
        _reaches(host, "REFUSED")
        sanctum(host, "cluster", *store, "--keytab=/srv/old")
        sanctum(host, "cluster", "set", "--dns-key=ad")
        _reaches(host, "Preauthentication failed")
        sanctum(host, "cluster", *store, "--keytab=/srv/new")
        _reaches(host, "registered")
        resolves(place, NAME, CLUSTER)
        _move_address(host)
        sanctum(host, "cluster", "set", f"--address={NEW_ADDRESS}/24")
        resolves(place, NAME, NEW_ADDRESS)

        (host.srv / "web.toml").write_text(
            f'[resources.ip]\ntype = "address"\naddress = "{ROLE}/24"\n'
            f'[resources.name]\ntype = "name"\nname = "web.{DOMAIN}"\non = "ip"\nserver = "{SERVER}"\nkey = "ad"\n'
        )
        sanctum(host, "cluster", "role", "create", "web", "--file=/srv/web.toml")
        resolves(place, f"web.{DOMAIN}", ROLE)
        _reaches(host, "registered")
        for node in place.nodes:
            assert not node.run(["find", node.run_dir, "-name", "kerberos-*"]).stdout

        # The account may not overwrite a record that it does not own.
        sanctum(host, "cluster", "set", f"--dns-name=dc.{DOMAIN}")
        _reaches(host, "update failed")
        resolves(place, f"dc.{DOMAIN}", SERVER)
