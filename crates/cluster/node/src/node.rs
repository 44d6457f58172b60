//! A node: its voter, its heartbeats, and what it runs.

mod backup;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use boxed::JoinSet;
use cluster::command::{Command, Founding, Hello};
use cluster::guest::Progress;
use cluster::model::{Network, NodeId, Sensitivity, Settings};
use cluster::room::{Capacity, is_for_machines};
use cluster::{FEATURE_LEVEL, Place, State, Timing};
use consensus::{ClusterId, Failure, Identity, Store, VoterId};
use net::{Interface, Net};
use parking_lot::Mutex;
use resource::{Confirm, Host};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use trust::{Keyring, Membership, Office, Trust};
use zeroize::Zeroizing;

pub use self::backup::{Activity, ClusterBackup};
use crate::beat::Key;
use crate::home::{Home, HomeError, Notes};
use crate::links::Place as Whereabouts;
use crate::member::{AskError, Member};
use crate::pulse::Heart;
use crate::wire::Join;
use crate::{Once, jobs, leader, limits, moves, roster, runner};

pub use cluster::initiators::{initiator_name, initiator_prefix, machine_name, machine_names};

/// What a node has to know of its host.
#[derive(Clone, Debug)]
pub struct Options {
    /// For the files of its membership.
    pub directory: PathBuf,
    /// For what runs, in memory: it goes with the boot.
    pub run: PathBuf,
    /// `sanctumd` itself, which holds disks.
    pub program: PathBuf,
    /// Who it is.
    pub trust: Trust,
    /// Its label.
    pub name: String,
    /// Where its machine listener answers.
    pub listen: Vec<SocketAddr>,
    /// Its release.
    pub version: String,
}

