"""Paths, ports, networks: what is broken is found and named, and not found in the sound twin."""

from __future__ import annotations

import time

from doctor.site import PORT, SAN, expect_unchanged, site
from harness.runner import Context, case, expect, expect_equal

_NEEDS = ("sanctum",)
_NETWORK = (
    "separation", "same-segment", "duplicate-address", "peer-port", "path-mtu", "tcp-window-scaling", "tcp-sack",
    "tcp-timestamps", "tcp-receive-buffer", "tcp-send-buffer", "names",
)  # fmt: skip


@case(needs=_NEEDS)
def a_sound_site_has_nothing_to_mend(ctx: Context) -> None:
    """The twin of all that follows."""
    with site(ctx) as there, there.serving():
        before = there.state()
        answer = there.as_node()
        for check in _NETWORK:
            expect_equal(answer.verdict(check), "ok", f"{check}: {answer.saw(check)}")
        expect_equal([entry["check"] for entry in answer.report["findings"] if entry.get("fix")], [], "fixes")
        expect_equal(answer.exit, 0, f"exit ({answer.error})")
        expect_unchanged(before, there.state())
        fixed = there.as_node("--fix", "--yes")
        expect_equal((fixed.exit, fixed.document["applied"]), (0, False), "nothing is mended")
        expect_unchanged(before, there.state())
        as_san = there.as_san()
        expect_equal(as_san.verdict("firewall"), "ok", "firewall")


@case(needs=_NEEDS)
def small_packets_in_the_middle_that_a_router_tells_of(ctx: Context) -> None:
    """It works; it is a warning with the size, and nothing of the host's is to be changed for it."""
    with site(ctx) as there, there.serving():
        there.far.left.set_mtu(1400)
        answer = there.as_node()
        (found,) = answer.found("path-mtu")
        expect_equal((found["verdict"], found["subject"]), ("warning", SAN), found["saw"])
        expect("1400" in found["saw"] and "10.2.0.254" in found["saw"], found["saw"])
        expect("fix" not in found, "nothing is to be mended here")
        expect_equal(there.sent(300_000, 10)["arrived"], 300_000, "what arrived")


@case(seconds=60, needs=_NEEDS)
def small_packets_in_the_middle_that_nobody_tells_of(ctx: Context) -> None:
    """Transfers hang; the mend makes the kernel find out, and they no longer do."""
    with site(ctx) as there, there.serving():
        there.far.left.set_mtu(1400)
        there.router.hide_too_big()
        expect_equal(there.sent(300_000, 3)["arrived"], None, "it hangs")
        before = there.state()
        answer = there.as_node()
        (found,) = answer.found("path-mtu")
        expect_equal(found["verdict"], "failure", found["saw"])
        expect("1400" in found["saw"] and "path MTU discovery fails" in found["saw"], found["saw"])
        expect_equal(answer.exit, 1, "exit")
        mended = there.as_node("--fix", "--yes")
        expect(mended.document["applied"], mended.text)
        (left,) = mended.found("path-mtu")
        expect_equal(left["verdict"], "warning", left["saw"])
        expect_equal(mended.exit, 0, f"exit ({mended.error})")
        expect_equal(there.host.sysctl("net.ipv4.tcp_mtu_probing"), "1", "the setting")
        begun = time.monotonic()
        expect_equal(there.sent(300_000, 20)["arrived"], 300_000, "what arrived")
        ctx.note(f"a transfer after the mend took {time.monotonic() - begun:.1f} s")
        there.shell(mended.document["undo"])
        expect_unchanged(before, there.state())


