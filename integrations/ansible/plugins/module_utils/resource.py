"""The mechanism of all modules: read an object, compare it with the options, change it, and verify the result."""

from __future__ import annotations

from typing import Any

from ansible.module_utils.basic import AnsibleModule

from .client import CLUSTER, OPTIONS, Client, Error

#: An object, in the terms of its module's options.
State = dict[str, Any]

NAME = {"name": {"type": "str", "required": True}}
STATE = {"state": {"type": "str", "choices": ["present", "absent"], "default": "present"}}
DELETE_DATA = {"delete_data": {"type": "bool", "default": False}}

#: How often a change starts over because another client has changed the configuration meanwhile.
_ATTEMPTS = 5


def given(values: State) -> State:
    """The entries that have a value."""
    return {key: value for key, value in values.items() if value is not None}


def ansible_module(options: State, **rules: Any) -> AnsibleModule:
    """A module with the connection options and its own `options`."""
    exclusive = [("api_url", "api_socket"), ("api_fingerprints", "api_ca_path"), *rules.pop("mutually_exclusive", [])]
    module = AnsibleModule(OPTIONS | options, supports_check_mode=True, mutually_exclusive=exclusive, **rules)
    # Ansible's own rules count a null option as given. The request would then reach another host or object.
    if module.params["api_token"] is not None and module.params["api_url"] is None:
        module.fail_json(msg="api_token needs api_url")
    for keys in rules.get("required_one_of", []):
        if all(module.params[key] is None for key in keys):
            module.fail_json(msg=f"{' or '.join(keys)} must have a value other than null")
    return module


class Resource:
    """One object of the API. Only `create`, `update` and `delete` may change anything."""

    #: The kind of object, for messages and as the key of the module's result.
    noun: str
    #: Keys that only creating the object again could change.
    fixed: tuple[str, ...] = ()
    #: Options without which the object cannot be created.
    required: tuple[str, ...] = ()

    def __init__(self, module: AnsibleModule, api: Client) -> None:
        self.module, self.api, self.options = module, api, module.params
        self.name: str = self.options.get("name", "")

    def read(self) -> State | None:
        """The current state. `None` means that a successful request has shown that the object does not exist."""
        raise NotImplementedError

    def wanted(self, current: State) -> State:
        """The values that the options ask for. `current` is empty for a new object."""
        raise NotImplementedError

    def check(self, current: State, changes: State) -> None:
        """Refuses changes before any of them is made, also in check mode."""

    def check_delete(self, current: State) -> None:
        """Refuses a deletion, also in check mode."""

    def create(self, wanted: State) -> None:
        raise NotImplementedError

    def update(self, current: State, changes: State) -> None:
        raise NotImplementedError

    def delete(self, current: State) -> None:
        raise NotImplementedError

    def diff(self, before: State, after: State) -> State:
        """The result's diff."""
        return {"before": before, "after": after}

    def pick(self, *keys: str) -> State:
        """Those of the options that the user has set."""
        return given({key: self.options[key] for key in keys})

    def refuse(self, why: str) -> Error:
        """An error about this object."""
        return Error(f"cannot manage {self.noun} {self.name}: {why}")

    def _changes(self, current: State) -> State:
        return {key: value for key, value in self.wanted(current).items() if current.get(key) != value}

    def _apply(self, current: State | None) -> State | None:
        """Makes the changes, except in check mode. Returns the expected state."""
        act = not self.module.check_mode
        if self.options.get("state") == "absent":
            if current is not None:
                self.check_delete(current)
                if act:
                    self.delete(current)
            return None
        changes = self._changes(current or {})
        if current is None:
            if missing := [key for key in self.required if self.options[key] is None]:
                raise self.refuse(f"it does not exist, and creating it needs {', '.join(missing)}")
            self.check({}, changes)
            if act:
                self.create(changes)
        elif changes:
            for key in self.fixed:
                if key in changes:
                    raise self.refuse(f"{key} is {current[key]!r} and cannot be changed to {changes[key]!r}")
            self.check(current, changes)
            if act:
                self.update(current, changes)
        return (current or {}) | changes

    def _verify(self, expected: State | None) -> State | None:
        found = self.read()
        if (found is None) != (expected is None):
            raise self.refuse(f"after the change, it {'does not exist' if found is None else 'still exists'}")
        if found is not None and (left := self._changes(found)):
            raise self.refuse(f"after the change, these values still differ: {', '.join(left)}")
        return found

    def converge(self) -> State:
        """Brings the object to the state that the options describe, and returns the module's result."""
        before = current = self.read()
        for remaining in reversed(range(_ATTEMPTS)):
            try:
                after = self._apply(current)
                break
            except Error as error:
                if error.code != "generation-conflict" or not remaining:
                    raise
            current = self.read()
        changed = before != after
        diff = self.diff(before or {}, after or {})
        if changed and not self.module.check_mode:
            after = self._verify(after)
        return {"changed": changed, "diff": diff, self.noun.lower(): after}


def run(resource: type[Resource], module: AnsibleModule, scope: str = CLUSTER) -> None:
    """Runs a module, and exits."""
    api = None
    try:
        api = Client(module, scope)
        module.exit_json(**resource(module, api).converge())
    except Error as error:
        module.fail_json(msg=str(error), code=error.code, changed=api is not None and api.changed)
