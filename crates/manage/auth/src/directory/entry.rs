//! A directory entry and the meaning of its attributes.

use std::collections::BTreeMap;

use jiff::Timestamp;
use ldap3::ResultEntry;

/// The attributes that [`Entry::is_disabled`] reads.
pub(super) const STATUS: [&str; 5] = [
    "userAccountControl",
    "accountExpires",
    "pwdAccountLockedTime",
    "nsAccountLock",
    "shadowExpire",
];

/// Seconds from 1601, where Windows times start, to 1970.
const WINDOWS_EPOCH: i64 = 11_644_473_600;
/// The flag ACCOUNTDISABLE of `userAccountControl`.
const ACCOUNT_DISABLED: i64 = 2;
/// The `pwdAccountLockedTime` of an account that an administrator has locked.
const LOCKED_PERMANENTLY: &str = "000001010000Z";

pub(super) struct Entry {
    pub(super) dn: String,
    /// By name in lower case.
    attributes: BTreeMap<String, Vec<Vec<u8>>>,
}

impl Entry {
    /// Unlike `ldap3::SearchEntry`, this does not panic on malformed input or guess which values are text.
    pub(super) fn parse(entry: ResultEntry) -> Option<Self> {
        let mut parts = entry.0.expect_constructed()?.into_iter();
        let dn = String::from_utf8(parts.next()?.expect_primitive()?).ok()?;
        let mut attributes = BTreeMap::new();
        for attribute in parts.next()?.expect_constructed()? {
            let mut parts = attribute.expect_constructed()?.into_iter();
            let name = String::from_utf8(parts.next()?.expect_primitive()?).ok()?;
            let values = parts.next()?.expect_constructed()?.into_iter();
            attributes.insert(
                name.to_lowercase(),
                values
                    .map(|value| value.expect_primitive())
                    .collect::<Option<_>>()?,
            );
        }
        Some(Self { dn, attributes })
    }

    pub(super) fn values(&self, name: &str) -> &[Vec<u8>] {
        self.attributes
            .get(&name.to_lowercase())
            .map_or(&[], Vec::as_slice)
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        std::str::from_utf8(self.values(name).first()?).ok()
    }

    /// Whether an attribute has a value, which is given in lower case.
    pub(super) fn has(&self, name: &str, value: &str) -> bool {
        self.values(name)
            .iter()
            .any(|known| String::from_utf8_lossy(known).to_lowercase() == value)
    }

    /// Binary security identifiers in the form `S-1-5-…`.
    pub(super) fn sids(&self, name: &str) -> Vec<String> {
        let text = |bytes: &Vec<u8>| {
            let ([revision, _, authority @ ..], rest) = bytes.split_first_chunk::<8>()?;
            let authority = authority
                .iter()
                .fold(0, |sum, byte| (sum << 8) | u64::from(*byte));
            let parts = rest
                .as_chunks()
                .0
                .iter()
                .map(|part| u32::from_le_bytes(*part));
            Some(
                parts.fold(format!("S-{revision}-{authority}"), |sid, part| {
                    format!("{sid}-{part}")
                }),
            )
        };
        self.values(name).iter().filter_map(text).collect()
    }

    /// Whether the account is disabled or expired. A lockout after wrong passwords does not count, because anyone can cause it.
    pub(super) fn is_disabled(&self, now: Timestamp) -> bool {
        let positive = |name| {
            self.text(name)?
                .parse::<i64>()
                .ok()
                .filter(|number| *number > 0)
        };
        let now = now.as_second();
        positive("userAccountControl").is_some_and(|flags| flags & ACCOUNT_DISABLED != 0)
            || positive("accountExpires").is_some_and(|end| end / 10_000_000 - WINDOWS_EPOCH <= now)
            || positive("shadowExpire").is_some_and(|day| day <= now / 86_400)
            || self.text("pwdAccountLockedTime") == Some(LOCKED_PERMANENTLY)
            || self.has("nsAccountLock", "true")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disabled_and_expired_accounts_are_recognized() {
        let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        for (name, value, disabled) in [
            ("userAccountControl", "512", false),
            ("userAccountControl", "514", true),
            ("accountExpires", "0", false),
            ("accountExpires", "9223372036854775807", false),
            ("accountExpires", "134116992000000000", true),
            ("accountExpires", "134116992010000000", false),
            ("shadowExpire", "-1", false),
            ("shadowExpire", "1", true),
            ("pwdAccountLockedTime", "20251231000000Z", false),
            ("nsAccountLock", "TRUE", true),
        ] {
            let entry = Entry {
                dn: String::new(),
                attributes: [(name.to_lowercase(), vec![value.into()])].into(),
            };
            assert_eq!(entry.is_disabled(now), disabled, "{name}: {value}");
        }
    }
}
