"""Our hosted cache: what it takes, from whom, where it goes for it, and what it gives."""

from __future__ import annotations

import hashlib
import os
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Any

from branch import ciphers, messages, offers
from branch.client import Offerer, Retriever
from branch.hosted import HostedCache
from branch.offers import BatchedOffer, InitialOffer, Offered, SegmentInfo
from branch.origin import Origin
from branch.peer import BLOCK_LIES, HARMLESS_LIES, Held, Peer, Sealed
from branch.peerdist import ContentInfo, describe, sample
from branch.scene import Cache, Client, Lan, missing, nothing_bad, same
from branch.serving import Call, Certificate, Service, inside
from harness.ports import free_port
from harness.runner import Context, case, expect, expect_equal
from harness.wait import until

SIZE = 300_000


class Secure(Cache):
    """A hosted cache that takes offers of version 1, too."""

    def __init__(self, context: Context, name: str = "cache", **hosted: Any) -> None:
        self.certificate = Certificate(context.directory, stem=f"{name}-tls").make()
        own = context.directory / name / "data"
        own.mkdir(parents=True, mode=0o700)
        both = own / "certificate.pem"
        both.write_text(self.certificate.file.read_text() + self.certificate.key.read_text())
        both.chmod(0o600)
        self.secure = f"127.0.0.1:{free_port()}"
        super().__init__(context, name, listen_tls=[self.secure], **hosted)

    def offerer(self, peer: Peer) -> Offerer:
        """Offers what a peer has, in both versions."""
        return Offerer(peer, self.at, self.secure, self.certificate.client(), source=peer.host)


def scene(context: Context, version: int = 1, blocks: list[int] | None = None) -> tuple[Peer, ContentInfo]:
    """A peer with a content, or with some of its blocks."""
    data = sample(SIZE)
    info = describe(data, b"secret", version)
    peer = context.cleanup.enter_context(Peer())
    peer.hold(info, data, blocks)
    return peer, info


def has(cache: Cache, info: ContentInfo) -> bool:
    """Whether it has all of a content."""
    return not missing(cache.retriever(), info.segments)


def asked(peer: Peer) -> int:
    """How often anybody came to a peer."""
    return len(peer.requests)


def settled(cache: Cache, peer: Peer) -> None:
    """Waits until what was offered before has begun: what is offered now comes after it."""
    data = sample(70_000, os.urandom(8))
    info = describe(data, b"secret")
    with Peer(peer.host) as other:
        other.hold(info, data)
        cache.take(other, info)


def quiet(peer: Peer) -> None:
    """Waits until nobody comes to a peer any more."""
    seen = -1

    def same_as_before() -> bool:
        nonlocal seen
        before, seen = seen, asked(peer)
        return seen == before

    until("nobody asks any more", same_as_before, step=0.1)


@case()
def test_offer_interested_then_info(context: Context) -> None:
    """`offer_interested_then_info`, `offer_known_ok`: version 1 as clients speak it, over TLS."""
    cache = Secure(context)
    peer, info = scene(context)
    offerer = cache.offerer(peer)
    expect_equal(offerer.initial(info.segments[0]), offers.INTERESTED, "answer to an offer")
    expect_equal(asked(peer), 0, "times that it came without hashes")
    expect_equal(offerer.hashes(info), offers.OK, "answer to hashes")
    until("the cache has it", lambda: has(cache, info))
    before = len(peer.served)
    expect_equal(offerer.initial(info.segments[0]), offers.OK, "answer when all is there")
    settled(cache, peer)
    expect_equal(len(peer.served), before, "blocks that were given")


@case()
def test_info_without_offer(context: Context) -> None:
    """`info_without_offer`: hashes alone are enough."""
    cache = Secure(context)
    peer, info = scene(context)
    expect_equal(cache.offerer(peer).hashes(info), offers.OK, "answer to hashes")
    until("the cache has it", lambda: has(cache, info))


