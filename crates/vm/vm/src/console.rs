//! What people connect to a virtual machine: a screen, and a terminal at its serial line.

use std::io;
use std::path::Path;

use cluster::Place;
use qmp::command::{Line, QueryLines};
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout};
use vm::owner::reach;
use vm::setup::sockets;
use vm::{Monitor, MonitorError};

use crate::moves::guest;
use crate::{Host, Trouble, limits, program};

/// Where people connect to a virtual machine.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Connector {
    /// Its screen with its keyboard and pointer, by VNC (RFC 6143).
    Screen,
    /// Its serial line, byte for byte. One at a time has it.
    Serial,
}

impl Connector {
    /// As people call it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Screen => "screen",
            Self::Serial => "serial line",
        }
    }

    const fn socket(self) -> &'static str {
        match self {
            Self::Screen => sockets::SCREEN,
            Self::Serial => sockets::SERIAL,
        }
    }
}

impl Host {
    /// A connection to a virtual machine that runs here.
    ///
    /// # Errors
    /// It has no such connector, its QEMU does not answer, or somebody else has what only one can have
    /// ([`Trouble::InUse`]).
    pub async fn connect(&self, place: &Place, to: Connector) -> Result<UnixStream, Trouble> {
        let record = self.machine(place)?;
        let guest = guest(&record.orders)?;
        let socket = guest.directory(&self.0).join(to.socket());
        let what = format!("the {} of {}", to.name(), place.role);
        match to {
            Connector::Screen if !guest.machine.screen => {
                let what = format!("{} was made without a screen", place.role);
                Err(Trouble::Senseless(what))
            }
            Connector::Screen => open(&socket, &what).await,
            Connector::Serial => {
                program::alive(&self.0, place)?;
                let _turn = self.0.asking.take(place).await?;
                let mut monitor = guest.monitor(&self.0, guest.for_people(&self.0)).await?;
                take(&mut monitor, &socket, what).await
            }
        }
    }
}

async fn open(socket: &Path, what: &str) -> Result<UnixStream, Trouble> {
    let connected = timeout(limits::CONNECT_TIME, reach(socket)).await;
    let connected = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    connected.map_err(|error| Trouble::Senseless(format!("{what} does not answer: {error}")))
}

/// Connects to the serial line. QEMU has one connection to it, and lets the next one wait without a word, so it is asked first. Its
/// monitor has one visitor at a time, too: nobody else comes between the question and the moment when QEMU has the connection.
async fn take(monitor: &mut Monitor, socket: &Path, what: String) -> Result<UnixStream, Trouble> {
    if !becomes(monitor, false).await? {
        return Err(Trouble::InUse(what));
    }
    let stream = open(socket, &what).await?;
    // A QEMU that is busy takes it later.
    becomes(monitor, true).await?;
    Ok(stream)
}

/// Whether somebody has the serial line, or nobody, within a moment: QEMU hears of a connection's end a little later.
async fn becomes(monitor: &mut Monitor, wanted: bool) -> Result<bool, MonitorError> {
    let until = Instant::now() + limits::LINE_TIME;
    loop {
        let is_so = is_attended(&monitor.ask(&QueryLines {}).await?) == wanted;
        if is_so || Instant::now() >= until {
            return Ok(is_so);
        }
        sleep(limits::STEP).await;
    }
}

/// Whether somebody has the serial line, of a machine's lines.
pub(crate) fn is_attended(lines: &[Line]) -> bool {
    let mut lines = lines.iter();
    lines.any(|line| line.label == "serial" && line.is_connected())
}
