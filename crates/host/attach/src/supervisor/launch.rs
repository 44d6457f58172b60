//! Begins an attachment: chooses its way, and starts its process.

use std::fs::DirBuilder;
use std::os::fd::OwnedFd;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::process::Child;

use export::fuse;

use crate::config::Way;
use crate::control::Verb;
use crate::kernel::{self, Kernel, KernelError};
use crate::process::{start, ublk_is_left};
use crate::wanted::{Secrets, Wanted};
use crate::ways;

/// What was begun.
pub(super) enum Launched {
    Process(Child),
    /// The disk is there already.
    Kernel,
}

/// Why nothing was begun.
pub(super) enum LaunchError {
    Process(String),
    Kernel(KernelError),
}

impl From<String> for LaunchError {
    fn from(error: String) -> Self {
        Self::Process(error)
    }
}

/// All that a process is started with.
pub(super) struct Beginning {
    pub(super) kernel: Kernel,
    pub(super) directory: PathBuf,
    pub(super) program: PathBuf,
    pub(super) wish: Way,
    pub(super) wanted: Wanted,
    pub(super) secrets: Secrets,
    pub(super) held: Option<(OwnedFd, fuse::State)>,
}

impl Beginning {
    /// Chooses the way, and begins to go it. Blocks.
    pub(super) fn launch(mut self) -> Result<Launched, LaunchError> {
        self.wanted.way = match self.begun() {
            Some(way) => way,
            None => ways::choose_for(self.wish, self.wanted.portals.len(), &ways::probe())?,
        };
        let made = DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.directory);
        made.map_err(|error| format!("cannot create the attachment's directory: {error}"))?;
        let written = self.wanted.write(&self.directory);
        written.map_err(|error| format!("cannot write attachment.json: {error}"))?;
        if self.wanted.way == Way::Kernel {
            let raised = self.kernel.raise(&self.wanted, &self.secrets);
            return raised
                .map(|()| Launched::Kernel)
                .map_err(LaunchError::Kernel);
        }
        if kernel::is_noted(&self.directory) {
            // Records of a session that is gone: a restart of the host, and another way since.
            let left = self.kernel.ask(Verb::Stop);
            left.map_err(|error| {
                format!("cannot clean up the previous kernel iSCSI session: {error}")
            })?;
        }
        Ok(Launched::Process(self.start()?))
    }

    /// The way that was gone before and has left a disk: it is not left for another one before it is
    /// offline, for somebody may use that disk.
    fn begun(&self) -> Option<Way> {
        if self.kernel.has_session() {
            return Some(Way::Kernel);
        }
        if self.held.is_some() {
            return Some(Way::Fuse);
        }
        ublk_is_left(&self.directory).then_some(Way::Ublk)
    }

    /// Starts a process and hands in what it needs. Blocks.
    fn start(self) -> Result<Child, String> {
        let (mut command, input) = start::command(&self.program, &self.directory)?;
        let child = command
            .spawn()
            .map_err(|error| format!("cannot start the attach process: {error}"))?;
        // It is found dead at the next look.
        if let Err(error) = start::hand_in(&input, self.secrets, self.held) {
            tracing::warn!(%error, "cannot send the startup message to the attach process");
        }
        Ok(child)
    }
}
