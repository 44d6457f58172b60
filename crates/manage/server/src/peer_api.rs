//! The API between cluster hosts. Callers authenticate with a certificate or a one-time token.

mod activity;
pub(crate) mod disk_grant;
mod history;
pub(crate) mod membership;
mod vm_backups;
mod vm_console;
mod vm_snapshot;

mod pools;

use std::net::SocketAddr;

use api::{Code, Problem};
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, Request, State};
use axum::http::HeaderMap;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use cluster_ops::ClusterHost;
use node::links::NUMBER;
use node::member::{Member, MessageRefused};
use node::trust::{Caller, Fingerprint, Purpose, Refused};
use node::wire::{AskGuest, HeardOf, Introduction, Join, Joined, TOKEN};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::app::App;
use crate::middleware::run_to_completion;
use crate::response::Failed;
use crate::{cluster_view, limits};

type Answer<T> = Result<Json<T>, Failed>;

/// What requests of machines see.
#[derive(Clone, Debug)]
pub(crate) struct PeerState {
    clustered: ClusterHost,
    app: App,
}

impl PeerState {
    pub(crate) fn new(app: &App) -> Self {
        Self {
            clustered: app.cluster().clone(),
            app: app.clone(),
        }
    }
}

/// What other machines may ask. Each request has its [`Caller`].
pub(crate) fn router(machine: PeerState) -> Router {
    let below = Router::new()
        .route("/hello", post(hello))
        .route("/join", post(join))
        .route("/witness", post(witness))
        .route("/disk", post(disk_grant::disk))
        .route("/gateway", post(disk_grant::gateway))
        .route("/validation", post(test))
        .route("/clusters/{cluster}/activity", post(activity::activity))
        .route("/clusters/{cluster}/roster", post(membership::roster))
        .route("/clusters/{cluster}/addresses", post(membership::addresses))
        .route("/clusters/{cluster}/message", post(message))
        .route("/clusters/{cluster}/advance", post(disk_grant::advance))
        .route("/clusters/{cluster}/portals", post(disk_grant::portals))
        .route("/clusters/{cluster}/leave", post(leave))
        .route("/clusters/{cluster}/reach", post(reach))
        .route("/clusters/{cluster}/login", post(login))
        .route("/clusters/{cluster}/inspect", post(inspect))
        .route("/clusters/{cluster}/heard", post(heard))
        .route("/clusters/{cluster}/health", post(host_health))
        .route("/clusters/{cluster}/guest", post(guest))
        .route("/clusters/{cluster}/vm-history", post(history::of_vm))
        .route("/clusters/{cluster}/vm-freeze", post(vm_snapshot::freeze))
        .route("/clusters/{cluster}/vm-snapshot", post(vm_snapshot::step))
        .route("/clusters/{cluster}/log", post(log))
        .route("/clusters/{cluster}/status", post(status))
        .route("/clusters/{cluster}/validation", post(test_member))
        .route(
            "/clusters/{cluster}/machines/{epoch}",
            get(vm_console::give),
        )
        .route("/clusters/{cluster}/screens/{epoch}", get(vm_console::give))
        .merge(pools::routes())
        .merge(vm_backups::routes())
        .layer(DefaultBodyLimit::max(
            node::consensus::limits::MESSAGE_BYTES_MAX,
        ));
    Router::new()
        .nest("/api/v1/machine", below)
        .layer(middleware::from_fn(run_to_completion))
        .layer(middleware::from_fn(in_time))
        .with_state(machine)
}

async fn in_time(request: Request, next: Next) -> Result<Response, Failed> {
    let is_member = matches!(request.extensions().get(), Some(Caller::Member { .. }));
    let bound = match is_member && request.uri().path().ends_with("-freeze") {
        true => limits::FREEZE_REQUEST_TIME_MAX,
        false => limits::MACHINE_REQUEST_TIME_MAX,
    };
    timeout(bound, next.run(request)).await.map_err(|_| {
        let what = format!("the operation did not finish within {} s", bound.as_secs());
        Problem::new(Code::TimedOut, what)
            .next("it is still running and may succeed; check the result before you try again")
            .into()
    })
}

#[expect(clippy::needless_pass_by_value, reason = "errors are mapped with it")]
fn refused(what: impl ToString) -> Failed {
    Problem::new(Code::Forbidden, what.to_string())
        .next("list the cluster's members with `sanctum cluster status`")
        .into()
}

