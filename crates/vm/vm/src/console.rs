//! Connections to a VM's graphical console and serial console.

use std::io;
use std::path::Path;

use qmp::command::{Line, QueryLines};
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout};

use crate::limits;
use crate::monitor::{Monitor, MonitorError};
use crate::owner::reach;
use crate::setup::sockets;

/// A console of a VM.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Connector {
    /// The screen, keyboard and pointer, over VNC (RFC 6143).
    Screen,
    /// The serial console, as a byte stream. It takes one client at a time.
    Serial,
}

impl Connector {
    /// The name in messages.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Screen => "console",
            Self::Serial => "serial console",
        }
    }
}

/// Why there is no connection to a console.
#[derive(Debug, thiserror::Error)]
pub enum ConsoleError {
    /// The console's socket does not accept the connection.
    #[error("cannot connect to the VM's console: {0}")]
    Unreachable(#[source] io::Error),
    /// Another client has the serial console.
    #[error("the serial console is in use by another client")]
    InUse,
    /// QEMU's monitor failed.
    #[error(transparent)]
    Monitor(#[from] MonitorError),
}

/// Connects to the screen of the VM in this directory.
///
/// # Errors
/// [`ConsoleError::Unreachable`]
#[boxed::future]
pub async fn screen(directory: &Path) -> Result<UnixStream, ConsoleError> {
    connect(&directory.join(sockets::SCREEN)).await
}

/// Connects to the serial console of the VM in this directory.
///
/// QEMU silently queues a second client, so the monitor is queried first. The monitor also takes one client at a time,
/// which keeps other callers out until QEMU has accepted the connection.
///
/// # Errors
/// See [`ConsoleError`].
#[boxed::future]
pub async fn serial(monitor: &mut Monitor, directory: &Path) -> Result<UnixStream, ConsoleError> {
    if !wait_for_serial(monitor, false).await? {
        return Err(ConsoleError::InUse);
    }
    let stream = connect(&directory.join(sockets::SERIAL)).await?;
    // A busy QEMU accepts the connection later.
    wait_for_serial(monitor, true).await?;
    Ok(stream)
}

/// Whether a client is connected to the serial console.
#[must_use]
pub fn serial_in_use(lines: &[Line]) -> bool {
    let mut lines = lines.iter();
    lines.any(|line| line.label == "serial" && line.is_connected())
}

async fn connect(socket: &Path) -> Result<UnixStream, ConsoleError> {
    let connected = timeout(limits::CONNECT_TIME, reach(socket)).await;
    let connected = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    connected.map_err(ConsoleError::Unreachable)
}

/// Whether the serial console reaches the wanted state in time. QEMU notices a closed connection with a delay.
async fn wait_for_serial(monitor: &mut Monitor, in_use: bool) -> Result<bool, MonitorError> {
    let deadline = Instant::now() + limits::SERIAL_TIME;
    loop {
        let reached = serial_in_use(&monitor.ask(&QueryLines {}).await?) == in_use;
        if reached || Instant::now() >= deadline {
            return Ok(reached);
        }
        sleep(limits::POLL_INTERVAL).await;
    }
}
