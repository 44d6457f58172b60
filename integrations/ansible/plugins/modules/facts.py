"""Facts about a Sanctum service."""

from __future__ import annotations

from ..module_utils.client import ROLES
from ..module_utils.resource import Resource, State, ansible_module, run

DOCUMENTATION = """
module: facts
short_description: Gather facts about a Sanctum service
description:
  - Sets the fact C(sanctum), with the API's objects C(status), C(host), C(site) and C(health).
  - A SAN also has C(devices), C(targets), C(snapshots) and C(schedules).
  - A cluster node also has C(cluster), C(pools), C(vms) and C(vm_schedules).
extends_documentation_fragment: sanctum.sanctum.api
options:
  role:
    description: The service to ask.
    type: str
    choices: [san, node, witness, branch]
    default: san
"""

EXAMPLES = """
- name: Gather facts about the node
  sanctum.sanctum.facts:
    role: node
"""


class Facts(Resource):
    def converge(self) -> State:
        facts = {name: self.api.get([name]) for name in ("status", "host", "site", "health")}
        if facts["status"]["role"] == "san":
            facts |= {name: self.api.get([name]) for name in ("devices", "targets", "snapshots", "schedules")}
        if facts["host"].get("cluster"):
            paths = {"cluster": [], "pools": ["pools"], "vms": ["machines"], "vm_schedules": ["vm-schedules"]}
            facts |= {name: self.api.get(["cluster", *path]) for name, path in paths.items()}
        return {"changed": False, "ansible_facts": {"sanctum": facts}}


def main() -> None:
    module = ansible_module({"role": {"type": "str", "choices": ROLES, "default": "san"}})
    run(Facts, module, module.params["role"])


if __name__ == "__main__":
    main()
