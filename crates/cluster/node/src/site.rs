//! What a managed service knows about its site: the nodes that may administer it.
//!
//! A certificate is no proof of that. The witness has the same kind, and an evicted node keeps the authority's key. So the
//! service keeps the nodes' key fingerprints, and regularly asks all of these nodes for the current list. One report of
//! an eviction is enough and final: a former node can lock the others out, but it cannot get back in.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::time::Instant;

use cluster::State;
use cluster::model::NodeId;
use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use trust::{Caller, Membership, Trust, TrustError, files};

use crate::links::{Links, Place};
use crate::node::{Node, blocking};
use crate::{limits, route};

/// The nodes of a cluster, as one of them knows them.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct NodeList {
    name: String,
    /// A node with this or a lower number that is not listed was evicted.
    last_node: NodeId,
    nodes: BTreeMap<NodeId, Entry>,
    /// The sender has quorum. Otherwise it may not know the latest nodes and evictions.
    current: bool,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
struct Entry {
    /// The key fingerprint. Empty for a node that is known only from a backup.
    host: String,
    addresses: Vec<std::net::SocketAddr>,
}

impl NodeList {
    /// The list of a node.
    #[must_use]
    pub fn of(node: &Node) -> Self {
        let voter = node.member().voter();
        let current = voter.state().quorum;
        voter.look(|state| Self::of_state(state, current && !state.nodes.is_empty()))
    }

    fn of_state(state: &State, current: bool) -> Self {
        let nodes = state.nodes.iter().map(|(id, node)| {
            (
                *id,
                Entry {
                    host: node.host.clone(),
                    addresses: node.addresses.clone(),
                },
            )
        });
        Self {
            name: state.settings.name.clone(),
            last_node: state.last_node,
            nodes: nodes.collect(),
            current,
        }
    }

    fn excludes(&self, id: NodeId, host: &str) -> bool {
        (self.current || id <= self.last_node)
            && self.nodes.get(&id).is_none_or(|node| node.host != host)
    }
}

/// Asks a service to accept a site's management.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct SiteInvitation {
    /// The service's certificate in the cluster.
    pub membership: Membership,
    /// The site's nodes.
    pub nodes: NodeList,
}

/// A pool to create on a managed SAN.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct SitePool {
    /// Pool name.
    pub name: String,
    /// Directory of the image files.
    pub path: PathBuf,
    /// The user who asks, for the SAN's events.
    pub user: String,
    /// The pool's disks get the cache mode write-through.
    #[serde(default)]
    pub write_through: bool,
    /// The user confirms the NFS export option `sync`.
    #[serde(default)]
    pub nfs_sync: bool,
}

/// The stored relation to a site.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
struct Managers {
    cluster: String,
    name: String,
    nodes: BTreeMap<NodeId, Entry>,
    /// Oldest first. An outdated node may still list them.
    evicted: VecDeque<(NodeId, String)>,
}

impl Managers {
    fn new(cluster: String, list: NodeList) -> Self {
        let NodeList {
            name, mut nodes, ..
        } = list;
        nodes.retain(|_, node| !node.host.is_empty());
        Self {
            cluster,
            name,
            nodes,
            evicted: VecDeque::new(),
        }
    }

    /// Applies the answers of the stored nodes: first all removals, then the additions of the nodes that remain.
    fn update(&mut self, answers: &[(NodeId, NodeList)]) {
        let is_excluded =
            |id: NodeId, host: &str| answers.iter().any(|(_, list)| list.excludes(id, host));
        let is_evicted = |id: NodeId| {
            answers
                .iter()
                .any(|(_, list)| id <= list.last_node && !list.nodes.contains_key(&id))
        };
        for (id, node) in self
            .nodes
            .extract_if(.., |id, node| is_excluded(*id, &node.host))
        {
            // After a restore, the same host can fill its vacant place again.
            self.evicted
                .extend(is_evicted(id).then_some((id, node.host)));
        }
        self.evicted
            .drain(..self.evicted.len().saturating_sub(limits::SITE_EVICTED_MAX));
        let trusted = Vec::from_iter(
            answers
                .iter()
                .filter(|(id, list)| list.current && self.nodes.contains_key(id)),
        );
        for (_, list) in trusted {
            for (id, node) in list.nodes.iter().take(cluster::limits::NODES_MAX) {
                let is_former = is_excluded(*id, &node.host)
                    || self.evicted.contains(&(*id, node.host.clone()));
                if !node.host.is_empty() && !is_former {
                    self.nodes.insert(*id, node.clone());
                    self.name.clone_from(&list.name);
                }
            }
        }
    }
}

/// Why a service cannot join a site.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// Another site manages it.
    #[error(
        "site {0} already manages this host: remove it there, or run `sanctum site leave` on the host"
    )]
    Managed(String),
    /// The certificate is invalid, or a file cannot be written.
    #[error(transparent)]
    Trust(#[from] TrustError),
}

