//! One scene for each promise.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::cluster::{Cluster, read, timing, within};
use super::history::Seen;
use super::simulate;
use crate::limits::NEWS_PAUSE;
use crate::{ChangeError, Failure, Sensitivity, Timing, VERSION};

#[test]
fn a_cluster_of_one_works_and_comes_back() {
    simulate(1, async {
        let mut cluster = Cluster::new(1, false).await;
        let leader = cluster.wait_for_leader().await;
        for number in 0..100 {
            assert_eq!(cluster.write(leader, number).await, Seen::Written(number));
        }
        let again = cluster.voter(0).found(cluster.member(0)).await;
        assert_eq!(again, Err(ChangeError::Founded));
        cluster.kill(0, true).await;
        cluster.start(0).await;
        assert_eq!(cluster.read(0).await, Seen::Read(100));
        cluster.settle().await.unwrap();
    });
}

#[test]
fn three_survive_the_loss_of_their_leader() {
    simulate(2, async {
        let mut cluster = Cluster::new(3, false).await;
        let leader = cluster.wait_for_leader().await;
        assert_eq!(cluster.write(leader, 1).await, Seen::Written(0));
        let other = (leader + 1) % 3;
        assert_eq!(
            cluster.write(other, 2).await,
            Seen::Written(1),
            "sent on to the leader"
        );
        cluster.kill(leader, true).await;
        let lost = Instant::now();
        assert_eq!(
            cluster.write(other, 3).await,
            Seen::Written(2),
            "the caller sees a pause"
        );
        let bound = timing().silence + timing().election.1 * 2;
        assert!(
            lost.elapsed() < bound,
            "a new leader took {:?}",
            lost.elapsed()
        );
        cluster.start(leader).await;
        assert_eq!(cluster.read(leader).await, Seen::Read(3));
        cluster.settle().await.unwrap();
    });
}

#[test]
fn a_leader_without_quorum_answers_nothing() {
    simulate(3, async {
        let cluster = Cluster::new(3, false).await;
        let leader = cluster.wait_for_leader().await;
        let ids: Vec<_> = cluster.hosts.iter().map(|host| host.id).collect();
        cluster.network.isolate(ids[leader], &ids);
        assert_eq!(cluster.read(leader).await, Seen::Unknown);
        assert!(!cluster.state(leader).unwrap().quorum);
        let other = cluster.wait_for_leader().await;
        assert_ne!(other, leader);
        assert_eq!(cluster.write(other, 5).await, Seen::Written(0));
        cluster.network.heal();
        assert_eq!(cluster.read(leader).await, Seen::Read(1));
        cluster.settle().await.unwrap();
    });
}

#[test]
fn a_voter_that_is_cut_off_disturbs_nobody_when_it_returns() {
    simulate(4, async {
        let cluster = Cluster::new(3, false).await;
        let leader = cluster.wait_for_leader().await;
        let ids: Vec<_> = cluster.hosts.iter().map(|host| host.id).collect();
        let term = cluster.state(leader).unwrap().term;
        // Deaf, but not dumb: it hears no leader, and its candidacies arrive.
        let deaf = (leader + 1) % 3;
        for id in &ids {
            cluster.network.cut(*id, ids[deaf]);
        }
        sleep(Duration::from_secs(30)).await;
        assert!(!cluster.state(deaf).unwrap().quorum);
        cluster.network.heal();
        sleep(Duration::from_secs(5)).await;
        assert_eq!(cluster.leader(), Some(leader));
        assert_eq!(cluster.state(leader).unwrap().term, term);
    });
}

/// Its heartbeats still arrive: without more they would keep the others from ever taking over.
#[test]
fn a_leader_that_hears_nobody_is_replaced() {
    simulate(12, async {
        let cluster = Cluster::new(3, true).await;
        let leader = cluster.wait_for_leader().await;
        let ids: Vec<_> = cluster.hosts.iter().map(|host| host.id).collect();
        for id in &ids {
            cluster.network.cut(*id, ids[leader]);
        }
        let other = 1 - leader;
        within("the other leads", || cluster.leader() == Some(other)).await;
        assert_eq!(cluster.write(other, 5).await, Seen::Written(0));
        cluster.network.heal();
        cluster.settle().await.unwrap();
    });
}

#[test]
fn nodes_that_lose_one_another_keep_their_leader() {
    simulate(13, async {
        let cluster = Cluster::new(3, true).await;
        let leader = cluster.wait_for_leader().await;
        let other = 1 - leader;
        let ids: Vec<_> = cluster.hosts.iter().map(|host| host.id).collect();
        let term = cluster.state(leader).unwrap().term;
        cluster.network.isolate(ids[leader], &[ids[other]]);
        for number in 0..10 {
            assert_eq!(cluster.write(leader, number).await, Seen::Written(number));
            sleep(Duration::from_secs(3)).await;
        }
        assert!(!cluster.state(other).unwrap().quorum);
        let state = cluster.state(leader).unwrap();
        assert_eq!(state.term, term);
        assert!(state.silent.keys().eq([&ids[other]]), "{:?}", state.silent);
        cluster.network.heal();
        cluster.settle().await.unwrap();
    });
}

