//! The holders of the group secret, the decision to rotate it, and the keys of encrypted images.

use std::collections::{BTreeMap, BTreeSet};

use api::Secret;
use serde::{Deserialize, Serialize};

use super::member::Member;
use crate::limits;

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Keyring {
    /// The public key of each gateway that has the secret. Release 30bc503b has no key.
    pub(super) gateways: BTreeMap<String, Option<String>>,
    /// The public key and expiry time of each join token, oldest first.
    tokens: Vec<(String, i64)>,
    /// The public half of the recovery key.
    pub(crate) recovery: Option<String>,
    /// A former holder still has the current secret.
    pub(crate) rotation_due: bool,
    /// The previous secrets, oldest first. They prove to a gateway that the new secret comes from its group.
    pub(super) earlier: Vec<Secret>,
    /// The keys of all encrypted images, including images whose device was deleted.
    pub(crate) images: Vec<ImageKey>,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct ImageKey {
    pub(crate) pool: String,
    pub(crate) id: Option<String>,
    pub(crate) key: Secret,
}

impl Keyring {
    /// Notices removed and replaced gateways, also if an older release removed them, and drops expired tokens.
    pub(super) fn observe(&mut self, members: &BTreeMap<u16, Member>, now: i64) {
        let mut before = std::mem::take(&mut self.gateways);
        for member in members.values() {
            let old = before.remove(&member.name).flatten();
            let new = member.public_key.clone().or_else(|| old.clone());
            self.rotation_due |= old.is_some() && old != new;
            self.gateways.insert(member.name.clone(), new);
        }
        if !before.is_empty() {
            self.revoke();
        }
        // The key of a rebuilt gateway is a token only until the gateway has written its entry.
        self.tokens.retain(|(key, expires)| {
            is_valid(*expires, now) && self.gateways.values().flatten().all(|other| other != key)
        });
    }

    /// Invalidates all join tokens, and requests a new secret.
    pub(crate) fn revoke(&mut self) {
        self.tokens.clear();
        self.rotation_due = true;
    }

    pub(crate) fn add_token(&mut self, public: String, now: i64) {
        if self.tokens.len() >= limits::JOIN_TOKENS_MAX {
            self.tokens.remove(0);
        }
        self.tokens.push((public, now + limits::JOIN_TOKEN_SECONDS));
    }

    /// Whether a key is the recovery key or a valid token.
    pub(super) fn admits(&self, public: &str, now: i64) -> bool {
        self.recovery.as_deref() == Some(public)
            || self
                .tokens
                .iter()
                .any(|(key, expires)| key == public && is_valid(*expires, now))
    }

    /// The public keys for which the secret is wrapped.
    pub(super) fn recipients(&self) -> BTreeSet<&String> {
        let tokens = self.tokens.iter().map(|(key, _)| key);
        self.gateways
            .values()
            .flatten()
            .chain(tokens)
            .chain(&self.recovery)
            .collect()
    }

    pub(super) fn retire(&mut self, secret: Secret) {
        if self.earlier.len() >= limits::MISSED_ROTATIONS_MAX {
            self.earlier.remove(0);
        }
        self.earlier.push(secret);
        self.rotation_due = false;
    }

    pub(crate) fn keep(&mut self, images: impl IntoIterator<Item = ImageKey>) {
        for image in images {
            if !self.images.contains(&image) {
                self.images.push(image);
            }
        }
    }
}

/// A token from a clock that was far ahead is invalid too, or it would last until that time.
fn is_valid(expires: i64, now: i64) -> bool {
    (1..=2 * limits::JOIN_TOKEN_SECONDS).contains(&(expires - now))
}
