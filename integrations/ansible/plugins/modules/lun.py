"""A LUN: a device, and the target that serves it."""

from __future__ import annotations

from ipaddress import ip_network

from ..module_utils.client import Error
from ..module_utils.resource import DELETE_DATA, NAME, STATE, Resource, State, ansible_module, given, run

DOCUMENTATION = """
module: lun
short_description: Manage a LUN of a Sanctum SAN
description:
  - Creates an image device with a target of its own, like C(sanctum lun create). An omitted option keeps its value.
extends_documentation_fragment: sanctum.sanctum.api
options:
  name:
    description: Device name.
    type: str
    required: true
  state:
    description:
      - C(absent) deletes the LUN, and its target and access rules if the target has no other LUN.
      - The device keeps its data, and a later C(present) serves that data to the initiators then listed.
    type: str
    choices: [present, absent]
    default: present
  delete_data:
    description:
      - With I(state=absent), also delete the device and its image file.
      - The device must be an image, have no snapshots, and be in no schedule.
    type: bool
    default: false
  size:
    description: Size, such as C(100G). Required to create the device. A LUN can grow, but not shrink.
    type: bytes
  target:
    description: IQN of the new target. The default is C(iqn.2026-11.local.sanctum:NAME). Cannot be changed.
    type: str
  initiators:
    description: The only initiators that may log in. A new LUN needs I(initiators), I(networks) or both.
    type: list
    elements: str
  networks:
    description: The only networks from which initiators may log in.
    type: list
    elements: str
  chap_user:
    description: Require CHAP with this account. Cannot be changed.
    type: str
  chap_secret:
    description:
      - Secret of I(chap_user). Used only to create the account, because the API does not reveal a stored secret.
      - Replace a secret with C(sanctum chap set).
    type: str
  cache:
    description: Cache mode.
    type: str
    choices: [none, write-through, write-back]
  provisioning:
    description: When to allocate disk space. Cannot be changed.
    type: str
    choices: [thin, thick]
"""

EXAMPLES = """
- name: Create a LUN
  sanctum.sanctum.lun:
    name: data
    size: 100G
    initiators: [iqn.1991-05.com.microsoft:server1]
    chap_user: server1
    chap_secret: "{{ vault_chap_secret }}"
"""

_IQN_PREFIX = "iqn.2026-11.local.sanctum"


def _rules(initiators: list[str], networks: list[str | None]) -> list[State]:
    pairs = [(initiator, network) for initiator in initiators for network in networks]
    return [given({"action": "allow", "initiator": one, "network": net}) for one, net in dict.fromkeys(pairs)]


def _values(rules: list[State], key: str) -> list[str]:
    return list(dict.fromkeys(rule[key] for rule in rules if key in rule))


