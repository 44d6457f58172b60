//! Hot-plug and disk mirroring.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Command;
use crate::command::{Done, Node, commands};

commands! {
    /// Lists the children and properties of an object.
    "qom-list" ListObject {
        /// Object path.
        path: &'static str
    } -> Vec<Property>;
    /// Asks the guest to release a device. QEMU removes the device when the guest has done so.
    "device_del" Unplug {
        /// Device ID.
        id: String
    } -> Done;
    /// Removes the host's side of a NIC.
    "netdev_del" DeleteNetdev {
        /// Netdev ID.
        id: String
    } -> Done;
    /// Sets the link state that the guest sees on a NIC.
    "set_link" SetLink {
        /// Device ID.
        name: String,
        /// Whether the NIC has a link.
        up: bool
    } -> Done;
    /// Removes an unused block node.
    "blockdev-del" DeleteNode {
        /// Node name.
        node_name: String
    } -> Done;
    /// Replaces the options and the child of a block node, after its requests have completed.
    "blockdev-reopen" Reopen {
        /// All options of the node.
        options: [Value; 1]
    } -> Done;
    /// Moves an unused block node to another thread.
    "x-blockdev-set-iothread" SetIoThread {
        /// Node name.
        node_name: String,
        /// The I/O thread, or `None` for the main loop.
        iothread: Option<String>
    } -> Done;
    /// Lists the drives.
    "query-block" QueryDrives {} -> Vec<BlockDrive>;
    /// Runs a command of the human monitor.
    "human-monitor-command" Human {
        /// The command.
        command_line: String
    } -> String;
    /// Starts a job that keeps copying one block node to another.
    "blockdev-mirror" StartMirror {
        /// Job ID.
        job_id: String,
        /// Source node.
        device: String,
        /// Target node.
        target: String,
        /// The data to copy, such as `full`.
        sync: &'static str,
        /// `write-blocking` sends each guest write to both nodes.
        copy_mode: &'static str,
        /// Bytes per second, or 0.
        speed: u64,
        /// Whether the drive switches to the target without [`FinalizeJob`].
        auto_finalize: bool,
        /// Whether the job disappears when it ends.
        auto_dismiss: bool
    } -> Done;
    /// Lists the block jobs.
    "query-block-jobs" QueryBlockJobs {} -> Vec<BlockJob>;
    /// Changes the rate limit of a block job.
    "block-job-set-speed" SetJobSpeed {
        /// Job ID.
        device: String,
        /// Bytes per second, or 0.
        speed: u64
    } -> Done;
    /// Tells a `ready` mirror to copy the rest and flush the target.
    "job-complete" CompleteJob {
        /// Job ID.
        id: String
    } -> Done;
    /// Lets a `pending` job take effect.
    "job-finalize" FinalizeJob {
        /// Job ID.
        id: String
    } -> Done;
    /// Ends a job without effect.
    "job-cancel" CancelJob {
        /// Job ID.
        id: String
    } -> Done;
    /// Closes network connections for good, so that their requests fail.
    "yank" Yank {
        /// The users of the connections.
        instances: Vec<Value>
    } -> Done;
}

/// Adds a device, as `-device` does.
#[derive(Clone, Debug, Serialize)]
#[serde(transparent)]
pub struct AddDevice(pub Value);

impl Command for AddDevice {
    const NAME: &'static str = "device_add";
    type Answer = Done;
}

/// Adds the host's side of a NIC, as `-netdev` does.
#[derive(Clone, Debug, Serialize)]
#[serde(transparent)]
pub struct AddNetdev(pub Value);

impl Command for AddNetdev {
    const NAME: &'static str = "netdev_add";
    type Answer = Done;
}

/// Sets the I/O limits of a drive. Unlike other commands, this one has underscores in its arguments.
#[derive(Clone, Debug, Serialize)]
#[serde(transparent)]
pub struct Throttle(pub Value);

impl Command for Throttle {
    const NAME: &'static str = "block_set_io_throttle";
    type Answer = Done;
}

/// A child or property of an object.
#[derive(Clone, Debug, Deserialize)]
pub struct Property {
    /// Its name.
    pub name: String,
    /// Its type, such as `child<iothread>`.
    #[serde(default)]
    pub r#type: String,
}

/// A drive.
#[derive(Clone, Debug, Deserialize)]
pub struct BlockDrive {
    /// The node that the drive uses.
    pub inserted: Option<Node>,
    /// `ok`, or why a request has paused the guest: `nospace` or `failed`.
    #[serde(default, rename = "io-status")]
    pub io_status: String,
}

/// A block job.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct BlockJob {
    /// Job ID.
    pub device: String,
    /// Such as `running`, `ready`, `pending` or `concluded`.
    pub status: String,
    /// Bytes done.
    pub offset: u64,
    /// Estimated bytes in all.
    pub len: u64,
    /// Why the job failed.
    pub error: Option<String>,
}