@case(seconds=60, needs=_NEEDS)
def jumbo_packets_on_a_segment_that_does_not_carry_them(ctx: Context) -> None:
    """The interface says 9000, the switch carries 1500: found without a router to ask, and mended."""
    with site(ctx) as there:
        there.storage.left.set_mtu(9000)
        near = "10.2.0.254"
        words = ["--role", "node", "--peer", f"{near}:{PORT}"]
        with there.serving(there.router, near):
            answer = there.doctor(*words)
            (found,) = answer.found("path-mtu", near)
            expect_equal(found["verdict"], "failure", found["saw"])
            expect("9000" in found["saw"] and "1500" in found["saw"] and "eth1" in found["saw"], found["saw"])
            mended = there.doctor(*words, "--fix", "--yes")
            expect_equal(mended.verdict("path-mtu"), "ok", mended.saw("path-mtu"))
        expect("mtu 1500" in there.host.command("ip", "link", "show", "eth1"), "the interface's MTU")
        expect("mtu 1500" in there.host.command("ip", "link", "show", "eth0"), "the other interface's MTU")
        there.shell(mended.document["undo"])
        expect("mtu 9000" in there.host.command("ip", "link", "show", "eth1"), "the MTU after undoing")
        # The sound twin: everything on the segment takes 9000.
        there.switch.command("ip", "link", "set", "dev", there.storage.right.name, "mtu", "9000")
        there.switch.command("ip", "link", "set", "dev", there.uplink.right.name, "mtu", "9000")
        there.uplink.left.set_mtu(9000)
        with there.serving(there.router, near):
            expect_equal(there.doctor(*words).verdict("path-mtu"), "ok", "path-mtu with jumbo packets")


@case(needs=_NEEDS)
def paths_of_ipv6_are_probed_too(ctx: Context) -> None:
    """The same by ICMPv6: sound, told by a router, and told by nobody."""
    with site(ctx) as there:
        uplink, far = (there.fabric.cable(there.router, node, f"fd0{number}::/64")
                       for number, node in enumerate((there.host, there.san), 1))  # fmt: skip
        there.host.route("fd02::/64", via=uplink.left.address)
        there.san.route("fd01::/64", via=far.left.address)
        words = ["--role", "node", "--peer", str(far.right.address)]
        expect_equal(there.doctor(*words).verdict("path-mtu"), "ok", "the sound twin")
        far.left.set_mtu(1300)
        (found,) = there.doctor(*words).found("path-mtu")
        expect_equal(found["verdict"], "warning", found["saw"])
        there.host.command("ip", "-6", "route", "flush", "cache")
        there.router.hide_too_big()
        (found,) = there.doctor(*words).found("path-mtu")
        expect_equal(found["verdict"], "failure", found["saw"])
        expect("1300" in found["saw"], found["saw"])


@case(needs=_NEEDS)
def a_closed_port_is_told_from_a_filtered_one(ctx: Context) -> None:
    """Closed: nobody listens. Filtered: somebody does, and a firewall throws the packets away."""
    with site(ctx) as there:
        answer = there.as_node()
        (found,) = answer.found("peer-port")
        expect_equal((found["verdict"], found["subject"]), ("failure", f"{SAN}:{PORT}"), found["saw"])
        expect("closed" in found["saw"], found["saw"])
        expect("fix" not in found, "what is wrong at the peer is not mended from here")
        with there.serving():
            expect_equal(there.as_node().verdict("peer-port"), "ok", "peer-port")
            there.san.block_port(PORT)
            (found,) = there.as_node().found("peer-port")
            expect("filtered" in found["saw"] and found["verdict"] == "failure", found["saw"])


@case(needs=_NEEDS)
def one_network_for_everything(ctx: Context) -> None:
    """Told by purposes, or without a word where there is only one."""
    with site(ctx) as there, there.serving():
        shared = ["--network", "public=eth1", "--network", "private=eth1", "--network", "storage=10.2.0.0/24"]
        answer = there.doctor("--role", "node", *shared)
        (found,) = answer.found("separation")
        expect_equal((found["verdict"], found["subject"]), ("failure", "eth1"), found["saw"])
        expect("networks share one interface" in found["saw"], found["saw"])
        expect_equal(there.doctor("--role", "node").verdict("separation"), "ok", "two networks")
        there.public.left.down()
        (found,) = there.doctor("--role", "node").found("separation")
        expect_equal(found["verdict"], "warning", found["saw"])
        expect("all traffic shares one interface" in found["saw"] and "eth1" in found["saw"], found["saw"])
        (found,) = there.as_node().found("separation")
        expect("public" in found["saw"] and "down" in found["saw"], found["saw"])


