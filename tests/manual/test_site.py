"""The page about sites."""

import json
import shlex
import time

import pytest

from harness import wait
from manual import pages
from manual.site import PASSWORD
from manual.site_access import Key, User
from manual.test_cluster import owner
from manual.test_vms import query

SECONDS = 90
SECTIONS = ("Add and remove hosts", "Manage all hosts", "Make a cluster a site")
SITE, SAN, NODE1, NODE2, HOST1 = "10.0.1.100", "10.0.1.10", "10.0.1.11", "10.0.1.12", "10.0.1.21"

pytestmark = pytest.mark.timeout(600)


def follow(site, section):
    return site.follow(pages.commands("site", section))


def start(site, section):
    return site.follow(pages.commands("getting-started", section))


def add_user(host, name, role):
    host.check(f"echo {PASSWORD} | sanctum user create {name} --role {role} --password-stdin")


def refusal(host, command):
    return host.check(f"! sanctum {command} 2>&1")


def wait_until_online(node, expected):
    def online():
        return {(one["host"], one["role"]) for one in query(node, "site status")["services"] if not one["error"]}

    wait.until(f"{expected} are online", lambda: online() == expected, SECONDS)


def problems(node):
    """The failing checks, except those about the small disk of the test machine."""
    checks = json.loads(node.check("sanctum health --json || true"))["checks"]
    return [(one["name"], one["subject"]) for one in checks if not one["name"].startswith("file-system")]


def test_every_example_is_in_a_tested_section():
    assert [one for name in SECTIONS for one in pages.commands("site", name)] == pages.commands("site")


def test_three_hosts_have_one_sign_in_that_survives_a_failover(site):
    assert len(start(site, "Create the site and a VM")) <= 5
    first, second, san, desk = (site.host(name) for name in ("node1", "node2", "san1", "desk"))
    services = {("node1", "node"), ("node1", "san"), ("node2", "node"), ("node2", "san"), ("san1", "san")}
    wait_until_online(first, services)
    status = query(first, "cluster status")
    assert [one["role"] for one in status["networks"]] == ["client", "storage", "storage"]
    assert [one["name"] for one in status["voters"] if one["witness"]] == ["san1"]
    assert problems(first) == []

    outputs = follow(site, "Manage all hosts")
    assert "root via node1" in outputs["node1# sanctum site events"]
    assert "data" in san.check("sanctum target list")
    assert "data" not in first.check("sanctum target list")
    assert "san1" in first.check("sanctum task list")
    assert "unknown host" in refusal(first, "status --on node3")

    add_user(first, "anna", "administrator")
    add_user(second, "victor", "viewer")
    wait.until("node1 has both users", lambda: len(query(first, "user list")) == 2, SECONDS)
    anna, victor = User(desk, "Anna", NODE1), User(desk, "victor", NODE1)
    account = {"user": "backup", "secret": "fourteen chars"}
    for service in ("san1/san", "node2/san", "node2/node"):
        assert victor.ask("GET", f"site/hosts/{service}/status")[0] == 200
        for method, path in (("POST", "chap"), ("GET", "users"), ("POST", "host/tokens")):
            status, problem = victor.ask(method, f"site/hosts/{service}/{path}", account if method == "POST" else None)
            assert status == 403
            assert "victor via node1 is a viewer" in problem["what"]
    assert anna.ask("POST", "site/hosts/san1/san/chap", account)[0] == 200
    assert "anna via node1" in san.check("sanctum settings history")
    assert anna.ask("POST", "site/hosts/san1/san/session", {"user": "anna", "password": PASSWORD})[0] == 403
    assert anna.ask("GET", "site/hosts/node1/node/tasks/1")[1]["what"] == "create site office"
    assert anna.ask("GET", "site/hosts/node2/node/site/hosts/san1/san/status")[0] == 404
    assert desk.check(f"curl -s -o /dev/null -w '%{{redirect_url}}' http://{SITE}:7260/") == f"https://{SITE}:7260/"

    # A forwarded stream carries events, and ends with the session.
    stream = shlex.join(["curl", "-skN", *victor.options, victor.url("site/hosts/san1/san/events/stream")])
    desk.machine.start(["sh", "-c", f"cd /srv/home; {stream} > stream; touch ended"])

    def has_event():
        san.check("sanctum host token --for validate; sanctum host set --console none")
        return "token-made" in desk.check("cat stream 2>/dev/null || true")

    wait.until("the stream has an event", has_event, SECONDS)
    assert victor.ask("DELETE", "session")[0] == 200
    wait.until("the stream ends", (desk.home / "ended").exists, SECONDS)

    anna = User(desk, "anna", SITE)
    lost = owner(site, "cluster")
    survivor = second if lost == "node1" else first
    survivor.check(f"sanctum vm list --json | grep -q '\"node\": \"{lost}\"' || sanctum vm migrate mail {lost}")
    site.host(lost).machine.power_off()
    wait.until("the session works on the other node", lambda: anna.ask("GET", "site/hosts/san1/san/status")[0] == 200, SECONDS)

    def runs_on_survivor():
        roles = query(survivor, "cluster role list")
        return any((one["name"], one["state"]) == ("mail", "online") and one.get("node") != lost for one in roles)

    wait.until("the VM has failed over", runs_on_survivor, SECONDS)
    assert anna.ask("GET", f"site/hosts/{lost}/san/status")[0] == 503
    assert {one["host"] for one in anna.ask("GET", "hosts/tasks")[1] if one.get("error")} == {lost, f"{lost}-san"}
    assert "--force" in refusal(survivor, f"site remove {lost} --yes")
    assert "quorum" in refusal(survivor, "site remove san1 --yes")
    survivor.check(f"sanctum site remove {lost} --force --yes")
    wait_until_online(survivor, {service for service in services if service[0] != lost})


