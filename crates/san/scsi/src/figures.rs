//! What a unit's host counts and measures while it serves, for LOG SENSE.

use std::fmt;

/// Asked only when an initiator asks: no command that moves blocks pays for it.
pub trait Figures: fmt::Debug + Send + Sync {
    /// What was counted since the device is served.
    fn counted(&self) -> Counted;

    /// Space beneath a thin device; `None` where that is not known. The same kind of answer as long as the unit
    /// is published.
    fn space(&self) -> Option<Space>;
}

/// What a command does with blocks.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Way {
    /// Looks at them.
    Reading = 0,
    /// Changes them.
    Writing = 1,
    /// Neither.
    Neither = 2,
}

/// Commands and what they moved.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Counted {
    /// Reads.
    pub reading: Moved,
    /// Writes.
    pub writing: Moved,
}

/// One direction.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Moved {
    /// Commands.
    pub commands: u64,
    /// Bytes.
    pub bytes: u64,
    /// Operations that the disk failed.
    pub errors: u64,
    /// Time that the commands took, all together, in microseconds.
    pub micros: u64,
}

impl Moved {
    const fn since(self, before: Self) -> Self {
        Self {
            commands: self.commands.saturating_sub(before.commands),
            bytes: self.bytes.saturating_sub(before.bytes),
            errors: self.errors.saturating_sub(before.errors),
            micros: self.micros.saturating_sub(before.micros),
        }
    }
}

impl Counted {
    /// What came since an earlier look.
    #[must_use]
    pub const fn since(self, before: Self) -> Self {
        Self {
            reading: self.reading.since(before.reading),
            writing: self.writing.since(before.writing),
        }
    }
}

/// Space of a thin device, in bytes.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Space {
    /// That new blocks can still take. Other devices may take it, too.
    pub available: u64,
    /// That its blocks have.
    pub used: u64,
}
