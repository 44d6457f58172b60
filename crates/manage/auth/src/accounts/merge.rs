//! Imports a node's own accounts into the accounts of its cluster.
//!
//! An import is one write to the cluster database. Then the node replaces its file with a copy of the result. Two
//! rules keep deleted accounts from returning:
//!
//! - The cluster remembers a digest of each import, so a repetition after a crash adds nothing.
//! - A copy lists the accounts that came from a cluster. They are not imported into that cluster, or into a successor
//!   that started from the same or a later copy.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Accounts, Token, User, unused};
use crate::limits;
use crate::sessions::sum;

/// A version of a cluster's accounts.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Version {
    /// The cluster's identity.
    pub cluster: String,
    /// The identity of its consensus. Forcing quorum changes it, and revisions are not comparable across that.
    pub engine: String,
    /// Revision of the shared record.
    pub revision: u64,
}

/// Marks accounts as a copy of a cluster's accounts.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Origin {
    /// What was copied.
    pub version: Version,
    /// The copy was changed on this host.
    pub diverged: bool,
    /// Accounts that came from the cluster were changed or deleted on this host.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    edited: bool,
    users: BTreeSet<String>,
    tokens: BTreeSet<String>,
    directory: bool,
}

/// What two nodes had under one name.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClashKind {
    /// A user.
    User,
    /// An API token.
    Token,
    /// Directory settings.
    Directory,
    /// Accounts of the cluster that the node changed while it was not a member.
    Edits,
}

/// A name clash that no administrator has acknowledged yet.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Clash {
    /// What clashed.
    pub kind: ClashKind,
    /// The node that was imported.
    pub node: String,
    /// The name on that node.
    pub old: String,
    /// The name in the cluster.
    pub new: String,
}

/// What a cluster has imported.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(super) struct Imports {
    digests: Vec<String>,
    /// The latest revision of each cluster that these accounts descend from.
    clusters: BTreeMap<String, u64>,
}

impl Imports {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Accounts {
    /// Notes that these accounts are, or descend from, a revision of a cluster's accounts.
    pub fn descend_from(&mut self, cluster: &str, revision: u64) {
        let known = self.imports.clusters.entry(cluster.to_owned()).or_default();
        *known = revision.max(*known);
    }

    pub(crate) fn mark_as_copy(&mut self, version: Version) {
        self.origin = Some(Origin {
            version,
            diverged: false,
            edited: false,
            users: self.users.iter().map(|user| user.name.clone()).collect(),
            tokens: self.tokens.iter().map(|token| token.name.clone()).collect(),
            directory: self.directory.is_some(),
        });
    }

    /// Notes a change on this host. An account that is created again under a deleted name is the host's own.
    pub(crate) fn mark_as_diverged(&mut self) {
        if let Some(mut origin) = self.origin.take() {
            origin.diverged = true;
            origin.users.retain(|name| self.user(name).is_some());
            origin.tokens.retain(|name| self.token(name).is_some());
            origin.directory &= self.directory.is_some();
            self.origin = Some(origin);
        }
    }

    /// Notes whether an edit has touched an account that came from the cluster.
    pub(crate) fn mark_as_edited(&mut self, before: &Self) {
        let inherited = |accounts: &Self| {
            let origin = accounts.origin.as_ref()?;
            let users = Vec::from_iter(origin.users.iter().map(|name| accounts.user(name)));
            let tokens = Vec::from_iter(origin.tokens.iter().map(|name| accounts.token(name)));
            let directory = accounts.directory.as_ref().filter(|_| origin.directory);
            serde_json::to_vec(&(users, tokens, directory)).ok()
        };
        if inherited(self) != inherited(before)
            && let Some(origin) = &mut self.origin
        {
            origin.edited = true;
        }
        self.mark_as_diverged();
    }

