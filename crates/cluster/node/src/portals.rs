//! Keeps the cluster's record of the portals and addresses of its SANs current.

use std::sync::Arc;

use cluster::Command;
use cluster::model::{Disk, Helper};
use tokio::time::sleep;

use crate::limits;
use crate::links::Place;
use crate::node::Inner;
use crate::wire::{SanAddresses, TargetPortals};

/// Asks each SAN at intervals. Runs until it is dropped.
pub(crate) async fn follow(inner: Arc<Inner>) {
    loop {
        sleep(limits::PORTALS_POLL).await;
        let sans: Vec<String> = inner.look(|state| state.helpers.keys().cloned().collect());
        for san in sans {
            update(&inner, &san).await;
        }
    }
}

/// A SAN that does not answer, or is of an earlier release, changes nothing.
async fn update(inner: &Inner, san: &str) -> Option<()> {
    let (changes, helper, disks) = inner.look(|state| {
        let disks = state
            .disks
            .iter()
            .filter(|(_, disk)| disk.gate.as_deref() == Some(san));
        let disks: Vec<(String, Disk)> = disks
            .map(|(name, disk)| (name.clone(), disk.clone()))
            .collect();
        Some((state.changes, state.helpers.get(san)?.clone(), disks))
    })?;
    disks.first()?;
    let known = |(_, disk): &(String, Disk)| TargetPortals {
        target: disk.target.clone(),
        portals: disk.portals.clone(),
    };
    let known: Vec<TargetPortals> = disks.iter().map(known).collect();
    let place = Place::of(&helper.host, &helper.addresses)?;
    let path = format!("/api/v1/machine/clusters/{}/portals", inner.home.cluster);
    let links = inner.member.links();
    let now: SanAddresses = links
        .call(&place, &path, &known, limits::PORTALS_POLL)
        .await
        .ok()?;
    let mut commands = Vec::new();
    if !now.listen.is_empty() && now.listen != helper.addresses {
        let addresses = now.listen;
        commands.push(Command::SetHelper {
            helper: Helper {
                addresses,
                ..helper
            },
        });
    }
    for ((name, disk), portals) in disks.into_iter().zip(now.portals) {
        if !portals.is_empty() && portals != disk.portals {
            commands.push(Command::AddDisk {
                name,
                disk: Disk { portals, ..disk },
            });
        }
    }
    commands.truncate(cluster::limits::EACH_MAX);
    commands.first()?;
    // The condition keeps a disk that was removed meanwhile from being added again.
    let command = Box::new(Command::Each { commands });
    inner
        .member
        .ask(Command::Given { changes, command })
        .await
        .ok()
        .map(drop)
}
