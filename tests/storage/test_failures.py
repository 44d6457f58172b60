"""The failure table of docs/replicated-storage.md. A fails first, and a verifying role runs on B."""

import contextlib
import fcntl
import signal
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from cluster.machine import DATA
from cluster.site import PUBLIC, STORAGE
from harness import wait
from storage.leaders import lead
from storage.load import place, writer
from storage.office import CONF, POOL, SECONDS

pytestmark = pytest.mark.timeout(1200)
#: The leader of the cluster, the leader of the monitors, and the owner of the LUN.
each_host = pytest.mark.parametrize("holders", ["aaa", "bbb"])


class Pair:
    def __init__(self, office, holders, **options):
        self.office = office
        self.a, self.b = office.build(**options)
        self.leader, self.monitor, self.owner = (getattr(self, name) for name in holders)
        self.data = writer(office, "data", self.b, self.owner)

    def arrange(self, node=None):
        lead(self.office, self.leader, self.monitor)
        place("data", node or self.b, self.owner)
        self.data.verify()
        return self.a, self.b, self.data

    def other(self, host):
        return self.b if host is self.a else self.a

    def leave_a_catching_up(self):
        """A is admitted, but Ceph copies only what the role touches."""
        self.a.power_off()
        self.data.verify()
        self.b.ceph("osd set norecover")
        self.b.sh(f"rados -c {CONF} -p {POOL} bench 2 write -b 4096 --max-objects 32 --no-cleanup")
        self.a.boot()
        self.office.await_state("catching-up", self.a, self.b)
        wait.until("A's disks are up", lambda: self.b.ceph("osd stat")["num_up_osds"] == 4, SECONDS, 1)
        self.data.verify()

    def force_backfill(self):
        """As after a long outage, the logs no longer reach back to A's failure."""
        for option in ("osd_min_pg_log_entries", "osd_max_pg_log_entries", "osd_pg_log_trim_min"):
            self.b.ceph(f"config set osd {option} 2")
        self.b.ceph("osd set nobackfill")

    def waits_for_b(self):
        wait.until("the status names B", lambda: f"I/O waits for {self.b}" in self.office.status()["summary"], SECONDS, 1)


@pytest.mark.parametrize("holders", ["aaa", "bbb", "abb", "baa"])
def test_long_a_server_or_its_links_fail(office, holders):
    pair = Pair(office, holders)
    a, b, data = pair.arrange()
    with data.undisturbed("power cut"):
        a.power_off()
    with data.undisturbed("return"):
        a.boot()
        office.settle()

    loser = pair.other(pair.leader)
    pair.arrange(loser)
    with data.undisturbed("storage link"):
        office.place.cut(a.machine, b.machine, STORAGE)
        office.await_state("excluded", loser)
    office.place.mend()

    pair.arrange(pair.leader)
    with data.undisturbed("all links"):
        office.place.cut(a.machine, b.machine)
        office.await_state("excluded", loser, pair.leader)
    office.place.mend()
    office.settle()
    data.verify()


@each_host
def test_long_the_witness_a_network_or_a_daemon_fails(office, holders):
    pair = Pair(office, holders)
    a, b, data = pair.arrange()
    with data.undisturbed("witness"):
        office.witness.power_off()
        view = office.await_state("degraded")
        assert (view["copies"], view[a.name]["may_reboot"], view[b.name]["may_reboot"]) == (4, False, False)
        data.verify()
        office.witness.boot()
    pair.arrange()
    with data.undisturbed("shared network"):
        for one, other in ((a, b), (a, office.witness), (b, office.witness)):
            office.place.cut(one.machine, other.machine, PUBLIC)
        wait.until("Ceph has no quorum", lambda: office.status()["copies"] is None, SECONDS, 1)
        data.verify()
        office.place.mend()
    pair.arrange()
    with data.undisturbed("frozen OSD"):
        a.signal(a.osds()[0], "STOP")
        wait.until("health reports the disk", lambda: "replicas-disk" in office.checks(), SECONDS, 1)
    a.signal(a.osds()[0], "CONT")
    office.settle()
    with data.undisturbed("services"):
        a.kill("node")
        a.kill("host")
        wait.until("health reports the node", lambda: "node-down" in str(b.ask("health")), SECONDS, 1)
        a.start("host")
        a.start("node")
    assert "is excluded from" not in b.run("cluster events --limit 500")


