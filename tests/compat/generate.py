"""Records the fixtures from the programs of the released commit. README.md has the command."""

from __future__ import annotations

import argparse
import contextlib
import json
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from compat import compare, help_pages, hosts, openapi, release, routes, scenes, settings_keys, stored, transcript
from compat.hosts import Network
from harness import programs

#: Each transcript runs this often. Fields that do not appear in every run are not recorded.
_RUNS = 3
#: Keys that only an export has; `test_stored_san` imports one.
_EXPORT_ONLY = {"sealed_secrets"}


@contextlib.contextmanager
def _network() -> Iterator[Network]:
    with tempfile.TemporaryDirectory(prefix="compat-") as directory, hosts.network(Path(directory)) as network:
        yield network


def _save(name: str, value: Any, depth: int = 2) -> None:
    path = release.FIXTURES / f"{name}.json"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(release.render(value, depth) + "\n")


def _record(name: str, prepare: Callable[[Network], object] | None = None) -> None:
    runs = []
    for _ in range(_RUNS):
        with _network() as network:
            if prepare:
                prepare(network)
            runs.append(transcript.run(network, name))
    for step, found in runs[0].items():
        if "fields" in found:
            common = set.intersection(*(set(run[step]["fields"]) for run in runs))
            if varying := set().union(*(run[step]["fields"] for run in runs)) - common:
                print(f"{name}: {step}: not in every run: {compare.leaves(varying)}")
            found["fields"] = sorted(common) if step.endswith("$ metrics") else compare.leaves(common)
    unstable = [line for run in runs for line in transcript.regressions(runs[0], run)]
    assert not unstable, "\n".join([f"{name}: values differ between runs:", *unstable])
    _save(f"transcripts/{name}", runs[0])


def _data() -> None:
    release.FIXTURES.mkdir(parents=True, exist_ok=True)
    with _network() as network:
        _save("generated-values", stored.create(network, release.FIXTURES))


def _views() -> None:
    _record("read-san", scenes.stored_san)
    _record("read-cluster", scenes.stored_cluster)
    _record("read-branch", scenes.stored_branch)


def _commands() -> None:
    with _network() as network:
        _save("commands", help_pages.record(network.boot("san")))


def _api() -> None:
    with _network() as network:
        san, branch = scenes.empty(network, "san"), scenes.empty(network, "branch")
        document = openapi.strip(san.get("/openapi.json"))
        outcomes = routes.survey(san, branch, document)
    assert routes.NOT_SERVED not in json.dumps(outcomes), outcomes
    _save("openapi", document, 3)
    _save("routes", outcomes, 1)


def _settings() -> None:
    keys, known = {}, set()
    for role in settings_keys.ROLES:
        _record(f"settings-{role}")
        with _network() as network:
            transcript.run(network, f"settings-{role}")
            host, document = network.hosts[role], settings_keys.document(role)
            keys[role], listed = settings_keys.record(host, document)
            known |= listed
            ignored = settings_keys.regressions(host, document, keys[role])
            assert not ignored, ignored
    missing = known - {settings_keys.general(name) for names in keys.values() for name in names} - _EXPORT_ONLY
    assert not missing, f"add these keys to the input documents: {sorted(missing)}"
    _save("settings-keys", keys)


_PARTS: dict[str, Callable[[], None]] = {
    "data": _data,
    "views": _views,
    "commands": _commands,
    "api": _api,
    "settings": _settings,
    "san": lambda: _record("san"),
    "cluster": lambda: _record("cluster"),
    "branch": lambda: _record("branch"),
}


def main() -> None:
    """Records the parts that the command line names, or all of them."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--bin-dir", type=Path, required=True, help="directory with the released sanctum and sanctumd")
    parser.add_argument("--only", action="append", choices=list(_PARTS), help="record this part only; repeatable")
    arguments = parser.parse_args()
    programs.use(arguments.bin_dir)
    for part in arguments.only or _PARTS:
        print(f"recording {part}", flush=True)
        _PARTS[part]()


if __name__ == "__main__":
    main()
