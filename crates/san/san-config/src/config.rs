//! The SAN's part of the settings document.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::chap::{Authentication, ChapAccount};
use crate::device::Device;
use crate::portal::{Isns, Portal};
use crate::target::Target;

/// Settings of the iSCSI service.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Eq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Portals: the addresses that accept iSCSI connections. At most 256.
    #[serde(rename = "portal", skip_serializing_if = "Vec::is_empty")]
    pub portals: Vec<Portal>,
    /// Devices: the storage behind LUNs. At most 4096.
    #[serde(rename = "device", skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<Device>,
    /// CHAP accounts that initiators and targets authenticate with. At most 4096.
    #[serde(rename = "chap", skip_serializing_if = "Vec::is_empty")]
    pub accounts: Vec<ChapAccount>,
    /// Targets with their LUNs and access rules. At most 1024.
    #[serde(rename = "target", skip_serializing_if = "Vec::is_empty")]
    pub targets: Vec<Target>,
    /// CHAP authentication for discovery sessions. Default: no authentication.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub discovery: Option<Authentication>,
    /// iSNS server to register portals and targets with. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub isns: Option<Isns>,
    /// Addresses (URLs) of the service's own console, which initiators can tell a person. No setting: whoever starts
    /// the service knows where people reach it.
    #[serde(skip)]
    pub management: Vec<String>,
}

impl Config {
    /// The device of this name.
    pub fn device(&self, name: &str) -> Option<&Device> {
        self.devices.iter().find(|device| device.name == name)
    }
}
