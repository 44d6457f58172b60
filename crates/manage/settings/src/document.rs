//! The settings document: the words a person writes, as types.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use san_config::Config;
use san_config::backup::Repository;
use san_config::schedule::Schedule;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::alert::{self, Alert};
use crate::export::SealedSecrets;
use crate::limits;
use crate::outgoing_settings::Outgoing;
use crate::problem::CheckError;

/// The version of the document's language that this release writes and reads.
pub const VERSION: u32 = 1;

/// Everything that can be set on one host, without secrets.
///
/// The iSCSI part has a section of its own (`[iscsi]`, `[[iscsi.target]]`) and is not flattened:
/// flattening would take the line numbers from errors, and later systems get sections beside it.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Document {
    /// Version of the document format. Must be 1.
    pub version: u32,
    /// General settings of the service.
    #[serde(default)]
    pub service: ServiceSettings,
    /// The iSCSI target service: portals, devices, CHAP accounts and targets.
    #[serde(default)]
    pub iscsi: Config,
    /// The iSCSI initiator of this host, and the LUNs that it attaches. An attachment that is removed from the
    /// document goes offline when its disk is no longer in use. A changed attachment uses its new settings the next
    /// time it comes online.
    #[serde(default, skip_serializing_if = "attach_config::Config::is_empty")]
    pub initiator: attach_config::Config,
    /// The branch cache. Requires `service.role = "branch"`.
    #[serde(default, skip_serializing_if = "branch_config::Config::is_empty")]
    pub branch: branch_config::Config,
    /// The proxy and the trusted certificates of backups, alerts, LDAP servers, downloads and the branch cache.
    #[serde(default, skip_serializing_if = "Outgoing::is_empty")]
    pub outgoing: Outgoing,
    /// Alerts, which send problems and events. Each has one of `mail`, `webhook` and `syslog`.
    #[serde(default, rename = "alert", skip_serializing_if = "Vec::is_empty")]
    pub alerts: Vec<Alert>,
    /// Backup repositories. At most 32. Add one with `sanctum backup repository create`, which stores its password.
    #[serde(default, rename = "repository", skip_serializing_if = "Vec::is_empty")]
    pub repositories: Vec<Repository>,
    /// Schedules of snapshots and backups. At most 256.
    #[serde(default, rename = "schedule", skip_serializing_if = "Vec::is_empty")]
    pub schedules: Vec<Schedule>,
    /// Secrets under a passphrase; only in an export, never in the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub sealed_secrets: Option<SealedSecrets>,
}

impl Default for Document {
    fn default() -> Self {
        Self {
            version: VERSION,
            service: ServiceSettings::default(),
            iscsi: Config::default(),
            initiator: attach_config::Config::default(),
            branch: branch_config::Config::default(),
            outgoing: Outgoing::default(),
            alerts: Vec::new(),
            repositories: Vec::new(),
            schedules: Vec::new(),
            sealed_secrets: None,
        }
    }
}

/// The service itself.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct ServiceSettings {
    /// Role of the service. Takes effect at the next restart.
    pub role: Role,
    /// Name of this host in listings, events and identities: 1 to 64 letters, digits, `-`, `_` and `.`.
    pub name: String,
    /// Number of data path threads; 0 means one per core. Takes effect at the next restart.
    pub shards: u16,
    /// I/O interface of the data path. Takes effect at the next restart.
    pub ring: Ring,
    /// Microseconds that an idle data path thread polls before it sleeps; 0 disables polling. Takes effect at the
    /// next restart.
    pub spin_us: u32,
    /// System group that may use the management socket, in addition to root and the service user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api_group: Option<String>,
    /// Listen addresses for cluster traffic, one for each network. The default port is 7260.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "user_text::de::sockets::<PORT, _>")]
    pub listen: Vec<SocketAddr>,
    /// Addresses of the web console and the API. An empty list disables both on the network.
    #[serde(deserialize_with = "user_text::de::sockets::<PORT, _>")]
    pub console: Vec<SocketAddr>,
    /// Absolute path of a PEM file with the certificate chain of the web console and the API. If not set, the host
    /// uses its own certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate: Option<PathBuf>,
    /// Absolute path of a PEM file with the private key of `certificate`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_key: Option<PathBuf>,
}

/// The port of the API, for people and machines alike.
pub const PORT: u16 = 7260;

impl Default for ServiceSettings {
    fn default() -> Self {
        Self {
            role: Role::San,
            name: "sanctum".to_owned(),
            shards: 0,
            ring: Ring::Auto,
            spin_us: 50,
            api_group: None,
            listen: Vec::new(),
            console: vec![SocketAddr::from((Ipv4Addr::LOCALHOST, PORT))],
            certificate: None,
            certificate_key: None,
        }
    }
}

/// What a host does. Each role is a process of its own.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Serves LUNs to initiators.
    #[default]
    San,
    /// Runs roles as a node of a failover cluster.
    Node,
    /// Provides a quorum vote to clusters.
    Witness,
    /// Runs a branch cache.
    Branch,
}

/// How the data path talks to the kernel.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Ring {
    /// io_uring if the kernel allows it, otherwise epoll.
    #[default]
    Auto,
    /// io_uring. The service does not start without it.
    Uring,
    /// epoll, with threads for disk I/O.
    Epoll,
}

/// A document that cannot be written down.
#[derive(Debug, thiserror::Error)]
#[error("cannot write the settings as TOML: {reason}")]
pub struct WriteError {
    /// Which value, and why.
    pub reason: String,
}

impl WriteError {
    fn new(error: &toml::ser::Error) -> Self {
        Self {
            reason: error.to_string(),
        }
    }
}

