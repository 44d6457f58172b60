//! The SAN's settings: portals, devices, CHAP accounts, targets and access rules.
//!
//! These types are part of the settings document and of the API. They hold the names of secrets,
//! never their values. Their doc comments are the descriptions in the OpenAPI document.

use std::collections::HashMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backing::{Backing, CacheMode};
use crate::limits;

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

/// An address and port that accepts iSCSI connections.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Portal {
    /// Name used by targets and rules.
    pub name: String,
    /// Address listened on; IPv4 or IPv6. With `interface`, the interface must hold it.
    pub address: IpAddr,
    /// TCP port; 3260 unless told otherwise.
    #[serde(default = "Portal::default_port")]
    pub port: u16,
    /// Binds to one network interface (SO_BINDTODEVICE) when given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interface: Option<String>,
    /// Target portal group tag, 1 to 65535; portals of one group form one target port.
    #[serde(default = "Portal::default_group")]
    pub group: u16,
    /// Listening or not.
    #[serde(default = "yes")]
    pub enabled: bool,
    /// Takes no new sessions; those that are there are asked to log out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain: Option<Drain>,
}

/// How a portal is emptied.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Drain {
    /// Address and port where initiators are sent meanwhile. They are refused for now where it is absent, and go on over
    /// their other paths.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub to: Option<SocketAddr>,
    /// Time that initiators have to log out, in seconds, 1 to 3600; then they are dropped.
    #[serde(skip_serializing_if = "Drain::is_usual")]
    pub seconds: u16,
}

impl Drain {
    const USUAL: u16 = 10;

    #[expect(
        clippy::trivially_copy_pass_by_ref,
        reason = "serde hands over a reference"
    )]
    const fn is_usual(seconds: &u16) -> bool {
        *seconds == Self::USUAL
    }
}

impl Default for Drain {
    fn default() -> Self {
        Self {
            to: None,
            seconds: Self::USUAL,
        }
    }
}

/// An iSNS server (RFC 4171).
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Isns {
    /// Address and port; 3205 is the protocol's own.
    #[schemars(with = "String")]
    pub server: SocketAddr,
    /// What this host is called there, 1 to 255 bytes; its host name unless given. No other host may have the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entity: Option<String>,
}

impl Portal {
    /// One that listens, with everything else at its default.
    pub fn new(name: impl Into<String>, address: SocketAddr) -> Self {
        Self {
            name: name.into(),
            address: address.ip(),
            port: address.port(),
            interface: None,
            group: Self::default_group(),
            enabled: true,
            drain: None,
        }
    }

    const fn default_port() -> u16 {
        3260
    }

    const fn default_group() -> u16 {
        1
    }

    /// Address and port together.
    pub const fn socket_address(&self) -> SocketAddr {
        SocketAddr::new(self.address, self.port)
    }
}

/// A device: what backs a LUN.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Device {
    /// Name used by LUNs.
    pub name: String,
    /// What it is and where.
    #[serde(flatten)]
    pub backing: Backing,
    /// Cache mode; changeable at run time.
    #[serde(default)]
    pub cache: CacheMode,
    /// In write-back: bytes written that may wait in memory to be made stable, 32 MiB to 64 GiB. An
    /// initiator that writes faster than the disk is slowed from half of that on.
    #[serde(
        default = "Device::default_cache_limit",
        skip_serializing_if = "Device::is_default_cache_limit"
    )]
    pub cache_limit: u64,
    /// Told to initiators as RMB; the medium can be ejected and loaded.
    #[serde(default)]
    pub removable: bool,
    /// Several operations at once (the default), or one at a time.
    #[serde(default = "yes")]
    pub asynchronous: bool,
    /// Operations at once in the asynchronous mode, 1 to 1024; past it commands wait, then TASK SET FULL.
    #[serde(default = "Device::default_depth")]
    pub queue_depth: u16,
    /// Tell initiators of physical blocks larger than the logical ones (the default). Some
    /// hypervisors refuse disks with such blocks.
    #[serde(default = "yes", skip_serializing_if = "is_yes")]
    pub physical_blocks: bool,
    /// What is stored is encrypted: name of the secret that holds the key. Each device has a key of its own, and keeps it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<String>,
    /// Whom persistent reservations belong to: an initiator's port, or the initiator.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reservations_by: ReservationsBy,
    /// Claim SPC-3 in place of SPC-4, for old hosts that refuse what is newer.
    #[serde(default, skip_serializing_if = "is_default")]
    pub spc3: bool,
    /// Of an image that gets its space as it is written: initiators and the operator are warned when its file system
    /// has less than so many bytes to give. 0: never.
    #[serde(default, skip_serializing_if = "is_default")]
    pub space_threshold: u64,
}

