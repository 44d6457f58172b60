"""The examples of docs/users.md."""

import json
import re

from manual import pages
from unattended.accounts import oathtool
from unattended.domain import HOST, PASSWORD, domain


def test_long_users(site, tmp_path_factory):
    site.follow(pages.commands("san", "Set up the SAN"))
    san = site.host("san1")

    def answer(prompt):
        if prompt.endswith("one-time code: "):
            return oathtool(re.search(r"secret=(\w+)", san.check("cat typescript"))[1])
        return PASSWORD if re.search(r"(password|Retype).*: $", prompt) else None

    with domain(tmp_path_factory.mktemp("dc"), node=san.machine.node) as controller:
        controller.add_user("sanctum")
        controller.add_user("alice")
        controller.add_group("storage-admins", "alice")
        san.write("ca.pem", controller.ca.read_text())
        san.check(f"echo 127.0.0.1 {HOST} >> /etc/hosts")
        # `script` keeps the screen, on which the reader sees the TOTP key.
        output = "".join(san.type(f'script -qefc "{one.line}"', answer) for one in pages.commands("users"))
    assert "Recovery codes" in output
    assert re.search(r"Role +administrator", output)
    assert [(user["name"], user.get("totp")) for user in json.loads(san.check("sanctum user list --json"))] == [
        ("anna", None)
    ]
