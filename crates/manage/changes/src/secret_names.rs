//! Chooses names for secrets that come from another host, without overwriting a stored secret.

use std::collections::HashSet;

use api::Secret;
use san_config::Config;
use secrecy::SecretString;

/// Assigns names, and collects the secrets that have to be stored.
pub(crate) struct SecretNames<'a> {
    stored: &'a dyn Fn(&str) -> Option<String>,
    used: HashSet<String>,
    new: Vec<(String, SecretString)>,
}

impl<'a> SecretNames<'a> {
    pub(crate) fn new(config: &Config, stored: &'a dyn Fn(&str) -> Option<String>) -> Self {
        let keys = config
            .devices
            .iter()
            .filter_map(|device| device.encryption.as_ref());
        let accounts = config.accounts.iter().map(|account| &account.secret);
        let ceph = config
            .ceph
            .iter()
            .flat_map(|ceph| ceph.key.iter().chain([&ceph.secret]));
        let used = keys.chain(accounts).chain(ceph).cloned().collect();
        Self {
            stored,
            used,
            new: Vec::new(),
        }
    }

    /// Returns `current` if that secret has `value`, and otherwise a free name derived from `base`.
    pub(crate) fn assign(&mut self, current: Option<&str>, base: &str, value: &Secret) -> String {
        let is_equal = |name: &str| (self.stored)(name).map(|stored| Secret::new(stored) == *value);
        if let Some(current) = current.filter(|name| is_equal(name) == Some(true)) {
            return current.to_owned();
        }
        let name = free_secret_name(base, |name| {
            self.used.contains(name) || is_equal(name) == Some(false)
        });
        self.used.insert(name.clone());
        self.new.push((name.clone(), value.expose().into()));
        name
    }

    pub(crate) fn into_new(self) -> Vec<(String, SecretString)> {
        self.new
    }
}

/// A valid secret name derived from `base`, with a number if the name is taken.
pub fn free_secret_name(base: &str, taken: impl Fn(&str) -> bool) -> String {
    const LONGEST: usize = settings::limits::SECRET_NAME_BYTES - 8;
    let fits = |c: char| c.is_ascii_alphanumeric() || "-_.:@".contains(c);
    let base: String = base
        .chars()
        .take(LONGEST)
        .map(|c| if fits(c) { c } else { '_' })
        .collect();
    let numbered = (2..=settings::limits::SECRETS + 1).map(|n| format!("{base}-{n}"));
    std::iter::once(base.clone())
        .chain(numbered)
        .find(|name| !taken(name))
        .unwrap_or(base)
}

/// A secret name derived from `user` that is neither `stored` nor named in the settings.
pub fn unused_secret_name(
    document: &settings::Document,
    user: &str,
    stored: impl Fn(&str) -> bool,
) -> String {
    let taken = |name: &str| {
        stored(name)
            || document
                .iscsi
                .accounts
                .iter()
                .any(|account| account.secret == name)
            || document
                .iscsi
                .devices
                .iter()
                .any(|device| device.encryption.as_deref() == Some(name))
    };
    free_secret_name(user, taken)
}
