//! Workflows that add and evict nodes.

use cluster::command::Command;
use cluster::events::{Code as Event, Note};
use cluster::model::Life;
use node::admit::{self, Guest};
use node::node::Node;
use node::trust::Purpose;

use crate::error::Error;
use crate::host::ClusterHost;
use crate::members::{contact, dismiss, leave, look, node_named, place_of, wait_until_not_voter};
use crate::outcome::Part;
use crate::progress::Progress;

/// Adds the host that created the join token. Returns the host's name.
#[boxed::future]
pub async fn add(
    host: &ClusterHost,
    token: &str,
    progress: &mut Progress,
) -> Result<String, Error> {
    let node = host.needed()?;
    let guest = contact(host, token, Purpose::Join).await?;
    progress.ends_with_new(
        Part::Node(guest.introduction.name.clone()),
        guest.fingerprint(),
    );
    join(&node, &guest, progress).await;
    Ok(guest.introduction.name)
}

/// Makes a contacted host a node. Returns whether that succeeded.
pub(crate) async fn join(node: &Node, guest: &Guest, progress: &mut Progress) -> bool {
    let name = &guest.introduction.name;
    let work = async { Ok(format!("node ID {}", admit::node(node, guest).await?)) };
    if let Err(error) = progress.step(format!("add node {name}"), work).await {
        progress.advise(match look(node, |state| state.site.is_some()) {
            true => format!("run `sanctum site prepare` on {name}, then `sanctum site add` with the new token"),
            false => format!("run `sanctum host token --for join` on {name}, then `sanctum cluster node add` with the new token"),
        });
        node.member()
            .tell(Note::new(Event::NodeRefused, name, &error.reason));
        return false;
    }
    true
}

/// Evicts a node, and tells it to leave if it is reachable. A node that is down is evicted only with `force`.
#[boxed::future]
pub async fn evict(
    host: &ClusterHost,
    name: &str,
    force: bool,
    progress: &mut Progress,
) -> Result<(), Error> {
    let node = host.needed()?;
    let (id, voter, place, is_up) = look(&node, |state| {
        let id = node_named(state, name)?;
        let known = &state.nodes[&id];
        let place = (!known.is_vacant()).then(|| place_of(name, &known.host, &known.addresses));
        let place = place.transpose()?;
        Ok::<_, Error>((id, known.voter, place, known.life != Life::Down))
    })?;
    if !is_up && !force {
        return Err(Error::NodeDown(name.to_owned()));
    }
    node.member().ask(Command::RemoveNode { node: id }).await?;
    progress.done(format!("evict node {name}"));
    crate::site::announce_nodes(&node, name, progress).await;
    let Some(place) = place else { return Ok(()) };
    let is_own = place.host == host.trust().fingerprint();
    // A node that is down cannot be notified. That is not a failed step.
    let has_left = match is_up && wait_until_not_voter(&node, voter).await {
        true if is_own => {
            progress.ends_with(Part::Membership, false);
            leave(host, "remove the cluster from this host", progress).await
        }
        true => dismiss(&node, name, &place, progress).await,
        false => false,
    };
    if !has_left {
        progress.advise(format!(
            "run `sanctum cluster forget` on {name} when it is back"
        ));
    }
    Ok(())
}