#[test]
fn a_restarted_witness_stays_with_the_leader_that_it_hears() {
    simulate(13, async {
        let mut cluster = Cluster::new(3, true).await;
        let leader = cluster.wait_for_leader().await;
        let ids: Vec<_> = cluster.hosts.iter().map(|host| host.id).collect();
        let term = cluster.state(leader).unwrap().term;
        cluster.kill(2, false).await;
        cluster.start(2).await;
        sleep(timing().silence).await;
        // Without writes, the other node's log stays current.
        cluster.network.isolate(ids[leader], &[ids[1 - leader]]);
        sleep(timing().rescue).await;
        assert_eq!(cluster.state(2).unwrap().term, term);
    });
}

#[test]
fn a_lost_heartbeat_does_not_cost_the_quorum() {
    simulate(14, async {
        let cluster = Cluster::new(2, false).await;
        let leader = cluster.wait_for_leader().await;
        let (from, to) = (cluster.hosts[leader].id, cluster.hosts[1 - leader].id);
        let term = cluster.state(leader).unwrap().term;
        for _ in 0..10 {
            cluster.network.cut(from, to);
            sleep(timing().heartbeat).await;
            cluster.network.heal();
            for _ in 0..40 {
                sleep(timing().heartbeat / 4).await;
                let state = cluster.state(leader).unwrap();
                assert_eq!((state.term, state.quorum), (term, true));
            }
        }
    });
}

#[test]
fn two_nodes_and_a_witness_survive_either_node() {
    simulate(5, async {
        let mut cluster = Cluster::new(3, true).await;
        for number in 0..4 {
            let leader = cluster.wait_for_leader().await;
            assert_ne!(leader, 2, "the witness leads");
            assert_eq!(cluster.write(leader, number).await, Seen::Written(number));
            cluster.kill(leader, true).await;
            let other = 1 - leader;
            within("the other leads", || cluster.leader() == Some(other)).await;
            cluster.start(leader).await;
            sleep(Duration::from_secs(2)).await;
        }
        cluster.settle().await.unwrap();
    });
}

/// The witness alone has the newest entries: it must lead for a moment, and no longer.
#[test]
fn a_witness_passes_on_what_only_it_has() {
    simulate(6, async {
        let mut cluster = Cluster::new(3, true).await;
        let leader = cluster.wait_for_leader().await;
        let other = 1 - leader;
        let ids: Vec<_> = cluster.hosts.iter().map(|host| host.id).collect();
        cluster.network.isolate(ids[other], &ids);
        assert_eq!(cluster.write(leader, 9).await, Seen::Written(0));
        cluster.kill(leader, true).await;
        cluster.network.heal();
        let lost = Instant::now();
        within("the node leads", || cluster.leader() == Some(other)).await;
        assert!(
            lost.elapsed() < timing().rescue,
            "took {:?}",
            lost.elapsed()
        );
        assert_eq!(cluster.read(other).await, Seen::Read(1));
        cluster.start(leader).await;
        cluster.settle().await.unwrap();
    });
}

/// However long the node was cut off from the leader, the detour adds less than a heartbeat to the longest election.
#[test]
fn a_witness_that_is_ahead_does_not_delay_the_election() {
    for seed in 0..12 {
        simulate(seed, async move {
            let mut cluster = Cluster::new(3, true).await;
            let leader = cluster.wait_for_leader().await;
            let other = 1 - leader;
            let ids = [leader, other].map(|host| cluster.hosts[host].id);
            cluster.network.isolate(ids[1], &ids);
            assert_eq!(cluster.write(leader, 9).await, Seen::Written(0));
            sleep(Duration::from_millis(500 * seed)).await;
            cluster.kill(leader, true).await;
            let lost = Instant::now();
            within("the node leads", || cluster.leader() == Some(other)).await;
            let bound = timing().silence + timing().election.1 + timing().heartbeat;
            assert!(lost.elapsed() < bound, "seed {seed}: {:?}", lost.elapsed());
        });
    }
}

#[test]
fn leadership_is_handed_over_in_a_moment() {
    simulate(7, async {
        let cluster = Cluster::new(3, true).await;
        let leader = cluster.wait_for_leader().await;
        let to = 1 - leader;
        let witness = cluster.hosts[2].id;
        let refused = cluster.voter(leader).transfer(witness).await;
        assert!(
            matches!(refused, Err(ChangeError::Senseless { .. })),
            "{refused:?}"
        );
        let begun = Instant::now();
        cluster
            .voter(leader)
            .transfer(cluster.hosts[to].id)
            .await
            .unwrap();
        assert!(
            begun.elapsed() < timing().heartbeat * 2,
            "took {:?}",
            begun.elapsed()
        );
        within("the other leads", || cluster.leader() == Some(to)).await;
        cluster.settle().await.unwrap();
    });
}

