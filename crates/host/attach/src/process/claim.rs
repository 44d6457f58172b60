//! The claim of a cluster disk: it stands before there is a block device, and is looked after as long as
//! there is one.
//!
//! # Sketch
//!
//! log in → register → take away what earlier owners have left → reserve → *hold*: the service asks the
//! cluster once more → the block device appears.
//!
//! The rules are in [`crate::owner`]. Paths that come later are registered by who looks after the claim.
//!
//! A disk of a virtual machine that comes while it runs is there first, for reading, and claimed when the other host has let
//! go of it: log in → its socket appears → *hold* → register → take away → reserve. Its guest stands still after *hold*. So
//! where the SAN has a gate, which decides who writes, it is registered before; the rest follows while the guest runs.
//!
//! # What can fail between two steps
//!
//! - *The service dies before it has said go*: standard input ends, and the claim is given back.
//! - *The answer to PREEMPT AND ABORT is lost*: the victim's registration is gone, and nobody tells
//!   whether its commands have ended. So the unit is reset, which ends them.
//! - *Another host takes the disk over while we hold*: the handle is fenced, and no device appears.
//! - *Frozen between two steps of a claim, and late when it thaws*: the key is lower than the owner's.
//!   That one takes it away, or the cluster says no; nothing was written.
//! - *The machine does not come after all*: what was registered before is given back. Where the SAN does not answer in time, the
//!   key stays until there is a later owner; an earlier one that claims the disk anew passes it over, for the gate has let it in.

use initiator::{Attach, AttachError, Initiator, Lun, OpError, PathState, PathStatus};
use scsi::client::Registrant;
use tokio::time::{sleep, timeout};

use crate::limits;
use crate::owner::{self, KIND, Owner, Refusal, Step};
use crate::talk::{Talk, Word};

/// Claims the disk, and waits until the service says that it is still wanted here. Where that comes to
/// nothing, the claim is given back. `gated`: see [`owner::refusal`].
pub(super) async fn begin(
    initiator: &Initiator,
    attach: Attach,
    (owner, gated): (Owner, bool),
    service: &Talk,
) -> Result<Lun, Refusal> {
    let claimed = tokio::select! {
        claimed = claim(initiator, attach, (owner, gated)) => claimed,
        _ = service.hear() => Err(nobody()),
    };
    let refusal = match claimed {
        Ok(lun) => {
            tracing::info!(%owner, "claimed");
            let told = service.say(&Word::Claimed).await;
            if let (Ok(()), Ok(Word::Go)) = (told, service.hear().await) {
                return Ok(lun);
            }
            leave(lun, owner).await;
            nobody()
        }
        Err(refusal) => refusal,
    };
    // Where nobody hears it, it stands in the log.
    let _ = service.say(&Word::Refused(refusal.clone())).await;
    Err(refusal)
}

/// Logs in to a disk that another host still writes, and claims nothing.
pub(super) async fn see(
    initiator: &Initiator,
    attach: Attach,
    service: &Talk,
) -> Result<Lun, Refusal> {
    let refusal = match initiator.attach(attach).await {
        Ok(lun) => return Ok(lun),
        Err(error) => unattached(&error),
    };
    let _ = service.say(&Word::Refused(refusal.clone())).await;
    Err(refusal)
}

/// Registers a disk that another host still writes, at a SAN where that gives no right; whether it is.
pub(super) async fn enroll(lun: &Lun, owner: Owner) -> bool {
    let (reservations, aptpl) = (lun.reservations(), survives(lun).await);
    let goes = |old| owner.follows(old);
    let enrolls = async {
        let told = reservations.registrants().await?;
        let enrolled = reservations.enroll(&told, owner.key(), aptpl, goes);
        enrolled.await
    };
    let enrolled = enrolls.await;
    if let Err(error) = &enrolled {
        tracing::info!(%error, "cannot register early; registering at takeover instead");
    }
    enrolled.is_ok()
}

/// Claims a disk that is used here already, for reading, when the service says so. `enrolled`: it may write then, and who
/// [looks after it](keep) does the rest.
pub(super) async fn take_over(
    lun: &Lun,
    (owner, gated): (Owner, bool),
    service: &Talk,
    enrolled: bool,
) -> Result<(), Refusal> {
    let Ok(Word::Go) = service.hear().await else {
        return Err(nobody());
    };
    let claimed = match enrolled && lun.fenced().is_none() {
        true => Ok(()),
        false => arbitrate(lun, (owner, gated)).await,
    };
    let word = match &claimed {
        Ok(()) => Word::Claimed,
        Err(refusal) => Word::Refused(refusal.clone()),
    };
    // Who does not wait any more finds it by its directory.
    let _ = service.say(&word).await;
    claimed
}

/// Logs in and claims the disk; once more where that handle is fenced. Another claim may have taken away what
/// an earlier one of this host had left, and the next look tells whether that other one is later than ours.
async fn claim(
    initiator: &Initiator,
    attach: Attach,
    (owner, gated): (Owner, bool),
) -> Result<Lun, Refusal> {
    let mut tries = limits::CLAIM_TRIES_MAX;
    loop {
        let lun = initiator.attach(attach.clone()).await;
        let lun = lun.map_err(|error| unattached(&error))?;
        tries -= 1;
        match arbitrate(&lun, (owner, gated)).await {
            Ok(()) => return Ok(lun),
            Err(_) if tries > 0 && lun.fenced().is_some() => {}
            Err(refusal) => {
                leave(lun, owner).await;
                return Err(refusal);
            }
        }
    }
}

