"""An address moves as soon as its lease has expired, and no sooner."""

from __future__ import annotations

import json
import os
import signal
import time

from cluster.clustered import ask, status
from cluster.failovers import AHEAD, address_only, under_load
from cluster.machine import Machine
from cluster.site import site
from harness import wait
from harness.runner import Context, case, expect, expect_equal

#: The longest address lease with default settings, and a margin, in seconds.
_ONE_LEASE = 7.0


@case(seconds=120)
def test_the_leader_loses_power_when_only_the_witness_has_its_last_commit(context: Context) -> None:
    """The witness leads for a moment, which must not restart the wait for the lease."""
    with site(context) as place, address_only(context, place) as pair:
        owner, other = pair.prepare(AHEAD)
        took = pair.answered(other, pair.power_off(owner, other, AHEAD))
        context.note(f"the address answered after {took:.2f} s")
        expect(took < _ONE_LEASE, f"the address answered after {took:.1f} s")


def _stall(host: Machine) -> None:
    host.run(["sh", "-c", "pid=$(cat /run/sanctumd.pid); kill -STOP $pid; sleep 2.5; kill -CONT $pid"])
    # The program that entered the host for the service has stopped with it.
    assert host.service is not None
    host.service.send(signal.SIGCONT)


@case(seconds=1800)
def test_long_service_stalls_of_2_5_seconds_move_nothing(context: Context) -> None:
    """Each node stalls as leader and as follower, `SANCTUM_STALLS` times in all. No role moves or restarts."""
    with under_load(context, "normal") as (pair, notes):
        owner, other = pair.settle()
        roles, begin = _placements(owner), time.time()
        stalled: Machine | None = None
        for number in range(int(os.environ.get("SANCTUM_STALLS", "4"))):
            leader, follower = (owner, other) if status(owner)["leader"] == owner.label else (other, owner)
            previous, stalled = stalled, leader if number % 2 else follower
            if stalled is previous:
                # Otherwise the two stalls count as a single long one.
                wait.until("the addresses are renewed", lambda: _is_renewed(owner) and _is_renewed(other), _ONE_LEASE)
            _stall(stalled)
            notes.goes_on()
            pair.settle()
            expect_equal(_placements(owner), roles, "roles")
        expect_equal(len({answer.run for answer in notes.answers()}), 1, "starts of the program")
        events = [event for event in ask(owner, "cluster", "events") if event["at"] / 1000 > begin]
        expect_equal([event["message"] for event in events if event["severity"] != "info"], [], "problems")
        context.note(f"longest pause of the client: {notes.longest_pause(begin).seconds:.2f} s")


def _is_renewed(host: Machine) -> bool:
    links = json.loads(host.run(["ip", "-json", "address"]).stdout)
    return all(address["valid_life_time"] >= 3 for link in links for address in link["addr_info"])


def _placements(host: Machine) -> list[tuple[str, str, int]]:
    return [(role["name"], role["node"], role["epoch"]) for role in status(host)["roles"]]
