"""A schedule for snapshots or backups of LUNs or VMs."""

from __future__ import annotations

import re

from ..module_utils.client import CLUSTER
from ..module_utils.resource import NAME, STATE, Resource, State, ansible_module, run

DOCUMENTATION = """
module: schedule
short_description: Schedule snapshots or backups of Sanctum LUNs or VMs
description:
  - Manages a SAN's schedule for I(luns), or a site's schedule for I(vms). An omitted option keeps its value.
extends_documentation_fragment: sanctum.sanctum.api
options:
  name:
    description: Schedule name.
    type: str
    required: true
  state:
    description: C(absent) deletes the schedule, and keeps its snapshots and backups.
    type: str
    choices: [present, absent]
    default: present
  luns:
    description: Device names. Give either I(luns) or I(vms), also with I(state=absent).
    type: list
    elements: str
  vms:
    description: VM names or C(tag:NAME). An empty list means all VMs, including those created later.
    type: list
    elements: str
  every:
    description: How often to run. Required to create the schedule.
    type: str
    choices: [hour, day, week, month, year]
  at:
    description: Time of day, such as C("01:30"), in quotes.
    type: str
  repository:
    description: Back up to this repository. Without it, a new schedule takes snapshots.
    type: str
  paused:
    description: Neither run nor delete anything.
    type: bool
  keep:
    description:
      - Retention policy, with numbers for C(last), C(hourly), C(daily), C(weekly), C(monthly) and C(yearly).
      - Replaces the whole policy. The schedule deletes those of its snapshots or backups that the policy does not keep.
    type: dict
"""

EXAMPLES = """
- name: Take a snapshot of all VMs every night
  sanctum.sanctum.schedule:
    name: nightly
    vms: []
    every: day
    at: "01:30"
    keep: {daily: 7}
"""

_KEEP = ("last", "hourly", "daily", "weekly", "monthly", "yearly")


class Schedule(Resource):
    noun = "schedule"
    required = ("every",)

    def _path(self) -> list[str]:
        return ["schedules"] if self.options["vms"] is None else ["cluster", "vm-schedules"]

    def read(self) -> State | None:
        # VM schedules are not part of the settings, and have no revision.
        self.expect = {"expect": self.api.revision()} if self.options["vms"] is None else {}
        listed = self.api.get(self._path())
        found = next((one["schedule"] for one in listed if one["schedule"]["name"] == self.name), None)
        return found and {"keep": dict.fromkeys(_KEEP, 0)} | found

    def wanted(self, current: State) -> State:
        wanted = self.pick("name", "every", "repository", "paused", "keep")
        for option, key in (("luns", "devices"), ("vms", "vms")):
            names = self.options[option]
            if names is not None and (not current or set(names) != set(current.get(key, []))):
                wanted[key] = list(dict.fromkeys(names))
        if (at := self.options["at"]) is not None:
            if not re.fullmatch(r"\d?\d:\d\d", at):
                raise self.refuse(f'invalid time {at}: write it in quotes, such as "13:30"')
            wanted["at"] = at.zfill(len("HH:MM"))
        if self.options["vms"] is None and "repository" in wanted and current.get("job", "snapshot") == "snapshot":
            wanted["job"] = "backup"
        return wanted

    def create(self, wanted: State) -> None:
        self.api.change("POST", self._path(), wanted)

    def update(self, current: State, changes: State) -> None:
        self.api.change("PUT", [*self._path(), self.name], current | changes, **self.expect)

    def delete(self, current: State) -> None:
        self.api.change("DELETE", [*self._path(), self.name])


def main() -> None:
    options = {
        "luns": {"type": "list", "elements": "str"},
        "vms": {"type": "list", "elements": "str"},
        "every": {"type": "str", "choices": ["hour", "day", "week", "month", "year"]},
        "at": {"type": "str"},
        "repository": {"type": "str"},
        "paused": {"type": "bool"},
        "keep": {"type": "dict", "options": {key: {"type": "int", "default": 0} for key in _KEEP}},
    }
    either = [("luns", "vms")]
    module = ansible_module(NAME | STATE | options, mutually_exclusive=either, required_one_of=either)
    run(Schedule, module, "san" if module.params["vms"] is None else CLUSTER)


if __name__ == "__main__":
    main()
