//! Workflows that set and remove the cluster's witness.

use cluster::model::Helper;
use node::admit::{self, Guest};
use node::node::Node;
use node::trust::Purpose;

use crate::error::Error;
use crate::host::ClusterHost;
use crate::members::{contact, dismiss, look, place_of, wait_until_not_voter};
use crate::outcome::Part;
use crate::progress::Progress;

/// Makes the host that created the token the witness, in place of any earlier one. Returns the host's name.
#[boxed::future]
pub async fn set(
    host: &ClusterHost,
    token: &str,
    progress: &mut Progress,
) -> Result<String, Error> {
    let node = host.needed()?;
    let guest = contact(host, token, Purpose::Witness).await?;
    let is_down = look(&node, |state| state.witness_lost);
    let previous = look(&node, |state| state.witness().map(|(_, one)| one.clone()));
    if previous.is_none() {
        progress.ends_with_new(
            Part::Witness(guest.introduction.name.clone()),
            guest.fingerprint(),
        );
    }
    let is_set = join(&node, &guest, progress).await;
    let name = guest.introduction.name;
    if let Some(previous) = previous.filter(|previous| is_set && previous.name != name) {
        retire(&node, &previous, is_down, progress).await?;
    }
    Ok(name)
}

/// Removes the witness. Returns its name.
#[boxed::future]
pub async fn remove(host: &ClusterHost, progress: &mut Progress) -> Result<String, Error> {
    let node = host.needed()?;
    let witness = look(&node, |state| {
        let (name, helper) = state.witness()?;
        Some((helper.clone(), admit::demotion(state, name)?))
    });
    let (witness, demotion) = witness.ok_or(Error::NoWitness)?;
    let is_down = look(&node, |state| state.witness_lost);
    node.member().ask(demotion).await?;
    progress.done(format!("remove witness {}", witness.name));
    retire(&node, &witness, is_down, progress).await?;
    Ok(witness.name)
}

/// Makes a contacted host the witness. Returns whether that succeeded.
pub(crate) async fn join(node: &Node, guest: &Guest, progress: &mut Progress) -> bool {
    let work = async {
        admit::witness(node, guest).await?;
        Ok(String::new())
    };
    let what = format!("set {} as the witness", guest.introduction.name);
    let is_set = progress.step(what, work).await.is_ok();
    if !is_set {
        progress.advise("set a witness with `sanctum cluster witness set`");
    } else if let Some(shared) = look(node, |state| node_beside(state, guest)) {
        progress.advise(format!(
            "warning: the witness runs on the same host as node {shared}, so the cluster loses two votes with that host; \
             move it with `sanctum cluster witness set`"
        ));
    }
    is_set
}

/// Tells a former witness to leave once it is no longer a voter. It remains a voter while the quorum depends on it.
async fn retire(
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

/// The node that has one of the host's IP addresses.
fn node_beside(state: &cluster::State, guest: &Guest) -> Option<String> {
    let addresses = Vec::from_iter(
        guest
            .introduction
            .addresses
            .iter()
            .copied()
            .filter(|address| !address.ip().is_loopback()),
    );
    let host = state.host_at(&guest.fingerprint(), &addresses)?;
    state.node_named(host).map(|_| host.to_owned())
}
