"""Runs a sequence of commands on several hosts and observes exit codes, JSON output and metrics.

A line is `HOST$ COMMAND`, run by `sh` in /srv, where `sanctum` stands for `sanctum --output json`. Hosts boot when they
are first named. The command must succeed; the names and types of its JSON fields are observed. A comment changes that:

    # fails             the command must fail; its exit code and error code are observed too
    # unchecked KEY...  like `except`, and the exit code depends on the machine too
    # values [KEY...]   the values are observed, except the named fields
    # except KEY...     the named fields depend on timing or on the machine, and are not observed
    # save NAME=FIELD   later commands find the value of a field in $NAME
    # until REGEX       the command is repeated until its output matches; nothing is observed

`start [FLAG...]` and `stop` control the host's service. `metrics` observes the names, types and labels of its metrics.
`api PATH` reads an API resource that no command shows.
"""

from __future__ import annotations

import contextlib
import json
import re
import shlex
import subprocess
from collections.abc import Iterator
from typing import Any

from compat import compare
from compat.hosts import TIMEOUT, Host, Network
from compat.release import TRANSCRIPTS, recordings
from harness import wait

Observations = dict[str, dict[str, Any]]

#: Fields whose presence depends on wording, timing or the machine. The API comparison covers them.
_CIRCUMSTANTIAL = ("details", "why", "silent", "reached", "machines", "shortage")
_PRELUDE = 'sanctum() { command sanctum --output json "$@"; }; '


def run(network: Network, name: str, expected: Observations | None = None) -> Observations:
    """Runs a transcript. The result has one entry for each line with something to observe."""
    observed: Observations = {}
    variables: dict[str, str] = {}
    for line in (TRANSCRIPTS / f"{name}.txt").read_text().splitlines():
        if not line or line.startswith("#"):
            continue
        step, _, comment = line.partition("  # ")
        host_name, _, command = step.partition("$ ")
        if host_name not in network.hosts:
            network.boot(host_name).install_inputs()
        if command == "metrics" and expected:
            _wait_for_metrics(network.hosts[host_name], set(expected[step]["fields"]))
        found = _step(network.hosts[host_name], command, comment, variables)
        if found:
            repeats = sum(key == step or key.startswith(f"{step} (") for key in observed)
            observed[f"{step} ({repeats + 1})" if repeats else step] = found
    return observed


def _step(host: Host, command: str, comment: str, variables: dict[str, str]) -> dict[str, Any]:
    def execute() -> subprocess.CompletedProcess[str]:
        return host.run([*(f"{name}={value}" for name, value in variables.items()), "sh", "-c", _PRELUDE + command])

    verb, *flags = shlex.split(command)
    directive, _, argument = comment.partition(" ")
    if verb == "start":
        host.start(*flags)
        return {}
    if verb == "stop":
        return {"exit": host.stop()}
    if verb == "metrics":
        return {"fields": sorted(_scrape(host))}
    if verb == "api":
        return _observe(host.get(flags[0]), directive, argument.split())
    if directive == "until":
        wait.until(f"{host.name}$ {command}: {argument}", lambda: re.search(argument, execute().stdout), TIMEOUT, 0.1)
        return {}
    done = execute()
    if directive != "unchecked":
        outcome = f"{host.name}$ {command}: exit {done.returncode}: {done.stderr}{done.stdout}"
        assert (done.returncode != 0) == (directive == "fails"), outcome
    output = _decode(done.stderr if directive == "fails" and done.stderr else done.stdout)
    if directive == "save":
        name, _, field = argument.partition("=")
        variables[name] = str(output[field])
    found = _observe(output, directive, argument.split())
    if directive == "fails":
        found |= {"exit": done.returncode} | ({"values": {"code": output["code"]}} if output else {})
    return found


def _scrape(host: Host) -> set[str]:
    return metrics(host.request("GET", "/api/v1/metrics").body.decode())


def _wait_for_metrics(host: Host, expected: set[str]) -> None:
    """Some series appear only after a periodic measurement. The comparison reports those that never do."""
    with contextlib.suppress(wait.TimedOut):
        wait.until("the recorded metrics", lambda: expected <= _scrape(host), TIMEOUT, 0.2)


def _observe(output: Any, directive: str, ignored: list[str]) -> dict[str, Any]:
    if output is None:
        return {}
    if directive == "values":
        return {"values": compare.without(output, ignored)}
    found = compare.fields(compare.without(output, [*ignored, *_CIRCUMSTANTIAL]))
    return {"fields": sorted(field for field in found if ".notes[]" not in field)}


def _decode(text: str) -> Any:
    """One JSON value, or a list for one value on each line; `None` for other text."""
    try:
        return json.loads(text)
    except ValueError:
        try:
            return [json.loads(line) for line in text.splitlines()] or None
        except ValueError:
            return None


def metrics(text: str) -> set[str]:
    """Each series with the type of its family and the names of its labels."""
    found, family = set(), ""
    for line in text.splitlines():
        if line.startswith("# TYPE "):
            family = line.removeprefix("# TYPE ")
        elif series := re.match(r"(\w+)(\{.*\})? ", line):
            labels = re.findall(r'(\w+)="((?:[^"\\]|\\.)*)"', series[2] or "")
            found |= {family, series[1]}
            for label, value in labels:
                enumerated = label in ("direction", "result", "from", "cache", "le")
                found.add(f"{series[1]}{{{label}={value}}}" if enumerated else f"{series[1]}{{{label}}}")
    # These series exist only while a health check fails or usage grows, which depends on timing and on the machine.
    return {name for name in found if not name.startswith(("sanctum_health_check", "sanctum_filesystem_until_full"))}


def regressions(released: Observations, current: Observations) -> list[str]:
    """Lists what the release showed and the current programs do not."""
    return [f"{step}: {line}" for step, old in released.items() for line in _lost(old, current.get(step, {}))]


def _lost(old: dict[str, Any], new: dict[str, Any]) -> Iterator[str]:
    if old.get("exit") != new.get("exit"):
        yield f"exit code was {old.get('exit')}, is {new.get('exit')}"
    yield from (f"{field} is missing" for field in old.get("fields", []) if field not in new.get("fields", []))
    if "values" in old:
        yield from compare.differences(old["values"], new.get("values"))


def replay(network: Network, name: str) -> list[str]:
    """Runs a transcript and lists its regressions against the recording of each release."""
    recorded = recordings(f"transcripts/{name}")
    current = run(network, name, recorded[-1])
    return [line for released in recorded for line in regressions(released, current)]
