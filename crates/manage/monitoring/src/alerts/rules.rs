//! Alerts together with their secrets, from a host's settings or from the cluster database.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufReader;
use std::path::Path;

use api::Secret;
use api::alerts::AlertScope;
use changes::Admin;
use node::node::Node;
use serde::{Deserialize, Serialize};
use settings::limits::ALERT_SECRET_BYTES_MAX;
use settings::{Alert, Document};

use super::problems::{fingerprint, json};

/// The start of the IDs of cluster-wide alerts.
pub(super) const CLUSTER_ID_PREFIX: &str = "cluster/";

/// The alerts of a host or of a cluster.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct RuleSet {
    /// The alerts.
    pub alerts: Vec<Alert>,
    /// The secrets that the alerts refer to, by name.
    pub secrets: BTreeMap<String, Secret>,
}

impl RuleSet {
    /// The shared record that holds the cluster's alerts.
    pub const RECORD: &str = "alerts";

    /// The alerts of a settings document, with their secrets from this host's store.
    pub fn of_host(admin: &Admin, document: &Document) -> Self {
        let names = document.alerts.iter().flat_map(Alert::secrets);
        let secrets =
            names.filter_map(|(_, name)| Some((name.clone(), Secret::new(admin.secret_of(name)?))));
        Self {
            alerts: document.alerts.clone(),
            secrets: secrets.collect(),
        }
    }

    /// Each alert with its own secrets.
    pub fn rules(&self, scope: AlertScope) -> Vec<Rule> {
        let secret = |name: &String| Some((name.clone(), self.secrets.get(name)?.clone()));
        let rule = |alert: &Alert| Rule {
            scope,
            alert: alert.clone(),
            secrets: alert
                .secrets()
                .filter_map(|(_, name)| secret(name))
                .collect(),
        };
        self.alerts.iter().map(rule).collect()
    }
}

/// An alert with its secrets.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Rule {
    /// Where the alert is stored.
    pub scope: AlertScope,
    /// The alert.
    pub alert: Alert,
    /// Secrets by name. The alert of another node also has the contents of its files, by [`file_key`].
    pub(super) secrets: BTreeMap<String, Secret>,
}

impl Rule {
    /// Identifies the host stream's ledger. The ledger outlasts a change of the alert.
    pub(super) fn local_id(&self) -> String {
        match self.scope {
            AlertScope::Host | AlertScope::OtherNode => format!("host/{}", self.alert.name),
            AlertScope::Cluster => format!("{CLUSTER_ID_PREFIX}{}", self.alert.name),
        }
    }

    /// Identifies the cluster stream's ledger. Equivalent alerts of several nodes have the same ID.
    pub(super) fn shared_id(&self) -> String {
        match self.scope {
            AlertScope::Host | AlertScope::OtherNode => {
                format!("{}/{:x}", self.local_id(), self.identity())
            }
            AlertScope::Cluster => self.local_id(),
        }
    }

    /// Equal for alerts with the same name, filter and recipients. Sender addresses and credentials may differ.
    fn identity(&self) -> u64 {
        let Alert {
            name,
            severity,
            codes,
            mail,
            webhook,
            syslog,
        } = &self.alert;
        let mail = mail.as_ref().map(|mail| &mail.to);
        let webhook = webhook
            .as_ref()
            .map(|webhook| (webhook.format, self.url(), &webhook.url_file));
        fingerprint(json(&(name, severity, codes, mail, webhook, syslog)))
    }

    /// The webhook's URL, unless it is in a file.
    pub(super) fn url(&self) -> Option<&str> {
        let webhook = self.alert.webhook.as_ref()?;
        let stored = || Some(self.secrets.get(webhook.url_secret.as_ref()?)?.expose());
        webhook.url.as_deref().or_else(stored)
    }

    /// A secret that is given by name or by file. May wait for a disk.
    pub(super) fn secret(
        &self,
        name: Option<&str>,
        file: Option<&Path>,
    ) -> Result<Option<Secret>, String> {
        let Some(key) = name.map(str::to_owned).or_else(|| file.map(file_key)) else {
            return Ok(None);
        };
        match (self.secrets.get(&key), file) {
            (Some(secret), _) => Ok(Some(secret.clone())),
            (None, Some(file)) => read_secret(file).map(Some),
            (None, None) => Err(format!("secret {key} does not exist")),
        }
    }
}

/// The cluster's alerts, and this host's alerts that differ from them.
pub(super) fn active(admin: &Admin, document: &Document, node: Option<&Node>) -> Vec<Rule> {
    let record = node.and_then(|node| node.record::<RuleSet>(RuleSet::RECORD).ok());
    let mut rules = record.unwrap_or_default().1.rules(AlertScope::Cluster);
    for rule in RuleSet::of_host(admin, document).rules(AlertScope::Host) {
        let is_same = |other: &Rule| {
            other.alert.name == rule.alert.name && other.identity() == rule.identity()
        };
        if !rules.iter().any(is_same) {
            rules.push(rule);
        }
    }
    rules
}

pub(super) fn file_key(file: &Path) -> String {
    format!("file:{}", file.display())
}

/// The first line of a file. Waits for the disk.
pub(super) fn read_secret(file: &Path) -> Result<Secret, String> {
    let name = file.display();
    let opened = File::open(file).map_err(|error| format!("{name}: {error}"))?;
    // Leave room for a byte order mark and CRLF.
    let limit = ALERT_SECRET_BYTES_MAX as u64 + 5;
    let line = user_text::read_line(BufReader::new(opened), limit)
        .map_err(|error| format!("{name}: {error}"))?;
    match line.len() {
        1..=ALERT_SECRET_BYTES_MAX => Ok(Secret::new(line)),
        _ => Err(format!("the first line of {name} is empty or too long")),
    }
}