impl Document {
    /// The document as TOML in its canonical form: every default spelled out, no comments.
    ///
    /// # Errors
    /// A number above 2^63 - 1, which TOML has no room for.
    pub fn to_text(&self) -> Result<String, WriteError> {
        // The writer itself would write numbers that no reader takes.
        self.to_table()?;
        toml::to_string_pretty(self).map_err(|error| WriteError::new(&error))
    }

    /// Removes a device from all schedules, and deletes the schedules that had no other device.
    pub fn unschedule(&mut self, device: &str) {
        self.schedules
            .retain(|schedule| schedule.devices != [device]);
        for schedule in &mut self.schedules {
            schedule.devices.retain(|name| name != device);
        }
    }

    /// The document as a tree.
    pub(crate) fn to_table(&self) -> Result<toml::Table, WriteError> {
        toml::Table::try_from(self).map_err(|error| WriteError::new(&error))
    }

    /// Checks what belongs to this crate: the service section. What is served, and what is attached,
    /// is checked by the services themselves, through the hook that [`crate::Store::propose_text`] takes.
    ///
    /// # Errors
    /// The first value that cannot be.
    pub fn check(&self) -> Result<(), CheckError> {
        let Self { service, .. } = self;
        if self.version != VERSION {
            return Err(CheckError::new("version", version_reason(self.version)));
        }
        if !is_label(&service.name, limits::HOST_NAME_BYTES) {
            let reason = format!(
                "must be 1 to {} letters, digits, \"-\", \"_\" and \".\"",
                limits::HOST_NAME_BYTES
            );
            return Err(CheckError::new("service.name", reason));
        }
        let most = san_config::limits::SHARDS_MAX;
        if usize::from(service.shards) > most {
            let reason = format!("must be at most {most}; 0 means one per core");
            return Err(CheckError::new("service.shards", reason));
        }
        if service.spin_us > limits::SPIN_US {
            let reason = format!("must be at most {} microseconds", limits::SPIN_US);
            return Err(CheckError::new("service.spin_us", reason));
        }
        if let Some(group) = &service.api_group
            && !is_label(group, limits::GROUP_BYTES)
        {
            let reason = "must be 1 to 32 letters, digits, \"-\", \"_\" and \".\"";
            return Err(CheckError::new("service.api_group", reason));
        }
        self.check_role()?;
        check_addresses("service.listen", &service.listen, SocketAddr::ip)?;
        check_console(service)?;
        self.outgoing.check()?;
        alert::check(&self.alerts)?;
        crate::schedule::check(&self.schedules, &self.iscsi)?;
        crate::repository::check(&self.repositories, &self.schedules)?;
        if self.sealed_secrets.is_some() {
            let reason = "this file is an export with encrypted secrets; apply it with `sanctum settings apply FILE` and its passphrase";
            return Err(CheckError::new("sealed_secrets", reason));
        }
        Ok(())
    }

    /// The branch cache answers a whole network: nothing that happens to it may happen to disks.
    fn check_role(&self) -> Result<(), CheckError> {
        let is_branch = self.service.role == Role::Branch;
        if !is_branch && !self.branch.is_empty() {
            let reason = "this section requires `service.role = \"branch\"`; set up a separate service for the branch cache \
             with `sanctum setup --role branch`";
            return Err(CheckError::new("branch", reason));
        }
        if is_branch && self.iscsi != Config::default() {
            let reason = "a service with the role \"branch\" cannot serve LUNs; set up a separate service with `sanctum setup \
             --role san`";
            return Err(CheckError::new("iscsi", reason));
        }
        Ok(())
    }
}

/// Each address is told to other machines, so each has to be one of this host's.
/// No two addresses may have the same `key`.
fn check_addresses<K: PartialEq + std::fmt::Display>(
    path: &str,
    addresses: &[SocketAddr],
    key: impl Fn(&SocketAddr) -> K,
) -> Result<(), CheckError> {
    let refused = |reason: String| Err(CheckError::new(path, reason));
    if addresses.len() > limits::LISTEN_MAX {
        return refused(format!(
            "at most {} addresses are allowed",
            limits::LISTEN_MAX
        ));
    }
    for (index, address) in addresses.iter().enumerate() {
        if address.ip().is_unspecified() || address.port() == 0 {
            return refused(format!(
                "{address} is a wildcard address or has port 0; give one specific address for each network"
            ));
        }
        let own = key(address);
        if addresses.iter().take(index).any(|other| key(other) == own) {
            return refused(format!("{own} is listed twice"));
        }
    }
    Ok(())
}

fn check_console(service: &ServiceSettings) -> Result<(), CheckError> {
    check_addresses("service.console", &service.console, |address| *address)?;
    let files = [&service.certificate, &service.certificate_key];
    if files
        .iter()
        .flat_map(|file| file.iter())
        .any(|file| !file.is_absolute())
    {
        let reason = "`certificate` and `certificate_key` must be absolute paths";
        return Err(CheckError::new("service.certificate", reason));
    }
    if service.certificate.is_some() != service.certificate_key.is_some() {
        let reason = "set both `certificate` and `certificate_key`, or neither";
        return Err(CheckError::new("service.certificate_key", reason));
    }
    Ok(())
}

/// Why a version other than ours is refused.
pub(crate) fn version_reason(version: u32) -> String {
    if version > VERSION {
        format!(
            "version {version} requires a newer release; this release supports version {VERSION}. Upgrade first"
        )
    } else {
        format!("unknown version {version}; this release supports version {VERSION}")
    }
}

pub(crate) fn is_label(text: &str, most: usize) -> bool {
    (1..=most).contains(&text.len())
        && text
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.'))
}
