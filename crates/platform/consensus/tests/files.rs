//! Three voters as a service runs them: files on a real disk, real time, several threads, and only
//! what this crate shows to others.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use consensus::{
    ClusterId, Identity, Member, Options, SendError, Sending, Sensitivity, StateMachine, Store,
    Transport, Voter, VoterId, sender,
};
use tokio::time::{Instant, timeout};

/// Adds up.
#[derive(Default)]
struct Sum(u64);

impl StateMachine for Sum {
    fn apply(&mut self, _: u64, command: &[u8]) -> Vec<u8> {
        self.0 += command.iter().map(|byte| u64::from(*byte)).sum::<u64>();
        self.0.to_be_bytes().to_vec()
    }

    fn version(&self) -> u32 {
        1
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.to_be_bytes().to_vec()
    }

    fn restore(&mut self, _: u32, image: &[u8]) -> Result<(), String> {
        let bytes = image.try_into().map_err(|_| "length".to_owned())?;
        self.0 = u64::from_be_bytes(bytes);
        Ok(())
    }
}

/// Calls the others directly.
#[derive(Default)]
struct Calls {
    voters: Mutex<BTreeMap<VoterId, Voter<Sum>>>,
}

impl Transport for Calls {
    fn send<'a>(
        &'a self,
        to: VoterId,
        member: &'a Member,
        message: Vec<u8>,
        _: Duration,
    ) -> Sending<'a> {
        Box::pin(async move {
            let there = self.voters.lock().unwrap().get(&to).cloned();
            let voter = there.ok_or_else(|| SendError::NotSent(member.name.clone()))?;
            assert!(sender(&message).is_ok());
            Ok(voter.answer(&message).await)
        })
    }
}

async fn start(calls: &Arc<Calls>, path: &Path) -> Voter<Sum> {
    let store = Store::open(path).unwrap();
    let options = Options {
        sensitivity: Sensitivity::Fast,
        ..Options::default()
    };
    let transport = Arc::clone(calls);
    let voter = Voter::start(store, Sum::default(), transport, options)
        .await
        .unwrap();
    calls
        .voters
        .lock()
        .unwrap()
        .insert(voter.id(), voter.clone());
    voter
}

fn member(number: usize) -> Member {
    Member {
        name: format!("host{number}"),
        ..Member::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_voters_on_files() {
    let folder = tempfile::tempdir().unwrap();
    let calls = Arc::new(Calls::default());
    let cluster = ClusterId::random();
    let mut voters = Vec::new();
    let paths: Vec<_> = (0..3)
        .map(|number| folder.path().join(format!("{number}")))
        .collect();
    for path in &paths {
        let voter = VoterId::random();
        drop(Store::create(path, Identity { cluster, voter }).unwrap());
        voters.push(start(&calls, path).await);
    }
    voters[0].found(member(0)).await.unwrap();
    assert_eq!(
        voters[0].propose(vec![1]).await.unwrap(),
        1_u64.to_be_bytes()
    );
    for number in 1..3 {
        let id = voters[number].id();
        voters[0].add_learner(id, member(number)).await.unwrap();
        voters[0].promote(id).await.unwrap();
    }

    let begun = Instant::now();
    for _ in 0..50 {
        voters[0].propose(vec![1]).await.unwrap();
    }
    println!("one caller: {:?} a command", begun.elapsed() / 50);
    let begun = Instant::now();
    let callers: Vec<_> = (0..48)
        .map(|number| {
            let voter = voters[number % 3].clone();
            tokio::spawn(async move {
                for _ in 0..10 {
                    voter.propose(vec![1]).await.unwrap();
                }
            })
        })
        .collect();
    for caller in callers {
        caller.await.unwrap();
    }
    println!(
        "48 callers at three voters: {:?} a command",
        begun.elapsed() / 480
    );
    for voter in &voters {
        voter.read().await.unwrap();
        assert_eq!(voter.look(|sum| sum.0), 531);
    }

    // All end, though others still have handles, and all come back.
    for voter in voters.drain(..) {
        timeout(Duration::from_secs(5), voter.stop()).await.unwrap();
    }
    for path in &paths {
        voters.push(start(&calls, path).await);
    }
    voters[1].read().await.unwrap();
    assert_eq!(voters[1].look(|sum| sum.0), 531);
    calls.voters.lock().unwrap().clear();
    for voter in voters {
        voter.stop().await;
    }
}
