"""Creates, extends and maintains a real cluster in the web console."""

from __future__ import annotations

import base64
import contextlib
import secrets
from collections.abc import Iterator

from cluster.clustered import add_disk, form, peek, role, sanctum, status, token
from cluster.lio import CHAP_SECRET, CHAP_USER, TARGET, Array
from cluster.machine import Machine
from cluster.site import CLUSTER, MACHINE_PORT, NETS, PUBLIC, ROLE, Site, site
from console.site import PASSWORD
from console.window import Window, browsers
from harness.model import MIB
from harness.runner import Context, case
from harness.wait import until
from unattended.domain import DOMAIN, require
from unattended.test_dns import NAME, SERVER, bind, resolves
from vms.array_pool import ADDRESS, two_servers


@contextlib.contextmanager
def _console(place: Site) -> Iterator[Window]:
    """An administrator's browser at the first node."""
    first = place.nodes[0]
    address = f"{place.address(first, PUBLIC)}:{MACHINE_PORT}"
    sanctum(first, "host", "set", "--console", address)
    user = ["user", "create", "anna", "--role=administrator", "--password-stdin"]
    first.run([str(first.programs / "sanctum"), *user], stdin=f"{PASSWORD}\n")
    with browsers(place.client, place.directory, f"https://{address}") as desk:
        window = desk.window("anna")
        window.page.set_default_timeout(60_000)
        window.open("/cluster")
        yield window


def _look(window: Window, place: Site, name: str) -> None:
    """Checks accessibility, and keeps a screenshot beside the logs."""
    window.page.screenshot(path=place.directory / f"{name}.png", animations="disabled")
    assert window.barriers() == []


def _becomes(host: Machine, name: str, state: str) -> None:
    until(f"role {name} is {state}", lambda: role(host, name)["state"] == state, 90, 0.3)


@case(seconds=400)
def test_creation_keeps_its_report_and_members_can_be_changed(context: Context) -> None:
    """The page is reloaded during and after the creation. Node4 becomes the witness, and node3 a node."""
    with site(context, nodes=4) as place:
        place.start_san()
        place.start_nodes()
        first, _, third, fourth = place.nodes
        with _console(place) as window:
            _create(window, place)
            window.press("Open the cluster to add disks and roles")
            window.press("Replace witness")
            window.type("Witness token", token(fourth, "witness"))
            window.confirm("Replace witness")
            window.confirm("Done")
            window.sees("node4 (witness)")
            assert [voter["name"] for voter in status(first)["voters"] if voter["witness"]] == ["node4"]

            window.press("Add node")
            window.type("Join token", token(third, "validate"))
            window.sees("a token that starts with sanctum-join-")
            window.type("Join token", token(third, "join"))
            window.confirm("Add node")
            window.confirm("Done")
            until("three nodes are up", lambda: [one["state"] for one in peek(first)["nodes"]] == ["up"] * 3, 60, 0.3)
            _look(window, place, "members")
            window.press("View report")
            window.sees("set san as the witness")
            assert window.unforeseen("status of 409") == []
        report = peek(first, "/creation")
        first.kill_service()
        first.serve()
        until("the stored report is shown", lambda: peek(first, "/creation") == report, 30, 0.3)


def _create(window: Window, place: Site) -> None:
    window.press("Create cluster")
    window.type("Join token of node 2", token(place.nodes[1], "join"))
    window.type("Witness token", token(place.san, "witness"))
    window.press("Next")
    window.press("Next")
    window.type("Name", "blue")
    window.choose("Heartbeat timeout", "Relaxed (8 s): nodes at different sites")
    window.press("Next")
    # The frozen witness holds the creation in its first step, which then fails. The wizard keeps its values.
    place.san.freeze()
    window.press("Create cluster")
    window.sees("contact the other hosts")
    window.page.locator(".pf-v6-c-alert.pf-m-danger").wait_for()
    place.san.thaw()
    window.press("Create cluster")
    until("the second attempt starts", lambda: "problem" not in peek(place.nodes[0], "/creation")["creation"], 30)
    window.page.reload()
    window.page.get_by_text("Cluster blue created").wait_for()
    window.page.reload()
    window.sees("create cluster blue on node1")
    window.misses("with errors")
    _look(window, place, "report")


