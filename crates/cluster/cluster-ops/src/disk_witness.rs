//! Workflows that set and remove a disk witness.

use std::collections::BTreeSet;

use cluster::model::{Disk, DiskWitness, Life};
use cluster::{Command, Refusal, State};
use futures_util::future::join_all;
use node::admit;
use node::consensus::VoterId;
use node::disk_witness::{self, Content, Status, WitnessLun};
use node::links::Place;
use node::node::{Node, initiator_prefix};
use node::route;
use tokio::time::sleep;

use crate::disks::{Array, LunAddress};
use crate::error::Error;
use crate::limits;
use crate::members::{look, retire_witness, wait_until_not_voter};
use crate::outcome::Part;
use crate::progress::{Progress, StepError};

impl From<disk_witness::Error> for StepError {
    fn from(error: disk_witness::Error) -> Self {
        let advice = match error {
            disk_witness::Error::InUse(_) => {
                "nothing was written; create a new LUN that only this cluster's nodes can access"
            }
            _ => "check the LUN and its access rules on the array, then try again",
        };
        Self::new(error.to_string(), advice)
    }
}

/// Makes a LUN the witness, in place of any earlier one. A failed step is in the report.
#[boxed::future]
pub async fn set(
    node: &Node,
    new: LunAddress<'_>,
    array: &dyn Array,
    progress: &mut Progress,
) -> Result<(), Error> {
    node.member().voter().read().await.map_err(|_| {
        let advice = "start the nodes that are down, then try again";
        Error::Site("the cluster has no quorum".to_owned(), advice)
    })?;
    let had_witness = look(node, |state| state.any_witness().is_some());
    let is_set = replace(node, new, array, progress).await.is_ok();
    if !is_set && had_witness && look(node, |state| state.any_witness().is_none()) {
        progress
            .advise("the cluster has no witness now: set one with `sanctum cluster witness set`");
    }
    Ok(())
}

async fn replace(
    node: &Node,
    new: LunAddress<'_>,
    array: &dyn Array,
    progress: &mut Progress,
) -> Result<(), StepError> {
    let mut checked = None;
    let work = async {
        let (lun, ..) = checked.insert(check(node, new, array).await?);
        Ok(lun.witness().disk.identity.clone())
    };
    progress.step(format!("check {new}"), work).await?;
    let (lun, content, mut commands) = checked.ok_or(Error::NoWitness)?;
    let (witness, identity) = (lun.witness().clone(), &lun.witness().disk.identity);
    let mut previous = WitnessLun::current(node);
    // The test needs a LUN without reservations. The witness on another LUN stays until the test has passed.
    if let Some(same) = previous.take_if(|it| it.witness().disk.identity == *identity) {
        dismiss(node, &same, progress).await?;
    }
    if content == Content::Witness {
        progress
            .step("erase the earlier witness", erase(&lun))
            .await?;
    }
    let work = async { array.test_fencing(identity).await.map(|()| String::new()) };
    progress.step("test the array's fencing", work).await?;
    let work = async { Ok(lun.format().await.map(|()| String::new())?) };
    progress.step("create the witness on the LUN", work).await?;
    if let Some(previous) = previous {
        dismiss(node, &previous, progress).await?;
        release(&previous, progress).await;
    }
    let (helper, is_down) = look(node, |state| {
        let helper = state.witness().map(|(_, helper)| helper.clone());
        commands.extend(
            helper
                .iter()
                .filter_map(|it| admit::demotion(state, &it.name)),
        );
        (helper, state.witness_lost)
    });
    let voter = witness.voter;
    commands.push(Command::SetDiskWitness { witness });
    progress.ends_with_new(
        Part::Witness(DiskWitness::NAME.to_owned()),
        voter.to_string(),
    );
    let work = async {
        let asked = node.member().ask(Command::Each { commands }).await;
        asked.map_err(Error::Command)?;
        wait_until_usable(node, voter).await
    };
    progress.step("set the LUN as the witness", work).await?;
    if let Some(helper) = helper {
        retire_witness(node, &helper, is_down, progress).await?;
    }
    progress.advise("exclude the LUN from the array's snapshots and replication: a rolled-back witness stops voting");
    Ok(())
}

/// Only reads. Also returns the command that stores the CHAP secret.
async fn check(
    node: &Node,
    new: LunAddress<'_>,
    array: &dyn Array,
) -> Result<(WitnessLun, Content, Vec<Command>), StepError> {
    look(node, check_nodes)?;
    let (disk, commands) = new.disk(node, array.identify().await?, DiskWitness::SECRET)?;
    let lun = WitnessLun::new(node, disk, new.chap.map(|(_, secret)| secret));
    look(node, |state| {
        rehearse(state.clone(), &commands, lun.witness())
    })
    .map_err(|refusal| Error::Command(refusal.into()))?;
    let content = lun.inspect().await?;
    Ok((lun, content, commands))
}

