"""Each fault of a cluster changes health and alerts within 30 seconds, exactly once, and clears afterwards."""

from __future__ import annotations

import contextlib
import json
import time
from collections.abc import Callable
from dataclasses import dataclass

from cluster.clustered import add_disk, ask, peek, role, sanctum, token
from cluster.site import CLUSTER, ISCSI_PORT, MACHINE_PORT, NETS, PRIVATE, PUBLIC, STORAGE, site
from console.dashboard import clears_check, shows_check
from console.site import PASSWORD
from console.window import browsers
from harness import wait
from harness.runner import case
from unattended.inbox import POOL, Inbox, relevant

BOUND = 30
SINK = f"{NETS[PUBLIC]}.201"


@dataclass
class Fault:
    title: str
    check: str
    subject: str
    severity: str
    inject: Callable[[], object]
    repair: Callable[[], object]


class Watched:
    """Two nodes, a separate witness, a SAN with two paths, and a role."""

    def __init__(self, context, place):
        self.context, self.place = context, place
        *self.nodes, self.witness = place.nodes
        self.inbox = Inbox(place.client, SINK, context.directory)
        #: The node whose health is read, and the open dashboards by node.
        self.observer, self.windows = self.nodes[0], {}
        #: The subject and severity of each event that must have arrived.
        self.expected = []
        place.start_san()
        for host in place.nodes:
            listen = [f"--listen={place.address(host, network)}:{MACHINE_PORT}" for network in NETS]
            host.init("--role", "witness" if host is self.witness else "node", *listen)
            host.serve()
        first, second = self.nodes
        members = [f"--node={token(second, 'join')}", f"--witness={token(self.witness, 'witness')}"]
        sanctum(first, "cluster", "create", "--name=site", f"--address={CLUSTER}/24", "--yes", *members)
        wait.until("all vote", lambda: len(peek(first)["voters"]) == 3, 60)
        sanctum(place.san, "portal", "add", "second", place.address(place.san, PRIVATE))
        add_disk(place, "data")
        place.san.run(["sh", "-c", f"mkdir {POOL} && mount -t tmpfs -o size=100m pool {POOL}"])
        sanctum(place.san, "device", "create", "image", "thin", "--size=16M", f"--path={POOL}/thin.img")
        loop = "while [ ! -e /srv/broken ]; do sleep 1; done; exit 1"
        sanctum(first, "cluster", "role", "create", "app", "--disk=data", "--program=/bin/sh", "--", "-c", loop)
        wait.until("health is ok", lambda: not self.checks(), 60, 0.5)

    def create_alerts(self):
        sanctum(self.nodes[0], "alert", "create", "hook", "--type=webhook", f"--url={self.inbox.url}/hook")
        sanctum(self.nodes[1], "alert", "create", "mail", *self.inbox.mail)
        for node in self.nodes:
            assert [alert["name"] for alert in ask(node, "alert", "list")] == ["hook", "mail"]

    def checks(self):
        health = json.loads(sanctum(self.observer, "health", "--json", check=False))
        return {(check["name"], check["subject"], check["severity"]): check for check in relevant(health["checks"])}

    def settle(self):
        """Waits until each alert has a sender that has recorded all deliveries."""

        def is_idle():
            return all(alert["sender"] and not alert["queued"] for alert in ask(self.observer, "alert", "list"))

        wait.until("the alerts are idle", is_idle, 60, 0.3)

    def start(self, *faults):
        self.settle()
        began = time.time()
        for fault in faults:
            fault.inject()
        wanted = {(fault.check, fault.subject, fault.severity) for fault in faults}
        wait.until(f"health has {wanted}", lambda: wanted <= self.checks().keys(), BOUND, 0.5)
        self.context.note(f"health after {time.time() - began:.1f} s")
        for fault in faults:
            if window := self.windows.get(self.observer):
                self._shows(window, fault, began + BOUND)
                self.context.note(f"dashboard after {time.time() - began:.1f} s")
            self._arrives(fault.title, fault.subject, fault.severity, began)
        self.assert_exactly_once()

    def _shows(self, window, fault, deadline):
        key = (fault.check, fault.subject, fault.severity)

        def has_message():
            shown = shows_check(window, *key, seconds=max(deadline - time.time(), 0.1))
            return self.checks()[key]["message"].replace("`", "").lower() in shown.lower()

        wait.until("the dashboard shows the message", has_message, deadline - time.time(), 0.5)

    def clear(self, *faults):
        self.settle()
        for fault in faults:
            fault.repair()
        began = time.time()
        for fault in faults:
            self._arrives(f"{fault.title}, resolved", fault.subject, "info", began, 2 * BOUND)
            if window := self.windows.get(self.observer):
                clears_check(window, fault.check)
        wait.until("health is ok", lambda: not self.checks(), BOUND, 0.5)
        self.assert_exactly_once()

    def _arrives(self, title, subject, severity, began, bound=BOUND):
        earlier = self.expected.count((subject, severity))
        self.expected.append((subject, severity))
        for name, read in (("webhook", lambda: self.inbox.events("/hook")), ("mail", self.inbox.mailed)):

            def arrivals(read=read):
                return [one for one in read() if (one["subject"], one["severity"]) == (subject, severity)][earlier:]

            seconds = wait.until(f"{title}: {name}", arrivals, bound, 0.1)[0]["arrived"] - began
            self.context.note(f"{title}: {name} after {seconds:.1f} s")
            assert seconds <= bound, title

    def assert_exactly_once(self):
        for events in (self.inbox.events("/hook"), self.inbox.mailed()):
            received = [(event["subject"], event["severity"]) for event in events]
            assert sorted(received) == sorted(self.expected), json.dumps(events, indent=1)

    def _power_cut(self, title, check, severity, host):
        def boot():
            self.place.power_on(host)
            host.serve()

        return Fault(title, check, host.label, severity, lambda: self.place.power_off(host), boot)

    def node_down(self, title, name):
        self.observer, victim = sorted(self.nodes, key=lambda node: node.label == name)
        assert victim.label == name
        return self._power_cut(title, "node-down", "critical", victim)

    def leader_down(self):
        return self.node_down("leader down", peek(self.observer)["leader"])

    def follower_down(self):
        (follower,) = {node.label for node in self.nodes} - {peek(self.observer)["leader"]}
        return self.node_down("follower down", follower)

    def witness_lost(self):
        return self._power_cut("witness lost", "witness-lost", "warning", self.witness)

    def path_lost(self):
        def cut():
            for node in self.nodes:
                self.place.cut(node, self.place.san, PRIVATE)

        portal = f"{self.place.address(self.place.san, PRIVATE)}:{ISCSI_PORT}"
        return Fault("path lost", "path-lost", portal, "warning", cut, self.place.mend)

    def role_failed(self):
        flags = [node.srv / "broken" for node in self.nodes]

        def repair():
            for flag in flags:
                flag.unlink()
            sanctum(self.observer, "cluster", "role", "start", "app", "--wait=0")

        return Fault("role failed", "role-failed", "app", "critical", lambda: [flag.touch() for flag in flags], repair)

    def space_used(self, percent):
        def fill():
            write = ["dd", "if=/dev/zero", f"of={POOL}/filler", "bs=1M", f"count={percent}", "conv=notrunc"]
            self.place.san.run(write, check=percent < 100)

        def free():
            self.place.san.run(["rm", f"{POOL}/filler"])

        severity = "warning" if percent < 100 else "critical"
        return Fault(f"{percent} % used", "file-system-space", POOL, severity, fill, free)


