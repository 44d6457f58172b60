"""Checks that the programs accept the recorded commands, options and values.

A command line that ends in `--help` is parsed but not carried out: the exit code is 0 if every word before `--help` is
valid, and 2 otherwise. This holds for hidden aliases too, and does not depend on any text.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from compat.hosts import Host

#: `arguments` lists the values of each positional argument, `options` those of each option (none for a switch).
#: `minimal` is the shortest valid command line, and `exit` is its exit code on a host without a service.
Command = Mapping[str, Any]


def exit_codes(host: Host, lines: Sequence[Sequence[str]]) -> list[int]:
    """Runs command lines one after the other, without input."""
    script = "".join(f"{shlex.join(line)} </dev/null >/dev/null 2>&1; echo $?\n" for line in lines)
    codes = [int(code) for code in host.run(["sh"], script).stdout.split()]
    assert len(codes) == len(lines)
    return codes


def accepted(host: Host, lines: Sequence[Sequence[str]]) -> list[bool]:
    """Whether each command line parses."""
    return [code == 0 for code in exit_codes(host, [[*line, "--help"] for line in lines])]


def option(name: str, value: str) -> list[str]:
    """The words of an option with a value."""
    return [f"{name}={value}"] if name.startswith("--") else [name, value]


def _rounds(command: Command) -> Iterator[list[list[str]]]:
    """Groups of words that fit on one command line. Round N has the Nth value of every argument and option."""
    arguments, options = command.get("arguments", []), command.get("options", {})
    for index in range(max([1, *map(len, arguments), *map(len, options.values())])):
        groups = [[values[min(index, len(values) - 1)] for values in arguments]]
        for name, values in options.items():
            if index < len(values):
                groups.append(option(name, values[index]) * (2 if name in command.get("repeatable", []) else 1))
            elif index == 0:
                groups.append([name])
        yield groups
    for alias, name in command.get("option_aliases", {}).items():
        yield [option(alias, options[name][0]) if options[name] else [alias]]


def refusals(host: Host, commands: Mapping[str, Command]) -> list[str]:
    """Lists the recorded spellings that the programs refuse."""
    probes = [(name.split(), groups) for name, command in commands.items() for groups in _rounds(command)]
    lines = [[*words, *(word for group in groups for word in group)] for words, groups in probes]
    found = []
    for (words, groups), line, good in zip(probes, lines, accepted(host, lines), strict=True):
        if not good:
            singles = [words, *([*words, *group] for group in groups)]
            refused = [single for single, fine in zip(singles, accepted(host, singles), strict=True) if not fine]
            found += [words] if words in refused else refused or [line]
    return list(dict.fromkeys(shlex.join(line) for line in found))


def changed_exit_codes(host: Host, commands: Mapping[str, Command]) -> list[str]:
    """Runs each minimal command line without a service. This finds arguments that became required."""
    runs = [([*name.split(), *one["minimal"]], one["exit"]) for name, one in commands.items() if "exit" in one]
    codes = exit_codes(host, [line for line, _ in runs])
    return [
        f"{shlex.join(line)}: exit code was {released}, is {code}"
        for (line, released), code in zip(runs, codes, strict=True)
        if code != released
    ]
