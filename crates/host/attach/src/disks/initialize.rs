//! Makes a disk usable: a partition table, one partition, a file system.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use super::claim::Claim;
use super::{
    ClaimError, Disk, FileSystem, Initialized, Known, LookError, Refusal, Wish, judge, kernel, look,
};
use crate::limits;
use crate::tool::{Tool, ToolError};

/// What to make.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Initialize {
    /// The file system.
    pub file_system: FileSystem,
    /// Its label.
    pub label: Option<String>,
    /// What a person typed to have data destroyed.
    pub destroy: Option<String>,
    /// The size that the disk must have.
    pub expect_size: Option<u64>,
}

/// Why a disk was not initialized. Each says what state it is in.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InitializeError {
    /// It could not be looked at. Nothing was changed.
    #[error("{0}; nothing was changed")]
    Look(#[from] LookError),
    /// It is refused. Nothing was changed.
    #[error("{0}; nothing was changed")]
    Refused(Refusal),
    /// It could not be taken. Nothing was changed.
    #[error("{0}; nothing was changed")]
    Claim(ClaimError),
    /// A label that cannot be.
    #[error("{0}; nothing was changed")]
    Label(String),
    /// It was ended by request.
    #[error("initialization of disk {disk} was canceled: {state}")]
    Cancelled {
        /// The disk.
        disk: String,
        /// Its state.
        state: &'static str,
    },
    /// A step failed.
    #[error("cannot initialize disk {disk}: {step} failed: {source}; {state}")]
    Step {
        /// The disk.
        disk: String,
        /// Which.
        step: &'static str,
        /// How.
        source: Box<StepError>,
        /// The state that the disk is in.
        state: &'static str,
    },
}