@contextlib.contextmanager
def watched(context):
    with site(context, nodes=3, san=(STORAGE, PRIVATE)) as place:
        cluster = Watched(context, place)
        try:
            yield cluster
        except AssertionError:
            print(sanctum(cluster.observer, "health", check=False), sanctum(cluster.observer, "event", "list"))
            raise


@case(seconds=600)
def test_each_fault_alerts_once_and_clears(context):
    """Independent faults overlap to save time."""
    with watched(context) as cluster:
        cluster.create_alerts()
        cluster.settle()
        sanctum(cluster.observer, "cluster", "role", "delete", "mistyped", check=False)
        assert ask(cluster.observer, "event", "list", "--code=cluster-refused")
        faults = [cluster.witness_lost(), cluster.path_lost(), cluster.role_failed(), cluster.space_used(90)]
        cluster.start(*faults)
        cluster.start(cluster.space_used(100))
        cluster.clear(*faults)
        for choose in (cluster.leader_down, cluster.follower_down):
            fault = choose()
            owner = wait.until("the role has an owner", lambda: role(cluster.observer, "app").get("node"), 60, 0.5)
            cluster.start(fault)
            message = cluster.inbox.events("/hook")[-1]["message"]
            assert "it owned" in message
            assert owner != fault.subject or "app" in message
            cluster.clear(fault)
        for node in cluster.nodes:
            assert len(ask(node, "event", "list", "--code=node-lost")) == 2, node.label


