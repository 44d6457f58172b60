//! What a job needs to know before it is carried out, and the word with the SAN before a disk is taken.

mod attach;
pub(crate) mod saving;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::agent::Failed;
use cluster::events::{Code, Note};
use cluster::model::{Again, Disk, Epoch, Kind, NodeId, Order, Role};
use cluster::{Job, Place, State, key};
use consensus::ClusterId;
use iscsi::chap;
use resource::{DiskOrders, Host, Orders, Secret, Trouble};
use scsi::epoch::{Advance, Hex, MachineId, Signed, Writers};
use tokio::time::{sleep, timeout};

use crate::limits;
use crate::links::{CallError, Place as Whereabouts};
use crate::node::{Inner, machine_name};

pub use resource::Attached;

/// Whether a placement is this node's, as far as is known here.
pub(crate) fn is_here(inner: &Inner, role: &str, epoch: Epoch) -> bool {
    let own = inner.id();
    inner.look(|state| {
        let at = state
            .roles
            .get(role)
            .and_then(|standing| standing.at.as_ref());
        at.is_some_and(|placement| {
            placement.epoch == epoch && Some(placement.node) == own && placement.order == Order::Run
        })
    })
}

/// Carries a job out.
pub(crate) async fn carry_out(
    inner: Arc<Inner>,
    host: Host,
    place: Place,
    job: Job,
    thorough: bool,
) -> Result<(), Failed> {
    match job {
        Job::Start => {
            let comes = inner.look(|state| comes(state, &place));
            host.await_arrival(&place, comes).await?;
            tracing::debug!(%place, comes, "no incoming migration is pending");
            if !comes {
                crate::reach::await_san(&inner, &place).await;
            }
            let (orders, gate) = orders(&inner, &place)?;
            let is_machine = matches!(orders.kind, Kind::Machine { .. });
            admit(&inner, gate, &orders).await?;
            tracing::debug!(%place, "the SAN granted this node access");
            if is_machine {
                all_has_come(&inner, &place, orders.patience).await?;
                tracing::debug!(%place, "the source node has released the VM");
            }
            stay_paused(&inner, &host, &place)?;
            host.start(orders).await?;
            if is_machine {
                boxed::spawn(async move {
                    tokio::join!(set_clock(&inner, &host, &place), host.gather(&place));
                });
            }
        }
        Job::Look => {
            stay_paused(&inner, &host, &place)?;
            host.look(&place, thorough).await?;
            crate::reach::see_san(&inner, &host, &place, thorough).await?;
        }
        Job::Stop => {
            if let Some(patience) = patience(&inner, &place)
                && let Err(error) = host.allow(&place, patience)
            {
                tracing::warn!(%place, %error, "cannot apply the new stop timeout; using the previous one");
            }
            let_follow(&inner, &host, &place).await;
            call_off(&inner, &host, &place).await;
            saving::save(&inner, &host, &place).await;
            host.stop(&place).await?;
        }
        Job::Kill => {
            saving::record_kill(&inner, &host, &place);
            host.kill(&place).await?;
        }
    }
    Ok(())
}

/// A placement whose machine comes from another node, and has not been seen to run here.
fn comes(state: &State, place: &Place) -> bool {
    let standing = state.roles.get(&place.role);
    let at = standing.and_then(|standing| standing.at.as_ref());
    at.is_some_and(|at| at.epoch == place.epoch && at.from.is_some())
}

/// Waits for the last word of the node that a machine comes from. Where that has not seen all of it go, its guest may have run
/// on there for a moment.
async fn all_has_come(inner: &Inner, place: &Place, patience: Duration) -> Result<(), Failed> {
    let mut changes = inner.member.voter().watch();
    let waits = async {
        loop {
            if !is_here(inner, &place.role, place.epoch) {
                // It was taken back meanwhile, and runs on there.
                return Err(failed("this node no longer owns the VM"));
            }
            if inner.look(|state| state.is_whole(place)) {
                return Ok(());
            }
            changes.changed().await.map_err(failed)?;
        }
    };
    let why = "the source node did not confirm the end of the migration";
    timeout(patience, waits).await.map_err(|_| failed(why))?
}

