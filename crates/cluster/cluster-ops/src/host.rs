//! A host's part in failover clusters: it is a node of at most one, and the witness or SAN of any number.
//!
//! This work runs on its own runtime, so that waiting for a cluster never delays a LUN.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use boxed::JoinHandle;
use cluster::events::{Code as Event, Note};
use node::consensus::Failure;
use node::home::Home;
use node::node::{ClusterBackup, Node, NodeError, Options};
use node::roster::Rosters;
use node::site::Management;
use node::trust::{Purpose, Token, Tokens, Trust};
use node::wire::{GatewayHost, Introduction, Join, Joined};
use node::witness::Witness;
use parking_lot::RwLock;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::error::Error;

/// What the log says where a node cannot be one.
const NO_PART: &str = "this node cannot participate in its cluster; retrying";

/// This host's part in clusters. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ClusterHost(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    options: RwLock<Options>,
    tokens: Tokens,
    /// Why this host has no part in any cluster and can have none.
    lost: Option<String>,
    witness: Witness,
    rosters: Rosters,
    management: Management,
    gateways: RwLock<Vec<GatewayHost>>,
    node: RwLock<Option<Node>>,
    changed: watch::Sender<()>,
    /// Why it takes no part at the moment.
    trouble: RwLock<Option<String>>,
    /// Held while this host becomes a node, or ends to be one.
    changing: tokio::sync::Mutex<()>,
    /// Held briefly after a restart, while the replica may lack changes that it had applied before.
    catching_up: tokio::sync::Mutex<()>,
    first_voter: OnceLock<u64>,
    runtime: Handle,
    /// Opens the node anew when a setting asks for it.
    keeper: parking_lot::Mutex<Option<JoinHandle<()>>>,
}

/// Where things lie, and who this host is.
#[derive(Debug)]
pub struct HostOptions {
    /// The data directory.
    pub data_dir: PathBuf,
    /// The runtime directory, which is empty after a boot.
    pub run_dir: PathBuf,
    /// The host's name.
    pub name: String,
    /// Addresses at which other hosts reach this one.
    pub listen: Vec<SocketAddr>,
}

impl ClusterHost {
    /// Goes on with what this host was. A membership that cannot be used keeps no LUN from being served: it
    /// is told.
    #[boxed::future]
    pub async fn open(place: HostOptions, runtime: Handle) -> Result<Self, Error> {
        let (mut listen, mut lost) = (place.listen, None);
        let (trust, witness) = match identify_itself(&place.data_dir).await {
            Ok(own) => own,
            Err(why) => {
                tracing::error!(
                    why,
                    "clustering is disabled on this host; its LUNs are still served"
                );
                lost = Some(why);
                // Nobody is to know it by what it is until then.
                listen.clear();
                let own = identify_itself(&place.run_dir.join("nobody")).await;
                own.map_err(Error::NoTemporaryIdentity)?
            }
        };
        let options = Options {
            directory: place.data_dir.join("cluster"),
            run: place.run_dir.join("roles"),
            // Where the program was replaced since, the name leads to the new one.
            program: std::env::current_exe().unwrap_or_else(|_| "sanctumd".into()),
            trust: trust.clone(),
            name: place.name,
            listen,
            version: env!("CARGO_PKG_VERSION").to_owned(),
        };
        let clustered = Self(Arc::new(Inner {
            options: RwLock::new(options.clone()),
            tokens: Tokens::new(trust.fingerprint()),
            lost,
            witness,
            rosters: Rosters::open(place.data_dir.join("rosters.json")),
            management: Management::open(place.data_dir.join("trust/site.json"), trust.clone()),
            gateways: RwLock::default(),
            node: RwLock::default(),
            changed: watch::Sender::new(()),
            trouble: RwLock::default(),
            changing: tokio::sync::Mutex::default(),
            catching_up: tokio::sync::Mutex::default(),
            first_voter: OnceLock::new(),
            runtime,
            keeper: parking_lot::Mutex::default(),
        }));
        if clustered.0.lost.is_some() {
            end_all(&options).await;
            return Ok(clustered);
        }
        match Node::open(options).await {
            Ok(Some(node)) => clustered.keep(node),
            Ok(None) => {}
            Err(error) => {
                tracing::error!(%error, "{NO_PART}");
                *clustered.0.trouble.write() = Some(error.to_string());
                clustered.look_after(None);
            }
        }
        Ok(clustered)
    }

