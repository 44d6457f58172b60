"""Where initiators go: redirects at login, portals that are drained, and what is said to who has to leave."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

from harness import ports
from harness.cli import CommandFailed
from harness.model import Rule, Target
from harness.runner import Context, case, expect, expect_equal
from initiator.connection import Connection
from initiator.farewell import (
    CONNECTION_DROP,
    LOGOUT_REQUEST,
    MOVED_FOR_GOOD,
    MOVED_FOR_NOW,
    SESSION_DROP,
    cut,
    leaves,
    messages,
    sent_to,
    told,
)
from initiator.login import Login
from wire.support import (
    calm,
    disk,
    log_in,
    options,
    own,
    pattern,
    raw_login,
    raw_session,
    read,
    refused,
    sanctum,
    serve,
    simple,
    write,
)

_FORBIDDEN, _UNAVAILABLE = 0x0202, 0x0301


def _gate(context: Context, host: str = "127.0.0.1") -> tuple[str, int]:
    """Another portal until the case ends."""
    port, name = ports.free_port(host), ports.unique("gate")
    at = f"[{host}]" if ":" in host else host
    sanctum(context).cli.add_portal(name, f"{at}:{port}")
    context.cleanup.callback(sanctum(context).cli.remove_portal, name)
    return name, port


def _update(context: Context, target: Target, *words: str) -> None:
    sanctum(context).cli.run("target", "update", target.name, *words)


def _login(context: Context, target: Target, port: int, initiator: str | None = None, host: str = "127.0.0.1") -> Login:
    connection = Connection(host, port)
    context.cleanup.callback(connection.close)
    return Login(connection, options(target.name, initiator))


@case(needs=("sanctum",))
def test_redirect(context: Context) -> None:
    """A target sends initiators to another address, for now or for good, by IPv4 and IPv6; there they are let in."""
    target = disk(context)
    for host in ("127.0.0.1", "::1"):
        _, port = _gate(context, host)
        there = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        for flag, status in (("--redirect", MOVED_FOR_NOW), ("--moved-to", MOVED_FOR_GOOD)):
            _update(context, target, flag, there)
            login = raw_login(context, options(target.name))
            expect_equal(sent_to(login), (status, there), f"{flag} {there}")
            expect(login.connection.at_end(), "the connection ends")
        session = raw_session(context, options(target.name), port, host)
        calm(session)
        _update(context, target, "--redirect", "")
        read(session, 0, 1)
    read(log_in(context, target), 0, 1)


@case(needs=("sanctum",))
def test_redirect_of_one_portal(context: Context) -> None:
    """Only who comes by that portal is sent; who may not use the target at all does not hear where it is."""
    friend = ports.iqn("friend")
    target = serve(context, simple("front", access=(Rule(initiator=friend),)))
    front, port = _gate(context)
    # A portal that a redirect names cannot be removed.
    context.cleanup.callback(_update, context, target, "--redirect", "")
    there = f"127.0.0.1:{context.server.port}"
    _update(context, target, "--redirect", f"{front}={there}")
    expect_equal(sent_to(_login(context, target, port, friend)), (MOVED_FOR_NOW, there), "by the front")
    expect_equal(sent_to(_login(context, target, port))[0], _FORBIDDEN, "a stranger")
    calm(raw_session(context, options(target.name, friend)))


@case(needs=("sanctum",))
def test_no_redirect_leads_back(context: Context) -> None:
    """Ways round in a circle, and to a portal where nobody waits, are refused with the reason."""
    target = disk(context)
    (one, first), (two, second) = _gate(context), _gate(context)
    before = sanctum(context).cli.settings()
    round_ = ("--redirect", f"{one}=127.0.0.1:{second}", "--redirect", f"{two}=127.0.0.1:{first}")
    for words, reason in ((round_, "in a loop"), (("--redirect", "0.0.0.0"), "must be a unicast address")):
        try:
            _update(context, target, *words)
            raise AssertionError(f"{words} was taken")
        except CommandFailed as failure:
            expect(reason in str(failure), f"the reason is named: {failure}")
    expect_equal(sanctum(context).cli.settings(), before, "settings")


@case(needs=("sanctum",))
def test_redirect_moves_who_is_there(context: Context) -> None:
    """Sessions that would be sent elsewhere now are asked to log out, and go on until they have."""
    target = disk(context)
    session = log_in(context, target)
    _, port = _gate(context)
    _update(context, target, "--redirect", f"127.0.0.1:{port}")
    expect_equal(told(session, LOGOUT_REQUEST).parameters, (0, 0, 10), "seconds to log out")
    write(session, 0, pattern(512)).good()
    leaves(session)


@case(needs=("sanctum",))
def test_drained_portal(context: Context) -> None:
    """It takes no new sessions, asks the others to log out and cuts nothing off; others do not notice."""
    cli = sanctum(context).cli
    target = disk(context)
    name, port = _gate(context)
    through, other = raw_session(context, options(target.name), port), log_in(context, target)
    calm(through)
    with ThreadPoolExecutor(1) as pool:
        draining = pool.submit(cli.run, "portal", "drain", name)
        told(through, LOGOUT_REQUEST)
        write(through, 0, pattern(512)).good()
        expect(not draining.done(), "the command waits for who is there")
        leaves(through)
        draining.result(20)
    expect_equal(refused(context, options(target.name), port), _UNAVAILABLE, "a login meanwhile")
    there = f"127.0.0.1:{context.server.port}"
    cli.run("portal", "drain", name, "--to", there)
    expect_equal(sent_to(_login(context, target, port)), (MOVED_FOR_NOW, there), "with an address")
    read(other, 0, 1)
    expect_equal(messages(other), [], "what others are told")
    cli.run("portal", "resume", name)
    calm(raw_session(context, options(target.name), port))


@case(needs=("sanctum",))
def test_who_stays_is_dropped(context: Context) -> None:
    """Past its time a connection of a drained portal is dropped, with the message that says so."""
    target = disk(context)
    name, port = _gate(context)
    session = raw_session(context, options(target.name, cid=7), port)
    sanctum(context).cli.run("portal", "drain", name, "--within", "1", "--wait", "false")
    expect_equal(told(session, LOGOUT_REQUEST).parameters, (0, 0, 1), "seconds to log out")
    expect_equal(told(session, CONNECTION_DROP).parameters, (7, 2, 0), "connection, wait, retain")
    expect(session.connection.at_end(), "the connection ends")


@case(needs=("sanctum",))
def test_removed_target(context: Context) -> None:
    """Its LUNs are gone at once; its initiators are asked to log out, told, and dropped a second later."""
    target = simple("removed")
    context.server.add_target(target)
    polite, deaf = log_in(context, target), log_in(context, target)
    context.server.remove_target(target.name)
    cut(polite)
    expect_equal(told(deaf, SESSION_DROP).parameters, (0, 2, 0), "wait and retain")
    expect(deaf.connection.at_end(), "the session ends")


@case(seconds=60, needs=("sanctum",))
def test_clean_stop(context: Context) -> None:
    """Initiators are asked to log out before the service ends, and none comes back meanwhile."""
    context = own(context)
    target = disk(context)
    polite, deaf = log_in(context, target), log_in(context, target)
    write(polite, 0, pattern(512)).good()
    with ThreadPoolExecutor(1) as pool:
        stopping = pool.submit(context.server.stop)
        leaves(polite)
        try:
            Connection(context.server.host, context.server.port).close()
            raise AssertionError("a service that stops took a connection")
        except OSError:
            pass
        told(deaf, SESSION_DROP)
        expect_equal(stopping.result(30), 0, "exit code")
    context.server.start()
