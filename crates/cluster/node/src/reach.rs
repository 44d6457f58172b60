//! Decides whether a disk without a path waits for its SAN or has failed.

use std::net::SocketAddr;
use std::time::Duration;

use boxed::JoinSet;
use cluster::Place;
use cluster::agent::Failed;
use cluster::events::{Code, Note};
use cluster::model::{Kind, Life};
use resource::Host;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::jobs::{failed, opened, sealed};
use crate::limits;
use crate::links::Place as Whereabouts;
use crate::node::Inner;
use crate::route;

/// The name and portals of a disk resource, and the last event about its paths.
fn disk_of(inner: &Inner, place: &Place) -> Option<(String, Vec<SocketAddr>, Option<Note>)> {
    inner.look(|state| {
        let role = &state.roles.get(&place.role)?.role;
        let Kind::Disk { disk } = &role.resources.get(&place.resource)?.kind else {
            return None;
        };
        let mut portals = state.disks.get(disk)?.portals.clone();
        portals.truncate(limits::WAYS_MAX);
        Some((disk.clone(), portals, state.lost_paths.get(disk).cloned()))
    })
}

/// Delays the start of a disk while no node reaches its SAN, until a stop or a move aborts the start. Otherwise the role
/// would fail on every node and be given up, for example when the nodes boot faster than the SAN.
pub(crate) async fn await_san(inner: &Inner, place: &Place) {
    let mut deadline = None;
    while let Some((disk, portals, told)) = disk_of(inner, place)
        && !portals.is_empty()
    {
        let is_reached = reaches(&portals).await;
        if is_reached || others_reach(inner, &portals).await {
            // A SAN that has just come back needs a moment to answer every node and to open its devices.
            let is_settling = deadline.is_some_and(|deadline| crate::now() < deadline);
            if !is_settling || is_reached && logs_in(inner, &disk).await {
                break;
            }
        } else {
            deadline = Some(crate::now() + limits::SAN_RETURN_TIME);
            tell_paths(inner, &disk, told.as_ref(), &portals, &portals);
        }
        sleep(limits::REACH_TIME).await;
    }
}

/// A disk whose SAN does not answer waits for it, and so do its users: when the SAN is back they go on. Where
/// other nodes reach it, it is this node that is cut off, and the role is better off there.
pub(crate) async fn see_san(
    inner: &Inner,
    host: &Host,
    place: &Place,
    thorough: bool,
) -> Result<(), Failed> {
    let Some((disk, portals, told)) = disk_of(inner, place) else {
        return Ok(());
    };
    // A disk with guest reservations reports no wait.
    if let Some(known) = host
        .disk_orders(place)
        .filter(|it| it.keeper.is_some())
        .map(|it| it.disk.portals)
        && portals.iter().any(|portal| !known.contains(portal))
        && !reaches(&known).await
        && logs_in(inner, &disk).await
        && !comes_back(&known).await
    {
        return Err(failed(
            "the disk has no working path, but its SAN has new portals",
        ));
    }
    let wait = host
        .disk_wait(place)
        .filter(|wait| *wait >= limits::LOGIN_PROBE_AFTER);
    let each = thorough || told.is_some() || wait.is_some();
    if !each && reaches(&portals).await {
        return Ok(());
    }
    let mut silent = silent(&portals).await;
    if silent.len() == portals.len() && others_reach(inner, &portals).await {
        // After an outage for all nodes, the switch or the SAN may answer the others a few seconds earlier.
        let waited = told.as_ref().map(|note| note.number) == Some(Code::DiskWaits.number());
        if waited && comes_back(&portals).await {
            return Ok(());
        }
        return Err(failed(
            "this node lost all paths to the SAN, but other nodes can reach it",
        ));
    }
    // A portal that accepts connections proves little: the SAN may hang, or refuse this node.
    if let Some(wait) = wait.filter(|_| silent.len() < portals.len()) {
        if !any_logs_in(inner, &disk).await {
            silent.clone_from(&portals);
        } else if !recovers(host, place, wait).await {
            return Err(failed(
                "the disk has no working path, but a new login to its SAN succeeds",
            ));
        }
    }
    tell_paths(inner, &disk, told.as_ref(), &portals, &silent);
    Ok(())
}

/// Whether a disk's wait ends in the time that its sessions need to recover.
async fn recovers(host: &Host, place: &Place, waited: Duration) -> bool {
    let ends = async {
        while host.disk_wait(place).is_some() {
            sleep(limits::REACH_TIME).await;
        }
    };
    // After a long outage, connection attempts are further apart.
    timeout(waited.min(limits::SAN_RETURN_TIME), ends)
        .await
        .is_ok()
}

/// Whether any node can log in to a disk. This node counts too: it may reach a portal that the disk was not attached with.
async fn any_logs_in(inner: &Inner, disk: &str) -> bool {
    for other in others(inner) {
        let bound = limits::LOGIN_PROBE_TIME + limits::REACH_TIME;
        if matches!(
            inner
                .member
                .links()
                .call(&other, route::LOGIN, &disk.to_owned(), bound)
                .await,
            Ok(true)
        ) {
            return true;
        }
    }
    logs_in(inner, disk).await
}

async fn logs_in(inner: &Inner, name: &str) -> bool {
    disk_size(inner, name).await.is_some()
}