@each_host
def test_long_both_servers_fail(office, holders):
    pair = Pair(office, holders)
    a, b, data = pair.arrange()
    for host in (a, b, office.witness):
        host.power_off()
    office.witness.boot()
    b.boot()
    data.verify()
    a.boot()

    pair.arrange()
    a.power_off()
    data.verify()
    b.power_off()
    a.boot()
    pair.waits_for_b()
    data.stalls(10)
    b.boot()
    data.verify()
    office.settle()


@each_host
def test_long_failures_during_a_catch_up(office, holders):
    pair = Pair(office, holders)
    a, b, data = pair.arrange()
    pair.leave_a_catching_up()
    wait.until("B is needed", lambda: office.status()[b.name]["needed_because"] == f"{a} is behind", 30)
    with data.undisturbed("partition"):
        office.place.cut(a.machine, b.machine)
        office.await_state("excluded", a, b)
    office.place.mend()
    office.await_state("catching-up", a, b)
    wait.until("A's disks are up", lambda: b.ceph("osd stat")["num_up_osds"] == 4, SECONDS, 1)
    data.verify()

    b.power_off()
    pair.waits_for_b()
    b.boot()
    data.verify()

    def state():
        return next(node["state"] for node in a.ask("cluster node list") if node["name"] == b.name)

    b.run(f"cluster node resume {b}")
    b.run(f"cluster node drain {b}")
    wait.until("the role has left B", lambda: a.ask("cluster role show data").get("node") == a.name, SECONDS, 1)
    data.verify()
    assert state() == "draining"
    b.ceph("osd unset norecover")
    wait.until("the drain ends", lambda: state() == "drained", SECONDS, 1)
    office.settle()
    assert office.status()[a.name]["needed_because"] == f"{b} is drained"
    data.verify()


@pytest.mark.parametrize(("holders", "catch_up"), [("aaa", "none"), ("bbb", "log"), ("aaa", "backfill")])
def test_long_b_never_returns(office, holders, catch_up):
    pair = Pair(office, holders)
    a, b, data = pair.arrange()
    if catch_up == "backfill":
        pair.force_backfill()
    if catch_up != "none":
        pair.leave_a_catching_up()
        if catch_up == "backfill":
            wait.until("Ceph wants to backfill A", lambda: "backfill" in str(b.ceph("pg stat")), SECONDS, 1)
        b.power_off()
        a.ceph("osd unset norecover")
        a.ceph("osd unset nobackfill")
    else:
        a.power_off()
        data.verify()
        b.power_off()
        a.boot()
    pair.waits_for_b()
    a.refuses(f"storage recover --lost {b}", "restore the VMs from backups")
    a.refuses(f"storage recover --lost {b} --confirm yes", "does not match")
    a.refuses(f"storage recover --lost {b},{office.witness} --confirm {POOL}", "still responds")
    a.refuses(f"storage recover --lost {b} --confirm {POOL}", "not stopped: data")
    assert not any(osd["lost_at"] for osd in a.ceph("osd dump")["osds"])
    a.run("cluster role stop data")
    if catch_up == "backfill":
        a.sh("mount --bind /bin/false /usr/bin/ceph-objectstore-tool")
        a.refuses(f"storage recover --lost {b} --confirm {POOL}", "cannot repair osd.")
        a.sh("umount /usr/bin/ceph-objectstore-tool")
    # The second run finds that the first has given up the data.
    for _ in range(2):
        assert "Data was lost" in a.run(f"storage recover --lost {b} --confirm {POOL}")
    a.run("cluster role confirm-fenced data --yes")
    assert "gateway leave --force" in a.run(f"site remove {b} --force --yes --json")
    wait.until("the gateway serves", lambda: all(lun.get("owner") == a.name for lun in a.ask("gateway status")["luns"]), SECONDS, 1)
    writer(office, "new", a, a)
    if catch_up == "none":
        a.machine.start(a.words("cluster role start data"))
        wait.until("the role finds the old data", lambda: data.lines("stale"), SECONDS, 1)


