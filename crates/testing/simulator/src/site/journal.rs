//! The database as all see it, and whether what they were told could have come from a single one.
//!
//! Each voter applies the same commands at the same places of the log, and gives the same answers: this
//! log is the order of everything. What is left to check is that it agrees with real time and with what
//! callers were told: a command that was acknowledged stands in it once and with that answer, one that was
//! refused for certain does not, and nobody who asks later sees less.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::State;
use consensus::StateMachine;
use parking_lot::Mutex;

/// The real database, and how far it has come.
#[derive(Debug)]
pub(super) struct Database {
    pub(super) state: State,
    applied: u64,
    journal: Arc<Journal>,
}

impl Database {
    pub(super) fn new(journal: &Arc<Journal>) -> Self {
        Self {
            state: State::default(),
            applied: 0,
            journal: Arc::clone(journal),
        }
    }

    /// The place in the log of the last command that is seen here.
    pub(super) const fn applied(&self) -> u64 {
        self.applied
    }
}

impl StateMachine for Database {
    fn apply(&mut self, index: u64, command: &[u8]) -> Vec<u8> {
        let numbered = command.split_first_chunk::<8>();
        let (number, command) = numbered.map_or((0, command), |(number, command)| {
            (u64::from_be_bytes(*number), command)
        });
        let answer = StateMachine::apply(&mut self.state, index, command);
        self.applied = index;
        self.journal.apply(index, number, &answer);
        answer
    }

    fn version(&self) -> u32 {
        self.state.version()
    }

    fn snapshot(&self) -> Vec<u8> {
        let applied = self.applied.to_be_bytes();
        [&applied[..], &self.state.snapshot()].concat()
    }

    fn restore(&mut self, version: u32, image: &[u8]) -> Result<(), String> {
        let parts = image.split_first_chunk::<8>();
        let (applied, image) = parts.ok_or("it is cut short")?;
        self.state.restore(version, image)?;
        self.applied = u64::from_be_bytes(*applied);
        Ok(())
    }
}

/// What a caller was told.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Told {
    /// The command was carried out, with this answer.
    Done(Vec<u8>),
    /// It was not, and never will be.
    Refused,
    /// Of a read: the place in the log up to which it has seen all.
    Seen(u64),
    /// Nobody knows.
    Nothing,
}

#[derive(Debug)]
struct Call {
    begun: u64,
    ended: u64,
    told: Told,
}

/// All calls, and the log.
#[derive(Debug, Default)]
pub(super) struct Journal {
    inside: Mutex<Inside>,
}

#[derive(Debug, Default)]
struct Inside {
    /// Number of the call and answer, by place.
    log: BTreeMap<u64, (u64, Vec<u8>)>,
    /// Call `n` at place `n - 1`.
    calls: Vec<Call>,
    clock: u64,
    /// Places at which voters did not agree.
    apart: Vec<u64>,
}

impl Inside {
    fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }
}

impl Journal {
    fn apply(&self, index: u64, number: u64, answer: &[u8]) {
        let mut inside = self.inside.lock();
        let entry = (number, answer.to_vec());
        let known = inside.log.entry(index).or_insert_with(|| entry.clone());
        if *known != entry {
            inside.apart.push(index);
        }
    }

    /// A call begins; its number.
    pub(super) fn begin(&self) -> u64 {
        let mut inside = self.inside.lock();
        let begun = inside.tick();
        inside.calls.push(Call {
            begun,
            ended: u64::MAX,
            told: Told::Nothing,
        });
        inside.calls.len() as u64
    }

    /// Its caller is told what came of it.
    pub(super) fn end(&self, number: u64, told: Told) {
        let mut inside = self.inside.lock();
        let now = inside.tick();
        if let Some(call) = inside.calls.get_mut(number as usize - 1) {
            if told != Told::Nothing {
                call.ended = now;
            }
            call.told = told;
        }
    }