/// A machine that was paused when it left another node is not let run here: by a start, or by a look where the service ended
/// before that.
fn stay_paused(inner: &Inner, host: &Host, place: &Place) -> Result<(), Trouble> {
    match inner.look(|state| state.comes_paused(place)) {
        true => host.comes_paused(place),
        false => Ok(()),
    }
}

/// A guest that has stood still, or was off while its memory was kept, does not know for how long.
async fn set_clock(inner: &Inner, host: &Host, place: &Place) {
    match host.after_move(place, crate::clock).await {
        Ok(Some(late)) => {
            tracing::info!(%place, "set the guest's clock, which was {late} ms behind")
        }
        // The node that it has left has told people.
        Ok(None) => tracing::debug!(%place, "no guest agent is available to set the guest's clock"),
        Err(error) => {
            tracing::warn!(%place, %error, "cannot set the guest's clock");
            if let Trouble::Guest(error) = error {
                let note = Note::new(Code::ClockBehind, &place.role, &error.to_string());
                inner.member.tell(note);
            }
        }
    }
}

/// Waits until the rest of its memory has followed a virtual machine to the node that has it now (post-copy): its guest runs
/// there, and ends with what is here. Whoever has it next starts it anew.
async fn let_follow(inner: &Inner, host: &Host, place: &Place) {
    let now = || {
        inner.look(|state| {
            let at = state.roles.get(&place.role)?.at.as_ref();
            at.map(|at| at.epoch)
        })
    };
    let Some(there) = now().filter(|epoch| *epoch != place.epoch) else {
        return;
    };
    let mut changes = inner.member.voter().watch();
    let is_lost = async { while now() == Some(there) && changes.changed().await.is_ok() {} };
    tokio::select! {
        followed = host.followed(place) => if let Err(error) = followed {
            tracing::warn!(%place, %error, "cannot send the VM's remaining memory (post-copy)");
        },
        () = is_lost => {}
    }
}

/// Calls the move of a virtual machine off that is to end here instead. While it is copied its memory cannot be kept, and one that
/// stands still for that would be taken for one that has left.
async fn call_off(inner: &Inner, host: &Host, place: &Place) {
    let stays = || {
        inner.look(|state| {
            let standing = state.roles.get(&place.role)?;
            let at = standing.at.as_ref()?;
            Some(at.epoch == place.epoch && standing.moving.is_none())
        })
    };
    // That it was given away may not be known here yet: then it must not run on.
    if stays() == Some(true)
        && host.leaves(place).await
        && inner.member.voter().read().await.is_ok()
        && stays() == Some(true)
        && let Err(error) = host.keep(place).await
    {
        tracing::warn!(%place, %error, "cannot cancel the migration of a stopping VM");
    }
}

/// How long a resource may take to stop, as it is defined now.
fn patience(inner: &Inner, place: &Place) -> Option<Duration> {
    let seconds = inner.look(|state| {
        let role = &state.roles.get(&place.role)?.role;
        Some(role.resources.get(&place.resource)?.patience)
    });
    seconds.map(|seconds| Duration::from_secs(seconds.into()))
}

/// How a placement began, where that was with a machine that runs already: one that has come from another node, or has
/// come back ([`Again`]).
fn came_running(inner: &Inner, place: &Place) -> Option<Option<Again>> {
    inner.look(|state| {
        let at = state.roles.get(&place.role)?.at.as_ref()?;
        let came = at.from.is_some() || at.again.is_some();
        (at.epoch == place.epoch && came && at.device_epoch.is_none()).then_some(at.again)
    })
}

#[expect(clippy::needless_pass_by_value, reason = "errors are mapped with it")]
pub(crate) fn failed(why: impl ToString) -> Failed {
    Failed {
        why: why.to_string(),
        lasting: false,
        event: None,
    }
}

