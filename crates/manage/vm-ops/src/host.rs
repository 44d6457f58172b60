//! What operations need from a cluster node. Tests replace it with a model.

mod real;

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use api::{Code, Problem, Result, problem};
use async_trait::async_trait;
use boxed::BoxFuture;
use cluster::guest::{Ask, Guest};
use cluster::model::{Disk, Epoch, NodeId};
use cluster::{Command, State};
use jiff::Timestamp;
use node::connector::Duplex;
use node::jobs::Attached;
use node::links::{CallError, Place};
use node::member::AskError;
use node::records::RecordError;
use node::route::Route;
use node::trust::Keyring;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use vm_image::{Progress, Source};

/// This node's replica of the cluster database.
#[async_trait]
pub trait Database {
    /// The cluster's ID.
    fn cluster(&self) -> &str;
    /// The cluster's keys.
    fn keyring(&self) -> &Keyring;
    /// This node's ID, once the replica has it.
    fn id(&self) -> Option<NodeId>;
    /// Whether this node is the leader.
    fn leads(&self) -> bool;
    /// Calls `read` once.
    fn read(&self, read: &mut dyn FnMut(&State));
    /// Commits a command.
    async fn propose(&self, command: Command) -> Result<(), AskError>;
    /// Waits until the replica has every committed command.
    async fn catch_up(&self) -> Result<()>;
    /// Waits for a change after this call. Returns false if the node stops.
    fn changed(&self) -> BoxFuture<'static, bool>;
    /// The revision and content of a shared record.
    fn record(&self, name: &str) -> Result<(u64, Option<Value>), RecordError>;
    /// The command behind [`Self::set_record`], to commit it with others.
    fn record_command(
        &self,
        name: &str,
        expect: u64,
        content: &Value,
    ) -> Result<Command, RecordError>;
    /// Replaces a shared record if it still has the revision `expect`.
    async fn set_record(
        &self,
        name: &'static str,
        expect: u64,
        content: Value,
    ) -> Result<(), RecordError>;
}

/// The SANs and the other nodes.
#[async_trait]
pub trait Peers {
    /// Sends a request of `peer_api`.
    async fn post(
        &self,
        place: Place,
        path: String,
        body: Vec<u8>,
        limit: Duration,
    ) -> Result<Vec<u8>, CallError>;
    /// One of these gateways that responds.
    async fn working_gateway(&self, names: &[String]) -> Option<String>;
    /// Adds the other gateways of a disk to the database.
    async fn find_gateways(&self, disk: &str) -> Vec<String>;
}

/// The data of disks, and running guests.
#[async_trait]
pub trait Guests {
    /// Attaches a disk for reading.
    async fn attach_read_only(&self, disk: &Disk) -> Result<Attached>;
    /// Reads the start of an image.
    async fn image_head(&self, image: Source<'_>, len: u64) -> Result<Vec<u8>>;
    /// Fills a blank disk, durably.
    async fn write(
        &self,
        from: Source<'_>,
        to: &Disk,
        epoch: Epoch,
        progress: Progress<'_>,
    ) -> Result<()>;
    /// Copies a disk that nothing writes to onto a blank pool disk.
    async fn copy(
        &self,
        from: &Disk,
        to: &Disk,
        epoch: Epoch,
        progress: Progress<'_>,
    ) -> Result<()>;
    /// The size of a cluster disk, if this node reaches it.
    async fn disk_size(&self, disk: &str) -> Option<u64>;
    /// Controls a running VM.
    async fn guest(&self, vm: &str, ask: Ask) -> Result<Guest>;
    /// A VNC connection to the screen of a running VM.
    async fn screen(&self, vm: &str) -> Result<Box<dyn Duplex>>;
    /// The directory for the screenshots of backup proofs.
    fn screenshots(&self) -> std::path::PathBuf;
    /// Runs `action`, if possible with the guest frozen. Returns why it was not.
    async fn while_frozen(&self, vm: &str, action: BoxFuture<'_, ()>) -> Option<String>;
}

/// A whole node.
pub trait Host: Database + Peers + Guests + std::fmt::Debug + Send + Sync {
    /// The time of day. Waits use Tokio's clock.
    fn now(&self) -> Timestamp;
}

/// A handle on a [`Host`]. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Node(Arc<dyn Host>);

impl Node {
    /// Wraps a host.
    pub fn new(host: impl Host + 'static) -> Self {
        Self(Arc::new(host))
    }

    pub(crate) async fn call<Q: Serialize + Sync, A: DeserializeOwned>(
        &self,
        place: Place,
        route: &Route<Q, A>,
        request: &Q,
        limit: Duration,
    ) -> Result<A, CallError> {
        let lost = |error: serde_json::Error| CallError::Lost {
            place: "the host".to_owned(),
            why: format!(
                "cannot parse the response, which may come from a different release: {error}"
            ),
        };
        let body = serde_json::to_vec(request).map_err(lost)?;
        let response = self.post(place, route.path(self.cluster()), body, limit);
        serde_json::from_slice(&response.await?).map_err(lost)
    }

    /// The only one of `sans`, or a gateway among them that responds.
    pub(crate) async fn choose_san(&self, sans: &[String]) -> String {
        if sans.len() > 1
            && let Some(san) = self.working_gateway(sans).await
        {
            return san;
        }
        sans.first().cloned().unwrap_or_default()
    }

    pub(crate) fn place_of_san(&self, name: &str) -> Result<Place> {
        let san = look(self, |state| state.helpers.get(name).cloned());
        let place = san.and_then(|san| Place::of(&san.host, &san.addresses));
        place.ok_or_else(|| problem!(Refused, "the cluster has no address for SAN {name}"))
    }

    /// The result of `action`, and why the guest was not frozen during it.
    pub(crate) async fn frozen<T: Send>(
        &self,
        vm: &str,
        action: BoxFuture<'_, Result<T>>,
    ) -> Result<(T, Option<String>)> {
        let mut result = Err(tasks::interrupted());
        let not_frozen = self
            .while_frozen(vm, Box::pin(async { result = action.await }))
            .await;
        Ok((result?, not_frozen))
    }
}

impl Deref for Node {
    type Target = dyn Host;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

/// Reads the node's replica.
pub(crate) fn look<R>(node: &Node, read: impl FnOnce(&State) -> R) -> R {
    let (mut read, mut result) = (Some(read), None);
    node.read(&mut |state| result = read.take().map(|read| read(state)));
    result.expect("the database calls its reader once")
}

pub(crate) fn image_problem(error: vm_image::Error) -> Problem {
    Problem::new(Code::Refused, error.what).next(error.next_step)
}
