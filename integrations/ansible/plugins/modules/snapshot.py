"""A snapshot of a LUN or a VM."""

from __future__ import annotations

import re

from ..module_utils.client import CLUSTER
from ..module_utils.resource import DELETE_DATA, NAME, STATE, Resource, State, ansible_module, run

DOCUMENTATION = """
module: snapshot
short_description: Take or delete a snapshot of a Sanctum LUN or VM
description:
  - Takes a snapshot unless one with this name exists. Never replaces a snapshot, and never rolls back.
extends_documentation_fragment: sanctum.sanctum.api
options:
  name:
    description: Snapshot name.
    type: str
    required: true
  lun:
    description: Name of the LUN's device. Give either I(lun) or I(vm).
    type: str
  vm:
    description: VM name.
    type: str
  state:
    description: C(absent) deletes the snapshot, and needs I(delete_data).
    type: str
    choices: [present, absent]
    default: present
  delete_data:
    description: Confirms that I(state=absent) deletes the data in the snapshot.
    type: bool
    default: false
"""

EXAMPLES = """
- name: Take a snapshot before an upgrade
  sanctum.sanctum.snapshot:
    name: before-upgrade
    vm: mail
"""


class Snapshot(Resource):
    noun = "snapshot"

    def _path(self) -> list[str]:
        if self.options["vm"] is None:
            return ["devices", self.options["lun"], "snapshots"]
        return ["cluster", "machines", self.options["vm"], "snapshots"]

    def _poll(self) -> tuple[bool, object]:
        if self.options["vm"] is None:
            listed = self.api.get(["snapshots"], device=self.options["lun"])
        else:
            listed = self.api.get(self._path())
        self.found: State = next((one for one in listed if one["name"] == self.name), {})
        return self.found.get("state") not in ("filling", "deleting"), self.found

    def read(self) -> State | None:
        self.api.wait(f"snapshot {self.name}", self._poll)
        if not self.found:
            return None
        problem = self.found.get("problem") or self.found.get("reason") or self.found.get("state")
        is_usable = self.found.get("state", "complete") == "complete" and not self.found.get("problem")
        if self.options["state"] == "present" and not is_usable:
            raise self.refuse(f"it exists, but is unusable: {problem}")
        return self.pick("name", "lun", "vm") | {key: self.found[key] for key in ("created", "consistency")}

    def wanted(self, current: State) -> State:
        return self.pick("name", "lun", "vm")

    def check(self, current: State, changes: State) -> None:
        # The service would store another name, which the next run would not find.
        if re.search(r"\s", self.name):
            raise self.refuse("a name must not contain spaces")

    def check_delete(self, current: State) -> None:
        if not self.options["delete_data"]:
            raise self.refuse("deleting a snapshot deletes its data; confirm with `delete_data: true`")

    def create(self, wanted: State) -> None:
        if self.options["vm"] is None:
            self.api.change("POST", ["snapshots"], {"name": self.name, "devices": [self.options["lun"]]})
        else:
            self.api.change("POST", self._path(), {"name": self.name})

    def delete(self, current: State) -> None:
        self.api.change("DELETE", [*self._path(), self.name])


def main() -> None:
    options = NAME | STATE | DELETE_DATA | {"lun": {"type": "str"}, "vm": {"type": "str"}}
    module = ansible_module(options, mutually_exclusive=[("lun", "vm")], required_one_of=[("lun", "vm")])
    run(Snapshot, module, "san" if module.params["vm"] is None else CLUSTER)


if __name__ == "__main__":
    main()
