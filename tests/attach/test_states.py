"""States other than online: fenced, without paths, another unit behind the LUN; and the NBD way."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

from attach.support import SIZE, Host, needs_root, pattern, run, target, tgt, write_synced
from harness import ports, wait
from harness.model import MIB, Device, Lun, Target
from harness.runner import Context, Skip, case, expect, expect_equal
from initiator import reservations
from wire.support import log_in


def _state(host: Host, name: str, state: str, seconds: float = 30.0) -> dict[str, object]:
    def there() -> dict[str, object] | None:
        status = host.status(name)
        return status if status["state"] == state else None

    return wait.until(f"{name} {state}", there, seconds)


@case(seconds=120)
def test_fenced(context: Context) -> None:
    """Another host reserves a mounted disk: it is fenced and stays so; offline and online bring it back."""
    wanted = target(context, context.server)
    host = Host(context)
    name = host.connect(context.server, wanted)
    place = host.mount(host.initialize(name))
    write_synced(place / "a", b"before")
    session = log_in(context, wanted, ports.iqn("other"))
    reservations.register(session, 0x7).good()
    reservations.reserve(session, 0x7, 1).good()
    try:
        write_synced(place / "b", pattern(MIB))
    except OSError:
        pass
    else:
        raise AssertionError("a write was acknowledged on a disk that another host has reserved")
    status = _state(host, name, "fenced")
    expect("another host" in str(status["reason"]), f"why: {status}")
    reservations.release(session, 0x7, 1).good()
    expect_equal(host.status(name)["state"], "fenced", "after the other host's release")
    refusal = host.refused("disk", "offline", name)
    expect_equal(refusal.code, "in-use", "offline while mounted")
    host.unmount(place)
    host.cli("disk", "offline", name)
    reservations.clear(session, 0x7).good()
    host.cli("disk", "online", name)
    host.until_online(name)
    part = host.disk(name)["partitions"][0]["name"]
    run("fsck.ext4", "-y", f"/dev/{part}")
    place = host.mount(Path("/dev") / part)
    expect_equal((place / "a").read_text(), "before", "what was synced before the fence")
    host.unmount(place)
    codes = {event["code"] for event in host.cli("event", "list")}
    expect({"disk-online", "disk-fenced", "disk-offline"} <= codes, f"events: {codes}")


@case(seconds=120)
def test_offline_without_paths(context: Context) -> None:
    """A disk whose target is gone is listed at once and goes offline at once; it waits for its target at a start."""
    needs_root()
    server = tgt(context)
    wanted = target(context, server)
    host = Host(context)
    name = host.connect(server, wanted)
    server.kill()
    _state(host, name, "waiting-for-paths")
    disk = host.disk(name)
    expect_equal(disk["known"]["paths"][0], 0, "paths in use")
    refusal = host.refused("disk", "initialize", name)
    expect("all paths to disk" in refusal.problem["what"], f"initialize: {refusal.problem}")
    refusal = host.refused("disk", "rescan", name)
    expect_equal(refusal.code, "refused", "rescan")
    host.cli("disk", "offline", name)
    expect_equal(host.status(name)["state"], "offline", "state")
    host.cli("disk", "online", name)
    status = _state(host, name, "connecting")
    expect(status["reason"], f"why: {status}")
    host.server.stop()
    host.server.start()
    server.restart()
    host.until_online(name, 40)


@case(seconds=120)
def test_another_unit_is_not_taken(context: Context) -> None:
    """Behind the same LUN there is another disk now: it fails with both identities, and is not written."""
    needs_root()
    name = ports.iqn("swapped")
    first = Target(name, (Lun(0, Device(ports.unique("first"), SIZE)),))
    context.server.add_target(first)
    host = Host(context)
    disk = host.connect(context.server, first)
    before = host.disk(disk)["identity"]
    host.cli("disk", "offline", disk)
    context.server.remove_target(name)
    second = Target(name, (Lun(0, Device(ports.unique("second"), SIZE)),))
    context.server.add_target(second)
    context.cleanup.callback(context.server.remove_target, name)
    host.cli("disk", "online", disk)
    status = _state(host, disk, "failed")
    expect(before in str(status["reason"]), f"why: {status}")
    expect("device" not in status, f"a block device: {status}")
    expect(status["next_step"], f"what to do: {status}")


@case(seconds=90)
def test_nbd(context: Context) -> None:
    """`--via nbd` makes no block device but a private socket that qemu's tools read and write."""
    needs_root()
    wanted = target(context, context.server)
    host = Host(context)
    portal = f"{context.server.host}:{context.server.port}"
    answer = host.cli("initiator", "connect", wanted.name, "--portal", portal, "--via", "nbd")
    name = answer["attachments"][0]["attachment"]["id"]
    status = _state(host, name, "online")
    socket = Path(str(status["nbd"]))
    expect("device" not in status, f"a block device: {status}")
    expect_equal(socket.parent.stat().st_mode & 0o777, 0o700, "mode of its directory")
    # Relative: the whole path may be longer than a socket's address.
    url = f"nbd+unix:///{name}?socket={os.path.relpath(socket, socket.parent)}"
    for words in (["qemu-io", "-f", "raw", "-c", "write -P 7 1M 64k", "-c", "read -P 7 1M 64k", url],):
        try:
            done = subprocess.run(words, cwd=socket.parent, capture_output=True, text=True, timeout=60, check=False)
        except FileNotFoundError:
            raise Skip("this machine has no qemu-io") from None
        expect(done.returncode == 0 and "Pattern verification failed" not in done.stdout, done.stdout + done.stderr)
    host.cli("initiator", "disconnect", name)
