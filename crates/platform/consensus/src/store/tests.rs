//! The store over crashes, against a model; its bytes; its file.

use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage, RaftLogStorageExt};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{EntryPayload, Membership, StorageError};

use super::*;
use crate::engine::{Command, StoredMembership, Types};
use crate::machine::Driver;
use crate::tests::{Register, simulate};
use crate::{ClusterId, VoterId};

const IDENTITY: Identity = Identity {
    cluster: ClusterId(5),
    voter: VoterId(7),
};

struct Fresh;

impl StoreBuilder<Types, Store, Driver<Register>> for Fresh {
    async fn build(&self) -> Result<((), Store, Driver<Register>), StorageError<Types>> {
        // The suite's own node has the ID 0.
        let voter = VoterId(0);
        let store = Store::in_memory(&Memory::new(), Identity { voter, ..IDENTITY }).unwrap();
        Ok(((), store.clone(), Driver::new(Register::default(), store)))
    }
}

/// The engine's own demands on a store.
#[test]
fn the_engine_is_content() {
    type All = Suite<Types, Store, Driver<Register>, Fresh, ()>;
    simulate(1, All::test_all(Fresh)).unwrap();
}

fn log_id(term: u64, index: u64) -> LogId {
    LogId::new_term_index(term, index)
}

fn entry(term: u64, index: u64) -> Entry {
    let length = fastrand::usize(..600);
    let bytes = std::iter::repeat_with(|| fastrand::u8(..)).take(length);
    Entry {
        log_id: log_id(term, index),
        payload: EntryPayload::Normal(Command(bytes.collect())),
    }
}

/// What a store must hold.
#[derive(Clone, Debug, Default, PartialEq)]
struct Model {
    vote: Option<Vote>,
    log: Vec<Entry>,
    purged: Option<LogId>,
    snapshot: Option<(SnapshotMeta, Image)>,
}

#[derive(Clone, Debug)]
enum Step {
    Vote(Vote),
    Append(Vec<Entry>),
    Truncate(Option<LogId>),
    Purge(LogId),
    Snapshot(SnapshotMeta, Image),
}

impl Model {
    fn last(&self) -> Option<LogId> {
        self.log.last().map(|entry| entry.log_id).or(self.purged)
    }

    /// Something that the engine could ask for now.
    fn next(&self) -> Step {
        let term = self.vote.map_or(1, |vote| vote.leader_id.term);
        let next = self.last().map_or(0, |last| last.index + 1);
        let some = || (!self.log.is_empty()).then(|| fastrand::choice(&self.log).unwrap().log_id);
        match (fastrand::u32(..8), some()) {
            (0, _) => Step::Vote(Vote::new(term + 1, VoterId(fastrand::u64(1..4)))),
            (1, Some(_)) => {
                let keep = fastrand::usize(..self.log.len());
                let last = keep.checked_sub(1).map(|last| self.log[last].log_id);
                Step::Truncate(last.or(self.purged))
            }
            (2, Some(last)) => Step::Purge(last),
            (3, Some(last)) => {
                let last_membership = StoredMembership::default();
                let bytes = [fastrand::u8(..)].repeat(fastrand::usize(..9000));
                let meta = SnapshotMeta {
                    last_log_id: Some(last),
                    last_membership,
                };
                let image = Image {
                    version: 2,
                    bytes: bytes.into(),
                };
                Step::Snapshot(meta, image)
            }
            _ => {
                let count = fastrand::u64(1..6);
                Step::Append(
                    (next..next + count)
                        .map(|index| entry(term, index))
                        .collect(),
                )
            }
        }
    }

    fn apply(&mut self, step: &Step) {
        match step {
            Step::Vote(vote) => self.vote = Some(*vote),
            Step::Append(entries) => self.log.extend(entries.iter().cloned()),
            Step::Truncate(last) => self.log.retain(|entry| Some(entry.log_id) <= *last),
            Step::Purge(last) => {
                self.log.retain(|entry| entry.log_id > *last);
                self.purged = Some(*last);
            }
            Step::Snapshot(meta, image) => {
                if self.snapshot.as_ref().map(|(meta, _)| meta) != Some(meta) {
                    self.snapshot = Some((meta.clone(), image.clone()));
                }
            }
        }
    }

    async fn read(store: &mut Store) -> Self {
        let state = store.get_log_state().await.unwrap();
        let log = store.try_get_log_entries(0..).await.unwrap();
        let last = log.last().map(|entry| entry.log_id);
        assert_eq!(state.last_log_id, last.or(state.last_purged_log_id));
        Self {
            vote: store.read_vote().await.unwrap(),
            log,
            purged: state.last_purged_log_id,
            snapshot: store.load_snapshot().await.unwrap(),
        }
    }
}

async fn perform(store: &mut Store, step: Step) -> io::Result<()> {
    match step {
        Step::Vote(vote) => store.save_vote(&vote).await,
        Step::Append(entries) => {
            let appended = store.blocking_append(entries).await;
            appended.map_err(|error| io::Error::other(error.to_string()))
        }
        Step::Truncate(last) => store.truncate_after(last).await,
        Step::Purge(last) => store.purge(last).await,
        Step::Snapshot(meta, image) => Ok(store.save_snapshot(&meta, &image).await?),
    }
}