/// Why a host is no node.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// Its files.
    #[error(transparent)]
    Home(#[from] HomeError),
    /// Its keys.
    #[error(transparent)]
    Trust(#[from] trust::TrustError),
    /// Its voter.
    #[error(transparent)]
    Start(#[from] consensus::StartError),
    /// The voter's first members.
    #[error(transparent)]
    Change(#[from] consensus::ChangeError),
    /// The database.
    #[error(transparent)]
    Ask(#[from] AskError),
    /// What it runs.
    #[error(transparent)]
    Host(#[from] resource::HostError),
    /// Its networks.
    #[error(transparent)]
    Net(#[from] net::NetError),
    /// The other side sent something senseless.
    #[error("cannot join the cluster: {0}")]
    Invitation(&'static str),
    /// It runs something for the cluster.
    #[error("cannot stop the cluster resources on this host: {0}")]
    Runs(String),
    /// Other hosts have restored its cluster from a backup.
    #[error(
        "the cluster was restored from a backup on other hosts, so this former node has stopped its roles: run `sanctum cluster forget` on it"
    )]
    Superseded,
    /// It is one already.
    #[error("this host is already a node of cluster {0}")]
    Taken(String),
}

/// A node of a cluster. A cheap handle.
#[derive(Clone, Debug)]
pub struct Node {
    pub(crate) inner: Arc<Inner>,
    /// What it runs.
    pub(crate) host: Host,
}

#[derive(Debug)]
pub(crate) struct Inner {
    pub(crate) options: Options,
    pub(crate) home: Home,
    engine: ClusterId,
    pub(crate) membership: Option<cluster::initiators::MembershipId>,
    pub(crate) sensitivity: Sensitivity,
    pub(crate) timing: Timing,
    pub(crate) member: Member,
    pub(crate) keyring: Keyring,
    pub(crate) net: Net,
    pub(crate) heart: Mutex<Option<Arc<Heart>>>,
    /// Whether the drain for a shutdown has begun. Locked while the previous shutdown is being undone.
    pub(crate) shutting_down: tokio::sync::Mutex<bool>,
    /// How the machines of this node move that leave it now, by their roles.
    pub(crate) progress: Mutex<BTreeMap<String, Progress>>,
    /// What other nodes have asked its machines.
    pub(crate) asked: Once,
    /// What this host can give to virtual machines, once that is found out.
    pub(crate) capacity: Mutex<Option<Capacity>>,
    pub(crate) former_nodes: Mutex<BTreeSet<String>>,
    pub(crate) boot: String,
    /// It has to be opened anew, for a setting that holds from its start has changed.
    pub(crate) stale: watch::Sender<bool>,
    tasks: Mutex<JoinSet<()>>,
}

/// What a cluster begins with.
#[derive(Clone, Debug)]
pub struct NewCluster {
    /// Its name.
    pub name: String,
    /// Where it answers as one.
    pub addresses: Vec<ipnet::IpNet>,
    /// From this every time derives.
    pub sensitivity: Sensitivity,
}

impl Node {
    /// The node that this host is, if it is one.
    ///
    /// # Errors
    /// [`NodeError`]
    #[boxed::future]
    pub async fn open(options: Options) -> Result<Option<Self>, NodeError> {
        let Some(home) = Home::all(&options.directory)?.into_iter().next() else {
            return Ok(None);
        };
        roster::report::check_current(&options, &home)?;
        let path = home.store_path();
        let store = blocking(move || Store::open(&path))
            .await
            .map_err(HomeError::Store)?;
        let keyring = home.keyring()?;
        Ok(Some(Self::start(options, home, keyring, store).await?))
    }

    /// Makes a cluster, of this host alone.
    ///
    /// # Errors
    /// [`NodeError`]; the host is as it was before.
    #[boxed::future]
    pub async fn found(options: Options, new: &NewCluster) -> Result<Self, NodeError> {
        refuse_second(&options)?;
        let id = ClusterId::random();
        let cluster = format!("{:032x}", id.0);
        let keyring = Keyring::create(&cluster)?;
        let key = options.trust.public_key();
        let membership = certify(&keyring, &cluster, &key, Office::Voter)?;
        let identity = Identity {
            cluster: id,
            voter: VoterId::random(),
        };
        let notes = Notes {
            sensitivity: new.sensitivity,
            membership: None,
        };
        let made = Home::create(
            &options.directory,
            &cluster,
            identity,
            notes,
            Some(&keyring),
        )?;
        options.trust.join(membership)?;
        let home = made.0.clone();
        let trust = options.trust.clone();
        let founded = async {
            let node = Self::start(options, made.0, keyring, made.1).await?;
            match node.first(new).await {
                Ok(()) => Ok(node),
                Err(error) => {
                    node.stop().await;
                    Err(error)
                }
            }
        };
        let founded = founded.await;
        if founded.is_err() {
            home.remove()?;
            trust.leave(&cluster)?;
        }
        founded
    }

    async fn first(&self, new: &NewCluster) -> Result<(), NodeError> {
        let inner = &self.inner;
        let voter = inner.member.voter();
        voter.found(inner.as_member()).await?;
        let networks = inner.networks().await.into_iter();
        let network = |subnet| Network {
            subnet,
            role: cluster::model::NetworkRole::default(),
        };
        let founding = Founding {
            settings: Settings {
                name: new.name.clone(),
                addresses: new.addresses.clone(),
                sensitivity: new.sensitivity,
                feature_level: FEATURE_LEVEL,
                quarantine_after: 3,
                ..Settings::default()
            },
            node: inner.as_node(voter.id()),
            networks: networks.map(network).collect(),
        };
        let founding = Box::new(founding);
        inner.member.ask(Command::Found { founding }).await?;
        Ok(())
    }

    /// Takes an invitation to a cluster. The node takes part once that has noted it.
    ///
    /// # Errors
    /// [`NodeError`]
    #[boxed::future]
    pub async fn join(options: Options, invitation: Join) -> Result<Self, NodeError> {
        refuse_second(&options)?;
        let keyring = invitation.keyring.ok_or(NodeError::Invitation(
            "the join request contains no cluster keys",
        ))?;
        let keyring = Keyring::from_bytes(&keyring.0)?;
        let engine = u128::from_str_radix(&invitation.engine, 16);
        let engine = engine
            .map_err(|_| NodeError::Invitation("the join request contains no valid cluster ID"))?;
        let cluster = invitation.membership.cluster.clone();
        if !is_identity(&cluster) {
            return Err(NodeError::Invitation(
                "the join request contains no valid cluster ID",
            ));
        }
        let identity = Identity {
            cluster: ClusterId(engine),
            voter: VoterId::random(),
        };
        let notes = Notes {
            sensitivity: invitation.sensitivity,
            membership: Some(identity.voter.into()),
        };
        let made = Home::create(
            &options.directory,
            &cluster,
            identity,
            notes,
            Some(&keyring),
        )?;
        options.trust.join(invitation.membership)?;
        Self::start(options, made.0, keyring, made.1).await
    }

    /// Makes the node that this host is the only one that decides, with what it has. Whatever only the others
    /// had is gone, and they are strangers to it.
    ///
    /// # Errors
    /// [`NodeError`]
    #[boxed::future]
    pub async fn reform(options: Options) -> Result<Self, NodeError> {
        let home = Home::all(&options.directory)?.into_iter().next();
        let home = home.ok_or(NodeError::Invitation("this host is not a cluster node"))?;
        roster::report::check_current(&options, &home)?;
        let keyring = home.keyring()?;
        let identity = Identity {
            cluster: ClusterId::random(),
            voter: VoterId::random(),
        };
        let member = consensus::Member {
            name: options.name.clone(),
            address: whereabouts(&options).to_string(),
            witness: false,
        };
        let path = home.store_path();
        let store = blocking(move || Store::reform(&path, identity, member)).await;
        let node = Self::start(options, home, keyring, store.map_err(HomeError::Store)?).await?;
        // The runner has the rest done, after a crash, too.
        let mut changes = node.inner.member.voter().watch();
        let noted = async { while node.id().is_none() && changes.changed().await.is_ok() {} };
        if timeout(limits::CALL_TIME_MAX, noted).await.is_err() {
            tracing::warn!("the forced quorum is not yet recorded in the cluster database");
        }
        Ok(node)
    }

    async fn start(
        options: Options,
        home: Home,
        keyring: Keyring,
        store: Store,
    ) -> Result<Self, NodeError> {
        let Notes {
            sensitivity,
            membership,
        } = home.notes()?;
        let trust = options.trust.clone();
        let engine = store.identity().cluster;
        let member = Member::start(&home.cluster, store, trust, sensitivity).await?;
        let net = Net::open()?;
        let run = options.run.clone();
        let program = options.program.clone();
        let inner = Arc::new(Inner {
            options,
            home,
            engine,
            membership,
            sensitivity,
            timing: Timing::of(sensitivity),
            member,
            keyring,
            net: net.clone(),
            heart: Mutex::default(),
            shutting_down: false.into(),
            progress: Mutex::default(),
            asked: Once::default(),
            capacity: Mutex::default(),
            former_nodes: Mutex::default(),
            boot: boot(),
            stale: watch::Sender::new(false),
            tasks: Mutex::default(),
        });
        let host = Host::open(resource::Options {
            directory: run,
            net,
            confirm: Arc::new(Asker(Arc::downgrade(&inner))),
            program,
        })?;
        let mut tasks = inner.tasks.lock();
        tasks.spawn(moves::run(Arc::clone(&inner), host.clone()));
        tasks.spawn(runner::run(Arc::clone(&inner), host.clone()));
        tasks.spawn(crate::devices::run(Arc::clone(&inner), host.clone()));
        tasks.spawn(leader::run(Arc::clone(&inner)));
        tasks.spawn(crate::disk_witness::run(Arc::clone(&inner)));
        drop(tasks);
        Ok(Self { inner, host })
    }

    /// Its part in the consensus.
    #[must_use]
    pub fn member(&self) -> &Member {
        &self.inner.member
    }

    /// Its label.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.inner.options.name
    }

    /// The iSCSI initiator name of this node.
    #[must_use]
    pub fn initiator(&self) -> String {
        self.inner.initiator()
    }

    /// The cluster's identity.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.inner.home.cluster
    }

    /// The identity of its consensus.
    #[must_use]
    pub fn engine(&self) -> String {
        format!("{:032x}", self.inner.engine.0)
    }

    /// Its number, once the cluster has noted it.
    #[must_use]
    pub fn id(&self) -> Option<NodeId> {
        self.inner.id()
    }

    /// What only nodes know.
    #[must_use]
    pub fn keyring(&self) -> &Keyring {
        &self.inner.keyring
    }

    /// How the ways to another node stand.
    #[must_use]
    pub fn paths(&self, node: NodeId) -> Vec<crate::beat::PathSeen> {
        let heart = self.inner.heart.lock().clone();
        heart.map(|heart| heart.paths(node)).unwrap_or_default()
    }

    /// Returns when it has to be stopped and opened anew, for a new setting to hold or because its voter has
    /// failed: such a node can promise nothing, and as long as its heart beats nobody takes its place. What it
    /// runs goes on.
    #[boxed::future]
    pub async fn stale(&self) -> Option<Failure> {
        let mut stale = self.inner.stale.subscribe();
        tokio::select! {
            _ = stale.wait_for(|stale| *stale) => None,
            failure = self.inner.member.failed() => failure,
        }
    }

    /// Asks for that.
    pub fn make_stale(&self) {
        self.inner.stale.send_replace(true);
    }

    /// Ends its part; what it runs goes on, for the next start to find.
    #[boxed::future]
    pub async fn stop(self) {
        let mut tasks = std::mem::take(&mut *self.inner.tasks.lock());
        tasks.shutdown().await;
        crate::disk_witness::stop(&self.inner).await;
        self.inner.heart.lock().take();
        self.inner.member.clone().stop().await;
    }

    /// Ends whatever a host runs for its cluster and whose node does not run: others have it by now, or will.
    ///
    /// # Errors
    /// [`NodeError::Runs`]
    #[boxed::future]
    pub async fn end_all(options: &Options) -> Result<(), NodeError> {
        let host = Host::open(resource::Options {
            directory: options.run.clone(),
            net: Net::open()?,
            confirm: Arc::new(Asker(Weak::new())),
            program: options.program.clone(),
        })?;
        let mut trouble = None;
        // What stands on something is ended before that can be: in as many rounds as it takes.
        let ended = timeout(limits::CALL_TIME_MAX, async {
            while !host.found().is_empty() {
                for place in host.found() {
                    if let Err(told) = host.kill(&place).await {
                        trouble = Some(told);
                    }
                }
                sleep(Duration::from_millis(50)).await;
            }
        });
        let left = ended.await.is_err();
        let trouble = trouble.filter(|_| left);
        trouble.map_or(Ok(()), |trouble| Err(NodeError::Runs(trouble.to_string())))
    }

    /// Ends the membership of a host whose node cannot be opened; fine where there is none.
    ///
    /// # Errors
    /// [`NodeError`]
    #[boxed::future]
    pub async fn forget(options: &Options) -> Result<(), NodeError> {
        Self::end_all(options).await?;
        let mut homes = Home::all(&options.directory)?.into_iter();
        homes.try_for_each(|home| forget(&home, &options.trust))
    }

    /// Ends its membership, and what it still runs.
    ///
    /// # Errors
    /// [`NodeError`]; it is a member then as before, and has to be opened anew.
    #[boxed::future]
    pub async fn leave(self) -> Result<(), NodeError> {
        let (home, options) = (self.inner.home.clone(), self.inner.options.clone());
        self.stop().await;
        Self::end_all(&options).await?;
        forget(&home, &options.trust)
    }
}

/// Removes what makes a host a member.
///
/// # Errors
/// [`NodeError`]
pub fn forget(home: &Home, trust: &Trust) -> Result<(), NodeError> {
    home.remove()?;
    trust.leave(&home.cluster)?;
    Ok(())
}

/// A certificate for a host's key by the cluster's authority.
///
/// # Errors
/// [`NodeError::Trust`]
pub fn certify(
    keyring: &Keyring,
    cluster: &str,
    public_key: &[u8],
    office: Office,
) -> Result<Membership, NodeError> {
    let authority = keyring.authority();
    Ok(Membership {
        cluster: cluster.to_owned(),
        authority: authority.certificate().to_vec(),
        certificate: authority.certify(public_key, office)?,
    })
}

pub(crate) fn is_identity(cluster: &str) -> bool {
    cluster.len() == 32 && cluster.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn refuse_second(options: &Options) -> Result<(), NodeError> {
    match Home::all(&options.directory)?.into_iter().next() {
        Some(home) => Err(NodeError::Taken(home.cluster)),
        None => Ok(()),
    }
}

/// What may wait for a disk runs where it keeps nobody else waiting.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match boxed::spawn_blocking(work).await {
        Ok(done) => done,
        Err(panicked) => std::panic::resume_unwind(panicked.into_panic()),
    }
}

/// The kernel's name for this boot.
fn boot() -> String {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id");
    boot.map(|boot| boot.trim().to_owned()).unwrap_or_default()
}

impl Inner {
    pub(crate) fn look<R>(&self, look: impl FnOnce(&State) -> R) -> R {
        self.member.voter().look(look)
    }

    pub(crate) fn id(&self) -> Option<NodeId> {
        let voter = self.member.voter().id();
        self.look(|state| {
            let mut nodes = state.nodes.iter();
            nodes
                .find(|(_, node)| node.voter == voter)
                .map(|(id, _)| *id)
        })
    }

    /// The name that SANs know this node by.
    pub(crate) fn initiator(&self) -> String {
        let restored_at = self.look(|state| state.restored_at);
        initiator_name(
            &self.home.cluster,
            &self.options.name,
            self.membership,
            restored_at,
        )
    }

    /// Where others reach this host, as members know it.
    pub(crate) fn whereabouts(&self) -> Whereabouts {
        whereabouts(&self.options)
    }

    fn as_member(&self) -> consensus::Member {
        consensus::Member {
            name: self.options.name.clone(),
            address: self.whereabouts().to_string(),
            witness: false,
        }
    }

    fn as_node(&self, voter: VoterId) -> cluster::model::Node {
        let introduction = crate::wire::Introduction {
            name: self.options.name.clone(),
            public_key: String::new(),
            addresses: self.options.listen.clone(),
            version: self.options.version.clone(),
            feature_level: FEATURE_LEVEL,
            cluster: None,
            unique_initiator: self.membership.is_some(),
            role: None,
            portals: Vec::new(),
        };
        let trust = &self.options.trust;
        let certificate = trust.certificate(&self.home.cluster);
        let host = introduced(
            &introduction,
            trust.fingerprint(),
            &self.home.cluster,
            voter,
            self.sensitivity,
        );
        cluster::model::Node {
            certificate: certificate.map_or_else(String::new, |sum| sum.to_string()),
            ..host
        }
    }

    /// Where a quorum was forced here the database knows this host by its old voter yet.
    pub(crate) async fn finish_reform(&self) {
        let voter = self.member.voter();
        let members = voter.members();
        let alone = members.voters.len() == 1 && members.is_voter(voter.id());
        let host = self.options.trust.fingerprint().to_string();
        if !alone || !self.look(|state| state.is_node(&host)) {
            return;
        }
        let voter = voter.id();
        if let Err(error) = self.member.ask(Command::Reform { host, voter }).await {
            tracing::info!(%error, "the forced quorum is not yet recorded in the cluster database");
        }
    }

    /// The networks that this host's listener is in.
    pub(crate) async fn networks(&self) -> Vec<ipnet::IpNet> {
        let interfaces = self.net.interfaces().await.unwrap_or_default();
        self.among(&interfaces)
    }

    fn among(&self, interfaces: &[Interface]) -> Vec<ipnet::IpNet> {
        let mut subnets = net::subnets(interfaces);
        let listens = |subnet: &ipnet::IpNet| {
            let mut addresses = self.options.listen.iter();
            addresses.any(|address| subnet.contains(&address.ip()))
        };
        subnets.retain(listens);
        subnets
    }

    pub(crate) fn hello(&self, interfaces: Option<&[Interface]>) -> Hello {
        let capacity = self.capacity.lock().clone();
        let (bridges, subnets) = bridges(interfaces.unwrap_or_default());
        Hello {
            addresses: self.options.listen.clone(),
            initiator: self.initiator(),
            version: self.options.version.clone(),
            feature_level: FEATURE_LEVEL,
            pace: self.sensitivity,
            // Where they cannot be listed nothing is said of them.
            capacity: capacity.filter(|_| interfaces.is_some()).map(|capacity| {
                let capacity = Capacity {
                    bridges,
                    subnets,
                    ..capacity
                };
                capacity.for_level(self.look(|state| state.settings.feature_level))
            }),
            networks: self.among(interfaces.unwrap_or_default()),
        }
    }

    /// Whether a placement still holds, by a quorum's word of now.
    pub(crate) async fn still_holds(&self, place: &Place) -> bool {
        self.member.voter().read().await.is_ok() && jobs::is_here(self, &place.role, place.epoch)
    }

    /// Where a quorum was forced the cluster has another engine, and does not hear the other side any more.
    pub(crate) fn heart_key(&self) -> Key {
        let secret = self.keyring.heartbeat();
        let bytes = [secret.as_slice(), &self.engine.0.to_be_bytes()].concat();
        Key::new(&Zeroizing::new(bytes))
    }
}

fn whereabouts(options: &Options) -> Whereabouts {
    Whereabouts {
        host: options.trust.fingerprint(),
        addresses: options.listen.clone(),
    }
}

/// Bridges that machines may be plugged into, and the networks of those that are known to be in some.
fn bridges(
    interfaces: &[Interface],
) -> (BTreeSet<String>, BTreeMap<String, BTreeSet<ipnet::IpNet>>) {
    let all = interfaces
        .iter()
        .filter(|one| one.bridge && is_for_machines(&one.name));
    let (mut names, mut subnets) = (BTreeSet::new(), BTreeMap::new());
    for bridge in all.take(limits::BRIDGES_MAX) {
        let known = net::subnets_of(bridge, interfaces).into_iter();
        let known: BTreeSet<_> = known.take(limits::SUBNETS_MAX).collect();
        names.insert(bridge.name.clone());
        if !known.is_empty() {
            subnets.insert(bridge.name.clone(), known);
        }
    }
    (names, subnets)
}

/// A host as the database notes it, but for its certificate.
#[must_use]
pub fn introduced(
    host: &crate::wire::Introduction,
    fingerprint: trust::Fingerprint,
    cluster: &str,
    voter: VoterId,
    pace: Sensitivity,
) -> cluster::model::Node {
    cluster::model::Node {
        name: host.name.clone(),
        voter,
        host: fingerprint.to_string(),
        certificate: String::new(),
        addresses: host.addresses.clone(),
        initiator: initiator_name(
            cluster,
            &host.name,
            host.unique_initiator.then(|| voter.into()),
            None,
        ),
        wish: cluster::model::NodeWish::default(),
        life: cluster::model::Life::default(),
        losses: Vec::new(),
        feature_level: host.feature_level,
        version: host.version.clone(),
        turn: 0,
        pace,
        boot: String::new(),
        capacity: None,
    }
}

/// Asks the cluster for a disk that is about to be used.
struct Asker(Weak<Inner>);

impl Confirm for Asker {
    fn still_ours<'a>(
        &'a self,
        place: &'a Place,
    ) -> std::pin::Pin<Box<dyn Future<Output = bool> + Send + 'a>> {
        Box::pin(async move {
            match self.0.upgrade() {
                Some(inner) => inner.still_holds(place).await,
                None => false,
            }
        })
    }

    fn is_whole<'a>(
        &'a self,
        place: &'a Place,
    ) -> std::pin::Pin<Box<dyn Future<Output = bool> + Send + 'a>> {
        Box::pin(async move {
            let Some(inner) = self.0.upgrade() else {
                return false;
            };
            inner.still_holds(place).await && inner.look(|state| state.is_whole(place))
        })
    }
}

/// Where nodes are reached, for heartbeats.
pub(crate) type Peers = BTreeMap<NodeId, Vec<crate::beat::Ends>>;
