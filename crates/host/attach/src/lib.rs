//! How LUNs become the disks of a host.
//!
//! A supervisor keeps one keeper for each attachment. It goes one of the [`ways`]: a process of ours
//! that holds the sessions ([`process`]), or the kernel's own iSCSI, which needs none.
//!
//! Disks of a failover cluster ([`owned`]) have such processes, too, and no keeper: where they run is the
//! cluster's to decide.

#![forbid(unsafe_code)]

pub mod control;
pub mod disks;
mod fence;
mod finder;
mod kernel;
pub mod limits;
mod older;
pub mod owned;
pub mod owner;
pub mod process;
mod remains;
mod reserved;
pub mod status;
mod supervisor;
mod talk;
mod tool;
mod until;
pub mod wanted;
pub mod ways;

pub use attach_config::{ConfigError, check, config, initiator_name};
pub use finder::{FindError, Finder, Proven};
pub use initiator::limits::PATHS_MAX;
pub use owner::{Owner, Refusal};
pub use supervisor::{Change, Options, OrderError, SecretOf, Supervisor};
pub use tool::ToolError;

/// The name of an attachment's vhost-user socket, which is next to its NBD socket.
pub const VHOST_USER_SOCKET: &str = "vhost.sock";