/// Looks and acts until there is nothing left to do.
async fn arbitrate(lun: &Lun, (owner, gated): (Owner, bool)) -> Result<(), Refusal> {
    let reservations = lun.reservations();
    let aptpl = survives(lun).await;
    for _ in 0..limits::CLAIM_ROUNDS_MAX {
        let told = reservations.registrants().await;
        let told = told.map_err(|error| unclaimed(&error))?;
        if let Some(refusal) = owner::refusal(owner, &told, gated) {
            return Err(refusal);
        }
        match go_on(lun, owner, &told, aptpl).await {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            // Somebody else has changed something since: what is there now is looked at again.
            Err(OpError::Conflict | OpError::Unknown) => sleep(limits::CLAIM_AGAIN).await,
            Err(error) => return Err(unclaimed(&error)),
        }
    }
    Err(Refusal {
        what: format!("the SAN does not allow {owner} to reserve the disk"),
        next_step:
            "check which hosts have write access with `sanctum device show DEVICE` on the SAN"
                .to_owned(),
        lasting: false,
        taken: false,
    })
}

/// Does the next thing about what is there; whether nothing was left to do.
async fn go_on(lun: &Lun, owner: Owner, told: &[Registrant], aptpl: bool) -> Result<bool, OpError> {
    let (reservations, key) = (lun.reservations(), owner.key());
    let goes = |old| owner.follows(old);
    if reservations.enroll(told, key, aptpl, goes).await? {
        return Ok(false);
    }
    match owner::step(owner, told) {
        Step::Preempt(victims) => {
            for victim in victims {
                tracing::info!(victim = %Owner(victim.0), "preempting the reservation key of a previous owner");
                match reservations.preempt_and_abort(key, victim, KIND).await {
                    Err(OpError::Unknown) => lun.reset().await?,
                    preempted => preempted?,
                }
            }
            Ok(false)
        }
        Step::Reserve => reservations.reserve(key, KIND).await.map(|()| false),
        Step::Nothing => Ok(true),
    }
}

/// Whether registrations can survive a restart of the target.
async fn survives(lun: &Lun) -> bool {
    let able = lun.reservations().capabilities().await;
    able.is_ok_and(|able| able.persist)
}

/// Looks after the claim until the handle is fenced.
pub(super) async fn keep(lun: Lun, owner: Owner, gated: bool) {
    let aptpl = survives(&lun).await;
    let mut seen = None;
    while lun.fenced().is_none() {
        match look_after(&lun, owner, aptpl, seen).await {
            Ok(settled) => seen = settled,
            Err(error) => tracing::debug!(%error, "cannot check the reservation"),
        }
        // Linux's target does not announce that a LUN has grown. A LUN with a gate is on a SAN, which does.
        if !gated && let Err(error) = lun.rescan().await {
            tracing::debug!(%error, "cannot read the size of the LUN");
        }
        sleep(limits::WATCH_EVERY).await;
    }
}

/// `seen`: the PRGENERATION at which all was as it should be. Returns the new one.
async fn look_after(
    lun: &Lun,
    owner: Owner,
    aptpl: bool,
    seen: Option<u32>,
) -> Result<Option<u32>, OpError> {
    let generation = lun.reservations().read_keys().await?.generation;
    let paths = lun.paths();
    let late = |path: &PathStatus| path.state == PathState::Unregistered;
    if seen == Some(generation) && !paths.iter().any(late) {
        return Ok(seen);
    }
    let told = lun.reservations().registrants().await?;
    if !told.iter().any(|entry| entry.key == owner.key()) {
        // Nothing is registered anew that somebody has taken away.
        lun.miss_key();
        return Ok(None);
    }
    if let Some(refusal) = owner::refusal(owner, &told, false) {
        // A node to which a machine moves, perhaps. Whoever means it preempts us, and then the handle is fenced.
        tracing::info!(%refusal, "another initiator has registered on the disk");
    }
    let settled = go_on(lun, owner, &told, aptpl).await?;
    Ok(settled.then_some(generation))
}

async fn leave(lun: Lun, owner: Owner) {
    withdraw(&lun, owner).await;
    let _ = timeout(limits::WITHDRAW_TIME_MAX, lun.detach()).await;
}

/// Gives the reservation and the registrations back: the next owner has nothing to take away.
pub(super) async fn withdraw(lun: &Lun, owner: Owner) {
    let reservations = lun.reservations();
    let withdrawn = reservations.withdraw(owner.key());
    match timeout(limits::WITHDRAW_TIME_MAX, withdrawn).await {
        Ok(Ok(())) => tracing::info!("released the reservation"),
        // The next owner preempts it.
        not => tracing::warn!(
            ?not,
            "cannot release the reservation; the next owner will preempt it"
        ),
    }
}

fn nobody() -> Refusal {
    Refusal {
        what: "the service canceled the request for the disk".to_owned(),
        next_step: String::new(),
        lasting: false,
        taken: false,
    }
}

fn unattached(error: &AttachError) -> Refusal {
    Refusal {
        what: error.to_string(),
        next_step: "check that this host can reach the SAN and that the target's access rules allow it to use the LUN".to_owned(),
        lasting: matches!(
            error,
            AttachError::OtherUnit { .. } | AttachError::Invalid(_)
        ),
        taken: false,
    }
}

fn unclaimed(error: &OpError) -> Refusal {
    let (next_step, lasting) = match error {
        OpError::Refused { .. } => (
            "use a LUN that supports SCSI-3 persistent reservations, which cluster disks require",
            true,
        ),
        _ => ("check that this host can reach the SAN", false),
    };
    Refusal {
        what: format!("cannot reserve the disk: {error}"),
        next_step: next_step.to_owned(),
        lasting,
        taken: false,
    }
}
