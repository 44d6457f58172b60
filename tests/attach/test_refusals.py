"""What initialize and wipe refuse, each with its words; bad input; two people at once."""

from __future__ import annotations

import concurrent.futures
import os
import stat

from attach.support import SIZE, Host, pattern, run, target, write_synced
from harness import ports
from harness.cli import CommandFailed
from harness.model import MIB, Device, Lun, Rule, Target
from harness.runner import Context, case, expect, expect_equal
from initiator import reservations
from wire.support import log_in


def _says(refusal: CommandFailed, code: str, *words: str) -> None:
    expect_equal(refusal.code, code, f"code of {refusal.problem}")
    for word in words:
        expect(word in refusal.problem["what"], f"`{word}` in {refusal.problem}")
    expect(refusal.problem.get("next_step"), f"what to do: {refusal.problem}")


@case(seconds=120)
def test_initialize_refuses_what_is_used_or_full(context: Context) -> None:
    """Mounted, partitioned, holding a file system, of another size, too small, confirmed for another disk."""
    wanted = target(context, context.server)
    host = Host(context)
    name = host.connect(context.server, wanted)
    serial = host.disk(name)["serial"]
    expect(serial, "it has a serial number")
    _says(host.refused("disk", "initialize", name, "--expect-size", "1G"), "refused", "not the expected 1073741824")
    _says(host.refused("disk", "initialize", name, "--file-system", "xfs"), "refused", "at least")
    _says(host.refused("disk", "initialize", name, "--label", "a b"), "invalid-request", "label")
    _says(host.refused("disk", "initialize", "no-such-disk"), "not-found", "no-such-disk")
    partition = host.initialize(name, "--expect-size", str(SIZE))
    _says(host.refused("disk", "initialize", str(partition)), "invalid-request", "is a partition;", "whole disk")
    refusal = host.refused("disk", "initialize", name)
    _says(refusal, "refused", "contains data: partitions", "ext4", "nothing was changed")
    _says(host.refused("disk", "initialize", name, "--destroy-data", "x"), "refused", f"expected `{serial}`")
    place = host.mount(partition)
    for verb in ("initialize", "wipe"):
        _says(host.refused("disk", verb, name, "--destroy-data", serial), "in-use", str(place), "nothing was changed")
    _says(host.refused("initiator", "disconnect", name), "in-use", str(place))
    write_synced(place / "a", b"still here")
    host.unmount(place)
    # Somebody has it open for himself alone: not in any mount table.
    held = os.open(host.device(name), os.O_RDONLY | os.O_EXCL)
    try:
        _says(host.refused("disk", "initialize", name, "--destroy-data", serial), "in-use", "nothing was changed")
    finally:
        os.close(held)
    place = host.mount(partition)
    expect_equal((place / "a").read_text(), "still here", "after all refusals")
    host.unmount(place)
    _says(host.refused("disk", "wipe", name), "refused", "contains data")
    host.cli("disk", "wipe", name, "--destroy-data", serial, "--extent", "zero")
    expect(host.device(name).read_bytes() == bytes(SIZE), "it is blank to its last byte")
    _says(host.refused("disk", "wipe", name), "refused", "not confirmed")
    host.initialize(name)


@case(seconds=60)
def test_initialize_refuses_what_holds_no_table(context: Context) -> None:
    """A file system on the whole disk, a member of a volume group, a stale signature."""
    wanted = target(context, context.server)
    host = Host(context)
    name = host.connect(context.server, wanted)
    node = str(host.device(name))
    run("mkfs.ext4", "-q", "-F", node)
    _says(host.refused("disk", "initialize", name), "refused", "contains data: ext4")
    run("wipefs", "--all", "--quiet", node)
    run("mkswap", node)
    _says(host.refused("disk", "initialize", name), "refused", "contains data: swap")
    run("wipefs", "--all", "--quiet", node)
    # What is left of it has no name any more, and may be somebody's all the same.
    _says(host.refused("disk", "initialize", name), "refused", "contains data")
    host.cli("disk", "wipe", name, "--destroy-data", host.disk(name)["serial"])
    host.initialize(name)


@case(seconds=60)
def test_initialize_refuses_what_is_reserved(context: Context) -> None:
    """Another host's reservation, also one that it takes after the disk was listed."""
    wanted = target(context, context.server)
    host = Host(context)
    name = host.connect(context.server, wanted)
    other = ports.iqn("other")
    session = log_in(context, wanted, other)
    reservations.register(session, 0x7).good()
    reservations.reserve(session, 0x7, 5).good()
    refusal = host.refused("disk", "initialize", name)
    _says(refusal, "refused", "reserved by another host", other, "nothing was changed")
    seen = host.disk(name)["known"]
    expect(other in seen["holder"] and seen["reserved_by_other"], f"as listed: {seen}")
    reservations.clear(session, 0x7).good()
    host.initialize(name)


@case(seconds=60)
def test_read_only_is_refused(context: Context) -> None:
    """A LUN that is read-only is a disk that is, and is not initialized."""
    device = Device(ports.unique("disk"), SIZE)
    wanted = Target(ports.iqn("read-only"), (Lun(0, device, read_only=True),))
    context.server.add_target(wanted)
    context.cleanup.callback(context.server.remove_target, wanted.name)
    host = Host(context)
    name = host.connect(context.server, wanted)
    _says(host.refused("disk", "initialize", name), "refused", "is read-only")


