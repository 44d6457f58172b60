//! The epoch gates of LUNs that belong to failover clusters: who may write each of them now.
//!
//! What a gate lets through is in [`scsi::epoch`]. Here it is changed, the way a reservation is: one
//! change of a unit at a time, written beside the device, published, answered past the barrier. So once
//! a call is answered, nothing that the old gate allowed is on the disk or gets there. The operators'
//! turn is not taken: a failover waits for no other device.
//!
//! Where guests of virtual machines keep the reservations of a LUN, a call concerns one of them, and its guest's
//! reservations change hands in the same step: they lie in the document in which the gate lies.
//!
//! A call that was not answered in time may hold all the same. The same call once more changes nothing
//! and is answered when the commands that the first one waited for have ended.

use std::sync::Arc;

use lun::{LogicalUnit, Overdue};
use scsi::Unit;
use scsi::change::Applied;
use scsi::epoch::{self, Enrolment, Gate, PublicKey, Refusal, Signed};

use crate::group::calls::Operation;
use crate::info::hex;
use crate::notice::Notice;
use crate::provision::Fault;
use crate::service::{Service, ServiceError, failed, not_switched};

impl Service {
    /// The gate of a LUN, which is named as initiators know it: `naa.…`. `None` where there is no such
    /// LUN, and where it belongs to no cluster. A call under way is not seen before it holds.
    pub fn gate(&self, lun: &str) -> Option<Arc<Gate>> {
        self.unit_known_as(lun).ok()?.published().gate.clone()
    }

    /// Makes a LUN a cluster's: nobody writes it until the cluster says who. The same once more changes
    /// nothing.
    ///
    /// # Errors
    /// [`ServiceError::NotFound`], [`ServiceError::Gate`], [`ServiceError::Device`] where the device is
    /// not ready or this cannot be written down, [`ServiceError::NotSwitched`], [`ServiceError::Stuck`].
    #[boxed::future]
    pub async fn enrol(&self, lun: &str, enrolment: &Enrolment) -> Result<(), ServiceError> {
        let unit = self.unit_known_as(lun)?;
        if self
            .delegate(&unit, Operation::Enrol(lun.to_owned(), *enrolment))
            .await?
        {
            return Ok(());
        }
        let enrol = |unit: &Unit| epoch::enrol(unit, enrolment);
        self.change_gate(&unit, enrol).await
    }

    /// Takes a LUN away from its cluster: reservations alone keep initiators apart from then on.
    ///
    /// # Errors
    /// As [`Service::enrol`].
    #[boxed::future]
    pub async fn release(&self, lun: &str) -> Result<(), ServiceError> {
        let unit = self.unit_known_as(lun)?;
        if self
            .delegate(&unit, Operation::Release(lun.to_owned()))
            .await?
        {
            return Ok(());
        }
        self.change_gate(&unit, epoch::release).await
    }

    /// Carries out a cluster's call. When this succeeds, nobody but the writers that it names writes,
    /// and nothing that others have written can still land.
    ///
    /// # Errors
    /// As [`Service::enrol`]; after [`ServiceError::NotSwitched`] and [`ServiceError::Stuck`] the call
    /// can be repeated.
    #[boxed::future]
    pub async fn advance(&self, signed: &Signed) -> Result<(), ServiceError> {
        let unit = self.unit_known_as(&signed.call.lun)?;
        if self
            .delegate(&unit, Operation::Advance(Box::new(signed.clone())))
            .await?
        {
            return Ok(());
        }
        let done = match verified(&unit, signed) {
            Ok(by) => {
                let advance = |now: &Unit| {
                    let applied = epoch::advance(now, &signed.call, &by)?;
                    if applied.persist {
                        self.tell_owner(&unit, signed);
                    }
                    Ok(applied)
                };
                self.change_gate(&unit, advance).await
            }
            Err(refusal) => Err(refused(&unit, refusal)),
        };
        if done.is_ok() && signed.call.machine.is_some() {
            // Every gateway must know the initiators of VMs, which get one session at a time.
            self.inner.control.refresh_peers(&unit).await;
        }
        if let Err(ServiceError::Gate { device, refusal }) = &done {
            self.shared().tell(Notice::OwnerRefused {
                device: device.clone(),
                reason: format!("a request to change the owner was refused: {refusal}"),
            });
        }
        done
    }

    fn tell_owner(&self, unit: &LogicalUnit, signed: &Signed) {
        let writers: Vec<&str> = signed.call.writers.names().collect();
        let owner = match writers.join(", ") {
            none if none.is_empty() => "no initiator".to_owned(),
            writers => writers,
        };
        let epoch = signed.call.epoch;
        let whose = match signed.call.machine {
            Some(machine) => format!(" for VM {machine}"),
            None => String::new(),
        };
        self.shared().tell(Notice::OwnerChanged {
            device: unit.name.clone(),
            owner: format!("the cluster granted write access{whose} to {owner} (epoch {epoch})"),
        });
    }

    fn unit_known_as(&self, lun: &str) -> Result<Arc<LogicalUnit>, ServiceError> {
        let exports = self.shared().exports.load();
        let mut units = exports.units.values();
        let found =
            units.find(|unit| format!("naa.{}", hex(&unit.published().identity.naa)) == lun);
        found.cloned().ok_or_else(|| ServiceError::NotFound {
            what: "lun",
            name: lun.to_owned(),
        })
    }

    async fn change_gate(
        &self,
        unit: &Arc<LogicalUnit>,
        change: impl FnOnce(&Unit) -> Result<Applied, Refusal> + Send,
    ) -> Result<(), ServiceError> {
        let busy = || not_switched(&unit.name);
        let _place = unit.place().ok_or_else(busy)?;
        let durable = self.inner.control.luns.locked(unit).await;
        let durable = durable.map_err(|Overdue| busy())?;
        if unit.is_stuck() || unit.shared.is_some() && durable.store.is_none() {
            // It would wait for the commands that the one before has waited for in vain.
            return Err(busy());
        }
        if durable.store.is_none() {
            // Whoever has the device may change its document.
            return Err(ServiceError::Device {
                device: unit.name.clone(),
                reason: "cannot change the cluster ownership while the device is not open; load the device first".to_owned(),
                fault: Fault::Other,
            });
        }
        let applied = change(&unit.published()).map_err(|refusal| refused(unit, refusal))?;
        let done = self.carry_out(unit, durable, applied).await;
        done.map_err(|failure| failed(&unit.name, failure))
    }
}

fn refused(unit: &LogicalUnit, refusal: Refusal) -> ServiceError {
    ServiceError::Gate {
        device: unit.name.clone(),
        refusal,
    }
}

/// The key that the call is signed by: that of the cluster whose unit it is. This is looked at before
/// the call takes a place among the unit's changes, for anybody can make up a call.
fn verified(unit: &LogicalUnit, signed: &Signed) -> Result<PublicKey, Refusal> {
    let published = unit.published();
    let gate = published.gate.as_ref().ok_or(Refusal::NotEnrolled)?;
    let key = gate.enrolment.key;
    let text = signed.call.to_be_signed();
    let signature = &signed.signature.0;
    match trust::verify(&key.0, text.as_bytes(), signature) {
        true => Ok(key),
        false => Err(Refusal::Forged),
    }
}