@case()
def test_batches(context: Context) -> None:
    """`batched_{0,1,128,129}`, `bad_tag_size`, `bad_hash_algo`, `version_on_wrong_url`: what is no offer is dropped."""
    cache = Secure(context)
    peer, info = scene(context)
    offerer, offered = cache.offerer(peer), Offered.of(info.segments[0])
    names = [replace(offered, identifier=bytes([number]) * 32) for number in range(129)]
    port = peer.port
    for what, version, body in (
        ("none", 2, offers.request(2, offers.BATCHED_OFFER, port, b"")),
        ("129", 2, BatchedOffer(port, tuple(names)).encode()),
        ("half a one", 2, BatchedOffer(port, (offered,)).encode()[:-1]),
        ("an empty tag", 2, offers.request(2, offers.BATCHED_OFFER, port, offered.encode(0))),
        ("version 1", 2, InitialOffer(port, offered.identifier).encode()),
        ("version 2", 1, BatchedOffer(port, (offered,)).encode()),
        ("version 3", 2, offers.request(3, offers.BATCHED_OFFER, port, offered.encode())),
        ("an unknown type", 2, offers.request(2, 9, port, offered.encode())),
        ("a megabyte", 2, bytes(1 << 20)),
    ):
        expect(offerer.post(version, body).dropped, f"{what} was taken")
    odd = replace(offered, algorithm=9)
    expect_equal(
        offerer.post(2, BatchedOffer(port, (odd,)).encode()).body, offers.encode_answer(offers.OK), "unknown hash"
    )
    expect_equal(offerer.post(2, BatchedOffer(port, tuple(names[:128])).encode()).status, 200, "status for 128")
    until("it came for all of them", lambda: len({one.identifier for one in listed(peer)}) == 128)
    expect(offered.identifier not in {one.identifier for one in listed(peer)}, "it came for what was no offer")
    expect_equal(offerer.batch(info), offers.OK, "answer to one")
    until("the cache has it", lambda: has(cache, info))


def listed(peer: Peer) -> list[messages.GetBlockList]:
    """The lists of blocks that a peer was asked for."""
    return [one for one in peer.asked if isinstance(one, messages.GetBlockList)]


@case()
def test_information_that_is_none(context: Context) -> None:
    """Hashes of another version, of no or two segments: answered, and nothing is pulled."""
    cache = Secure(context)
    peer, info = scene(context)
    offerer, right = cache.offerer(peer), offers.segment_info(info, 0)
    two = describe(sample((32 << 20) + 1), b"secret")
    for what, wire in {
        "version 2": describe(sample(SIZE), b"secret", 2).encode(),
        "an unknown hash": right[:2] + b"\7\x80\0\0" + right[6:],
        "no segment": right[:14] + bytes(4),
        "two segments": two.encode(),
        "half of it": right[:-20],
    }.items():
        answer = offerer.post(1, SegmentInfo(peer.port, wire).encode())
        expect(answer.dropped or answer.body == offers.encode_answer(offers.OK), f"{what}: {answer}")
    settled(cache, peer)
    expect_equal(asked(peer), 0, "times that the cache came")


@case()
def test_t11_identifier_must_match_its_secret(context: Context) -> None:
    """`v1_identifier_must_match_kp`: nobody plants other data under an identifier that is known."""
    cache = Secure(context)
    peer, info = scene(context)
    victim = describe(sample(SIZE, b"victim"), b"secret").segments[0]
    # The peer gives its own blocks under the victim's name, well encrypted with its own key.
    peer.segments[victim.identifier] = peer.segments[info.segments[0].identifier]
    offerer = cache.offerer(peer)
    expect_equal(offerer.initial(victim), offers.INTERESTED, "answer to an offer")
    offerer.hashes(info)
    until("the cache has what the hashes say", lambda: has(cache, info))
    expect(victim.identifier not in {one.identifier for one in listed(peer)}, "it came for the victim's segment")
    expect_equal(cache.retriever().block(victim.identifier, 0).data, b"", "the victim's block")


