"""The settings document of a service."""

from __future__ import annotations

from typing import Any

from ansible.module_utils.basic import missing_required_lib

from ..module_utils.client import ROLES, Error
from ..module_utils.resource import Resource, State, ansible_module, run

DOCUMENTATION = """
module: settings
short_description: Change the settings of a Sanctum service
description:
  - Merges values into the settings document, and applies it as one revision. Other keys keep their values.
  - Tables in a list, such as portals and alerts, are matched by C(name), CHAP accounts by C(user), and LUNs by
    C(number). They are added or changed but never removed. Any other list is replaced. C(null) removes a key.
  - A change that would delete a stored secret fails.
requirements:
  - The Python package C(tomlkit)
extends_documentation_fragment: sanctum.sanctum.api
options:
  settings:
    description: Keys and values, with the standard names of the settings reference.
    type: dict
    required: true
  role:
    description: The service to change.
    type: str
    choices: [san, node, witness, branch]
    default: san
"""

EXAMPLES = """
- name: Add a portal
  sanctum.sanctum.settings:
    settings:
      iscsi:
        portal:
          - {name: backup, address: 10.0.1.10}
"""

#: The key that identifies a table in each list, where that key is not `name`.
_IDENTIFIERS = {"chap": "user", "lun": "number"}


def _all_have(value: object, key: str) -> bool:
    return isinstance(value, list) and all(isinstance(item, dict) and key in item for item in value)


def _merge(table: Any, values: State) -> None:
    for key, value in values.items():
        old, by = table.get(key), _IDENTIFIERS.get(key, "name")
        if value is None:
            table.pop(key, None)
        elif isinstance(value, dict):
            if not isinstance(old, dict):
                table[key] = {}
            _merge(table[key], value)
        elif old and _all_have(old, by):
            if not _all_have(value, by):
                raise Error(f"invalid setting {key}: give a list of tables, each with a {by}")
            for item in value:
                if all(one[by] != item[by] for one in old):
                    old.append({by: item[by]})
                _merge(next(one for one in old if one[by] == item[by]), item)
        elif old != value:
            table[key] = value


class Settings(Resource):
    noun = "settings"

    def read(self) -> State:
        shown = self.api.get(["settings"])
        self.revision = shown["generation"]
        return {"text": shown["standard_text"]}

    def wanted(self, current: State) -> State:
        try:
            import tomlkit
        except ImportError as error:
            raise Error(missing_required_lib("tomlkit")) from error
        document = tomlkit.parse(current["text"])
        try:
            _merge(document, self.options["settings"])
        except (ValueError, TypeError) as error:
            raise Error(f"invalid settings: {error}") from error
        text = tomlkit.dumps(document)
        # The service compares, because a value can have several spellings, and a default can be omitted.
        self.difference = self.api.request("POST", ["settings", "diff"], {"text": text})
        return {"text": text} if self.difference["changed"] else {}

    def check(self, current: State, changes: State) -> None:
        if secrets := ", ".join(self.difference.get("secrets_removed", [])):
            raise Error(f"the change would delete stored secrets ({secrets}); make it with `sanctum settings apply`")

    def update(self, current: State, changes: State) -> None:
        applied = self.api.change("POST", ["settings", "apply"], changes, expect=self.revision)
        for note in applied.get("notes", []):
            self.module.warn(note)

    def diff(self, before: State, after: State) -> State:
        return {"prepared": self.difference["text"]}


def main() -> None:
    options = {
        "settings": {"type": "dict", "required": True},
        "role": {"type": "str", "choices": ROLES, "default": "san"},
    }
    module = ansible_module(options)
    run(Settings, module, module.params["role"])


if __name__ == "__main__":
    main()
