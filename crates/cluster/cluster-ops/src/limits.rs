//! Limits of cluster workflows.

use std::time::Duration;

/// How long a member that is put out is waited for to be done without.
pub(crate) const VOTE_TIME_MAX: Duration = Duration::from_secs(10);

/// Interval at which the set of voters is checked while a member is being removed.
pub(crate) const VOTERS_POLL: Duration = Duration::from_millis(100);

/// How long a restore waits for the added nodes before it starts the roles.
pub(crate) const RESTORED_NODES_TIME_MAX: Duration = Duration::from_secs(30);

/// How long the creation of a site waits for another owner of its address to answer.
pub(crate) const ADDRESS_PROBE_TIME: Duration = Duration::from_millis(600);

/// How many changes the task of an interrupted workflow lists.
pub(crate) const CHANGES_SHOWN: usize = 24;

/// How long the task of an interrupted workflow waits for quorum.
pub(crate) const OUTCOME_TIME_MAX: Duration = Duration::from_mins(10);

/// How long a new node may need to apply the log of the cluster database. With 500 VMs, that is thousands of entries.
pub(crate) const CATCH_UP_TIME_MAX: Duration = Duration::from_mins(5);

/// Pause between two requests to such a node.
pub(crate) const CATCH_UP_POLL: Duration = Duration::from_secs(1);

/// How long a workflow that is known to be incomplete waits for quorum to list its changes.
pub(crate) const OUTCOME_DETAILS_TIME: Duration = Duration::from_secs(30);

/// How long a new disk witness may take to receive the database, which has at most 32 MiB, and the nodes to log in.
pub(crate) const WITNESS_TIME_MAX: Duration = Duration::from_secs(30);

/// How long the role of a pool may take to start or stop. Its resources have shorter timeouts, so this expires only if no node starts or stops it.
pub(crate) const POOL_ROLE_TIME_MAX: Duration = Duration::from_mins(10);