    /// Commands that are in the log.
    pub(super) fn commands(&self) -> u64 {
        self.inside.lock().log.len() as u64
    }

    /// The first thing that no single database would have told.
    pub(super) fn check(&self) -> Result<(), String> {
        let inside = self.inside.lock();
        if let Some(index) = inside.apart.first() {
            return Err(format!("two voters have applied place {index} differently"));
        }
        let mut places = BTreeMap::new();
        for (index, (number, answer)) in &inside.log {
            if let Some((first, _)) = places.insert(*number, (*index, answer)) {
                return Err(format!(
                    "call {number} stands twice: at {first} and {index}"
                ));
            }
        }
        let mut events = BTreeMap::new();
        for (number, call) in (1..).zip(&inside.calls) {
            let place = places.get(&number);
            match (&call.told, place) {
                (Told::Done(told), Some((_, answer))) if told == *answer => {}
                (Told::Done(_), _) => {
                    return Err(format!(
                        "call {number} was acknowledged and stands at {place:?}"
                    ));
                }
                (Told::Refused, Some(place)) => {
                    return Err(format!("call {number} was refused and stands at {place:?}"));
                }
                _ => {}
            }
            // Commands stand on even points, reads behind them on odd ones.
            let point = match call.told {
                Told::Seen(index) => Some(2 * index + 1),
                _ => place.map(|(index, _)| 2 * index),
            };
            if let Some(point) = point {
                events.insert(call.begun, (true, point, number));
                events.insert(call.ended, (false, point, number));
            }
        }
        in_time(&events)
    }
}

/// Whether nobody begins behind a point that somebody before it has come to. By time: whether a call begins,
/// its point, its number.
fn in_time(events: &BTreeMap<u64, (bool, u64, u64)>) -> Result<(), String> {
    let mut passed = (0, 0);
    for (time, (begins, point, number)) in events {
        if *begins && *point < passed.0 {
            let (before, point) = (passed.1, point / 2);
            return Err(format!(
                "call {number} did not see what had ended before it: it stands at {point}, call {before} \
                 at {}",
                passed.0 / 2
            ));
        }
        if !begins && *time != u64::MAX {
            passed = passed.max((*point, *number));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn done() -> Told {
        Told::Done(b"done".to_vec())
    }

    #[test]
    fn a_sound_history_passes() {
        let journal = Journal::default();
        let (a, b, lost) = (journal.begin(), journal.begin(), journal.begin());
        journal.apply(3, b, b"done");
        journal.end(b, done());
        let read = journal.begin();
        journal.apply(5, a, b"done");
        journal.end(read, Told::Seen(3));
        journal.end(a, done());
        journal.end(lost, Told::Nothing);
        journal.check().unwrap();
        journal.apply(3, b, b"done");
        journal.apply(9, lost, b"done");
        journal.check().unwrap();
    }

    #[test]
    fn each_fault_is_seen() {
        let faulty = |story: fn(&Journal)| {
            let journal = Journal::default();
            let first = journal.begin();
            journal.apply(1, first, b"done");
            journal.end(first, done());
            journal.check().unwrap();
            story(&journal);
            journal.check().unwrap_err()
        };
        let stale = faulty(|journal| {
            let read = journal.begin();
            journal.end(read, Told::Seen(0));
        });
        assert!(stale.contains("did not see"), "{stale}");
        faulty(|journal| {
            let lost = journal.begin();
            journal.end(lost, done());
        });
        faulty(|journal| {
            let refused = journal.begin();
            journal.end(refused, Told::Refused);
            journal.apply(2, refused, b"done");
        });
        faulty(|journal| journal.apply(2, 1, b"done"));
        faulty(|journal| journal.apply(1, 7, b"done"));
        faulty(|journal| {
            let (early, late) = (journal.begin(), journal.begin());
            journal.end(early, Told::Seen(4));
            let next = journal.begin();
            journal.apply(4, next, b"");
            journal.end(late, Told::Nothing);
        });
    }
}
