"""A node under systemd moves its roles before it powers off."""

import json

from cluster.clustered import peek, sanctum, token
from cluster.site import CLUSTER, MACHINE_PORT, NETS, ROLE, site
from harness import wait
from harness.runner import case
from packages.build import build
from packages.tree import fresh, needs_root
from units.machine import booted, furnish

SLOW = 180


def plug(place):
    """A namespace with a tap in each network of the site."""
    node, taps = place.fabric.node("vm"), [f"tap{number}" for number in range(len(NETS))]
    for network, tap in zip(NETS, taps, strict=True):
        place.segments[network].plug_bridge(node, network)
        node.command("ip", "tuntap", "add", tap, "mode", "tap")
        node.command("ip", "link", "set", tap, "master", network, "up")
    return node, taps


@case(seconds=1800)
def test_poweroff_moves_the_roles_first(context):
    needs_root()
    with fresh(context) as tree, site(context, nodes=1) as place:
        tree.apt("install", *tree.take(build(context, "0.1.0")))
        furnish(tree)
        place.start_san()
        place.start_nodes()
        (other,), (node, taps) = place.nodes, plug(place)
        with booted(context, tree, within=node.words, taps=taps) as guest:
            for number, net in enumerate(NETS.values(), 1):
                guest.run(f"/opt/busybox ifconfig eth{number} {net}.50 netmask 255.255.255.0 up").good()
            listen = " ".join(f"--listen {net}.50:{MACHINE_PORT}" for net in NETS.values())
            guest.run(f"sanctum setup --non-interactive --role node {listen}", SLOW).good()
            guest.run("systemctl enable --now sanctum-node", SLOW).good()
            join = json.loads(guest.run("sanctum --output json host token --for join", SLOW).good())["token"]
            members = (f"--node={join}", f"--witness={token(place.san, 'witness')}")
            create = ("cluster", "create", "--name=site", f"--address={CLUSTER}/24", "--sensitivity=wide", "--yes")
            sanctum(other, *create, *members, seconds=2 * SLOW)
            wait.until("all vote", lambda: len(peek(other)["voters"]) == 3, SLOW, step=0.5)
            sanctum(other, "cluster", "role", "add", "web", f"--ip={ROLE}/24")

            def runs_on(name):
                view = peek(other)
                web = next(role for role in view["roles"] if role["name"] == "web")
                return view if (web.get("node"), web["state"]) == (name, "online") else None

            if not runs_on("guest"):
                sanctum(other, "cluster", "role", "move", "web", "--to", "guest", seconds=SLOW)
            guest.send("systemctl poweroff")
            view = wait.until("the role moves", lambda: runs_on(other.label), SLOW, step=0.1)
            assert "down" not in [node["state"] for node in view["nodes"]], "the role failed over instead"
            guest.process.wait(SLOW)