def test_one_server_grows_and_only_current_nodes_administer(site):
    site.bare = True
    outputs = start(site, "One server")
    assert len(outputs) == 2
    node = site.host("node1")
    assert problems(node) == []
    running = node.check("pgrep -o -f '[q]emu-system.*mail'")
    node.check("sanctum vm snapshot mail 'Before update' --yes")
    assert "Before-update" in node.check("sanctum vm snapshot list mail")
    node.check("sanctum vm delete-snapshot mail 'Before update'")
    node.check("sanctum site create office --pool-path /srv/pool")
    assert "office" in refusal(node, "site create other")
    for path, reason in (("/etc/pool", "system directory"), ("/srv", "not empty"), ("pool", "absolute")):
        assert reason in refusal(node, f"site add-pool bad --path {path}")

    follow(site, "Add and remove hosts")
    second, witness = site.host("node2"), site.host("host1")
    node.check("echo x | sanctum outgoing set --proxy old.test:3128 --proxy-user anna --password-file -")
    node.check(f"sanctum site add {witness.check('sanctum site prepare --branch').split()[1]}")
    assert "anna" in witness.check("sanctum outgoing show --socket /run/sanctum/branch/api.sock")
    services = {(host, role) for host in ("node1", "node2") for role in ("node", "san")}
    wait_until_online(node, services | {("host1", "witness"), ("host1", "branch")})
    assert node.check("pgrep -o -f '[q]emu-system.*mail'") == running
    assert {one["name"] for one in query(node, "cluster pool list")} == {"main", "fast"}
    assert "pool fast" in refusal(node, "site remove node2 --yes")
    node.check("sanctum branch status --on host1")
    node.write("phrase", PASSWORD)
    node.check("sanctum site add-repository nas --path /srv/backup --password-file phrase")
    assert [pool["repositories"] for pool in query(node, "cluster pool list")] == [["nas"], ["nas"]]

    destinations = [(NODE1, 7260), (NODE1, 7261), (HOST1, 7260), (HOST1, 7261)]
    evicted = Key(second, "node")
    assert all(evicted.administers(*destination) for destination in destinations)
    assert evicted.send(NODE1, 7261, "vm-snapshot", {}) == 400
    node.check("sanctum cluster node evict node2 --yes")
    for key in (evicted, Key(witness, "witness"), Key(witness, "branch"), Key(second, "san")):
        assert not any(key.administers(*destination) for destination in destinations)
        assert key.send(NODE1, 7261, "vm-snapshot", {}) == 403
        assert key.send(NODE1, 7260, "site-directory", "/srv/taken") == 403
    assert "on node1" in node.check("sanctum site add-pool third --path /srv/third 2>&1")
    node.check("sanctum outgoing set --proxy proxy.test:3128")
    assert "proxy.test:3128" in node.check("sanctum settings show --socket /run/sanctum/san/api.sock")

    # Another site cannot take a managed host, and a host that leaves is reported.
    other = site.host("san2")
    token = witness.check("sanctum host token --for site --socket /run/sanctum/branch/api.sock").strip()
    assert "site office already manages" in refusal(other, f"site create other --host {token}")
    witness.check("sanctum site leave --yes")
    wait.until("health reports the host", lambda: ("host-unmanaged", "host1") in problems(node), SECONDS)
    assert "not a node of the site" in refusal(node, "status --on host1/witness")


