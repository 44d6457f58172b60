//! The API between cluster hosts. Callers authenticate with a certificate or a one-time token.

mod activity;
pub(crate) mod membership;
mod routes;
mod senders;
mod site;
mod vm_console;

use std::net::SocketAddr;

use api::cluster::ClusterView;
use api::{Code, Problem};
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, Request, State};
use axum::http::HeaderMap;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use host_ops::{cluster_tasks, cluster_view, validator};
use node::links::NUMBER;
use node::member::MessageRefused;
use node::route::{self, PREFIX};
use node::trust::{Caller, Purpose, Refused};
use node::wire::{Introduction, Join, Joined, TOKEN};
use san_ops::SanOps;
use san_ops::peers::{backups, disk_grant, snapshots, volumes};
use tokio::time::timeout;

use self::routes::{Call, Routes};
pub(crate) use self::senders::is_member;
use self::senders::{host, member, of_node, refuse, refused};
pub(crate) use self::site::unmanaged;
use crate::middleware::run_to_completion;
use crate::{App, Failed, limits};

/// The routes. Each request has its [`Caller`] as an extension.
pub(crate) fn router(app: App) -> Router {
    let below = |rest: &str| format!("{PREFIX}/clusters/{{cluster}}/{rest}");
    cluster_routes(management_routes(site::routes()))
        .0
        .route(&below("message"), post(message))
        .route(&below("machines/{epoch}"), get(vm_console::give))
        .route(&below("screens/{epoch}"), get(vm_console::give))
        .layer(DefaultBodyLimit::max(
            node::consensus::limits::MESSAGE_BYTES_MAX,
        ))
        .layer(middleware::from_fn(run_to_completion))
        .layer(middleware::from_fn(in_time))
        .with_state(app)
}

fn cluster_routes(routes: Routes) -> Routes {
    routes
        .on(route::HELLO, hello)
        .on(route::JOIN, join)
        .on(route::WITNESS, witness)
        .on(route::GRANT_DISK, |call, grant| async move {
            disk_grant::disk(&call.app, grant, &|use_up| {
                call.token(Purpose::Disk, use_up)
            })
            .await
        })
        .on(route::GRANT_POOL, |call, grant| async move {
            volumes::grant(&call.app, grant, &|use_up| {
                call.token(Purpose::Pool, use_up)
            })
            .await
        })
        .on(route::GATEWAY, |call, invitation| async move {
            disk_grant::gateway(&call.app, invitation).await
        })
        .on(route::ACTIVITY, activity::activity)
        .on(route::ROSTER, membership::roster)
        .on(route::ADDRESSES, membership::addresses)
        .on(route::ADVANCE, |call, signed| async move {
            if call.app.cluster().rosters().is_former(&call.caller) {
                return Err(refused(
                    "only members of the cluster may change the owner of a cluster disk",
                ));
            }
            disk_grant::advance(&call.app, signed).await
        })
        .on(route::PORTALS, |call, known| async move {
            disk_grant::portals(&call.app, &known)
        })
        .on(route::LEAVE, leave)
        .on(route::REACH, reach)
        .on(route::LOGIN, |call, disk| async move {
            let node = call.node()?;
            call.once(Box::pin(async move { node.logs_in(&disk).await }))
                .await
        })
        .on(route::INSPECT, |call, request| async move {
            Ok(call.node()?.inspect_local(&request).await)
        })
        .on(route::HEARD, |call, host| async move {
            Ok(of_node(&call.app, &call.caller, &call.cluster)?.heard_of(&host))
        })
        .on(route::WITNESS_HEARD, |call, (witness, node)| async move {
            Ok(call.node()?.disk_witness_heard(witness, node).await)
        })
        .on(route::WITNESS_STATUS, |call, witness| async move {
            Ok(call.node()?.disk_witness_status(witness))
        })
        .on(route::GUEST, |call, request| async move {
            Ok(call.node()?.answer_for_guest(request).await)
        })
}

