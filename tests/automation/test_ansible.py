"""The Ansible collection, with Debian's ansible-core, and the manual's page about it."""

import itertools
import json
import re
import shutil
import subprocess
import time
from pathlib import Path

import pytest

from automation.ansible_tools import NULL, SECONDS, SOURCE, Desk, Modules, changes, mock_san
from harness import ports, wait
from harness.model import MIB
from manual import pages
from manual.conftest import site  # noqa: F401 (a fixture)
from manual.site import PASSWORD
from manual.test_vms import query

CHAP_SECRET = "test-only-chap1"
INITIATOR = "iqn.2026-11.test:one"
PLAYBOOK = "ansible-playbook -i inventory.yml -e @secrets.yml --vault-password-file password sanctum.sanctum.site"
TOOLS = ("ansible-playbook", "ansible-lint", "dropbear", "ssh")

pytestmark = [
    pytest.mark.timeout(600),
    pytest.mark.skipif(not all(map(shutil.which, TOOLS)), reason=f"needs {', '.join(TOOLS)}"),
]


def tool(home, *words, cwd=None):
    environment = {"HOME": str(home), "PATH": "/usr/sbin:/usr/bin", "LC_ALL": "C.UTF-8", "NO_COLOR": "1"}
    # ansible-lint finds the modules, and checks their arguments, only on Python's path.
    environment["PYTHONPATH"] = f"{home}/.ansible/collections"
    done = subprocess.run(
        words, cwd=cwd or home, env=environment, input="", capture_output=True, text=True, timeout=SECONDS
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done


@pytest.fixture(scope="module")
def home(tmp_path_factory):
    """A home directory in which the collection is installed."""
    made = tmp_path_factory.mktemp("ansible")
    tool(made, "ansible-galaxy", "collection", "build", SOURCE)
    tool(made, "ansible-galaxy", "collection", "install", "--offline", *made.glob("*.tar.gz"))
    return made


@pytest.fixture
def modules(home, server):
    """The modules, on the socket of a SAN."""
    return Modules(f"{home}/.ansible/collections", api_socket=server.report["socket"])


def sanctum(server, *words):
    command = [server.programs / "sanctum", "--socket", server.report["socket"], "--json", *words]
    return json.loads(subprocess.run(command, capture_output=True, check=True, timeout=SECONDS).stdout)


def test_ansible_lint_passes(home):
    installed = home / ".ansible/collections/ansible_collections/sanctum/sanctum"
    copy = shutil.copytree(SOURCE, home / "lint")
    (copy / "upgrade.yml").write_text("---\n" + pages.file("ansible", "upgrade.yml"))
    done = tool(home, "ansible-lint", "--offline", "--strict", "--profile", "production", cwd=copy)
    assert "Unable to resolve" not in done.stderr
    assert "Permission is hereby granted" in (installed / "LICENSE-MIT").read_text()


def test_every_option_is_documented(home, modules):
    names = [path.stem for path in (SOURCE / "plugins/modules").glob("*.py")]
    documents = json.loads(tool(home, "ansible-doc", "--json", *(f"sanctum.sanctum.{name}" for name in names)).stdout)
    required = {
        "settings": {"settings": {}},
        "facts": {},
        "snapshot": {"name": "a", "vm": "a"},
        "schedule": {"name": "a", "vms": []},
    }
    for name in names:
        message = modules.refusal(name, unknown=1, **required.get(name, {"name": "a"}))
        accepted = re.findall(r"\w+", message.partition("include:")[2])
        assert set(accepted) == set(documents[f"sanctum.sanctum.{name}"]["doc"]["options"]), name
        assert f"- {name}\n" in (SOURCE / "meta/runtime.yml").read_text()


def test_a_lun_changes_and_keeps_its_data(modules, server):
    lun = {
        "name": "data",
        "size": "8M",
        "initiators": [INITIATOR.upper()],
        "chap_user": "one",
        "chap_secret": CHAP_SECRET,
    }
    assert CHAP_SECRET not in json.dumps(modules.converge("lun", **lun))
    image = Path(server.cli.device("data")["path"])
    with image.open("r+b") as file:
        file.write(b"keep")

    lun |= {
        "size": "16M",
        "cache": "write-through",
        "initiators": ["iqn.2026-11.test:two", INITIATOR],
        "networks": ["127.0.0.1"],
    }
    diff = modules.converge("lun", **lun)["diff"]
    assert (diff["before"]["size"], diff["after"]["size"], image.stat().st_size) == (8 * MIB, 16 * MIB, 16 * MIB)
    assert [rule["network"] for rule in sanctum(server, "target", "show", "data")["access"]] == ["127.0.0.1/32"] * 2

    revision = sanctum(server, "status")["generation"]
    for change, reason in (
        ({"size": "8M"}, "cannot shrink"),
        ({"provisioning": "thick"}, "cannot be changed"),
        ({"chap_user": "two"}, "cannot be changed"),
        ({"size": "16.1M"}, "multiple of"),
        ({"initiators": []}, "empty"),
        ({"name": "other", "size": None}, "needs size"),
        ({"name": "other", "chap_user": "two", "chap_secret": None}, "needs chap_secret"),
        ({"name": "a/../b?c#d", "target": "iqn.2026-11.test:odd"}, "a/../b?c#d"),
    ):
        assert reason in modules.refusal("lun", **lun | {"cache": "none"} | change)
    assert "shrink" in modules.refusal("settings", settings={"iscsi": {"device": [{"name": "data", "size": 8 * MIB}]}})
    assert not modules.run("lun", name="data?x", state="absent", delete_data=True)["changed"]
    assert sanctum(server, "status")["generation"] == revision

    target = {"name": diff["after"]["target"]}
    rules = [
        {"action": "allow", "initiator": INITIATOR, "network": "127.0.0.1/32", "luns": [{"lun": 0, "mapped_lun": 1}]}
    ]
    rules.append({"action": "allow", "initiator": "iqn.2026-11.test:two"})
    assert modules.run("settings", settings={"iscsi": {"target": [target | {"access": rules}]}})["changed"]
    assert "give both" in modules.refusal("lun", name="data", initiators=[INITIATOR])
    assert "rule" in modules.refusal("lun", name="data", state="absent")
    server.cli.run("access", "remove", "data", "1")

    assert not modules.run("settings", settings={"iscsi": {"chap": [], "target": [target | {"lun": []}]}})["changed"]
    no_chap = {"chap": None, "target": [target | {"authentication": None}]}
    assert "stored secrets" in modules.refusal("settings", check=True, settings={"iscsi": no_chap})
    server.cli.run("device", "create", "ram", "memory", "--size=1M")
    second = target | {"lun": [{"number": 1, "device": "memory"}]}
    assert modules.run("settings", settings={"iscsi": {"target": [second]}})["changed"]
    assert "not an image" in modules.refusal("lun", name="memory", state="absent", delete_data=True)
    assert modules.run("lun", name="memory", state="absent")["changed"] and server.cli.device("data")["lun"]
    server.cli.remove_device("memory", delete_file=False)

    modules.converge("lun", name="data", state="absent")
    assert server.cli.targets() == []
    assert modules.converge("lun", **lun)["lun"]["chap_users"] == ["one"]
    assert image.read_bytes().startswith(b"keep")
    modules.converge("lun", name="data", state="absent", delete_data=True)
    assert not image.exists()


def test_a_lun_that_is_not_ready_is_a_failure(modules, server):
    assert modules.run("lun", name="lost", size="1M", initiators=[INITIATOR])["changed"]
    image = Path(server.cli.device("lost")["path"])
    server.stop()
    image.unlink()
    server.start()
    assert "not ready" in modules.refusal("lun", name="lost", size="1M")
    assert not image.exists()
    partial = modules.run("lun", name="lost", state="absent", delete_data=True)
    assert partial["failed"] and partial["changed"] and "not open" in partial["msg"]
    server.cli.remove_device("lost", delete_file=False)


def test_snapshots_schedules_and_facts(modules, server):
    assert modules.run("lun", name="logs", size="1M", networks=["127.0.0.0/8"])["changed"]
    snapshot = {"name": "first", "lun": "logs"}
    modules.converge("snapshot", **snapshot)
    delete = {"name": "logs", "state": "absent", "delete_data": True}
    assert "has snapshots" in modules.refusal("lun", check=True, **delete)
    assert "null" in modules.refusal("snapshot", name="first", vm=NULL, state="absent")
    assert "delete_data" in modules.refusal("snapshot", **snapshot, state="absent")
    assert "logs&x=1 does not exist" in modules.refusal("snapshot", name="first", lun="logs&x=1", state="absent")

    schedule = {"name": "often", "luns": ["logs"]}
    modules.converge("schedule", **schedule, every="day", at="1:30", keep={"daily": 7})
    changed = modules.converge("schedule", **schedule, paused=True)["schedule"]
    assert (changed["at"], changed["keep"]["daily"], changed["paused"]) == ("01:30", 7, True)
    # YAML reads an unquoted 13:30 as this number.
    assert "quotes" in modules.refusal("schedule", **schedule, at=810)
    assert "null" in modules.refusal("schedule", name="often", vms=NULL, state="absent")

    facts = modules.run("facts")["ansible_facts"]["sanctum"]
    assert ([one["name"] for one in facts["snapshots"]], len(facts["schedules"])) == (["first"], 1)
    modules.converge("snapshot", **snapshot, state="absent", delete_data=True)
    assert "schedule often" in modules.refusal("lun", check=True, **delete)
    modules.converge("schedule", **schedule, state="absent")
    assert modules.run("lun", **delete)["changed"]


def test_settings_are_merged(modules, server):
    port = ports.free_port("127.0.0.1")
    portal = {"name": "second", "address": "127.0.0.1", "port": port}
    diff = modules.converge("settings", settings={"iscsi": {"portal": [portal]}})["diff"]
    assert f"+port = {port}" in diff["prepared"]
    modules.converge("settings", settings={"iscsi": {"portal": [{"name": "second", "enabled": False}]}})
    assert {one["port"] for one in server.cli.portals()} == {server.port, port}
    assert not modules.run("settings", settings={"iscsi": {"portal": []}})["changed"]

    alert = {"name": "helpdesk", "mail": {"server": "127.0.0.1", "from": "a@example.com", "to": ["b@example.com"]}}
    modules.converge("settings", settings={"alert": [alert]})
    assert modules.run("settings", settings={"alert": None})["changed"]
    assert "colour" in modules.refusal("settings", check=True, settings={"service": {"colour": "red"}})
    assert "not a node" in modules.refusal("settings", role="node", settings={})


def test_https_verifies_the_server(home, modules, server, tmp_path):
    port = ports.free_port("127.0.0.1")
    assert modules.run("settings", settings={"service": {"console": [f"127.0.0.1:{port}"]}})["changed"]
    wait.listening("127.0.0.1", port)
    token = sanctum(server, "token", "create", "ansible", "--role", "viewer")["token"]
    remote = Modules(f"{home}/.ansible/collections", api_url=f"https://127.0.0.1:{port}", api_token=token)
    pins = ["0" * 64, sanctum(server, "host", "show")["fingerprint"].upper()]
    assert token not in json.dumps(result := remote.run("facts", api_fingerprints=pins))
    assert result["ansible_facts"]["sanctum"]["status"]["role"] == "san"
    # The invalid site_host keeps a request from reaching the default socket.
    assert "needs api_url" in remote.refusal("lun", api_url=NULL, name="a", site_host="..")
    assert "cannot trust" in remote.refusal("facts")
    assert "not in api_fingerprints" in remote.refusal("facts", api_fingerprints=pins[:1])
    assert "https://" in remote.refusal("facts", api_url=f"http://127.0.0.1:{port}")
    assert "second" not in remote.refusal("facts", api_fingerprints=pins, api_token="first\nsecond")
    assert (
        remote.run("lun", api_fingerprints=pins, api_token="wrong", name="a", state="absent")["code"] == "unauthorized"
    )
    assert remote.run("lun", api_fingerprints=pins, name="a", size="1M", initiators=[INITIATOR])["code"] == "forbidden"

    new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    tool(tmp_path, *new, "-subj", "/CN=ca", "-keyout", "ca.key", "-out", "ca.pem")
    leaf = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
    tool(
        tmp_path,
        *new,
        *leaf,
        "-subj",
        "/CN=san",
        "-CA",
        "ca.pem",
        "-CAkey",
        "ca.key",
        "-keyout",
        "san.key",
        "-out",
        "san.pem",
    )
    service = {"certificate": f"{tmp_path}/san.pem", "certificate_key": f"{tmp_path}/san.key"}
    assert modules.run("settings", settings={"service": service})["changed"]
    trust = {"api_ca_path": f"{tmp_path}/ca.pem"}
    wait.until("the certificate is trusted", lambda: not remote.run("facts", **trust).get("failed"), 30)
    assert "mismatch" in remote.refusal("facts", **trust, api_url=f"https://localhost:{port}")


def task(state, version=1, **more):
    return 200, {"id": 7, "uuid": "u", "what": "take a snapshot", "state": state, "version": version} | more


@pytest.mark.parametrize(
    ("response", "message"),
    [
        (
            task("failed", problem={"code": "no-space", "what": "disk full", "next_step": "free space"}),
            "disk full; free space",
        ),
        (task("cancelled"), "ended as cancelled"),
        (task("running"), "no progress for 1 s"),
        (task("done", uuid="other"), "another node"),
        ((404, {"code": "not-found", "what": "no such task"}), "unknown: no such task"),
        (task("done"), "after the change, it does not exist"),
    ],
    ids=["failed", "cancelled", "stalled", "other", "lost", "no-effect"],
)
def test_a_task_without_success_is_a_failure(modules, tmp_path_factory, response, message):
    def respond(method, target):
        return task("running") if method == "POST" else response if target.startswith("tasks/7") else (200, [])

    with mock_san(tmp_path_factory.mktemp("api") / "sock", respond) as path:
        assert message in modules.refusal("snapshot", api_socket=path, timeout=1, name="a", lun="b")


def test_a_task_with_progress_outlasts_the_timeout(modules, tmp_path_factory):
    versions, times, snapshots = itertools.count(2), [], []

    def respond(method, target):
        if target.startswith("snapshots?"):
            return 200, snapshots
        times.append(time.monotonic())
        if times[-1] < times[0] + 2:
            return task("running", next(versions))
        snapshots.append({"name": "a", "state": "complete", "created": "now", "consistency": "crash"})
        return task("done")

    with mock_san(tmp_path_factory.mktemp("api") / "sock", respond) as path:
        result = modules.run("snapshot", api_socket=path, timeout=1, name="a", lun="b")
    assert result["changed"] and not result.get("failed"), result


def test_a_concurrent_change_is_kept(modules, tmp_path_factory):
    schedule, puts = {"name": "a", "devices": ["b"], "every": "day", "paused": False}, []

    def respond(method, target):
        if method == "GET":
            return 200, [{"schedule": schedule}]
        puts.append(target)
        schedule.update({"every": "hour"} if len(puts) == 1 else {"paused": True})
        return (412, {"code": "generation-conflict", "what": "conflict"}) if len(puts) == 1 else (200, {})

    with mock_san(tmp_path_factory.mktemp("api") / "sock", respond) as path:
        result = modules.run("schedule", api_socket=path, name="a", luns=["b"], paused=True)
    assert (len(puts), result["diff"]["after"]["every"]) == (2, "hour")


def test_a_failed_lookup_is_not_absent(modules, tmp_path_factory):
    path, targets = tmp_path_factory.mktemp("api") / "sock", []
    absent = {"api_socket": str(path), "name": "a", "state": "absent", "site_host": "a/b?c#d"}
    assert "No such file" in modules.refusal("lun", **absent)
    assert "invalid name" in modules.refusal("lun", **absent | {"site_host": ".."})
    for response in ((404, {"code": "not-found", "what": "no such path"}), (502, b"<html>"), (200, b"[")):
        with mock_san(path, lambda _, target, response=response: targets.append(target) or response):
            modules.refusal("lun", **absent)
    assert targets == ["site/hosts/a%2Fb%3Fc%23d/san/devices"] * 3


def start(site, *names):  # noqa: F811
    """Installs the collection on the desk as the manual does, and boots the hosts."""
    desk = Desk(site)
    shutil.copytree(SOURCE, desk.host.home / "integrations/ansible")
    desk.follow([one for one in pages.commands("ansible") if one.line.startswith("ansible-galaxy")])
    desk.host.write("password", PASSWORD)
    write_secrets(desk)
    return desk, [desk.manage(name) for name in names]


def write_secrets(desk, **more):
    desk.host.write("secrets.yml", json.dumps({"vault_chap_secret": CHAP_SECRET} | more))
    desk.run("ansible-vault encrypt --vault-password-file password secrets.yml")


def revisions(node, *hosts):
    """Counts the changes to the settings of all services, and the changes in the audit log."""
    settings = [host.check("cat /var/lib/sanctum/*/settings/current.toml") for host in (node, *hosts)]
    return settings, query(node, "event list --changes --on node1"), [one["uuid"] for one in query(node, "task list")]


def assert_no_secrets(desk, outputs, hosts, *secrets):
    logs = [host.check("cat /srv/log/*") for host in hosts]
    for text in (*outputs, *logs, (desk.host.home / "ansible.log").read_text()):
        found = re.search("|".join([r"sanctum-(join|site)-[\w-]{20}", "#setup=", CHAP_SECRET, *secrets]), text)
        assert not found, text[max(0, found.start() - 300) : found.end()]


def test_the_playbook_builds_a_site_once(site):  # noqa: F811
    site.bare = True
    desk, hosts = start(site, "node1", "node2", "san1")
    node = hosts[0]
    desk.host.write("inventory.yml", pages.file("ansible", "inventory.yml"))
    desk.host.write("upgrade.yml", pages.file("ansible", "upgrade.yml"))
    _, _, build, check, upgrade = pages.commands("ansible")
    unchanged = {"node1": 0, "node2": 0, "san1": 0}

    outputs = [desk.run(f"{PLAYBOOK} --check --diff -vvv")]
    assert changes(outputs[-1]) == dict.fromkeys(unchanged, 1)
    assert [host.check("find /var/lib/sanctum -type f; ip -br link show type bridge") for host in hosts] == [""] * 3

    outputs += desk.follow([build], verbose=True)
    services = {(one["host"], one["role"]) for one in query(node, "site status")["services"]}
    assert services == {("node1", "node"), ("node1", "san"), ("node2", "node"), ("node2", "san"), ("san1", "san")}
    assert query(node, "vm show mail")["state"] == "online"
    assert query(node, "vm schedule list")[0]["schedule"]["keep"]["daily"] == 7
    login = f"iscsi-inq -i iqn.1991-05.com.microsoft:server1 iscsi://server1%{CHAP_SECRET}@10.0.2.10"
    assert "DIRECT_ACCESS" in desk.host.check(f"{login}/iqn.2026-11.local.sanctum:data/0")

    before = revisions(*hosts)
    outputs += desk.follow([build], verbose=True)
    assert changes(outputs[-1]) == unchanged
    inventory = pages.file("ansible", "inventory.yml")
    for old, new in (("10G", "11G"), ("512M", "1G"), ("daily: 7", "daily: 8"), ("main:", "other:")):
        inventory = inventory.replace(old, new)
    desk.host.write("inventory.yml", inventory)
    outputs += desk.follow([check], verbose=True)
    assert changes(outputs[-1]) == unchanged | {"node1": 4}
    assert f'+    "size": {11 << 30}' in outputs[-1]
    assert revisions(*hosts) == before

    token = query(node, "token create ansible --role administrator")["token"]
    write_secrets(
        desk,
        vault_token=token,
        fingerprints=[query(node, f"host show --on {name}")["fingerprint"] for name in ("node1", "node2")],
    )
    outputs += desk.follow([upgrade], verbose=True)
    assert changes(outputs[-1]) == {"localhost": 2}
    assert_no_secrets(desk, outputs, hosts, token)


def test_long_a_site_grows(site):  # noqa: F811
    desk, hosts = start(site, "node2", "node1", "host1")

    def describe(nodes, witnesses=(), **variables):
        groups = {"sanctum_nodes": nodes, "sanctum_witnesses": witnesses}
        inventory = {group: {"hosts": dict.fromkeys(names)} for group, names in groups.items()}
        desk.host.write(
            "inventory.yml", json.dumps(inventory | {"all": {"vars": {"sanctum_site": "office"} | variables}})
        )

    describe(["node2"], sanctum_listen=["10.0.1.99"])
    outputs = [desk.run(f"! {PLAYBOOK} -vvv")]
    assert "ip address" in outputs[-1]
    describe(["node2"], sanctum_listen=["10.0.1.12", "10.0.2.12"])
    outputs.append(desk.run(f"{PLAYBOOK} -vvv"))
    assert len(query(hosts[0], "site status")["services"][0]["addresses"]) == 2

    # The new node comes first, and must not create a second site.
    describe(["node1", "node2"], ["host1"], sanctum_addresses=["10.0.1.100/24"])
    assert "all hosts" in desk.run(f"! {PLAYBOOK} --limit node1")
    assert changes(desk.run(f"{PLAYBOOK} --check")) == {"host1": 1, "node1": 1, "node2": 1}
    outputs += [desk.run(f"{PLAYBOOK} -vvv") for _ in range(2)]
    assert set(changes(outputs[-1]).values()) == {0}
    services = query(hosts[0], "site status")["services"]
    assert {one["host"] for one in services} == {"node1", "node2", "host1"}
    assert [one["host"] for one in services if one["witness"]] == ["host1"]

    assert "belongs to site office" in desk.run(f"! {PLAYBOOK} -e sanctum_site=other")
    lun = {
        "site_host": "node1",
        "size": "1M",
        "initiators": [INITIATOR],
        "chap_usr": "a",
        "chap_secret": "{{ vault_chap_secret }}",
    }
    describe(["node1", "node2"], sanctum_luns={"data": lun})
    outputs.append(desk.run(f"! {PLAYBOOK} -vvv"))
    assert "chap_usr" in outputs[-1]
    hosts[1].check("systemctl stop sanctum-node")
    assert changes(desk.run(f"! {PLAYBOOK}")) == {"node1": 0, "node2": 0}
    assert_no_secrets(desk, outputs, hosts)


def test_a_vm_changes_and_keeps_its_disks(site, home):  # noqa: F811
    node = site.host("node1")
    node.check("sanctum site prepare")
    shutil.copytree(home / ".ansible/collections", node.home / "collections")
    modules = Modules("/srv/home/collections", node.machine.words)
    assert "not a cluster node" in modules.refusal("vm", name="mail", state="absent")
    assert "bad-token" not in modules.refusal("site", name="office", tokens=["bad-token"])
    modules.converge("site", name="office", addresses=["10.0.1.100/24"])
    assert "cannot be changed" in modules.refusal("site", name="other")
    assert "cannot create pool" in modules.refusal("pool", name="main", path="/srv/home/collections")
    modules.converge("pool", name="main", path="/srv/pool/", nfs_sync=True)
    assert "cannot be changed" in modules.refusal("pool", name="main", path="/srv/other")
    assert "site_host" in modules.refusal("lun", api_socket="/run/sanctum/node/api.sock", name="a", state="absent")

    def disks():
        return {one["name"]: one["size"] // MIB for one in query(node, "cluster pool list")[0]["disks"]}

    vm = {"name": "mail", "memory": "128M", "cpus": 1, "disks": ["16M"], "nics": [{"bridge": "br0"}], "running": False}
    assert "nowhere" in modules.refusal("vm", **vm, pool="nowhere")
    assert "not a VM" in modules.refusal("vm", name="cluster", state="absent")
    modules.converge("vm", **vm)
    vm |= {"memory": "192M", "disks": ["32M", "8M"], "nics": [{"bridge": "br0"}, {"bridge": "br0", "vlan": 5}]}
    modules.converge("vm", **vm)
    vm["nics"] = None
    assert sorted(disks().values()) == [8, 32]
    for change, reason in (
        ({"disks": ["16M", "8M"]}, "shrink"),
        ({"disks": ["32M"]}, "removed"),
        ({"nics": []}, "NICs"),
        ({"memory": 512}, "unit"),
    ):
        assert reason in modules.refusal("vm", **vm | change)

    modules.converge("snapshot", name="first", vm="mail")
    modules.converge("schedule", name="often", vms=["mail"], every="hour")
    modules.converge("schedule", name="often", vms=[], keep={"last": 2})
    modules.converge("schedule", name="often", vms=[], state="absent")
    modules.converge("snapshot", name="first", vm="mail", state="absent", delete_data=True)
    device = query(node, "device list")[0]["name"]
    modules.refusal("lun", name=device, state="absent", delete_data=True)
    modules.converge("vm", name="mail", state="absent")
    kept = disks()
    assert sorted(kept.values()) == [8, 32]

    modules.converge("vm", name="web", memory="128M", disks=["8M"], running=False)
    # The guest has no operating system, and would ignore the shutdown request for two minutes.
    role = next(one["role"] for one in query(node, "cluster status")["roles"] if one["name"] == "web")
    role["resources"]["machine"]["patience"] = 5
    node.write("role.json", json.dumps(role))
    node.check(
        "curl -fsS -X PUT --json @role.json --unix-socket /run/sanctum/node/api.sock localhost/api/v1/cluster/roles/web"
    )
    modules.converge("vm", name="web", running=True)
    epoch = query(node, "vm show web")["epoch"]
    assert "next start" in modules.converge("vm", name="web", cpus=1, disks=["16M", "8M"])["warnings"][-1]
    assert query(node, "vm show web")["epoch"] == epoch
    assert "running: false" in modules.refusal("vm", name="web", state="absent")
    modules.converge("vm", name="web", state="absent", running=False, delete_data=True)
    assert disks() == kept
    assert "br9" in modules.refusal(
        "vm", name="lost", memory="128M", disks=["8M"], nics=[{"bridge": "br9"}], timeout=10
    )

    node.write("password", PASSWORD)
    node.check("sanctum site add-repository nas --path /srv/backup --password-file password")
    assert modules.run("lun", name="data", size="1M", initiators=[INITIATOR])["changed"]
    assert (
        modules.converge("schedule", name="a", luns=["data"], every="day", repository="nas")["schedule"]["job"]
        == "backup"
    )
    modules.converge("schedule", name="a", vms=[], every="day", repository="nas")
