//! What clients saw, and whether one register behind them all could have answered so.
//!
//! The register is a list to which each write adds a number of its own. So the final list *is* the
//! order of all writes, and a read that saw `n` numbers stands between the `n`th and the next. What
//! is left to check is that this order agrees with real time, and that each answer agrees with the
//! list.

use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Seen {
    /// The write stands at this place.
    Written(u64),
    /// The write was refused for certain.
    Refused,
    /// The read saw so many numbers.
    Read(u64),
    /// Nobody knows.
    Unknown,
}

#[derive(Clone, Copy, Debug)]
struct Call {
    /// The number that is written, `None` for a read.
    number: Option<u64>,
    begun: usize,
    ended: usize,
    seen: Seen,
}

#[derive(Debug, Default)]
pub(super) struct History {
    calls: Vec<Call>,
    clock: usize,
}

impl History {
    fn tick(&mut self) -> usize {
        self.clock += 1;
        self.clock
    }

    /// A call begins. Returns its place in the history.
    pub(super) fn begin(&mut self, number: Option<u64>) -> usize {
        let begun = self.tick();
        self.calls.push(Call {
            number,
            begun,
            ended: usize::MAX,
            seen: Seen::Unknown,
        });
        self.calls.len() - 1
    }

    pub(super) fn end(&mut self, call: usize, seen: Seen) {
        let now = self.tick();
        self.calls[call].seen = seen;
        if seen != Seen::Unknown {
            self.calls[call].ended = now;
        }
    }

    pub(super) fn written(&self) -> usize {
        let written = self
            .calls
            .iter()
            .filter(|call| matches!(call.seen, Seen::Written(_)));
        written.count()
    }

    /// Compares with the final list.
    pub(super) fn check(&self, list: &[u64]) -> Result<(), String> {
        let mut places = BTreeMap::new();
        for (place, number) in list.iter().enumerate() {
            if let Some(first) = places.insert(*number, place as u64) {
                return Err(format!("{number} stands twice: at {first} and {place}"));
            }
        }
        let mut events = BTreeMap::new();
        for call in &self.calls {
            let place = call.number.and_then(|number| places.get(&number).copied());
            match call.seen {
                Seen::Written(seen) if place != Some(seen) => {
                    return Err(format!("a write is lost: {call:?} stands at {place:?}"));
                }
                Seen::Refused if place.is_some() => {
                    return Err(format!("{call:?} was refused and stands at {place:?}"));
                }
                _ => {}
            }
            // Writes stand on odd points, reads between them on even ones.
            let point = match call.seen {
                Seen::Read(count) => Some(2 * count),
                _ => place.map(|place| 2 * place + 1),
            };
            if let Some(point) = point {
                events.insert(call.begun, (true, point, call));
                events.insert(call.ended, (false, point, call));
            }
        }
        let mut passed = 0;
        for (begins, point, call) in events.values() {
            if *begins && *point < passed {
                return Err(format!(
                    "{call:?} did not see what had ended before: {passed}"
                ));
            }
            if !begins && call.ended != usize::MAX {
                passed = passed.max(*point);
            }
        }
        Ok(())
    }
}

#[test]
fn a_sound_history_passes() {
    let mut history = History::default();
    let (a, b) = (history.begin(Some(7)), history.begin(Some(8)));
    history.end(b, Seen::Written(0));
    let read = history.begin(None);
    history.end(a, Seen::Unknown);
    history.end(read, Seen::Read(1));
    history.check(&[8, 7]).unwrap();
    history.check(&[8]).unwrap();
}

#[test]
fn each_fault_is_seen() {
    let mut history = History::default();
    let a = history.begin(Some(7));
    history.end(a, Seen::Written(0));
    let refused = history.begin(Some(8));
    history.end(refused, Seen::Refused);
    assert!(history.check(&[]).is_err(), "lost");
    assert!(history.check(&[9, 7]).is_err(), "moved");
    assert!(history.check(&[7, 7]).is_err(), "doubled");
    assert!(history.check(&[7, 8]).is_err(), "refused, yet done");
    history.check(&[7]).unwrap();
    let stale = history.begin(None);
    history.end(stale, Seen::Read(0));
    assert!(history.check(&[7]).is_err(), "a stale read");
}

#[test]
fn a_read_from_the_future_is_seen() {
    let mut history = History::default();
    let read = history.begin(None);
    history.end(read, Seen::Read(1));
    let late = history.begin(Some(7));
    history.end(late, Seen::Unknown);
    assert!(history.check(&[7]).is_err());
}