/// Who has shown a certificate.
fn host(caller: &Caller) -> Result<Fingerprint, Failed> {
    match caller {
        Caller::Host(host) | Caller::Member { host, .. } => Ok(*host),
        Caller::Nobody => Err(refused("this request requires a host certificate")),
    }
}

/// A member of a cluster that this host belongs to.
fn member(
    machine: &PeerState,
    caller: &Caller,
    cluster: &str,
) -> Result<(Member, Fingerprint), Failed> {
    let Caller::Member {
        cluster: shown,
        host,
        ..
    } = caller
    else {
        return Err(refused("only members of the cluster may send this request"));
    };
    if shown != cluster {
        return Err(refused("the certificate belongs to another cluster"));
    }
    let node = machine
        .clustered
        .node()
        .filter(|node| node.cluster() == cluster);
    let member = node.map(|node| node.member().clone());
    let member = member.or_else(|| machine.clustered.witness().member(cluster));
    let member = member.ok_or_else(|| refused("this host is not a member of that cluster"))?;
    Ok((member, *host))
}

/// Whether the caller is a current member of its cluster. A host without a vote relies on the leader's reports.
pub(crate) fn is_member(machine: &PeerState, caller: &Caller) -> bool {
    let Caller::Member { cluster, .. } = caller else {
        return false;
    };
    let Ok((member, host)) = member(machine, caller, cluster) else {
        return !machine.clustered.rosters().is_former(caller);
    };
    let host = host.to_string();
    member.voter().look(|state| {
        let mut helpers = state.helpers.values();
        // A witness that a restored cluster does not use still has the old database.
        state.is_node(&host) && !machine.clustered.rosters().is_former(caller)
            || helpers.any(|helper| helper.host == host)
    })
}

/// The same, for what only nodes may ask of one another and of the witness.
fn of_node(machine: &PeerState, caller: &Caller, cluster: &str) -> Result<Member, Failed> {
    let (member, host) = member(machine, caller, cluster)?;
    let is_node = member
        .voter()
        .look(|state| state.is_node(&host.to_string()));
    match is_node {
        true => Ok(member),
        false => Err(refused("only nodes of the cluster may send this request")),
    }
}

/// The secret of a token that opens this host for a purpose.
fn with_token(
    machine: &PeerState,
    caller: &Caller,
    headers: &HeaderMap,
    purpose: Purpose,
    use_up: bool,
) -> Result<(), Failed> {
    let host = host(caller)?;
    let secret = headers.get(TOKEN).and_then(|token| token.to_str().ok());
    let secret = secret.ok_or_else(|| refused("this request requires a host token"))?;
    let tokens = machine.clustered.tokens();
    let opened = match use_up {
        true => tokens.consume(purpose, secret, host, node::now()),
        false => tokens.check(purpose, secret, host, node::now()),
    };
    opened.map_err(|refusal| refuse(machine, host, refusal))
}

/// Somebody came with a token that opens nothing: people are told, for it may be a thief.
fn refuse(machine: &PeerState, host: Fingerprint, refusal: Refused) -> Failed {
    tracing::warn!(%host, %refusal, "host token rejected");
    let draft = events::Draft::warning("token-refused", &host.to_string(), &refusal.to_string());
    machine.app.events().record(draft);
    let problem = Problem::new(Code::Forbidden, refusal.to_string());
    problem
        .next("tokens are created with `sanctum host token --for PURPOSE`")
        .into()
}

fn parsed<T: DeserializeOwned>(body: &[u8]) -> Result<T, Failed> {
    serde_json::from_slice(body).map_err(|error| {
        Problem::new(
            Code::InvalidRequest,
            "cannot decode the request; the sender may run another release",
        )
        .detail(error.to_string())
        .next("run the same release on all hosts")
        .into()
    })
}

async fn hello(
    State(machine): State<PeerState>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
) -> Answer<Introduction> {
    let host = host(&caller)?;
    let secret = headers
        .get(TOKEN)
        .and_then(|token| token.to_str().ok())
        .unwrap_or_default();
    let tokens = machine.clustered.tokens();
    match tokens.check(Purpose::Validate, secret, host, node::now()) {
        // One for another purpose opens the door, too.
        Ok(()) | Err(Refused::Purpose { .. }) => Ok(Json(machine.clustered.introduction())),
        Err(refusal) => Err(refuse(&machine, host, refusal)),
    }
}