    /// Where work for clusters runs.
    pub fn runtime(&self) -> &Handle {
        &self.0.runtime
    }

    /// The host's key and certificates.
    pub fn trust(&self) -> Trust {
        self.0.options.read().trust.clone()
    }

    /// The members of this host's gateway group, as last read from Ceph.
    pub fn gateways(&self) -> Vec<GatewayHost> {
        self.0.gateways.read().clone()
    }

    /// Replaces [`Self::gateways`].
    pub fn set_gateways(&self, gateways: Vec<GatewayHost>) {
        *self.0.gateways.write() = gateways;
    }

    /// One-time tokens that this host has issued.
    pub fn tokens(&self) -> &Tokens {
        &self.0.tokens
    }

    /// The clusters that this host is the witness of.
    pub fn witness(&self) -> &Witness {
        &self.0.witness
    }

    /// What clusters have reported to this host.
    pub fn rosters(&self) -> &Rosters {
        &self.0.rosters
    }

    /// The site that manages this service, unless it is a node.
    pub fn management(&self) -> &Management {
        &self.0.management
    }

    /// The node that this host is.
    pub fn node(&self) -> Option<Node> {
        self.0.node.read().clone()
    }

    /// As [`node`](Self::node), for requests that need one.
    pub fn needed(&self) -> Result<Node, Error> {
        self.is_itself()?;
        self.node().ok_or_else(|| match &*self.0.trouble.read() {
            Some(why) => Error::NotParticipating(why.clone()),
            None => Error::NotANode,
        })
    }

    /// Waits briefly while the node restarts to apply a setting. Meanwhile the host would appear to be in no cluster.
    #[boxed::future]
    pub async fn restarted(&self) {
        if self.node().is_none() && self.0.trouble.read().is_none() {
            drop(tokio::time::timeout(node::limits::TRY_AGAIN, self.0.changing.lock()).await);
        }
        drop(self.0.catching_up.lock().await);
    }

    /// Waits until all new nodes have reported their capacity for VMs, which they do within seconds.
    #[boxed::future]
    pub async fn capacity_known(&self) {
        let Some(node) = self.node() else { return };
        let is_missing = |state: &cluster::State| {
            let mut nodes = state.nodes.values();
            state.settings.feature_level >= cluster::MACHINES
                && nodes.any(|node| {
                    node.capacity.is_none() && !node.is_vacant() && node.losses.is_empty()
                })
        };
        let mut changes = node.member().voter().watch();
        while node.member().voter().look(is_missing) && changes.changed().await.is_ok() {}
    }

    /// Whether other machines can know this host.
    pub fn is_itself(&self) -> Result<(), Error> {
        match &self.0.lost {
            None => Ok(()),
            Some(why) => Err(Error::NoIdentity(why.clone())),
        }
    }

    /// The same, where a node that cannot be opened will do.
    pub fn needs_membership(&self) -> Result<(), Error> {
        let homes = Home::all(&self.options().directory);
        match homes.is_ok_and(|homes| homes.is_empty()) {
            true => self.needed().map(drop),
            false => Ok(()),
        }
    }

    /// Reports each start of the node and each change of the listen addresses.
    pub fn watch_changes(&self) -> watch::Receiver<()> {
        self.0.changed.subscribe()
    }

    /// The node's current options.
    pub fn options(&self) -> Options {
        self.0.options.read().clone()
    }

    /// Other machines reach this host there from now on.
    pub fn listen_at(&self, addresses: Vec<SocketAddr>) {
        self.0.options.write().listen = addresses;
        self.0.changed.send_replace(());
        if let Some(node) = self.node() {
            node.make_stale();
        }
    }

    /// What this host says of itself to those who may ask.
    pub fn introduction(&self) -> Introduction {
        let options = self.options();
        Introduction {
            name: options.name,
            public_key: node::wire::text(&options.trust.public_key()),
            addresses: options.listen,
            version: options.version.clone(),
            feature_level: cluster::FEATURE_LEVEL,
            cluster: self.node().map(|node| node.cluster().to_owned()),
            unique_initiator: true,
            role: None,
            portals: Vec::new(),
        }
    }

