//! Freezes and thaws a guest's file systems through its agent.
//!
//! A marker file in the VM's directory exists from before the freeze request until the agent confirms the thaw. Like
//! QEMU, the marker outlives the service, so the next start of the service thaws the guest.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use qmp::agent::{Freeze, QueryTime, Thaw};
use tokio::time::{Instant, sleep, timeout};

use crate::setup::sockets;
use crate::{Agent, AgentError, limits};

const MARKER: &str = "frozen";
/// The marker's content once a thaw request has timed out.
const UNANSWERED: &[u8] = b"thaw requested";

/// Why a guest was not frozen for the whole of an action.
#[derive(Debug, thiserror::Error)]
pub enum FreezeError {
    /// The agent failed.
    #[error(transparent)]
    Agent(#[from] AgentError),
    /// The marker file cannot be created.
    #[error("cannot record the freeze: {0}")]
    Marker(io::Error),
    /// The agent has not confirmed an earlier thaw.
    #[error(
        "the guest may still be frozen for a snapshot: check its guest agent, or restart the VM"
    )]
    NotThawed,
    /// The agent did not answer the freeze request.
    #[error("the guest did not freeze within {} s (see `sanctum cluster set --freeze-timeout`)", .0.as_secs())]
    TimedOut(Duration),
    /// The agent did not answer the thaw request.
    #[error("the guest did not confirm the thaw within {} s", limits::THAW_TIME.as_secs())]
    ThawTimedOut,
    /// The agent froze nothing.
    #[error("the guest has no file system that can be frozen")]
    NoFileSystem,
    /// The action took too long, or the guest restarted or thawed a file system itself.
    #[error("the guest was thawed before the SAN confirmed the snapshot")]
    ThawedEarly,
}

/// A recorded freeze. Afterwards, call [`thaw`] for as long as [`needs_thaw`] is true.
#[derive(Debug)]
pub struct Freezer {
    agent: Agent,
    directory: PathBuf,
    /// The marker, locked until the agent answers the freeze request.
    marker: File,
}

impl Freezer {
    /// Connects to the agent of the VM in `directory`, and records that the guest must be thawed.
    ///
    /// # Errors
    /// [`FreezeError`]
    #[boxed::future]
    pub async fn prepare(directory: &Path) -> Result<Self, FreezeError> {
        if needs_thaw(directory) {
            return Err(FreezeError::NotThawed);
        }
        let agent = connect(directory).await?;
        let marker = File::create_new(directory.join(MARKER)).map_err(FreezeError::Marker)?;
        // Without the lock, a migration only waits less long.
        let _ = marker.lock();
        let directory = directory.to_owned();
        Ok(Self {
            agent,
            directory,
            marker,
        })
    }

    /// Freezes the guest within `limit`, polls `action`, and thaws the guest when the action ends or the time is up.
    ///
    /// # Errors
    /// The guest was not frozen throughout. The action may not have started or ended.
    pub async fn run(
        mut self,
        limit: Duration,
        action: impl Future<Output = ()>,
    ) -> Result<(), FreezeError> {
        let frozen = timeout(limit, self.agent.ask(&Freeze {})).await;
        drop(self.marker);
        let frozen = frozen.map_err(|_| FreezeError::TimedOut(limit))?;
        let in_time =
            matches!(frozen, Ok(1..)) && timeout(limits::FROZEN_TIME_MAX, action).await.is_ok();
        let thawed = request_thaw(&mut self.agent, &self.directory).await;
        match (frozen?, thawed?) {
            (0, _) => Err(FreezeError::NoFileSystem),
            (frozen, thawed) if in_time && thawed >= frozen => Ok(()),
            _ => Err(FreezeError::ThawedEarly),
        }
    }
}

/// Whether the guest of the VM in `directory` may be frozen.
#[must_use]
pub fn needs_thaw(directory: &Path) -> bool {
    directory.join(MARKER).exists()
}

/// Makes one attempt to thaw a guest.
///
/// # Errors
/// [`FreezeError`]
#[boxed::future]
pub async fn thaw(directory: &Path) -> Result<(), FreezeError> {
    let mut agent = connect(directory).await?;
    // Each request runs the guest's thaw hook, so repeating it would never end if the hook is slow.
    let marker = directory.join(MARKER);
    if fs::read(&marker).is_ok_and(|content| content == UNANSWERED) && is_thawed(&mut agent).await {
        let _ = fs::remove_file(marker);
        return Ok(());
    }
    request_thaw(&mut agent, directory).await.map(drop)
}

/// Waits for a freeze to end. The marker does not follow a guest that migrates or is saved.
///
/// # Errors
/// The guest may still be frozen.
#[boxed::future]
pub async fn thawed(directory: &Path) -> Result<(), FreezeError> {
    let mut since = Instant::now();
    while needs_thaw(directory) {
        let marker = File::open(directory.join(MARKER));
        if marker.is_ok_and(|marker| {
            matches!(marker.try_lock_shared(), Err(fs::TryLockError::WouldBlock))
        }) {
            since = Instant::now();
        } else if since.elapsed() >= limits::FROZEN_TIME_MAX + limits::AGENT_TIME {
            return Err(FreezeError::NotThawed);
        }
        sleep(limits::THAW_INTERVAL).await;
    }
    Ok(())
}

async fn connect(directory: &Path) -> Result<Agent, AgentError> {
    let socket = directory.join(sockets::AGENT);
    let connected = timeout(limits::AGENT_TIME, Agent::connect(&socket)).await;
    connected.map_err(|_| AgentError::Silent)?
}

/// A frozen agent refuses to read the clock.
async fn is_thawed(agent: &mut Agent) -> bool {
    let time = timeout(limits::AGENT_TIME, agent.ask(&QueryTime {})).await;
    matches!(time, Ok(Ok(_)))
}

/// Returns the number of file systems that were frozen.
async fn request_thaw(agent: &mut Agent, directory: &Path) -> Result<u32, FreezeError> {
    let marker = directory.join(MARKER);
    let Ok(thawed) = timeout(limits::THAW_TIME, agent.ask(&Thaw {})).await else {
        // The marker is gone if the VM has stopped.
        let file = File::options().write(true).open(marker);
        let _ = file.and_then(|mut file| file.write_all(UNANSWERED));
        return Err(FreezeError::ThawTimedOut);
    };
    // An agent also reports an error if the command is disabled, or if its hook fails after the thaw.
    let is_refused = matches!(thawed, Err(AgentError::Refused { .. }));
    if thawed.is_ok() || (is_refused && is_thawed(agent).await) {
        // A marker that stays only causes another thaw.
        let _ = fs::remove_file(marker);
    }
    Ok(thawed?)
}