async fn disk_size(inner: &Inner, name: &str) -> Option<u64> {
    let (disk, secret) = inner.look(|state| {
        let disk = state.disks.get(name)?;
        Some((
            disk.clone(),
            disk.chap
                .as_ref()
                .and_then(|account| sealed(state, &account.secret)),
        ))
    })?;
    let secret = secret.and_then(|(name, sealed)| opened(inner, &name, &sealed).ok());
    let initiator = inner.initiator();
    let login = resource::disk_size(&initiator, &disk, secret.as_ref());
    timeout(limits::LOGIN_PROBE_TIME, login).await.ok()?
}

impl crate::node::Node {
    /// The role and the portals of each replicated disk that this node uses.
    #[must_use]
    pub fn storage_paths(&self) -> Vec<(String, Vec<SocketAddr>)> {
        let gateways = self.inner.look(cluster::State::storage_gateways);
        let paths = |place: Place| {
            let (name, ..) = disk_of(&self.inner, &place)?;
            let is_replicated =
                |disk: &cluster::model::Disk| gateways.iter().any(|san| disk.is_on(san));
            let portals = self.host.disk_orders(&place)?.disk.portals;
            self.inner
                .look(|state| state.disks.get(&name).is_some_and(is_replicated))
                .then_some((place.role, portals))
        };
        self.host.found().into_iter().filter_map(paths).collect()
    }

    /// The size that a cluster disk's SAN reports. The disk's owner is not disturbed.
    #[boxed::future]
    pub async fn disk_size(&self, disk: &str) -> Option<u64> {
        disk_size(&self.inner, disk).await
    }

    /// Whether this node can log in to a cluster disk.
    #[boxed::future]
    pub async fn logs_in(&self, disk: &str) -> bool {
        logs_in(&self.inner, disk).await
    }
}

/// The other nodes that are not down.
fn others(inner: &Inner) -> Vec<Whereabouts> {
    let own = inner.whereabouts().host.to_string();
    inner.look(|state| {
        let up = state
            .nodes
            .values()
            .filter(|node| node.life != Life::Down && node.host != own);
        up.filter_map(|node| Whereabouts::of(&node.host, &node.addresses))
            .collect()
    })
}

/// Whether a portal answers within [`limits::SAN_RETURN_TIME`].
async fn comes_back(portals: &[SocketAddr]) -> bool {
    let answers = async {
        while !reaches(portals).await {
            sleep(limits::REACH_TIME).await;
        }
    };
    timeout(limits::SAN_RETURN_TIME, answers).await.is_ok()
}

/// Whether another node reaches a SAN, and this one still does not.
async fn others_reach(inner: &Inner, portals: &[SocketAddr]) -> bool {
    for other in others(inner) {
        let links = inner.member.links();
        let reached = links
            .call(
                &other,
                route::REACH,
                &portals.to_vec(),
                2 * limits::REACH_TIME,
            )
            .await;
        if matches!(reached, Ok(true)) && !reaches(portals).await {
            return true;
        }
    }
    false
}

/// Tells people when portals of a disk fall silent, and when all answer again. `told`: what they were told last,
/// by whichever node had the disk then.
fn tell_paths(
    inner: &Inner,
    disk: &str,
    told: Option<&Note>,
    all: &[SocketAddr],
    silent: &[SocketAddr],
) {
    let node = &inner.options.name;
    let note = match silent.len() {
        0 if told.is_none() => return,
        0 => Note::new(Code::PathsBack, disk, &format!("checked from {node}")),
        count => {
            let waits = count == all.len();
            let portals: Vec<String> = silent.iter().map(ToString::to_string).collect();
            let detail = format!("{node} cannot reach {}", portals.join(", "));
            let code = if waits {
                Code::DiskWaits
            } else {
                Code::PathLost
            };
            Note::new(code, disk, &detail)
        }
    };
    if told != Some(&note) {
        inner.member.tell(note);
    }
}

/// The portals that take no connection from here, in their order.
async fn silent(portals: &[SocketAddr]) -> Vec<SocketAddr> {
    let answer = tries(portals).join_all().await;
    let mut silent = portals.to_vec();
    silent.retain(|portal| !answer.contains(&Some(*portal)));
    silent
}

/// Whether any of these portals takes a connection from here.
#[boxed::future]
pub async fn reaches(portals: &[SocketAddr]) -> bool {
    first_reached(portals).await.is_some()
}

/// The portal that first takes a connection from here.
#[boxed::future]
pub async fn first_reached(portals: &[SocketAddr]) -> Option<SocketAddr> {
    let mut tries = tries(portals);
    while let Some(tried) = tries.join_next().await {
        if let Ok(Some(portal)) = tried {
            return Some(portal);
        }
    }
    None
}

/// Connects to each portal; those that take it.
fn tries(portals: &[SocketAddr]) -> JoinSet<Option<SocketAddr>> {
    let mut tries = JoinSet::new();
    for portal in portals.iter().copied().take(limits::WAYS_MAX) {
        tries.spawn(async move {
            let tried = timeout(limits::REACH_TIME, TcpStream::connect(portal)).await;
            matches!(tried, Ok(Ok(_))).then_some(portal)
        });
    }
    tries
}