@case(needs=_NEEDS)
def an_address_that_another_host_has_too(ctx: Context) -> None:
    """The other one answers for it."""
    with site(ctx) as there:
        expect_equal(there.doctor().verdict("duplicate-address"), "ok", "the sound twin")
        thief = there.fabric.node("thief")
        there.switch.plug(thief, "10.2.0.1/24")
        (found,) = there.doctor().found("duplicate-address")
        expect_equal((found["verdict"], found["subject"]), ("failure", "10.2.0.1"), found["saw"])


@case(needs=_NEEDS)
def two_interfaces_on_one_segment_are_no_duplicate(ctx: Context) -> None:
    """Linux answers for its addresses on all its interfaces: that is worth a warning, and no failure."""
    with site(ctx) as there:
        there.switch.plug(there.host, "10.2.0.9/24")
        answer = there.doctor()
        expect_equal(answer.verdict("duplicate-address"), "ok", answer.saw("duplicate-address"))
        expect_equal(answer.verdict("same-segment"), "warning", answer.saw("same-segment"))


@case(needs=_NEEDS)
def a_route_with_a_size_of_its_own(ctx: Context) -> None:
    """What is sent on that way is no larger, so nothing vanishes."""
    with site(ctx) as there, there.serving():
        there.far.left.set_mtu(1400)
        there.router.hide_too_big()
        expect_equal(there.as_node().verdict("path-mtu"), "failure", "without it")
        there.host.command("ip", "route", "replace", "10.3.0.0/24", "via", "10.2.0.254", "mtu", "1400")
        answer = there.as_node()
        expect_equal(answer.verdict("path-mtu"), "ok", answer.saw("path-mtu"))
        expect_equal(there.sent(300_000, 10)["arrived"], 300_000, "what arrived")


@case(seconds=60, needs=_NEEDS)
def many_peers_take_no_longer_than_one(ctx: Context) -> None:
    """Each path is narrow, and no router says so."""
    with site(ctx) as there:
        there.far.left.set_mtu(1400)
        there.router.hide_too_big()
        peers = [f"10.3.0.{number}" for number in range(10, 34)]
        for peer in peers:
            there.san.add_address("eth0", f"{peer}/24")
        begun = time.monotonic()
        answer = there.doctor("--role", "node", *(word for peer in peers for word in ("--peer", peer)))
        took = time.monotonic() - begun
        expect_equal(len(answer.found("path-mtu")), len(peers), answer.saw("path-mtu"))
        expect(all("1400" in found["saw"] for found in answer.found("path-mtu")), answer.saw("path-mtu"))
        expect(took < 30, f"it took {took:.1f} s")
        ctx.note(f"{took:.1f} s")


@case(needs=_NEEDS)
def a_name_server_that_does_not_answer(ctx: Context) -> None:
    """Nobody serves names at the client's address."""
    with site(ctx) as there:
        (there.etc["host"] / "resolv.conf").write_text("nameserver 10.1.0.2\n")
        (found,) = there.doctor().found("name-servers")
        expect_equal((found["verdict"], found["subject"]), ("warning", "10.1.0.2"), found["saw"])


@case(needs=_NEEDS)
def a_port_that_somebody_else_has(ctx: Context) -> None:
    """Named with the program."""
    with site(ctx) as there:
        expect_equal(there.as_san().verdict("own-port"), "ok", "the sound twin")
        with there.serving():
            (found,) = there.as_san().found("own-port")
            expect("python" in found["saw"] and found["verdict"] == "failure", found["saw"])


@case(needs=_NEEDS)
def a_peer_that_does_not_answer_hangs_nothing(ctx: Context) -> None:
    """Everything is swallowed on the way: the answer comes within its bounds, and guesses nothing."""
    with site(ctx) as there, there.serving():
        there.far.swallow()
        begun = time.monotonic()
        answer = there.as_node()
        took = time.monotonic() - begun
        expect(took < 15, f"it took {took:.1f} s")
        expect_equal(answer.verdict("peer-port"), "failure", answer.saw("peer-port"))
        expect_equal(answer.verdict("path-mtu"), "not-run", answer.saw("path-mtu"))
        ctx.note(f"{took:.1f} s")
