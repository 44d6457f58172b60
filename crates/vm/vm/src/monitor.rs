//! Talks to a running QEMU.
//!
//! One command at a time, in order. Whoever stops waiting for an answer leaves nothing half done: what of a command has
//! not been sent goes before the next one, and an answer that nobody waits for any more is passed over.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use qmp::command::{
    Continue, Negotiate, OUT_OF_BAND, QueryStatus, RunState, RunStatus, Unexpected,
};
use qmp::{Command, Lines, Malformed, Message, Refusal, Version};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::limits;
use crate::owner::reach;

#[cfg(test)]
mod tests;

/// Why QEMU did not do something.
#[derive(Debug, thiserror::Error)]
pub enum MonitorError {
    /// Nobody listens.
    #[error("cannot connect to QEMU at {}", path.display())]
    Absent {
        /// Its socket.
        path: PathBuf,
        /// Why not.
        #[source]
        source: io::Error,
    },
    /// It does not answer.
    #[error("timed out after {} s waiting for QEMU ({what})", bound.as_secs())]
    Silent {
        /// What it was asked.
        what: &'static str,
        /// How long was waited.
        bound: Duration,
    },
    /// The connection is gone, mostly with QEMU.
    #[error("the connection to QEMU was closed")]
    Ended(#[source] io::Error),
    /// Something that is no message came.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// It refuses a command.
    #[error("QEMU rejected {command}: {refusal}")]
    Refused {
        /// Which.
        command: &'static str,
        /// Its reason.
        refusal: Refusal,
    },
    /// It answered something else.
    #[error(transparent)]
    Unexpected(#[from] Unexpected),
}

/// A connection to a QEMU.
#[derive(Debug)]
pub struct Monitor {
    stream: UnixStream,
    lines: Lines,
    /// What of the commands so far has not gone.
    unsent: Vec<u8>,
    /// The last command's number.
    last: u64,
    version: Version,
    /// Something has happened since anybody asked for that.
    stirred: bool,
}

impl Monitor {
    /// Connects as soon as QEMU listens.
    ///
    /// # Errors
    /// It does not within [`limits::LISTENING_TIME`], or does not answer as a QEMU.
    #[boxed::future]
    pub async fn connect(socket: &Path) -> Result<Self, MonitorError> {
        let until = Instant::now() + limits::LISTENING_TIME;
        let stream = loop {
            match reach(socket).await {
                Ok(stream) => break stream,
                Err(_) if Instant::now() < until => sleep(limits::LISTENING_PAUSE).await,
                Err(source) => {
                    let path = socket.to_owned();
                    return Err(MonitorError::Absent { path, source });
                }
            }
        };
        Self::meet(stream).await
    }

    /// Waits for the greeting of the QEMU at the other end. One that runs may be as late with it as with any answer.
    pub(crate) async fn meet(stream: UnixStream) -> Result<Self, MonitorError> {
        let mut monitor = Self {
            stream,
            lines: Lines::default(),
            unsent: Vec::new(),
            last: 0,
            version: Version::default(),
            stirred: false,
        };
        let greeting = timeout(limits::ANSWER_TIME, monitor.greeting()).await;
        monitor.version = greeting.map_err(|_| MonitorError::Silent {
            what: "greeting",
            bound: limits::ANSWER_TIME,
        })??;
        let enable = vec![OUT_OF_BAND];
        monitor.ask(&Negotiate { enable }).await?;
        Ok(monitor)
    }

    /// Which QEMU it is.
    #[must_use]
    pub fn version(&self) -> Version {
        self.version
    }

    /// Has something done.
    ///
    /// # Errors
    /// QEMU refuses, is gone, or does not answer within [`limits::ANSWER_TIME`].
    pub async fn ask<C: Command>(&mut self, command: &C) -> Result<C::Answer, MonitorError> {
        self.ask_within(command, limits::ANSWER_TIME).await
    }

    pub(crate) async fn ask_within<C: Command>(
        &mut self,
        command: &C,
        bound: Duration,
    ) -> Result<C::Answer, MonitorError> {
        self.last += 1;
        let id = self.last;
        self.unsent.extend(command.line(id).as_bytes());
        let asked = timeout(bound, self.answer(id)).await;
        let result = asked.map_err(|_| MonitorError::Silent {
            what: C::NAME,
            bound,
        })??;
        let value = result.map_err(|refusal| MonitorError::Refused {
            command: C::NAME,
            refusal,
        })?;
        Ok(C::answer(value)?)
    }

    /// Lets its guest run. One that has shut down stays off.
    ///
    /// # Errors
    /// See [`ask`](Self::ask).
    #[boxed::future]
    pub async fn go_on(&mut self) -> Result<(), MonitorError> {
        let told = self.ask(&Continue {}).await;
        let is_refused = matches!(told, Err(MonitorError::Refused { .. }));
        if is_refused && self.ask(&QueryStatus {}).await?.status == RunState::Shutdown {
            return Ok(());
        }
        told.map(drop)
    }

    /// Waits until something happens, or has happened since the last call; no longer than until then. What it is has to be asked
    /// for.
    ///
    /// # Errors
    /// QEMU is gone.
    #[boxed::future]
    pub async fn event(&mut self, until: Instant) -> Result<(), MonitorError> {
        while !std::mem::take(&mut self.stirred) {
            match timeout_at(until, self.message()).await {
                Ok(message) => self.stirred |= message? == Message::Event,
                Err(_) => return Ok(()),
            }
        }
        Ok(())
    }

    /// Waits until the machine is in a state that is wanted.
    ///
    /// # Errors
    /// It is not until then, or QEMU is gone.
    pub async fn until(
        &mut self,
        what: &'static str,
        bound: Duration,
        is_wanted: impl Fn(&RunState) -> bool,
    ) -> Result<RunStatus, MonitorError> {
        let until = Instant::now() + bound;
        loop {
            let status = self.ask(&QueryStatus {}).await?;
            if is_wanted(&status.status) {
                return Ok(status);
            }
            if Instant::now() >= until {
                return Err(MonitorError::Silent { what, bound });
            }
            // An event may have been missed, so the state is asked for in any case.
            let soon = until.min(Instant::now() + limits::PROGRESS_PAUSE);
            self.event(soon).await?;
        }
    }

    async fn greeting(&mut self) -> Result<Version, MonitorError> {
        loop {
            if let Message::Greeting(version) = self.message().await? {
                return Ok(version);
            }
        }
    }

    async fn answer(
        &mut self,
        wanted: u64,
    ) -> Result<Result<serde_json::Value, Refusal>, MonitorError> {
        while !self.unsent.is_empty() {
            let sent = self.stream.write(&self.unsent).await;
            self.unsent.drain(..sent.map_err(MonitorError::Ended)?);
        }
        loop {
            match self.message().await? {
                Message::Answer { id, result } if id.is_none_or(|id| id == wanted) => {
                    return Ok(result);
                }
                Message::Event => self.stirred = true,
                Message::Answer { .. } | Message::Greeting(_) => {}
            }
        }
    }

    async fn message(&mut self) -> Result<Message, MonitorError> {
        let mut buffer = [0; 4096];
        loop {
            if let Some(message) = self.lines.next()? {
                return Ok(message);
            }
            let got = self.stream.read(&mut buffer).await;
            match got.map_err(MonitorError::Ended)? {
                0 => return Err(MonitorError::Ended(io::ErrorKind::UnexpectedEof.into())),
                got => self.lines.push(&buffer[..got])?,
            }
        }
    }
}
