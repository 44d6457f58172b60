"""`sanctum cluster validate` on hosts that are as they should be, and on some that are not."""

from __future__ import annotations

import json
import os
from typing import Any

from cluster.broken import AFTER, BEFORE, Broken, broken
from cluster.clustered import add_disk, form, sanctum, status, token
from cluster.site import ROLE, Site, site
from harness import wait
from harness.runner import Context, Skip, case, expect, expect_equal
from harness.tgt import TgtServer
from vms.site import refused


def _validate(place: Site, *words: str, secret: str) -> Any:
    """The report of a run on the first node, with the second one by a token."""
    line = ["cluster", "validate", "--node", secret, "--yes", "--json", *words]
    return json.loads(sanctum(place.nodes[0], *line, seconds=200, check=False))


def _complaints(report: Any) -> dict[str, str]:
    """Names of tests that found something, and what that was."""
    wrong = [one for one in report["findings"] if one["verdict"] in ("warning", "failure")]
    return {one["check"]: f"{one['verdict']}: {one['saw']}" for one in wrong}


@case(seconds=240)
def test_a_good_site_is_green(context: Context) -> None:
    """Before there is a cluster: nothing fails, also of what writes to the disk; the same in a cluster at work."""
    with site(context) as place:
        place.start_san()
        place.start_nodes()
        place.add_disk("data")
        found = _complaints(_validate(place, "--disk", place.portal, secret=token(place.nodes[1], "validate")))
        # Whether the machine's clock is synchronised is not the site's doing.
        found.pop("clock", None)
        # Nor is whether its processor runs guests.
        found.pop("virtualization", None)
        expect_equal(list(found), ["disk-paths"], f"what is found: {found}")
        form(place)
        one = place.nodes[0]
        said = sanctum(one, "cluster", "validate", "--yes", "--json", seconds=200, check=False)
        context.note(f"in a cluster: {', '.join(_complaints(json.loads(said))) or 'nothing'}")
        expect("failure" not in {finding["verdict"] for finding in json.loads(said)["findings"]}, "no failure")
        sanctum(one, "cluster", "validate", "--yes", "--report", "/srv/report.html", "--junit", "/srv/report.xml")
        expect("<html" in (one.srv / "report.html").read_text(), "a page")
        expect("<testsuite" in (one.srv / "report.xml").read_text(), "JUnit")


#: A portal that prints a line for each connection, and closes it after three seconds.
_SLOW_PORTAL = """
import socket, threading
listener = socket.create_server(("", 3261))
print("ready", flush=True)
while True:
    threading.Timer(3, listener.accept()[0].close).start()
    print("connection", flush=True)
"""


@case(seconds=120)
def test_a_slow_step_runs_once_on_each_node(context: Context) -> None:
    """Its request arrives over each network, and copies would end each other's iSCSI sessions."""
    with site(context) as place:
        place.start_nodes()
        form(place, witness=False)
        portal = place.san.start(["python3", "-c", _SLOW_PORTAL])
        wait.until("the portal listens", lambda: "ready" in portal.output(), 30)
        words = ("--only", "potential-disks", "--disk", f"{place.address(place.san)}:3261")
        sanctum(place.nodes[0], "cluster", "validate", "--yes", *words, seconds=90, check=False)
        assert portal.output().count("connection") == len(place.nodes)


def _all() -> bool:
    """Whether every broken site is tried, and not only those of each run."""
    return bool(os.environ.get("SANCTUM_BROKEN"))


def _finds(context: Context, one: Broken, found: dict[str, str]) -> None:
    context.note(f"{one.what}: {', '.join(found)}")
    expect(one.test in found, f"{one.what}: {one.test} says nothing, but {found}")


@case(seconds=900)
def test_broken_sites_are_found(context: Context) -> None:
    """Each by the test that is meant for it."""
    with site(context) as place:
        place.start_san()
        place.start_nodes()
        # It belongs to whoever used it first, for as many tests as there are.
        secret = token(place.nodes[1], "validate")
        for one in BEFORE if _all() else BEFORE[:10]:
            with broken(place, one):
                words = ["--only", one.test]
                if "disk" in one.test:
                    words += ["--disk", place.portal]
                _finds(context, one, _complaints(_validate(place, *words, secret=secret)))


@case(seconds=600)
def test_broken_clusters_are_found(context: Context) -> None:
    """The same of a cluster at work."""
    if not _all():
        raise Skip("SANCTUM_BROKEN is not set")
    with site(context) as place:
        place.start_san()
        place.start_nodes()
        form(place)
        for one in AFTER:
            with broken(place, one):
                words = ["cluster", "validate", "--yes", "--json", "--only", one.test]
                said = sanctum(place.nodes[0], *words, seconds=200, check=False)
                _finds(context, one, _complaints(json.loads(said)))


@case(seconds=240)
def test_an_array_that_cannot_fence_is_refused(context: Context) -> None:
    """tgt lacks PREEMPT AND ABORT. A Sanctum SAN without its epoch gate stands for an array that has it."""
    if not TgtServer.available():
        raise Skip("this machine has no tgtd")
    with site(context) as place:
        place.start_san()
        place.start_nodes()
        form(place, witness=False)
        node, portal, target = place.nodes[0], f"{place.address(place.san)}:3261", "iqn.2026-11.test:tgt"
        tgt = ["env", "TGT_IPC_SOCKET=/srv/tgt"]
        place.san.start([*tgt, "tgtd", "-f", "--iscsi", f"portal={portal}"])
        place.san.run(["truncate", "--size=2G", "/srv/lun"])

        def configure(words: str) -> bool:
            return (
                place.san.run([*tgt, "tgtadm", "--lld=iscsi", "--tid=1", *words.split()], check=False).returncode == 0
            )

        wait.until("tgtd starts", lambda: configure(f"--op new --mode target -T {target}"), 30)
        assert configure("--op new --mode logicalunit --lun 1 -b /srv/lun")
        assert configure("--op bind --mode target -I ALL")
        said = refused(node, "cluster", "disk", "add", "tgt", "--portal", portal, "--target", target, "--lun=1")
        assert "cannot fence" in said and status(node)["disks"] == [] and "abort" in said.lower(), said
        sanctum(node, "site", "create", "site")
        pool = ("site", "add-pool", "main", "--address", ROLE, "--target")
        for command in (("cluster", "witness", "set", "--disk"), pool):
            assert "cannot fence" in refused(node, *command, target, "--portal", portal, "--lun=1")
        assert (place.san.srv / "lun").stat().st_blocks == 0

        add_disk(place, "good", ours=False)
        validate = ("cluster", "validate", "--only=cluster-disks", "--json")
        assert json.loads(sanctum(node, *validate))["summary"].startswith("Validation is incomplete")
        report = json.loads(sanctum(node, *validate, "--yes"))
        assert [one["verdict"] for one in report["findings"] if one["subject"] == "good"] == ["ok"], report
