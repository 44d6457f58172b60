"""What is promised of the SAN, and whether it holds: each function judges the section that measures it."""

from __future__ import annotations

from perf.report import OURS, Promise, Section

#: Cases that promises are about.
READ, WRITE = "4 KiB random read, depth 32", "4 KiB random write, depth 32"
MANY_SESSIONS = "64 sessions, one LUN"
AT_REST, CROWD_AT_REST = "nothing to do", "1,000 sessions, nothing to do"
SESSIONS_BESIDE, LUNS_BESIDE = "1,000 idle sessions beside it", "1,000 LUNs beside it"

#: What does not grow may grow by what such figures swing from round to round.
_SAME = 1.1
#: No processor time at all: a thousandth of a core.
_NOTHING = 0.1


def _beside(section: Section, cases: tuple[str, ...], key: str, wanted: float, at_least: bool = False) -> None:
    """A ratio to whom the section is measured beside, in those cases that were."""
    for case in cases:
        if section.ratio(case, key) is not None:
            section.promise(case, key, wanted, at_least)


def _stays(section: Section, case: str, key: str, wanted: float, at_least: bool = False) -> None:
    """A figure within a bound, told as it is."""
    spread = section.spread(case, OURS, key)
    if spread is not None:
        measure = section.measures[key]
        what = f"{section.title}, {case}: {measure.name}, {measure.unit}"
        section.promises.append(Promise(what, spread.median, wanted, at_least))


def ram(section: Section) -> None:
    """A quarter of what tgt's null store costs."""
    _beside(section, (READ, WRITE), "cpu", 1 / 4)


def file(section: Section) -> None:
    """A third of what tgt costs on such a file."""
    _beside(section, (READ, WRITE), "cpu", 1 / 3)


def digests(section: Section) -> None:
    """They cost a tenth at most."""
    _beside(section, tuple(section.rounds), "cpu", 1.1)


def encryption(section: Section) -> None:
    """An encrypted LUN has 0.85 of the rate of a plain one."""
    _beside(section, tuple(section.rounds), "iops", 0.85, at_least=True)


def sessions(section: Section) -> None:
    """Many on one LUN cost what one costs."""
    _beside(section, (MANY_SESSIONS,), "cpu", 1.1)


def unpinned(section: Section) -> None:
    """No shard has less than half of what the busiest one does: the client needs a core, too."""
    _stays(section, MANY_SESSIONS, "even", 50, at_least=True)


def idle(section: Section) -> None:
    """Who does nothing costs nothing, but for some memory."""
    _stays(section, AT_REST, "idle", _NOTHING)
    _stays(section, CROWD_AT_REST, "session", 64)


def crowd(section: Section) -> None:
    """Idle sessions and other LUNs do not slow a busy session."""
    _beside(section, (SESSIONS_BESIDE, LUNS_BESIDE), "cpu", _SAME)


def fallback(section: Section) -> None:
    """Half as much again as with io_uring."""
    _beside(section, tuple(section.rounds), "cpu", 1.5)
