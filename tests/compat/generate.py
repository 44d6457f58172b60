"""Records the fixtures from the programs of a released commit. README.md has the command."""

from __future__ import annotations

import argparse
import contextlib
import functools
import json
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from compat import (
    compare,
    format2,
    gateways,
    help_pages,
    hosts,
    openapi,
    release,
    routes,
    scenes,
    settings_keys,
    stored,
    transcript,
)
from compat.hosts import Network
from harness import programs

#: Each transcript runs this often. Fields that do not appear in every run are not recorded.
_RUNS = 3
#: Keys that only an export has; `test_stored_san` imports one.
_EXPORT_ONLY = {"sealed_secrets"}
#: Keys that the service writes itself. The stored data of format 2 has them.
_MANAGED = {"iscsi.ceph", "iscsi.pool", "iscsi.target.shared"}
#: Keys that need a REST or S3 server, and are not covered.
_REMOTE = {"repository.user", "repository.region", "repository.ca"}


@contextlib.contextmanager
def _network() -> Iterator[Network]:
    with tempfile.TemporaryDirectory(prefix="compat-") as directory, hosts.network(Path(directory)) as network:
        yield network


def _save(version: int, name: str, value: Any, depth: int = 2) -> None:
    path = release.FORMATS[version] / f"{name}.json"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(release.render(value, depth) + "\n")


def _record(version: int, name: str, prepare: Callable[[Network], object] | None = None) -> None:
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
    _save(version, f"transcripts/{name}", runs[0])


def _data(version: int) -> None:
    create = {1: stored.create, 2: format2.create}[version]
    with _network() as network:
        _save(version, "generated-values", create(network, release.FORMATS[version]))


def _gateway_data(version: int) -> None:
    with _network() as network:
        gateways.create(network, release.FORMATS[version])


def _commands(version: int) -> None:
    with _network() as network:
        commands = help_pages.record(network.boot("san"))
    for earlier in range(1, version):
        commands = help_pages.additions(commands, release.load("commands", earlier))
    _save(version, "commands", commands)


def _api(version: int) -> None:
    with _network() as network:
        san, branch = scenes.empty(network, "san"), scenes.empty(network, "branch")
        document = openapi.strip(san.get("/openapi.json"))
        outcomes = routes.survey(san, branch, document)
    assert routes.NOT_SERVED not in json.dumps(outcomes), outcomes
    _save(version, "openapi", document, 3)
    _save(version, "routes", outcomes, 1)


def _settings(version: int) -> None:
    keys, known = {}, set()
    for role in settings_keys.ROLES:
        name = settings_keys.document_name(role, version)
        _record(version, f"settings-{name}")
        with _network() as network:
            transcript.run(network, f"settings-{name}")
            host, document = network.hosts[role], settings_keys.document(name)
            keys[role], listed = settings_keys.record(host, document)
            known |= listed
            ignored = settings_keys.regressions(host, document, keys[role])
            assert not ignored, ignored
    missing = (
        known
        - {settings_keys.general(name) for names in keys.values() for name in names}
        - _EXPORT_ONLY
        - _MANAGED
        - _REMOTE
    )
    assert not missing, f"add these keys to the input documents: {sorted(missing)}"
    for earlier in range(1, version):
        for role, old in release.load("settings-keys", earlier).items():
            keys[role] = {key: values for key, values in keys[role].items() if values != old.get(key)}
    _save(version, "settings-keys", keys)


def _transcripts(starts: dict[str, Callable[[Network], object] | None]) -> dict[str, Callable[[int], None]]:
    return {name: functools.partial(_record, name=name, prepare=prepare) for name, prepare in starts.items()}


_COMMON: dict[str, Callable[[int], None]] = {
    "data": _data,
    "commands": _commands,
    "api": _api,
    "settings": _settings,
    **_transcripts({"san": None, "cluster": None, "branch": None}),
}
#: The parts of each format version, in the order of recording.
_PARTS: dict[int, dict[str, Callable[[int], None]]] = {
    1: {
        **_COMMON,
        **_transcripts(
            {"read-san": scenes.stored_san, "read-cluster": scenes.stored_cluster, "read-branch": scenes.stored_branch}
        ),
    },
    2: {
        **_COMMON,
        "gateway-data": _gateway_data,
        **_transcripts(
            {
                "commands-2": None,
                "read-san-2": format2.stored_san,
                "read-cluster-2": format2.stored_cluster,
                "read-gateway-2": gateways.stored_gateway,
            }
        ),
    },
}


def main() -> None:
    """Records the parts that the command line names, or all of them."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--bin-dir", type=Path, required=True, help="directory with the released programs")
    parser.add_argument("--format", type=int, required=True, choices=list(_PARTS), help="format version of the release")
    parser.add_argument("--only", action="append", help="record this part only; repeatable")
    arguments = parser.parse_args()
    programs.use(arguments.bin_dir)
    parts = _PARTS[arguments.format]
    if not set(arguments.only or []) <= set(parts):
        parser.error(f"--only takes one of: {', '.join(parts)}")
    release.FORMATS[arguments.format].mkdir(exist_ok=True)
    for part in arguments.only or parts:
        print(f"recording {part}", flush=True)
        parts[part](arguments.format)


if __name__ == "__main__":
    main()
