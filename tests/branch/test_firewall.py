"""Sharing behind a firewall that admits only the ports that the service reports."""

from branch.origin import Origin
from branch.peerdist import sample
from branch.scene import Lan
from branch.serving import inside
from harness import wait
from harness.runner import case


@case(seconds=60)
def test_the_reported_ports_are_enough_to_share(context):
    lan, data = Lan.of(context, "first", "second", "server"), sample(1 << 20)
    origin = inside(lan.nodes[2].namespace, lambda: Origin({"/file": data}, host="10.9.0.3"))
    context.cleanup.enter_context(origin)
    hosts = [lan.host(context, number) for number in (1, 2)]
    for host, node in zip(hosts, lan.nodes, strict=False):
        rules = ["ct state established,related accept", "iif lo accept"]
        for listener in host.ask("status")["listening"]:
            protocol = "udp" if listener["what"] == "discovery" else "tcp"
            rules.append(f"{protocol} dport {listener['address'].rpartition(':')[2]} accept")
        chain = "add chain inet filter input { type filter hook input priority 0; policy drop; }"
        node.nft("add table inet filter", chain, *(f"add rule inet filter input {rule}" for rule in rules))
    assert hosts[0].get(f"{origin.url}/file")[2] == data
    wait.until("the blocks are cached", lambda: hosts[0].ask("status")["cache"]["bytes"] >= len(data))
    assert hosts[1].get(f"{origin.url}/file")[2] == data
    assert hosts[1].figures()["from_peers"] == len(data)
