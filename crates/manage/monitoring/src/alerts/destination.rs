//! Identifies the destinations of alerts, so that each destination gets a notification once.

use std::collections::BTreeSet;

use api::health::HealthStatus;
use health::AlertRoute;
use lettre::message::Mailbox;

use super::ledger::Ledger;
use super::problems::fingerprint;
use super::rules::{Rule, file_key};

/// Hashes of mail addresses, URLs and syslog servers. A URL may be a secret.
pub(super) type Destinations = BTreeSet<u64>;

/// The address of a recipient, without a display name.
fn address(recipient: &str) -> String {
    let mailbox = recipient.parse::<Mailbox>();
    mailbox
        .map_or_else(
            |_| recipient.to_owned(),
            |mailbox| mailbox.email.to_string(),
        )
        .to_lowercase()
}

pub(super) fn of_recipient(recipient: &str) -> u64 {
    fingerprint(address(recipient).bytes())
}

impl Rule {
    fn addresses(&self) -> Vec<String> {
        if let Some(mail) = &self.alert.mail {
            return mail.to.iter().map(|to| address(to)).collect();
        }
        if let Some(syslog) = &self.alert.syslog {
            let (host, port) = syslog.endpoint();
            return vec![format!("syslog [{}]:{port}", host.to_lowercase())];
        }
        let from_file = || {
            let file = self.alert.webhook.as_ref()?.url_file.as_ref()?;
            Some(self.secrets.get(&file_key(file))?.expose())
        };
        vec![user_text::trim(self.url().or_else(from_file).unwrap_or_default()).to_owned()]
    }

    /// Never empty.
    pub(super) fn destinations(&self) -> Destinations {
        self.addresses()
            .iter()
            .map(|text| fingerprint(text.bytes()))
            .collect()
    }

    /// The destinations that this alert delivers to, and that are the same from every host.
    pub(super) fn routes(&self, ledger: &Ledger) -> Vec<AlertRoute> {
        let is_local = |text: &str| {
            ["localhost", "127.0.0.1", "[::1]"]
                .iter()
                .any(|name| text.contains(name))
        };
        let mut addresses = self.addresses();
        addresses.retain(|text| !text.is_empty() && !is_local(text) && !self.alert.is_heartbeat());
        let route = |text: &String| AlertRoute {
            destination: fingerprint(text.bytes()),
            severity: match self.alert.sends_warnings() {
                true => HealthStatus::Warning,
                false => HealthStatus::Critical,
            },
            codes: self.alert.codes.clone(),
        };
        addresses
            .iter()
            .map(route)
            .filter(|route| ledger.reaches(route.destination))
            .collect()
    }
}