def cancel_task(host):
    (task,) = (it["id"] for it in host.ask("task list") if it["state"] == "running")
    # `task cancel` would wait for the task's end.
    host.sh(f"curl --fail --unix-socket /run/sanctum/node/api.sock -X DELETE http://localhost/api/v1/tasks/{task}")


@contextlib.contextmanager
def paused_recovery(host, lost, error):
    """Holds a recovery while it forces the cluster's quorum. After the block, it must fail with this error."""
    # The node reads its keyring when it restarts. A file lease makes it wait, for up to 45 s.
    (keyring,) = host.machine.data.glob("node/**/keyring")
    with ThreadPoolExecutor() as pool, keyring.open("rb") as file:
        fcntl.fcntl(file, fcntl.F_SETSIG, signal.SIGURG)
        fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
        refused = pool.submit(host.refuses, f"storage recover --lost {lost} --confirm {POOL}", error)
        wait.until("the node waits", lambda: fcntl.fcntl(file, fcntl.F_GETLEASE) != fcntl.F_WRLCK or refused.done(), SECONDS, 0.1)
        yield
    refused.result()


@pytest.mark.parametrize("witness_returns", [True, False])
def test_long_b_returns_while_a_recovery_forces_the_quorum(office, witness_returns):
    (a, b, data), witness = Pair(office, "bbb").arrange(), office.witness
    a.power_off()
    data.verify()
    b.power_off()
    a.boot()
    office.await_state("excluded", b)
    witness.power_off()
    wait.until("Ceph has no quorum", lambda: "no quorum" in office.status()["summary"], SECONDS, 1)

    with paused_recovery(a, f"{b},{witness}", f"{b} responds again"):
        b.boot()
        if witness_returns:
            witness.boot()
        a.ceph("quorum_status")
    assert not any(osd["lost_at"] for osd in a.ceph("osd dump")["osds"])
    wait.until("health reports B's cluster", lambda: "split-brain" in office.checks(), SECONDS, 1)

    # The manual's steps keep all of B's writes, and its disks.
    b.run("cluster forget --yes")
    a.run(f"site add {b.run(f'site prepare {b.listen}')}")
    if witness_returns:
        witness.run("cluster forget --witness-of office --yes")
        a.run(f"cluster witness set {witness}")
    else:
        wait.until("the witness is down", lambda: "witness-lost" in office.checks(), SECONDS, 1)
        a.run("cluster witness remove")
        a.run(f"site remove {witness} --force --yes")
        witness.reinstall()
        a.run(f"site add {witness.prepare()}")
    office.settle()
    data.verify()
    assert a.ceph("osd ls") == [0, 1, 2, 3]
    wait.until("the split brain has ended", lambda: "split-brain" not in office.checks(), SECONDS, 1)


@each_host
def test_long_a_server_and_then_a_disk_or_the_witness_fail(office, holders):
    pair = Pair(office, holders)
    a, b, data = pair.arrange()
    a.power_off()
    data.verify()
    broken = b.osds()[0]
    b.break_disk(broken)
    assert office.await_state("unavailable")["copies"] == 1
    data.stalls(5)
    a.boot()
    data.verify()
    b.run(f"storage disk replace {broken} {b.disks.add()} --yes")

    pair.arrange()
    a.power_off()
    office.witness.power_off()
    assert "no quorum" in office.await_state("unavailable")["summary"]
    data.stalls(5)
    b.refuses(f"storage recover --lost {a} --confirm {POOL}", "also name it")
    b.refuses(f"storage recover --lost {b} --confirm {POOL}", "is this server")
    b.refuses(f"storage recover --lost nod1 --confirm {POOL}", 'no host "nod1"')
    wait.until("health names the remedy", lambda: "storage recover" in str(b.ask("health")), SECONDS, 1)
    if holders == "bbb":
        with paused_recovery(b, f"{a},{office.witness}", "quorum was forced"):
            cancel_task(b)
        assert office.status()[a.name]["state"] != "lost"
    assert "Data was lost" not in b.run(f"storage recover --lost {a},{office.witness} --confirm {POOL}")
    data.verify()


