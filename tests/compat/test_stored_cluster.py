"""The cluster stores of nodes and a witness that the release wrote open with all of their contents."""

from compat import compare, release, scenes, transcript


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