/// A node that is down would not know the witness when it needs it.
fn check_nodes(state: &State) -> Result<(), StepError> {
    if state.storage.is_some() {
        return Err(StepError::new(
            "replicated storage needs a witness host for Ceph's third monitor",
            "keep the witness host, or add a third server",
        ));
    }
    if let Some(down) = state.nodes.values().find(|node| node.life == Life::Down) {
        let advice = "start or evict that node, then try again";
        return Err(StepError::new(
            format!("node {} is down", down.name),
            advice,
        ));
    }
    match state.nodes.len() {
        0 | 1 => Err(StepError::new(
            "the array's fencing can be tested only with two nodes",
            "first add the second node with `sanctum cluster node add`",
        )),
        _ => Ok(()),
    }
}

/// Finds what the database would refuse, before the LUN is written.
fn rehearse(mut state: State, before: &[Command], witness: &DiskWitness) -> Result<(), Refusal> {
    state.disk_witness = None;
    state.helpers.values_mut().for_each(|it| it.voter = None);
    let witness = witness.clone();
    let commands = before
        .iter()
        .cloned()
        .chain([Command::SetDiskWitness { witness }]);
    state.apply(0, &Command::each(commands)).map(drop)
}

/// Waits until the witness has the database and its vote, and every node could run it.
async fn wait_until_usable(node: &Node, voter: VoterId) -> Result<String, StepError> {
    let deadline = node::now() + limits::WITNESS_TIME_MAX;
    loop {
        let all = statuses(node, voter).await;
        let failed = all.iter().find_map(|(name, status)| match status {
            Some(status) => Some(format!("{name}: {}", status.error.as_ref()?)),
            None => Some(format!("{name} does not report the witness")),
        });
        let holder = all
            .iter()
            .find(|(_, it)| it.as_ref().is_some_and(|it| it.is_running));
        let members = node.member().voter().members();
        let now = BTreeSet::from_iter(members.voters.iter().map(|(id, _)| *id));
        let is_settled =
            !members.changing && look(node, |state| cluster::voters(state, &now)) == now;
        let reason = match (failed, holder) {
            (None, Some((holder, _))) if is_settled => return Ok(format!("{holder} runs it")),
            (Some(reason), _) => reason,
            _ => "the witness has not received the cluster database".to_owned(),
        };
        if node::now() > deadline {
            let prefix = initiator_prefix(node.cluster());
            let advice = format!(
                "the witness is set, but the cluster cannot rely on it yet. On the array, give all initiators whose names \
                 start with {prefix} access to the LUN, then check `sanctum health`"
            );
            return Err(StepError::new(reason, advice));
        }
        sleep(limits::VOTERS_POLL).await;
    }
}

async fn statuses(node: &Node, voter: VoterId) -> Vec<(String, Option<Status>)> {
    let nodes = look(node, |state| {
        let nodes = state.nodes.values();
        Vec::from_iter(nodes.map(|it| (it.name.clone(), Place::of(&it.host, &it.addresses))))
    });
    let ask = |(name, place): (String, Option<Place>)| async move {
        let asked = async {
            let (links, limit) = (node.member().links(), node::limits::CONNECT_TIME_MAX);
            links
                .call(&place?, route::WITNESS_STATUS, &voter, limit)
                .await
                .ok()?
        };
        (name, asked.await)
    };
    join_all(nodes.into_iter().map(ask)).await
}

/// Removes the cluster's disk witness, and erases its LUN.
pub(crate) async fn remove(node: &Node, lun: &WitnessLun, progress: &mut Progress) {
    if dismiss(node, lun, progress).await.is_ok() {
        release(lun, progress).await;
    }
}

async fn dismiss(node: &Node, lun: &WitnessLun, progress: &mut Progress) -> Result<(), StepError> {
    let voter = lun.witness().voter;
    let work = async {
        let asked = node
            .member()
            .ask(Command::RemoveDiskWitness { voter })
            .await;
        asked.map_err(Error::Command)?;
        match wait_until_not_voter(node, voter).await {
            true => Ok(String::new()),
            false => Err(StepError::new(
                "the quorum still depends on it",
                "keep its LUN until `sanctum cluster status` no longer lists it",
            )),
        }
    };
    progress.step("remove the disk witness", work).await
}

/// Erases the LUN of a former witness. An array that is gone for good must not fail the workflow.
pub(crate) async fn release(lun: &WitnessLun, progress: &mut Progress) {
    let Disk {
        lun: number,
        target,
        ..
    } = &lun.witness().disk;
    match erase(lun).await {
        Ok(_) => progress.done(format!("erase LUN {number} of {target}")),
        Err(error) => progress.advise(format!(
            "delete LUN {number} of {target} on the array. It was not erased: {}",
            error.reason
        )),
    }
}

async fn erase(lun: &WitnessLun) -> Result<String, StepError> {
    // A node that has not yet learned of the removal claims the LUN back.
    if lun.erase().await.is_err() {
        sleep(node::limits::TEND).await;
        lun.erase().await?;
    }
    Ok(String::new())
}