    /// Makes a token that others come to this host with.
    pub fn make_token(&self, purpose: Purpose) -> Result<Token, Error> {
        self.is_itself()?;
        let addresses = self.options().listen;
        let made = self.0.tokens.make(purpose, &addresses, node::now());
        made.map_err(Error::MakeToken)
    }

    /// Puts the tasks, timers and sockets of a starting node on the cluster's runtime. On the caller's runtime, slow API
    /// requests would delay heartbeats and leases.
    fn start<F: Future>(&self, starting: F) -> impl Future<Output = F::Output> {
        let mut starting = Box::pin(starting);
        std::future::poll_fn(move |context| {
            let _entered = self.0.runtime.enter();
            starting.as_mut().poll(context)
        })
    }

    /// Makes this host the first node of a cluster.
    #[boxed::future]
    pub async fn found(&self, new: &node::node::NewCluster) -> Result<Node, NodeError> {
        let _changing = self.0.changing.lock().await;
        let node = self.start(Node::found(self.options(), new)).await?;
        self.keep(node.clone());
        Ok(node)
    }

    /// Makes this host the first node of a restored cluster.
    pub(crate) async fn restore(&self, backup: ClusterBackup) -> Result<Node, NodeError> {
        let _changing = self.0.changing.lock().await;
        let node = self
            .start(Node::restore(self.options(), self.introduction(), backup))
            .await?;
        self.keep(node.clone());
        Ok(node)
    }

    /// Takes an invitation to a cluster.
    #[boxed::future]
    pub async fn join(&self, invitation: Join) -> Result<Joined, NodeError> {
        let _changing = self.0.changing.lock().await;
        let before = self.node();
        // One that came to nothing before: the cluster never noted it.
        if let Some(node) = before.filter(|node| node.id().is_none()) {
            self.end(node).await?;
        }
        let node = self.start(Node::join(self.options(), invitation)).await?;
        let voter = node.member().voter().id();
        self.keep(node);
        Ok(Joined { voter: voter.0 })
    }

    /// Ends this host's membership. What it ran for the cluster has ended, or is cut off.
    #[boxed::future]
    pub async fn leave(&self) -> Result<(), NodeError> {
        let _changing = self.0.changing.lock().await;
        match self.node() {
            Some(node) => self.end(node).await,
            None => {
                // One that cannot be opened is forgotten all the same.
                if let Some(keeper) = self.0.keeper.lock().take() {
                    keeper.abort();
                }
                Node::forget(&self.options()).await?;
                *self.0.trouble.write() = None;
                Ok(())
            }
        }
    }

    /// Makes this node decide alone, for the others are lost.
    #[boxed::future]
    pub async fn force(&self) -> Result<(), NodeError> {
        let _changing = self.0.changing.lock().await;
        if let Some(keeper) = self.0.keeper.lock().take() {
            keeper.abort();
        }
        let node = self.0.node.write().take();
        if let Some(node) = node {
            node.stop().await;
        }
        match self.start(Node::reform(self.options())).await {
            Ok(node) => self.keep(node),
            Err(error) => {
                self.look_after(None);
                return Err(error);
            }
        }
        Ok(())
    }

    async fn end(&self, node: Node) -> Result<(), NodeError> {
        if let Some(keeper) = self.0.keeper.lock().take() {
            keeper.abort();
        }
        *self.0.node.write() = None;
        let left = node.leave().await;
        if left.is_err() {
            self.look_after(None);
        }
        left
    }

    /// The voter ID that the node had when this process first opened it.
    pub(crate) fn first_voter(&self) -> Option<u64> {
        self.0.first_voter.get().copied()
    }

    /// Shows a node to requests, and looks after it.
    fn keep(&self, node: Node) {
        self.0
            .first_voter
            .get_or_init(|| node.member().voter().id().0);
        *self.0.node.write() = Some(node.clone());
        self.0.changed.send_replace(());
        *self.0.trouble.write() = None;
        self.look_after(Some(node));
    }

