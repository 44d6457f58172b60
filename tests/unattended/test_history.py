"""The usage history of a host and of a VM."""

from __future__ import annotations

import json
import time
from typing import Any

from cluster.clustered import add_disk, peek, sanctum
from cluster.guests import BRIDGE, SLOW_WRITES, Counter, add_machine, definition, form_for_machines, owner
from cluster.machine import Machine
from cluster.site import site as hosts
from console.site import SAN, Site, site
from harness import wait
from harness.model import MIB
from harness.runner import Context, case

FILE_BYTES = 78_592
DAY = 86_400


def _history(there: Site, period: str = "hour") -> Any:
    url = f"http://localhost/api/v1/host/history?range={period}"
    return json.loads(there.san.command("curl", "-s", "--unix-socket", str(there.data / "api.sock"), url))


def _total(history: Any, rate: str) -> int:
    return round(sum(point[rate] * point["seconds"] for point in history["points"]))


@case(seconds=180)
def test_host_history_survives_a_stop_and_a_crash(context: Context) -> None:
    """Every range accounts for the bytes that an initiator wrote, in a file of a fixed size."""
    with site(context) as there:
        there.here("portal", "add", "storage", SAN)
        there.here("lun", "create", "data", "--size", "64M", "--initiator=iqn.2008-11.org.linux-kvm*")
        first = wait.until("the first sample", lambda: _history(there)["points"], 30, 0.3)[0]
        assert 0 < first["memory_used"] < first["memory_total"]
        assert 0 < first["cpu"] <= 100
        url = f"iscsi://{SAN}/iqn.2026-11.local.sanctum:data/0"
        there.desk.run(["qemu-io", "-f", "raw", "-c", "write -P 7 0 8M", url])

        def has_the_write(period: str = "hour") -> bool:
            return abs(_total(_history(there, period), "iscsi_written") - 8 * MIB) < 512

        wait.until("the write is in the history", has_the_write, 60, 0.5)
        assert 8 * MIB <= _total(_history(there), "network_received") < 10 * MIB
        assert _total(_history(there), "network_sent") < MIB
        file = there.data / "history/host.v1"
        wait.until("the running service has saved", lambda: file.exists() and file.stat().st_size == FILE_BYTES, 30)
        for end in ("stop", "kill"):
            getattr(there.service, end)()
            there.serve()
            wait.until(f"the history is back after a {end}", has_the_write, 30, 0.2)
        for period, seconds in (("hour", 3600), ("day", DAY), ("week", 7 * DAY), ("month", 30 * DAY)):
            history = _history(there, period)
            assert history["end"] - history["start"] == seconds
            assert has_the_write(period)
        assert [path.stat().st_size for path in file.parent.iterdir()] == [FILE_BYTES]
        assert _history(there, "year")["code"] == "invalid-request"


def _busy_steps(node: Machine) -> list[Any]:
    return [point for point in peek(node, "/machines/guest/history")["points"] if point["disk_written"] > 0]


@case(seconds=400)
def test_long_vm_history_continues_across_a_migration(context: Context) -> None:
    """Both nodes show both parts. A node that is down is named, and its part returns with it."""
    with hosts(context, bridge=BRIDGE) as place:
        place.start_san()
        place.start_nodes()
        form_for_machines(place)
        add_disk(place, "guest")
        with Counter(place, "guest", SLOW_WRITES) as counter:
            add_machine(place, "guest", definition("guest"))
            counter.goes_on()
            source = owner(place, "guest")
            destination = next(node for node in place.nodes if node is not source)
            before = wait.until("the other node shows the VM", lambda: _busy_steps(destination), 90, 0.5)[0]
            assert before["cpu"] > 0
            assert before["memory_used"] > MIB
            assert before["memory_total"] == 64 * MIB
            assert before["disk_written"] < 512 * 250, "the guest writes 200 sectors a second"
            sanctum(source, "cluster", "role", "move", "guest")
            moved = time.time()
            wait.until("a step on the new node", lambda: _busy_steps(source)[-1]["time"] > moved - 1, 90, 0.5)
            for node in place.nodes:
                steps = _busy_steps(node)
                assert steps[0] == before
                assert steps[-1]["time"] > moved - 1
            wait.until("the old node has saved", lambda: list(source.data.glob("history/vm-*.v1")), 90, 0.5)
            place.power_off(source)
            assert peek(destination, "/machines/guest/history")["missing_nodes"] == [source.label]
            assert _busy_steps(destination)[0]["time"] > before["time"]
            place.power_on(source)
            source.serve()
            wait.until("the old node's part is back", lambda: before in _busy_steps(destination), 90, 0.5)
            assert peek(destination, "/machines/none/history")["code"] == "not-found"
