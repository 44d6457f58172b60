"""Who may not speak: strangers, used tokens, members of nothing, calls about a disk that the cluster did not make."""

from __future__ import annotations

import hashlib
import json
import ssl

from cluster.caller import HOST, Papers, ask
from cluster.clustered import add_disk, form, sanctum, status, token
from cluster.machine import Machine
from cluster.site import site
from harness import wait
from harness.runner import Context, case, expect, expect_equal

_REFUSED = 403


def _server(cluster: str) -> str:
    """The server name that means a member of a cluster."""
    return f"{hashlib.sha256(cluster.encode()).hexdigest()[:32]}.sanctum.internal"


def _stolen(host: Machine) -> Papers:
    """The papers of a member, from its disk."""
    memberships = json.loads((host.data / "trust" / "memberships.json").read_text())
    entries = memberships if isinstance(memberships, list) else list(memberships.values())
    entry = entries[0][0] if isinstance(entries[0], list) else entries[0]
    certificate = ssl.DER_cert_to_PEM_cert(__import__("base64").b64decode(entry["certificate"]))
    return Papers(certificate, (host.data / "trust" / "host.key").read_text())


def _told(host: Machine, words: str) -> bool:
    """Whether an event of a host says so."""
    return words in sanctum(host, "event", "list")


@case(seconds=180)
def test_strangers_are_refused(context: Context) -> None:
    """Without a token, with a used one, with a certificate of nobody; and each refusal is told on the host."""
    with site(context) as place:
        place.start_san()
        place.start_nodes()
        one, other = place.nodes
        there, stranger = place.address(other), Papers.made_up()
        expect_equal(ask(one, there, "/api/v1/machine/hello", stranger, None)[0], _REFUSED, "no token")
        secret = token(other, "join")
        sanctum(one, "cluster", "create", "--name=site", f"--node={secret}", "--yes")
        sanctum(one, "cluster", "node", "add", secret, check=False)
        wait.until("the refusal is told", lambda: _told(other, "already used"))
        cluster = status(one)["id"]
        for server in (HOST, _server(cluster)):
            for what in ("message", "advance", "leave", "log", "reach"):
                answer = ask(one, there, f"/api/v1/machine/clusters/{cluster}/{what}", stranger, None, server=server)
                expect_equal(answer[0], _REFUSED, f"{what} by a stranger")


@case(seconds=180)
def test_only_the_cluster_moves_its_disks(context: Context) -> None:
    """Who has a member's papers, but not the cluster's key, makes nobody the owner of a disk; nor does a node that was
    put out decide anything."""
    with site(context) as place:
        place.start_san()
        place.start_nodes()
        one, other = place.nodes
        form(place)
        add_disk(place, "data")
        cluster, papers = status(one)["id"], _stolen(other)
        server, path = _server(cluster), f"/api/v1/machine/clusters/{cluster}"
        lun = status(one)["disks"][0]["identity"]
        call = {"lun": lun, "epoch": 99, "writers": ["iqn.2026-11.test:thief"]}
        for changed in (call, {**call, "lun": "naa." + "0" * 32}):
            signed = {"call": changed, "signature": "00" * 64}
            code, answer = ask(one, place.address(place.san), f"{path}/advance", papers, signed, server=server)
            expect(code >= 400, f"a forged call was answered {code} {answer}")
        wait.until("the SAN tells it", lambda: _told(place.san, "to change the owner was refused"))
        (membership,) = json.loads((place.san.data / "trust" / "memberships.json").read_text())
        unsigned = {"lun": lun, "membership": membership, "signature": "00" * 64}
        code, answer = ask(one, place.address(place.san), "/api/v1/machine/gateway", papers, unsigned)
        expect(code == _REFUSED and "not signed" in answer["what"], f"an unsigned invitation got {code} {answer}")
        sanctum(one, "cluster", "node", "evict", other.label, "--yes")
        code, _ = ask(other, place.address(one), f"{path}/message", papers, None, server=server)
        expect_equal(code, _REFUSED, "a message of a node that was put out")
