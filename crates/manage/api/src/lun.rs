//! Creating a LUN with everything that it needs, and connecting to it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Secret;
use crate::request::NewDevice;
use crate::task::Task;

/// A new device, and the target, access rules and CHAP account that make it a LUN.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct LunSetup {
    /// The device to create.
    pub device: NewDevice,
    /// IQN of the target.
    pub target: String,
    /// Create the target. Otherwise it must exist, and initiators that are new to it see only the new LUN.
    pub new_target: Option<NewTarget>,
    /// Names of the allowed initiators, with `*` and `?` as wildcards. Default: all in `networks`.
    #[serde(default)]
    pub initiators: Vec<String>,
    /// Allow logins only from these networks.
    #[serde(default)]
    pub networks: Vec<String>,
    /// Require CHAP.
    pub chap: Option<LunChap>,
    /// The name or address of this host in the commands, for a portal that listens on all addresses.
    pub host: Option<String>,
}

/// The target of a [`LunSetup`].
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewTarget {
    /// A descriptive name.
    pub alias: Option<String>,
    /// Allow several initiators to log in at once. Default: true.
    pub allow_multiple: Option<bool>,
}

/// The CHAP account of a [`LunSetup`]. It is created if it does not exist.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct LunChap {
    /// User name.
    pub user: String,
    /// Refuse an existing account.
    #[serde(default)]
    pub new: bool,
    /// The secret of a new account. Default: a generated one.
    pub secret: Option<Secret>,
}

/// A LUN that exists once its task is complete.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct LunCreation {
    /// Creates everything in one change of the settings.
    pub task: Task,
    /// LUN number.
    pub lun: u16,
    /// The allowed initiators.
    pub initiators: Vec<String>,
    /// The CHAP user that they log in as.
    pub chap_user: Option<String>,
    /// That user's secret, if it was generated. It is not shown again.
    pub chap_secret: Option<Secret>,
    /// What may not work as the user expects.
    pub warnings: Vec<String>,
    /// How to connect.
    pub connection: Connection,
}

/// Selects the commands that connect to a target.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct ConnectionQuery {
    /// LUN number. Default: 0.
    pub lun: u16,
    /// CHAP user.
    pub user: Option<String>,
    /// See [`LunSetup::host`].
    pub host: Option<String>,
}

/// The commands that connect an initiator to a target. `THE SECRET` stands for a CHAP secret that is not known.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct Connection {
    /// The portals through which initiators reach the target, as `HOST:PORT`.
    pub portals: Vec<String>,
    /// What would keep an initiator from connecting.
    pub warnings: Vec<String>,
    /// For open-iscsi.
    pub linux: Vec<String>,
    /// For PowerShell.
    pub windows: Vec<String>,
    /// For ESXi.
    pub esxi: Vec<String>,
    /// For Sanctum's initiator.
    pub sanctum: Vec<String>,
}
