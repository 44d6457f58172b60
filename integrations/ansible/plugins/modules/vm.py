"""A virtual machine."""

from __future__ import annotations

from itertools import zip_longest

from ..module_utils.client import Error
from ..module_utils.resource import DELETE_DATA, NAME, STATE, Resource, State, ansible_module, given, run

DOCUMENTATION = """
module: vm
short_description: Manage a Sanctum virtual machine
description:
  - Creates a VM with disks from a pool, changes it, and starts or stops it. An omitted option keeps its value.
  - Never restarts a VM. Changes to vCPUs and memory take effect at its next start.
extends_documentation_fragment: sanctum.sanctum.api
options:
  name:
    description: VM name.
    type: str
    required: true
  state:
    description: C(absent) deletes the VM and keeps its disks. A running VM also needs I(running=false).
    type: str
    choices: [present, absent]
    default: present
  delete_data:
    description: With I(state=absent), also delete the VM's pool disks and their snapshots.
    type: bool
    default: false
  running:
    description:
      - Start the VM, or stop it like C(sanctum vm stop), which powers off a guest that does not shut down in time.
      - By default, a new VM starts, and an existing VM stays as it is.
    type: bool
  cpus:
    description: Number of vCPUs.
    type: int
  memory:
    description: Memory size, such as C(4G).
    type: bytes
  disks:
    description:
      - Sizes of all disks in order, without CD-ROM drives. Required to create the VM.
      - Disks grow and are added, but never shrink and are never removed.
    type: list
    elements: bytes
  nics:
    description: All NICs in order. NICs are added, but never changed or removed.
    type: list
    elements: dict
    suboptions:
      bridge:
        description: Bridge, which must exist on every node.
        type: str
        required: true
      vlan:
        description: VLAN tag.
        type: int
  pool:
    description: Pool for new disks. The default is the only pool. Existing disks do not move.
    type: str
  os:
    description: Hardware preset. Used only to create the VM.
    type: str
    choices: [linux, windows, windows11]
"""

EXAMPLES = """
- name: Create a VM
  sanctum.sanctum.vm:
    name: mail
    memory: 4G
    disks: [20G]
    nics:
      - bridge: br0
"""

_MIB = 1 << 20


def _running(role: State) -> bool | str:
    """Whether a role runs, or the name of its state if it neither runs nor was stopped."""
    if role["state"] in ("online", "paused"):
        return True
    if role["state"] == "offline" and not role.get("why"):
        return False
    return ": ".join(filter(None, [role["state"], role.get("why")]))