    /// Opens the node anew whenever it asks for that, or could not be opened.
    fn look_after(&self, mut node: Option<Node>) {
        let clustered = Arc::downgrade(&self.0);
        let keeper = boxed::spawn_on(&self.0.runtime, async move {
            loop {
                let failure = match &node {
                    Some(node) => node.stale().await,
                    None => {
                        sleep(node::limits::TRY_AGAIN).await;
                        None
                    }
                };
                let Some(inner) = clustered.upgrade() else {
                    return;
                };
                let _changing = inner.changing.lock().await;
                // First, so that status has the reason while the node stops.
                if let Some(failure) = &failure {
                    *inner.trouble.write() = Some(failure.to_string());
                }
                inner.node.write().take();
                if let Some(node) = node.take() {
                    node.stop().await;
                }
                let options = inner.options.read().clone();
                if let Some(failure) = failure {
                    tracing::error!(%failure, "{NO_PART}");
                    end_all(&options).await;
                    // The others would say the same again.
                    if failure == Failure::Restored {
                        return;
                    }
                    continue;
                }
                match Node::open(options.clone()).await {
                    Ok(Some(again)) => {
                        tracing::info!("restarted the cluster service on this node");
                        inner
                            .first_voter
                            .get_or_init(|| again.member().voter().id().0);
                        let _catching_up = inner.catching_up.lock().await;
                        *inner.node.write() = Some(again.clone());
                        inner.changed.send_replace(());
                        if let Some(trouble) = inner.trouble.write().take() {
                            let note = Note::new(Event::DatabaseFailing, again.name(), &trouble);
                            again.member().tell(note);
                        }
                        let read = Box::pin(again.member().voter().read());
                        let _ = tokio::time::timeout(node::limits::TRY_AGAIN, read).await;
                        node = Some(again);
                    }
                    Ok(None) => return,
                    Err(error) => {
                        tracing::error!(%error, "{NO_PART}");
                        *inner.trouble.write() = Some(error.to_string());
                        end_all(&options).await;
                    }
                }
            }
        });
        if let Some(before) = self.0.keeper.lock().replace(keeper) {
            before.abort();
        }
    }

    /// The node that has to be drained before the service stops: only if the whole host shuts down.
    #[boxed::future]
    pub async fn node_to_drain(&self) -> Option<Node> {
        let node = self.node()?;
        node::is_host_stopping().await.then_some(node)
    }

    /// Ends this service's part; roles go on, for the next start to find.
    #[boxed::future]
    pub async fn stop(&self) {
        if let Some(keeper) = self.0.keeper.lock().take() {
            keeper.abort();
        }
        let node = self.0.node.write().take();
        if let Some(node) = node {
            node.stop().await;
        }
        self.0.witness.stop().await;
    }
}

/// Who this host is to others, and the clusters that it votes for.
async fn identify_itself(data: &Path) -> Result<(Trust, Witness), String> {
    let trust = Trust::open(&data.join("trust")).map_err(|error| error.to_string())?;
    let witness = Witness::open(&data.join("witness"), trust.clone()).await;
    Ok((trust, witness.map_err(|error| error.to_string())?))
}

/// Nobody here would end what runs when others take it over.
async fn end_all(options: &Options) {
    if let Err(error) = Node::end_all(options).await {
        tracing::error!(%error, "cannot stop this node's roles, which other nodes will take over; reboot this host");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_damaged_host_key_does_not_prevent_the_start() {
        let directory = tempfile::tempdir().unwrap();
        let trust = directory.path().join("trust");
        std::fs::create_dir(&trust).unwrap();
        std::fs::write(trust.join("host.key"), "no key").unwrap();
        let options = HostOptions {
            data_dir: directory.path().to_owned(),
            run_dir: directory.path().join("run"),
            name: "test".to_owned(),
            listen: Vec::new(),
        };
        let host = ClusterHost::open(options, Handle::current()).await.unwrap();
        let error = host.needed().unwrap_err().to_string();
        assert!(error.contains("host.key"), "{error}");
        let refused = host.make_token(Purpose::Join);
        assert_eq!(refused.unwrap_err().to_string(), error);
        assert_eq!(std::fs::read(trust.join("host.key")).unwrap(), b"no key");
    }
}
