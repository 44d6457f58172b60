//! What is done to a whole medium: SANITIZE and FORMAT UNIT.
//!
//! Such an operation belongs to the unit, not to the command that asked for it. It outlives that command, its
//! session, resets and a restart, and only its end, or another such command after a failure, lets anybody at
//! the blocks again. So it is a part of the published unit ([`Erasing`]), and what is needed to go on with it
//! is written down beside the device ([`Saved`]).
//!
//! Nothing is erased here. The service does what [`Saved::work`] says, pass by pass, and tells how far it is
//! ([`Erasing::at`]) and how it ended ([`ended`]).
//!
//! # Where the standards leave a choice
//!
//! - Meanwhile INQUIRY, LOG SENSE, REPORT LUNS, REQUEST SENSE and the reports of MAINTENANCE IN are answered; all else
//!   is NOT READY, with the progress. After a failure the same ones are, and what can make up for it.
//! - A reserved bit of SANITIZE is refused, unlike elsewhere: it may have a meaning that its sender counts on, and
//!   there is no way back.
//! - TEST of an overwrite, whose values are the vendor's: 01b reads everything back after the last pass.
//! - EXIT FAILURE MODE without a failure changes nothing.
//! - Who did not ask for it is told that the medium may have changed.

mod command;

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use crate::attention::Attention;
use crate::change::{Applied, Selector};
use crate::command::Response;
use crate::nexus::Nexus;
use crate::reservation::Access;
use crate::sense::{Code, Key, Sense};
use crate::unit::Unit;

pub(crate) use command::{EraseJob, format_unit, sanitize};

/// 04/04 LOGICAL UNIT NOT READY, FORMAT IN PROGRESS
pub const FORMATTING: Code = Code(0x0404);
/// 04/1B LOGICAL UNIT NOT READY, SANITIZE IN PROGRESS
pub const SANITIZING: Code = Code(0x041b);
/// 31/00 MEDIUM FORMAT CORRUPTED
pub const FORMAT_CORRUPTED: Code = Code(0x3100);
/// 31/01 FORMAT COMMAND FAILED
pub const FORMAT_FAILED: Code = Code(0x3101);
/// 31/03 SANITIZE COMMAND FAILED
pub const SANITIZE_FAILED: Code = Code(0x3103);

/// Operation codes.
const FORMAT_UNIT: u8 = 0x04;
const SANITIZE: u8 = 0x48;

/// The most that the five bits of OVERWRITE COUNT can ask for.
const PASSES_MAX: u8 = 0x1f;

/// How a medium is erased.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Method {
    /// SANITIZE, OVERWRITE: blocks that have space are written over.
    Overwrite(Overwrite),
    /// SANITIZE, BLOCK ERASE: all space is given back.
    Block,
    /// SANITIZE, CRYPTOGRAPHIC ERASE: the key goes, then all space.
    Cryptographic,
    /// FORMAT UNIT: all blocks are zeros.
    Format,
}

/// What is written over the blocks.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Overwrite {
    /// Repeated to fill each block: 1 byte to a block's length.
    #[serde(deserialize_with = "pattern")]
    pub pattern: Vec<u8>,
    /// How many times, 1 to 31.
    #[serde(deserialize_with = "passes")]
    pub passes: u8,
    /// Every other pass writes the inverse; the last one the pattern itself.
    #[serde(default)]
    pub invert: bool,
    /// All is read back at the end.
    #[serde(default)]
    pub verify: bool,
}

/// Nothing fills no block.
fn pattern<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
    let pattern = Vec::deserialize(from)?;
    match pattern.is_empty() {
        true => Err(D::Error::custom("the overwrite pattern must not be empty")),
        false => Ok(pattern),
    }
}

/// With none the data would count as erased, and with too many the count of passes would never come to an end.
fn passes<'de, D: Deserializer<'de>>(from: D) -> Result<u8, D::Error> {
    match u8::deserialize(from)? {
        passes @ 1..=PASSES_MAX => Ok(passes),
        passes => Err(D::Error::custom(format!(
            "the number of overwrite passes must be 1 to {PASSES_MAX}, not {passes}"
        ))),
    }
}

impl Overwrite {
    /// The block that a pass leaves everywhere; passes count from 0.
    fn block(&self, pass: u8, block_size: u32) -> Vec<u8> {
        let after = self.passes.saturating_sub(pass).saturating_sub(1);
        let flip = if self.invert && after % 2 == 1 {
            0xff
        } else {
            0
        };
        let bytes = self.pattern.iter().cycle().map(|byte| byte ^ flip);
        bytes.take(crate::wire::index(block_size)).collect()
    }
}

/// What a pass does to each block.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Work {
    /// The device gets a new key, and the old one goes; no block is touched.
    Key,
    /// This block is written over it, where it has space.
    Write(Vec<u8>),
    /// It is read, and has to be this block, where it has space.
    Compare(Vec<u8>),
    /// It reads as zeros, and its space may go.
    Zero,
}

/// What a SANITIZE or a FORMAT UNIT asks for.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Order {
    /// How.
    pub method: Method,
    /// AUSE: after a failure EXIT FAILURE MODE may let initiators at what is left.
    pub unrestricted: bool,
}