/// This service's side of a site.
#[derive(Debug)]
pub struct Management {
    path: PathBuf,
    trust: Trust,
    managers: Mutex<Option<Managers>>,
    /// Keeps the connections to the nodes open between updates.
    links: Mutex<Option<Links>>,
    /// When the last completed update began.
    updated: Mutex<Option<Instant>>,
    /// Held during each change. Holds the content of the file.
    saved: tokio::sync::Mutex<Option<Managers>>,
}

impl Management {
    /// Reads the file. If it is unreadable, no site manages the service.
    #[must_use]
    pub fn open(path: PathBuf, trust: Trust) -> Self {
        let stored: Option<Managers> = std::fs::read(&path)
            .ok()
            .and_then(|bytes| serde_json::from_slice(&bytes).ok());
        if stored.is_none() && path.exists() {
            tracing::error!(path = %path.display(), "cannot read the site's nodes; add this host to its site again");
        }
        Self {
            path,
            trust,
            saved: stored.clone().into(),
            managers: stored.into(),
            links: Mutex::default(),
            updated: Mutex::default(),
        }
    }

    /// The ID and the name of the site that manages this service.
    #[must_use]
    pub fn site(&self) -> Option<(String, String)> {
        let managers = self.managers.lock();
        managers
            .as_ref()
            .map(|site| (site.cluster.clone(), site.name.clone()))
    }

    /// The fingerprints of the site's nodes.
    #[must_use]
    pub fn nodes(&self) -> Vec<String> {
        let managers = self.managers.lock();
        managers
            .iter()
            .flat_map(|site| site.nodes.values())
            .map(|node| node.host.clone())
            .collect()
    }

    /// Whether the stored list has the caller.
    #[must_use]
    pub fn lists(&self, caller: &Caller) -> bool {
        let Caller::Member { cluster, host, .. } = caller else {
            return false;
        };
        self.site().is_some_and(|(own, _)| own == *cluster)
            && self.nodes().contains(&host.to_string())
    }

    /// Whether the caller may administer this service. Updates the list first if it is old or lacks the caller.
    #[boxed::future]
    pub async fn accepts(&self, caller: &Caller) -> bool {
        let is_recent = self
            .updated
            .lock()
            .is_some_and(|at| at.elapsed() < limits::SITE_LIST_AGE_MAX);
        let is_of_site = matches!(caller, Caller::Member { cluster, .. } if self.site().is_some_and(|(own, _)| own == *cluster));
        if is_of_site && !(is_recent && self.lists(caller)) {
            self.update().await;
        }
        self.lists(caller)
    }

    /// Asks all stored nodes for the current list. Concurrent calls share one round.
    #[boxed::future]
    pub async fn update(&self) {
        let called = crate::now();
        let mut saved = self.saved.lock().await;
        let is_needed = self.updated.lock().is_none_or(|at| at < called);
        let Some(mut managers) = self.managers.lock().clone().filter(|_| is_needed) else {
            return;
        };
        let began = crate::now();
        let connect = || Links::new(self.trust.clone(), managers.cluster.clone(), limits::TEND);
        let links = self.links.lock().get_or_insert_with(connect).clone();
        let ask = async |(id, node): (NodeId, Entry)| {
            let place = Place::of(&node.host, &node.addresses)?;
            Some((
                id,
                links
                    .call(&place, route::SITE_NODES, &(), limits::SITE_QUERY_TIME)
                    .await
                    .ok()?,
            ))
        };
        let answers = join_all(managers.nodes.clone().into_iter().map(ask)).await;
        managers.update(&Vec::from_iter(answers.into_iter().flatten()));
        // An eviction takes effect even if the disk fails.
        *self.managers.lock() = Some(managers.clone());
        *self.updated.lock() = Some(began);
        if let Err(error) = self.save(&mut saved, Some(managers)).await {
            tracing::warn!(%error, "cannot save the site's nodes; will retry");
        }
    }

    /// Accepts a site's management. `use_token` runs after all checks.
    pub async fn join<E: From<JoinError>>(
        &self,
        invitation: SiteInvitation,
        use_token: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        let SiteInvitation { membership, nodes } = invitation;
        let mut saved = self.saved.lock().await;
        if let Some((_, name)) = self.site().filter(|(own, _)| *own != membership.cluster) {
            return Err(JoinError::Managed(name).into());
        }
        self.trust.check(&membership).map_err(JoinError::from)?;
        use_token()?;
        let (managers, trust) = (
            Managers::new(membership.cluster.clone(), nodes),
            self.trust.clone(),
        );
        blocking(move || trust.join(membership))
            .await
            .map_err(JoinError::from)?;
        self.save(&mut saved, Some(managers.clone()))
            .await
            .map_err(JoinError::from)?;
        *self.managers.lock() = Some(managers);
        *self.links.lock() = None;
        *self.updated.lock() = Some(crate::now());
        Ok(())
    }

