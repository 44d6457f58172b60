//! Settings of a target, with its LUNs, portal groups, redirects and access rules, and their checks.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::net::SocketAddr;

use ipnet::IpNet;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use crate::chap::{Authentication, check_authentication};
use crate::defaults::{any, is_default, is_one, one, yes};
use crate::limits;
use crate::validate::{ConfigError, Known, check_peer, fail, no_longer, no_more, refer};

/// An iSCSI target.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Target {
    /// The iSCSI name (iqn., eui. or naa.), normalized to lower case.
    #[serde(deserialize_with = "lower_case")]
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

fn lower_case<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    String::deserialize(from).map(|name| user_text::trim(&name).to_lowercase())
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
    #[serde(deserialize_with = "user_text::de::socket::<3260, _>")]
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
    #[serde(deserialize_with = "user_text::de::optional_network")]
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

/// The whole rule in one line, such as `allow * from 10.0.0.0/24`.
impl fmt::Display for AccessRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.action, self.initiator)?;
        if let Some(network) = self.network {
            write!(f, " from {network}")?;
        }
        if let Some(portal) = &self.portal {
            write!(f, " through portal {portal}")?;
        }
        if let Some(luns) = &self.luns {
            let luns = luns.iter().map(|map| format!("{}={}", map.seen, map.lun));
            write!(f, ", LUNs [{}]", Vec::from_iter(luns).join(", "))?;
        }
        match &self.authentication {
            Some(own) if own.accounts.is_empty() => f.write_str(", without CHAP"),
            Some(own) => write!(f, ", with CHAP as {}", own.accounts.join(" or ")),
            None => Ok(()),
        }
    }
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

pub(crate) fn check_target<'a>(
    at: &str,
    target: &'a Target,
    known: &Known<'_>,
    used: &mut HashSet<&'a str>,
) -> Result<(), ConfigError> {
    check_iscsi_name(&format!("{at}.name"), &target.name)?;
    let alias = target.alias.as_deref().unwrap_or_default();
    no_longer(&format!("{at}.alias"), alias, limits::ALIAS_BYTES_MAX)?;
    check_sessions(at, target)?;
    let most = limits::PORTALS_MAX;
    no_more(&format!("{at}.portals"), target.portals.len(), most)?;
    for (n, portal) in target.portals.iter().enumerate() {
        refer(
            &format!("{at}.portals[{n}]"),
            "portal",
            portal,
            &known.portals,
        )?;
    }
    check_authentication(
        &format!("{at}.authentication"),
        &target.authentication,
        known,
    )?;
    check_groups(at, target, known)?;
    let most = limits::LUNS_PER_TARGET_MAX;
    no_more(&format!("{at}.lun"), target.luns.len(), most)?;
    let mut numbers = HashSet::new();
    for (n, lun) in target.luns.iter().enumerate() {
        if lun.number >= limits::LUN_NUMBERS {
            return fail(
                format!("{at}.lun[{n}].number"),
                format!("must be 0 to {}", limits::LUN_NUMBERS - 1),
            );
        }
        if !numbers.insert(lun.number) {
            return fail(
                format!("{at}.lun[{n}].number"),
                format!("LUN {} stands here twice", lun.number),
            );
        }
        refer(
            &format!("{at}.lun[{n}].device"),
            "device",
            &lun.device,
            &known.devices,
        )?;
        if !used.insert(lun.device.as_str()) {
            return fail(
                format!("{at}.lun[{n}].device"),
                format!("device `{}` backs another LUN already", lun.device),
            );
        }
    }
    let most = limits::RULES_MAX;
    no_more(&format!("{at}.access"), target.access.len(), most)?;
    for (n, rule) in target.access.iter().enumerate() {
        check_rule(&format!("{at}.access[{n}]"), rule, &numbers, known)?;
    }
    Ok(())
}

