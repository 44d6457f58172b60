//! The leader's loops that keep I/O going. They are separate, so that a slow Ceph delays no decision.

use std::time::Duration;

use api::Result;
use cluster::Command;
use cluster::model::{Life, NodeWish};
use cluster::storage::{Flag, Stage, Storage, StorageCommand};
use storage_rules::arbiter::{Arbiter, Decision, exclusions};
use storage_rules::request::Step;
use storage_rules::view::{needed_because, stopping};
use tokio::time::sleep;

use crate::site::Site;
use crate::state::millis;
use crate::{StorageOps, limits};

/// Pauses, and then waits until this node leads a site whose storage is in use.
async fn next_turn(ops: &StorageOps, pause: Duration) -> (Site, Storage, u64) {
    loop {
        sleep(pause).await;
        let (site, storage) = ops.with_storage().await;
        if let Some(term) = site
            .term()
            .filter(|_| storage.layout.stage == Stage::Active)
        {
            return (site, storage, term);
        }
    }
}

/// Commits the arbiter's decisions.
#[boxed::future]
pub(crate) async fn decide(ops: &StorageOps) {
    let (mut arbiter, mut known_term, began) = (Arbiter::default(), None, tasks::now());
    let mut pause = limits::TICK;
    loop {
        let (site, storage, term) = next_turn(ops, pause).await;
        pause = limits::TICK;
        if known_term != Some(term) {
            // A new leader may not have applied the last decisions of the previous one.
            (arbiter, known_term) = (Arbiter::default(), site.sync().await.ok().map(|()| term));
            continue;
        }
        let Some(decision) = arbiter.decide(
            &storage,
            &ops.reports(),
            site.node.name(),
            millis(began.elapsed()),
        ) else {
            continue;
        };
        tracing::info!(?decision, "replicated storage");
        let (member, is_followed) = (site.node.member(), decision.is_followed_at_once());
        match decision {
            Decision::Set(name, flags) => {
                let commands = flags
                    .into_iter()
                    .map(|(flag, value)| StorageCommand::Flag(name.clone(), flag, value).into());
                if member.decide(term, Command::each(commands)).await.is_err() {
                    known_term = None;
                } else if is_followed {
                    pause = Duration::ZERO;
                }
            }
            Decision::HandOver(name) => {
                let next = site.look(|state| {
                    state
                        .nodes
                        .values()
                        .find(|node| node.name == name && node.life != Life::Down)
                        .map(|node| node.voter)
                });
                if let Some(next) = next
                    && member.voter().transfer(next).await.is_ok()
                {
                    continue;
                }
                sleep(limits::POLL).await;
            }
            Decision::StandAside if site.sync().await.is_ok() => {
                let time = Duration::from_millis(
                    storage_rules::limits::STAND_ASIDE * if storage.layout.relaxed { 3 } else { 1 },
                );
                member.stand_aside(time);
                sleep(time).await;
            }
            Decision::StandAside => {}
        }
    }
}

/// Keeps Ceph's flags equal to the exclusions. This also undoes a late command of an earlier leader.
#[boxed::future]
pub(crate) async fn enforce(ops: &StorageOps) {
    let (mut enforced, mut checked) = (None, tasks::now());
    loop {
        let (site, storage, _) = next_turn(ops, limits::TICK / 2).await;
        let wanted = exclusions(&storage);
        let is_current = || site.storage().is_ok_and(|now| exclusions(&now) == wanted);
        if enforced.as_ref() == Some(&wanted) && checked.elapsed() < limits::RECHECK
            || site.sync().await.is_err()
            || !is_current()
        {
            continue;
        }
        // The host that performs the step may be the one that has just died.
        let outdated = async {
            while is_current() {
                sleep(limits::TICK / 2).await;
            }
        };
        tokio::select! {
            () = outdated => {}
            result = site.administer(&storage, Step::Exclude(wanted.clone())) => if let Err(problem) = result {
                tracing::warn!(%problem, "cannot apply the storage exclusions; will retry");
                enforced = None;
                sleep(limits::POLL / 2).await;
                continue;
            }
        }
        (enforced, checked) = (Some(wanted), tasks::now());
    }
}

/// Records which servers are needed, and completes the drain of a server once the storage works without it.
#[boxed::future]
pub(crate) async fn release(ops: &StorageOps) {
    loop {
        let (site, storage, term) = next_turn(ops, limits::POLL).await;
        if let Err(problem) = release_one(&site, &storage, term).await {
            tracing::debug!(%problem, "cannot tell whether a drained server may stop");
        }
    }
}

async fn release_one(site: &Site, storage: &Storage, term: u64) -> Result<()> {
    let (reports, mut undrained) = (site.ops.reports(), storage.clone());
    undrained
        .status
        .values_mut()
        .for_each(|status| status.released = false);
    let is_known = storage_rules::report::facts(&reports).is_some_and(|facts| facts.data.is_some());
    for host in storage.layout.servers() {
        let is_needed = needed_because(&undrained, &reports, host).is_some();
        if is_known && is_needed != storage.of(&host.name).needed {
            _ = site
                .node
                .member()
                .decide(
                    term,
                    StorageCommand::Flag(host.name.clone(), Flag::Needed, is_needed).into(),
                )
                .await;
        }
        let is_drained = site.look(|state| {
            state
                .nodes
                .values()
                .any(|node| node.name == host.name && node.wish == NodeWish::Drained)
        });
        let may_stop = is_drained && needed_because(storage, &reports, host).is_none();
        if may_stop != storage.of(&host.name).released
            && (!may_stop
                || site
                    .administer(storage, Step::AwaitMayStop(stopping(storage, host)))
                    .await?
                    .is_none())
        {
            _ = site
                .node
                .member()
                .decide(
                    term,
                    StorageCommand::Flag(host.name.clone(), Flag::Released, may_stop).into(),
                )
                .await;
            break;
        }
    }
    Ok(())
}
