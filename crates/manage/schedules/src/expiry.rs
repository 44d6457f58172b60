//! Decides which snapshots of a schedule expire.

use std::collections::BTreeSet;

use api::schedule::Retention;
use jiff::Timestamp;

use crate::retention;

/// What a snapshot can still restore.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Content {
    /// Everything. Only these count for the policy.
    Complete,
    /// Some disks of a VM. It stays as long as it would have if it were complete.
    Partial,
    /// Nothing.
    Unusable,
}

/// A snapshot of one device or VM. The members of a consistency group share their name.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// The device or VM.
    pub subject: &'a str,
    /// Snapshot name.
    pub name: &'a str,
    /// Creation time.
    pub created: Timestamp,
    /// What it can restore.
    pub content: Content,
    /// It is locked or in use.
    pub is_protected: bool,
}

/// The names that `policy` does not keep. The newest snapshot of each subject stays, and if one member of a group
/// stays, all stay. Snapshots after `until` are from a wrong clock: they stay, and displace no others.
pub fn expired(policy: &Retention, all: &[Candidate<'_>], until: Timestamp) -> BTreeSet<String> {
    let mut kept = BTreeSet::from_iter(
        all.iter()
            .filter(|it| it.is_protected || it.created > until)
            .map(|it| it.name),
    );
    for subject in BTreeSet::from_iter(all.iter().map(|it| it.subject)) {
        let own = all
            .iter()
            .filter(|it| it.subject == subject && it.created <= until);
        kept.extend(own.clone().max_by_key(|it| it.created).map(|it| it.name));
        for content in [Content::Complete, Content::Partial] {
            let counted = Vec::from_iter(
                own.clone()
                    .filter(|it| [Content::Complete, content].contains(&it.content)),
            );
            let expired =
                retention::expired(policy, &Vec::from_iter(counted.iter().map(|it| it.created)));
            let staying = counted
                .iter()
                .enumerate()
                .filter(|(index, it)| it.content == content && !expired.contains(index));
            kept.extend(staying.map(|(_, it)| it.name));
        }
    }
    all.iter()
        .filter(|it| !kept.contains(it.name))
        .map(|it| it.name.to_owned())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::Content::{Complete, Partial, Unusable};
    use super::*;

    fn expired_of(last: u16, all: &[(&str, i64, Content, bool)]) -> String {
        let time = |second| Timestamp::from_second(second).unwrap();
        let names = Vec::from_iter(all.iter().map(|it| it.1.to_string()));
        let all =
            all.iter()
                .zip(&names)
                .map(
                    |(&(subject, second, content, is_protected), name)| Candidate {
                        subject,
                        name,
                        created: time(second),
                        content,
                        is_protected,
                    },
                );
        let policy = Retention {
            last,
            ..Retention::default()
        };
        Vec::from_iter(expired(&policy, &Vec::from_iter(all), time(8))).join(" ")
    }

    #[test]
    fn only_complete_snapshots_from_the_past_displace_others() {
        let good = |second| ("a", second, Complete, false);
        assert_eq!(expired_of(1, &[good(1), good(2), good(9)]), "1");
        assert_eq!(
            expired_of(
                1,
                &[
                    good(1),
                    ("a", 2, Unusable, false),
                    ("a", 3, Unusable, false)
                ]
            ),
            "2"
        );
        assert_eq!(
            expired_of(
                2,
                &[
                    ("a", 1, Partial, false),
                    good(2),
                    ("a", 3, Partial, false),
                    good(4)
                ]
            ),
            "1"
        );
        assert_eq!(
            expired_of(1, &[("a", 1, Complete, true), good(2), good(3)]),
            "2"
        );
        assert_eq!(
            expired_of(
                1,
                &[
                    good(1),
                    ("b", 1, Complete, false),
                    good(2),
                    ("b", 2, Unusable, false)
                ]
            ),
            ""
        );
    }
}