/// The disk fails after each number of writes in turn, then the power goes, and some of what was
/// not synced is there and some is not. What was acknowledged must be there, whole, and of the step
/// that failed all or nothing.
#[test]
fn what_was_acknowledged_survives_a_cut_between_any_two_writes() {
    simulate(1, async {
        for operations in 0..400 {
            fastrand::seed(operations / 40);
            let disk = Memory::new();
            let mut store = Store::in_memory(&disk, IDENTITY).unwrap();
            let mut model = Model::default();
            disk.fail_after(operations % 200);
            let doubt = loop {
                let step = model.next();
                let mut after = model.clone();
                after.apply(&step);
                if perform(&mut store, step).await.is_err() {
                    break after;
                }
                model = after;
            };
            let again = store.save_vote(&Vote::new(99, VoterId(1))).await;
            assert!(again.is_err(), "a store that has failed goes on");
            drop(store);
            disk.cut(fastrand::bool);
            let mut store = Store::in_memory(&disk, IDENTITY).unwrap();
            let found = Model::read(&mut store).await;
            assert!(
                found == model || found == doubt,
                "after {operations} operations"
            );
        }
    });
}

/// The same steps without faults, and a restart between any two of them.
#[test]
fn a_restart_changes_nothing() {
    simulate(2, async {
        let disk = Memory::new();
        let mut model = Model::default();
        for _ in 0..200 {
            let mut store = Store::in_memory(&disk, IDENTITY).unwrap();
            assert_eq!(Model::read(&mut store).await, model);
            let step = model.next();
            model.apply(&step);
            perform(&mut store, step).await.unwrap();
        }
    });
}

#[test]
fn a_message_holds_so_many_bytes() {
    simulate(3, async {
        let mut store = Store::in_memory(&Memory::new(), IDENTITY).unwrap();
        let large = |index| Entry {
            log_id: log_id(1, index),
            payload: EntryPayload::Normal(Command(vec![7; limits::COMMAND_BYTES_MAX])),
        };
        let entries: Vec<_> = (0..9).map(large).collect();
        store.append(entries, IOFlushed::noop()).await.unwrap();
        let some = store.limited_get_log_entries(2, 9).await.unwrap();
        assert_eq!((some.len(), some[0].log_id.index), (3, 2));
    });
}

fn hex(value: &impl serde::Serialize) -> String {
    let bytes = postcard::to_vec(value).unwrap();
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The engine's types are part of the format. Where one of these lines fails, a new engine writes
/// other bytes: raise [`FORMAT`] and [`crate::VERSION`], or convert.
#[test]
fn the_bytes_are_those_of_this_format() {
    let member = Member {
        name: "a".to_owned(),
        address: "b".to_owned(),
        witness: true,
    };
    let voters = vec![BTreeSet::from([VoterId(1)])];
    let membership = Membership::new(voters, BTreeMap::from([(VoterId(1), member)])).unwrap();
    let of = |payload| Entry {
        log_id: log_id(3, 4),
        payload,
    };
    let command = of(EntryPayload::Normal(Command(vec![1, 2])));
    let stored = StoredMembership::new(Some(log_id(3, 4)), membership.clone());
    let meta = SnapshotMeta {
        last_log_id: Some(log_id(3, 5)),
        last_membership: stored,
    };
    assert_eq!(hex(&Vote::new(3, VoterId(9))), "03010900");
    assert_eq!(hex(&of(EntryPayload::Blank)), "030400");
    assert_eq!(hex(&command), "030401020102");
    assert_eq!(
        hex(&of(EntryPayload::Membership(membership))),
        "03040201010101010161016201"
    );
    assert_eq!(hex(&meta), "0103050103040101010101016101620100");
}

#[test]
fn a_file_is_made_once_and_used_by_one() {
    simulate(4, async {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("voter.store");
        assert!(matches!(Store::open(&path), Err(StoreError::File { .. })));
        let mut store = Store::create(&path, IDENTITY).unwrap();
        assert!(matches!(
            Store::create(&path, IDENTITY),
            Err(StoreError::Exists { .. })
        ));
        assert!(matches!(Store::open(&path), Err(StoreError::InUse)));
        let vote = Vote::new(3, VoterId(7));
        store.save_vote(&vote).await.unwrap();
        drop(store);
        let mut store = Store::open(&path).unwrap();
        assert_eq!(store.identity(), IDENTITY);
        assert_eq!(store.read_vote().await.unwrap(), Some(vote));
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
    });
}

#[test]
fn a_store_of_another_format_is_refused_by_name() {
    let disk = Memory::new();
    let database = builder().create_with_backend(disk.session()).unwrap();
    let transaction = database.begin_write().unwrap();
    let facts: redb::TableDefinition<'_, &str, &[u8]> = redb::TableDefinition::new("facts");
    let format = 9_u32.to_be_bytes();
    transaction
        .open_table(facts)
        .unwrap()
        .insert("format", format.as_slice())
        .unwrap();
    transaction.commit().unwrap();
    drop(database);
    let error = Store::in_memory(&disk, IDENTITY).unwrap_err();
    assert!(matches!(error, StoreError::Format { found: 9 }), "{error}");
}
