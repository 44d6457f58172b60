"""A site and its hosts."""

from __future__ import annotations

from ipaddress import ip_interface

from ..module_utils.resource import NAME, Resource, State, ansible_module, run

DOCUMENTATION = """
module: site
short_description: Create a Sanctum site, and add hosts
description:
  - Creates a site on a node on which C(sanctum site prepare) has run, and adds prepared hosts. Never removes a host.
  - The playbook C(sanctum.sanctum.site) prepares the hosts and calls this module.
extends_documentation_fragment: sanctum.sanctum.api
options:
  name:
    description: Site name.
    type: str
    required: true
  addresses:
    description: Floating addresses, such as C(10.0.1.100/24). Once set, change them with C(sanctum cluster set).
    type: list
    elements: str
  tokens:
    description: Tokens from C(sanctum site prepare). A token works once, so give only those of hosts that are missing.
    type: list
    elements: str
    default: []
"""

EXAMPLES = """
- name: Create a site of one server
  sanctum.sanctum.site:
    name: office
"""


class Site(Resource):
    noun = "site"
    fixed = ("name",)
    added = False

    def read(self) -> State | None:
        site = self.api.get(["site"])
        if site["name"] is None:
            return None
        return {
            "name": site["name"],
            "addresses": sorted(self.api.get(["cluster"])["addresses"]),
            "hosts": sorted({service["host"] for service in site["services"]}),
        }

    def wanted(self, current: State) -> State:
        wanted = self.pick("name")
        if self.options["addresses"]:
            try:
                wanted["addresses"] = sorted(str(ip_interface(text)) for text in self.options["addresses"])
            except ValueError as error:
                raise self.refuse(str(error)) from error
        if self.options["tokens"] and not self.added:
            wanted["new_hosts"] = len(self.options["tokens"])
        return wanted

    def check(self, current: State, changes: State) -> None:
        if current.get("addresses") and "addresses" in changes:
            raise self.refuse("it has other addresses; change them with `sanctum cluster set --address`")

    def create(self, wanted: State) -> None:
        body = {"name": self.name, "addresses": wanted.get("addresses", []), "hosts": self.options["tokens"]}
        self.api.change("POST", ["site"], body)
        self.added = True

    def update(self, current: State, changes: State) -> None:
        # On an existing site, the same request adds what is missing.
        self.create(changes)


def main() -> None:
    options = {
        "addresses": {"type": "list", "elements": "str"},
        "tokens": {"type": "list", "elements": "str", "default": [], "no_log": True},
    }
    run(Site, ansible_module(NAME | options))


if __name__ == "__main__":
    main()
