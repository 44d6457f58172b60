"""What is measured: parts with their cases, each axis from one base case (4 KiB random reads at depth 32, one session)."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

from harness.model import MIB
from perf.report import OURS, Measure, Section
from perf.san import goals, promises
from perf.san.load import Load, Place
from perf.san.servers import (
    BOUNDED,
    FALLBACK,
    FREE,
    LUNS,
    MANY,
    MANY_LUNS,
    NONE,
    PINNED,
    RAM,
    SANCTUM,
    SESSIONS,
    TGT,
    WRITE_BACK,
    WRITE_THROUGH,
    Seat,
)

KIB = 1024
#: Beside whom ours is measured, where it is not beside itself.
PEER = "tgt"
MEASURES = {
    "iops": Measure("rate", "IOPS", swings=True),
    "rate": Measure("throughput", "MB/s", swings=True),
    "cpu": Measure("processor time", "µs/I/O", 2, more=False),
    "calls": Measure("system calls", "/I/O", 2, more=False),
    "p50": Measure("p50", "µs", more=False),
    "p99": Measure("p99", "µs", more=False),
    "p999": Measure("p99.9", "µs", more=False),
    "memory": Measure("memory", "MiB", 1, more=False),
    "even": Measure("least busy shard", "% of the busiest"),
    "idle": Measure("processor at rest", "% of a core", 3, more=False),
    "session": Measure("memory of a session", "KiB", 1, more=False),
    "client": Measure("client busy", "%"),
}
_ALL = ("iops", "rate", "cpu", "calls", "p50", "p99", "p999", "memory", "client")


@dataclass(frozen=True)
class Run:
    """One program in a case."""

    who: str
    seat: Seat | Place
    #: None: it is left alone.
    load: Load | None

    @property
    def pinned(self) -> bool:
        """Whether the client has a core of its own."""
        return isinstance(self.seat, Place) or self.seat.how != FREE


@dataclass(frozen=True)
class Case:
    """Programs that do the same."""

    name: str
    runs: tuple[Run, ...]
    #: Whether it is among the main figures.
    quick: bool = False
    #: The length of a run, where it is not the default.
    seconds: int | None = None


@dataclass(frozen=True)
class Part:
    """A section of the report."""

    title: str
    text: str
    keys: tuple[str, ...]
    beside: str
    judge: Callable[[Section], None]
    cases: tuple[Case, ...]
    #: What is drawn: a file's name, the title, measures, and cases of those that were run.
    plots: tuple[tuple[str, str, tuple[str, ...], tuple[str, ...]], ...] = ()
    #: The number of rounds, where the command line does not decide it.
    rounds: int | None = None


@dataclass(frozen=True)
class Others:
    """Targets that somebody else serves."""

    places: tuple[tuple[str, Place], ...] = ()
    #: Whether what lies on them may be lost.
    overwrite: bool = False

    def runs(self, load: Load, medium: str = RAM) -> tuple[Run, ...]:
        """Their runs of a load on a medium. A LUN without a medium joins the RAM and page cache cases."""
        if load.luns > 1 or load.write and not self.overwrite:
            return ()
        media = (medium, "") if medium in (RAM, WRITE_BACK) else (medium,)
        return tuple(Run(name, place, load) for name, place in self.places if place.medium in media)


def _both(load: Load, medium: str = RAM, how: str = PINNED, thin: bool = False) -> tuple[Run, ...]:
    return (Run(OURS, Seat(SANCTUM, how, medium, thin), load), Run(PEER, Seat(TGT, how, medium, thin), load))


_SMALL = ("4 KiB random read, depth 1", promises.READ, promises.WRITE)
_LONG = ("256 KiB sequential read, depth 8", "1 MiB sequential read, depth 8", "256 KiB sequential write, depth 8")


def _standard(medium: str, others: Others) -> tuple[Case, ...]:
    """Small and long commands by depth and size, and a rate that everybody can keep."""
    loads: dict[str, Load] = {}
    for write in (False, True):
        verb = "write" if write else "read"
        loads |= {f"4 KiB random {verb}, depth {depth}": Load(depth=depth, write=write) for depth in (1, 8, 32, 128)}
        for size, name in ((64 * KIB, "64 KiB"), (256 * KIB, "256 KiB"), (MIB, "1 MiB")):
            loads[f"{name} sequential {verb}, depth 8"] = Load(size, 8, write, sequential=True)
    loads["4 KiB random read, 20,000 a second"] = Load(rate=20_000)
    return tuple(Case(name, _both(load, medium) + others.runs(load, medium)) for name, load in loads.items())


def _plots(name: str, title: str) -> tuple[tuple[str, str, tuple[str, ...], tuple[str, ...]], ...]:
    return (
        (f"san-{name}.svg", f"{title}, small commands: one core serves", ("iops", "cpu"), _SMALL),
        (f"san-{name}-long.svg", f"{title}, long commands: one core serves", ("rate", "cpu"), _LONG),
    )


def _ram(others: Others) -> Part:
    return Part(
        "RAM device",
        "A RAM disk of ours beside tgt's null store, which keeps nothing and copies nothing. Server and client have a core each. "
        "Latencies are those of our load generator; at a given rate they count from the moment at which a command was due. Memory "
        "is without the disk's contents.",
        _ALL, PEER, promises.ram, _standard(RAM, others), _plots("ram", "RAM device"),
    )  # fmt: skip


#: Said wherever a file of ours in the mode write-back stands beside tgt's.
_UNBOUNDED = " tgt has no bound for what waits in memory alone, so ours has the greatest `cache_limit`, 64 GiB, too."


def _file(others: Others) -> Part:
    write = Load(write=True)
    bounded = (Run(OURS, Seat(SANCTUM, PINNED, BOUNDED), write), Run(PEER, Seat(TGT, PINNED, WRITE_BACK), write))
    return Part(
        "File in the page cache",
        "Files of the same size on the same file system, written before and all in memory: ours in the mode write-back, tgt's as it "
        "has them by itself. Server and client have a core each." + _UNBOUNDED + " One case has the usual one, "
        "256 MiB: as soon as half of that waits, ours is slowed to the speed of the disk, and tgt is not.",
        _ALL, PEER, promises.file,
        (*_standard(WRITE_BACK, others), Case(f"{promises.WRITE}, usual limit", bounded)),
        _plots("file", "File in the page cache"),
    )  # fmt: skip


def _goals(others: Others) -> Part:
    places = tuple((name if place.medium else name + goals.UNRANKED, place) for name, place in others.places)
    peers = replace(others, places=places)
    return Part(
        "Goals",
        "LUNs of 512 MiB, filled through the target with 1 MiB writes; server and client have one core each. 4 KiB I/O is random "
        "and 256 KiB I/O sequential. The client is the load generator of `sanctum bench` unless one is named. tgt uses its null "
        "store for RAM, its flag `direct` for direct I/O and `sync` for write-through. On ext4, small cached writes "
        "cost more in large folios: the fill leaves tgt with large ones, while Sanctum splits its writes to keep them small." + _UNBOUNDED,
        ("iops", "cpu", "p50", "p99", "client"), PEER, goals.judge,
        tuple(
            Case(goal.name, _both(goal.load, goal.medium) + peers.runs(goal.load, goal.medium), quick=True)
            for goal in goals.GOALS
        ),
    )  # fmt: skip


def _durable(_others: Others) -> Part:
    write = Load(write=True)
    fua, flush = replace(write, fua=True), replace(write, flush=True)
    kinds = {
        "Direct I/O, FUA write": (fua, NONE, False),
        "Direct I/O, write and flush": (flush, NONE, False),
        "Page cache, FUA write": (fua, WRITE_BACK, False),
        "Page cache, write and flush": (flush, WRITE_BACK, False),
        "Direct I/O, first FUA write": (fua, NONE, True),
        "Write-through, first write": (write, WRITE_THROUGH, True),
    }
    return Part(
        "Durable writes",
        "4 KiB random writes. A write and its flush count as one I/O. For first writes, each run gets an empty thin image of "
        "8 GiB." + _UNBOUNDED,
        ("iops", "cpu", "p50", "p99", "client"), PEER, lambda _section: None,
        tuple(
            Case(f"{name}, depth {depth}", _both(replace(load, depth=depth), medium, thin=thin), seconds=1)
            for name, (load, medium, thin) in kinds.items() for depth in (1, 32)
        ),
    )  # fmt: skip


def _modes(_others: Others) -> Part:
    return Part(
        "Cache modes",
        "The cases of the cache modes that no goal covers.",
        ("iops", "cpu", "p50", "p99", "p999", "client"), PEER, lambda _section: None,
        (Case("write-through, 4 KiB random read", _both(Load(), WRITE_THROUGH)),),
    )  # fmt: skip


def _several(count: int, many: bool) -> Load:
    """As deep in each session as the base case."""
    return Load(sessions=count, luns=min(count, MANY_LUNS) if many else 1)


def _sessions(others: Others) -> Part:
    one = Run("one session", Seat(SANCTUM), Load())

    def case(name: str, count: int, many: bool = False) -> Case:
        load = _several(count, many)
        runs = (one, *_both(load, MANY if many else RAM), *others.runs(load))
        return Case(name, runs, name == promises.MANY_SESSIONS)

    return Part(
        "Sessions",
        "4 KiB random reads from memory, 32 in flight for each session, beside one session of our own server. Server and client "
        "have a core each.",
        ("iops", "cpu", "p50", "p99", "client"), one.who, promises.sessions,
        (
            case("8 sessions, one LUN", 8), case(promises.MANY_SESSIONS, 64),
            case("8 sessions, 8 LUNs", 8, many=True), case("64 sessions, 64 LUNs", 64, many=True),
        ),
    )  # fmt: skip


def _unpinned(_others: Others) -> Part:
    cases = {"one session": (1, False), promises.MANY_SESSIONS: (64, False), "64 sessions, 64 LUNs": (64, True)}

    def runs(count: int, many: bool) -> tuple[Run, ...]:
        return _both(_several(count, many), MANY if many else RAM, FREE)

    return Part(
        "On all cores",
        "The same without cores of their own: client and servers share all there are.",
        ("iops", "cpu", "p50", "p99", "even", "client"), PEER, promises.unpinned,
        tuple(Case(name, runs(*how)) for name, how in cases.items()),
    )  # fmt: skip


def _digests(_others: Others) -> Part:
    loads = {promises.READ: Load(), promises.WRITE: Load(write=True), _LONG[0]: Load(256 * KIB, 8, sequential=True)}
    without = "no digests"

    def runs(load: Load) -> tuple[Run, ...]:
        return Run(without, Seat(SANCTUM), load), Run(OURS, Seat(SANCTUM), replace(load, digests=True))

    return Part(
        "Digests",
        "CRC32C of headers and data, from memory, beside our own server without them.",
        ("iops", "cpu", "p50", "p99", "client"), without, promises.digests,
        tuple(Case(name, runs(load), name == promises.READ, seconds=1) for name, load in loads.items()),
    )  # fmt: skip


def _encryption(_others: Others) -> Part:
    loads = {
        promises.READ: Load(), promises.WRITE: Load(write=True),
        _LONG[0]: Load(256 * KIB, 8, sequential=True), _LONG[2]: Load(256 * KIB, 8, write=True, sequential=True),
    }  # fmt: skip
    plain, seat = "not encrypted", Seat(SANCTUM, PINNED, NONE)

    def runs(load: Load) -> tuple[Run, ...]:
        return Run(plain, seat, load), Run(OURS, replace(seat, encrypted=True), load)

    return Part(
        "Encryption",
        "An image with AES-256-XTS beside a plain image of the same server. Both are filled, and use direct I/O.",
        ("iops", "cpu", "p50", "p99", "client"), plain, promises.encryption,
        tuple(Case(name, runs(load), seconds=1) for name, load in loads.items()),
    )  # fmt: skip


def _idle(_others: Others) -> Part:
    return Part(
        "Idle",
        "A service with one image and a shard on each core, over one minute, which includes its health checks and the saving of "
        "its usage history. The memory of a session is the server's own, after the session has written 1 MiB and gone idle; "
        "the kernel's socket buffers are not included.",
        ("idle", "session"), PEER, promises.idle,
        (
            Case(promises.AT_REST, (Run(OURS, Seat(SANCTUM, FREE, NONE), None),), seconds=60),
            Case(promises.CROWD_AT_REST, (Run(OURS, Seat(SANCTUM, SESSIONS), None),), seconds=10),
        ),
        rounds=1,
    )  # fmt: skip


def _crowd(_others: Others) -> Part:
    alone, load = Run("alone", Seat(SANCTUM), Load()), Load()
    return Part(
        "A crowd",
        "What idle sessions and other LUNs cost, beside a server that has one LUN and one session.",
        ("iops", "cpu", "p99", "client"), alone.who, promises.crowd,
        (
            Case(promises.SESSIONS_BESIDE, (alone, Run(OURS, Seat(SANCTUM, SESSIONS), load))),
            Case(promises.LUNS_BESIDE, (alone, Run(OURS, Seat(SANCTUM, LUNS), load))),
        ),
    )  # fmt: skip


def _fallback(_others: Others) -> Part:
    write = Load(write=True)
    loads = {
        "RAM, random read": (Load(), RAM), "file, random read": (Load(), WRITE_BACK),
        "file, random write": (write, WRITE_BACK), "file, direct, random read": (Load(), NONE),
    }  # fmt: skip
    main = "io_uring"
    return Part(
        "Without io_uring",
        "Our server on epoll with threads for the disk (`SANCTUM_RING=epoll`), beside itself on io_uring: 4 KiB, depth 32.",
        ("iops", "cpu", "p50", "p99", "client"), main, promises.fallback,
        tuple(
            Case(name, (Run(main, Seat(SANCTUM, PINNED, at), load), Run(OURS, Seat(SANCTUM, FALLBACK, at), load)))
            for name, (load, at) in loads.items()
        ),
    )  # fmt: skip


#: By the name that `--only` may hold, in the order of the report.
PARTS: dict[str, Callable[[Others], Part]] = {
    "goals": _goals,
    "durable": _durable,
    "ram": _ram,
    "file": _file,
    "modes": _modes,
    "sessions": _sessions,
    "cores": _unpinned,
    "digests": _digests,
    "encryption": _encryption,
    "idle": _idle,
    "crowd": _crowd,
    "fallback": _fallback,
}


def chosen(others: Others, only: list[str], quick: bool) -> dict[str, Part]:
    """Parts with the cases whose name, after the part's, holds one of these texts; else the main ones if `quick`."""
    found: dict[str, Part] = {}
    for name, make in PARTS.items():
        part = make(others)

        def wanted(case: Case, name: str = name) -> bool:
            called = f"{name}: {case.name}".lower()
            return any(text.lower() in called for text in only) if only else case.quick or not quick

        if cases := tuple(case for case in part.cases if wanted(case)):
            found[name] = replace(part, cases=cases)
    return found
