"""A pool for the disks of a site's VMs."""

from __future__ import annotations

from posixpath import normpath

from ..module_utils.resource import NAME, Resource, State, ansible_module, run

DOCUMENTATION = """
module: pool
short_description: Create a pool for VM disks in a Sanctum site
description:
  - Creates a pool in a directory, like C(sanctum site add-pool). Never moves or deletes a pool.
extends_documentation_fragment: sanctum.sanctum.api
options:
  name:
    description: Pool name.
    type: str
    required: true
  path:
    description: New or empty directory. Required to create the pool.
    type: str
  host:
    description: Host that stores the pool. The default is the first SAN that is not a node, otherwise the node itself.
    type: str
  nfs_sync:
    description: Confirms that the NFS export has the option C(sync), which a client cannot check. Required to create a pool on NFS.
    type: bool
"""

EXAMPLES = """
- name: Create a pool
  sanctum.sanctum.pool:
    name: fast
    path: /srv/fast
    host: node2
"""


class Pool(Resource):
    noun = "pool"
    fixed = ("path", "host")
    required = ("path",)

    def read(self) -> State | None:
        pool = next((one for one in self.api.get(["cluster", "pools"]) if one["name"] == self.name), None)
        if pool is None:
            return None
        if pool.get("error"):
            raise self.refuse(pool["error"])
        host = next((one["host"] for one in self.api.get(["site"])["services"] if self.name in one["pools"]), None)
        if host is None:
            raise self.refuse("the site does not manage its SAN")
        path = self.api.get(["site", "hosts", host, "san", "pools", pool["remote_name"]])["path"]
        return {"name": self.name, "host": host, "path": path and normpath(path)}

    def wanted(self, current: State) -> State:
        path = self.options["path"]
        return self.pick("name", "host") | ({} if path is None else {"path": normpath(path)})

    def create(self, wanted: State) -> None:
        self.api.change("POST", ["site", "pools"], wanted | self.pick("nfs_sync"))


def main() -> None:
    run(Pool, ansible_module(NAME | {"path": {"type": "str"}, "host": {"type": "str"}, "nfs_sync": {"type": "bool"}}))


if __name__ == "__main__":
    main()
