"""Records the command line of the released programs from their help pages. Only the generator reads help pages."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

from compat.command_line import accepted, exit_codes, option
from compat.hosts import Host

#: What the help pages of the release do not list.
_HIDDEN_COMMANDS = {"sanctumd": ["attach"]}
_HIDDEN_ALIASES = {"sanctum trace": {"--port": "--target-port"}}
#: These work without a service or wait for one, so their minimal command lines are not run.
_STANDALONE = re.compile(
    r"sanctumd|sanctum (setup|doctor|console|trace|bench|manual|support-bundle|host restore|cluster start|branch (get|mount|firewall))"
)

_IQN = "iqn.2026-11.test.sanctum:a"
_ADDRESSES = ["10.88.9.1", "10.88.9.1:3260", "fd00::1", "[fd00::1]:3260", "8080", ""]
_NUMBERS = ["0", "1", "2", "16", "100", "1280", "3600", "16383", "65535", "4294967295"]
#: Candidate values, by `option VALUE_NAME` or `VALUE_NAME`. Those that the release accepts are recorded.
_FORMS = {
    "--network PURPOSE=NETWORK": ["public=10.88.9.0/24", "private=10.88.9.0/24", "storage=eth0"],
    "--role ROLE": ["san", "node", "witness", "branch"],
    "--lun SEEN=LUN": ["1", "0=1"],
    "--interface NAME": ["lo"],
    "--until TIME": ["30d", "2036-01-01"],
    "ADDRESS": _ADDRESSES,
    "ADDRESS/PREFIX": ["10.88.9.1/24", "fd00::1/64", ""],
    "ADDRESS:PORT": _ADDRESSES,
    "ADDRESS[:PORT]": _ADDRESSES[:4],
    "BLOCK_SIZE": ["512", "4096", "4K"],
    "BRIDGE[=ADDRESS]": ["br0", "br0=52:54:00:12:34:56", "br0,model=e1000e,vlan=20"],
    "CIDR": ["10.88.9.0/24"],
    "FILTER": ["info", "target=debug"],
    "HASH": ["md5", "sha1", "sha256", "sha3-256", "SHA256", ""],
    "HEX": ["1000001f", "0x1f", "ab" * 32],
    "HH:MM": ["01:30"],
    "HOST": ["cache.example"],
    "--server HOST": ["cache.example", "cache.example:8080", "10.88.9.1"],
    "INITIATOR": [_IQN],
    "IP[:PORT]": _ADDRESSES[:4],
    "IQN": [_IQN],
    "NAA": ["6" + "a" * 31],
    "N|all": ["0", "16383", "all"],
    "NAME=VALUE": ["name=value"],
    "NETWORK": ["10.88.9.0/24", "fd00::/64", "10.88.9.1"],
    "OLD=NEW": ["br0=br1"],
    "on|off": ["on", "off", "true", "false", "yes", "no", "1", "0"],
    "PEER": _ADDRESSES[:4],
    "PORTAL[/TARGET[/LUN]]": ["10.88.9.1", f"10.88.9.1:3260/{_IQN}", f"10.88.9.1/{_IQN}/0"],
    "[PORTAL=]ADDRESS": ["10.88.9.1", "portal0=10.88.9.1:3260", ""],
    "PROVIDER:NAME": ["heartbeat:nginx", "ocf:heartbeat:nginx"],
    "SERVER": _ADDRESSES[:4],
    "SHA256": ["ab" * 32],
    "SID": ["S-1-5-21-1-2-3-1104"],
    "SIZE": ["1G", "64MiB", "1.5gb", "1073741824", "4K", "0", "+1G", "20%"],
    "SPEED": ["10G", "1000M"],
    "SUBNET": ["10.88.9.0/24"],
    "TARGET": [_IQN],
    "TIME": ["30s", "10m", "2h"],
    "URL": ["http://10.88.9.1/file"],
    "WHEN": ["never", "at-once", "22-6"],
}
_COMMAND_FORMS = {("sanctum bench", "URL"): [f"iscsi://10.88.9.1/{_IQN}/0"]}

_GLOBAL_OPTIONS = re.compile(r"^(For all commands|Global options):\n( .*\n|\n)*", re.MULTILINE)
_ENTRY = re.compile(
    r"^ {2,6}(?:(?:(?P<short>-\w), )?(?P<long>--[\w-]+)(?: \[?<(?P<value>\S+)>)?|[<\[](?P<argument>[A-Z_|/]+)[>\]])",
    re.MULTILINE,
)


def record(host: Host) -> dict[str, Any]:
    """All commands of both programs, in the form of `command_line.Command`."""
    return dict(pair for program in ("sanctum", "sanctumd") for pair in _walk(host, program))


def additions(commands: dict[str, Any], earlier: dict[str, Any]) -> dict[str, Any]:
    """Drops the commands, options and exit codes that the recording of an earlier release already checks."""
    found = {}
    for name, command in commands.items():
        old = earlier.get(name, {})
        new = {key: value for key, value in command.items() if value != old.get(key)}
        if "minimal" in new or "exit" in new:
            new |= {key: command[key] for key in ("minimal", "exit")}
        needed = {
            *new.get("option_aliases", {}).values(),
            *set(new.get("repeatable", [])) - set(old.get("repeatable", [])),
        }
        known = old.get("options", {})
        new["options"] = {
            flag: values
            for flag, values in command.get("options", {}).items()
            if flag in needed or values != known.get(flag)
        }
        if name not in earlier or "exit" in new or any(new.values()):
            found[name] = new
    return found


def _walk(host: Host, name: str) -> Iterator[tuple[str, dict[str, Any]]]:
    page = host.check(f"{name} --help").partition("\nExamples:\n")[0] + "\n"
    listing = re.search(r"^Commands:\n(.*?)\n\n", page, re.MULTILINE | re.DOTALL)
    # Global options are recorded for the program and for one nested command.
    own = page if name in ("sanctum", "sanctum device create image") else _GLOBAL_OPTIONS.sub("", page)
    command = _command(host, name, own)
    if not listing and not _STANDALONE.match(name):
        minimal = _minimal(page, command)
        (code,) = exit_codes(host, [[*name.split(), *minimal]])
        # A command line that the release refused may become valid.
        if code != 2:
            command |= {"minimal": minimal, "exit": code}
    yield name, {key: value for key, value in command.items() if value or key in ("minimal", "exit")}
    children = list(_HIDDEN_COMMANDS.get(name, []))
    for entry in re.split(r"\n(?=  \S)", listing[1]) if listing else []:
        aliases = re.search(r"\[alias(?:es)?:\s+(.*?)\]", entry, re.DOTALL)
        children += [entry.split()[0], *(aliases[1].replace(",", " ").split() if aliases else [])]
    for child in children:
        if child != "help":
            yield from _walk(host, f"{name} {child}")


def _command(host: Host, name: str, page: str) -> dict[str, Any]:
    words = name.split()
    arguments: list[list[str]] = []
    options: dict[str, list[str]] = {}
    repeatable, aliases = [], dict(_HIDDEN_ALIASES.get(name, {}))
    entries = list(_ENTRY.finditer(page))
    for entry, end in zip(entries, [*(later.start() for later in entries[1:]), len(page)], strict=False):
        text, flag = page[entry.end() : end], entry["long"]
        if flag in ("--help", "--version") or entry["argument"] == "ARGUMENT":
            continue
        if entry["argument"]:
            before = [*words, *(values[0] for values in arguments)]
            arguments.append(_values(host, name, before, "", entry["argument"], text))
            continue
        options[flag] = _values(host, name, words, flag, entry["value"], text) if entry["value"] else []
        if options[flag] and accepted(host, [[*words, *option(flag, options[flag][0]) * 2]])[0]:
            repeatable.append(flag)
        if entry["short"]:
            aliases[entry["short"]] = flag
    return {"arguments": arguments, "options": options, "repeatable": repeatable, "option_aliases": aliases}


def _values(host: Host, name: str, before: list[str], flag: str, value_name: str, text: str) -> list[str]:
    def valid(candidates: list[str]) -> list[str]:
        lines = [[*before, *(option(flag, value) if flag else [value])] for value in candidates]
        return [value for value, good in zip(candidates, accepted(host, lines), strict=True) if good]

    inline = re.search(r"\[possible\s+values:\s+(.*?)\]", text, re.DOTALL)
    listed = inline[1].replace(",", " ").split() if inline else re.findall(r"^ +- ([\w-]+)(?::|$)", text, re.MULTILINE)
    forms = _COMMAND_FORMS.get((name, value_name)) or _FORMS.get(f"{flag} {value_name}") or _FORMS.get(value_name, [])
    if listed:
        assert valid(listed) == listed, f"{name} {flag} {value_name}: {listed}"
    found = valid(list(dict.fromkeys([*listed, *forms]))) if listed or forms else []
    if found:
        return found
    if valid(["sample"]):
        return ["sample"]
    numbers = valid(_NUMBERS)
    assert numbers, f"{name} {flag} {value_name}: add a valid value to _FORMS"
    return list(dict.fromkeys([next((one for one in numbers if one != "0"), "0"), numbers[0], numbers[-1]]))


def _minimal(page: str, command: dict[str, Any]) -> list[str]:
    usage = page.partition("Usage: ")[2].splitlines()[0].partition(" [-- ")[0]
    # The first option stands for a group of which one is required.
    usage = re.sub(r"<(--[\w-]+ <[^>]+>)(?:\|--[\w-]+(?: \[?<[^>]+>\]?)?)+>", r"\1", usage)
    words = [word for flag in re.findall(r"--[\w-]+", usage) for word in option(flag, command["options"][flag][0])]
    required = re.sub(r"--[\w-]+ <\S+>", "", usage).count("<")
    return [*(values[0] for values in command["arguments"][:required]), *words]
