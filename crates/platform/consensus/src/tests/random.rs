//! Random faults, and what must hold whatever happens: one leader a term, no acknowledged write
//! lost, none that was refused done, answers that one register could have given, and progress once
//! healed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::AsyncRuntime as _;
use tokio::time::sleep;

use super::cluster::{Cluster, read, write};
use super::history::History;
use super::simulate;
use crate::engine::Runtime;

/// Two reads a write.
const READS: u32 = 2;

/// How the clients read.
#[derive(Clone, Copy, PartialEq)]
enum Reads {
    Sound,
    /// Without asking a quorum: a fault that the checker must see.
    Stale,
}

/// Writes and reads at random hosts until told to stop.
async fn client(
    cluster: Arc<tokio::sync::RwLock<Cluster>>,
    name: u64,
    reads: Reads,
    end: Arc<AtomicBool>,
) {
    let mut number = name << 32;
    while !end.load(Ordering::Relaxed) {
        let (voter, history) = {
            let cluster = cluster.read().await;
            let host = fastrand::usize(..cluster.hosts.len());
            (
                cluster.hosts[host].voter.clone(),
                Arc::clone(&cluster.history),
            )
        };
        if let Some(voter) = voter {
            if fastrand::u32(..=READS) == 0 {
                number += 1;
                write(&voter, &history, number).await;
            } else {
                read(&voter, &history, reads == Reads::Sound).await;
            }
        }
        sleep(Duration::from_millis(fastrand::u64(..200))).await;
    }
}

/// Something bad, or the end of it.
async fn fault(cluster: &mut Cluster) {
    let count = cluster.hosts.len();
    let ids: Vec<_> = cluster.hosts.iter().map(|host| host.id).collect();
    let (one, other) = (fastrand::usize(..count), fastrand::usize(..count));
    match fastrand::u32(..10) {
        0 => cluster.network.isolate(ids[one], &ids),
        1 => cluster.network.cut(ids[one], ids[other]),
        2 => cluster
            .network
            .trouble(fastrand::u32(..300), fastrand::u64(..300)),
        3 | 4 => cluster.network.heal(),
        5 | 6 => {
            let power = fastrand::bool();
            cluster.kill(one, power).await;
        }
        7 | 8 => {
            for host in 0..count {
                if cluster.hosts[host].voter.is_none() {
                    cluster.start(host).await;
                }
            }
        }
        _ => {
            if let Some(leader) = cluster.leader() {
                let voter = cluster.voter(leader);
                let to = ids[other];
                Runtime::spawn(async move { voter.transfer(to).await });
            }
        }
    }
}

/// One host comes back with an empty disk, while the faults go on: its old voter is removed and a
/// new one joins.
async fn replace(cluster: &mut Cluster, host: usize) {
    restart(cluster).await;
    let leader = cluster.wait_for_leader().await;
    if leader == host {
        return;
    }
    let old = cluster.hosts[host].id;
    cluster.kill(host, true).await;
    cluster.wipe(host);
    cluster.start(host).await;
    let (new, member) = (cluster.hosts[host].id, cluster.member(host));
    let leader = cluster.voter(leader);
    Runtime::spawn(async move {
        // Whatever fails here is made good at the end.
        let _ = leader.remove(old).await;
        let _ = leader.add_learner(new, member).await;
        let _ = leader.promote(new).await;
    });
}

async fn restart(cluster: &mut Cluster) {
    cluster.network.heal();
    for host in 0..cluster.hosts.len() {
        if cluster.hosts[host].voter.is_none() {
            cluster.start(host).await;
        }
    }
}

/// Makes the hosts that are there the voters, as an administrator would.
async fn repair(cluster: &Cluster) -> Result<(), String> {
    let wanted: BTreeSet<_> = cluster.hosts.iter().map(|host| host.id).collect();
    for _ in 0..20 {
        let leader = cluster.wait_for_leader().await;
        let voter = cluster.voter(leader);
        let members = voter.members();
        let voters: BTreeSet<_> = members.voters.iter().map(|(id, _)| *id).collect();
        if voters == wanted && !members.changing {
            return Ok(());
        }
        for (number, host) in cluster.hosts.iter().enumerate() {
            if members.find(host.id).is_none() {
                let _ = voter.add_learner(host.id, cluster.member(number)).await;
            }
        }
        let _ = voter.set_voters(wanted.clone()).await;
        sleep(Duration::from_secs(1)).await;
    }
    Err("the members cannot be repaired".to_owned())
}

async fn run(hosts: usize, witness: bool, faults: u32, reads: Reads) -> Result<History, String> {
    let cluster = Arc::new(tokio::sync::RwLock::new(Cluster::new(hosts, witness).await));
    let end = Arc::new(AtomicBool::new(false));
    let clients: Vec<_> = (1..=3)
        .map(|name| Runtime::spawn(client(Arc::clone(&cluster), name, reads, Arc::clone(&end))))
        .collect();
    let replaced = fastrand::u32(..faults * 2);
    for number in 0..faults {
        let mut locked = cluster.write().await;
        if number == replaced {
            replace(&mut locked, fastrand::usize(..hosts)).await;
        }
        fault(&mut locked).await;
        drop(locked);
        sleep(Duration::from_millis(fastrand::u64(..4000))).await;
    }
    restart(&mut *cluster.write().await).await;
    repair(&*cluster.read().await).await?;
    end.store(true, Ordering::Relaxed);
    for client in clients {
        client.await.map_err(|error| error.to_string())?;
    }
    let cluster = cluster.read().await;
    cluster.settle().await?;
    Ok(std::mem::take(&mut cluster.history.lock()))
}

fn wanted(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

fn seeds(count: u64, hosts: usize, witness: bool) {
    let (first, count) = match wanted("SANCTUM_SEED") {
        Some(seed) => (seed, 1),
        None => (0, wanted("SANCTUM_SEEDS").unwrap_or(count)),
    };
    let mut written = 0;
    for seed in first..first + count {
        println!("SANCTUM_SEED={seed}");
        let history = simulate(seed, run(hosts, witness, 25, Reads::Sound)).unwrap();
        written += history.written();
    }
    assert!(written > 0, "nothing was written at all");
    println!("{written} writes over {count} seeds");
}

#[test]
fn seeds_with_three_nodes() {
    seeds(30, 3, false);
}

#[test]
fn seeds_with_two_nodes_and_a_witness() {
    seeds(30, 3, true);
}

/// The runs above are worth something only if they fail where something is wrong.
#[test]
fn stale_reads_are_seen() {
    let seen = (0..6).any(|seed| simulate(seed, run(3, false, 25, Reads::Stale)).is_err());
    assert!(seen, "no seed showed a stale read");
}
