"""The cluster stores of nodes and a witness that the release wrote open with all of their contents."""

from compat import compare, level4, level5, release, scenes, transcript
from harness import wait
from unattended import accounts


def definitions(roles):
    return {role["name"]: role["role"] for role in roles}


def test_node_has_its_roles_without_the_other_members(network):
    recorded = release.load("transcripts/read-cluster")["node2$ sanctum cluster role list"]["values"]
    node = network.restore("node1", release.FIXTURES)
    node.start()
    view = node.sanctum("cluster status")
    assert not view["quorum"]
    # Without a quorum, node1 does not know that its last log entry was committed.
    committed = [role for role in recorded if role["name"] != "late"]
    assert compare.differences(definitions(committed), definitions(view["roles"])) == []


def test_witness_gives_quorum_and_the_change_that_a_node_missed(network):
    scenes.stored_cluster(network)
    assert transcript.replay(network, "read-cluster") == []


def assert_level_4(node):
    recorded = release.load("transcripts/read-cluster")["node2$ sanctum cluster role list"]["values"]
    assert compare.differences(definitions(recorded), definitions(node.sanctum("cluster role list"))) == []
    assert node.sanctum("cluster status")["disk_timeout"] == level4.DISK_TIMEOUT
    assert "hardware = 1" in node.check("sanctum cluster role show mail --definition")


def test_upgrade_to_level_4_keeps_the_roles(network):
    assert_level_4(level4.upgrade(network))


def test_stores_at_level_4_open(network):
    for name in level4.MEMBERS:
        network.restore(name, level4.FIXTURES).start()
    node = network.hosts["node2"]
    wait.until("quorum", lambda: node.sanctum("cluster status")["quorum"], 60)
    assert_level_4(node)


def test_stores_at_level_5_open(network):
    for name in level4.MEMBERS:
        accounts.start(network.restore(name, level5.FIXTURES))
    node = network.hosts["node2"]
    wait.until("the last change", lambda: node.sanctum("cluster status").get("maintenance"), 60)
    assert_level_4(node)
    assert node.sanctum("cluster status")["stopped"]
    assert node.sanctum("cluster role show db")["stopped"] == ["files", "share", "unit"]
    assert accounts.sign_in(node, "oncall", level5.PASSWORD).json()["role"] == "operator"
    alert = node.sanctum("alert show log")
    assert (alert["scope"], alert["type"], alert["severity"]) == ("cluster", "syslog", "critical")
    node.sanctum("cluster start")
    node.sanctum("cluster maintenance off")
    web = node.sanctum("cluster role show web")
    assert (web["maintenance"], web["state"]) == (True, "offline")
    assert node.sanctum("cluster role start web")["state"] == "online"
