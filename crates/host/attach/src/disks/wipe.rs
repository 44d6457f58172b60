//! Makes a disk blank.

use super::claim::Claim;
use super::initialize::{StepError, clear};
use super::{ClaimError, Disk, Known, LookError, Refusal, Wish, Zeroing, judge, look};
use crate::limits;
use crate::tool::Tool;

use serde::{Deserialize, Serialize};

/// What to do.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Wipe {
    /// What a person typed to have data destroyed.
    pub destroy: Option<String>,
    /// The size that the disk must have.
    pub expect_size: Option<u64>,
    /// How much of it.
    pub zeroing: Zeroing,
}

/// What was done.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Wiped {
    /// The disk.
    pub disk: String,
    /// Its size in bytes.
    pub size: u64,
}

/// Why a disk was not wiped. Each says what state it is in.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WipeError {
    /// It could not be looked at. Nothing was changed.
    #[error("{0}; nothing was changed")]
    Look(#[from] LookError),
    /// It is refused. Nothing was changed.
    #[error("{0}; nothing was changed")]
    Refused(Refusal),
    /// It could not be taken. Nothing was changed.
    #[error("{0}; nothing was changed")]
    Claim(ClaimError),
    /// It was ended by request.
    #[error(
        "wipe of disk {disk} was canceled: its signatures are erased and {done} of {size} bytes are wiped"
    )]
    Cancelled {
        /// The disk.
        disk: String,
        /// Bytes wiped.
        done: u64,
        /// Its size.
        size: u64,
    },
    /// A step failed.
    #[error(
        "cannot wipe disk {disk}: {source}; its data is partly destroyed ({done} of {size} bytes); run `sanctum \
         disk wipe` again"
    )]
    Step {
        /// The disk.
        disk: String,
        /// How.
        source: Box<StepError>,
        /// Bytes wiped.
        done: u64,
        /// Its size.
        size: u64,
    },
}

impl From<ClaimError> for WipeError {
    fn from(error: ClaimError) -> Self {
        match error {
            ClaimError::Refused(refusal) => Self::Refused(refusal),
            error => Self::Claim(error),
        }
    }
}

/// Removes all signatures of a disk and its partitions, zeroes its first and last bytes, and where
/// asked all of it. `tell` hears bytes done and bytes in all, and ends the work by `false`.
///
/// # Errors
/// Why not, and the state that the disk is in.
pub fn wipe(
    name: &str,
    known: &dyn Fn() -> Vec<Known>,
    wish: &Wipe,
    tell: &mut dyn FnMut(u64, u64) -> bool,
) -> Result<Wiped, WipeError> {
    let judged = Wish {
        destroy: wish.destroy.clone(),
        expect_size: wish.expect_size,
        min_size: 0,
        always_confirm: true,
    };
    let disk = look(name, &known())?;
    judge::refuse(&disk, &judged).map_err(WipeError::Refused)?;
    let mut claim = Claim::take(&disk)?;
    claim.wait_alone(&disk)?;
    let disk = look(name, &known())?;
    judge::refuse(&disk, &judged).map_err(WipeError::Refused)?;
    let step = |source: StepError, done| WipeError::Step {
        disk: disk.name.clone(),
        source: Box::new(source),
        done,
        size: disk.size,
    };
    clear(&disk).map_err(|error| step(error, 0))?;
    let edges = claim.zero_edges();
    edges.map_err(|error| step(error.into(), 0))?;
    if wish.zeroing != Zeroing::Edges {
        whole(&disk, wish.zeroing, tell, &step)?;
        claim
            .sync()
            .map_err(|error| step(error.into(), disk.size))?;
    }
    drop(claim);
    let after = look(name, &known())?;
    if let Some(holds) = after.words() {
        let left = StepError::NotThere(format!("the disk still contains {holds} after the wipe"));
        return Err(step(left, disk.size));
    }
    Ok(Wiped {
        disk: disk.name.clone(),
        size: disk.size,
    })
}

fn whole(
    disk: &Disk,
    zeroing: Zeroing,
    tell: &mut dyn FnMut(u64, u64) -> bool,
    step: &dyn Fn(StepError, u64) -> WipeError,
) -> Result<(), WipeError> {
    let mut done = 0;
    while done < disk.size {
        if !tell(done, disk.size) {
            return Err(WipeError::Cancelled {
                disk: disk.name.clone(),
                done,
                size: disk.size,
            });
        }
        let length = limits::PIECE_BYTES.min(disk.size - done);
        // Its own exclusive open would meet ours.
        let mut tool = Tool::new("blkdiscard", "util-linux").arg("--force");
        if zeroing == Zeroing::Zero {
            tool = tool.arg("--zeroout");
        }
        let tool = tool
            .args([
                "--offset",
                &done.to_string(),
                "--length",
                &length.to_string(),
            ])
            .arg(&disk.path);
        let ran = tool.run(limits::PIECE_TIME_MAX);
        ran.map_err(|error| step(error.into(), done))?;
        done += length;
    }
    tell(done, disk.size);
    Ok(())
}
