"""`sanctum cluster restore` under adverse conditions. `manual/test_recovery.py` has the normal case."""

import shutil

from cluster.clustered import add_disk, ask, form, is_whole, role, sanctum, status, token
from cluster.guests import BRIDGE, SLOW_WRITES, Counter, add_machine, boot_sector, definition
from cluster.judge import image_of
from cluster.site import NETS, site
from harness import wait
from harness.runner import case
from unattended.test_host_backup import FIXTURES, with_passphrase
from vms.protection import failing

SECONDS = 90
RESTORE = ("cluster", "restore", "/srv/backup", "--yes")


def back_up(place):
    first, *others = place.nodes
    with_passphrase(first, "cluster", "backup", "/srv/backup")
    for node in others:
        shutil.copy(first.srv / "backup", node.srv)


def await_silence(san):
    wait.until("the old sessions end", lambda: not ask(san, "session", "list"), SECONDS, step=0.5)


def await_online(node, name, owner):
    def runs():
        seen = role(node, name)
        return (seen["state"], seen.get("node")) == ("online", owner)

    wait.until(f"{name} runs on {owner}", runs, SECONDS, step=0.5)


@case(seconds=240)
def test_format_1_is_restored_and_nodes_return_later(context):
    """The fixture has three nodes, and its database is larger than one Raft command."""
    with site(context) as place:
        place.start_nodes()
        first, second = place.nodes
        for node in place.nodes:
            shutil.copy(FIXTURES / "cluster-format-1.backup", node.srv / "backup")
        assert "san did not answer" in with_passphrase(second, *RESTORE, fails=True)
        assert not ask(second, "host", "show").get("cluster")
        assert "node node1 is missing" in with_passphrase(second, *RESTORE, "--force")
        assert "already a cluster node" in with_passphrase(second, *RESTORE, "--force", fails=True)
        assert "node2 is still one of its nodes" in with_passphrase(first, *RESTORE, "--force", fails=True)

        second.kill_service()
        second.serve()
        wait.until("quorum", lambda: status(second)["quorum"], SECONDS, step=0.5)
        sanctum(second, "cluster", "node", "add", token(first, "join"))
        sanctum(second, "cluster", "node", "evict", "node3", "--force", "--yes")
        await_online(second, "pinned", "node1")
        view = status(first)
        assert {"pinned", "data", "vm1", "large4"} <= {one["name"] for one in view["roles"]}
        assert [one["role"] for one in view["roles"]] == [one["role"] for one in status(second)["roles"]]
        assert "chat" in sanctum(first, "alert", "list")
        assert "updates" in sanctum(first, "cluster", "key", "list")
        wait.until("the user is back", lambda: "anna" in sanctum(first, "user", "list"), SECONDS, step=0.5)


@case(seconds=480)
def test_long_one_backup_is_restored_twice(context):
    """A VM on a Sanctum SAN, and a file system on an array that fences by reservations alone."""
    with site(context, bridge=BRIDGE) as place:
        place.start_san()
        place.start_nodes()
        form(place)
        first, second = place.nodes
        add_disk(place, "vm1")
        with image_of(place, "vm1").open("r+b") as image:
            image.write(boot_sector())
        add_machine(place, "vm1", definition("vm1"))
        add_disk(place, "data", "--format=ext4", ours=False)
        sanctum(first, "cluster", "role", "add", "data", "--disk=data", "--mount=/mnt/data", "--preferred-owner=node1")
        back_up(place)
        for node in place.nodes:
            with_passphrase(node, "host", "backup", "/srv/own")
        for text in ("new host keys", "host backups"):
            sanctum(first, "cluster", "role", "move", "data", "node2")
            second.run(["sh", "-c", f"echo {text} >/mnt/data/file && sync -f /mnt/data"])
            for node in place.nodes:
                place.power_off(node)
                shutil.rmtree(node.data)
                node.data.mkdir(mode=0o700)
                place.power_on(node)
                if text == "host backups":
                    with_passphrase(node, "host", "restore", "/srv/own", "--yes")
            place.start_nodes()
            await_silence(place.san)
            wait.until("the witness has no quorum", lambda: not status(place.san)["quorum"], SECONDS, step=0.5)
            with_passphrase(
                first, *RESTORE, f"--node={token(second, 'join')}", f"--witness={token(place.san, 'witness')}"
            )
            wait.until("all roles run", lambda: is_whole(place), SECONDS, step=0.5)
            assert first.run(["cat", "/mnt/data/file"]).stdout.strip() == text
            with Counter(place, "vm1", SLOW_WRITES) as counter:
                counter.goes_on()


@case(seconds=480)
def test_long_a_surviving_node_of_the_same_name_is_fenced(context):
    with site(context) as place:
        place.start_san()
        old, new = place.nodes
        new.run(["hostname", old.label])
        place.start_nodes()
        form(place, without=1, witness=False)
        add_disk(place, "data", "--format=ext4")
        sanctum(old, "cluster", "role", "add", "data", "--disk=data", "--mount=/mnt/data")
        back_up(place)
        place.cut(old, new, *NETS)
        assert "still connected to its disks" in with_passphrase(new, *RESTORE, "--force", fails=True)

        place.isolate(old)
        await_silence(place.san)
        with_passphrase(new, *RESTORE)
        await_online(new, "data", "node1")
        epoch = role(new, "data")["epoch"]
        writer = old.start(["sh", "-c", "echo stale-write >/mnt/data/file && sync /mnt/data/file"])
        place.mend()
        assert writer.popen.wait(SECONDS) != 0
        wait.until("the SAN reports the old node", lambda: "former-node" in failing(new), SECONDS, 1)
        wait.until("the old node stands down", lambda: "node-inactive" in failing(old), SECONDS, 1)
        new.run(["sh", "-c", "echo current-write >/mnt/data/file && sync /mnt/data/file"])
        content = image_of(place, "data").read_bytes()
        assert (b"current-write" in content, b"stale-write" in content) == (True, False)
        assert role(new, "data")["epoch"] == epoch