fn management_routes(routes: Routes) -> Routes {
    routes
        .on(::peer_api::VALIDATE_GUEST, |call, request| async move {
            call.token(Purpose::Validate, true)?;
            validate(call, request).await
        })
        .on(::peer_api::VALIDATE, |call, request| async move {
            validate(call, request).await
        })
        .on(::peer_api::STATUS, status)
        .on(::peer_api::LOG, |call, seconds| async move {
            call.app.read_log(seconds).await
        })
        .on(::peer_api::EVENTS, |call, query| async move {
            Ok(call.app.events().query(&query))
        })
        .on(::peer_api::TASKS, |call, ()| async move {
            Ok(cluster_tasks::summaries(&call.app))
        })
        .on(::peer_api::TASK, |call, (id, after)| async move {
            Ok(call.app.tasks().wait(id, after).await)
        })
        .on(::peer_api::CANCEL_TASK, |call, (id, user)| async move {
            let by = changes::By::local(user);
            Ok(cluster_tasks::cancel_own(&call.app, &by, id))
        })
        .on(::peer_api::VOLUMES, |call, signed| async move {
            call.once(volumes::serve(call.san(), call.cluster.clone(), signed))
                .await
        })
        .on(::peer_api::BACKUPS, |call, signed| async move {
            call.once(backups::serve(call.san(), call.cluster.clone(), signed))
                .await
        })
        .on(::peer_api::FILES, |call, signed| async move {
            Ok(san_ops::peers::files::serve(call.san(), call.cluster.clone(), signed).await)
        })
        .on(::peer_api::PROOF_SCREENSHOT, |call, uuid| async move {
            Ok(vm_ops::stored_screenshot(vm_ops::Node::new(call.node()?), uuid).await)
        })
        .on(::peer_api::SNAPSHOT, |call, (group, step)| async move {
            let work = snapshots::serve(call.san(), call.cluster.clone(), group, step);
            call.once(work).await
        })
        .on(::peer_api::FREEZE_SNAPSHOT, |call, group| async move {
            let work = vm_ops::freeze_snapshot(vm_ops::Node::new(call.node()?), group);
            call.once(work).await
        })
        .on(::peer_api::FREEZE_BACKUP, |call, backup| async move {
            let work = vm_ops::freeze_backup(vm_ops::Node::new(call.node()?), backup);
            call.once(work).await
        })
        .on(health::HOST_REPORT, |call, ()| async move {
            Ok(call
                .app
                .health()
                .host_report(host_ops::site::lists(&call.app, &call.caller)))
        })
        .on(monitoring::history::VM_HISTORY, |call, query| async move {
            let history = call.app.usage.of_local_vm(&query.uuid, query.range);
            Ok(history.points)
        })
}

/// Copies of a request would end each other's iSCSI sessions.
async fn validate(call: Call, request: validation::Request) -> Result<validation::Answer, Problem> {
    let app = call.app.clone();
    let work = async move { validator::perform(&app.validator, request).await };
    call.once(Box::pin(work)).await?
}

async fn in_time(request: Request, next: Next) -> Result<Response, Failed> {
    let is_member = matches!(request.extensions().get(), Some(Caller::Member { .. }));
    let path = request.uri().path();
    let slow = [
        "-freeze",
        ::peer_api::REPOSITORY.name,
        ::peer_api::MOUNT.name,
    ];
    let is_slow = slow.iter().any(|name| path.ends_with(name));
    let bound = match is_member && is_slow {
        true => ::peer_api::FREEZE_TIME_MAX,
        false => limits::MACHINE_REQUEST_TIME_MAX,
    };
    timeout(bound, next.run(request)).await.map_err(|_| {
        let what = format!("the operation did not finish within {} s", bound.as_secs());
        Problem::new(Code::TimedOut, what)
            .next("it is still running and may succeed; check the result before you try again")
            .into()
    })
}

impl Call {
    fn san(&self) -> SanOps {
        SanOps::clone(&self.app)
    }

    /// This host's node of the sender's cluster.
    fn node(&self) -> Result<node::node::Node, Problem> {
        let node = self.app.cluster().node();
        let node = node.filter(|node| node.cluster() == self.cluster);
        node.ok_or_else(|| refused("this host is not a node of that cluster"))
    }

    fn secret(&self) -> Option<&str> {
        self.headers.get(TOKEN)?.to_str().ok()
    }