def _lead_to(window: Window, served: Array, lun: str) -> None:
    window.type("Portals", f" {served.addresses[0]}, {served.addresses[1]}:3260")
    window.type("CHAP user name", CHAP_USER)
    window.type("CHAP secret", CHAP_SECRET)
    window.type("Target IQN", f"{TARGET} ")
    window.page.get_by_role("spinbutton").fill(str(served.luns.index(lun)))


@case(seconds=400)
def test_long_the_luns_of_an_array_become_witness_disk_and_pool(context: Context) -> None:
    with two_servers(context, data=64 * MIB) as (place, served), _console(place) as window:
        window.press("Set witness")
        window.page.get_by_role("radio", name="Disk").check()
        _lead_to(window, served, "witness")
        _look(window, place, "witness")
        window.confirm("Set witness")
        window.confirm("Done")
        window.sees(f"LUN 0 of {TARGET}, held by")

        window.press("Add disk")
        window.page.get_by_role("textbox", name="Name", exact=True).fill("data")
        window.page.get_by_role("radio", name="Another vendor's array").check()
        _lead_to(window, served, "data")
        window.confirm("Add disk")
        window.confirm("Done")

        window.open("/site")
        window.press("Create pool")
        window.page.get_by_role("textbox", name="Name", exact=True).fill("main")
        window.page.get_by_role("radio", name="A blank LUN").check()
        _lead_to(window, served, "pool")
        window.type("Pool address", ADDRESS)
        _look(window, place, "pool")
        window.confirm("Create pool")
        window.confirm("Done")
        window.sees("Any node")
        assert [disk["name"] for disk in status(place.nodes[0])["disks"]] == ["data", "pool-main"]


@case(seconds=540)
def test_long_every_type_of_role_is_created_and_maintained(context: Context) -> None:
    """All roles really run, except for the systemd unit: the test hosts have no systemd."""
    require("smbd", "named", "nsupdate")
    secret = base64.b64encode(secrets.token_bytes(32)).decode()
    with site(context) as place, bind(place, secret):
        place.start_san()
        place.start_nodes()
        form(place, "relaxed")
        add_disk(place, "data", "--format=ext4")
        add_disk(place, "raw")
        with _console(place) as window:
            _name_the_cluster(window, place, secret)
            _create_storage_roles(window, place)
            _create_service_roles(window, place)
            _maintain_a_role(window, place)
            _maintain_the_cluster(window, place)
            window.press("Create role")
            window.choose("Type", "Virtual machine")
            window.confirm("Open the VM wizard")
            window.page.get_by_role("navigation", name="Steps").wait_for()
            assert window.complaints == []


def _fill_dns(window: Window, name: str) -> None:
    window.type("DNS name", "short")
    window.sees("Enter a fully qualified name")
    window.type("DNS name", name)
    window.type("DNS server", SERVER)
    window.choose("DNS key", "roles")


def _submit(window: Window, button: str) -> None:
    window.confirm(button)
    window.done()


def _name_the_cluster(window: Window, place: Site, secret: str) -> None:
    window.press("Add DNS key")
    window.type("Name", "roles")
    window.type("Secret", secret)
    _submit(window, "Add key")
    window.press("Edit DNS name")
    _fill_dns(window, NAME)
    _submit(window, "Save")
    resolves(place, NAME, CLUSTER)

    keytab = place.directory / "dns.keytab"
    keytab.write_bytes(b"\x05\x02\0\0\0\x0f\0\x01\0\x04CORP\0\x03dns\xff\x80")
    window.press("Add DNS key")
    window.press("Kerberos keytab")
    window.type("Name", "kerberos")
    window.type("Principal", "dns@CORP")
    window.page.locator("input[type=file]").set_input_files(keytab)
    _submit(window, "Add key")
    window.act("kerberos", "Delete", "DNS keys")
    _submit(window, "Delete")
    assert status(place.nodes[0])["keys"] == ["roles"]
    _look(window, place, "dns")
    window.press("Edit DNS name")
    window.type("DNS name", "")
    _submit(window, "Save")
    assert "dns" not in status(place.nodes[0])


def _begin_role(window: Window, kind: str, name: str) -> None:
    window.open("/cluster")
    window.press("Create role")
    window.choose("Type", kind)
    window.type("Name", name)
    assert window.page.get_by_role("dialog").get_by_role("button", name="Create role").is_disabled()


