"""The checks fail when the programs or the stored data really lose something."""

import json
import shlex

import pytest

from compat import command_line, release, settings_keys, stored, transcript
from harness import programs


@pytest.fixture(scope="module")
def host(shared_network):
    return shared_network.boot("client")


def wrap(host, body):
    """Puts a `sanctum` on the host that runs shell code before the real program."""
    directory = host.srv / "wrapper"
    directory.mkdir()
    real = shlex.quote(str(programs.directory() / "sanctum"))
    (directory / "sanctum").write_text(f'#!/bin/sh\nreal={real}\n{body}\nexec "$real" "$@"\n')
    (directory / "sanctum").chmod(0o755)
    (directory / "sanctumd").symlink_to(programs.directory() / "sanctumd")
    host.machine.install(directory)


@pytest.mark.parametrize(
    ("name", "command", "refused"),
    [
        ("sanctum target removed", {}, "sanctum target removed"),
        ("sanctum target list", {"options": {"--removed": [], "--reason": ["a"]}}, "sanctum target list --removed"),
        ("sanctum status", {"options": {"--output": ["json", "removed"]}}, "sanctum status --output=removed"),
        ("sanctum status", {"options": {"--output": []}}, "sanctum status --output"),
        ("sanctum status", {"options": {"--on": ["a"]}, "option_aliases": {"-Z": "--on"}}, "sanctum status -Z a"),
        ("sanctum status", {"arguments": [["removed"]]}, "sanctum status removed"),
        ("sanctum completions", {"arguments": [["bash", "removed"]]}, "sanctum completions removed"),
        (
            "sanctumd run",
            {"options": {"--shards": ["1"]}, "repeatable": ["--shards"]},
            "sanctumd run --shards=1 --shards=1",
        ),
    ],
)
def test_help_does_not_hide_a_refused_spelling(host, name, command, refused):
    assert command_line.refusals(host, {name: command}) == [refused]


def test_newly_required_argument(host):
    commands = {"sanctum target show": {"minimal": [], "exit": 3}}
    assert command_line.changed_exit_codes(host, commands) == ["sanctum target show: exit code was 3, is 2"]


def test_program_that_refuses_one_flag(network):
    host = network.boot("client")
    wrap(host, 'case "$*" in *--queue-depth*) exit 2; esac')
    name = "sanctum device queue"
    refused = command_line.refusals(host, {name: release.load("commands")[name]})
    assert refused and all(line.startswith(f"{name} --queue-depth=") for line in refused)


def test_program_that_renames_one_json_field(network):
    san = network.restore("san", release.FIXTURES)
    wrap(san, """case "$*" in *"portal list") "$real" "$@" | sed 's/"group"/"tag"/'; exit; esac""")
    san.start()
    assert transcript.replay(network, "read-san") == ["san$ sanctum portal list: $[0].group: missing"]


def test_stored_data_without_one_field_and_without_the_journal(network):
    san = network.restore("san", release.FIXTURES)
    path = san.data / "people" / "people.json"
    people = json.loads(path.read_text())
    del next(token for token in people["tokens"] if token["name"] == "monitor")["expires"]
    path.write_text(json.dumps(people))
    (san.data / "images" / "torn.img.sanctum.atomic").unlink()
    san.start()
    (lost,) = transcript.replay(network, "read-san")
    assert lost.startswith("san$ sanctum token list: ") and ".expires: " in lost
    with stored.log_in(san, stored.OUTSIDER, stored.TORN) as session:
        assert stored.read(session) == stored.TORN_DATA


def test_settings_key_without_effect_and_refused_value(network):
    transcript.run(network, "settings-branch")
    document = settings_keys.document("branch")
    document["service"]["shards"] = 0
    recorded = {"service.shards": [], "branch.information": ["v1", "removed"]}
    assert settings_keys.regressions(network.hosts["branch"], document, recorded) == [
        "service.shards: has no effect",
        "branch.information = 'removed': refused",
    ]
