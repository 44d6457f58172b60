//! The `[initiator]` section of the settings. It holds names of secrets, never secrets.

use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Settings of this host's iSCSI initiator.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Initiator name (IQN) of this host. Default: generated on first use.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Discovery portals, at most 64. Default: none.
    #[serde(rename = "portal", skip_serializing_if = "Vec::is_empty")]
    pub portals: Vec<DiscoveryPortal>,
    /// CHAP accounts with which this host and its targets authenticate, at most 256. Default: none.
    #[serde(rename = "chap", skip_serializing_if = "Vec::is_empty")]
    pub accounts: Vec<Account>,
    /// Attachments: LUNs connected to this host as disks, at most 256. Default: none.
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

/// A portal at which this host discovers targets.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct DiscoveryPortal {
    /// IP address and port of the portal. Default port: 3260.
    #[serde(deserialize_with = "user_text::de::socket::<3260, _>")]
    pub address: SocketAddr,
    /// CHAP authentication for discovery. Default: none.
    #[serde(default, skip_serializing_if = "Proof::is_none")]
    pub proof: Proof,
}

/// CHAP accounts to use at login.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Proof {
    /// Name of the CHAP account with which this host authenticates. Default: no authentication.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    /// Name of the CHAP account with which the target must authenticate (mutual CHAP). Requires `account`. Default:
    /// none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mutual: Option<String>,
}

impl Proof {
    /// Nothing is proven.
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }
}

/// A CHAP account of the initiator.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Account {
    /// Name by which portals and attachments refer to the account: 1 to 64 letters, digits or `-_.:@`.
    pub name: String,
    /// CHAP user name (CHAP_N), 1 to 255 bytes.
    pub user: String,
    /// Name of the secret in the secrets store.
    pub secret: String,
}

/// Use of CRC32C digests in iSCSI PDUs.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Digest {
    /// Use digests only if the target requires them.
    #[default]
    Avoid,
    /// Use digests if the target supports them.
    Prefer,
    /// Refuse to connect without digests.
    Require,
}

/// Attach method: how a LUN is presented to this host.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Way {
    /// The best method that is available on this host.
    #[default]
    Auto,
    /// The kernel's iSCSI initiator, through open-iscsi. Uses one path.
    Kernel,
    /// A ublk block device served by Sanctum's initiator.
    Ublk,
    /// A loop device on a FUSE file served by Sanctum's initiator.
    Fuse,
    /// An NBD export on a private socket, for VMs. Creates no block device.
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

/// An attachment: one LUN of a target, connected to this host as a disk.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Attachment {
    /// Attachment ID, also the name of its runtime directory: 1 to 64 letters, digits or `-_.:@`.
    pub id: String,
    /// iSCSI name (IQN) of the target.
    pub target: String,
    /// LUN number, 0 to 16383. Default: 0.
    #[serde(default)]
    pub lun: u16,
    /// Portals of the target, 1 to 8. Each portal is one path. Default port: 3260.
    #[serde(deserialize_with = "user_text::de::sockets::<3260, _>")]
    pub portals: Vec<SocketAddr>,
    /// CHAP authentication at login. Default: none.
    #[serde(default, skip_serializing_if = "Proof::is_none")]
    pub proof: Proof,
    /// Header digest. Default: `avoid`.
    #[serde(default)]
    pub header_digest: Digest,
    /// Data digest. Default: `avoid`.
    #[serde(default)]
    pub data_digest: Digest,
    /// Attach method. Default: `auto`.
    #[serde(default)]
    pub way: Way,
    /// Persistent: reconnect when the service starts. Default: true.
    #[serde(default = "yes")]
    pub favourite: bool,
    /// No-path timeout: seconds that I/O waits while all paths are down before it fails, 0 to 86400. 0 waits
    /// indefinitely. Default: 120.
    #[serde(default = "Attachment::default_patience")]
    pub patience: u32,
    /// Identifier that the LUN reported when it was first attached. A LUN with a different identifier is refused. Set
    /// automatically.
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