/// How a step failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StepError {
    /// A tool.
    #[error(transparent)]
    Tool(#[from] ToolError),
    /// The disk.
    #[error(transparent)]
    Claim(#[from] ClaimError),
    /// A look.
    #[error(transparent)]
    Look(#[from] LookError),
    /// The system.
    #[error(transparent)]
    System(#[from] io::Error),
    /// What was made is not there.
    #[error("{0}")]
    NotThere(String),
}

const HALF_WIPED: &str =
    "the old signatures are partly erased; run `sanctum disk initialize` again";
const NO_TABLE: &str =
    "the disk is blank or has an incomplete partition table; run `sanctum disk initialize` again";
const NO_FILE_SYSTEM: &str = "the disk has one partition but no usable file system; run `sanctum disk initialize` again, or create a file \
 system manually";

impl From<ClaimError> for InitializeError {
    fn from(error: ClaimError) -> Self {
        match error {
            ClaimError::Refused(refusal) => Self::Refused(refusal),
            error => Self::Claim(error),
        }
    }
}

/// Makes a partition table, one partition and a file system on a disk.
///
/// `tell` hears of each step before it begins, and ends the work before the next one by `false`;
/// the making of a file system is not broken off.
///
/// # Errors
/// Why not, and the state that the disk is in.
pub fn initialize(
    name: &str,
    known: &dyn Fn() -> Vec<Known>,
    wish: &Initialize,
    tell: &mut dyn FnMut(&'static str) -> bool,
) -> Result<Initialized, InitializeError> {
    if let Some(label) = &wish.label {
        let checked = wish.file_system.check_label(label);
        checked.map_err(InitializeError::Label)?;
    }
    let judged = Wish {
        destroy: wish.destroy.clone(),
        expect_size: wish.expect_size,
        min_size: wish.file_system.min_size(),
        always_confirm: false,
    };
    let disk = look(name, &known())?;
    judge::refuse(&disk, &judged).map_err(InitializeError::Refused)?;
    let mut claim = Claim::take(&disk)?;
    claim.wait_alone(&disk)?;
    // Again, now that nobody else can begin to use it.
    let disk = look(name, &known())?;
    judge::refuse(&disk, &judged).map_err(InitializeError::Refused)?;
    if wish.destroy.is_none() && !claim.is_zero()? {
        return Err(InitializeError::Refused(Refusal::HoldsData {
            word: disk.word().to_owned(),
            holds: "unrecognized data".to_owned(),
            disk: disk.name,
        }));
    }
    let mut go_on = |what, state| match tell(what) {
        true => Ok(()),
        false => Err(InitializeError::Cancelled {
            disk: disk.name.clone(),
            state,
        }),
    };
    go_on("removing old signatures", "nothing was changed")?;
    clear(&disk).map_err(|error| failed(&disk, "removing old signatures", error, HALF_WIPED))?;
    go_on("writing the partition table", HALF_WIPED)?;
    let (partition, table) = partition(&disk, &claim)
        .map_err(|error| failed(&disk, "writing the partition table", error, NO_TABLE))?;
    go_on("creating the file system", NO_FILE_SYSTEM)?;
    // The tool takes the partition itself, which it cannot while the disk is ours. As long as somebody has
    // it open it is not taken offline, and no other disk gets its name.
    let open = File::open(&disk.path).map_err(|error| {
        failed(
            &disk,
            "creating the file system",
            error.into(),
            NO_FILE_SYSTEM,
        )
    })?;
    drop(claim);
    let made = format(&disk, &partition, &table, wish);
    drop(open);
    made.map_err(|error| failed(&disk, "creating the file system", error, NO_FILE_SYSTEM))
}

fn failed(
    disk: &Disk,
    step: &'static str,
    source: StepError,
    state: &'static str,
) -> InitializeError {
    InitializeError::Step {
        disk: disk.name.clone(),
        step,
        source: Box::new(source),
        state,
    }
}

/// Removes every signature, of the partitions first: what stays of those would be found again by a
/// table that happens to have the same bounds.
pub(super) fn clear(disk: &Disk) -> Result<(), StepError> {
    let parts = disk.partitions.iter();
    let parts = parts.map(|part| Path::new("/dev").join(part.name.replace('!', "/")));
    for path in parts.chain(std::iter::once(disk.path.clone())) {
        // Its own exclusive open would meet ours.
        Tool::new("wipefs", "util-linux")
            .args(["--all", "--force", "--quiet"])
            .arg(&path)
            .run(limits::CHANGE_TIME_MAX)?;
    }
    kernel::forget(disk)?;
    Ok(())
}

/// Writes a table with one partition; its node, and the table's id.
fn partition(disk: &Disk, claim: &Claim) -> Result<(PathBuf, String), StepError> {
    Tool::new("sfdisk", "fdisk")
        .args([
            "--quiet",
            "--label",
            "gpt",
            "--no-reread",
            "--no-tell-kernel",
        ])
        .args(["--wipe", "always", "--wipe-partitions", "always"])
        .arg(&disk.path)
        .input("start=1MiB, type=linux\n")
        .run(limits::CHANGE_TIME_MAX)?;
    claim.sync()?;
    kernel::update(&disk.path)?;
    let (_, node) = kernel::first_partition(disk).ok_or_else(|| {
        StepError::NotThere("the kernel did not detect the new partition".to_owned())
    })?;
    Ok((node, table_of(&disk.name)?))
}

fn table_of(disk: &str) -> Result<String, StepError> {
    let table = look(disk, &[])?.contents.table_id;
    table.ok_or_else(|| StepError::NotThere("the new partition table was not found".to_owned()))
}

fn format(
    disk: &Disk,
    partition: &Path,
    table: &str,
    wish: &Initialize,
) -> Result<Initialized, StepError> {
    if table_of(&disk.name)? != table {
        let what = "another program replaced the partition table";
        return Err(StepError::NotThere(what.to_owned()));
    }
    let tool = match wish.file_system {
        FileSystem::Ext4 => Tool::new("mkfs.ext4", "e2fsprogs"),
        FileSystem::Xfs => Tool::new("mkfs.xfs", "xfsprogs"),
    };
    let tool = match &wish.label {
        Some(label) => tool.arg("-L").arg(label),
        None => tool,
    };
    tool.arg("-q").arg(partition).run(limits::FORMAT_TIME_MAX)?;
    File::open(partition)?.sync_all()?;
    let made = look(&disk.name, &[])?;
    let contents = made.partitions.into_iter().next().map(|part| part.contents);
    let contents = contents.unwrap_or_default();
    let (Some(found), Some(uuid)) = (contents.holds, contents.uuid) else {
        let what = "no file system was detected after formatting";
        return Err(StepError::NotThere(what.to_owned()));
    };
    if found != wish.file_system.name() {
        return Err(StepError::NotThere(format!(
            "{found} was detected after formatting"
        )));
    }
    Ok(Initialized {
        disk: disk.name.clone(),
        partition: partition.to_owned(),
        file_system: wish.file_system,
        uuid,
        label: contents.label,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_that_tools_take() {
        for (kind, label, good) in [
            (FileSystem::Ext4, "data-1", true),
            (FileSystem::Ext4, "1234567890123456", true),
            (FileSystem::Ext4, "12345678901234567", false),
            (FileSystem::Xfs, "1234567890123", false),
            (FileSystem::Xfs, "-f", false),
            (FileSystem::Ext4, "", false),
            (FileSystem::Ext4, "a b", false),
            (FileSystem::Ext4, "ä", false),
        ] {
            assert_eq!(kind.check_label(label).is_ok(), good, "{label}");
        }
    }
}
