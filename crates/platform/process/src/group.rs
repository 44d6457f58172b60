//! A child that leads a process group, which is killed unless the child is waited for.

use std::io;
use std::process::ExitStatus;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Child;

/// Kills the child's process group when dropped before the child has been reaped.
pub(crate) struct Group(pub(crate) Child);

impl Group {
    pub(crate) fn kill(&self) {
        // A reaped child has no ID, so a reused ID is never signalled.
        let id = self.0.id().and_then(|id| i32::try_from(id).ok());
        if let Some(leader) = id.and_then(Pid::from_raw) {
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Waits for a child that the caller spawned as the leader of a process group. Dropping the future kills the group.
///
/// # Errors
/// The system cannot wait for the child.
pub fn wait(child: Child) -> impl Future<Output = io::Result<ExitStatus>> {
    let group = Group(child);
    async move {
        let mut group = group;
        group.0.wait().await
    }
}