#[test]
fn a_leader_that_is_put_out_begins_no_other_change() {
    simulate(8, async {
        let cluster = Cluster::new(3, false).await;
        let leader = cluster.wait_for_leader().await;
        let (voter, own) = (cluster.voter(leader), cluster.hosts[leader].id);
        let member = voter.members().find(own).unwrap().clone();
        let ids = cluster.hosts.iter().map(|host| host.id);
        let others = ids.filter(|id| *id != own).collect();
        voter.set_voters(others).await.unwrap();
        let refused = voter.add_learner(own, member).await;
        assert!(
            matches!(refused, Err(ChangeError::NotLeader { .. })),
            "{refused:?}"
        );
        within("another leads", || {
            cluster.leader().is_some_and(|now| now != leader)
        })
        .await;
        assert_eq!(voter.watch().borrow().failure, None);
    });
}

#[test]
fn a_wiped_store_is_a_stranger_until_it_joins() {
    simulate(8, async {
        let mut cluster = Cluster::new(3, false).await;
        let leader = cluster.wait_for_leader().await;
        cluster.write(leader, 1).await;
        let wiped = (leader + 1) % 3;
        cluster.kill(wiped, false).await;
        let old = cluster.hosts[wiped].id;
        let new = cluster.add_host(false).await;
        // The new store answers at the old address.
        cluster.network.rename(cluster.hosts[new].id, old);
        let last = (leader + 2) % 3;
        cluster.kill(last, false).await;
        assert_eq!(
            cluster.write(leader, 2).await,
            Seen::Unknown,
            "two of three are gone"
        );
        cluster.start(last).await;
        let leader = cluster.wait_for_leader().await;
        cluster.voter(leader).remove(old).await.unwrap();
        cluster.join(leader, new).await;
        assert_eq!(cluster.voter(leader).members().voters.len(), 3);
        cluster.settle().await.unwrap();
    });
}

#[test]
fn a_restored_store_is_found_out_and_stops() {
    simulate(9, async {
        let mut cluster = Cluster::new(3, false).await;
        let leader = cluster.wait_for_leader().await;
        let restored = (leader + 1) % 3;
        let backup = cluster.hosts[restored].disk.copy();
        for number in 0..5 {
            cluster.write(leader, number).await;
        }
        sleep(Duration::from_secs(1)).await;
        cluster.kill(restored, false).await;
        cluster.hosts[restored].disk = backup;
        // Each start counts as a change of the store.
        for _ in 0..30 {
            cluster.start(restored).await;
            let failure = || cluster.state(restored).unwrap().failure;
            within("the end of the restored store", || failure().is_some()).await;
            assert_eq!(failure(), Some(Failure::Restored));
            cluster.kill(restored, false).await;
        }
        cluster.settle().await.unwrap();
    });
}

#[test]
fn a_disk_that_fails_ends_the_voter() {
    simulate(10, async {
        let mut cluster = Cluster::new(3, false).await;
        let leader = cluster.wait_for_leader().await;
        cluster.hosts[leader].disk.fail_after(3);
        for number in 0..5 {
            let other = (leader + 1) % 3;
            cluster.write(other, number).await;
        }
        let failure = || cluster.state(leader).unwrap().failure;
        within("the end of the voter", || failure().is_some()).await;
        assert!(
            matches!(failure(), Some(Failure::Store(_))),
            "{:?}",
            failure()
        );
        cluster.kill(leader, true).await;
        cluster.start(leader).await;
        cluster.settle().await.unwrap();
    });
}

#[test]
fn a_late_member_gets_a_snapshot() {
    simulate(11, async {
        let mut cluster = Cluster::new(2, false).await;
        let leader = cluster.wait_for_leader().await;
        for number in 0..200 {
            cluster.write(leader, number).await;
        }
        let new = cluster.add_host(false).await;
        cluster.join(leader, new).await;
        assert_eq!(cluster.read(new).await, Seen::Read(200));
        cluster.kill(new, true).await;
        cluster.start(new).await;
        assert_eq!(cluster.read(new).await, Seen::Read(200));
        cluster.settle().await.unwrap();
    });
}