@case(seconds=1200)
def test_long_each_fault_alone_also_on_the_dashboard(context):
    with watched(context) as cluster, browsers(cluster.place.observer, context.directory, "") as desk:
        cluster.create_alerts()
        create = ["user", "create", "anna", "--role=administrator", "--password-stdin"]
        cluster.observer.run([str(cluster.observer.programs / "sanctum"), *create], stdin=PASSWORD)
        for node in cluster.nodes:
            sanctum(node, "host", "set", "--console", cluster.place.address(node, PUBLIC))
        cluster.settle()
        faults = [cluster.leader_down, cluster.follower_down, cluster.witness_lost, cluster.path_lost]
        for choose in (*faults, cluster.role_failed):
            fault = choose()
            if cluster.observer not in cluster.windows:
                desk.at = f"https://{cluster.place.address(cluster.observer, PUBLIC)}:{MACHINE_PORT}"
                cluster.windows = {cluster.observer: desk.window("anna")}
            cluster.start(fault)
            cluster.clear(fault)
        cluster.start(cluster.space_used(90))
        cluster.start(cluster.space_used(100))
        cluster.clear(cluster.space_used(100))


@case(seconds=600)
def test_long_another_node_continues_for_the_sender(context):
    """An open problem is not repeated, and alerts in the settings of one or both nodes get the dead node once."""
    with watched(context) as cluster:
        cluster.create_alerts()
        cluster.start(cluster.space_used(90))
        dead = cluster.node_down("sender down", ask(cluster.observer, "alert", "show", "hook")["sender"])
        for node in cluster.nodes:
            text = sanctum(node, "settings", "show")
            for name in ("both", node.label):
                (node.srv / name).write_text(f"{cluster.inbox.url}/{name}\n")
                text += f'\n[[alert]]\nname = "{name}"\nwebhook.url_file = "/srv/{name}"\n'
            (node.srv / "settings.toml").write_text(text)
            sanctum(node, "settings", "apply", "/srv/settings.toml")
        for node in cluster.nodes:
            wait.until("it is published", lambda node=node: ask(node, "alert", "show", node.label)["sender"], 30, 0.3)
        cluster.start(dead)
        assert ask(cluster.observer, "alert", "show", dead.subject)["nodes"] == [dead.subject]
        cluster.clear(dead, cluster.space_used(90))
        once = [("health-node-down", "firing"), ("health-node-down", "resolved")]
        for path in ("/both", "/node1", "/node2"):
            wait.until(path, lambda path=path: once[-1] in cluster.inbox.changes(path), BOUND)
            assert cluster.inbox.changes(path) == once

        # The sender stays up, but cannot reach the sink.
        sender = ask(cluster.observer, "alert", "show", "hook")["sender"]
        cut_off = next(node for node in cluster.nodes if node.label == sender)
        cut_off.run(["ip", "route", "add", "unreachable", SINK])
        cluster.witness_lost().inject()
        lost = ("health-witness-lost", "firing")
        wait.until("the other node delivers", lambda: lost in cluster.inbox.changes("/hook"), 2 * BOUND)

        cluster.place.power_off(cut_off)
        alone = ("health-quorum-lost", "firing")
        wait.until("a node without quorum alerts", lambda: alone in cluster.inbox.changes("/hook"), 2 * BOUND)


@case(seconds=600)
def test_long_the_cluster_sends_what_the_alerts_of_its_san_do_not(context):
    with watched(context) as cluster:
        cluster.create_alerts()
        san, inbox = cluster.place.san, cluster.inbox
        # The SAN has no route to the sink.
        sanctum(san, "alert", "create", "own", "--type=webhook", f"--url={inbox.url}/hook", "--severity=critical")
        cluster.start(cluster.space_used(90))
        cluster.clear(cluster.space_used(90))
        sanctum(san, "alert", "set", "own", "--severity=warning")
        cluster.space_used(90).inject()
        wait.until("the cluster steps in", lambda: len(inbox.events("/hook")) >= 4, 2 * BOUND)
        codes = ["health-alert-undeliverable", "health-file-system-space"]
        assert sorted(inbox.changes("/hook")[2:]) == [(code, "firing") for code in codes]
