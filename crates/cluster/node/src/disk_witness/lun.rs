//! The witness LUN, for the workflows that set and remove a disk witness.

use cluster::model::{self, Disk, NodeId};
use consensus::VoterId;
use disk_witness::{Attachment, Content, Error};

use super::{Purpose, attach};
use crate::limits;
use crate::node::Node;

/// A LUN that a workflow checks, formats or erases. It keeps the CHAP secret, which a removal deletes.
pub struct WitnessLun {
    node: Node,
    witness: model::DiskWitness,
    secret: Option<zeroize::Zeroizing<Vec<u8>>>,
}

impl std::fmt::Debug for WitnessLun {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.witness.fmt(f)
    }
}

impl WitnessLun {
    /// The LUN of a new witness.
    #[must_use]
    pub fn new(node: &Node, disk: Disk, secret: Option<&str>) -> Self {
        let voter = VoterId::random();
        Self {
            node: node.clone(),
            witness: model::DiskWitness { voter, disk },
            secret: secret.map(|secret| secret.as_bytes().to_vec().into()),
        }
    }

    /// The LUN of the cluster's disk witness.
    #[must_use]
    pub fn current(node: &Node) -> Option<Self> {
        let witness = node.inner.look(|state| state.disk_witness.clone())?;
        Some(Self {
            node: node.clone(),
            secret: node.inner.chap_secret(&witness.disk),
            witness,
        })
    }

    /// Its entry in the database.
    #[must_use]
    pub const fn witness(&self) -> &model::DiskWitness {
        &self.witness
    }

    async fn attach(&self) -> Result<(Attachment, NodeId), Error> {
        let id = self.node.id();
        let id = id.ok_or_else(|| Error::Lun("this host is not a cluster node".to_owned()))?;
        let disk = (
            &self.witness.disk,
            self.secret.as_deref().map(Vec::as_slice),
        );
        let terms = (Purpose::Setup, limits::WITNESS_LOGIN_TIME);
        let attachment = attach(&self.node.inner, disk, self.witness.voter, terms);
        Ok((attachment.await?, id))
    }

    /// See [`Attachment::inspect`].
    #[boxed::future]
    pub async fn inspect(&self) -> Result<Content, Error> {
        self.attach().await?.0.inspect().await
    }

    /// See [`Attachment::format`].
    #[boxed::future]
    pub async fn format(&self) -> Result<(), Error> {
        let (attachment, id) = self.attach().await?;
        let engine = self.node.member().voter().cluster();
        attachment.format(id, engine).await
    }

    /// See [`Attachment::erase`].
    #[boxed::future]
    pub async fn erase(&self) -> Result<(), Error> {
        let (attachment, id) = self.attach().await?;
        attachment.erase(id).await
    }
}