def test_long_two_copies_lose_recent_writes_with_a_disk(office):
    a, b, data = Pair(office, "aaa", flags="--copies 2").arrange()
    a.power_off()
    data.verify()
    b.break_disk(broken := b.osds()[0])
    office.await_state("unavailable")
    b.refuses(f"site remove {a} --force --yes", "only current copy")
    a.boot()
    wait.until("A's disks are up", lambda: b.ceph("osd stat")["num_up_osds"] == 3, SECONDS, 1)
    data.stalls(10)
    # Blocked I/O keeps the role's process alive until the disk timeout or a reboot.
    b.refuses("cluster role stop data", "it is stopping")
    b.refuses(f"storage recover --lost {broken} --confirm {POOL}", "reboot its node")
    b.power_off()
    b.boot()
    wait.until("the role has stopped", lambda: b.ask("cluster role show data").get("state") == "offline", SECONDS, 0.5)
    office.await_state("unavailable", by=b)
    assert "Data was lost" in b.run(f"storage recover --lost {broken} --confirm {POOL}")
    b.run(f"storage disk replace {broken} {b.disks.add()} --yes")
    office.settle()
    writer(office, "new", a, b)

    b.refuses(f"storage destroy --force --confirm {POOL}", "the storage works")
    for host in (a, b):
        host.signal("mgr", "STOP")
    wait.until("the statistics are outdated", lambda: office.status(b)["state"] == "unknown", SECONDS, 1)
    b.refuses(f"storage destroy --force --confirm {POOL}", "the storage works")
    for host in (a, b):
        host.signal("mgr", "CONT")
    b.run("cluster role stop new")
    for host in (a, b):
        for osd in host.osds():
            host.break_disk(osd)
    wait.until("nothing works", lambda: office.status(b)["state"] in ("unavailable", "unknown"), SECONDS, 1)
    for name in ("data", "new"):
        b.run(f"cluster role delete {name}")
        b.ask(f"cluster disk delete {name} --yes")
    b.run(f"storage destroy --force --confirm {POOL}")
    assert office.status(b)["state"] == "none"


def test_long_a_recovery_prefers_an_old_copy_to_an_empty_one(office):
    pair = Pair(office, "bbb", flags="--copies 2")
    a, b, _ = pair.arrange()
    rados = f"rados -c {CONF} -p {POOL}"
    b.sh(f"{rados} -N old bench 30 write -b 4096 --max-objects 64 --no-cleanup")
    old = sorted(b.sh(f"{rados} -N old ls").split())
    pair.force_backfill()
    pair.leave_a_catching_up()
    b.run("cluster role stop data")
    b.break_disk(broken := b.osds()[0])
    office.await_state("unavailable")
    for line in (f"out {broken}", "unset norecover", "unset nobackfill", *(f"primary-affinity {osd} 0" for osd in a.osds())):
        b.ceph(f"osd {line}")
    office.await_state("unavailable", by=b)
    assert "Data was lost" in b.run(f"storage recover --lost {broken} --confirm {POOL}")
    assert sorted(b.sh(f"{rados} -N old ls").split()) == old


def test_long_a_canceled_recovery_gives_up_no_further_data(office):
    """The recovery asks A and then B to give up the data. A mock of A's agent holds the first request until the cancelation."""
    a, b = office.build(flags="--copies 2")
    office.settle()
    a.power_off()
    office.await_state("excluded", a)
    b.sh(f"rados -c {CONF} -p {POOL} bench 30 write -b 4096 --max-objects 64 --no-cleanup")
    b.break_disk(broken := b.osds()[0])
    a.boot()
    wait.until("A's disks are up", lambda: b.ceph("osd stat")["num_up_osds"] == 3, SECONDS, 1)
    office.await_state("unavailable", by=b)
    recover = f"storage recover --lost {broken} --confirm {POOL}"

    a.kill("host")
    a.sh("ln -sf /srv/agent.sock /run/sanctum/host/agent.sock")
    with ThreadPoolExecutor() as pool, socket.socket(socket.AF_UNIX) as agent:
        # The absolute path could exceed the limit of a socket address.
        with contextlib.chdir(a.machine.srv):
            agent.bind("agent.sock")
        agent.listen()
        agent.settimeout(SECONDS)
        recovery = pool.submit(b.machine.run, b.words(recover), seconds=SECONDS, check=False)
        while not recovery.done():
            with agent.accept()[0] as connection, connection.makefile("rb") as request:
                if b'"give-up"' in request.read():
                    cancel_task(b)
                    break
    done = recovery.result()
    assert not any(osd["lost_at"] for osd in b.ceph("osd dump")["osds"])
    assert done.returncode != 0 and "canceled" in done.stderr and "Data may already be lost" in done.stderr, done.stderr

    a.start("host")
    assert "Data was lost" in b.run(recover)


