"""Nodes that were replaced, restored elsewhere or renumbered."""

import json
import shutil

import pytest

from cluster.clustered import add_disk, ask, form, is_whole, peek, role, sanctum, status, token
from cluster.guests import BRIDGE, Counter, add_machine, definition
from cluster.site import CLUSTER, MACHINE_PORT, NETS, site
from harness import wait
from unattended.test_host_backup import with_passphrase

pytestmark = pytest.mark.timeout(400)
SECONDS = 90


def checks(host):
    return {check["name"]: check for check in json.loads(sanctum(host, "health", "--json", check=False))["checks"]}


def test_the_guest_of_a_replaced_node_cannot_write(context):
    with site(context, 3, bridge=BRIDGE) as place:
        stays, old, new = place.nodes
        new.run(["hostname", old.label])
        place.start_san()
        place.start_nodes()
        form(place, without=1)
        add_disk(place, "vm")

        def report_qemu():
            return all("machines" in node for node in peek(stays)["nodes"])

        def session_of(host):
            address = f"{place.address(host)}:"
            return next((one for one in ask(place.san, "session", "list") if one["peer"].startswith(address)), None)

        wait.until("the nodes report QEMU", report_qemu, SECONDS)
        with Counter(place, "vm") as counter:
            text = definition("vm").replace('on = "system"', 'on = "system", reservations = true')
            add_machine(place, "vm", f'preferred = ["{old.label}"]\n{text}')
            counter.goes_on(SECONDS)
            former = session_of(old)["initiator"]
            old.kill_service()
            old.freeze()
            wait.until("the guest restarts", lambda: counter.starts == 2, SECONDS)
            sanctum(stays, "cluster", "node", "evict", old.label, "--force", "--yes")
            sanctum(stays, "cluster", "node", "add", token(new, "join"))
            wait.until("the new node reports QEMU", report_qemu, SECONDS)
            sanctum(stays, "vm", "migrate", "vm", old.label, seconds=SECONDS)
            assert session_of(new)["initiator"] != former

            old.thaw()
            wait.until("its login is refused", lambda: "former node" in str(ask(place.san, "event", "list")), SECONDS, 0.5)
            for _ in range(10):
                counter.goes_on()
            assert counter.starts == 2 and not session_of(old)


@pytest.mark.parametrize("has_san", [True, False], ids=["from_the_san", "from_the_cluster_address"])
def test_an_old_node_learns_of_a_restore_and_stands_down(context, has_san):
    with site(context) as place:
        old, new = place.nodes
        place.start_nodes()
        form(place, without=1, witness=False)
        if has_san:
            place.start_san()
            add_disk(place, "data")
        with_passphrase(old, "cluster", "backup", "/srv/backup")
        shutil.copy(old.srv / "backup", new.srv)
        place.power_off(old)
        with_passphrase(new, "cluster", "restore", "/srv/backup", "--yes")
        wait.until("the address is restored", lambda: role(new, "cluster")["state"] == "online", SECONDS, 0.5)

        def has_stood_down():
            assert f" {CLUSTER}/" not in old.run(["ip", "-o", "address"]).stdout
            return "restored from a backup" in str(checks(old).get("node-inactive"))

        place.power_on(old)
        old.serve()
        wait.until("the old node stands down", has_stood_down, SECONDS, 1)
        assert "inactive" in sanctum(old, "cluster", "status", check=False)
        named = wait.until("health names it", lambda: checks(new).get("former-node"), SECONDS, 1)
        assert old.label in named["message"]

        for host in (new, place.san):
            place.power_off(host)
        old.kill_service()
        old.serve()
        wait.until("it stays down without any other host", has_stood_down, SECONDS, 1)
        sanctum(old, "cluster", "forget", "--yes")
        sanctum(old, "cluster", "create", "--name=other", "--yes")


def test_a_node_keeps_its_quorum_at_new_addresses(context):
    with site(context) as place:
        place.start_san()
        place.start_nodes()
        form(place)
        leader, node = sorted(place.nodes, key=lambda one: one.label != status(one)["leader"])
        addresses = [f"{network}.22" for network in NETS.values()]
        for number, (network, address) in enumerate(zip(NETS, addresses, strict=True)):
            node.run(["ip", "address", "del", f"{place.address(node, network)}/24", "dev", f"eth{number}"])
            node.run(["ip", "address", "add", f"{address}/24", "dev", f"eth{number}"])
        sanctum(node, "host", "set", *(f"--listen={address}:{MACHINE_PORT}" for address in addresses))
        sanctum(leader, "cluster", "set", "--name=renumbered")
        wait.until("the node follows", lambda: peek(node).get("name") == "renumbered" and is_whole(place), SECONDS, 0.5)
