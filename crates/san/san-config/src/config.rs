//! The SAN's part of the settings document.

use serde::{Deserialize, Serialize};

use crate::chap::{Authentication, ChapAccount};
use crate::device::Device;
use crate::portal::{Isns, Portal};
use crate::target::Target;

/// Everything the iSCSI service serves.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Addresses that accept connections.
    #[serde(rename = "portal", skip_serializing_if = "Vec::is_empty")]
    pub portals: Vec<Portal>,
    /// What backs LUNs.
    #[serde(rename = "device", skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<Device>,
    /// Named accounts that initiators and targets prove themselves with.
    #[serde(rename = "chap", skip_serializing_if = "Vec::is_empty")]
    pub accounts: Vec<ChapAccount>,
    /// Targets with their LUNs and rules.
    #[serde(rename = "target", skip_serializing_if = "Vec::is_empty")]
    pub targets: Vec<Target>,
    /// Who may ask which targets there are.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub discovery: Option<Authentication>,
    /// A name server that is told of portals and targets.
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
