"""A failover cluster made and used in the browser, on hosts of the cluster suite."""

from __future__ import annotations

from cluster.clustered import role, sanctum, status, token
from cluster.machine import Machine
from cluster.site import CLUSTER, MACHINE_PORT, PUBLIC, ROLE, Site
from cluster.site import site as hosts
from console.site import PASSWORD
from console.window import Desk, Window, browsers
from harness import programs, wait
from harness.runner import Context, case, expect, expect_equal


@case(seconds=300)
def test_a_cluster_is_validated_made_and_used(context: Context) -> None:
    """From tokens to a cluster that is whole, with the report in between; then a disk and a role, which moves."""
    with hosts(context) as place:
        place.start_san()
        place.start_nodes()
        first, _ = place.nodes
        address = place.address(first, PUBLIC)
        sanctum(first, "host", "console", f"{address}:{MACHINE_PORT}")
        for user in ("anna", "ben"):
            add = ["user", "add", user, "--role", "administrator", "--password-stdin"]
            first.run([str(programs.directory() / "sanctum"), *add], stdin=f"{PASSWORD}\n")
        with browsers(place.client, context.directory, f"https://{address}:{MACHINE_PORT}") as people:
            anna = people.window("anna")
            _create(anna, place)
            wait.until("all nodes take part", lambda: all(node["state"] == "up" for node in status(first)["nodes"]), 30)
            anna.open("/validation")
            anna.page.get_by_role("grid", name="reports").get_by_role("link").first.click()
            anna.page.get_by_role("grid", name="findings").wait_for()
            _add(anna, place)
            _move(anna, first)
            _maintain(anna, first)
            _look(people, first)
            ben = people.window("ben")
            _two_change_a_role(anna, ben, first)
            _two_change_the_cluster(anna, ben, first)
            expect_equal(anna.complaints, [], "what the page complained of")
        _late_changes_are_refused(first)
        told = sanctum(first, "event", "list", "--changes")
        expect("ben changed role web" in told and "anna moved role web" in told, f"who did what: {told}")


def _create(window: Window, place: Site) -> None:
    """The wizard, with wrong input at each of its fields."""
    window.open("/cluster")
    window.press("Create cluster")
    for field, purpose in (("Join token of node 2", "join"), ("Witness token", "witness")):
        window.type(field, "sanctum-disk-wrong")
        window.sees(f"a token that starts with sanctum-{purpose}-")
        expect(window.named("Next").is_disabled(), f"a wrong token at {field}")
        window.type(field, "")
    window.type("Join token of node 2", token(place.nodes[1], "join"))
    window.type("Witness token", token(place.san, "witness"))
    window.press("Next")
    for chapter in ("Storage", "System"):
        window.press(chapter)
    window.type("Storage portal", place.address(place.san))
    window.type("CHAP user", "array ")
    window.type("CHAP secret", "a long secret 12")
    with window.page.expect_request(lambda one: one.method == "POST" and one.url.endswith("/validation")) as sent:
        window.press("Run validation")
    assert sent.value.post_data_json["chap"] == {"user": "array", "secret": "a long secret 12"}
    window.page.get_by_role("grid", name="findings").wait_for(timeout=120_000)
    window.press("Next")
    expect(window.named("Next").is_disabled(), "a cluster without a name")
    window.type("Name", "blue")
    window.type("Cluster address", CLUSTER)
    window.sees("Include the prefix length")
    expect(window.named("Next").is_disabled(), "an address without its network")
    window.type("Cluster address", f"{CLUSTER}/24")
    window.choose("Heartbeat timeout", "Fast (1 s): nodes in one rack")
    window.press("Next")
    window.press("Create cluster")
    window.page.get_by_text("Cluster blue created").wait_for(timeout=90_000)
    window.press("Open the cluster to add disks and roles")
    window.sees("Cluster blue")
    window.sees("node2")


def _add(window: Window, place: Site) -> None:
    """A cluster disk, and a role with an address."""
    window.open("/cluster")
    window.press("Add disk")
    window.type("Name", "data")
    window.type("SAN token", token(place.san, "disk"))
    window.type("Target IQN", place.add_disk("data"))
    window.press("Add disk")
    window.sees("all nodes have access")
    window.press("Done")
    window.press("Create role")
    window.type("Name", "web")
    window.type("IP address", ROLE)
    window.sees("Include the prefix length")
    window.type("IP address", f"{ROLE}/24")
    window.press("Create role")
    window.done()
    wait.until("it runs", lambda: role(place.nodes[0], "web")["state"] == "online", 60)


