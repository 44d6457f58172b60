"""Released users and tokens become the cluster's, and stored shared accounts open with all of their contents."""

import json
import shutil
import tomllib

from compat.accounts import FIXTURES, upgrade
from compat.level4 import MEMBERS
from harness import wait
from unattended.accounts import bearer, oathtool, role, sign_in, start, users


def test_released_users_and_tokens_work_on_every_node_after_the_upgrade(network):
    nodes = upgrade(network)
    known = tomllib.loads((network.hosts["san"].srv / "home/.config/sanctum/hosts.toml").read_text())
    token = bearer(next(iter(known["host"].values())))
    for node in nodes:
        assert sign_in(node, "auditor", "test-only-password-2").json()["role"] == "viewer"
        assert sign_in(node, "admin.node2").json()["role"] == "operator"
        assert role(node, token)


def test_shared_accounts_open_from_the_file_and_from_the_database(network):
    expected = json.loads((FIXTURES / "expected.json").read_text())
    witness, second, first = (network.restore(name, FIXTURES) for name in MEMBERS)
    shutil.rmtree(second.data / "people")
    for running, code in (([first], oathtool(expected["key"], 1)), ([witness, second], expected["recovery"][0])):
        for node in running:
            start(node)
        names = wait.until("the users", lambda node=node: users(node), 60)
        assert names == {"admin", "auditor", "admin.node2", "sanctum@corp.test"}
        assert node.get("/directory") == expected["directory"]
        assert sign_in(node, "admin.node2").status == 401
        assert sign_in(node, "admin.node2", code=code).status == 200