class Lun(Resource):
    noun = "LUN"
    fixed = ("provisioning",)
    required = ("size",)

    def read(self) -> State | None:
        self.revision = self.api.revision()
        self.device: State = next((one for one in self.api.get(["devices"]) if one["name"] == self.name), {})
        place = self.device.get("lun")
        keeps_device = self.options["state"] == "absent" and not self.options["delete_data"]
        if not self.device or (keeps_device and not place):
            return None
        if self.options["state"] == "present" and (why := (self.device.get("live") or {}).get("reason")):
            raise self.refuse(f"its device is not ready: {why}")
        self.target = self.api.get(["targets", place["target"]]) if place else {}
        return {key: self.device.get(key) for key in ("name", "size", "cache", "provisioning")} | {
            "target": self.target.get("name"),
            "access": self.target.get("access", []),
            "chap_users": self.target.get("authentication", {}).get("accounts", []),
        }

    def wanted(self, current: State) -> State:
        default = current.get("target") or f"{_IQN_PREFIX}:{self.name.replace('_', '-')}"
        wanted = self.pick("name", "size", "cache", "provisioning")
        wanted["target"] = (self.options["target"] or default).lower()
        if (user := self.options["chap_user"]) is not None and user not in current.get("chap_users", []):
            wanted["chap_users"] = [user]
        if lists := self.pick("initiators", "networks"):
            # An empty list, perhaps from an empty inventory group, must not open the LUN to everyone.
            if not all(lists.values()):
                raise self.refuse("initiators and networks must not be empty lists")
            old = current.get("access", [])
            # The omitted list comes from the old rules, so they must pair every initiator with every network.
            pairs = {(rule.get("initiator"), rule.get("network")) for rule in old}
            nets = {net for _, net in pairs}
            is_product = len(pairs) == len({one for one, _ in pairs}) * len(nets)
            if len(lists) == 1 and (not is_product or (None in nets and len(nets) > 1)):
                raise self.refuse("its access rules differ in their networks; give both initiators and networks")
            initiators = [one.strip().lower() for one in lists.get("initiators", _values(old, "initiator"))]
            try:
                networks = [str(ip_network(one)) for one in lists.get("networks", _values(old, "network"))]
            except ValueError as error:
                raise self.refuse(f"invalid network: {error}") from error
            rules = _rules(initiators or ["*"], [*networks] or [None])
            # The order of rules that all allow access has no effect.
            wanted["access"] = [rule for rule in old if rule in rules] + [rule for rule in rules if rule not in old]
        return wanted

    def check(self, current: State, changes: State) -> None:
        if "size" in changes and changes["size"] < (current.get("size") or 0):
            raise self.refuse(f"it cannot shrink from {current['size']} to {changes['size']} bytes")
        if current.get("target"):
            if changes.keys() & {"target", "chap_users"}:
                raise self.refuse("its target and CHAP account cannot be changed; use `sanctum target set`")
            plain = all(
                one["action"] == "allow" and one.keys() <= {"action", "initiator", "network"}
                for one in current["access"]
            )
            if "access" in changes and not (plain and len(self.target["lun"]) == 1):
                raise self.refuse("its target has other LUNs or custom access rules; use `sanctum access`")
            return
        if "access" not in changes:
            raise self.refuse("a new LUN needs initiators or networks")
        if any(one["name"] == changes["target"] for one in self.api.get(["targets"])):
            raise self.refuse(f"target {changes['target']} already exists; choose another target")
        user = self.options["chap_user"]
        self.new_account = user is not None and all(one["user"] != user for one in self.api.get(["chap"]))
        if self.new_account and not self.options["chap_secret"]:
            raise self.refuse(f"the new CHAP account {user} needs chap_secret")
        if not self.new_account and self.options["chap_secret"]:
            self.module.warn(f"CHAP account {user} already exists and keeps its secret")

    def check_delete(self, current: State) -> None:
        if (self.device.get("live") or {}).get("cluster"):
            raise self.refuse("a failover cluster uses it; run `sanctum cluster disk remove` first")
        if not self.options["delete_data"]:
            return
        if self.device["kind"] != "image":
            raise self.refuse("its device is not an image file; omit delete_data")
        # The service checks these only when it deletes the device, after the LUN has gone offline.
        if self.api.get(["snapshots"], device=self.name):
            raise self.refuse("it has snapshots; delete them first")
        for one in self.api.get(["schedules"]):
            if self.name in one["schedule"].get("devices", []):
                raise self.refuse(f"schedule {one['schedule']['name']} uses it; change or delete the schedule first")

    def create(self, wanted: State) -> None:
        chap = {"user": self.options["chap_user"], "secret": self.options["chap_secret"] if self.new_account else None}
        body = {
            "target": wanted["target"],
            "new_target": {"alias": self.name},
            "device": self.pick("name", "cache") | {"backing": {"kind": "image"} | self.pick("size", "provisioning")},
            "initiators": _values(wanted["access"], "initiator"),
            "networks": _values(wanted["access"], "network"),
            "chap": None if chap["user"] is None else given(chap),
        }
        self.api.change("POST", ["luns"], given(body))

    def update(self, current: State, changes: State) -> None:
        if "target" in changes:
            self._serve(changes)
        elif "access" in changes:
            self._set_access(current["access"], changes["access"])
        if body := {key: changes[key] for key in ("size", "cache") if key in changes}:
            self.api.change("PATCH", ["devices", self.name], body)

    def _serve(self, changes: State) -> None:
        """Creates a target for a device that an earlier `state: absent` has kept."""
        if self.new_account:
            self.api.change(
                "POST", ["chap"], {"user": self.options["chap_user"], "secret": self.options["chap_secret"]}
            )
        target = {
            "name": changes["target"],
            "alias": self.name,
            "access": changes["access"],
            "authentication": {"accounts": changes.get("chap_users", [])},
            "lun": [{"number": 0, "device": self.name}],
        }
        self.api.change("POST", ["targets"], target)

    def _set_access(self, old: list[State], new: list[State]) -> None:
        """Adds rules before it removes any, so that an initiator that remains allowed never loses access."""
        path, revision = ["targets", self.target["name"], "access"], self.revision
        for rule in new:
            if rule not in old:
                revision = self.api.change("POST", path, {"rule": rule}, expect=revision)["generation"]
        for position, rule in reversed(list(enumerate(old, 1))):
            if rule not in new:
                revision = self.api.change("DELETE", [*path, position], expect=revision)["generation"]

    def delete(self, current: State) -> None:
        revision = self.revision
        if self.target:
            # Deleting only the target would skip the service's checks of the LUN.
            path, number = ["targets", current["target"]], self.device["lun"]["number"]
            revision = self.api.change("DELETE", [*path, "luns", number], expect=revision)["generation"]
            if len(self.target["lun"]) == 1:
                try:
                    revision = self.api.change("DELETE", path, expect=revision)["generation"]
                except Error as error:
                    # A retry would no longer find the target, and would report success.
                    raise self.refuse(f"it was removed, but target {path[1]} was not deleted: {error}") from error
        if self.options["delete_data"]:
            self.api.change("DELETE", ["devices", self.name], delete_file="true", expect=revision)


def main() -> None:
    options = {
        "size": {"type": "bytes"},
        "target": {"type": "str"},
        "initiators": {"type": "list", "elements": "str"},
        "networks": {"type": "list", "elements": "str"},
        "chap_user": {"type": "str"},
        "chap_secret": {"type": "str", "no_log": True},
        "cache": {"type": "str", "choices": ["none", "write-through", "write-back"]},
        "provisioning": {"type": "str", "choices": ["thin", "thick"]},
    }
    run(Lun, ansible_module(NAME | STATE | DELETE_DATA | options, required_by={"chap_secret": "chap_user"}), "san")


if __name__ == "__main__":
    main()