/// Whom persistent reservations belong to.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReservationsBy {
    /// Initiator name and ISID, as SCSI has it.
    #[default]
    Port,
    /// The name alone, for hosts that log in with another ISID each time.
    Initiator,
}

impl fmt::Display for ReservationsBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Port => "port",
            Self::Initiator => "initiator",
        })
    }
}

impl Device {
    const fn default_depth() -> u16 {
        limits::QUEUE_DEPTH_DEFAULT
    }

    const fn default_cache_limit() -> u64 {
        limits::CACHE_LIMIT_DEFAULT
    }

    #[expect(
        clippy::trivially_copy_pass_by_ref,
        reason = "serde hands over a reference"
    )]
    const fn is_default_cache_limit(bytes: &u64) -> bool {
        *bytes == limits::CACHE_LIMIT_DEFAULT
    }

    /// A device with everything else at its default.
    pub fn new(name: impl Into<String>, backing: Backing) -> Self {
        Self {
            name: name.into(),
            backing,
            cache: CacheMode::None,
            cache_limit: Self::default_cache_limit(),
            removable: false,
            asynchronous: true,
            queue_depth: Self::default_depth(),
            physical_blocks: true,
            encryption: None,
            reservations_by: ReservationsBy::Port,
            spc3: false,
            space_threshold: 0,
        }
    }
}

/// An account for CHAP.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ChapAccount {
    /// CHAP_N, 1 to 255 bytes.
    pub user: String,
    /// Name of the secret in the secrets store.
    pub secret: String,
}

/// Who must prove what at login.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Authentication {
    /// Accounts (by user) that an initiator may use. Empty: no authentication asked.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accounts: Vec<String>,
    /// Account (by user) with which the target proves itself when asked to (mutual CHAP).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mutual: Option<String>,
    /// An initiator that does not ask for the target's proof is refused.
    pub mutual_required: bool,
    /// Hashes allowed, best first. Empty: all, SHA3-256 first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub algorithms: Vec<ChapAlgorithm>,
}

/// CHAP hashes under their IANA numbers.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ChapAlgorithm {
    /// CHAP_A=5; the only one ESXi and Windows speak.
    Md5,
    /// CHAP_A=6.
    Sha1,
    /// CHAP_A=7.
    Sha256,
    /// CHAP_A=8.
    #[serde(rename = "sha3-256")]
    Sha3_256,
}

/// An iSCSI target.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Target {
    /// The iSCSI name (iqn., eui. or naa.), normalized to lower case.
    pub name: String,
    /// A word for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alias: Option<String>,
    /// "Allow multiple concurrent connections (clustering)". Off: a second initiator is refused.
    #[serde(default = "yes")]
    pub allow_multiple: bool,
    /// TCP connections that one session may have, 1 to 16 (MC/S).
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub max_connections: u16,
    /// Highest error recovery level, for initiators that ask for one: 0 to 2.
    #[serde(default, skip_serializing_if = "is_default")]
    pub error_recovery_level: u8,
    /// Portals (by name) it answers on. Empty: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub portals: Vec<String>,
    /// Where initiators are sent at login; the first that matches decides.
    #[serde(default, rename = "redirect", skip_serializing_if = "Vec::is_empty")]
    pub redirects: Vec<Redirect>,
    /// Proof asked of initiators; the first matching access rule may have its own.
    #[serde(default)]
    pub authentication: Authentication,
    /// Initiators may change the access states of portal groups themselves (explicit ALUA).
    #[serde(default, skip_serializing_if = "is_default")]
    pub explicit_alua: bool,
    /// Portal groups that are not simply the way to go (ALUA).
    #[serde(default, rename = "group", skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<PortalGroup>,
    /// Its LUNs.
    #[serde(default, rename = "lun", skip_serializing_if = "Vec::is_empty")]
    pub luns: Vec<Lun>,
    /// Ordered; the first that matches decides. No match: denied.
    #[serde(default, rename = "access", skip_serializing_if = "Vec::is_empty")]
    pub access: Vec<AccessRule>,
}