/// The orders for a place, and the SANs that keep the epoch of its disk.
pub(crate) fn orders(inner: &Inner, place: &Place) -> Result<(Orders, Vec<Whereabouts>), Failed> {
    let found = inner.look(|state| {
        let role = state.roles.get(&place.role)?;
        let resource = role.role.resources.get(&place.resource)?.clone();
        let disk = match &resource.kind {
            Kind::Disk { disk } => Some(state.disks.get(disk)?.clone()),
            _ => None,
        };
        let gate = disk
            .as_ref()
            .map_or_else(Vec::new, |disk| whereabouts(state, disk));
        let secret = match &resource.kind {
            Kind::Name { key: Some(key), .. } => sealed(state, key),
            _ => None,
        };
        let nodes = state
            .nodes
            .values()
            .map(|node| node.name.clone())
            .collect::<Vec<_>>();
        let make = match &resource.kind {
            Kind::FileSystem { on, .. } => match &role.role.resources.get(on)?.kind {
                Kind::Disk { disk } => state.disks.get(disk)?.format.clone(),
                _ => None,
            },
            _ => None,
        };
        let kept = (
            role.memory_since,
            identities(state, &role.role, &resource.kind),
        );
        Some((resource, disk, gate, secret, nodes, make, kept))
    });
    let (resource, disk, gate, secret, nodes, make, (since, disks)) =
        found.ok_or_else(|| failed("the resource was deleted from the role"))?;
    let secret = secret.map(|(name, sealed)| opened(inner, &name, &sealed));
    let node = inner
        .id()
        .ok_or_else(|| failed("this host is not a cluster node"))?;
    let disk = disk.map(|disk| disk_orders(inner, place, disk, node));
    let orders = Orders {
        place: place.clone(),
        kind: resource.kind,
        patience: Duration::from_secs(resource.patience.into()),
        node: inner.options.name.clone(),
        nodes,
        make,
        since,
        disks,
        disk: disk.transpose()?,
        secret: secret.transpose()?,
    };
    Ok((orders, gate))
}

/// A secret that the cluster keeps, after its name.
pub(crate) fn sealed(state: &State, name: &str) -> Option<(String, String)> {
    Some((name.to_owned(), state.secrets.get(name)?.clone()))
}

pub(crate) fn opened(inner: &Inner, name: &str, sealed: &str) -> Result<Secret, Failed> {
    text(&inner.keyring.open(name, sealed).map_err(failed)?)
}

/// What the QEMU of a machine proves an account with: whoever takes it over logs in as this machine on this node, and not as
/// another one that shares the disk.
fn opened_for(inner: &Inner, name: &str, sealed: &str, initiator: &str) -> Result<Secret, Failed> {
    let account = inner.keyring.open(name, sealed).map_err(failed)?;
    let account = chap::Secret::new(account.to_vec());
    text(account.for_initiator(initiator).expose())
}

fn text(secret: &[u8]) -> Result<Secret, Failed> {
    let text = std::str::from_utf8(secret).map_err(failed)?;
    Ok(Secret::from(text.to_owned()))
}

/// What the disks of a virtual machine say they are, by their numbers.
fn identities(state: &State, role: &Role, kind: &Kind) -> BTreeMap<u8, String> {
    let Kind::Machine { machine } = kind else {
        return BTreeMap::new();
    };
    let disks = machine.drives.iter().filter_map(|drive| {
        let Kind::Disk { disk } = &role.resources.get(&drive.on)?.kind else {
            return None;
        };
        Some((drive.number, state.disks.get(disk)?.identity.clone()))
    });
    disks.collect()
}

