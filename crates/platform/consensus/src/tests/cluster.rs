//! Hosts with disks, voters on them, and clients.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::Register;
use super::history::{History, Seen};
use super::network::Network;
use crate::{
    ClusterId, Identity, Member, Memory, Options, ProposeError, Sensitivity, State, Store, Timing,
    Voter, VoterId,
};

const CLUSTER: ClusterId = ClusterId(0xc1);

pub(super) struct Host {
    pub(super) id: VoterId,
    pub(super) disk: Memory,
    pub(super) voter: Option<Voter<Register>>,
    pub(super) witness: bool,
}

pub(super) struct Cluster {
    pub(super) hosts: Vec<Host>,
    pub(super) network: Network,
    pub(super) history: Arc<Mutex<History>>,
    sensitivity: Sensitivity,
}

pub(super) fn timing() -> Timing {
    Timing::of(Sensitivity::Fast)
}

impl Cluster {
    /// A cluster in which every host votes; the last is a witness if wanted.
    pub(super) async fn new(hosts: usize, witness: bool) -> Self {
        Self::with(hosts, witness, Sensitivity::Fast).await
    }

    pub(super) async fn with(hosts: usize, witness: bool, sensitivity: Sensitivity) -> Self {
        let mut cluster = Self {
            hosts: Vec::new(),
            network: Network::default(),
            history: Arc::default(),
            sensitivity,
        };
        for number in 0..hosts {
            cluster.add_host(witness && number == hosts - 1).await;
        }
        cluster.voter(0).found(cluster.member(0)).await.unwrap();
        for number in 1..hosts {
            cluster.join(0, number).await;
        }
        cluster
    }

    pub(super) async fn add_host(&mut self, witness: bool) -> usize {
        self.hosts.push(Host {
            id: VoterId(self.hosts.len() as u64 + 1),
            disk: Memory::new(),
            voter: None,
            witness,
        });
        self.start(self.hosts.len() - 1).await;
        self.hosts.len() - 1
    }

    pub(super) fn member(&self, host: usize) -> Member {
        Member {
            name: format!("host{host}"),
            address: format!("192.0.2.{host}"),
            witness: self.hosts[host].witness,
        }
    }

    /// Adds a running host to the voters, by the one that leads.
    pub(super) async fn join(&self, leader: usize, host: usize) {
        let id = self.hosts[host].id;
        let leader = self.voter(leader);
        within("leading", || leader.watch().borrow().leads()).await;
        leader.add_learner(id, self.member(host)).await.unwrap();
        leader.promote(id).await.unwrap();
    }

    pub(super) fn voter(&self, host: usize) -> Voter<Register> {
        self.hosts[host].voter.clone().expect("the host runs")
    }

    pub(super) fn state(&self, host: usize) -> Option<State> {
        let voter = self.hosts[host].voter.as_ref()?;
        Some(voter.watch().borrow().clone())
    }

    /// Who leads with a quorum.
    pub(super) fn leader(&self) -> Option<usize> {
        (0..self.hosts.len()).find(|host| {
            self.state(*host)
                .is_some_and(|state| state.leads() && state.quorum)
        })
    }

    pub(super) async fn wait_for_leader(&self) -> usize {
        within("a leader", || self.leader().is_some()).await;
        self.leader().unwrap()
    }

    pub(super) async fn start(&mut self, number: usize) {
        let host = &mut self.hosts[number];
        let identity = Identity {
            cluster: CLUSTER,
            voter: host.id,
        };
        let store = Store::in_memory(&host.disk, identity).unwrap();
        let options = Options {
            sensitivity: self.sensitivity,
            log_before_snapshot: 40,
            log_kept: 10,
        };
        let port = self.network.port(host.id);
        let voter = Voter::start(store, Register::default(), port, options)
            .await
            .unwrap();
        self.network.connect(&voter);
        host.voter = Some(voter);
    }

    /// Gives a stopped host an empty disk, and so a new voter.
    pub(super) fn wipe(&mut self, number: usize) {
        let host = &mut self.hosts[number];
        host.disk = Memory::new();
        host.id = VoterId(host.id.0 + 1000);
    }

    /// Makes a stopped host the only voter of a new cluster.
    pub(super) async fn reform(&mut self, number: usize) {
        let member = self.member(number);
        let host = &mut self.hosts[number];
        host.id = VoterId(100 + number as u64);
        let identity = Identity {
            cluster: ClusterId(0xc2),
            voter: host.id,
        };
        drop(Store::reform_in_memory(&host.disk, identity, member).unwrap());
        self.start(number).await;
    }

    /// Ends a host's voter in the middle of whatever it does; `power` loses some unsynced writes.
    pub(super) async fn kill(&mut self, number: usize, power: bool) {
        let host = &mut self.hosts[number];
        let Some(voter) = host.voter.take() else {
            return;
        };
        self.network.disconnect(host.id);
        // Numbers of its own: in which order the database writes its pages is its own affair.
        let mut random = fastrand::Rng::with_seed(fastrand::u64(..));
        host.disk.cut(|| !power || random.bool());
        voter.stop().await;
    }

    pub(super) async fn write(&self, host: usize, number: u64) -> Seen {
        write(&self.voter(host), &self.history, number).await
    }

    pub(super) async fn read(&self, host: usize) -> Seen {
        read(&self.voter(host), &self.history, true).await
    }

    /// Waits until every running host has the same list, and compares it with what clients saw.
    pub(super) async fn settle(&self) -> Result<Vec<u64>, String> {
        let leader = self.wait_for_leader().await;
        within("progress", || true).await;
        let last = self.write(leader, u64::MAX).await;
        assert!(
            matches!(last, Seen::Written(_)),
            "no progress once healed: {last:?}"
        );
        let list = self.voter(leader).look(|register| register.list.clone());
        let running = self.hosts.iter().filter_map(|host| host.voter.as_ref());
        for voter in running.filter(|voter| voter.watch().borrow().failure.is_none()) {
            if self.voter(leader).members().find(voter.id()).is_some() {
                within("the same state", || {
                    voter.look(|register| register.list == list)
                })
                .await;
            }
        }
        self.history.lock().check(&list).map(|()| list)
    }
}

pub(super) async fn write(voter: &Voter<Register>, to: &Mutex<History>, number: u64) -> Seen {
    let call = to.lock().begin(Some(number));
    let seen = match voter.propose(number.to_be_bytes().to_vec()).await {
        Ok(answer) => Seen::Written(u64::from_be_bytes(answer.try_into().unwrap())),
        Err(ProposeError::NotTaken) => Seen::Refused,
        Err(_) => Seen::Unknown,
    };
    to.lock().end(call, seen);
    seen
}

/// Reads linearizably, or takes what is there.
pub(super) async fn read(voter: &Voter<Register>, to: &Mutex<History>, sound: bool) -> Seen {
    let call = to.lock().begin(None);
    let confirmed = !sound || voter.read().await.is_ok();
    let seen = if confirmed {
        Seen::Read(voter.look(|register| register.list.len() as u64))
    } else {
        Seen::Unknown
    };
    to.lock().end(call, seen);
    seen
}

/// Waits for a condition, within a minute of virtual time.
pub(super) async fn within(what: &str, condition: impl Fn() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(
            begun.elapsed() < Duration::from_secs(60),
            "{what} did not come"
        );
        sleep(Duration::from_millis(10)).await;
    }
}
