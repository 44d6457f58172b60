//! Work that goes on after its command is answered, and the nodes of the block layer that it is about: a machine's memory is
//! written into a file of QEMU's own (qcow2), and read from there.

use serde::Deserialize;
use serde_json::Value;

use crate::command::{Done, commands};

commands! {
    /// What is being done.
    "query-jobs" QueryJobs {} -> Vec<Job>;
    /// Forgets a job that has ended.
    "job-dismiss" Dismiss {
        /// Its name.
        id: String
    } -> Done;
    /// Makes an image: a job.
    "blockdev-create" CreateImage {
        /// The job's name.
        job_id: &'static str,
        /// The format, the node that it is made on, and its size.
        options: Value
    } -> Done;
    /// Removes a node of the block layer, with everything written.
    "blockdev-del" RemoveNode {
        /// Its name.
        node_name: &'static str
    } -> Done;
    /// Writes the memory and the state of the devices: a job. The guest has to stand still.
    "snapshot-save" SaveMemory {
        /// The job's name.
        job_id: &'static str,
        /// The snapshot's name.
        tag: &'static str,
        /// The node that they go to.
        vmstate: &'static str,
        /// The nodes that the snapshot is of.
        devices: Vec<&'static str>
    } -> Done;
    /// Reads them: a job. The guest stands still afterwards.
    "snapshot-load" LoadMemory {
        /// The job's name.
        job_id: &'static str,
        /// The snapshot's name.
        tag: &'static str,
        /// The node that they come from.
        vmstate: &'static str,
        /// The nodes that the snapshot is of.
        devices: Vec<&'static str>
    } -> Done;
}

/// A job.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(default, rename_all = "kebab-case")]
pub struct Job {
    /// Its name.
    pub id: String,
    /// `concluded` once it has ended.
    pub status: String,
    /// Why it failed.
    pub error: Option<String>,
}

impl Job {
    /// Whether it has ended, well or not.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.status == "concluded"
    }
}

/// Adds a node to the block layer, as `-blockdev` does.
#[derive(Clone, Debug, serde::Serialize)]
#[serde(transparent)]
pub struct AddNode(pub Value);

impl crate::Command for AddNode {
    const NAME: &'static str = "blockdev-add";
    type Answer = Done;
}