    /// Checks the sender's token, and uses it up if `use_up`.
    fn token(&self, purpose: Purpose, use_up: bool) -> Result<(), Problem> {
        let (host, tokens) = (host(&self.caller)?, self.app.cluster().tokens());
        let secret = self
            .secret()
            .ok_or_else(|| refused("this request requires a host token"))?;
        let checked = match use_up {
            true => tokens.consume(purpose, secret, host, node::now()),
            false => tokens.check(purpose, secret, host, node::now()),
        };
        checked.map_err(|refusal| refuse(&self.app, host, refusal))
    }
}

async fn hello(call: Call, (): ()) -> Result<Introduction, Problem> {
    let (sender, own) = (host(&call.caller)?, call.app.cluster());
    match own.tokens().check(
        Purpose::Validate,
        call.secret().unwrap_or_default(),
        sender,
        node::now(),
    ) {
        Ok(()) | Err(Refused::Purpose { .. }) => {
            let document = &call.app.current()?.document;
            let portals = document
                .iscsi
                .portals
                .iter()
                .map(api::config::Portal::socket_address);
            Ok(Introduction {
                role: Some(host_ops::host_setup::role(&call.app)?),
                portals: portals.collect(),
                ..own.introduction()
            })
        }
        Err(refusal) => Err(refuse(&call.app, sender, refusal)),
    }
}

async fn join(call: Call, invitation: Join) -> Result<Joined, Problem> {
    call.token(Purpose::Join, true)?;
    let name = invitation.name.clone();
    let joined = call.app.cluster().join(invitation).await.map_err(|error| {
        Problem::new(Code::Refused, error.to_string())
            .next("check the host's cluster membership with `sanctum host show`")
    })?;
    let message = format!("This host joined cluster {name}");
    call.app
        .events()
        .record(events::Draft::info("cluster-joined", &name, &message));
    Ok(joined)
}

async fn witness(call: Call, invitation: Join) -> Result<Joined, Problem> {
    call.token(Purpose::Witness, true)?;
    let name = invitation.name.clone();
    let joined = call.app.cluster().witness().join(invitation).await;
    let joined = joined.map_err(|error| {
        Problem::new(Code::Refused, error.to_string()).next("see the service log on that host")
    })?;
    let message = format!("This host is now the witness of cluster {name}");
    call.app
        .events()
        .record(events::Draft::info("witness-joined", &name, &message));
    Ok(joined)
}

async fn message(
    State(app): State<App>,
    Extension(caller): Extension<Caller>,
    Path(cluster): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Failed> {
    let (member, host) = member(&app, &caller, &cluster)?;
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
            Err(refused(refusal).into())
        }
    }
}

async fn reach(call: Call, portals: Vec<SocketAddr>) -> Result<bool, Problem> {
    // Of many portals, the sender asks about the first ones.
    let member = of_node(&call.app, &call.caller, &call.cluster)?;
    let is_known = member.voter().look(|state| {
        let mut disks = state.disks.values();
        disks.any(|disk| !portals.is_empty() && disk.portals.starts_with(&portals))
    });
    if !is_known {
        return Err(refused("the portals do not belong to a SAN of the cluster"));
    }
    Ok(node::reach::reaches(&portals).await)
}

async fn status(call: Call, (): ()) -> Result<ClusterView, Problem> {
    let (member, host) = member(&call.app, &call.caller, &call.cluster)?;
    let host = host.to_string();
    if !member.voter().look(|state| {
        state.is_node(&host) || state.helpers.values().any(|helper| helper.host == host)
    }) {
        return Err(refused(
            "the requesting host is no longer a member of the cluster",
        ));
    }
    // A witness may serve several clusters.
    Ok(match call.node() {
        Ok(node) => cluster_view::of_node(&call.app, &node),
        Err(_) => cluster_view::of_witness(&call.app, &member),
    })
}

async fn leave(call: Call, (): ()) -> Result<(), Problem> {
    let left = match call.node().is_ok() {
        true => call.app.cluster().leave().await,
        false => call.app.cluster().witness().leave(&call.cluster).await,
    };
    left.map_err(|error| {
        Problem::new(Code::Internal, error.to_string()).next("see the service log on that host")
    })?;
    let message = "This host was removed from its cluster";
    call.app
        .events()
        .record(events::Draft::info("cluster-left", &call.cluster, message));
    Ok(())
}