#[test]
fn one_survivor_begins_anew() {
    simulate(14, async {
        let mut cluster = Cluster::new(3, true).await;
        let leader = cluster.wait_for_leader().await;
        for number in 0..60 {
            assert_eq!(cluster.write(leader, number).await, Seen::Written(number));
        }
        let survivor = 1 - leader;
        sleep(Duration::from_secs(1)).await;
        for host in 0..3 {
            cluster.kill(host, true).await;
        }
        cluster.reform(survivor).await;
        within("a leader", || cluster.leader() == Some(survivor)).await;
        assert_eq!(cluster.read(survivor).await, Seen::Read(60));
        assert_eq!(cluster.voter(survivor).members().voters.len(), 1);
        // The others are of another cluster now: they neither help nor harm.
        cluster.start(leader).await;
        cluster.start(2).await;
        sleep(Duration::from_secs(20)).await;
        assert_eq!(cluster.write(survivor, 60).await, Seen::Written(60));
        assert_eq!(
            cluster.read(leader).await,
            Seen::Read(60),
            "two of three are left there"
        );
    });
}

/// Nodes act on what they are told: each step of a machine's move waits for that.
#[test]
fn what_is_applied_is_told_at_once() {
    simulate(16, async {
        let cluster = Cluster::with(1, false, Sensitivity::Wide).await;
        cluster.wait_for_leader().await;
        let look = Timing::of(Sensitivity::Wide).heartbeat / 4;
        sleep(look * 2).await;
        let mut told = cluster.voter(0).watch();
        let before = told.borrow().applied;
        for number in 0..12 {
            sleep(Duration::from_millis(5)).await;
            assert_eq!(cluster.write(0, number).await, Seen::Written(number));
            let written = Instant::now();
            let is_told = told.wait_for(|state| state.applied > before + number);
            drop(is_told.await.unwrap());
            let took = written.elapsed();
            assert!(took < NEWS_PAUSE / 2, "{number} took {took:?} of {look:?}");
        }
    });
}

/// Whoever hears of something new looks at the whole state, and has other things to do.
#[test]
fn a_flood_is_told_in_parts() {
    const MANY: u64 = 400;
    simulate(17, async {
        let cluster = Cluster::with(1, false, Sensitivity::Wide).await;
        cluster.wait_for_leader().await;
        sleep(Duration::from_secs(1)).await;
        let mut told = cluster.voter(0).watch();
        let last = told.borrow_and_update().applied + MANY;
        let writes = async {
            for number in 0..MANY {
                assert_eq!(cluster.write(0, number).await, Seen::Written(number));
                sleep(Duration::from_millis(1)).await;
            }
        };
        let hears = async {
            let mut times = 0;
            while told.borrow_and_update().applied < last {
                told.changed().await.unwrap();
                times += 1;
            }
            times
        };
        let (times, ()) = tokio::join!(hears, writes);
        assert!(times < MANY / 4, "told {times} times");
    });
}

#[test]
fn nonsense_is_refused_and_does_no_harm() {
    simulate(15, async {
        let cluster = Cluster::new(3, false).await;
        let leader = cluster.wait_for_leader().await;
        cluster.write(leader, 1).await;
        let heard = cluster.network.last_message();
        let voter = cluster.voter((leader + 1) % 3);
        for length in 0..heard.len() {
            // Cut off; of another version or cluster; random, with and without a version.
            let mut changed = heard.clone();
            changed[length.min(3)] ^= fastrand::u8(1..);
            let random: Vec<u8> = (0..length).map(|_| fastrand::u8(..)).collect();
            let marked = [&VERSION.to_be_bytes()[..], &random].concat();
            for message in [&heard[..length], &changed, &random, &marked] {
                assert!(!voter.answer(message).await.is_empty());
            }
        }
        assert_eq!(voter.watch().borrow().failure, None);
        cluster.settle().await.unwrap();
    });
}

#[test]
fn batched_reads_see_the_last_committed_write() {
    simulate(30, async {
        // The leader batches reads only with more than five voters.
        let cluster = Cluster::new(7, false).await;
        let leader = cluster.wait_for_leader().await;
        for number in 0..10 {
            assert_eq!(cluster.write(leader, number).await, Seen::Written(number));
            let reads = Vec::from_iter((0..7).map(|host| {
                let (voter, history) = (cluster.voter(host), cluster.history.clone());
                boxed::spawn(async move { read(&voter, &history, true).await })
            }));
            for seen in reads {
                assert_eq!(seen.await.unwrap(), Seen::Read(number + 1));
            }
        }
        // A leader without quorum must not confirm a follower's read.
        let mut ids = Vec::from_iter(cluster.hosts.iter().map(|host| host.id));
        ids.rotate_left(leader);
        let (minority, majority) = ids.split_at(2);
        for id in minority {
            cluster.network.isolate(*id, majority);
        }
        assert_eq!(cluster.read((leader + 1) % 7).await, Seen::Unknown);
        cluster.network.heal();
        assert_eq!(cluster.read(leader).await, Seen::Read(10));
        cluster.settle().await.unwrap();
    });
}