class Vm(Resource):
    noun = "VM"
    required = ("disks",)

    def read(self) -> State | None:
        cluster = self.api.get(["cluster"])
        self.version = cluster["version"]
        self.role: State = next((one for one in cluster["roles"] if one["name"] == self.name), {})
        if not self.role:
            return None
        kinds = {name: one["kind"] for name, one in self.role["role"]["resources"].items()}
        self.machine: State = next((one["machine"] for one in kinds.values() if one["type"] == "machine"), {})
        if not self.machine:
            raise self.refuse("this is the name of a role that is not a VM")
        sizes = {disk["name"]: disk.get("size") for disk in cluster["disks"]}
        self.disks = [kinds[one["on"]]["disk"] for one in self.machine["drives"] if one["bus"] != "optical"]
        return {
            "name": self.name,
            "running": _running(self.role),
            "cpus": self.machine["processors"],
            "memory": self.machine["memory"] * _MIB,
            "disks": [sizes[disk] for disk in self.disks],
            "nics": [{"bridge": one["bridge"], "vlan": one.get("vlan")} for one in self.machine.get("cards", [])],
        }

    def wanted(self, current: State) -> State:
        return ({} if current else {"running": True}) | self.pick("name", "running", "cpus", "memory", "disks", "nics")

    def check(self, current: State, changes: State) -> None:
        disks: list[int] = current.get("disks", [])
        nics: list[State] = current.get("nics", [])
        if any(size % _MIB for size in [changes.get("memory", 0), *changes.get("disks", [])] if size not in disks):
            raise self.refuse("a size must be a multiple of 1 MiB; give a unit, such as 512M")
        for old, new in zip_longest(disks, changes.get("disks", disks)):
            if new is None or new < (old or 0):
                raise self.refuse(f"disks cannot shrink or be removed, and their sizes are {disks} bytes")
        if changes.get("nics", nics)[: len(nics)] != nics:
            raise self.refuse(f"NICs can only be added after {nics}; use `sanctum vm nic` to change them")

    def check_delete(self, current: State) -> None:
        if current["running"] is not False and self.options["running"] is not False:
            raise self.refuse("it is not stopped; add `running: false` to stop it before it is deleted")

    def create(self, wanted: State) -> None:
        machine = self._hardware(wanted) | {
            "name": self.name,
            "cards": [given(nic) for nic in wanted.get("nics", [])],
            "offline": not wanted["running"],
        }
        body = {"machine": machine, "new_disks": wanted["disks"]} | self.pick("pool", "os")
        self.api.change("POST", ["cluster", "vm-creations"], body)
        self._await(wanted["running"])

    def update(self, current: State, changes: State) -> None:
        if hardware := self._hardware(changes):
            self.machine.update(hardware)
            self.api.change("PUT", ["cluster", "roles", self.name], self.role["role"], expect=self.version)
        if changes.get("running") is False:
            self._set_running(False)
        path = ["cluster", "machines", self.name]
        for index, size in enumerate(changes.get("disks", [])):
            if index >= len(self.disks):
                self.api.change("POST", [*path, "disks"], {"size": size} | self.pick("pool"))
            elif size != current["disks"][index]:
                self.api.change("POST", [*path, "disks", self.disks[index], "resize"], {"size": size})
        for nic in changes.get("nics", [])[len(current["nics"]) :]:
            self.api.change("POST", [*path, "nics"], given(nic))
        if changes.get("running"):
            self._set_running(True)
        if self.read() and self.role.get("pending"):
            self.module.warn(f"VM {self.name} has changes that take effect at its next start")

    def delete(self, current: State) -> None:
        if current["running"] is not False:
            self._set_running(False)
        if self.options["delete_data"]:
            self.api.change("POST", ["cluster", "machines", self.name, "destroy"])
        else:
            self.api.change("DELETE", ["cluster", "roles", self.name])

    @staticmethod
    def _hardware(values: State) -> State:
        memory = values.get("memory")
        return given({"processors": values.get("cpus"), "memory": memory and memory // _MIB})

    def _set_running(self, running: bool) -> None:
        self.api.change("POST", ["cluster", "roles", self.name, "start" if running else "stop"])
        self._await(running)
        if not running and (why := self.api.get(["cluster", "machines", self.name]).get("save_error")):
            raise self.refuse(f"it has stopped, but its memory was not saved: {why}")

    def _await(self, running: bool) -> None:
        def poll() -> tuple[bool, object]:
            found = self.read()
            if found is None:
                raise self.refuse("it was deleted meanwhile")
            if running and self.role["state"] == "failed":
                raise self.refuse("it has failed")
            return found["running"] is running, self.role["state"]

        try:
            self.api.wait(f"{'starting' if running else 'stopping'} VM {self.name}", poll)
        except Error as error:
            raise Error("; ".join(filter(None, [str(error), self.role.get("why")]))) from error


def main() -> None:
    nic = {"bridge": {"type": "str", "required": True}, "vlan": {"type": "int"}}
    options = {
        "running": {"type": "bool"},
        "cpus": {"type": "int"},
        "memory": {"type": "bytes"},
        "disks": {"type": "list", "elements": "bytes"},
        "nics": {"type": "list", "elements": "dict", "options": nic},
        "pool": {"type": "str"},
        "os": {"type": "str", "choices": ["linux", "windows", "windows11"]},
    }
    run(Vm, ansible_module(NAME | STATE | DELETE_DATA | options))


if __name__ == "__main__":
    main()
