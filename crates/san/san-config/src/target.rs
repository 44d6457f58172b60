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
    /// iSCSI name of the target (iqn., eui. or naa.), at most 223 bytes. It is converted to lower case.
    #[serde(deserialize_with = "lower_case")]
    pub name: String,
    /// Short name of the target, at most 255 bytes. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alias: Option<String>,
    /// Serve the target through all gateways of the group. A shared target has only RBD devices and no ALUA settings.
    /// Default: false; adding an RBD device as the first LUN sets it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub shared: bool,
    /// Allow several initiators to log in at the same time, as a cluster requires. If false, a second initiator is
    /// refused. Default: true.
    #[serde(default = "yes")]
    pub allow_multiple: bool,
    /// Maximum TCP connections per session (MC/S), 1 to 16. Default: 1.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub max_connections: u16,
    /// Highest error recovery level that initiators can negotiate, 0 to 2. Default: 0.
    #[serde(default, skip_serializing_if = "is_default")]
    pub error_recovery_level: u8,
    /// Names of the portals that serve the target. Default: empty, which means all portals.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub portals: Vec<String>,
    /// Login redirects. The first matching redirect applies. Default: none.
    #[serde(default, rename = "redirect", skip_serializing_if = "Vec::is_empty")]
    pub redirects: Vec<Redirect>,
    /// CHAP authentication required of initiators. An access rule can override it. Default: no authentication.
    #[serde(default)]
    pub authentication: Authentication,
    /// Allow initiators to change the access states of portal groups (explicit ALUA). Default: false.
    #[serde(default, skip_serializing_if = "is_default")]
    pub explicit_alua: bool,
    /// ALUA settings of portal groups. A group that is not listed is active/optimized.
    #[serde(default, rename = "group", skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<PortalGroup>,
    /// LUNs of the target, at most 4096.
    #[serde(default, rename = "lun", skip_serializing_if = "Vec::is_empty")]
    pub luns: Vec<Lun>,
    /// Access rules in order, at most 1024. The first matching rule applies. If no rule matches, access is denied.
    #[serde(default, rename = "access", skip_serializing_if = "Vec::is_empty")]
    pub access: Vec<AccessRule>,
}

fn lower_case<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    String::deserialize(from).map(|name| user_text::trim(&name).to_lowercase())
}

impl Target {
    /// Whether `short` is the alias of this target or a suffix of its name.
    ///
    /// A wrong guess could delete a target. So a suffix has whole `:` parts (`data` does not match `backup.data`), and
    /// an iSCSI name is never a short name.
    pub fn has_short_name(&self, short: &str) -> bool {
        let short = user_text::trim(short).to_lowercase();
        let is_alias = self
            .alias
            .as_ref()
            .is_some_and(|alias| alias.to_lowercase() == short);
        let is_suffix = (self.name.strip_suffix(&short)).is_some_and(|start| {
            start.ends_with(':') || start.ends_with('.') && short.contains(':')
        });
        !short.is_empty() && !Self::is_iscsi_name(&short) && (is_alias || is_suffix)
    }

    /// Whether a name starts like an iSCSI name.
    pub fn is_iscsi_name(name: &str) -> bool {
        let name = user_text::trim(name).to_lowercase();
        ["iqn.", "eui.", "naa."]
            .iter()
            .any(|prefix| name.starts_with(prefix))
    }

    /// One without LUNs that nobody may use yet, with everything else at its default.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            alias: None,
            shared: false,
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

/// A login redirect: sends initiators to another address of the target, on this host or another host.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Redirect {
    /// Name of the portal whose logins are redirected. Default: all portals.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub portal: Option<String>,
    /// Address and port to redirect to (default port: 3260). Logins that arrive at this address are not redirected.
    #[schemars(with = "String")]
    #[serde(deserialize_with = "user_text::de::socket::<3260, _>")]
    pub to: SocketAddr,
    /// Report the redirect as permanent, so that initiators remember the new address. Default: false (temporary).
    #[serde(default)]
    pub permanent: bool,
}

/// ALUA settings of one portal group of a target.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PortalGroup {
    /// Target portal group tag. A portal with this tag must exist.
    pub tag: u16,
    /// ALUA access state. Default: `active-optimized`.
    #[serde(default)]
    pub state: AccessState,
    /// Report the group as preferred over other groups in the same state. Default: false.
    #[serde(default, skip_serializing_if = "is_default")]
    pub preferred: bool,
}

/// ALUA access state, as defined in SPC-4.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum AccessState {
    /// Active/optimized: initiators use these paths first.
    #[default]
    ActiveOptimized,
    /// Active/non-optimized: initiators use these paths when no optimized path is available.
    ActiveNonOptimized,
    /// Standby: reads and writes are rejected until the group becomes active.
    Standby,
    /// Unavailable: initiators must use other paths.
    Unavailable,
    /// Offline: the group is out of service.
    Offline,
    /// Transitioning: the state is changing, and initiators retry.
    Transitioning,
}

/// A LUN: a device presented through a target.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Lun {
    /// LUN number, 0 to 16383.
    pub number: u16,
    /// Device name. A device can back only one LUN.
    pub device: String,
    /// Reject writes from all initiators. Default: false.
    #[serde(default)]
    pub read_only: bool,
}

/// An access rule: matches an initiator name, network and portal, and allows, denies or restricts access.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct AccessRule {
    /// Initiator name, or a pattern with the wildcards `*` and `?`. Default: `*`.
    #[serde(default = "any")]
    pub initiator: String,
    /// Network that the initiator connects from, such as 10.0.0.0/24. Default: any network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    #[serde(deserialize_with = "user_text::de::optional_network")]
    pub network: Option<IpNet>,
    /// Name of the portal that the initiator connects to. Default: any portal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub portal: Option<String>,
    /// Access granted to matching initiators.
    pub action: Action,
    /// LUN map: the LUNs presented to matching initiators, and their numbers. Default: all LUNs with their own numbers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub luns: Option<Vec<LunMapping>>,
    /// CHAP authentication required of matching initiators. Default: the setting of the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authentication: Option<Authentication>,
}

impl AccessRule {
    /// Allows `initiator` from everywhere. With `account`, it must log in as that CHAP user.
    pub fn allow(
        initiator: String,
        luns: Option<Vec<LunMapping>>,
        account: Option<String>,
    ) -> Self {
        let authentication = account.map(|account| Authentication {
            accounts: vec![account],
            ..Authentication::default()
        });
        Self {
            initiator,
            network: None,
            portal: None,
            action: Action::Allow,
            luns,
            authentication,
        }
    }
}

impl LunMapping {
    /// Presents a LUN under its own number.
    pub const fn same(lun: u16) -> Self {
        Self { seen: lun, lun }
    }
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

/// An entry in the LUN map of an access rule.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct LunMapping {
    /// LUN number that the initiator sees, 0 to 16383.
    pub seen: u16,
    /// LUN number in the target.
    pub lun: u16,
}

/// The access that a rule grants.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// Read and write access.
    Allow,
    /// No access. The target is also hidden from discovery.
    Deny,
    /// Read-only access.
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
                format!("LUN {} is listed twice", lun.number),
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
                format!(
                    "device `{}` already backs another LUN; remove that LUN or choose another device",
                    lun.device
                ),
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
            return fail(path, format!("no portal is in portal group {tag}"));
        }
        if !tags.insert(tag) {
            return fail(path, format!("group {tag} is listed twice"));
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
        let reason = "must not be empty; use `*` to match any initiator";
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
                format!("LUN {} is listed twice", mapping.seen),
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
