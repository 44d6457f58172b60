//! Saves a cluster's database and keys, and starts the first node of a cluster from them.
//!
//! A restored cluster keeps its ID and keys, so the SANs' access rules, CHAP accounts and epoch gates still apply. It
//! gets a new consensus ID, new initiator names and higher epochs, which shut out the old nodes.

use std::net::SocketAddr;

use boxed::JoinSet;
use cluster::{Command, State};
use consensus::{ClusterId, Identity, VoterId};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use trust::{Fingerprint, Keyring, Office, Trust};

use super::{
    Node, NodeError, Options, blocking, certify, introduced, is_identity, refuse_second,
    whereabouts,
};
use crate::home::{Home, Notes};
use crate::limits;
use crate::links::{CallError, Links, Place, ask_cluster};
use crate::member::AskError;
use crate::route;
use crate::wire::{Introduction, Sealed};

/// The content of a cluster backup.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct ClusterBackup {
    /// The cluster's certificate authority and keys.
    keyring: Sealed,
    /// The database.
    pub state: State,
}

/// What a host knows about a cluster that is about to be restored.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Activity {
    /// Evidence that the cluster is still running.
    pub running: Option<String>,
    /// The highest epoch that the host has seen.
    pub epoch: u32,
    /// What the cluster last reported to the host. Earlier releases do not keep it.
    #[serde(default)]
    pub known: Option<crate::roster::Known>,
}

impl ClusterBackup {
    fn keyring(&self) -> Result<Keyring, NodeError> {
        let keyring = Keyring::from_bytes(&self.keyring.0)?;
        match is_identity(keyring.authority().cluster()) {
            true => Ok(keyring),
            false => Err(NodeError::Invitation("the backup has no valid cluster ID")),
        }
    }

    /// Asks every address of the cluster's former members for its [`Activity`]. Uses a temporary identity, so this
    /// host stays unchanged.
    #[boxed::future]
    pub async fn survey(
        &self,
        options: &Options,
    ) -> Result<Vec<(SocketAddr, Result<Activity, CallError>)>, NodeError> {
        let keyring = self.keyring()?;
        let cluster = keyring.authority().cluster().to_owned();
        let name = format!("restore-{:016x}", crate::random());
        let directory = options.run.with_file_name(name);
        let identity = blocking(move || {
            let trust = Trust::open(&directory)?;
            let cluster = keyring.authority().cluster();
            trust.join(certify(
                &keyring,
                cluster,
                &trust.public_key(),
                Office::San,
            )?)?;
            // The identity stays usable in memory. A leftover directory disappears at the next boot.
            let _ = std::fs::remove_dir_all(&directory);
            Ok::<_, NodeError>(trust)
        });
        let trust = identity.await?;
        let nodes = self.state.nodes.values().flat_map(|one| &one.addresses);
        let mut calls = JoinSet::new();
        for helper in self.state.helpers.values() {
            for &address in &helper.addresses {
                let Some(place) = Place::of(&helper.host, &[address]) else {
                    continue;
                };
                let links = Links::new(trust.clone(), cluster.clone(), limits::CONNECT_TIME_MAX);
                calls.spawn(async move {
                    let answer = links.call(&place, route::ACTIVITY, &(), limits::CALL_TIME_MAX);
                    (address, answer.await)
                });
            }
        }
        // Any voter counts at a node's address, because the nodes of an earlier restore have other keys.
        for &address in nodes {
            let (trust, cluster) = (trust.clone(), cluster.clone());
            calls.spawn(async move {
                (
                    address,
                    ask_cluster(&trust, &cluster, address, route::ACTIVITY, &()).await,
                )
            });
        }
        Ok(calls.join_all().await)
    }
}

impl Node {
    /// A backup of this node's replica of the database.
    #[must_use]
    pub fn backup(&self) -> ClusterBackup {
        ClusterBackup {
            keyring: Sealed(self.keyring().to_bytes()),
            state: self.inner.look(State::clone).for_backup(),
        }
    }

    /// Makes this host the only voter of a cluster whose state comes from [`State::restored`]. After a crash, the
    /// host has either the whole database or no cluster.
    #[boxed::future]
    pub async fn restore(
        options: Options,
        host: Introduction,
        backup: ClusterBackup,
    ) -> Result<Self, NodeError> {
        let written = options.clone();
        let home = blocking(move || write(&written, &host, backup)).await?;
        let trust = options.trust.clone();
        let node = match Self::open(options).await {
            Ok(Some(node)) => node,
            failed => {
                blocking(move || super::forget(&home, &trust)).await?;
                let missing = NodeError::Invitation("the restored database is missing");
                return Err(failed.err().unwrap_or(missing));
            }
        };
        // The next command reports a node that has not become the leader.
        let mut voter = node.member().voter().watch();
        let _ = timeout(limits::CALL_TIME_MAX, voter.wait_for(|now| now.leads())).await;
        Ok(node)
    }
}

/// Writes the files of the restored node.
fn write(options: &Options, host: &Introduction, backup: ClusterBackup) -> Result<Home, NodeError> {
    refuse_second(options)?;
    let (keyring, mut state) = (backup.keyring()?, backup.state);
    let (trust, cluster) = (&options.trust, keyring.authority().cluster());
    let membership = certify(&keyring, cluster, &trust.public_key(), Office::Voter)?;
    let identity = Identity {
        cluster: ClusterId::random(),
        voter: VoterId::random(),
    };
    let sensitivity = state.settings.sensitivity;
    let node = Box::new(cluster::model::Node {
        certificate: Fingerprint::of(&membership.certificate).to_string(),
        ..introduced(
            host,
            trust.fingerprint(),
            cluster,
            identity.voter,
            sensitivity,
        )
    });
    let added = state.apply(crate::clock(), &Command::AddNode { node });
    added.map_err(AskError::Refused)?;
    let member = consensus::Member {
        name: options.name.clone(),
        address: whereabouts(options).to_string(),
        witness: false,
    };
    let (home, store) = Home::prepare(&options.directory, cluster, identity, Some(&keyring))?;
    store
        .seed(member, &state)
        .map_err(crate::home::HomeError::Store)?;
    trust.join(membership)?;
    home.note(Notes {
        sensitivity,
        membership: Some(identity.voter.into()),
    })?;
    Ok(home)
}
