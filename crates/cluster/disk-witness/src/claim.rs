//! Takes the LUN's reservation, by the rules of a cluster disk.

use attach::Owner;
use attach::owner::{Step, refusal, step};
use cluster::model::{Epoch, NodeId};
use scsi::reservation::Key;

use crate::host::{Error, Heartbeat, Lun};

/// A claim normally takes three steps. Only competing claims add more.
const STEPS_MAX: usize = 8;

/// A key whose epoch is above all that the LUN shows. The cluster cannot assign one without a quorum.
pub(crate) async fn next_owner(
    lun: &dyn Lun,
    tag: u16,
    node: NodeId,
    heartbeat: Option<Heartbeat>,
) -> Result<Owner, Error> {
    let registrants = lun.registrants().await?;
    let keys = registrants.iter().map(|registrant| registrant.key.0);
    let keys = keys.chain(heartbeat.map(|heartbeat| heartbeat.owner.0));
    let last = keys.map(|key| cluster::key::parse(key).2.0).max();
    let epoch = Epoch(last.unwrap_or(0).saturating_add(1));
    let owner = Owner(cluster::key::key(tag, node, epoch));
    // Nothing is registered on a LUN that another cluster uses.
    refusal(owner, &registrants, false).map_or(Ok(owner), |refusal| Err(refusal.into()))
}

/// Returns when the LUN shows that `owner` holds the reservation, and that no other key is registered.
pub(crate) async fn claim(lun: &dyn Lun, owner: Owner) -> Result<(), Error> {
    let key = Key(owner.0);
    lun.register(key).await?;
    for _ in 0..STEPS_MAX {
        let registrants = lun.registrants().await?;
        if let Some(refusal) = refusal(owner, &registrants, false) {
            return Err(refusal.into());
        }
        match step(owner, &registrants) {
            Step::Preempt(victims) => {
                for victim in victims {
                    lun.preempt(key, victim).await?;
                }
            }
            Step::Reserve => lun.reserve(key).await?,
            Step::Nothing => return Ok(()),
        }
    }
    let what = "its reservation does not change as requested";
    Err(Error::Lun(what.to_owned()))
}
