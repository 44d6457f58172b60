//! The byte-range locks of an open (3.3.5.14).
//!
//! SQLite, compound files and macOS take exclusive locks in order to read. No client can write, so a lock has nothing to
//! exclude: locks never conflict or wait, and one reader cannot block another.

use crate::limits;
use crate::status::{Status, require};
use crate::wire::Fields;

const SHARED: u32 = 1;
const EXCLUSIVE: u32 = 2;
const UNLOCK: u32 = 4;
const FAIL_IMMEDIATELY: u32 = 0x10;
const ELEMENT_SIZE: usize = 24;

/// Offsets and lengths.
#[derive(Default)]
pub(crate) struct Locks(Vec<(u64, u64)>);

impl Locks {
    /// Applies the body of a LOCK request. Locks are taken all or none; unlocks stop at the first failure.
    pub(crate) fn apply(&mut self, body: &[u8]) -> Result<(), Status> {
        let elements = body.slice(24, body.size16_at(2)?.saturating_mul(ELEMENT_SIZE))?;
        require(!elements.is_empty(), Status::INVALID_PARAMETER)?;
        let unlocking = elements.u32_at(16)? == UNLOCK;
        let mut added = Vec::new();
        for element in elements.chunks(ELEMENT_SIZE) {
            let (offset, length) = (element.u64_at(0)?, element.u64_at(8)?);
            match (element.u32_at(16)? & !FAIL_IMMEDIATELY, unlocking) {
                (UNLOCK, true) => {
                    let held = self.0.iter().position(|held| *held == (offset, length));
                    self.0.swap_remove(held.ok_or(Status::RANGE_NOT_LOCKED)?);
                }
                (SHARED | EXCLUSIVE, false) => {
                    offset
                        .checked_add(length.saturating_sub(1))
                        .ok_or(Status::INVALID_LOCK_RANGE)?;
                    added.push((offset, length));
                }
                _ => return Err(Status::INVALID_PARAMETER),
            }
        }
        let total = self.0.len().saturating_add(added.len());
        require(total <= limits::LOCKS_MAX, Status::INSUFFICIENT_RESOURCES)?;
        self.0.append(&mut added);
        Ok(())
    }
}
