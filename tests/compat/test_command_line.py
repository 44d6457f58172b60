"""Released commands, options, values, environment variables, exit codes, JSON fields and metrics still work."""

import pytest

from compat import command_line, release, transcript

COMMANDS = release.recordings("commands")
NOUNS = sorted({" ".join(name.split()[:2]) for released in COMMANDS for name in released})


@pytest.fixture(scope="module")
def host(shared_network):
    """A host without a service."""
    return shared_network.boot("client")


@pytest.mark.parametrize("noun", NOUNS, ids=lambda noun: noun.replace(" ", "-"))
def test_released_spellings_are_accepted(host, noun):
    for released in COMMANDS:
        commands = {name: command for name, command in released.items() if name.split()[:2] == noun.split()}
        assert command_line.refusals(host, commands) == []
        assert command_line.changed_exit_codes(host, commands) == []


@pytest.mark.parametrize("name", ["san", "cluster", "branch", "commands-2"])
def test_commands_keep_their_results(network, name):
    assert transcript.replay(network, name) == []


def test_service_reads_its_environment_and_prints_the_ready_line(network):
    san = network.boot("san")
    san.check("sanctumd init --data-dir /srv/data --portal 10.88.1.1:3260 --size 1048576")
    variables = ["SANCTUM_DATA_DIR=/srv/data", "SANCTUM_LOG=off", "SANCTUM_RING=epoll"]
    san.start("--socket", "/run/other.sock", variables=variables)
    assert san.log() == "ready portal=10.88.1.1:3260 socket=/run/other.sock\n"
    assert '"epoll"' in san.check("SANCTUM_SOCKET=/run/other.sock sanctum status --output json")
    assert san.stop() == 0
