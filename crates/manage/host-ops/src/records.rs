//! Changes the shared records of the cluster.

use api::{Code, Problem, Result};
use node::records::RecordError;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{HostOps, cluster_problem};

/// Attempts to change a record while other requests change it too.
const ATTEMPTS: usize = 8;

/// Changes a record. `edit` runs again if another change came first.
pub async fn edit<T: Default + DeserializeOwned + Serialize + Sync>(
    ops: &HostOps,
    name: &str,
    edit: impl Fn(&mut T) -> Result<()>,
) -> Result<()> {
    let node = ops.node()?;
    for attempt in 1..=ATTEMPTS {
        let (revision, mut content) = node.record(name).map_err(problem)?;
        edit(&mut content)?;
        match Box::pin(node.set_record(name, revision, &content)).await {
            Ok(()) => break,
            Err(RecordError::Conflict(_)) if attempt < ATTEMPTS => {}
            Err(error) => return Err(problem(error)),
        }
    }
    Ok(())
}

/// The API's error for a record that cannot be read or written.
pub fn problem(error: RecordError) -> Problem {
    match error {
        RecordError::Ask(error) => cluster_problem(error),
        RecordError::Conflict(_) => Problem::new(Code::Busy, error.to_string()).next("try again"),
        RecordError::Unreadable(_) => tasks::internal(&error),
    }
}
