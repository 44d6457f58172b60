//! Guests that have changed over before all of their memory has (post-copy).

use qmp::migration::{Progress, QueryProgress, Status};
use tokio::time::Instant;

use super::MoveError;
use crate::limits;
use crate::monitor::{Monitor, MonitorError};

/// Where a machine's guest is, and where its memory, as one of its two QEMUs says.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Stand {
    /// All of it is here.
    Whole,
    /// It is here, and is being copied to another node: that can be called off.
    Leaves,
    /// The guest is elsewhere, and the rest of its memory follows it, or should. It never runs here again.
    Left,
    /// The guest is here, and the rest of its memory is on its way.
    Comes,
    /// The guest is here, and the rest of its memory does not come any more.
    Torn,
}

impl Stand {
    /// Asks a QEMU.
    ///
    /// # Errors
    /// See [`MonitorError`].
    #[boxed::future]
    pub async fn of(monitor: &mut Monitor) -> Result<Self, MonitorError> {
        Ok(Self::from(&monitor.ask(&QueryProgress {}).await?))
    }
}

impl From<&Progress> for Stand {
    fn from(progress: &Progress) -> Self {
        match &progress.status {
            status if status.is_over() => Self::Whole,
            status if !status.is_split() => Self::Leaves,
            // Only who sends counts what has gone.
            _ if progress.ram.total > 0 => Self::Left,
            Status::PostcopyPaused => Self::Torn,
            _ => Self::Comes,
        }
    }
}

/// Waits at the source of a move until all memory has followed its guest; that is so at once where it had gone before.
///
/// # Errors
/// It does not follow any more. Nothing here can help the guest then.
#[boxed::future]
pub async fn followed(monitor: &mut Monitor) -> Result<(), MoveError> {
    let (mut gone, mut last) = (0, Instant::now());
    loop {
        let progress = monitor.ask(&QueryProgress {}).await?;
        if Stand::from(&progress) != Stand::Left {
            return Ok(());
        }
        if progress.ram.transferred != gone {
            (gone, last) = (progress.ram.transferred, Instant::now());
        }
        if progress.status == Status::PostcopyPaused || last.elapsed() >= limits::FOLLOWS_SILENCE {
            return Err(MoveError::Torn);
        }
        monitor
            .event(Instant::now() + limits::PROGRESS_PAUSE)
            .await?;
    }
}
