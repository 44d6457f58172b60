"""Chooses which server leads the cluster and the monitors."""

from __future__ import annotations

from harness import wait
from storage.office import SECONDS, Host, Office


def monitor_leader(host: Host) -> str:
    """The server that leads the monitors."""
    return str(host.ceph("quorum_status")["quorum_leader_name"].partition("-")[2])


def lead(office: Office, cluster: Host, monitors: Host) -> None:
    """Interrupts the other leaders until these take over."""

    def leads_cluster() -> bool:
        leader = cluster.ask("cluster status").get("leader")
        if leader in (host.name for host in office.servers if host is not cluster):
            office.named(leader).kill("node")
            wait.until("an election", lambda: cluster.ask("cluster status").get("leader") not in (None, leader), SECONDS)
            office.named(leader).start("node")
        return bool(leader == cluster.name)

    def leads_monitors() -> bool:
        office.settle()
        leader = office.named(monitor_leader(monitors))
        if leader is not monitors:
            # The monitor with the best record of connections leads.
            for host in (leader, monitors, office.witness):
                host.sh("ceph daemon /var/lib/sanctum/ceph/mon/admin.sock connection scores reset")
            leader.signal("mon", "STOP")
            wait.until("an election", lambda: monitor_leader(monitors) != leader.name, SECONDS)
            leader.signal("mon", "CONT")
            wait.until("a full quorum", lambda: len(monitors.ceph("quorum_status")["quorum"]) == 3, SECONDS)
        return leader is monitors

    office.settle()
    wait.until(f"{cluster} leads the cluster", leads_cluster, SECONDS)
    wait.until(f"{monitors} leads the monitors", leads_monitors, SECONDS)
    assert leads_cluster()
