//! Why the database refuses a command.

use serde::{Deserialize, Serialize};

/// Why nothing was changed.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
#[serde(rename_all = "kebab-case", tag = "because")]
pub enum Refusal {
    /// It cannot be read.
    #[error(
        "the cluster cannot read a command from a different release: upgrade all nodes to the same release"
    )]
    Form,
    /// There is no such thing.
    #[error("{what} {name} does not exist")]
    Unknown {
        /// A node, a role ….
        what: String,
        /// Its name.
        name: String,
    },
    /// There is one already.
    #[error("{what} {name} already exists")]
    Exists {
        /// A node, a role ….
        what: String,
        /// Its name.
        name: String,
    },
    /// It makes no sense.
    #[error("{about}: {why}")]
    Senseless {
        /// Current phase.
        about: String,
        /// Why not.
        why: String,
    },
    /// Something else needs it.
    #[error("{}", needed(name, by))]
    Needed {
        /// What was to go.
        name: String,
        /// What needs it, or a whole message that starts with "cannot".
        by: String,
    },
    /// What it was decided for does not hold any more.
    #[error("the state of {name} changed during the request")]
    Stale {
        /// A node or role.
        name: String,
    },
    /// Somebody has changed what the cluster is since the asker has looked.
    #[error("another administrator changed the cluster configuration during the request")]
    Changed,
    /// As many as there may be.
    #[error("too many {what}: the limit is {max}")]
    TooMany {
        /// Of what.
        what: String,
        /// How many.
        max: usize,
    },
}

/// The text of [`Refusal::Needed`]. A leader of an earlier release always sends a noun phrase in `by`.
fn needed(name: &str, by: &str) -> String {
    match by.starts_with("cannot ") {
        true => by.to_owned(),
        false => format!("{name} is in use by {by}"),
    }
}
