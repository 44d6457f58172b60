//! Steps that the workflows share: contacting a new host, finding members and dismissing them.

use std::net::SocketAddr;

use cluster::State;
use cluster::model::{Helper, NodeId};
use node::admit::Guest;
use node::consensus::VoterId;
use node::links::Place;
use node::node::Node;
use node::route;
use node::trust::{Purpose, Token};
use node::wire::Introduction;
use tokio::time::timeout;

use crate::error::Error;
use crate::host::ClusterHost;
use crate::limits;
use crate::progress::Progress;

/// Reads this node's copy of the cluster state.
pub fn look<R>(node: &Node, read: impl FnOnce(&State) -> R) -> R {
    node.member().voter().look(read)
}

/// Finds a node by its name.
pub fn node_named(state: &State, name: &str) -> Result<NodeId, Error> {
    // Host names are not case-sensitive. An exact match wins, because two nodes may differ in case alone.
    let typed = user_text::trim(name);
    let mut similar = state
        .nodes
        .iter()
        .filter(|(_, node)| node.name.eq_ignore_ascii_case(typed));
    let only = similar.next().filter(|_| similar.next().is_none());
    let found = state.node_named(typed).or_else(|| only.map(|(id, _)| *id));
    found.ok_or_else(|| Error::UnknownNode(name.to_owned()))
}

/// Names and addresses of all voting members except the host with the fingerprint `own`.
pub fn others(state: &State, own: &str) -> Vec<(String, Place)> {
    let nodes = state.nodes.values();
    let nodes = nodes.map(|one| (&one.name, &one.host, &one.addresses));
    let helpers = state.helpers.values().filter(|one| one.voter.is_some());
    let helpers = helpers.map(|one| (&one.name, &one.host, &one.addresses));
    let others = nodes.chain(helpers).filter(|(_, host, _)| *host != own);
    let place = |(name, host, addresses): (&String, &String, &Vec<_>)| {
        let host = host.parse().ok()?;
        let addresses = addresses.clone();
        Some((name.clone(), Place { host, addresses }))
    };
    others.filter_map(place).collect()
}

/// Contacts the host that created a one-time token.
pub(crate) async fn contact(
    host: &ClusterHost,
    token: &str,
    wanted: Purpose,
) -> Result<Guest, Error> {
    let token = token.trim().parse::<Token>();
    let token = token.map_err(|error| Error::InvalidToken(error, wanted))?;
    let found = token.purpose();
    // A node enters a site with a join token.
    if found != wanted && (found, wanted) != (Purpose::Join, Purpose::Site) {
        return Err(Error::WrongPurpose { found, wanted });
    }
    let mut guest = Guest::meet(&host.trust(), &token)
        .await
        .map_err(Error::Unreachable)?;
    // A witness on a node's host must not pass for another host.
    if let Some(node) = host
        .node()
        .filter(|_| matches!(wanted, Purpose::Disk | Purpose::Pool))
    {
        name_as_helper(&node, &mut guest);
    }
    Ok(guest)
}

/// Gives a service the name that the cluster knows it by.
pub(crate) fn name_as_helper(node: &Node, guest: &mut Guest) {
    let Introduction {
        name,
        role,
        addresses,
        ..
    } = &guest.introduction;
    let name = look(node, |state| {
        state.helper_name(
            name,
            role.unwrap_or_default(),
            &guest.fingerprint(),
            addresses,
        )
    });
    guest.introduction.name = name;
}

/// Where a member is reached, from its entry in the cluster state.
pub(crate) fn place_of(
    name: &str,
    fingerprint: &str,
    addresses: &[SocketAddr],
) -> Result<Place, Error> {
    let host = fingerprint.parse();
    Ok(Place {
        host: host.map_err(|_| Error::UnreadableMember(name.to_owned()))?,
        addresses: addresses.to_vec(),
    })
}

/// Waits until a member no longer votes or leads; false on timeout. Stopping it earlier could lose the quorum.
pub(crate) async fn wait_until_not_voter(node: &Node, id: VoterId) -> bool {
    let mut state = node.member().voter().watch();
    let without = async {
        while node.member().depends_on(id) {
            // A membership change does not always notify the watcher.
            let _ = timeout(limits::VOTERS_POLL, state.changed()).await;
        }
    };
    timeout(limits::VOTE_TIME_MAX, without).await.is_ok()
}

/// Tells another host to leave the cluster. Returns whether it did.
pub(crate) async fn dismiss(
    node: &Node,
    name: &str,
    place: &Place,
    progress: &mut Progress,
) -> bool {
    let work = async {
        let links = node.member().links();
        let (): () = links
            .call(place, route::LEAVE, &(), node::limits::CALL_TIME_MAX)
            .await?;
        Ok(String::new())
    };
    let what = format!("notify {name} of its removal");
    progress.step(what, work).await.is_ok()
}

/// Ends this host's own membership as the step `what`. Returns whether that succeeded.
pub(crate) async fn leave(host: &ClusterHost, what: &str, progress: &mut Progress) -> bool {
    let work = async {
        host.leave().await?;
        Ok(String::new())
    };
    progress.step(what, work).await.is_ok()
}

/// Tells a former witness to leave once it is no longer a voter. It remains a voter while the quorum depends on it.
pub(crate) async fn retire_witness(
    node: &Node,
    witness: &Helper,
    is_down: bool,
    progress: &mut Progress,
) -> Result<(), Error> {
    let name = &witness.name;
    let place = place_of(name, &witness.host, &witness.addresses)?;
    let is_free = match witness.voter {
        Some(voter) => wait_until_not_voter(node, voter).await,
        None => true,
    };
    if is_down || !is_free || !dismiss(node, name, &place, progress).await {
        let cluster = look(node, |state| state.settings.name.clone());
        progress.advise(format!(
            "run `sanctum cluster forget --witness-of {cluster}` on {name} when it is back"
        ));
    }
    Ok(())
}
