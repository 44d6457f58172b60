//! Workflows that set and remove the cluster's witness.

use cluster::model::DiskWitness;
use node::admit::{self, Guest};
use node::disk_witness::WitnessLun;
use node::node::Node;
use node::trust::Purpose;

use crate::disk_witness;
use crate::error::Error;
use crate::host::ClusterHost;
use crate::members::{contact, look, retire_witness, wait_until_not_voter};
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
    let disk = WitnessLun::current(&node);
    if previous.is_none() && disk.is_none() {
        progress.ends_with_new(
            Part::Witness(guest.introduction.name.clone()),
            guest.fingerprint(),
        );
    }
    let is_set = join(&node, &guest, progress).await;
    let name = guest.introduction.name;
    if let Some(previous) = previous.filter(|previous| is_set && previous.name != name) {
        retire_witness(&node, &previous, is_down, progress).await?;
    }
    if let Some(disk) = disk.filter(|_| is_set)
        && wait_until_not_voter(&node, disk.witness().voter).await
    {
        disk_witness::release(&disk, progress).await;
    }
    Ok(name)
}

/// Removes the witness. Returns its name.
#[boxed::future]
pub async fn remove(host: &ClusterHost, progress: &mut Progress) -> Result<String, Error> {
    let node = host.needed()?;
    if let Some(lun) = WitnessLun::current(&node) {
        disk_witness::remove(&node, &lun, progress).await;
        return Ok(DiskWitness::NAME.to_owned());
    }
    let witness = look(&node, |state| {
        let (name, helper) = state.witness()?;
        Some((helper.clone(), admit::demotion(state, name)?))
    });
    let (witness, demotion) = witness.ok_or(Error::NoWitness)?;
    let is_down = look(&node, |state| state.witness_lost);
    node.member().ask(demotion).await?;
    progress.done(format!("remove witness {}", witness.name));
    retire_witness(&node, &witness, is_down, progress).await?;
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
