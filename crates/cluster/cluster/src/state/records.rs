//! Shared records: encrypted documents that the database stores without interpreting them.
//! The exception is the list of shut-down SAN hosts, which is plain because the planner reads it.

use serde::{Deserialize, Serialize};

use super::State;
use crate::command::Refusal;
use crate::{check, limits};

/// A document that the nodes share, such as the list of users. The witness cannot decrypt it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Record {
    /// Starts at 1 and increases with each change.
    pub revision: u64,
    /// The content, encrypted with the nodes' key.
    pub sealed: String,
}

impl State {
    pub(super) fn set_record(
        &mut self,
        name: &str,
        expect: u64,
        sealed: &str,
    ) -> Result<(), Refusal> {
        check::name(name)?;
        let name = name.to_owned();
        if self.records.get(&name).map_or(0, |record| record.revision) != expect {
            return Err(Refusal::Stale { name });
        }
        if sealed.len() > limits::RECORD_BYTES_MAX {
            let (what, max) = (
                format!("bytes in the cluster's {name} record"),
                limits::RECORD_BYTES_MAX,
            );
            return Err(Refusal::TooMany { what, max });
        }
        if expect == 0 && self.records.len() >= limits::RECORDS_MAX {
            let (what, max) = ("shared records".to_owned(), limits::RECORDS_MAX);
            return Err(Refusal::TooMany { what, max });
        }
        let (revision, sealed) = (expect + 1, sealed.to_owned());
        self.records.insert(name, Record { revision, sealed });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, testing};

    fn set(state: &mut State, name: &str, expect: u64, sealed: &str) -> Result<(), Refusal> {
        let (name, sealed) = (name.to_owned(), sealed.to_owned());
        state
            .apply(
                0,
                &Command::SetRecord {
                    name,
                    expect,
                    sealed,
                },
            )
            .map(drop)
    }

    #[test]
    fn the_second_of_two_concurrent_writers_is_refused() {
        let mut state = testing::cluster(2);
        set(&mut state, "users", 0, "first").unwrap();
        assert!(matches!(
            set(&mut state, "users", 0, "second"),
            Err(Refusal::Stale { .. })
        ));
        assert_eq!(state.records["users"].sealed, "first");
        set(&mut state, "users", 1, "second").unwrap();
        assert_eq!(state.records["users"].revision, 2);
    }

    #[test]
    fn records_are_limited_and_need_their_feature_level() {
        let mut state = testing::cluster(2);
        assert!(
            set(
                &mut state,
                "large",
                0,
                &"x".repeat(limits::RECORD_BYTES_MAX + 1)
            )
            .is_err()
        );
        for index in 0..limits::RECORDS_MAX {
            set(&mut state, &format!("r{index}"), 0, "x").unwrap();
        }
        assert!(set(&mut state, "more", 0, "x").is_err());
        state.settings.feature_level = crate::OUTAGES;
        assert!(set(&mut state, "r0", 1, "y").is_err());
    }
}
