//! Hosts that were unreachable when a policy was applied or removed.
//!
//! The list is `behind.json` beside the host list, because older releases refuse unknown keys in `hosts.toml`.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use api::request::PolicyText;
use api::{Code, Problem};
use atomic_file::AtomicFile;
use jiff::Timestamp;
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::input;
use crate::output::Format;

/// Largest list, in bytes. The list holds one policy for each host that is behind.
const BYTES_MAX: u64 = 64 << 20;

/// The missed changes, by host name.
pub(crate) type Behind = BTreeMap<String, Missed>;

/// The latest policy change that a host has missed.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Missed {
    /// When the change was requested.
    pub(crate) time: Timestamp,
    /// Whether the host has missed a removal, which comes before `policy`.
    pub(crate) removal: bool,
    /// The policy that the host should have.
    pub(crate) policy: Option<PolicyText>,
}

impl Missed {
    /// The state of the host, for listings.
    pub(crate) fn summary(&self) -> String {
        let time = self.time.strftime("%F %R UTC");
        match &self.policy {
            Some(policy) => format!("behind: missed policy {} at {time}", policy.name),
            None => format!("behind: missed the policy removal at {time}"),
        }
    }
}

fn file() -> Option<PathBuf> {
    Some(super::place()?.with_file_name("behind.json"))
}

/// Reads the list. Without a file, no host is behind.
pub(crate) fn load() -> Result<Behind, Failure> {
    let Some(file) = file().filter(|file| file.exists()) else {
        return Ok(Behind::new());
    };
    serde_json::from_str(&input::text(&file, BYTES_MAX)?).map_err(|error| {
        let what = format!("the list of missed policies {} is invalid", file.display());
        let problem = Problem::new(Code::InvalidSettings, what).detail(error.to_string());
        problem
            .next("delete the file, then apply your policies again")
            .into()
    })
}

/// Changes the list under a lock. A change without effect writes nothing, so it needs no home directory.
pub(crate) fn update(change: impl Fn(&mut Behind)) -> Result<(), Failure> {
    let before = load()?;
    let mut list = before.clone();
    change(&mut list);
    if list == before {
        return Ok(());
    }
    let what = "cannot save the list of missed policies";
    let file = file().ok_or_else(|| Failure::usage(what, "set HOME or XDG_CONFIG_HOME"))?;
    let failed = |error: io::Error| Failure::local(format!("{what} {}", file.display()), &error);
    let _lock = lock(file.parent().unwrap_or(&file)).map_err(failed)?;
    let mut list = load()?;
    change(&mut list);
    write(&file, &list).map_err(failed)
}

/// Prints a failure of the list and continues, for commands whose result does not depend on the list.
pub(crate) fn or_warn<T: Default>(result: Result<T, Failure>, format: Format) -> T {
    result.unwrap_or_else(|failure| {
        eprint!("{}", failure.render(format, false));
        T::default()
    })
}

fn lock(directory: &Path) -> io::Result<File> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)?;
    let directory = File::open(directory)?;
    flock(&directory, FlockOperation::LockExclusive)?;
    Ok(directory)
}

fn write(file: &Path, list: &Behind) -> io::Result<()> {
    let json = serde_json::to_vec_pretty(list)?;
    if json.len() as u64 > BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    // Mode 0600: a policy can contain webhook URLs.
    Ok(AtomicFile::new(file).write(&json)?)
}
