//! `/host`: this host's identity, addresses and one-time tokens.

use api::cluster::{Forget, HostView, NewToken, TokenMade};
use api::view::InterfaceView;
use api::{Code, Problem, Result, Secret, problem};
use changes::By;
use node::member::Member;
use node::trust::Purpose;

use crate::listen_addresses::{self, is_unassigned};
use crate::{App, Routes, cluster_problem, op};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::host(), show)
        .on(op::interfaces(), interfaces)
        .on(op::set_listen(), listen)
        .on(op::set_console(), console)
        .on(op::make_token(), make_token)
        .on(op::forget_cluster(), forget)
        .merge(setup())
}

fn setup() -> Routes {
    use api::operations::table::host_setup as op;
    use host_ops::host_setup;
    Routes::default()
        .on(op::host_network(), host_setup::network)
        .on(op::change_host_network(), host_setup::change_network)
        .on(op::confirm_host_network(), host_setup::confirm_network)
        .on(op::undo_host_network(), host_setup::undo_network)
        .on(op::host_mounts(), host_setup::mounts)
        .on(op::add_host_mount(), host_setup::add_mount)
        .on(op::remove_host_mount(), host_setup::remove_mount)
        .on(op::run_doctor(), host_setup::doctor)
}

async fn show(app: App) -> Result<HostView> {
    app.cluster().is_itself().map_err(cluster_problem)?;
    let mut listening = app.bound.lock().clone();
    listening.retain(|address| !is_unassigned(*address));
    Ok(HostView {
        listening: Some(listening),
        ..view(&app)
    })
}

fn view(app: &App) -> HostView {
    let clustered = app.cluster();
    let options = clustered.options();
    let node = clustered.node();
    let own = node.as_ref().map(|node| node.cluster().to_owned());
    let name = node.map(|node| {
        let name = node
            .member()
            .voter()
            .look(|state| state.settings.name.clone());
        // It was invited, and has not heard of the cluster yet.
        if name.is_empty() {
            node.cluster().to_owned()
        } else {
            name
        }
    });
    let mut serves = options.trust.memberships();
    serves.retain(|cluster| Some(cluster) != own.as_ref());
    for cluster in &mut serves {
        let member = clustered.witness().member(cluster);
        let name = member.map(|member| member.voter().look(|state| state.settings.name.clone()));
        if let Some(name) = name.filter(|name| !name.is_empty()) {
            *cluster = name;
        }
    }
    let console = console_of(app);
    let configured = options.listen.iter().chain(&console);
    let unassigned = configured.filter(|address| is_unassigned(**address));
    HostView {
        listening: None,
        unassigned: unassigned.map(std::net::SocketAddr::ip).collect(),
        fingerprint: options.trust.fingerprint().to_string(),
        name: options.name,
        listen: options.listen,
        console,
        console_fingerprint: app.certificate.other_than(options.trust.fingerprint()),
        cluster: name,
        serves,
    }
}

/// The host's networks.
async fn interfaces() -> Result<Vec<InterfaceView>> {
    let failed = |error: node::net::NetError| {
        problem!(Internal, "cannot list the network interfaces of this host")
            .detail(error.to_string())
            .next("see the service log")
    };
    let found = node::net::Net::open().map_err(failed)?.interfaces().await;
    let view = |interface: node::net::Interface| InterfaceView {
        loopback: interface.kind == node::net::InterfaceKind::Loopback,
        up: interface.up && interface.carrier,
        mtu: interface.mtu,
        addresses: interface
            .addresses
            .iter()
            .map(ToString::to_string)
            .collect(),
        name: interface.name,
    };
    Ok(found.map_err(failed)?.into_iter().map(view).collect())
}

fn console_of(app: &App) -> Vec<std::net::SocketAddr> {
    let current = app.current();
    current.map_or_else(
        |_| Vec::new(),
        |current| current.document.service.console.clone(),
    )
}

async fn listen(app: App, by: By, listen: api::cluster::Listen) -> Result<HostView> {
    app.cluster().is_itself().map_err(cluster_problem)?;
    listen_addresses::check(&app.bound, &listen.addresses)?;
    let list: Vec<String> = listen.addresses.iter().map(ToString::to_string).collect();
    let what = match list.is_empty() {
        true => "stop listening for cluster traffic".to_owned(),
        false => format!("listen for cluster traffic on {}", list.join(", ")),
    };
    let addresses = listen.addresses.clone();
    let changed = app.edit(by, what, move |document| {
        document.service.listen = addresses;
        Ok(())
    });
    changed.await?;
    app.cluster().listen_at(listen.addresses);
    Ok(view(&app))
}

/// Where people and programs reach this host from now on.
async fn console(app: App, by: By, to: api::people::ConsoleAt) -> Result<HostView> {
    listen_addresses::check(&app.bound, &to.addresses)?;
    let list: Vec<String> = to.addresses.iter().map(ToString::to_string).collect();
    let what = match list.is_empty() {
        true => "disable the web console and the network API".to_owned(),
        false => format!("serve the web console on {}", list.join(", ")),
    };
    let changed = app.edit(by, what, move |document| {
        document.service.console = to.addresses;
        Ok(())
    });
    changed.await?;
    Ok(view(&app))
}

async fn make_token(app: App, new: NewToken) -> Result<TokenMade> {
    let purpose = Purpose::from(new.purpose);
    let token = app.cluster().make_token(purpose).map_err(cluster_problem)?;
    let message = format!(
        "A host token for `{purpose}` was created; it can be used once, within ten minutes"
    );
    app.events()
        .record(events::Draft::info("token-made", "host", &message));
    Ok(TokenMade {
        token: Secret::new(token.to_string()),
        seconds: node::trust::limits::TOKEN_TIME.as_secs(),
    })
}

/// This host votes no more for a cluster, which is given by its name or identity.
async fn end_vote(app: &App, wanted: &str) -> Result<()> {
    let witness = app.cluster().witness();
    let is_it = |cluster: &String| {
        let member = witness.member(cluster);
        let named = |member: Member| member.voter().look(|state| state.settings.name == wanted);
        cluster == wanted || member.is_some_and(named)
    };
    let cluster = witness.clusters().into_iter().find(is_it).ok_or_else(|| {
        problem!(NotFound, "this host is not the witness of cluster {wanted}")
            .next("list this host's clusters with `sanctum host show`")
    })?;
    let left = witness.leave(&cluster).await;
    left.map_err(|error| {
        Problem::new(Code::Internal, error.to_string()).next("see the service log on that host")
    })?;
    let message = "This host is no longer the witness of a cluster: an administrator cleared its membership (`sanctum cluster \
     forget`)";
    app.events()
        .record(events::Draft::warning("cluster-forgotten", wanted, message));
    Ok(())
}

/// This host forgets the cluster that it is a node of: it was put out while it was off.
async fn forget(app: App, Forget { witness_of }: Forget) -> Result<HostView> {
    if let Some(cluster) = witness_of {
        end_vote(&app, &cluster).await?;
        return Ok(view(&app));
    }
    app.cluster().needs_membership().map_err(cluster_problem)?;
    let left = app.cluster().leave().await;
    left.map_err(|error| {
        Problem::new(Code::Internal, error.to_string()).next("see the service log on that host")
    })?;
    let message = "This host is no longer a cluster node: an administrator cleared its membership (`sanctum cluster forget`)";
    app.events()
        .record(events::Draft::warning("cluster-forgotten", "host", message));
    Ok(view(&app))
}