    /// Adds the accounts of `node` that `cluster` has never had. Returns the new clashes.
    ///
    /// The limits on users and tokens do not apply, so that none is lost.
    pub fn import(&mut self, cluster: &str, node: &str, local: &Self) -> Vec<Clash> {
        self.keep_spent(local);
        let known = local.origin.as_ref().filter(|Origin { version, .. }| {
            let seen = self.imports.clusters.get(&version.cluster);
            seen.is_some_and(|seen| version.cluster == cluster || *seen >= version.revision)
        });
        let mut own = local.clone();
        let earlier = |clash: &Clash| clash.kind == ClashKind::Edits && clash.node == node;
        let edited = known.is_some_and(|known| known.edited);
        self.clashes.retain(|clash| !(edited && earlier(clash)));
        let before = self.clashes.len();
        self.clashes.extend(edited.then(|| Clash {
            kind: ClashKind::Edits,
            node: node.to_owned(),
            old: String::new(),
            new: String::new(),
        }));
        if let Some(known) = known {
            own.users.retain(|user| !known.users.contains(&user.name));
            own.tokens
                .retain(|token| !known.tokens.contains(&token.name));
            own.directory.take_if(|_| known.directory);
        }
        let Some(digest) = own
            .digest()
            .filter(|digest| !self.imports.digests.contains(digest))
        else {
            return self.clashes[before..].to_vec();
        };
        self.imports.digests.insert(0, digest);
        self.imports.digests.truncate(limits::IMPORTS_KEPT);
        for (cluster, revision) in &local.imports.clusters {
            self.descend_from(cluster, *revision);
        }
        match (&self.directory, own.directory) {
            (None, theirs) => self.directory = theirs,
            (Some(ours), Some(theirs)) if ours.settings != theirs.settings => {
                self.clashes.push(Clash {
                    kind: ClashKind::Directory,
                    node: node.to_owned(),
                    old: theirs.settings.domain,
                    new: ours.settings.domain.clone(),
                })
            }
            _ => {}
        }
        for user in own.users {
            self.import_user(node, local, user);
        }
        for token in own.tokens {
            self.import_token(node, local, token);
        }
        self.clashes[before..].to_vec()
    }

    /// Identifies the credentials. `None` if there are none.
    fn digest(&self) -> Option<String> {
        let users = self.users.iter().map(|user| user.password.expose());
        let tokens = self.tokens.iter().map(|token| token.sum.expose());
        let directory = self
            .directory
            .iter()
            .map(|directory| directory.settings.bind_user.as_str());
        let all: String = users.chain(tokens).chain(directory).collect();
        (!all.is_empty()).then(|| format!("{:.32}", sum(all)))
    }

    /// The same account under any name. Password hashes are salted, so separately created users never match.
    fn counterpart(&self, user: &User) -> Option<&User> {
        match &user.directory {
            Some(link) => self.linked(&link.id),
            None => self
                .users
                .iter()
                .find(|known| known.password.expose() == user.password.expose()),
        }
    }

    fn import_user(&mut self, node: &str, local: &Self, mut user: User) {
        if let Some(name) = self.counterpart(&user).map(|known| known.name.clone()) {
            if let Ok(known) = self.find(&name) {
                known.totp = known.totp.take().or(user.totp);
            }
        } else if user.directory.is_none() || self.directory.is_some() {
            user.name = self.name_for(ClashKind::User, node, local, user.name);
            self.users.push(user);
        }
    }

    fn import_token(&mut self, node: &str, local: &Self, mut token: Token) {
        if self
            .tokens
            .iter()
            .any(|known| known.sum.expose() == token.sum.expose())
        {
            return;
        }
        let name_here = |name: &str| Some(self.counterpart(local.user(name)?)?.name.clone());
        if let Some(owner) = &token.user {
            // Otherwise the cluster has deleted the owner or changed the password, which revokes the token.
            let Some(owner) = name_here(owner) else {
                return;
            };
            token.user = Some(owner);
        }
        token.made_by = name_here(&token.made_by).unwrap_or(token.made_by);
        token.name = self.name_for(ClashKind::Token, node, local, token.name);
        self.tokens.push(token);
    }