def test_long_without_exclusions_two_servers_stall(office):
    """Only the host agent applies exclusions. Ceph's own grace is 20 s."""
    a, b, data = Pair(office, "bbb").arrange()
    with data.undisturbed("no agent"):
        b.kill("host")
        a.power_off()
        data.stalls(60)
        assert b.ceph("osd stat")["num_up_osds"] == 4
        assert "replicas-agent" in office.checks()
        b.start("host")


@pytest.mark.parametrize("office", [16, 18], indirect=True)
def test_long_the_last_osds_return_after_they_are_marked_down(office):
    """A brief exclusion does this. No other OSD is up to tell them."""
    a, b = office.build()
    # A reboot can repeat a process ID, so it must not be what identifies an OSD's instance.
    nonces = {osd["public_addr"].rpartition("/")[2] for osd in a.ceph("osd dump")["osds"]}
    assert a.sh(f"cat {DATA}/ceph/{a.osds()[0]}.pid").strip() not in nonces
    a.power_off()
    office.await_state("degraded")
    before = b.ceph("osd dump")["epoch"]
    b.ceph(f"osd down {' '.join(b.osds())}")
    wait.until("B's disks are up again", lambda: sum(osd["up_from"] > before for osd in b.ceph("osd dump")["osds"]) == 2, 60, 1)
    office.await_state("degraded")


@pytest.mark.parametrize("office", [16, 18], indirect=True)
def test_long_an_osd_that_hangs_in_its_start_is_reported(office):
    """With these flags, the OSD responds to probes and stays up in Ceph's map, but never finishes its start."""
    a, b = office.build()
    office.settle()
    for flag in ("nodown", "noup"):
        a.ceph(f"osd set {flag}")
    a.signal(stuck := a.osds()[0], "KILL")
    wait.until("health reports the disk", lambda: "replicas-disk" in office.checks(), SECONDS, 1)
    view = office.status(b)
    assert a.ceph("osd stat")["num_up_osds"] == 4
    assert view["state"] != "healthy" and not view[b.name]["may_reboot"]
    assert [disk["id"] for disk in view[a.name]["disks"] if disk["state"] == "down"] == [stuck]

    def is_reported():
        view = office.status(b)
        assert view["state"] != "healthy" and not view[b.name]["may_reboot"]
        return view[a.name]["disks"][0]["state"] != "unknown"

    # Neither a missing agent nor a new one hides it.
    a.kill("host")
    wait.until("A's report has expired", lambda: not is_reported(), SECONDS, 0.5)
    a.start("host")
    wait.until("A reports again", is_reported, SECONDS, 0.5)
    for flag in ("nodown", "noup"):
        a.ceph(f"osd unset {flag}")
    office.settle()


def test_long_the_only_osd_of_a_server_freezes(office):
    a, _, data = Pair(office, "aaa", disks=1, flags="--copies 2").arrange()
    with data.undisturbed("frozen OSD"):
        a.signal(a.osds()[0], "STOP")
        office.await_state("excluded", a)
    assert office.await_state("degraded")["copies"] == 1
    a.signal(a.osds()[0], "CONT")
    office.settle()
    data.verify()

    # The agent restores a deleted device node, without which the OSD cannot start.
    block = f"{DATA}/ceph/{a.osds()[0]}/block"
    a.sh(f"rm $(readlink {block}); until [ -b {block} ]; do sleep 0.1; done", 30)
