//! `/cluster`: the failover cluster that this host is a node of.

mod dns;
mod vm_console;
mod vms;
pub(super) mod workflows;

use std::net::{IpAddr, SocketAddr};

use api::cluster::{
    ClusterChange, ClusterEvent, ClusterEventQuery, ClusterQuery, ClusterView, FailResource,
    KeyText, LogQuery, LogView, MoveRole, NetworkChange, NewRole, NodeChange, NodeLog, RoleText,
};
use api::people::UserRole;
use api::{Code, Problem, Result, problem};
use axum::http::{HeaderName, header};
use axum::response::AppendHeaders;
use boxed::JoinSet;
use changes::By;
use cluster::State as Database;
use cluster::command::Command;
use cluster::model::{Network, NodeWish, Wish};
use cluster_ops::members::{self, look};
use host_ops::cluster_view;
use host_ops::cluster_view::without_parameters;
use node::member::Member;
use vm_ops::role_definition::{node_named, role};

use crate::{App, Routes, cluster_problem, limits, op};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::cluster_view(), show)
        .on(op::change_cluster(), change)
        .on(op::change_node(), change_node)
        .on(op::change_network(), change_network)
        .on(op::set_key(), set_key)
        .on(op::remove_key(), remove_key)
        .on(op::add_role(), add_role)
        .on(op::set_role(), change_role)
        .on(op::remove_role(), remove_role)
        .on(op::start_role(), start_role)
        .on(op::stop_role(), stop_role)
        .on(op::move_role(), move_role)
        .on(op::absolve_role(), absolve_role)
        .on(op::fail_resource(), fail_resource)
        .on(op::cluster_events(), events)
        .on(op::cluster_log(), log)
        .on(op::upgrade_cluster(), upgrade)
        .merge(vm_console::routes())
        .merge(vms::routes())
        .merge(workflows::routes())
}

/// What this host's member of the cluster knows, also where it is the witness.
fn known_to_member<R>(app: &App, told: impl FnOnce(&Database) -> R) -> Result<R> {
    match (app.cluster().node(), witnessed(app)) {
        (None, Some(member)) => Ok(member.voter().look(told)),
        _ => Ok(look(&app.node()?, told)),
    }
}

/// Has the cluster do what somebody asks for, on the condition that they name, and notes who it was.
pub(super) async fn act(
    app: &App,
    by: &By,
    command: Command,
    about: &str,
    what: &str,
) -> Result<ClusterView> {
    let node = app.node()?;
    let defined = || look(&node, |state| cluster_view::defined(state, about));
    // What others have changed before is none of theirs.
    let _ = node.member().voter().read().await;
    let before = defined();
    let command = match by.expect {
        Some(changes) => Command::Given {
            changes,
            command: Box::new(command),
        },
        None => command,
    };
    node.member().ask(command).await.map_err(cluster_problem)?;
    let _ = node.member().voter().read().await;
    let difference = settings::unified(&before, &defined(), "before", "after");
    app.vms.audit(by, about, what, &difference).await;
    // Changes made through other nodes may not have arrived yet.
    let _ = node.member().voter().read().await;
    Ok(cluster_view::of_node(app, &node))
}

async fn show(
    app: App,
    by: By,
    ClusterQuery { at }: ClusterQuery,
) -> Result<(AppendHeaders<[(HeaderName, String); 1]>, ClusterView)> {
    let mut view = match at {
        Some(address) => {
            // It connects to where they want.
            let next = "query this host's cluster without an address";
            by.needs(UserRole::Operator, "query another cluster address", next)?;
            elsewhere(&app, address).await?
        }
        None => known(&app)?,
    };
    if by.caller.role < Some(UserRole::Administrator) {
        let roles = view.roles.iter_mut();
        roles.for_each(|role| without_parameters(&mut role.role));
    }
    let version = format!("\"{}\"", view.version);
    Ok((AppendHeaders([(header::ETAG, version)]), view))
}

/// What is answered at an address of a cluster that this host belongs to.
async fn elsewhere(app: &App, address: IpAddr) -> Result<ClusterView> {
    let trust = app.cluster().trust();
    let own = app.cluster().options().listen;
    let port = own.first().map_or(node::limits::PORT, SocketAddr::port);
    let mut trouble = problem!(NotFound, "this host is not a member of a cluster")
        .next("run the command on a node, the witness or a SAN of the cluster");
    for cluster in trust.memberships() {
        let place = SocketAddr::new(address, port);
        match node::links::ask_cluster(&trust, &cluster, place, peer_api::STATUS, &()).await {
            Ok(view) => return Ok(view),
            Err(error) => {
                trouble = Problem::new(Code::Refused, error.to_string()).next(
                    "check that the address belongs to the cluster and that its nodes are running",
                );
            }
        }
    }
    Err(trouble)
}