    /// The name of an imported account: `NAME.NODE` after a clash.
    fn name_for(&mut self, kind: ClashKind, node: &str, local: &Self, old: String) -> String {
        let has = |accounts: &Self, name: &str| match kind {
            ClashKind::Token => accounts.token(name).is_some(),
            _ => accounts.user(name).is_some(),
        };
        if !has(self, &old) {
            return old;
        }
        // Leaves room for a number within the longest name.
        let new = unused(&format!("{old:.38}.{node:.20}"), |name| {
            has(self, name) || has(local, name)
        });
        self.clashes.push(Clash {
            kind,
            node: node.to_owned(),
            old,
            new: new.clone(),
        });
        new
    }
}

#[cfg(test)]
mod tests {
    use api::Secret;
    use api::people::UserRole;

    use super::*;

    fn add(accounts: &mut Accounts, node: &str, name: &str) {
        let secret = format!("{name} on {node}");
        accounts
            .add_user(User::local(name, UserRole::Viewer, Secret::new(&secret)))
            .unwrap();
        let token = Token {
            name: name.to_owned(),
            role: UserRole::Viewer,
            sum: Secret::new(sum(secret)),
            user: Some(name.to_owned()),
            made_by: name.to_owned(),
            expires: None,
        };
        accounts.add_token(token).unwrap();
    }

    fn host(node: &str, users: &[&str]) -> Accounts {
        let mut accounts = Accounts::default();
        for name in users {
            add(&mut accounts, node, name);
        }
        accounts
    }

    fn names(accounts: &Accounts) -> Vec<&str> {
        assert_eq!(accounts.tokens.len(), accounts.users.len());
        accounts.users.iter().map(|user| &*user.name).collect()
    }

    fn copy(shared: &mut Accounts, revision: u64) -> Accounts {
        shared.descend_from("old", revision);
        let mut copy = shared.clone();
        copy.mark_as_copy(Version {
            cluster: "old".to_owned(),
            engine: String::new(),
            revision,
        });
        copy
    }

    #[test]
    fn a_clash_renames_and_a_token_follows_its_owner() {
        let long = "x".repeat(limits::USER_NAME_BYTES);
        let mut shared = host("a", &["anna", &long]);
        let clashes = shared.import("c", "b", &host("b", &["anna", "anna.b", &long]));
        assert_eq!((clashes.len(), names(&shared).len()), (4, 5));
        assert_eq!(
            shared.shown("anna on b").unwrap().user.as_deref(),
            Some("anna.b-2")
        );
        assert!(
            names(&shared)
                .into_iter()
                .all(|name| crate::accounts::check_name(name).is_ok())
        );
        shared.remove_user("anna.b-2").unwrap();
        assert_eq!(shared.clashes.len(), 2);
    }

    #[test]
    fn an_import_that_is_repeated_after_a_crash_restores_nothing() {
        let (mut shared, local) = (Accounts::default(), host("a", &["anna", "ben"]));
        shared.import("c", "a", &local);
        shared.remove_user("ben").unwrap();
        assert!(shared.import("c", "a", &local).is_empty());
        assert_eq!(names(&shared), ["anna"]);
    }

    #[test]
    fn a_returning_node_brings_only_its_new_accounts() {
        let mut shared = host("a", &["anna", "ben"]);
        let mut away = copy(&mut shared, 1);
        shared.remove_user("ben").unwrap();
        add(&mut away, "b", "carl");
        away.mark_as_diverged();
        let mut successor = Accounts::default();
        successor.import("new", "a", &copy(&mut shared, 2));
        for (cluster, mut accounts) in [("old", shared), ("new", successor)] {
            accounts.import(cluster, "b", &away);
            assert_eq!(names(&accounts), ["anna", "carl"]);
        }
    }
}