@case()
def test_pull_partial(context: Context) -> None:
    """`pull_partial`: what the offering client has, and the rest from the next one."""
    cache = Secure(context)
    peer, info = scene(context, blocks=[0, 2])
    cache.offerer(peer).batch(info)
    name = info.segments[0].identifier
    until("the cache has two blocks", lambda: cache.retriever().blocks(name) == ((0, 1), (2, 1)))
    other, _ = scene(context)
    cache.offerer(other).offer(info)
    until("the cache has it", lambda: has(cache, info))
    expect_equal(sorted(index for _, index in other.served), [1, 3, 4], "blocks of the second client")


@case(seconds=60)
def test_pulls_that_are_lied_to(context: Context) -> None:
    """`pull_bad_iv`, `pull_wrong_size`, `pull_wrong_type` and all others: nothing that is no block is kept."""
    cache = Secure(context)
    slow = {"silent", "stalled", "crawling", "empty", "no data, but an IV"}
    for version in (1, 2):
        for lie in sorted(set(BLOCK_LIES) - slow):
            data = sample(SIZE, lie.encode())
            info = describe(data, b"secret", version)
            with Peer() as peer:
                peer.hold(info, data)
                peer.lie = lie
                offerer = cache.offerer(peer)
                if version == 1:
                    offerer.offer(info)
                else:
                    offerer.batch(info)
                wanted = len(info.segments)
                if version == 1:
                    until(f"the cache has come on {lie}", lambda peer=peer, wanted=wanted: len(listed(peer)) >= wanted)
                else:
                    until(f"the cache has come on {lie}", lambda peer=peer: peer.requests)
                quiet(peer)
                if version == 1:
                    # With hashes it knows what it gets.
                    nothing_bad(lie, cache.retriever(), info)
                    kept = not missing(cache.retriever(), info.segments)
                    expect_equal(kept, lie in HARMLESS_LIES, f"{lie}: blocks are kept")
                    continue
                for segment in info.segments:
                    block = cache.retriever().block(segment.identifier, 0)
                    whole = len(block.data) == segment.length + 16 - segment.length % 16 and len(block.iv) == 16
                    sealed = whole and block.cipher != ciphers.NONE
                    expect(not block.data or sealed, f"{lie}: {len(block.data)} bytes are kept")


@case()
def test_replay_is_byte_identical(context: Context) -> None:
    """`replay_is_byte_identical`: a block goes out as it came, whatever is in it; of these nobody has a key."""
    cache = Secure(context)
    peer, _ = scene(context)
    rows = []
    for cipher in (ciphers.AES_128, ciphers.AES_192, ciphers.AES_256):
        name, size = os.urandom(32), 70_000
        sealed = Sealed(cipher, os.urandom(16), os.urandom(size + 16 - size % 16))
        peer.segments[name] = Held({0: sealed}, 1)
        rows.append((Offered(name, size, size, 4), sealed))
    offer = BatchedOffer(peer.port, tuple(offered for offered, _ in rows))
    expect_equal(cache.offerer(peer).post(2, offer.encode()).status, 200, "status of an offer")
    for offered, sealed in rows:
        until("the cache has it", lambda offered=offered: cache.retriever().block(offered.identifier, 0).data)
        for wish in (ciphers.AES_128, ciphers.AES_256):
            block = cache.retriever().block(offered.identifier, 0, wish)
            expect_equal((block.cipher, block.iv, block.data == sealed.data), (sealed.cipher, sealed.iv, True), "block")


