//! Commands to the driver itself.

use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use super::wire::{self, Info, Parameters, ability, control};
use super::{DeviceError, Features, Missing};
use crate::kernel::ublk::Command;
use crate::limits;

/// The driver's control device.
#[derive(Clone, Debug)]
pub(super) struct Control(Arc<File>);

/// How a command stands.
pub(super) enum Answer {
    /// It ended well.
    Done(Vec<u8>),
    /// It has not ended; it can be waited for again.
    Late(Box<Command>),
}

impl Control {
    pub(super) fn open() -> Result<Self, Missing> {
        let mut options = File::options();
        let opened = options.read(true).write(true).open("/dev/ublk-control");
        let file = opened.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => Missing::Driver(error),
            io::ErrorKind::PermissionDenied => Missing::Permission(error),
            _ => Missing::Control(error),
        })?;
        Ok(Self(Arc::new(file)))
    }

    /// What the driver can do, if it is enough.
    pub(super) async fn features(&self) -> Result<Features, Missing> {
        let asked = self.send(control::FEATURES, None, 0, vec![0; 8]);
        let asked = asked.map_err(Missing::Ring)?;
        let patience = limits::UBLK_COMMAND_TIME_MAX;
        let bits = match wait(asked, patience).await {
            Ok(Answer::Done(bytes)) => wire::features(&bytes).unwrap_or(0),
            Ok(Answer::Late(_)) => return Err(Missing::Late),
            // Kernels before 6.5 know no such command.
            Err(error) if is(&error, &[95, 22, 524]) => return Err(Missing::TooOld(error)),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                return Err(Missing::Permission(error));
            }
            Err(error) => return Err(Missing::Control(error)),
        };
        let features = Features(bits);
        match bits & ability::DEVICE == ability::DEVICE {
            true => Ok(features),
            false => Err(Missing::Lacks(features.lacking())),
        }
    }

    fn send(
        &self,
        operation: u32,
        device: Option<u32>,
        value: u64,
        buffer: Vec<u8>,
    ) -> io::Result<Box<Command>> {
        let header = wire::header(device, value);
        Command::send(&self.0, operation, &header, buffer).map(Box::new)
    }

    /// A command with a number, that waits for something for so long.
    pub(super) async fn tell(
        &self,
        operation: u32,
        id: u32,
        value: u64,
        patience: Duration,
    ) -> io::Result<Answer> {
        let command = self.send(operation, Some(id), value, Vec::new())?;
        wait(command, patience).await
    }

    /// A command with a buffer, that waits for nothing.
    async fn ask(&self, operation: u32, id: Option<u32>, buffer: Vec<u8>) -> io::Result<Vec<u8>> {
        let command = self.send(operation, id, 0, buffer)?;
        match wait(command, limits::UBLK_COMMAND_TIME_MAX).await? {
            Answer::Done(bytes) => Ok(bytes),
            Answer::Late(_) => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    pub(super) async fn add(&self, wanted: &Info) -> Result<Info, DeviceError> {
        let bytes = self.ask(control::ADD, None, wanted.bytes()).await;
        let bytes = bytes.map_err(DeviceError::Add)?;
        Info::parse(&bytes).ok_or_else(|| DeviceError::Add(io::ErrorKind::InvalidData.into()))
    }

    pub(super) async fn info(&self, id: u32) -> io::Result<Info> {
        let bytes = vec![0; Info::BYTES];
        let bytes = self.ask(control::DEVICE_INFO, Some(id), bytes).await?;
        Info::parse(&bytes).ok_or_else(|| io::ErrorKind::InvalidData.into())
    }

    pub(super) async fn set_parameters(&self, id: u32, parameters: Vec<u8>) -> io::Result<()> {
        self.ask(control::SET_PARAMETERS, Some(id), parameters)
            .await
            .map(drop)
    }

    pub(super) async fn parameters(&self, id: u32) -> io::Result<Parameters> {
        let blank = Parameters::blank();
        let bytes = self.ask(control::PARAMETERS, Some(id), blank).await?;
        Parameters::parse(&bytes).ok_or_else(|| io::ErrorKind::InvalidData.into())
    }
}

/// Waits on a thread that may wait. A command that is given up goes on by itself.
pub(super) async fn wait(mut command: Box<Command>, patience: Duration) -> io::Result<Answer> {
    let waited = boxed::spawn_blocking(move || {
        let result = command.wait(patience)?;
        Ok(match result {
            None => Answer::Late(command),
            Some(0..) => Answer::Done(command.answer().to_vec()),
            Some(code) => return Err(io::Error::from_raw_os_error(code.saturating_neg())),
        })
    });
    waited.await.map_err(io::Error::other)?
}

/// Whether an error is one of these of the kernel's.
pub(super) fn is(error: &io::Error, codes: &[i32]) -> bool {
    error
        .raw_os_error()
        .is_some_and(|code| codes.contains(&code))
}