/// An operation as it is written down beside the device, to go on with after a restart.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Saved {
    /// How it is done.
    pub method: Method,
    /// AUSE.
    #[serde(default)]
    pub unrestricted: bool,
    /// It has failed, and nothing is done any more.
    #[serde(default)]
    pub failed: bool,
    /// The pass that it is at, from 0.
    #[serde(default)]
    pub pass: u8,
    /// Bytes of that pass that are done: the device may come back with blocks of another length.
    #[serde(default)]
    pub bytes: u64,
}

impl Saved {
    /// What the pass that it is at does; `None`: all passes are done.
    pub fn work(&self, block_size: u32) -> Option<Work> {
        match (&self.method, self.pass) {
            (Method::Overwrite(how), pass) if pass < how.passes => {
                Some(Work::Write(how.block(pass, block_size)))
            }
            (Method::Overwrite(how), pass) if how.verify && pass == how.passes => {
                let last = pass.saturating_sub(1);
                Some(Work::Compare(how.block(last, block_size)))
            }
            (Method::Cryptographic, 0) => Some(Work::Key),
            (Method::Block | Method::Format, 0) | (Method::Cryptographic, 1) => Some(Work::Zero),
            _ => None,
        }
    }

    /// Passes in all.
    fn passes(&self) -> u8 {
        match &self.method {
            Method::Overwrite(how) => how.passes.saturating_add(u8::from(how.verify)),
            Method::Cryptographic => 2,
            Method::Block | Method::Format => 1,
        }
    }

    const fn is_format(&self) -> bool {
        matches!(self.method, Method::Format)
    }
}

/// What is being done to a medium, or has failed.
#[derive(Clone, Debug)]
pub struct Erasing {
    /// As it is written down; how far it is there may be an older state.
    pub saved: Saved,
    /// Who asked for it since the last start: it is not told that the medium may have changed.
    by: Option<Nexus>,
    /// Of 65536 parts. The one thing about a unit that changes without being published: nobody decides by it.
    progress: Arc<AtomicU16>,
}

impl Erasing {
    /// One that was found beside the device.
    pub fn restore(saved: Saved) -> Self {
        let progress = Arc::default();
        Self {
            saved,
            by: None,
            progress,
        }
    }

    /// It has come so far in a pass, on a medium of so many bytes.
    pub fn at(&self, pass: u8, bytes: u64, medium: u64) {
        let medium = u128::from(medium.max(1));
        let done = u128::from(pass)
            .saturating_mul(medium)
            .saturating_add(u128::from(bytes));
        let all = medium.saturating_mul(u128::from(self.saved.passes().max(1)));
        let parts = done.saturating_mul(1 << 16).checked_div(all).unwrap_or(0);
        let parts = u16::try_from(parts).unwrap_or(u16::MAX);
        self.progress.store(parts, Ordering::Relaxed);
    }

    /// How far it is, of 65536 parts.
    pub fn progress(&self) -> u16 {
        self.progress.load(Ordering::Relaxed)
    }

    /// What REQUEST SENSE tells, and a command that has to wait.
    pub(crate) fn sense(&self) -> Sense {
        let Saved { failed, .. } = self.saved;
        let (key, code) = match (failed, self.saved.is_format()) {
            (false, false) => (Key::NotReady, SANITIZING),
            (false, true) => (Key::NotReady, FORMATTING),
            (true, false) => (Key::MediumError, SANITIZE_FAILED),
            (true, true) => (Key::MediumError, FORMAT_CORRUPTED),
        };
        let mut sense = Sense::new(key, code);
        sense.progress = (!failed).then(|| self.progress());
        sense
    }

    /// Why a command is not for now, if so.
    pub(crate) fn trouble(&self, opcode: u8) -> Option<Sense> {
        let makes_up = match opcode {
            SANITIZE => true,
            FORMAT_UNIT => self.saved.is_format(),
            _ => false,
        };
        // REQUEST SENSE, INQUIRY, LOG SENSE, REPORT LUNS, MAINTENANCE IN.
        let tells = matches!(opcode, 0x03 | 0x12 | 0x4d | 0xa0 | 0xa3);
        let passes = tells || (self.saved.failed && makes_up);
        (!passes).then(|| self.sense())
    }

    /// Whether only another such operation, as restricted as this one, ends its failure.
    fn is_restricted(&self) -> bool {
        self.saved.failed && !self.saved.is_format() && !self.saved.unrestricted
    }
}

/// Begins what a command asks for.
pub(crate) fn begin(unit: &Unit, nexus: &Nexus, order: &Order) -> Result<Applied, Response> {
    let opcode = match order.method {
        Method::Format => FORMAT_UNIT,
        _ => SANITIZE,
    };
    writable(unit, nexus, opcode)?;
    let saved = Saved {
        method: order.method.clone(),
        unrestricted: order.unrestricted,
        failed: false,
        pass: 0,
        bytes: 0,
    };
    let mut erasing = Erasing::restore(saved);
    erasing.by = Some(nexus.clone());
    let mut applied = changed(unit, Some(erasing));
    applied.unit.revoke_tokens();
    // What was allowed before must not land in what is erased.
    applied.drain = true;
    Ok(applied)
}

