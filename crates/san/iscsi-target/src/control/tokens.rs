//! Tokens that stand for blocks: their secrets, and their end by time.

use std::time::Duration;

use lun::LogicalUnit;
use scsi::copy::token::Rod;
use scsi::{Fault, Response};

use super::Control;

/// Makes a token that nobody can guess.
pub(super) fn seal(unit: &LogicalUnit, rod: &Rod) -> Result<(), Response> {
    let mut secret = [0; 32];
    aws_lc_rs::rand::fill(&mut secret).map_err(|_| {
        tracing::error!(device = %unit.name, "cannot get random bytes for an ODX token");
        Response::fault(Fault::Hardware, false)
    })?;
    rod.seal(&unit.published(), &secret);
    Ok(())
}

impl Control {
    /// So much time has passed since the last call.
    pub(super) fn age_tokens(&self, time: Duration) {
        let exports = self.shared.exports.load();
        for unit in exports.units.values() {
            if unit.published().rods.is_empty() {
                continue;
            }
            // Whoever has the lock changes something: they live on until the next look.
            let Ok(_durable) = unit.durable.try_lock() else {
                continue;
            };
            let next = unit.published().age_tokens(time);
            if let Some(next) = next {
                unit.publish(next);
            }
        }
    }
}