/// The orders for a disk, which may be a virtual machine's. Where its guest keeps the reservations, QEMU logs in
/// itself, by a name for node, machine and LUN: the SAN keeps nodes apart by it, and lets it have one session at a
/// time. Its account is another one, too, and it has a secret for that name alone: so has whoever takes QEMU over.
pub(crate) fn disk_orders(
    inner: &Inner,
    place: &Place,
    disk: Disk,
    node: NodeId,
) -> Result<DiskOrders, Failed> {
    let (machine, keeper, secret) = inner.look(|state| {
        let role = state.roles.get(&place.role).map(|standing| &standing.role);
        let machine = role.and_then(|role| role.machine_of(&place.resource));
        let keeper = machine.filter(|machine| machine.kept(&place.resource).is_some());
        let account = match keeper {
            Some(_) => &disk.guests,
            None => &disk.chap,
        };
        let secret = account.as_ref();
        let secret = secret.and_then(|account| sealed(state, &account.secret));
        let keeper = keeper.map(|machine| machine.identity.to_lowercase());
        (machine.is_some(), keeper, secret)
    });
    if keeper.is_some() && disk.guests.is_none() {
        return Err(Failed {
            lasting: true,
            ..failed(
                "the SAN has no CHAP account for guest reservations on this disk: add the disk again with `sanctum \
                 cluster disk add --san`",
            )
        });
    }
    let own = inner.initiator();
    let initiator = match &keeper {
        Some(identity) => machine_name(&own, identity, disk.lun),
        None => own,
    };
    let secret = secret.map(|(name, sealed)| match &keeper {
        Some(_) => opened_for(inner, &name, &sealed, &initiator),
        None => opened(inner, &name, &sealed),
    });
    Ok(DiskOrders {
        epoch: inner.look(|state| {
            let at = state.roles.get(&place.role)?.at.as_ref()?;
            at.device_epoch.filter(|_| at.epoch == place.epoch)
        }),
        disk,
        initiator,
        tag: tag(&inner.home.cluster),
        node,
        timeout: inner.look(|state| state.settings.disk_timeout),
        machine,
        keeper,
        chap_secret: secret.transpose()?,
    })
}

/// What stands for a cluster in reservation keys.
#[must_use]
pub fn tag(cluster: &str) -> u16 {
    let id = u128::from_str_radix(cluster, 16).unwrap_or_default();
    key::tag(ClusterId(id))
}

/// The SANs that keep a disk's epoch.
pub(crate) fn whereabouts(state: &State, disk: &Disk) -> Vec<Whereabouts> {
    let sans = disk.sans().iter().filter_map(|san| state.helpers.get(san));
    sans.filter_map(|san| Whereabouts::of(&san.host, &san.addresses))
        .collect()
}

/// A machine's identity as SANs know it.
fn machine_id(uuid: &str) -> Option<MachineId> {
    uuid.replace('-', "").parse().ok()
}

/// Has the SAN let this node write a disk, where it is one that can tell its owners apart.
pub(crate) async fn admit(
    inner: &Inner,
    sans: Vec<Whereabouts>,
    orders: &Orders,
) -> Result<(), Failed> {
    let Some(disk) = orders.disk.as_ref().filter(|_| !orders.is_iso()) else {
        return Ok(());
    };
    let came = came_running(inner, &orders.place);
    let again = came.flatten();
    if sans.is_empty() {
        return match again {
            None => Ok(()),
            Some(_) => Err(failed(
                "the disk's SAN cannot confirm that the VM has not run on another node",
            )),
        };
    }
    let until = crate::now() + orders.patience;
    loop {
        let refused = match admit_writer(inner, &sans, (disk, orders), again).await {
            Ok(()) => return Ok(()),
            Err(CallError::Refused { why, .. }) => Some(why),
            Err(error) if came.is_none() || crate::now() >= until => Some(error.to_string()),
            // A guest that runs already is worth a wait for a SAN that is started anew.
            Err(_) => None,
        };
        if let Some(why) = refused {
            return Err(failed(why));
        }
        sleep(limits::REACH_TIME).await;
    }
}

/// Tells the SAN who writes from now on. The answer comes when nothing of an earlier owner can land any
/// more; the same call once more is answered alike.
async fn admit_writer(
    inner: &Inner,
    sans: &[Whereabouts],
    (disk, orders): (&DiskOrders, &Orders),
    again: Option<Again>,
) -> Result<(), CallError> {
    let writers = Writers::try_from(vec![disk.initiator.clone()]);
    let epoch = disk.epoch.unwrap_or(orders.place.epoch);
    let call = Advance {
        lun: disk.disk.identity.clone(),
        epoch: again.map_or(epoch, |again| again.epoch).0,
        // Its name was checked when it became a node, and the machine's identity when that was defined.
        writers: writers.unwrap_or_default(),
        after: again.map(|again| again.after.0),
        machine: disk.keeper.as_deref().and_then(machine_id),
    };
    let signature = Hex(inner.keyring.sign(call.to_be_signed().as_bytes()));
    let signed = Signed { call, signature };
    let patience = limits::CALL_TIME_MAX.min(orders.patience);
    crate::gateways::advance(inner, sans, &signed, patience).await
}
