"""`--fix`: the preview changes nothing, what is mended is what was shown, and it can be undone."""

from __future__ import annotations

import html.parser
import json
import os
import pty
import shutil
import stat
import subprocess
import tempfile
from pathlib import Path

from doctor.site import PORT, Site, expect_unchanged, site
from harness.runner import Context, case, expect, expect_equal

_NEEDS = ("sanctum",)

_SETTINGS = {
    "tcp-sack": ("net.ipv4.tcp_sack", "0", "1"),
    "tcp-window-scaling": ("net.ipv4.tcp_window_scaling", "0", "1"),
    "tcp-timestamps": ("net.ipv4.tcp_timestamps", "0", "1"),
    "tcp-receive-buffer": ("net.ipv4.tcp_rmem", "4096 65536 131072", "4096 65536 4194304"),
    "tcp-send-buffer": ("net.ipv4.tcp_wmem", "4096 16384 65536", "4096 16384 4194304"),
}


@case(seconds=60, needs=_NEEDS)
def settings_of_tcp_are_found_and_mended(ctx: Context) -> None:
    """Each alone is found alone; all together are mended at once, now and for the next boot."""
    with site(ctx) as there, there.serving():
        for check, (key, bad, _) in _SETTINGS.items():
            good = there.host.sysctl(key)
            there.host.sysctl(key, bad)
            answer = there.as_node()
            expect(answer.verdict(check) in ("warning", "failure"), f"{check} is found")
            for other in _SETTINGS.keys() - {check}:
                expect_equal(answer.verdict(other), "ok", f"{other} while only {check} is broken")
            there.host.sysctl(key, good)
        for key, bad, _ in _SETTINGS.values():
            there.host.sysctl(key, bad)
        expect_equal(_options(there), {"sack": False, "window_scaling": False, "timestamps": False}, "before")
        before = there.state()
        mended = there.as_node("--fix", "--yes")
        expect_equal(mended.exit, 0, f"exit: {mended.error}")
        for check, (key, _, good) in _SETTINGS.items():
            expect_equal(mended.verdict(check), "ok", check)
            expect_equal(there.host.sysctl(key), good, key)
        expect_equal(_options(there), {"sack": True, "window_scaling": True, "timestamps": True}, "after")
        _comes_back_at_boot(there)
        again = there.as_node("--fix", "--yes")
        expect_equal((again.exit, again.document["applied"]), (0, False), "a second run has nothing to do")
        there.shell(mended.document["undo"])
        expect_unchanged(before, there.state())


def _options(there: Site) -> dict[str, bool]:
    """What a new connection agrees on, as the kernel tells of its socket."""
    seen = there.sent(1000, 5)
    return {name: seen[name] for name in ("sack", "window_scaling", "timestamps")}


def _comes_back_at_boot(there: Site) -> None:
    """What boots read brings the same, by the system's own program."""
    for key, bad, _ in _SETTINGS.values():
        there.host.sysctl(key, bad)
    there.shell(["sysctl -q -p /etc/sysctl.d/60-sanctum.conf"])
    for key, _, good in _SETTINGS.values():
        expect_equal(there.host.sysctl(key), good, f"{key} after reading the file")


@case(needs=_NEEDS)
def a_preview_changes_nothing(ctx: Context) -> None:
    """Everything is broken, everything is shown, nobody says yes."""
    with site(ctx) as there:
        for key, bad, _ in _SETTINGS.values():
            there.host.sysctl(key, bad)
            there.san.sysctl(key, bad)
        there.san.block_port(PORT)
        before = there.state(), there.state(there.san)
        shown = there.as_node("--fix", as_json=False)
        expect("sysctl -w net.ipv4.tcp_sack=1" in shown.text, shown.text)
        expect("+net.ipv4.tcp_sack = 1" in shown.text and "undo: rm /etc/sysctl.d" in shown.text, shown.text)
        expect("Nothing was changed." in shown.text, shown.text)
        expect_equal(shown.exit, 1, "exit")
        shown = there.as_san("--fix", as_json=False)
        expect("nft insert rule inet testbed input tcp dport 3260 accept" in shown.text, shown.text)
        answer = there.as_san("--fix")
        expect_equal((answer.document["applied"], answer.document["after"]), (False, None), "in JSON")
        expect_unchanged(before[0], there.state())
        expect_unchanged(before[1], there.state(there.san))


@case(needs=_NEEDS)
def a_file_that_is_switched_off_stays_off(ctx: Context) -> None:
    """Files are masked by a link to a device: it must neither be replaced nor written to."""
    with site(ctx) as there:
        there.host.sysctl("net.ipv4.tcp_sack", "0")
        etc = there.etc["host"]
        # A device of our own: the machine's /dev/null is not to be put at risk.
        os.mknod(etc / "null", 0o666 | stat.S_IFCHR, os.makedev(1, 3))
        link = etc / "sysctl.d" / "60-sanctum.conf"
        link.symlink_to("../null")
        mended = there.as_node("--fix", "--yes")
        expect_equal(mended.verdict("tcp-sack"), "ok", mended.text + mended.error)
        expect(any("not a regular file" in remark for remark in mended.document["remarks"]), mended.text)
        expect(link.is_symlink() and stat.S_ISCHR((etc / "null").stat().st_mode), "the link and the device")