def test_grants_give_no_rights_until_the_cluster_becomes_a_site(site):
    site.follow(pages.commands("cluster", "Create a cluster"))
    site.follow(pages.commands("cluster", "Add a cluster disk"))
    site.follow(pages.commands("pools", "Create and grant a pool"))
    node = site.host("node1")
    assert [one["role"] for one in query(node, "cluster status")["networks"]] == ["client", "storage", "storage"]
    key = Key(node, "node")
    assert not key.administers(SAN, 7260)
    assert not key.administers(NODE2, 7260)
    assert key.send(SAN, 7260, "site-witness", {}) == 403

    node.write("phrase", PASSWORD)
    assert "does not manage san1" in node.check("sanctum site create site 2>&1")
    assert "does not manage it" in refusal(node, "site add-repository nas --path /srv/backup --password-file phrase")
    assert not key.administers(SAN, 7260)

    follow(site, "Make a cluster a site")
    wait_until_online(node, {("node1", "node"), ("node2", "node"), ("san1", "san")})
    assert key.administers(SAN, 7260)
    assert query(node, "cluster status")["quorum"]
    node.check("sanctum vm create mail --disk 8M --memory 64M && sanctum vm stop mail --force")
    node.check("sanctum cluster destroy --force --yes")
    assert not key.administers(SAN, 7260)


def test_long_a_site_is_restored_from_its_daily_backup_and_manages_its_hosts_again(site):
    start(site, "Create the site and a VM")
    start(site, "Back up")
    node, san = site.host("node1"), site.host("san1")
    san.check("sanctum backup get-config office site.backup")
    backup = (san.home / "site.backup").read_bytes()
    for name in ("node1", "node2"):
        site.wipe(name)
    node = site.host("node1")
    node.write("site.backup", backup)
    node.check(f"echo {PASSWORD} > phrase && sanctum site prepare")
    wait.until("the old sessions end", lambda: query(san, "session list") == [], SECONDS)
    tokens = site.host("node2").check("sanctum site prepare").strip(), san.check("sanctum host token --for witness").strip()
    node.check(f"sanctum cluster restore site.backup --passphrase-file phrase --yes --force --node {tokens[0]} --witness {tokens[1]}")
    wait.until("the VM runs", lambda: query(node, "vm show mail")["state"] == "online", SECONDS)
    wait.until("the schedule runs, and the SAN refuses it", lambda: query(node, "site backup show").get("problem"), SECONDS)
    assert "site prepare" in refusal(node, "vm create web --disk 8M --memory 64M")
    node.check(f"sanctum site create office --host {san.check('sanctum site prepare')}")
    wait_until_online(node, {("node1", "node"), ("node1", "san"), ("node2", "node"), ("node2", "san"), ("san1", "san")})
    node.check("sanctum vm create web --disk 8M --memory 64M")
    node.check("sanctum site backup run")


