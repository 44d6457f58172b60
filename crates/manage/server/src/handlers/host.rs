//! `/host`: what other machines know this one by.

use api::cluster::{Forget, HostView, NewToken, TokenMade, TokenPurpose};
use api::view::InterfaceView;
use api::{Code, Problem, Secret};
use axum::Json;
use axum::extract::State;
use node::member::Member;
use node::trust::Purpose;

use super::Answer;
use super::extract::{Body, Params};
use crate::admin::{Admin, By};

pub(super) async fn show(State(admin): State<Admin>) -> Answer<HostView> {
    admin.clustered().is_itself()?;
    Ok(Json(view(&admin)))
}

fn view(admin: &Admin) -> HostView {
    let clustered = admin.clustered();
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
    HostView {
        fingerprint: options.trust.fingerprint().to_string(),
        name: options.name,
        listen: options.listen,
        console: console_of(admin),
        console_fingerprint: admin.certificate().other_than(options.trust.fingerprint()),
        cluster: name,
        serves,
    }
}

/// The host's networks.
pub(super) async fn interfaces() -> Answer<Vec<InterfaceView>> {
    let failed = |error: node::net::NetError| {
        Problem::new(
            Code::Internal,
            "the kernel does not tell this host's networks",
        )
        .detail(error.to_string())
        .next("look at the service's log")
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
    Ok(Json(found.map_err(failed)?.into_iter().map(view).collect()))
}

fn console_of(admin: &Admin) -> Vec<std::net::SocketAddr> {
    let current = admin.current();
    current.map_or_else(
        |_| Vec::new(),
        |current| current.document.service.console.clone(),
    )
}

pub(super) async fn listen(
    State(admin): State<Admin>,
    by: By,
    Body(listen): Body<api::cluster::Listen>,
) -> Answer<HostView> {
    admin.clustered().is_itself()?;
    let list: Vec<String> = listen.addresses.iter().map(ToString::to_string).collect();
    let what = match list.is_empty() {
        true => "let no other machines reach this host".to_owned(),
        false => format!("let other machines reach this host at {}", list.join(", ")),
    };
    let addresses = listen.addresses.clone();
    let changed = admin.edit(by, what, move |document| {
        document.service.listen = addresses;
        Ok(())
    });
    changed.await?;
    admin.clustered().listen_at(listen.addresses);
    Ok(Json(view(&admin)))
}

/// Where people and programs reach this host from now on.
pub(super) async fn console(
    State(admin): State<Admin>,
    by: By,
    Body(to): Body<api::people::ConsoleAt>,
) -> Answer<HostView> {
    let list: Vec<String> = to.addresses.iter().map(ToString::to_string).collect();
    let what = match list.is_empty() {
        true => "let nobody use the console over the network".to_owned(),
        false => format!("show the console at {}", list.join(", ")),
    };
    let changed = admin.edit(by, what, move |document| {
        document.service.console = to.addresses;
        Ok(())
    });
    changed.await?;
    Ok(Json(view(&admin)))
}

pub(super) async fn make_token(
    State(admin): State<Admin>,
    Body(new): Body<NewToken>,
) -> Answer<TokenMade> {
    let purpose = match new.purpose {
        TokenPurpose::Join => Purpose::Join,
        TokenPurpose::Validate => Purpose::Validate,
        TokenPurpose::Witness => Purpose::Witness,
        TokenPurpose::Disk => Purpose::Disk,
    };
    let token = admin.clustered().make_token(purpose)?;
    let message = format!("A token for `{purpose}` was made; it works once, and for ten minutes");
    admin
        .events()
        .record(events::Draft::info("token-made", "host", &message));
    Ok(Json(TokenMade {
        token: Secret::new(token.to_string()),
        seconds: node::trust::limits::TOKEN_TIME.as_secs(),
    }))
}

/// This host votes no more for a cluster, which is given by its name or identity.
async fn end_vote(admin: &Admin, wanted: &str) -> Result<(), Problem> {
    let witness = admin.clustered().witness();
    let is_it = |cluster: &String| {
        let member = witness.member(cluster);
        let named = |member: Member| member.voter().look(|state| state.settings.name == wanted);
        cluster == wanted || member.is_some_and(named)
    };
    let cluster = witness.clusters().into_iter().find(is_it).ok_or_else(|| {
        let what = format!("this host is not the witness of a cluster {wanted}");
        Problem::new(Code::NotFound, what).next("see whose it is: sanctum host show")
    })?;
    let left = witness.leave(&cluster).await;
    left.map_err(|error| Problem::new(Code::Internal, error.to_string()).next("see its log"))?;
    let message = "This host has forgotten a cluster that it was the witness of";
    admin
        .events()
        .record(events::Draft::warning("cluster-forgotten", wanted, message));
    Ok(())
}

/// This host forgets the cluster that it is a node of: it was put out while it was off.
pub(super) async fn forget(
    State(admin): State<Admin>,
    Params(Forget { witness_of }): Params<Forget>,
) -> Answer<HostView> {
    if let Some(cluster) = witness_of {
        end_vote(&admin, &cluster).await?;
        return Ok(Json(view(&admin)));
    }
    admin.clustered().needs_membership()?;
    let left = admin.clustered().leave().await;
    left.map_err(|error| Problem::new(Code::Internal, error.to_string()).next("see its log"))?;
    let message = "This host has forgotten the cluster that it was a node of";
    admin
        .events()
        .record(events::Draft::warning("cluster-forgotten", "host", message));
    Ok(Json(view(&admin)))
}