/// The cluster as this host knows it.
pub(crate) fn known(app: &App) -> Result<ClusterView> {
    let clustered = app.cluster();
    if let Some(node) = clustered.node() {
        return Ok(cluster_view::of_node(app, &node));
    }
    match witnessed(app) {
        Some(member) => Ok(cluster_view::of_witness(app, &member)),
        None => Ok(cluster_view::of_node(app, &app.node()?)),
    }
}

/// This host's part in a cluster that it is the witness of: it knows as much as a node.
fn witnessed(app: &App) -> Option<Member> {
    let witness = app.cluster().witness();
    witness.member(witness.clusters().first()?)
}

async fn change(app: App, by: By, change: ClusterChange) -> Result<ClusterView> {
    let what = format!("changed the cluster settings: {}", super::fields(&change));
    let addresses = change
        .addresses
        .map(|list| cluster_ops::lifecycle::parse_addresses(&list))
        .transpose()
        .map_err(cluster_problem)?;
    let command = Command::Change {
        name: change.name,
        addresses,
        sensitivity: change.sensitivity,
    };
    let command = match change.disk_timeout {
        Some(seconds) => Command::Each {
            commands: vec![command, Command::SetDiskTimeout { seconds }],
        },
        None => command,
    };
    let command = match change.freeze_timeout {
        Some(seconds) => with_freeze_timeout(&app, command, seconds)?,
        None => command,
    };
    let command = dns::with_name(command, change.dns, change.remove_dns)?;
    act(&app, &by, command, "cluster", &what).await
}

fn with_freeze_timeout(app: &App, command: Command, seconds: u32) -> Result<Command> {
    let max = node::limits::FREEZE_SECONDS_MAX;
    if !(1..=max).contains(&seconds) {
        return Err(
            problem!(InvalidRequest, "invalid freeze timeout of {seconds} s")
                .next(format!("use 1 to {max} seconds")),
        );
    }
    let mut commands = match command {
        Command::Each { commands } => commands,
        command => vec![command],
    };
    let timeout = app.node()?.set_freeze_timeout(seconds);
    commands.push(timeout.map_err(|error| tasks::internal(&error))?);
    Ok(Command::Each { commands })
}

async fn upgrade(app: App, by: By) -> Result<ClusterView> {
    let what = "upgraded the cluster's feature level";
    act(&app, &by, Command::Upgrade, "cluster", what).await
}

async fn change_node(app: App, name: String, by: By, request: NodeChange) -> Result<ClusterView> {
    let NodeChange { wish } = request;
    let node = app.node()?;
    let id = look(&node, |state| node_named(state, &name))?;
    let what = match wish {
        NodeWish::Active => format!("resumed node {name}"),
        NodeWish::Paused => format!("paused node {name}"),
        NodeWish::Drained => format!("drained node {name}"),
    };
    let command = Command::WishNode { node: id, wish };
    act(&app, &by, command, &name, &what).await
}

async fn change_network(app: App, by: By, change: NetworkChange) -> Result<ClusterView> {
    let subnet = user_text::address::with_prefix(&change.subnet).map_err(|reason| {
        let what = format!("invalid network {:?}: {reason}", change.subnet);
        Problem::new(Code::InvalidRequest, what).next("give a subnet such as 10.0.1.0/24")
    })?;
    let network = Network {
        subnet,
        role: change.role,
    };
    let command = Command::SetNetwork { network };
    let what = format!("changed a cluster network: {}", super::fields(&change));
    act(&app, &by, command, &change.subnet, &what).await
}

/// Keeps a key for names in DNS.
async fn set_key(app: App, name: String, by: By, key: KeyText) -> Result<ClusterView> {
    let node = app.node()?;
    not_of_disk(&name)?;
    let keyring = node.keyring();
    let secret = dns::stored_key(&key, look(&node, |state| state.settings.feature_level))?;
    let sealed = keyring.seal(&name, secret.expose().as_bytes());
    let sealed = sealed.map_err(|error| tasks::internal(&error))?;
    let about = name.clone();
    let command = Command::SetSecret { name, sealed };
    let what = format!("set DNS key {about}");
    act(&app, &by, command, &about, &what).await
}

async fn remove_key(app: App, name: String, by: By) -> Result<ClusterView> {
    not_of_disk(&name)?;
    let command = Command::RemoveSecret { name: name.clone() };
    let what = format!("deleted DNS key {name}");
    act(&app, &by, command, &name, &what).await
}

/// Secrets of disks come and go with their disks.
fn not_of_disk(name: &str) -> Result<()> {
    match name.starts_with(cluster_view::OF_DISK) {
        true => Err(problem!(
            InvalidRequest,
            "the key name {name} is reserved for the secret of a cluster disk"
        )
        .next("choose another name")),
        false => Ok(()),
    }
}