async fn join(
    State(machine): State<PeerState>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Bytes,
) -> Answer<Joined> {
    let invitation: Join = parsed(&body)?;
    with_token(&machine, &caller, &headers, Purpose::Join, true)?;
    let name = invitation.name.clone();
    let joined = machine.clustered.join(invitation).await;
    let joined = joined.map_err(|error| {
        Problem::new(Code::Refused, error.to_string())
            .next("check the host's cluster membership with `sanctum host show`")
    })?;
    let message = format!("This host joined cluster {name}");
    machine
        .app
        .events()
        .record(events::Draft::info("cluster-joined", &name, &message));
    Ok(Json(joined))
}

async fn witness(
    State(machine): State<PeerState>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Bytes,
) -> Answer<Joined> {
    let invitation: Join = parsed(&body)?;
    with_token(&machine, &caller, &headers, Purpose::Witness, true)?;
    let name = invitation.name.clone();
    let joined = machine.clustered.witness().join(invitation).await;
    let joined = joined.map_err(|error| {
        Problem::new(Code::Refused, error.to_string()).next("see the service log on that host")
    })?;
    let message = format!("This host is now the witness of cluster {name}");
    machine
        .app
        .events()
        .record(events::Draft::info("witness-joined", &name, &message));
    Ok(Json(joined))
}

