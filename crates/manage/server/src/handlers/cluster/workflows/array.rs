//! Identifies and tests a LUN of a third-party array.

use api::cluster::ArrayLun;
use api::{Problem, Secret, problem};
use attach::Proven;
use attach::wanted::Secrets;
use boxed::BoxFuture;
use cluster_ops::StepError;
use cluster_ops::disks::{Array, LunAddress};
use node::node::{Node, initiator_prefix};
use services::attachments::find_trouble;
use tokio::net::TcpStream;
use tokio::time::timeout;
use validation::Fencing;

use crate::App;

pub(crate) struct ForeignLun<'a> {
    pub(crate) app: &'a App,
    pub(crate) node: &'a Node,
    pub(crate) lun: LunAddress<'a>,
}

/// Refuses a portal that does not answer, because a typing error would leave the LUN with one path.
pub(crate) async fn address(lun: &ArrayLun) -> api::Result<LunAddress<'_>> {
    let secret = lun.chap_secret.as_ref().map(Secret::expose);
    if lun.portals.is_empty() || lun.chap_user.is_some() != secret.is_some() {
        return Err(
            problem!(InvalidRequest, "the LUN is not fully specified").next(
                "give at least one portal, and both or neither of the CHAP user name and secret",
            ),
        );
    }
    for portal in &lun.portals {
        let connected = timeout(node::limits::CONNECT_TIME_MAX, TcpStream::connect(portal)).await;
        if !matches!(connected, Ok(Ok(_))) {
            return Err(
                problem!(Refused, "portal {portal} does not answer this node")
                    .next("check its address, the array and the storage network"),
            );
        }
    }
    Ok(LunAddress {
        target: user_text::trim(&lun.target),
        lun: lun.lun,
        portals: &lun.portals,
        chap: lun.chap_user.as_deref().zip(secret),
    })
}

fn failed(problem: Problem) -> StepError {
    StepError::new(problem.what, problem.next_step)
}

impl ForeignLun<'_> {
    /// Refuses a LUN that its array cannot fence. Returns the reason if that could not be tested.
    pub(super) async fn check_fencing(&self, identity: &str) -> Result<Option<String>, StepError> {
        let is_known = |state: &cluster::State| {
            let mut disks = state.disks.values();
            state.is_witness_disk(identity) || disks.any(|disk| disk.identity == identity)
        };
        if self.node.member().voter().look(is_known) {
            // It may be in use.
            return Ok(None);
        }
        let disk = validation::DiskAt {
            target: self.lun.target.to_owned(),
            lun: self.lun.lun,
            portals: self.lun.portals.to_vec(),
            identity: identity.to_owned(),
            account: self.lun.chap.map(|(user, secret)| validation::Account {
                user: user.to_owned(),
                secret: validation::Secret::new(secret),
                mutual: None,
            }),
        };
        let checked = host_ops::validator::check_fencing(&self.app.validator, self.node, disk);
        match checked.await.map_err(failed)? {
            Fencing::Works | Fencing::Reserved => Ok(None),
            Fencing::Untested(why) => Ok(Some(why)),
            Fencing::Fails(why) => Err(StepError::new(
                format!("the array cannot fence the disk: {why}"),
                "use an array with SCSI-3 persistent reservations, or a Sanctum SAN",
            )),
        }
    }

    fn grant_access(&self) -> String {
        let prefix = initiator_prefix(self.node.cluster());
        format!("on the SAN, allow access for initiator names that start with {prefix}")
    }
}

impl Array for ForeignLun<'_> {
    fn identify(&self) -> BoxFuture<'_, Result<String, StepError>> {
        Box::pin(async {
            let LunAddress {
                target,
                lun,
                portals,
                chap,
            } = self.lun;
            let proven = Proven {
                user: chap.map(|(user, _)| user.to_owned()),
                mutual_user: None,
                secrets: Secrets {
                    secret: chap.map(|(_, secret)| secret.to_owned()),
                    mutual: None,
                },
            };
            let (name, finder) = (self.node.initiator(), &self.app.initiator().finder);
            let luns = finder.luns(&name, target, portals, &proven).await;
            let luns = luns.map_err(|error| {
                let Problem {
                    what, next_step, ..
                } = find_trouble(&error);
                StepError::new(
                    what,
                    format!("check the spelling of the target name, and {next_step}"),
                )
            })?;
            let numbers = Vec::from_iter(luns.iter().filter_map(|found| found.number));
            let found = luns.into_iter().find(|found| found.number == Some(lun));
            found.map(|found| found.identity).ok_or_else(|| {
                let what = format!("target {target} does not present LUN {lun} to this node, only the LUNs {numbers:?}");
                StepError::new(what, format!("correct `--lun`, or {}", self.grant_access()))
            })
        })
    }

    fn test_fencing<'a>(&'a self, identity: &'a str) -> BoxFuture<'a, Result<(), StepError>> {
        Box::pin(async {
            self.check_fencing(identity)
                .await?
                .map_or(Ok(()), |why| Err(StepError::new(why, self.grant_access())))
        })
    }
}
