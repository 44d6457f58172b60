"""The contents of the stored data: constants that the tests expect, and the code that wrote them with the release."""

from __future__ import annotations

import contextlib
import hashlib
from dataclasses import replace
from pathlib import Path

from branch import client
from compat import transcript
from compat.hosts import Host, Network
from initiator import blocks, reservations, scsi
from initiator.chap import Credentials
from initiator.login import LoginFailed, Options
from initiator.session import Session

HOSTS = ("san", "witness", "node1", "node2", "branch")
TARGET = "iqn.2026-11.test.sanctum:data"
CHAP = Credentials("alice", "test-only-alice", "storage", "test-only-storage")
HOLDER, REGISTRANT, OUTSIDER = (f"iqn.2026-11.test.sanctum:{name}" for name in ("holder", "registrant", "outsider"))
KEYS = {HOLDER: 0x1111_2222_3333_4444, REGISTRANT: 0x5555_6666_7777_8888}
RESERVATION = reservations.WRITE_EXCLUSIVE_REGISTRANTS
#: LUN numbers, and the block size of each encrypted LUN.
RESERVED, TORN = 1, 4
ENCRYPTED = {2: ("encrypted", 512), 3: ("encrypted-4k", 4096)}
#: Every LUN has `LENGTH` bytes of `pattern` at this offset. The interrupted atomic write got as far as `TEAR`.
OFFSET, LENGTH = 508 * 1024, 8192
TEAR = OFFSET + LENGTH // 2
_WRITE_ATOMIC = blocks.write_atomic16(OFFSET // 512, LENGTH // 512)
#: The published file, and the hosted cache that holds its blocks.
URL, HOSTED_CACHE = "http://10.88.1.3/files/numbers", "10.88.1.3:8080"
CONTENT = "".join(f"{number}\n" for number in range(1, 15001)).encode()


def pattern(label: object) -> bytes:
    """`LENGTH` bytes that depend only on the label."""
    return hashlib.shake_256(str(label).encode()).digest(LENGTH)


#: What the image of LUN `TORN` holds until its journal is replayed.
TORN_DATA = pattern("interrupted")[: TEAR - OFFSET] + pattern(TORN)[TEAR - OFFSET :]


def log_in(san: Host, initiator: str, lun: int, credentials: Credentials = CHAP) -> Session:
    """Logs in with mutual CHAP and clears the unit attentions of a LUN."""
    options = Options(initiator, TARGET, credentials=credentials)
    session = san.inside(lambda: Session(san.address, 3260, options, seconds=60))
    session.lun = lun
    assert any(session.run(scsi.test_unit_ready()).status == scsi.GOOD for _ in range(8)), f"LUN {lun} is not ready"
    return session


def read(session: Session, block_size: int = 512) -> bytes:
    """Reads the place of the pattern."""
    return session.run(scsi.read10(OFFSET // block_size, LENGTH // block_size), expect_in=LENGTH).good().data


def write(session: Session, data: bytes, block_size: int = 512) -> scsi.Result:
    """Writes to the place of the pattern."""
    return session.run(scsi.write10(OFFSET // block_size, LENGTH // block_size, fua=True), out=data)


def on_disk(san: Host, device: str) -> bytes:
    """The place of the pattern in an image file."""
    return (san.data / "images" / f"{device}.img").read_bytes()[OFFSET : OFFSET + LENGTH]


def identity(session: Session) -> dict[str, str]:
    """The VPD pages with the serial number and the device identifiers."""
    pages = {"serial": 0x80, "identifiers": 0x83}
    return {
        name: session.run(scsi.inquiry(1024, page), expect_in=1024).good().data.hex() for name, page in pages.items()
    }


def content_information(branch: Host, version: int) -> bytes | None:
    """The hashes and segment secrets of the published file, once the server has computed them."""
    reply = branch.inside(lambda: client.get(URL, client.asking(version)))
    return reply.body if reply.headers.get("content-encoding") == "peerdist" else None


def create(network: Network, fixtures: Path) -> dict[str, dict[str, str]]:
    """Writes the data and archives it. Returns the generated values that initiators and branch clients have seen."""
    transcript.run(network, "write-data")
    san, branch = network.hosts["san"], network.hosts["branch"]
    for lun, block_size in {RESERVED: 512, **{lun: size for lun, (_, size) in ENCRYPTED.items()}}.items():
        with log_in(san, HOLDER, lun) as session:
            write(session, pattern(lun), block_size).good()
    with log_in(san, HOLDER, TORN) as session:
        session.run(_WRITE_ATOMIC, out=pattern(TORN)).good()
    for initiator in (REGISTRANT, HOLDER):
        with log_in(san, initiator, RESERVED) as session:
            reservations.register(session, KEYS[initiator], aptpl=True).good()
    with log_in(san, HOLDER, RESERVED) as session:
        reservations.reserve(session, KEYS[HOLDER], RESERVATION).good()
        seen = {"identity": identity(session)}
    with contextlib.suppress(LoginFailed):
        # Leaves an event with a cause and a next step.
        log_in(san, OUTSIDER, RESERVED, replace(CHAP, secret="test-only-wrong"))
    seen["content_information"] = {str(one): (content_information(branch, one) or b"").hex() for one in (1, 2)}
    assert all(seen["content_information"].values())
    assert branch.stop() == 0 and san.stop() == 0
    _interrupt_atomic_write(san)
    for name in HOSTS:
        network.hosts[name].pack(fixtures / f"{name}.tar.xz")
    return seen


def _interrupt_atomic_write(san: Host) -> None:
    """A file size limit in the middle of the write makes the kernel store its first half and kill the service.

    The first atomic write after a start uses the first record of the journal, which lies below the limit.
    """
    san.start("--ring", "epoll")
    session = log_in(san, HOLDER, TORN)
    with contextlib.closing(session.connection):
        san.check(f"sh -c 'prlimit --pid $(cat /run/sanctumd.pid) --core=0 --fsize={TEAR}'")
        session.start(_WRITE_ATOMIC, out=pattern("interrupted"))
        assert san.wait() != 0
    assert on_disk(san, "torn") == TORN_DATA