/// SANITIZE, EXIT FAILURE MODE.
pub(crate) fn exit_failure(unit: &Unit, nexus: &Nexus) -> Result<Applied, Response> {
    writable(unit, nexus, SANITIZE)?;
    match &unit.erasing {
        Some(failed) if failed.is_restricted() => Err(Response::invalid_cdb(1, Some(4))),
        Some(failed) if !failed.saved.is_format() => Ok(changed(unit, None)),
        _ => Ok(Applied::new(unit.clone())),
    }
}

/// The operation has come to its end, or to one at which it cannot go on.
pub fn ended(unit: &Unit, failed: bool) -> Applied {
    let Some(erasing) = &unit.erasing else {
        return Applied::new(unit.clone());
    };
    let others = match &erasing.by {
        Some(nexus) => Selector::AllExcept(nexus.clone()),
        None => Selector::All,
    };
    let mut left = erasing.clone();
    left.saved.failed = true;
    let mut applied = changed(unit, failed.then_some(left));
    if !failed {
        applied.attentions = vec![(others, Attention::MediumChanged)];
    }
    applied
}

fn changed(unit: &Unit, erasing: Option<Erasing>) -> Applied {
    let mut next = unit.clone();
    next.erasing = erasing;
    let mut applied = Applied::new(next);
    applied.persist = true;
    applied
}

/// The gate of the command once more: another nexus may have been first.
fn writable(unit: &Unit, nexus: &Nexus, opcode: u8) -> Result<(), Response> {
    if !unit.allows(nexus, Access::Write) {
        return Err(Response::conflict());
    }
    let busy = unit.erasing.as_ref().and_then(|now| now.trouble(opcode));
    let trouble = busy
        .or_else(|| unit.medium.trouble(unit.kind))
        .or_else(|| unit.write_trouble(false));
    trouble.map_or(Ok(()), |sense| Err(Response::check(sense)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn overwrite(passes: u8, invert: bool, verify: bool) -> Saved {
        let pattern = vec![0x0f, 0xaa];
        let method = Method::Overwrite(Overwrite {
            pattern,
            passes,
            invert,
            verify,
        });
        Saved {
            method,
            unrestricted: false,
            failed: false,
            pass: 0,
            bytes: 0,
        }
    }

    fn all(mut saved: Saved) -> Vec<Work> {
        let next = || {
            let work = saved.work(4)?;
            saved.pass += 1;
            Some(work)
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn the_last_pass_leaves_the_pattern_itself() {
        let (plain, inverse) = (vec![0x0f, 0xaa, 0x0f, 0xaa], vec![0xf0, 0x55, 0xf0, 0x55]);
        let write = |block: &Vec<u8>| Work::Write(block.clone());
        assert_eq!(all(overwrite(1, true, false)), [write(&plain)]);
        assert_eq!(
            all(overwrite(2, true, true)),
            [write(&inverse), write(&plain), Work::Compare(plain.clone())]
        );
        assert_eq!(
            all(overwrite(3, true, false)),
            [write(&plain), write(&inverse), write(&plain)]
        );
        assert_eq!(
            all(overwrite(2, false, false)),
            [write(&plain), write(&plain)]
        );
    }

    #[test]
    fn progress_goes_over_all_passes() {
        let erasing = Erasing::restore(overwrite(3, false, true));
        for (pass, bytes, parts) in [(0, 0, 0), (0, 50, 8192), (2, 0, 32768), (4, 0, u16::MAX)] {
            erasing.at(pass, bytes, 100);
            assert_eq!(erasing.progress(), parts);
        }
        // Nothing divides by nothing.
        erasing.at(0, 0, 0);
        assert_eq!(erasing.progress(), 0);
    }

    #[test]
    fn what_lies_beside_the_device_is_read_back() {
        let saved = Saved {
            failed: true,
            pass: 1,
            bytes: 7,
            ..overwrite(2, true, false)
        };
        let text = serde_json::to_string(&saved).unwrap();
        assert_eq!(serde_json::from_str::<Saved>(&text).unwrap(), saved);
        let least = r#"{"method":"cryptographic"}"#;
        assert_eq!(
            all(serde_json::from_str(least).unwrap()),
            [Work::Key, Work::Zero]
        );
    }

    #[test]
    fn an_overwrite_that_no_command_can_ask_for_is_not_read() {
        let read = |pattern: &str, passes: u8| {
            let text = format!(r#"{{"pattern":{pattern},"passes":{passes}}}"#);
            serde_json::from_str::<Overwrite>(&text).map_err(|error| error.to_string())
        };
        assert!(read("[0]", 1).is_ok() && read("[0]", 31).is_ok());
        assert!(
            read("[]", 1)
                .unwrap_err()
                .contains("pattern must not be empty")
        );
        for passes in [0, 32, 255] {
            assert!(
                read("[0]", passes)
                    .unwrap_err()
                    .contains("passes must be 1 to 31")
            );
        }
    }
}