@case(seconds=60)
def test_t09_offer_floods(context: Context) -> None:
    """One client offers without end and gives nothing; others are served, and each segment is fetched once."""
    cache = Cache(context)
    liar = context.cleanup.enter_context(Peer("127.0.0.2"))
    liar.lie_in_lists = "silent"
    data = sample(SIZE)
    info = describe(data, b"secret")
    liar.hold(info, b"nothing of it")
    offerer = Offerer(liar, cache=cache.at, source=liar.host)
    # Also what others will offer: who comes first does not keep them out.
    offerer.batch(info)
    for _ in range(40):
        rows = tuple(Offered(os.urandom(32), 65_536, 65_536, 4) for _ in range(offers.MOST_OFFERS))
        expect_equal(offerer.post(2, BatchedOffer(liar.port, rows).encode()).status, 200, "status of an offer")
    until("it is waited for", lambda: len(listed(liar)) > 1)
    honest = [context.cleanup.enter_context(Peer(f"127.0.0.{number}")) for number in range(3, 9)]
    for peer in honest:
        peer.hold(info, data)
    begin = time.monotonic()
    with ThreadPoolExecutor(len(honest)) as pool:
        list(pool.map(lambda peer: Offerer(peer, cache=cache.at, source=peer.host).batch(info), honest))
    until("others are served", lambda: has(cache, info), 20)
    took = time.monotonic() - begin
    context.note(f"others are served after {took:.1f} s")
    expect(took < 5, f"a flood keeps others waiting for {took:.1f} s")
    expect_equal(sum(len(peer.served) for peer in honest), 5, "blocks that were fetched of six who have the same")


@case(seconds=60)
def test_t09_a_client_has_a_share(context: Context) -> None:
    """`hosted.client_percent`: what one client offers does not push out what others have brought."""
    cache = Cache(context, client_percent=50)
    cache.settings["cache"] = {"bytes": 4_000_000}
    cache.write()
    cache.ask("apply")
    data = sample(SIZE)
    info = describe(data, b"secret")
    honest = context.cleanup.enter_context(Peer("127.0.0.2"))
    honest.hold(info, data)
    cache.take(honest, info)
    greedy = context.cleanup.enter_context(Peer("127.0.0.3"))
    for number in range(30):
        more = sample(SIZE, bytes([number]))
        other = describe(more, b"secret")
        greedy.hold(other, more)
        Offerer(greedy, cache=cache.at, source=greedy.host).batch(other)
    until("the cache is full", lambda: cache.ask("status")["cache"]["bytes"] > 3_900_000)
    quiet(greedy)
    status = cache.ask("status")
    usage = status["cache"]
    expect(usage["bytes"] <= usage["bytes_max"], f"the cache has {usage}")
    expect(has(cache, info), "what others have brought is gone")
    clients = [one["client"] for one in status["brought"]]
    expect_equal(clients, [greedy.host, honest.host], "who has filled the cache, the greediest first")
    expect_equal(sum(one["bytes"] for one in status["brought"]), usage["bytes"], "what all of them have brought")


class Redirect(Service):
    """Sends everybody elsewhere."""

    def __init__(self, host: str, to: str) -> None:
        self._to = to
        super().__init__(host)

    def answer(self, call: Call) -> None:
        """To the same path there."""
        call.respond(307, headers={"Location": f"{self._to}{call.path}"})


@case()
def test_t10_callback_abuse(context: Context) -> None:
    """The cache goes to who offers, at ports where such clients answer, and is led nowhere else."""
    cache = Cache(context)
    third = context.cleanup.enter_context(Peer("127.0.0.5"))
    data = sample(SIZE)
    info = describe(data, b"secret")
    third.hold(info, data)
    # Who offers is somebody else than who listens at that port.
    stranger = Offerer(third, cache=cache.at, source="127.0.0.6")
    expect_equal(stranger.batch(info), offers.OK, "answer to an offer of somebody who does not answer")
    redirect = context.cleanup.enter_context(Redirect("127.0.0.7", third.url))
    offer = BatchedOffer(redirect.port, tuple(map(Offered.of, info.segments)))
    expect_equal(Offerer(third, cache=cache.at, source="127.0.0.7").post(2, offer.encode()).status, 200, "status")
    until("the redirection was seen", lambda: redirect.requests)
    settled(cache, third)
    expect_equal(asked(third), 0, "times that a third party was asked")
    for port in (0, 22, 25, 443, 587):
        offer = BatchedOffer(port, tuple(map(Offered.of, info.segments)))
        expect(stranger.post(2, offer.encode()).dropped, f"an offer with port {port} was taken")