    /// Ends the site's management. Grants of disks and pools, and the witness's vote, stay.
    #[boxed::future]
    pub async fn leave(&self) -> Result<(), TrustError> {
        let mut saved = self.saved.lock().await;
        self.save(&mut saved, None).await?;
        *self.managers.lock() = None;
        *self.links.lock() = None;
        Ok(())
    }

    async fn save(
        &self,
        saved: &mut Option<Managers>,
        new: Option<Managers>,
    ) -> Result<(), TrustError> {
        if *saved == new {
            return Ok(());
        }
        let (path, bytes) = (self.path.clone(), new.as_ref().map(serde_json::to_vec));
        blocking(move || match bytes {
            Some(bytes) => files::write(&path, &bytes.unwrap_or_default()),
            None => {
                let sync = |()| {
                    path.parent()
                        .map_or(Ok(()), |parent| std::fs::File::open(parent)?.sync_all())
                };
                std::fs::remove_file(&path)
                    .and_then(sync)
                    .map_err(|source| TrustError::Write { path, source })
            }
        })
        .await?;
        *saved = new;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(last: u16, nodes: &[(u16, &str)]) -> NodeList {
        let entry = |(id, host): &(u16, &str)| {
            (
                NodeId(*id),
                Entry {
                    host: (*host).to_owned(),
                    addresses: Vec::new(),
                },
            )
        };
        NodeList {
            name: "office".to_owned(),
            last_node: NodeId(last),
            nodes: nodes.iter().map(entry).collect(),
            current: last > 0,
        }
    }

    /// The hosts that remain of a and b after each round of answers.
    fn after(rounds: &[&[(u16, NodeList)]]) -> String {
        let mut managers = Managers::new("id".to_owned(), list(2, &[(1, "a"), (2, "b")]));
        for answers in rounds {
            managers.update(&Vec::from_iter(
                answers.iter().map(|(id, list)| (NodeId(*id), list.clone())),
            ));
        }
        managers
            .nodes
            .values()
            .map(|node| node.host.as_str())
            .collect()
    }

    #[test]
    fn a_new_node_is_added_although_another_node_is_cut_off() {
        let new = list(3, &[(1, "a"), (2, "b"), (3, "c")]);
        let old = NodeList {
            current: false,
            ..list(2, &[(1, "a"), (2, "b")])
        };
        assert_eq!(after(&[&[(1, new), (2, old.clone())], &[(2, old)]]), "abc");
    }

    #[test]
    fn a_key_that_one_node_has_invented_goes_when_another_answers() {
        let forged = list(9, &[(1, "a"), (2, "b"), (9, "x")]);
        let truth = list(2, &[(1, "a"), (2, "b")]);
        assert_eq!(
            after(&[
                &[(2, forged.clone())],
                &[(1, truth), (2, forged.clone()), (9, forged)]
            ]),
            "ab"
        );
    }

    #[test]
    fn silence_and_an_empty_database_change_nothing() {
        assert_eq!(after(&[&[], &[(1, list(0, &[]))]]), "ab");
    }

    #[test]
    fn an_evicted_node_cannot_add_a_key_or_take_over() {
        let truth = (1, list(2, &[(1, "a")]));
        assert_eq!(
            after(&[&[truth.clone(), (2, list(3, &[(1, "a"), (2, "b"), (3, "x")]))]]),
            "a"
        );
        assert_eq!(after(&[&[truth, (2, list(9, &[(2, "b"), (9, "x")]))]]), "");
    }

    #[test]
    fn an_outdated_node_does_not_bring_an_evicted_one_back() {
        let (all, without) = (
            list(3, &[(1, "a"), (2, "b"), (3, "c")]),
            list(3, &[(1, "a"), (2, "b")]),
        );
        assert_eq!(
            after(&[&[(1, all.clone())], &[(1, without)], &[(2, all)]]),
            "ab"
        );
    }

    #[test]
    fn a_host_that_joins_again_is_accepted_under_its_new_number() {
        assert_eq!(
            after(&[
                &[(1, list(2, &[(1, "a")]))],
                &[(1, list(3, &[(1, "a"), (3, "b")]))]
            ]),
            "ab"
        );
    }

    #[test]
    fn a_restore_drops_vacant_nodes_until_they_are_filled() {
        let vacant: &[_] = &[(1, list(2, &[(1, "a"), (2, "")]))];
        assert_eq!(after(&[vacant]), "a");
        assert_eq!(
            after(&[vacant, &[(1, list(2, &[(1, "a"), (2, "b")]))]]),
            "ab"
        );
    }
}