@case(seconds=90)
def test_bad_input_of_connect(context: Context) -> None:
    """Each wrong wish is told with what to do, and leaves nothing behind."""
    wanted = target(context, context.server)
    host = Host(context)
    portal = f"{context.server.host}:{context.server.port}"
    nobody = f"127.0.0.1:{ports.free_port()}"
    connect = ("initiator", "connect", wanted.name, "--portal")
    _says(host.refused(*connect, nobody), "refused", "refused")
    _says(host.refused(*connect, portal, "--lun", "9"), "not-found", "LUN 9 of", "does not exist; available LUNs: 1")
    _says(host.refused(*connect, portal, "--via", "ublk"), "refused", "ublk")
    _says(host.refused(*connect, portal, "--via", "kernel"), "refused", "kernel")
    _says(host.refused("initiator", "target", "list"), "refused", "no discovery portal")
    _says(host.refused("initiator", "disconnect", "nothing"), "not-found", "nothing")
    _says(host.refused("initiator", "name", "x"), "invalid-request", "iSCSI name")
    _says(host.refused("disk", "online", "nothing"), "not-found", "nothing")
    secret = context.directory / "secret"
    secret.write_text("Tiny7\n")
    proof = ("--chap-user", "u", "--chap-secret-file", str(secret))
    refusal = host.refused(*connect, portal, *proof)
    _says(refusal, "invalid-request")
    expect("Tiny7" not in refusal.text, "the secret is repeated")
    expect_equal(host.cli("initiator", "list"), [], "what is attached after all this")


@case(seconds=90)
def test_chap_secrets_stay_secret(context: Context) -> None:
    """With CHAP both ways it connects; its secret is in no listing, document, log or command line, and goes with it."""
    from harness.model import Account, Authentication

    secret, other = "Zq7Zq7Zq7Zq7Zq7", "Xw8Xw8Xw8Xw8Xw8"
    proof = Authentication((Account(ports.unique("u"), secret),), mutual=Account(ports.unique("m"), other))
    device = Device(ports.unique("disk"), SIZE)
    wanted = Target(ports.iqn("chap"), (Lun(0, device),), authentication=proof, access=(Rule(),))
    context.server.add_target(wanted)
    context.cleanup.callback(context.server.remove_target, wanted.name)
    host = Host(context)
    files = [context.directory / "own", context.directory / "theirs"]
    for file, text in zip(files, (secret, other), strict=True):
        file.write_text(f"{text}\n")
    user, mutual = proof.accounts[0].user, proof.mutual.user if proof.mutual else ""
    chap = ("--chap-user", user, "--chap-secret-file", str(files[0]))
    both = (*chap, "--mutual-user", mutual, "--mutual-secret-file", str(files[1]))
    name = host.connect(context.server, wanted, *both)
    texts = [
        str(host.cli("initiator", "list")), host.server.cli.table("settings", "show"), host.server.log_tail(1000),
        str(host.cli("event", "list")),
    ]  # fmt: skip
    directory = host.server.data_dir / "attachments" / name
    expect_equal(stat.S_IMODE(directory.stat().st_mode), 0o700, "mode of its directory")
    texts += [file.read_text() for file in directory.iterdir() if file.is_file()]
    pid = host.process(name)
    for file in ("cmdline", "environ"):
        with open(f"/proc/{pid}/{file}", errors="replace") as opened:
            texts.append(opened.read())
    expect(not any(word in text for text in texts for word in (secret, other)), "a secret is shown somewhere")
    secrets = host.server.data_dir / "secrets" / "secrets.toml"
    expect(secret in secrets.read_text(), "it is in the store")
    # It comes back with its secrets after a restart of both.
    host.kill(name)
    host.until_online(name)
    place = host.mount(host.initialize(name))
    write_synced(place / "a", pattern(MIB))
    host.unmount(place)
    host.cli("initiator", "disconnect", name)
    expect(secret not in secrets.read_text(), "it went with its attachment")


@case(seconds=90)
def test_two_people_at_once(context: Context) -> None:
    """Two connects of one LUN: one holds. Two initializes of one disk: one holds, and the disk is whole."""
    wanted = target(context, context.server)
    host = Host(context)
    portal = f"{context.server.host}:{context.server.port}"

    def attempt(*words: str) -> str:
        try:
            host.cli(*words)
        except CommandFailed as failure:
            return failure.code
        return "done"

    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        connect = ("initiator", "connect", wanted.name, "--portal", portal)
        ended = sorted(pool.map(lambda _: attempt(*connect), range(3)))
        expect_equal(ended, ["already-exists", "already-exists", "done"], "three connects")
        name = host.cli("initiator", "list")[0]["attachment"]["id"]
        host.until_online(name)
        ended = sorted(pool.map(lambda _: attempt("disk", "initialize", name), range(3)))
        expect_equal(ended.count("done"), 1, f"three initializes: {ended}")
        expect(set(ended) <= {"done", "busy", "refused", "in-use"}, f"three initializes: {ended}")
    place = host.mount(host.device(name).with_name(host.disk(name)["partitions"][0]["name"]))
    write_synced(place / "a", b"x")
    host.unmount(place)