def _create_storage_roles(window: Window, place: Site) -> None:
    host = place.nodes[0]
    _begin_role(window, "SMB share", "files")
    window.type("Share name", "documents")
    window.type("IP address", f"{ROLE}/24")
    _fill_dns(window, f"files.{DOMAIN}")
    window.choose("Cluster disk", "data")
    window.type("Mount point", "/srv/data")
    _look(window, place, "share")
    _submit(window, "Create role")
    _becomes(host, "files", "online")
    resolves(place, f"files.{DOMAIN}", ROLE)
    place.client.command("bash", "-c", f"exec 3<>/dev/tcp/{ROLE}/445")

    _begin_role(window, "IP address or disk only", "bare")
    window.type("IP address", f"{NETS[PUBLIC]}.103 255.255.255.0")
    window.choose("Cluster disk", "raw")
    _submit(window, "Create role")
    _becomes(host, "bare", "online")
    assert sorted(role(host, "bare")["role"]["resources"]) == ["address", "disk"]


def _create_service_roles(window: Window, place: Site) -> None:
    host = place.nodes[0]
    _begin_role(window, "OCF resource agent", "dummy")
    window.type("Resource agent", "ocf:heartbeat:Dummy")
    window.press("Add parameter")
    window.type("Parameter name", "state")
    window.type("Value", "/srv/dummy.state")
    window.press("Placement")
    window.choose("Preferred owner", "node2")
    _look(window, place, "agent")
    _submit(window, "Create role")
    _becomes(host, "dummy", "online")
    assert (place.nodes[1].srv / "dummy.state").exists()

    _begin_role(window, "systemd unit", "db")
    window.type("systemd unit", "db.service")
    window.choose("After creation", "Leave the role stopped")
    _submit(window, "Create role")
    assert role(host, "db")["role"]["resources"]["service"]["kind"] == {"type": "unit", "unit": "db.service"}
    assert role(host, "db")["state"] == "offline"

    _begin_role(window, "Program", "app")
    window.type("Program path", "/bin/sh")
    for argument in ("-c", "test -e /srv/ready && exec sleep infinity; echo '<b>no data</b>'; exit 1"):
        window.press("Add argument")
        window.field("Value").last.fill(argument)
    window.choose("After creation", "Start only the address and disk, to prepare the data")
    _submit(window, "Create role")
    window.press("app")
    window.act("service", "Start resource", "resources")
    _becomes(host, "app", "failed")
    window.sees("<b>no data</b>", within="pre")
    _look(window, place, "output")
    for node in place.nodes:
        (node.srv / "ready").touch()
    _choose(window, "Retry")
    _becomes(host, "app", "online")


def _choose(window: Window, action: str) -> None:
    window.press("Actions")
    window.press(action)


def _maintain_a_role(window: Window, place: Site) -> None:
    owner = next(node for node in place.nodes if node.label == role(place.nodes[0], "files")["node"])

    def mounted() -> str:
        return owner.run(["findmnt", "-no", "SOURCE", "/srv/data"], check=False).stdout.strip()

    window.open("/cluster/role/files")
    window.sees(f"Block device {mounted()} on {owner.label}")
    _choose(window, "Enter maintenance mode")
    _submit(window, "Enter maintenance mode")
    assert role(place.nodes[0], "files")["maintenance"]
    window.act("file system", "Stop resource", "resources")
    _submit(window, "Stop resource")
    until("the file system is unmounted", lambda: not mounted(), 60, 0.3)
    window.sees("Stopped: files, service")
    _look(window, place, "maintenance")
    window.act("file system", "Start resource", "resources")
    until("the file system is mounted", mounted, 60, 0.3)
    _choose(window, "Exit maintenance mode")
    until("maintenance mode is off", lambda: not role(owner, "files").get("maintenance"), 30, 0.3)


def _maintain_the_cluster(window: Window, place: Site) -> None:
    host = place.nodes[0]
    window.open("/cluster")
    window.sees("Cluster disks")
    _choose(window, "Enter maintenance mode")
    _submit(window, "Enter maintenance mode")
    window.sees("The cluster is in maintenance mode")
    _choose(window, "Exit maintenance mode")
    until("maintenance mode is off", lambda: not status(host).get("maintenance"), 30, 0.3)
    _choose(window, "Stop cluster")
    window.type("Type site to confirm", "site")
    _submit(window, "Stop cluster")
    _becomes(host, "files", "offline")
    window.sees("To start its roles")
    _look(window, place, "stopped")
    _choose(window, "Start cluster")
    _becomes(host, "files", "online")
