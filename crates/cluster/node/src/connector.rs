//! The screens and serial lines of virtual machines, from whichever node somebody looks.
//!
//! Each is a socket of the node that runs the machine. Another node gets there over the way that all questions take: a
//! request that its connection is used otherwise from then on (RFC 9110, 7.8). When the machine moves or stops, the
//! connection ends, and who looks asks anew.

use cluster::Place;
use cluster::model::{Epoch, Kind, NodeId};
use resource::Trouble;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;

pub use resource::Connector;

use crate::guests::GuestError;
use crate::links::{CallError, Place as Whereabouts};
use crate::node::Node;

/// The status with which a node says that somebody else has what only one can have.
const TAKEN: u16 = 409;

/// What a connection is used for from then on, as the header `upgrade` names it.
#[must_use]
pub const fn protocol(connector: Connector) -> &'static str {
    match connector {
        Connector::Screen => "rfb",
        Connector::Serial => "serial",
    }
}

/// What is meant by such a name.
#[must_use]
pub fn named(protocol_name: &str) -> Option<Connector> {
    let mut all = [Connector::Screen, Connector::Serial].into_iter();
    all.find(|each| protocol(*each) == protocol_name)
}

/// Bytes both ways.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// Where a node lets others connect to the machine that it runs under this number.
fn path(cluster: &str, epoch: Epoch, to: Connector) -> String {
    // Screens are older.
    let all = match to {
        Connector::Screen => "screens",
        Connector::Serial => "machines",
    };
    format!("/api/v1/machine/clusters/{cluster}/{all}/{}", epoch.0)
}

impl Node {
    /// A connection to a virtual machine, on whichever node it runs.
    ///
    /// # Errors
    /// [`GuestError`]
    #[boxed::future]
    pub async fn connect(&self, role: &str, to: Connector) -> Result<Box<dyn Duplex>, GuestError> {
        let found = self.inner.look(|state| {
            let at = state.roles.get(role)?.at.as_ref()?;
            let node = state.nodes.get(&at.node)?;
            let there = Whereabouts::of(&node.host, &node.addresses)?;
            Some((at.node, at.epoch, there))
        });
        let (node, epoch, there) = found.ok_or_else(|| GuestError::Nowhere(role.to_owned()))?;
        if Some(node) == self.id() {
            return Ok(Box::new(self.connect_here(epoch, to).await?));
        }
        let path = path(self.cluster(), epoch, to);
        let links = self.inner.member.links();
        match links.open(&there, &path, protocol(to)).await {
            Ok(connection) => Ok(Box::new(connection)),
            Err(CallError::Refused {
                status: TAKEN, why, ..
            }) => Err(GuestError::Taken(why)),
            Err(error) => Err(GuestError::Refused(error.to_string())),
        }
    }

    /// The same, to a machine that this node runs under a number.
    ///
    /// # Errors
    /// [`GuestError`]
    #[boxed::future]
    pub async fn connect_here(
        &self,
        epoch: Epoch,
        to: Connector,
    ) -> Result<UnixStream, GuestError> {
        let own = self.id();
        let place = self.inner.look(|state| machine_at(state, own?, epoch));
        let place =
            place.ok_or_else(|| GuestError::Nowhere(format!("the VM with epoch {}", epoch.0)))?;
        let connected = self.host.connect(&place, to).await;
        connected.map_err(|trouble| match trouble {
            Trouble::InUse(_) => GuestError::Taken(trouble.to_string()),
            trouble => GuestError::Refused(trouble.to_string()),
        })
    }
}

/// The machine that a node runs under a number.
fn machine_at(state: &cluster::State, node: NodeId, epoch: Epoch) -> Option<Place> {
    let (role, standing) = state.roles.iter().find(|(_, standing)| {
        let at = standing.at.as_ref();
        at.is_some_and(|at| (at.node, at.epoch) == (node, epoch))
    })?;
    let mut resources = standing.role.resources.iter();
    let (resource, _) = resources.find(|(_, one)| matches!(one.kind, Kind::Machine { .. }))?;
    Some(Place {
        role: role.clone(),
        resource: resource.clone(),
        epoch,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connector_is_known_by_its_protocol() {
        for connector in [Connector::Screen, Connector::Serial] {
            assert_eq!(named(protocol(connector)), Some(connector));
        }
        assert_eq!(named("websocket"), None);
    }
}