@case(needs=_NEEDS)
def a_person_is_asked(ctx: Context) -> None:
    """On a terminal: `no` (and an empty line) changes nothing, `yes` does what was shown."""
    with site(ctx) as there:
        there.host.sysctl("net.ipv4.tcp_sack", "0")
        before = there.state()
        for answer in ("no", ""):
            said = _on_a_terminal(there, answer)
            expect("Apply these changes?" in said and "Nothing was changed." in said, said)
            expect_unchanged(before, there.state())
        said = _on_a_terminal(there, "yes")
        expect("Changes applied. To undo them:" in said and "Results after the changes:" in said, said)
        expect_equal(there.host.sysctl("net.ipv4.tcp_sack"), "1", "the setting")


def _on_a_terminal(there: Site, answer: str) -> str:
    """What is said on a terminal on which a person types an answer once they are asked."""
    words = [str(there.program), "doctor", "--role", "branch", "--disk-test", "off", "--fix"]
    ours, theirs = pty.openpty()
    command = there.host.words(words, {"/etc": there.etc["host"]})
    process = subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs, start_new_session=True)
    os.close(theirs)
    said = ""
    try:
        asked = False
        while True:
            try:
                data = os.read(ours, 65536)
            except OSError:
                # The other side of a terminal is closed.
                return said
            said += data.decode(errors="replace")
            if "Apply these changes?" in said and not asked:
                asked = True
                os.write(ours, f"{answer}\n".encode())
    finally:
        os.close(ours)
        process.kill()
        process.wait(5)


_FIREWALL = f"""#!/usr/sbin/nft -f
flush ruleset
table inet filter {{
	chain input {{
		type filter hook input priority 0; policy drop;
		ct state vmap {{ established : accept, related : accept, invalid : drop }}
		iifname "lo" accept
		meta l4proto {{ icmp, ipv6-icmp }} accept
		tcp dport {{ 22, 80 }} accept
	}}
	chain theirs {{
		tcp dport {PORT + 1} drop
	}}
}}
"""


@case(needs=_NEEDS)
def a_firewall_lets_our_port_in(ctx: Context) -> None:
    """A usual firewall of nftables: opened, kept for the next boot, and nothing else of it is touched."""
    with site(ctx) as there, there.serving():
        conf = there.etc["san"] / "nftables.conf"
        conf.write_text(_FIREWALL)
        there.shell(["nft -f /etc/nftables.conf"], there.san)
        expect(not there.connects(), "the port is blocked")
        before = there.state(there.san)
        answer = there.as_san()
        (found,) = answer.found("firewall")
        expect_equal((found["verdict"], found["subject"]), ("failure", str(PORT)), found["saw"])
        expect("policy of chain inet filter input" in found["saw"], found["saw"])
        mended = there.as_san("--fix", "--yes", "--network", "storage=10.2.0.0/24")
        # The storage network is behind a router here: none of the SAN's own interfaces is in it.
        # The port is taken by the stand-in of the service.
        failed = {entry["check"] for entry in mended.report["findings"] if entry["verdict"] == "failure"}
        expect_equal(failed, {"separation", "own-port"}, "what remains")
        expect(there.connects(), "the port is open for the storage network")
        expect(not there.connects(there.router), "and for nobody else")
        kept = there.san.command("nft", "list", "ruleset").splitlines()
        rest = "\n".join(line for line in kept if 'comment "sanctum"' not in line)
        expect_equal(rest.strip(), before["rules"].strip(), "the rules of others")
        # The next boot: the system's own way to load its rules.
        there.shell(["nft flush ruleset"], there.san)
        expect(there.connects(there.router), "without rules")
        there.shell(["nft -f /etc/nftables.conf"], there.san)
        expect(there.connects() and not there.connects(there.router), "after loading the file")
        # Whoever deletes our file, or renames the chain, keeps the rest of the firewall.
        there.shell(["mv /etc/nftables.d/60-sanctum.nft /etc/aside", "nft -f /etc/nftables.conf"], there.san)
        expect(not there.connects(), "without our file the firewall is as before")
        there.shell(["mv /etc/aside /etc/nftables.d/60-sanctum.nft"], there.san)
        whole = conf.read_text()
        conf.write_text(whole.replace("chain input {", "chain renamed {"))
        there.shell(["nft -f /etc/nftables.conf"], there.san)
        expect(not there.connects(), "with another name of the chain it still loads")
        conf.write_text(whole)
        there.shell(["nft -f /etc/nftables.conf"], there.san)
        there.shell(mended.document["undo"], there.san)
        expect(not there.connects(), "undone")
        expect_unchanged(before, there.state(there.san))


