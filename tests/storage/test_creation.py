"""What `storage create` refuses, and what it survives."""

import glob
import json

import pytest

from harness import wait
from storage.load import writer
from storage.office import POOL, SECONDS

pytestmark = pytest.mark.timeout(1200)


def test_refusals_change_nothing(office):
    a, b, _ = office.servers
    office.form(a, b)
    one, two, three, four = (host.disks.add() for host in (a, a, b, b))
    create = f"storage create --yes --disk {one},{two}"
    a.refuses(create, "at least two servers")
    a.refuses(f"{create}, sdd", "ends with a comma")
    a.refuses(f"{create},{three},{four}", "need a witness")
    a.run(f"site add {office.witness.prepare()}")
    a.refuses(f"{create},{three}", "only one disk")
    a.refuses(f"{create},{three},{three}", "named twice")
    a.refuses(f"{create},{three},{b}:sdzz", "does not exist")
    a.refuses(f"{create},{three},{b.disks.add(1 << 30)}", "has only 1")
    create += f",{three}"
    used = b.disks.add()
    b.sh(f"echo records >{b.disks.devices[-1]}; sync {b.disks.devices[-1]}")
    a.refuses(f"{create},{used}", "unrecognized data")
    b.sh(f"mkswap -q {b.disks.devices[-1]}")
    a.refuses(f"{create},{used}", "contains swap")

    create += f",{four}"
    a.refuses(create.replace("--yes", ""), "confirmation")
    a.refuses(f"{create} --disk-memory 2T", "too little memory")
    a.refuses(f"{create} --network 10.99.0.0/24", "no address in")
    b.sh("mkdir /var/lib/ceph/osd/ceph-7")
    a.refuses(create, "another Ceph cluster")
    b.sh("rmdir /var/lib/ceph/osd/ceph-7")
    b.sh("mkdir /run/up /run/work; mount -t overlay -o lowerdir=/usr/bin,upperdir=/run/up,workdir=/run/work bin /usr/bin; rm /usr/bin/ceph-mgr")
    a.refuses(create, "apt install --no-install-recommends ceph-mgr")
    b.sh("umount --lazy /usr/bin")
    office.witness.kill("host")
    a.refuses(create, "host agent is not running")
    (library,) = glob.glob("/usr/lib/*/faketime/libfaketime.so.1")
    office.witness.start("host", f"LD_PRELOAD={library}", "FAKETIME=+20", "DONT_FAKE_MONOTONIC=1")
    a.refuses(create, "the clocks of")

    assert office.status()["state"] == "none"
    assert not any((host.machine.data / "ceph").exists() for host in (a, b, office.witness))
    assert [file.stat().st_blocks for host in (a, b) for file in host.disks.files[:2]] == [0] * 4


def interrupt(office, hosts, command, is_done):
    """Kills all services and their tools at each new revision of the layout, and cuts the power during a format."""
    first, seen = hosts[0], set()

    def moment():
        try:
            layout = json.loads((first.machine.data / "ceph/setup.json").read_text())["layout"]
        except FileNotFoundError:
            return None
        return "format" if list(first.machine.data.glob("ceph/osd.*.new/fsid")) else layout["revision"]

    seen.add(moment())
    first.machine.start(first.words(command))
    while True:
        wait.until("the next step", lambda: moment() not in seen or is_done(), SECONDS, 0.05)
        if is_done():
            return len(seen) - 1
        seen.add(now := moment())
        for host in hosts:
            if now == "format":
                host.power_off()
                host.boot()
                continue
            for service in host.services:
                host.kill(service)
        for host in hosts * (now != "format"):
            for service in host.services:
                host.start(service)


def test_long_each_step_survives_a_kill(office):
    a, b, _ = office.servers
    office.form(a, b, office.witness)
    create = "storage create --yes --disk " + ",".join(host.disks.add() for host in (a, a, b, b))

    def task():
        return max(a.ask("task list"), key=lambda it: (POOL in it["what"] and "storage" in it["what"], it["started"]))

    a.machine.start(a.words(create))
    wait.until("the first label", lambda: a.disks.files[0].stat().st_blocks, SECONDS, 0.001)
    a.kill("node")
    a.start("node")
    wait.until("the task fails", lambda: task()["state"] == "failed", SECONDS)
    assert office.status()["state"] == "none"

    assert interrupt(office, [a, b], create, lambda: task()["state"] == "done") >= 6
    office.settle()
    a.run("storage create --yes " + " ".join(f"--disk {host}:{','.join(host.disks.devices)}" for host in (a, b)))
    assert a.ceph("osd ls") == [0, 1, 2, 3]
    data = writer(office, "data", a, b)

    replace = f"storage disk replace osd.0 {a.disks.add()} --yes"
    assert interrupt(office, [a, b], replace, lambda: (task()["kind"], task()["state"]) == ("change", "done")) >= 3
    assert a.ceph("osd ls") == [1, 2, 3, 4]
    data.verify()

    a.run("cluster role stop data")
    a.run("cluster role delete data")
    a.run("cluster disk delete data --yes")
    wait.until("the LUN is gone", lambda: not any(host.ask("device list") for host in (a, b)), SECONDS)
    assert interrupt(office, [a, b], f"storage destroy --confirm {POOL}", lambda: (task()["kind"], task()["state"]) == ("delete", "done")) >= 1
    for host in (a, b, office.witness):
        assert not (host.machine.data / "ceph").exists() and not host.sh("pgrep ^ceph- || :")
    a.run(f"storage create --yes --copies 2 --disk {a}:{a.disks.devices[1]},{b}:{b.disks.devices[0]}")
    writer(office, "new", a, b)
