//! The `[initiator]` section of the settings. It holds names of secrets, never secrets.

use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The initiator of this host.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The name that targets know this host by; made once, then fixed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Where targets are looked for.
    #[serde(rename = "portal", skip_serializing_if = "Vec::is_empty")]
    pub portals: Vec<DiscoveryPortal>,
    /// Accounts that this host proves itself with, and that targets prove themselves with to it.
    #[serde(rename = "chap", skip_serializing_if = "Vec::is_empty")]
    pub accounts: Vec<Account>,
    /// LUNs that are disks of this host.
    #[serde(rename = "attachment", skip_serializing_if = "Vec::is_empty")]
    pub attachments: Vec<Attachment>,
}

impl Config {
    /// Nothing is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The attachment of this id.
    pub fn attachment(&self, id: &str) -> Option<&Attachment> {
        self.attachments.iter().find(|at| at.id == id)
    }

    /// The account of this name.
    pub fn account(&self, name: &str) -> Option<&Account> {
        self.accounts.iter().find(|account| account.name == name)
    }

    /// Where an account is used.
    pub fn users_of(&self, account: &str) -> Vec<String> {
        let names = |proof: &Proof| {
            proof.account.as_deref() == Some(account) || proof.mutual.as_deref() == Some(account)
        };
        let portals = self.portals.iter().filter(|portal| names(&portal.proof));
        let portals = portals.map(|portal| format!("portal {}", portal.address));
        let attachments = self.attachments.iter().filter(|at| names(&at.proof));
        portals
            .chain(attachments.map(|at| format!("attachment {}", at.id)))
            .collect()
    }

    /// Takes accounts away that nothing uses.
    pub fn drop_unused_accounts(&mut self) {
        let unused: Vec<String> = self
            .accounts
            .iter()
            .map(|account| account.name.clone())
            .filter(|name| self.users_of(name).is_empty())
            .collect();
        self.accounts
            .retain(|account| !unused.contains(&account.name));
    }
}

/// Where targets are looked for.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct DiscoveryPortal {
    /// Address and port.
    #[serde(deserialize_with = "user_text::de::socket::<3260, _>")]
    pub address: SocketAddr,
    /// What is proven there.
    #[serde(default, skip_serializing_if = "Proof::is_none")]
    pub proof: Proof,
}

/// Which accounts are used.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Proof {
    /// This host proves itself with it, by its name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    /// The target has to prove itself with it, by its name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mutual: Option<String>,
}

impl Proof {
    /// Nothing is proven.
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }
}

/// An account for CHAP.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Account {
    /// What it is called here.
    pub name: String,
    /// CHAP_N.
    pub user: String,
    /// Name of the secret in the secrets store.
    pub secret: String,
}

/// Whether PDUs carry CRC32C.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Digest {
    /// Only where the target insists.
    #[default]
    Avoid,
    /// Where the target can.
    Prefer,
    /// Refuses to connect without it.
    Require,
}

/// How a LUN becomes a block device.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Way {
    /// The best that works here.
    #[default]
    Auto,
    /// The kernel's own iSCSI, by open-iscsi.
    Kernel,
    /// The kernel asks our process for each request (ublk).
    Ublk,
    /// A file of our process with a loop device on it.
    Fuse,
    /// No block device: an NBD export on a private socket, for virtual machines.
    Nbd,
}

impl Way {
    /// As it stands in the settings.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Kernel => "kernel",
            Self::Ublk => "ublk",
            Self::Fuse => "fuse",
            Self::Nbd => "nbd",
        }
    }
}

/// One LUN of a target as a disk of this host.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Attachment {
    /// What it is called here; also the name of its directory.
    pub id: String,
    /// The target's name.
    pub target: String,
    /// The LUN's number.
    #[serde(default)]
    pub lun: u16,
    /// The target's portals: one path for each.
    #[serde(deserialize_with = "user_text::de::sockets::<3260, _>")]
    pub portals: Vec<SocketAddr>,
    /// What is proven at login.
    #[serde(default, skip_serializing_if = "Proof::is_none")]
    pub proof: Proof,
    /// Digest of headers.
    #[serde(default)]
    pub header_digest: Digest,
    /// Digest of data.
    #[serde(default)]
    pub data_digest: Digest,
    /// How it becomes a block device.
    #[serde(default)]
    pub way: Way,
    /// Restored when the service starts.
    #[serde(default = "yes")]
    pub favourite: bool,
    /// How long I/O waits while no path answers, in seconds; 0 is for ever.
    #[serde(default = "Attachment::default_patience")]
    pub patience: u32,
    /// What the unit said it is when it was attached first; another one is never taken for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<String>,
}

const fn yes() -> bool {
    true
}

impl Attachment {
    const fn default_patience() -> u32 {
        120
    }

    /// With everything else at its default.
    #[must_use]
    pub fn new(id: impl Into<String>, target: impl Into<String>, lun: u16) -> Self {
        Self {
            id: id.into(),
            target: target.into(),
            lun,
            portals: Vec::new(),
            proof: Proof::default(),
            header_digest: Digest::Avoid,
            data_digest: Digest::Avoid,
            way: Way::Auto,
            favourite: true,
            patience: Self::default_patience(),
            identity: None,
        }
    }
}

/// An id for a new attachment: the end of the target's name and the LUN's number, with a further
/// number where that is taken.
#[must_use]
pub fn free_id(config: &Config, target: &str, lun: u16) -> String {
    const LONGEST: usize = 40;
    let tail = target.rsplit([':', '.']).next().unwrap_or(target);
    let plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    let tail: String = tail.chars().filter(|c| plain(*c)).take(LONGEST).collect();
    let tail = match tail.trim_start_matches(['-', '_']) {
        "" => "disk",
        tail => tail,
    };
    let base = format!("{tail}-{lun}");
    if config.attachment(&base).is_none() {
        return base;
    }
    let numbered = (2..).map(|n: u32| format!("{base}-{n}"));
    let mut free = numbered.filter(|id| config.attachment(id).is_none());
    free.next().unwrap_or(base)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_free_and_plain() {
        let mut config = Config::default();
        let target = "iqn.2026-11.a:b/../disk one";
        assert_eq!(free_id(&config, target, 3), "diskone-3");
        assert_eq!(free_id(&config, "iqn.2026-11.a:", 0), "disk-0");
        config.attachments.push(Attachment::new("d-0", "t", 0));
        assert_eq!(free_id(&config, "iqn.2026-11.a:d", 0), "d-0-2");
    }

    #[test]
    fn unused_accounts_go() {
        let account = |name: &str| Account {
            name: name.to_owned(),
            user: "u".to_owned(),
            secret: "s".to_owned(),
        };
        let mut config = Config {
            accounts: vec![account("a"), account("b"), account("c")],
            ..Config::default()
        };
        let mut at = Attachment::new("d", "t", 0);
        at.proof.account = Some("a".to_owned());
        at.proof.mutual = Some("c".to_owned());
        config.attachments.push(at);
        config.drop_unused_accounts();
        let left: Vec<&str> = config
            .accounts
            .iter()
            .map(|account| account.name.as_str())
            .collect();
        assert_eq!(left, ["a", "c"]);
        assert_eq!(config.users_of("a"), ["attachment d"]);
    }
}