@case()
def test_t10_own_addresses(context: Context) -> None:
    """`offer_from_loopback_refused`: offers from this host itself lead to its own services, unless it is named."""
    place = Lan.of(context, "cache", "client")
    node, other = place.nodes
    peers = [
        context.cleanup.enter_context(inside(node.namespace, lambda host=host: Peer(host)))
        for host in ("127.0.0.1", "10.9.0.1")
    ]
    cache = Cache(context, namespace=node.namespace, networks=[], listen=["10.9.0.1:8080", "127.0.0.1:8080"])
    data = sample(SIZE)
    info = describe(data, b"secret")
    for peer in peers:
        peer.hold(info, data)
        offerer = Offerer(peer, cache=f"{peer.host}:8080", source=peer.host)
        offer = BatchedOffer(peer.port, tuple(map(Offered.of, info.segments))).encode()
        reply = inside(node.namespace, lambda offerer=offerer, offer=offer: offerer.post(2, offer))
        expect(reply.dropped, f"an offer from {peer.host} was taken")
    far = context.cleanup.enter_context(inside(other.namespace, lambda: Peer("10.9.0.2")))
    far.hold(info, data)
    inside(other.namespace, lambda: Offerer(far, cache="10.9.0.1:8080").batch(info))
    retriever = Retriever("10.9.0.1:8080")
    until("what others offer is there", lambda: inside(other.namespace, lambda: not missing(retriever, info.segments)))
    expect_equal([asked(peer) for peer in peers], [0, 0], "times that it came to itself")
    # Networks that are named shut all others out, from blocks too.
    cache.settings["hosted"] |= {"networks": ["10.9.0.77/32"]}  # type: ignore[operator]
    cache.write()
    cache.ask("apply")
    refused = inside(other.namespace, lambda: Retriever("10.9.0.1:8080").post(messages.Negotiate().encode()))
    expect_equal(refused.status, 403, "status for who is of no network of the branch")


@case(seconds=90)
def test_kill_and_restart_keeps_cache(context: Context) -> None:
    """`kill_and_restart_keeps_cache`: what a second has passed over is there after kill -9; the rest is right, or absent."""
    cache = Secure(context)
    peer, info = scene(context)
    before = None

    def survives() -> bool:
        nonlocal before
        cache.kill()
        cache.start()
        nothing_bad("after kill -9", cache.retriever(), info)
        if has(cache, info):
            return before is not None
        # It was killed before anything was stable.
        cache.offerer(peer).batch(info)
        until("the cache has it", lambda: has(cache, info))
        before = cache.retriever().block(info.segments[0].identifier, 0)
        return False

    until("the cache survives", survives, 30, step=1.5)
    expect_equal(cache.retriever().block(info.segments[0].identifier, 0), before, "a block after the restart")


# -- offers of our client --


def trusting(context: Context, file: Path, origin: str, name: str, server: dict[str, object]) -> Client:
    """A client of a hosted cache whose system trusts a certificate."""
    os.environ["SSL_CERT_FILE"] = str(file)
    try:
        return Client(context, origin, name, mode="hosted", server=[server])
    finally:
        del os.environ["SSL_CERT_FILE"]


