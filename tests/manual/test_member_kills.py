"""A task that changes a site's members shows its true outcome after its service is killed."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import wait
from manual.test_vms import query

DATA = "/var/lib/sanctum/node"
NODE = "sanctum --socket /run/sanctum/node/api.sock"


def kill_during(host, command, condition):
    """Kills the node's service once a shell condition holds, in which $0 is the task's file. Returns the task after systemd's restart."""
    names = host.check(f"ls {DATA}/tasks || true").split()
    number = max((int(name.split(".")[0]) for name in names if name[0].isdigit()), default=0) + 1
    host.check(f"""set -e; service=$(systemctl show --value -p MainPID sanctum-node)
        timeout 100 sanctum {command} >output 2>&1 &
        timeout 90 sh -c 'until {condition}; do :; done' {DATA}/tasks/{number}.json
        kill -9 $service""")

    def ended():
        task = json.loads(host.check(f"{NODE} task show {number} --output json || true") or "{}")
        return task.get("state") not in (None, "running") and task

    task = wait.until("the task has an outcome", ended, 90, 0.5)
    print(task["state"], task.get("problem"))
    return task


@pytest.mark.timeout(600)
def test_a_killed_site_add(site):
    node = site.host("node1")
    node.check("sanctum site create office")
    token = site.host("san1").check("sanctum site prepare --branch").strip()
    task = kill_during(node, f"site add {token}", 'grep -qsE "change.:...service|state.:.done" $0')
    hosts = [service["host"] for service in query(node, "site status")["services"]]
    assert (task["state"] == "done") == ("san1" in hosts), task


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "condition",
    ["test -e evicted", 'grep -qsE "change.:..membership|is_finished.:true|state.:.done" $0'],
    ids=["after the eviction", "in the last step"],
)
def test_a_node_is_killed_while_it_evicts_itself(site, condition):
    first, second = site.host("node1"), site.host("node2")
    first.check("sanctum site create office --pool-path /srv/pool")
    first.check("sanctum site add " + second.check("sanctum site prepare"))
    wait.until("node2 is up", lambda: [node["state"] for node in query(second, "cluster status")["nodes"]] == ["up", "up"], 60, 1)
    with ThreadPoolExecutor(1) as pool:
        killed = pool.submit(kill_during, second, "cluster node evict node2 --yes", condition)
        # The evicted node's own database may never show the eviction.
        wait.until("node2 is evicted", lambda: [node["name"] for node in query(first, "cluster status")["nodes"]] == ["node1"], 60, 0.2)
        second.write("evicted", "")
        task = killed.result()
    has_database = bool(second.check(f"ls {DATA}/cluster || true"))
    assert task["state"] == ("failed" if has_database else "done"), task
    if has_database:
        assert "cluster forget" in str(task) or "node node2 was removed" in str(task), task
        second.check("sanctum cluster forget --yes")