async fn message(
    State(machine): State<PeerState>,
    Extension(caller): Extension<Caller>,
    Path(cluster): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Failed> {
    let (member, host) = member(&machine, &caller, &cluster)?;
    let number = headers
        .get(NUMBER)
        .and_then(|number| number.to_str().ok()?.parse().ok());
    let number = number.ok_or_else(|| refused("the cluster message has no sequence number"))?;
    let answer = member.message(&caller, number, body.into()).await;
    match answer {
        Ok(answer) => Ok(Bytes::copy_from_slice(&answer).into_response()),
        Err(refusal) => {
            if refusal == MessageRefused::Stranger {
                tracing::warn!(%host, cluster, "rejected a message from a host that is not a cluster member");
            }
            Err(refused(refusal))
        }
    }
}

/// One question of tests that somebody runs with a token.
async fn test(
    State(machine): State<PeerState>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Bytes,
) -> Answer<validation::Answer> {
    with_token(&machine, &caller, &headers, Purpose::Validate, true)?;
    perform(&machine, &body).await
}

/// One question of tests that another node runs.
async fn test_member(
    State(machine): State<PeerState>,
    Extension(caller): Extension<Caller>,
    Path(cluster): Path<String>,
    body: Bytes,
) -> Answer<validation::Answer> {
    of_node(&machine, &caller, &cluster)?;
    perform(&machine, &body).await
}

async fn perform(machine: &PeerState, body: &[u8]) -> Answer<validation::Answer> {
    let request: validation::Request = parsed(body)?;
    let performer = &machine.app.validator().performer;
    performer.set_about(crate::validator::about(machine.app.validator())?);
    let answer = performer.perform(request).await;
    let answer = answer.map_err(|trouble| {
        Problem::new(Code::Refused, trouble.to_string()).next("see the validation report")
    })?;
    Ok(Json(answer))
}

/// The health checks and file systems of this host.
async fn host_health(
    State(machine): State<PeerState>,
    Extension(caller): Extension<Caller>,
) -> Answer<health::HostReport> {
    if !is_member(&machine, &caller) {
        return Err(refused("only members of a cluster may send this request"));
    }
    Ok(Json(machine.app.health().host_report()))
}

/// When this member heard another one last.
async fn heard(
    State(machine): State<PeerState>,
    Extension(caller): Extension<Caller>,
    Path(cluster): Path<String>,
    body: Bytes,
) -> Answer<HeardOf> {
    let member = of_node(&machine, &caller, &cluster)?;
    Ok(Json(member.heard_of(&parsed(&body)?)))
}

/// Asks a virtual machine of this node something.
async fn guest(
    State(machine): State<PeerState>,
    Extension(caller): Extension<Caller>,
    Path(cluster): Path<String>,
    body: Bytes,
) -> Result<Response, Failed> {
    of_node(&machine, &caller, &cluster)?;
    let asked: AskGuest = parsed(&body)?;
    let node = machine.clustered.node();
    let node = node.filter(|node| node.cluster() == cluster);
    let node = node.ok_or_else(|| refused("this host is not a node of that cluster"))?;
    let answer = node.answer_for_guest(asked).await;
    Ok(Bytes::from_owner(answer).into_response())
}

/// Whether this host reaches a SAN that another node does not reach.
async fn reach(
    State(machine): State<PeerState>,
    Extension(caller): Extension<Caller>,
    Path(cluster): Path<String>,
    body: Bytes,
) -> Answer<bool> {
    let member = of_node(&machine, &caller, &cluster)?;
    let portals: Vec<SocketAddr> = parsed(&body)?;
    let known = member.voter().look(|state| {
        let mut disks = state.disks.values();
        // Of many the first are asked about.
        disks.any(|disk| !portals.is_empty() && disk.portals.starts_with(&portals))
    });
    if !known {
        return Err(refused("the portals do not belong to a SAN of the cluster"));
    }
    Ok(Json(node::reach::reaches(&portals).await))
}

/// Whether this node can log in to a cluster disk. The disk's owner asks when it has no working path.
async fn login(
    State(machine): State<PeerState>,
    Extension(caller): Extension<Caller>,
    Path(cluster): Path<String>,
    body: Bytes,
) -> Answer<bool> {
    of_node(&machine, &caller, &cluster)?;
    let disk: String = parsed(&body)?;
    let node = machine
        .clustered
        .node()
        .ok_or_else(|| refused("this host is not a node"))?;
    Ok(Json(node.logs_in(&disk).await))
}

/// The recent output and block devices of a role's resources on this node.
async fn inspect(
    State(machine): State<PeerState>,
    Extension(caller): Extension<Caller>,
    Path(cluster): Path<String>,
    body: Bytes,
) -> Answer<node::inspect::Inspected> {
    of_node(&machine, &caller, &cluster)?;
    let request = parsed(&body)?;
    Ok(Json(machine.app.node()?.inspect_local(&request).await))
}

/// The cluster at a glance, for its nodes, its witness and its SANs: at the cluster's address, too.
async fn status(
    State(machine): State<PeerState>,
    Extension(caller): Extension<Caller>,
    Path(cluster): Path<String>,
) -> Answer<api::cluster::ClusterView> {
    let (member, host) = member(&machine, &caller, &cluster)?;
    let host = host.to_string();
    let is_known = member.voter().look(|state| {
        let mut helpers = state.helpers.values();
        state.is_node(&host) || helpers.any(|helper| helper.host == host)
    });
    if !is_known {
        return Err(refused(
            "the requesting host is no longer a member of the cluster",
        ));
    }
    // A witness may serve several clusters.
    let node = machine.clustered.node();
    let node = node.filter(|node| node.cluster() == cluster);
    Ok(Json(match node {
        Some(node) => cluster_view::of_node(&machine.app, &node),
        None => cluster_view::of_witness(&machine.app, &member),
    }))
}

/// What this service wrote into its log within so many seconds.
async fn log(
    State(machine): State<PeerState>,
    Extension(caller): Extension<Caller>,
    Path(cluster): Path<String>,
    body: Bytes,
) -> Answer<Vec<String>> {
    of_node(&machine, &caller, &cluster)?;
    let seconds: u64 = parsed(&body)?;
    Ok(Json(machine.app.read_log(seconds).await?))
}

/// The cluster has put this host out.
async fn leave(
    State(machine): State<PeerState>,
    Extension(caller): Extension<Caller>,
    Path(cluster): Path<String>,
) -> Answer<()> {
    of_node(&machine, &caller, &cluster)?;
    let node = machine
        .clustered
        .node()
        .filter(|node| node.cluster() == cluster);
    let left = match node {
        Some(_) => machine.clustered.leave().await,
        None => machine.clustered.witness().leave(&cluster).await,
    };
    left.map_err(|error| {
        Problem::new(Code::Internal, error.to_string()).next("see the service log on that host")
    })?;
    let message = "This host was removed from its cluster";
    machine
        .app
        .events()
        .record(events::Draft::info("cluster-left", &cluster, message));
    Ok(Json(()))
}