def _move(window: Window, first: Machine) -> None:
    """A role's page moves it, and says where it is."""
    window.press("web")
    window.sees(f"address {ROLE}/24")
    here = role(first, "web")["node"]
    there = "node2" if here == "node1" else "node1"
    window.press("Actions")
    window.press(f"Move to {there}")
    window.sees(f"Moving web to {there}")
    wait.until("it is there", lambda: _is_online(first, there), 60)
    window.press(there)


def _is_online(first: Machine, node: str) -> bool:
    seen = role(first, "web")
    return bool(seen["state"] == "online" and seen["node"] == node)


def _maintain(window: Window, first: Machine) -> None:
    """A node's page moves its roles away, and lets it take them again."""
    name = role(first, "web")["node"]
    other = "node2" if name == "node1" else "node1"
    window.page.get_by_role("grid", name="roles").get_by_role("link", name="web").wait_for()
    window.press("Actions")
    window.press("Drain")
    wait.until("it has left", lambda: _is_online(first, other), 60)
    window.sees("drained")
    window.press("Actions")
    window.press("Resume")
    wait.until("it takes roles", lambda: all(node["state"] == "up" for node in status(first)["nodes"]), 30)
    window.press("Cluster blue")
    window.sees("Quorum")


def _look(people: Desk, first: Machine) -> None:
    """The pages of a cluster that lives, light and dark: no barrier for people with disabilities."""
    faults = []
    for dark in (False, True):
        window = people.window("anna", dark=dark)
        for path, text in (
            ("/cluster", "Recent events"),
            ("/cluster/role/web", "Preferred owners"),
            (f"/cluster/node/{role(first, 'web')['node']}", "Roles on this node"),
        ):
            window.open(path)
            window.sees(text)
            window.misses("Loading")
            faults += [f"{path}: {each}" for each in window.barriers()]
            if path == "/cluster" and not dark:
                window.picture("cluster", height=1110)
        faults += window.complaints
        window.context.close()
    expect(not faults, "\n".join(faults))


def _two_change_a_role(anna: Window, ben: Window, first: Machine) -> None:
    """Whoever saves second is shown what the first has saved."""
    for window in (anna, ben):
        window.open("/cluster/role/web")
        window.press("Actions")
        window.press("Edit")
    anna.choose("Preferred owner", "node1")
    ben.choose("Preferred owner", "node2")
    anna.press("Save")
    anna.done()
    ben.press("Save")
    ben.sees("Another user changed these settings")
    ben.sees("node1", within="[role=dialog] dl")
    expect_equal(role(first, "web")["role"]["preferred"], ["node1"], "what anna has saved")
    ben.press("Save")
    ben.done()
    expect_equal(role(first, "web")["role"]["preferred"], ["node2"], "once he knew")


def _two_change_the_cluster(anna: Window, ben: Window, first: Machine) -> None:
    """The same of the cluster as a whole."""
    for window in (anna, ben):
        window.open("/cluster")
        window.press("Edit")
    anna.type("Name", "green")
    anna.type("Guest freeze timeout", "90")
    ben.choose("Heartbeat timeout", "Normal (3 s): tolerates brief pauses")
    anna.press("Save")
    anna.done()
    ben.press("Save")
    ben.sees("green", within="[role=dialog] dl")
    expect_equal(status(first)["name"], "green", "what anna has saved")
    assert status(first)["freeze_timeout"] == 90
    ben.press("Cancel")


def _late_changes_are_refused(first: Machine) -> None:
    """The version that a change rests on is compared where it is made: between looking and saving is no moment."""
    version = status(first)["version"]

    def rename(name: str) -> str:
        words = ["curl", "-s", "-o", "/dev/null", "-w", "%{http_code}", "--unix-socket", str(first.data / "api.sock")]
        words += ["-X", "PATCH", "-H", f'if-match: "{version}"', "-H", "content-type: application/json"]
        return first.run([*words, "-d", f'{{"name":"{name}"}}', "http://host/api/v1/cluster"]).stdout

    expect_equal((rename("red"), rename("yellow")), ("200", "412"), "two changes that rest on one version")
    expect_equal(status(first)["name"], "red", "the first one")