def test_a_san_and_a_node_that_were_set_up_separately_run_a_vm(site):
    host = site.host("node1")
    for role in (f"san --address {NODE1}", "node"):
        host.check(f"sanctum setup --non-interactive --role {role} --listen {NODE1}")
        host.check(f"systemctl enable --now sanctum-{role.split()[0]}")
    host.check("sanctum cluster create --name solo --yes")
    host.check("install -d -o sanctum-san /srv/pool && sanctum pool create main --path /srv/pool")
    host.check("sanctum host token --for pool | sanctum cluster pool add main --san -")
    host.check("sanctum vm create web --disk 8M --memory 64M --nic br0")
    assert owner(site, "web") == "node1"
    assert query(host, "cluster pool list")[0]["sans"] == ["node1-san"]
    assert "is a node" in refusal(host, "site prepare --witness")


def test_a_cluster_in_the_san_service_stays_reachable_and_becomes_a_site(site):
    host, witness = site.host("node1"), site.host("host1")
    host.check(f"sanctum setup --non-interactive --role san --address {NODE1} --listen {NODE1} && systemctl enable --now sanctum-san")
    host.check("sanctum cluster create --name old --yes")
    host.check(f"sanctum setup --non-interactive --role node --listen {NODE1} && systemctl enable --now sanctum-node")
    assert query(host, "cluster status")["name"] == "old"
    host.check(f"sanctum site create old --host {witness.check('sanctum site prepare --witness')}")
    assert not query(host, "host show --socket /run/sanctum/node/api.sock").get("cluster")
    wait_until_online(host, {("node1", "node"), ("host1", "witness")})
    host.check("sanctum site remove host1 --yes")
    assert "not part of a site" in refusal(witness, "site status")


def test_long_a_new_node_may_be_slow_to_catch_up(site):
    first, second = site.host("node1"), site.host("node2")
    first.check("sanctum site create office")
    token = second.check("sanctum site prepare").strip()
    rule = "to 10.0.0.0/16 ipproto tcp dport 7260 prohibit"
    second.check(f"ip rule add {rule}")
    first.check(f"(sanctum site add {token}; echo exit $?) >added 2>&1 &")

    def is_waiting():
        return any(task.get("step") == "find the services of node2" for task in query(first, "task list"))

    wait.until("node2 is asked for its services", is_waiting, SECONDS)
    # Longer than node2 holds back its refusal.
    end = time.monotonic() + 15
    wait.until("node2 has refused", lambda: time.monotonic() > end or not is_waiting(), SECONDS)
    second.check(f"ip rule del {rule}")
    wait.until("the command ends", lambda: "exit " in first.check("cat added"), SECONDS)
    assert "exit 0" in first.check("cat added")
    wait_until_online(first, {(host, role) for host in ("node1", "node2") for role in ("node", "san")})


def test_long_health_reports_a_node_that_joined_without_its_san(site):
    node, second = site.host("node1"), site.host("node2")
    node.check("sanctum site create office")
    second.check("sanctum site prepare")
    node.check(f"sanctum cluster node add {second.check('sanctum host token --for join').strip()}")
    check = ("service-not-in-site", "san")
    wait.until("health reports the SAN", lambda: check in problems(node), SECONDS, 1)
    node.check("sanctum site create office")
    wait.until("the remedy works", lambda: check not in problems(node), SECONDS, 1)
    wait_until_online(node, {(host, role) for host in ("node1", "node2") for role in ("node", "san")})