@case(needs=_NEEDS)
def a_port_that_is_thrown_away_by_a_rule(ctx: Context) -> None:
    """No configuration file here: it is opened now, and told that this does not last."""
    with site(ctx) as there, there.serving():
        there.san.block_port(PORT)
        expect(not there.connects(), "the port is blocked")
        mended = there.as_san("--fix", "--yes")
        expect_equal(mended.verdict("firewall"), "ok", mended.saw("firewall"))
        expect(there.connects(), "the port is open")
        expect(any("lost at the next firewall reload" in remark for remark in mended.document["remarks"]), mended.text)


@case(needs=_NEEDS)
def rules_with_conditions_are_left_to_people(ctx: Context) -> None:
    """A rule at the head would go before what somebody meant: nothing is offered."""
    with site(ctx) as there, there.serving():
        there.san.nft(
            "add table inet testbed",
            "add chain inet testbed input { type filter hook input priority 0; policy accept; }",
            "add rule inet testbed input ip saddr 10.9.0.0/16 drop",
            f"add rule inet testbed input tcp dport {PORT} drop",
        )
        before = there.state(there.san)
        answer = there.as_san("--fix", "--yes")
        expect_equal(answer.verdict("firewall"), "failure", answer.saw("firewall"))
        expect_equal(answer.document["applied"], False, "applied")
        expect_unchanged(before, there.state(there.san))


class _Page(html.parser.HTMLParser):
    """Tags that are opened and closed in order, and where the page would fetch from."""

    _VOID = frozenset({"meta", "br", "hr", "link", "img"})

    def __init__(self) -> None:
        super().__init__()
        self.open: list[str] = []
        self.fetched: list[str] = []
        self.text = ""

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.fetched += [value or "" for name, value in attrs if name in ("src", "href")]
        if tag in ("script", "link", "img", "iframe"):
            self.fetched.append(tag)
        if tag not in self._VOID:
            self.open.append(tag)

    def handle_endtag(self, tag: str) -> None:
        expect_equal(self.open.pop(), tag, "the tag that ends")

    def handle_data(self, data: str) -> None:
        self.text += data


@case(needs=_NEEDS)
def the_page_tells_what_the_terminal_tells(ctx: Context) -> None:
    """One model: the same findings as text, as JSON and as a page that fetches nothing."""
    with site(ctx) as there:
        there.host.sysctl("net.ipv4.tcp_sack", "0")
        page = ctx.directory / "report.html"
        told = there.as_node("--html", str(page), "--all", as_json=False)
        parsed = _Page()
        parsed.feed(page.read_text())
        expect_equal((parsed.open, parsed.fetched), ([], []), "tags left open, things fetched")
        for finding in there.as_node().report["findings"]:
            if finding["verdict"] in ("warning", "failure"):
                for text in (finding["title"], finding["saw"], finding["mend"].splitlines()[0]):
                    expect(text in told.text, f"not in the text: {text}")
                    expect(text in parsed.text, f"not in the page: {text}")
        expect("tcp_sack=1" in parsed.text, "the command")


@case(needs=_NEEDS)
def without_rights_it_says_what_it_cannot_see(ctx: Context) -> None:
    """As nobody: paths are probed all the same, what needs root is not guessed, and nothing is changed."""
    with site(ctx) as there, there.serving():
        there.far.left.set_mtu(1400)
        # The runner's own directories are closed to others.
        place = Path(ctx.cleanup.enter_context(tempfile.TemporaryDirectory(prefix="sanctum-doctor-")))
        place.chmod(0o755)
        there.program = Path(shutil.copy(there.program, place))
        nobody = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"]
        words = [str(there.program), "doctor", "--disk-test", "off", "--json", "--role", "node", "--peer", "10.3.0.2"]
        done = there.host.run([*nobody, *words], check=False, binds={"/etc": there.etc["host"]})
        findings = {entry["check"]: entry for entry in json.loads(done.stdout)["findings"]}
        expect_equal(findings["path-mtu"]["verdict"], "warning", findings["path-mtu"]["saw"])
        expect("1400" in findings["path-mtu"]["saw"], findings["path-mtu"]["saw"])
        expect_equal(findings["peer-port"]["verdict"], "ok", findings["peer-port"]["saw"])
        there.host.sysctl("net.ipv4.tcp_sack", "0")
        before = there.state()
        done = there.host.run([*nobody, *words, "--fix", "--yes"], check=False, binds={"/etc": there.etc["host"]})
        expect("run as root" in done.stderr, done.stderr)
        expect_unchanged(before, there.state())