impl Target {
    /// One without LUNs that nobody may use yet, with everything else at its default.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            alias: None,
            allow_multiple: true,
            max_connections: one(),
            error_recovery_level: 0,
            portals: Vec::new(),
            redirects: Vec::new(),
            authentication: Authentication::default(),
            explicit_alua: false,
            groups: Vec::new(),
            luns: Vec::new(),
            access: Vec::new(),
        }
    }

    /// Whether the target is served on the named portal.
    pub fn answers_on(&self, portal: &str) -> bool {
        self.portals.is_empty() || self.portals.iter().any(|name| name == portal)
    }

    /// The target's LUNs, indexed by number.
    pub fn luns_by_number(&self) -> HashMap<u16, &Lun> {
        self.luns.iter().map(|lun| (lun.number, lun)).collect()
    }
}

/// Sends initiators to another address of the target, on this host or another one, when they log in.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Redirect {
    /// Portal (by name) whose initiators are sent; all unless given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub portal: Option<String>,
    /// Address and port where they go. Who has come there already is let in.
    #[schemars(with = "String")]
    pub to: SocketAddr,
    /// They are told to remember it; otherwise they ask here again the next time.
    #[serde(default)]
    pub permanent: bool,
}

/// How initiators find a target's LUNs through one portal group.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PortalGroup {
    /// Its tag.
    pub tag: u16,
    /// Its access state.
    #[serde(default)]
    pub state: AccessState,
    /// To be preferred to other groups of the same state.
    #[serde(default, skip_serializing_if = "is_default")]
    pub preferred: bool,
}

/// Asymmetric access states of SPC-4.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum AccessState {
    /// The way to go.
    #[default]
    ActiveOptimized,
    /// Works, and is taken when there is no better one.
    ActiveNonOptimized,
    /// Takes no reads and writes until it becomes active.
    Standby,
    /// Not to be used: initiators go elsewhere.
    Unavailable,
    /// Out of service.
    Offline,
    /// About to change: initiators wait.
    Transitioning,
}

/// A device exposed under a target.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Lun {
    /// Number, 0 to 16383.
    pub number: u16,
    /// Device by name. One device backs one LUN.
    pub device: String,
    /// Nobody writes through this LUN.
    #[serde(default)]
    pub read_only: bool,
}

/// Initiator × network × portal → allow, deny or read-only.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct AccessRule {
    /// Initiator name with `*` and `?`.
    #[serde(default = "any")]
    pub initiator: String,
    /// Where it comes from; any network unless given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub network: Option<IpNet>,
    /// Portal (by name) it comes in through; any unless given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub portal: Option<String>,
    /// What follows.
    pub action: Action,
    /// The LUNs it sees, under the numbers it sees; all under their own numbers unless given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub luns: Option<Vec<LunMapping>>,
    /// Proof asked of these initiators in place of the target's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authentication: Option<Authentication>,
}

/// One line of a per-initiator LUN map.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct LunMapping {
    /// The number the initiator sees.
    pub seen: u16,
    /// The target's LUN behind it.
    pub lun: u16,
}

/// What a rule decides.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// Full access.
    Allow,
    /// No access; the target is not even shown in discovery.
    Deny,
    /// Reads only.
    ReadOnly,
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Allow => "allow",
            Self::Deny => "deny",
            Self::ReadOnly => "read-only",
        })
    }
}

const fn yes() -> bool {
    true
}

const fn one() -> u16 {
    1
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde hands over a reference"
)]
const fn is_one(value: &u16) -> bool {
    *value == 1
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde hands over a reference"
)]
const fn is_yes(value: &bool) -> bool {
    *value
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn any() -> String {
    "*".to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn portals_have_port_3260() {
        let told = serde_json::json!({ "name": "a", "address": "10.0.0.1" });
        let portal: Portal = serde_json::from_value(told).unwrap();
        assert_eq!(portal.socket_address().port(), 3260);
    }
}