pub(crate) fn check_redirects(
    at: &str,
    target: &Target,
    known: &Known<'_>,
) -> Result<(), ConfigError> {
    let most = limits::PORTALS_MAX;
    no_more(&format!("{at}.redirect"), target.redirects.len(), most)?;
    for (n, redirect) in target.redirects.iter().enumerate() {
        check_peer(&format!("{at}.redirect[{n}].to"), redirect.to)?;
        if let Some(portal) = &redirect.portal {
            let path = format!("{at}.redirect[{n}].portal");
            refer(&path, "portal", portal, &known.portals)?;
        }
    }
    Ok(())
}

/// What sessions with a target may agree on.
fn check_sessions(at: &str, target: &Target) -> Result<(), ConfigError> {
    let (connections, level) = (target.max_connections, target.error_recovery_level);
    let (most, highest) = (
        limits::CONNECTIONS_PER_SESSION_MAX,
        limits::RECOVERY_LEVEL_MAX,
    );
    if !(1..=most).contains(&connections) {
        let reason = format!("{connections}: must be 1 to {most}");
        return fail(format!("{at}.max_connections"), reason);
    }
    if level > highest {
        let reason = format!("{level}: must be 0 to {highest}");
        return fail(format!("{at}.error_recovery_level"), reason);
    }
    Ok(())
}

/// Each portal group once, and only those that there are.
fn check_groups(at: &str, target: &Target, known: &Known<'_>) -> Result<(), ConfigError> {
    let mut tags = HashSet::new();
    for (n, group) in target.groups.iter().enumerate() {
        let (path, tag) = (format!("{at}.group[{n}].tag"), group.tag);
        if !known.groups.contains(&tag) {
            return fail(path, format!("no portal has the group {tag}"));
        }
        if !tags.insert(tag) {
            return fail(path, format!("group {tag} stands here twice"));
        }
    }
    Ok(())
}

fn check_rule(
    at: &str,
    rule: &AccessRule,
    numbers: &HashSet<u16>,
    known: &Known<'_>,
) -> Result<(), ConfigError> {
    if rule.initiator.is_empty() {
        let reason = "must not be empty; `*` stands for any name";
        return fail(format!("{at}.initiator"), reason);
    }
    let most = limits::PATTERN_BYTES_MAX;
    no_longer(&format!("{at}.initiator"), &rule.initiator, most)?;
    if let Some(portal) = &rule.portal {
        refer(&format!("{at}.portal"), "portal", portal, &known.portals)?;
    }
    let most = limits::LUNS_PER_TARGET_MAX;
    let mapped = rule.luns.as_ref().map_or(0, Vec::len);
    no_more(&format!("{at}.luns"), mapped, most)?;
    let mut seen = HashSet::new();
    for (n, mapping) in rule.luns.iter().flatten().enumerate() {
        if mapping.seen >= limits::LUN_NUMBERS {
            return fail(
                format!("{at}.luns[{n}].seen"),
                format!("must be 0 to {}", limits::LUN_NUMBERS - 1),
            );
        }
        if !seen.insert(mapping.seen) {
            return fail(
                format!("{at}.luns[{n}].seen"),
                format!("LUN {} stands here twice", mapping.seen),
            );
        }
        if !numbers.contains(&mapping.lun) {
            return fail(
                format!("{at}.luns[{n}].lun"),
                format!("the target has no LUN {}", mapping.lun),
            );
        }
    }
    match &rule.authentication {
        Some(authentication) => {
            check_authentication(&format!("{at}.authentication"), authentication, known)
        }
        None => Ok(()),
    }
}

/// The protocol's own rule for names, and in the form in which they are compared.
fn check_iscsi_name(path: &str, name: &str) -> Result<(), ConfigError> {
    match iscsi_name::normalize(name) {
        Ok(normal) if normal == name => Ok(()),
        Ok(normal) => fail(path, format!("must be in lower case: `{normal}`")),
        Err(error) => fail(path, format!("`{name}`: {error}")),
    }
}
