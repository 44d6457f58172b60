//! Tests whether a third-party array can fence a disk. Uses reservations, and changes no data.

use std::sync::Arc;

use super::script::{RESERVATIONS, RESERVATIONS_ALONE};
use super::{Host, Run, strange};
use crate::evidence::Fencing;
use crate::performer::Trouble;
use crate::request::{Answer, DiskAt, Outcome, Request, Step};

/// The run number in the reservation keys.
const RUN: u16 = 0;

async fn ask(hosts: &[&dyn Host], host: u8, disk: &DiskAt, step: Step) -> Result<Outcome, String> {
    let request = Request::Disk {
        run: RUN,
        host,
        disk: disk.clone(),
        step,
    };
    match hosts[usize::from(host)].ask(request).await? {
        Answer::Step(outcome) => Ok(outcome),
        other => Err(strange(&other)),
    }
}

/// A disk that a role or another test is using says nothing about its array.
fn failure(why: String) -> Fencing {
    match [Trouble::InUse, Trouble::Busy]
        .iter()
        .any(|busy| why.contains(&busy.to_string()))
    {
        true => Fencing::Untested(why),
        false => Fencing::Fails(why),
    }
}

/// Tests with the first two hosts, or with the first alone if the second does not reach the disk.
async fn test(hosts: &[&dyn Host], disk: &DiskAt) -> Fencing {
    match ask(hosts, 0, disk, Step::Look).await {
        Ok(Outcome::Table(table)) if table.strangers.is_empty() => {}
        Ok(_) => {
            return Fencing::Untested(
                "other initiators have registered keys on the disk".to_owned(),
            );
        }
        Err(why) => return failure(format!("cannot read the reservations: {why}")),
    }
    let is_pair = hosts.len() > 1 && ask(hosts, 1, disk, Step::Look).await.is_ok();
    let mut result = match is_pair || hosts.len() == 1 {
        true => Fencing::Works,
        false => Fencing::Untested(format!("{} cannot access the disk", hosts[1].name())),
    };
    for one in if is_pair {
        RESERVATIONS
    } else {
        RESERVATIONS_ALONE
    } {
        let wrong = ask(hosts, one.host, disk, one.step)
            .await
            .map_or_else(Some, |came| one.wanted.missed(&came).map(str::to_owned));
        if let Some(wrong) = wrong {
            result = failure(format!(
                "{} {}: {wrong}",
                hosts[usize::from(one.host)].name(),
                one.step
            ));
            break;
        }
    }
    for host in 0..=u8::from(is_pair) {
        // The end of the run tries again.
        let _ = ask(hosts, host, disk, Step::Unregister).await;
    }
    result
}

/// Tests a disk that is about to be added to a cluster, from this host and one other node.
#[boxed::future]
pub async fn check_fencing(
    own: Arc<dyn Host>,
    other: Option<Arc<dyn Host>>,
    disk: DiskAt,
) -> Fencing {
    let hosts = Vec::from_iter([Some(&*own), other.as_deref()].into_iter().flatten());
    let result = test(&hosts, &disk).await;
    for (number, host) in (0..).zip(hosts) {
        // An earlier release does not know the request. Its session ends when its lease does.
        let _ = host
            .ask(Request::EndDisk {
                run: RUN,
                host: number,
                identity: disk.identity.clone(),
            })
            .await;
    }
    result
}

impl Run<'_> {
    /// Tests the cluster's disks on third-party arrays, except those that a role has now.
    pub(super) async fn test_cluster_disks(&mut self) {
        let Some(cluster) = self
            .plan
            .cluster
            .as_ref()
            .filter(|_| !self.hosts.is_empty())
        else {
            return;
        };
        let hosts = Vec::from_iter(self.hosts.iter().map(|host| &**host as &dyn Host));
        let mut good_targets = Vec::new();
        for (name, disk) in cluster.disks.iter().filter(|(_, disk)| disk.gate.is_none()) {
            let result = if let Some(in_use) = Fencing::of_role(cluster, name) {
                in_use
            } else if !self.plan.consent {
                Fencing::Untested(
                    "the test reserves the disk, which was not confirmed (use --yes)".to_owned(),
                )
            } else if good_targets.contains(&&disk.target) {
                Fencing::Works
            } else {
                let source = self.plan.disks.iter().find(|source| {
                    disk.portals.contains(&source.portal)
                        && source
                            .target
                            .as_ref()
                            .is_none_or(|target| *target == disk.target)
                });
                let at = DiskAt {
                    target: disk.target.clone(),
                    lun: disk.lun,
                    portals: disk.portals.clone(),
                    identity: disk.identity.clone(),
                    account: source.and_then(|source| source.account.clone()),
                };
                let result = test(&hosts, &at).await;
                if result == Fencing::Works {
                    good_targets.push(&disk.target);
                }
                result
            };
            self.evidence.fencing.insert(name.clone(), result);
        }
    }
}