async fn add_role(app: App, by: By, new: NewRole) -> Result<ClusterView> {
    let node = app.node()?;
    let wish = if new.offline {
        Wish::Offline
    } else {
        Wish::Online
    };
    let role = look(&node, |state| role(state, &new.name, new.role, wish))?;
    let role = Box::new(role);
    let name = new.name.clone();
    let mut command = Command::AddRole { name, role };
    if !new.stopped.is_empty() {
        let stopped = new.stopped.into_iter();
        let stops = stopped.map(|resource| Command::WishResource {
            name: new.name.clone(),
            resource,
            wish: Wish::Offline,
        });
        let commands = std::iter::once(command).chain(stops).collect();
        command = Command::Each { commands };
    }
    let what = format!("created role {}", new.name);
    act(&app, &by, command, &new.name, &what).await
}

async fn change_role(app: App, name: String, by: By, text: RoleText) -> Result<ClusterView> {
    let node = app.node()?;
    let role = look(&node, |state| role(state, &name, text, Wish::Online))?;
    let role = Box::new(role);
    let about = name.clone();
    let command = Command::SetRole { name, role };
    let what = format!("changed role {about}");
    act(&app, &by, command, &about, &what).await
}

async fn remove_role(app: App, name: String, by: By) -> Result<ClusterView> {
    let command = Command::RemoveRole { name: name.clone() };
    act(&app, &by, command, &name, &format!("deleted role {name}")).await
}

async fn start_role(app: App, name: String, by: By) -> Result<ClusterView> {
    let (about, wish) = (name.clone(), Wish::Online);
    let command = Command::WishRole { name, wish };
    let what = format!("started role {about}");
    act(&app, &by, command, &about, &what).await
}

async fn stop_role(app: App, name: String, by: By) -> Result<ClusterView> {
    let (about, wish) = (name.clone(), Wish::Offline);
    let command = Command::WishRole { name, wish };
    let what = format!("stopped role {about}");
    act(&app, &by, command, &about, &what).await
}

async fn move_role(app: App, name: String, by: By, request: MoveRole) -> Result<ClusterView> {
    let MoveRole { to, post_copy } = request;
    let node = app.node()?;
    let way = if post_copy { " with post-copy" } else { "" };
    let what = match &to {
        Some(to) => format!("moved role {name} to {to}{way}"),
        None => format!("moved role {name}{way}"),
    };
    let to = to
        .map(|to| look(&node, |state| node_named(state, &to)))
        .transpose()?;
    let about = name.clone();
    let command = Command::Move {
        name,
        to,
        post_copy,
    };
    act(&app, &by, command, &about, &what).await
}

async fn absolve_role(app: App, name: String, by: By) -> Result<ClusterView> {
    let about = name.clone();
    let what = format!("confirmed that role {name} is stopped on its failed node");
    act(&app, &by, Command::Absolve { name }, &about, &what).await
}

async fn fail_resource(
    app: App,
    name: String,
    by: By,
    FailResource { resource }: FailResource,
) -> Result<ClusterView> {
    let node = app.node()?;
    let epoch = look(&node, |state| {
        let standing = state.roles.get(&name);
        standing
            .and_then(|standing| standing.at.as_ref())
            .map(|at| at.epoch)
    });
    let epoch = epoch.ok_or_else(|| {
        problem!(Refused, "role {name} is not running on any node")
            .next("check its state with `sanctum cluster status`")
    })?;
    let about = name.clone();
    let what = format!("simulated a failure of resource {resource} of role {name}");
    let command = Command::Test {
        name,
        epoch,
        resource,
    };
    act(&app, &by, command, &about, &what).await
}

async fn events(app: App, query: ClusterEventQuery) -> Result<Vec<ClusterEvent>> {
    let limit = query
        .limit
        .unwrap_or(100)
        .min(api::limits::EVENTS_PER_PAGE_MAX);
    known_to_member(&app, |state| {
        let skipped = match query.after {
            Some(after) => state.events.iter().filter(|it| it.id <= after).count(),
            None => state.events.len().saturating_sub(limit),
        };
        let events = state.events.iter().skip(skipped).take(limit);
        events.map(cluster_view::event).collect()
    })
}

/// What all members wrote into their logs; of one that does not answer, why.
async fn log(app: App, LogQuery { seconds }: LogQuery) -> Result<LogView> {
    let node = app.node()?;
    let own = app.cluster().trust().fingerprint().to_string();
    let members = look(&node, |state| members::others(state, &own));
    let mut asked = JoinSet::new();
    for (name, place) in members {
        let links = node.member().links().clone();
        asked.spawn(async move {
            let answer = links
                .call(&place, peer_api::LOG, &seconds, limits::LOG_TIME)
                .await;
            NodeLog {
                name,
                trouble: answer.as_ref().err().map(ToString::to_string),
                lines: answer.unwrap_or_default(),
            }
        });
    }
    let lines = app.read_log(seconds).await?;
    let mut nodes = vec![NodeLog {
        name: app.cluster().options().name,
        lines,
        trouble: None,
    }];
    while let Some(answered) = asked.join_next().await {
        nodes.extend(answered.ok());
    }
    nodes.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(LogView { nodes })
}