@case(seconds=60)
def test_tls_name_check(context: Context) -> None:
    """`tls_name_check`: our client offers to a cache whose certificate names it, or has the thumbprint that was told."""
    data = sample(SIZE)
    origin = context.cleanup.enter_context(Origin({"/big": data}, versions=(1,)))
    info = origin.info("/big")
    right = Certificate(context.directory, stem="right").make()
    wrong = Certificate(context.directory, ("cache.example",), "wrong").make()
    pem = wrong.file.read_text()
    thumbprint = hashlib.sha256(ssl.PEM_cert_to_DER_cert(pem)).hexdigest()
    for name, certificate, said, taken in (
        ("named", right, None, True),
        ("another", wrong, None, False),
        ("pinned", wrong, thumbprint, True),
        ("mistaken", right, thumbprint, False),
    ):
        cache = context.cleanup.enter_context(HostedCache(tls=certificate.server()))
        assert cache.secure is not None
        server = {"address": cache.address, "tls_port": cache.secure.port} | ({"thumbprint": said} if said else {})
        client = trusting(context, certificate.file, origin.url, name, server)
        same(client.fetch("/big"), data, f"content, {name}")
        if taken:
            until(f"{name}: the cache has it", lambda cache=cache: cache.has(info))
            continue
        until(f"{name}: it is told", lambda client=client: client.ask("status")["problems"], 20)
        expect_equal(cache.offers, [], f"{name}: offers that were sent")


@case(seconds=60)
def test_tls_is_for_version_1(context: Context) -> None:
    """Offers over TLS know content information 1.0 alone: where they are set up, that of version 2.0 goes over HTTP."""
    data = sample(SIZE)
    origin = context.cleanup.enter_context(Origin({"/big": data}))
    certificate = Certificate(context.directory).make()
    cache = context.cleanup.enter_context(HostedCache(tls=certificate.server()))
    assert cache.secure is not None
    server = {"address": cache.address, "tls_port": cache.secure.port}
    client = trusting(context, certificate.file, origin.url, "client", server)
    same(client.fetch("/big"), data, "content")
    until("the cache has it", lambda: cache.has(origin.info("/big", 2)))
    expect_equal(cache.secure.requests, [], "what came over TLS")


@case(seconds=60)
def test_tls_401_negotiate(context: Context) -> None:
    """`tls_401_negotiate`: a cache that wants an account of a domain gets no offers, and people hear why."""
    data = sample(SIZE)
    origin = context.cleanup.enter_context(Origin({"/big": data}, versions=(1,)))
    certificate = Certificate(context.directory).make()
    cache = context.cleanup.enter_context(HostedCache(tls=certificate.server(), authorizations=["me"]))
    assert cache.secure is not None
    server = {"address": cache.address, "tls_port": cache.secure.port}
    client = trusting(context, certificate.file, origin.url, "client", server)
    same(client.fetch("/big"), data, "content")
    problems = until("it is told", lambda: client.ask("status")["problems"], 20)
    expect("client authentication" in str(problems), f"problems {problems}")
    expect(1 <= len(cache.secure.requests) <= 10, f"{len(cache.secure.requests)} offers")
    expect_equal(cache.offers, [], "offers that were taken")


@case()
def test_always_interested(context: Context) -> None:
    """Windows wants hashes of what it has, again and again: our client sends them once for each offer."""
    data = sample(SIZE)
    origin = context.cleanup.enter_context(Origin({"/big": data}, versions=(1,)))
    certificate = Certificate(context.directory).make()
    cache = context.cleanup.enter_context(HostedCache(tls=certificate.server()))
    cache.always_interested = True
    assert cache.secure is not None
    server = {"address": cache.address, "tls_port": cache.secure.port}
    client = trusting(context, certificate.file, origin.url, "client", server)
    same(client.fetch("/big"), data, "content")
    until("the cache has it", lambda: cache.has(origin.info("/big")))
    kinds = [type(offer).__name__ for _, offer in cache.offers]
    expect(len(kinds) <= 20 and kinds.count("SegmentInfo") <= kinds.count("InitialOffer"), f"offers {kinds}")
