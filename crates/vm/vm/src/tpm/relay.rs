//! The process between QEMU and `swtpm`. It runs as the VM's user in the VM's directory, and outlives the service.
//!
//! Its standard input is QEMU's control channel. QEMU's first message there passes the socket for TPM commands. The
//! relay keeps that socket, and leaves the control channel to `swtpm`.

use std::io::{self, IoSliceMut, Write as _};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::os::unix::net::UnixStream as Blocking;
use std::path::Path;

use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use super::{DISK_SOCKET, SLOTS, STATE_DIRECTORY, STATE_FILE, SWTPM, TpmError, limits};
use crate::disk::Disk;

/// `CMD_SET_DATAFD` of the control channel, and the result code for success.
const SET_DATA_SOCKET: [u8; 4] = 16_u32.to_be_bytes();
const SUCCESS: [u8; 4] = [0; 4];

/// The header of a TPM command or response: tag (16 bits), total size (32 bits) and code (32 bits).
const HEADER: usize = 10;

/// The response `TPM_RC_COMMAND_SIZE`.
const WRONG_SIZE: [u8; HEADER] = [0x80, 0x01, 0, 0, 0, 10, 0, 0, 0x01, 0x42];

/// Serves the TPM until QEMU exits. `export` is the NBD export of the TPM disk.
///
/// # Errors
/// The emulator failed, or the state could not be saved.
pub fn run(export: &str) -> Result<(), TpmError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.map_err(TpmError::Emulator)?.block_on(async {
        let (qemu, emulator, mut child) = start().map_err(TpmError::Emulator)?;
        tokio::select! {
            result = relay(qemu, emulator, export) => result,
            status = child.wait() => match status.map_err(TpmError::Emulator)? {
                status if status.success() => Ok(()),
                status => Err(TpmError::Emulator(io::Error::other(status.to_string()))),
            },
        }
    })
}

/// Starts `swtpm`, and returns the command sockets of QEMU and of `swtpm`.
fn start() -> io::Result<(UnixStream, UnixStream, Child)> {
    let control = Blocking::from(io::stdin().as_fd().try_clone_to_owned()?);
    let qemu = receive_socket(&control)?;
    let (ours, theirs) = Blocking::pair()?;
    // `swtpm` inherits both sockets. It does not accept them as standard streams.
    fcntl_setfd(&control, FdFlags::empty())?;
    fcntl_setfd(&theirs, FdFlags::empty())?;
    let child = Command::new(SWTPM)
        .args(["socket", "--tpm2"])
        .arg(format!(
            "--ctrl=type=unixio,clientfd={}",
            control.as_raw_fd()
        ))
        .arg(format!("--fd={}", theirs.as_raw_fd()))
        .arg(format!("--tpmstate=dir={STATE_DIRECTORY},mode=0600"))
        .kill_on_drop(true)
        .spawn()?;
    qemu.set_nonblocking(true)?;
    ours.set_nonblocking(true)?;
    Ok((
        UnixStream::from_std(qemu)?,
        UnixStream::from_std(ours)?,
        child,
    ))
}

fn receive_socket(mut control: &Blocking) -> io::Result<Blocking> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let mut command = [0; 4];
    control.set_read_timeout(Some(limits::START_TIME))?;
    recvmsg(
        control,
        &mut [IoSliceMut::new(&mut command)],
        &mut ancillary,
        RecvFlags::CMSG_CLOEXEC,
    )?;
    control.set_read_timeout(None)?;
    let socket = ancillary.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut sockets) if command == SET_DATA_SOCKET => {
            sockets.next()
        }
        _ => None,
    });
    let socket = socket.ok_or_else(|| io::Error::other("QEMU did not connect to it"))?;
    control.write_all(&SUCCESS)?;
    Ok(socket.into())
}

async fn relay(
    mut qemu: UnixStream,
    mut emulator: UnixStream,
    export: &str,
) -> Result<(), TpmError> {
    let mut store = Store {
        export,
        disk: None,
        sequence: None,
    };
    let mut saved = read_state()?;
    let mut buffer = vec![0; limits::MESSAGE_BYTES_MAX];
    // QEMU sends each command in one write. The size field comes from the guest, so it cannot delimit commands.
    while let Ok(len @ 1..) = qemu.read(&mut buffer).await {
        let response = execute(&mut emulator, &buffer[..len]).await;
        let response = response.map_err(TpmError::Emulator)?;
        let state = read_state()?;
        if let Some(changed) = state.as_ref().filter(|_| state != saved) {
            timeout(limits::SAVE_TIME, store.save(changed))
                .await
                .map_err(io::Error::from)?;
            saved = state;
        }
        if qemu.write_all(&response).await.is_err() {
            break;
        }
    }
    Ok(())
}

async fn execute(emulator: &mut UnixStream, command: &[u8]) -> io::Result<Vec<u8>> {
    // `swtpm` would wait for the rest of a short command, and takes the tag 0 for a protocol with different framing.
    if command.len() < HEADER || command.starts_with(&[0, 0]) {
        return Ok(WRONG_SIZE.to_vec());
    }
    emulator.write_all(command).await?;
    let mut response = vec![0; HEADER];
    emulator.read_exact(&mut response).await?;
    let size = u32::from_be_bytes([response[2], response[3], response[4], response[5]]) as usize;
    if !(HEADER..=limits::MESSAGE_BYTES_MAX).contains(&size) {
        return Err(io::Error::other(format!("invalid response size {size}")));
    }
    response.resize(size, 0);
    emulator.read_exact(&mut response[HEADER..]).await?;
    Ok(response)
}

/// The emulator's permanent state. `swtpm` replaces the file by renaming, before it responds.
fn read_state() -> Result<Option<Vec<u8>>, TpmError> {
    match std::fs::read(STATE_FILE) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some).map_err(TpmError::Emulator),
    }
}

/// The TPM disk. It is first read at the first change, because the source of a migration may write until then.
struct Store<'a> {
    export: &'a str,
    disk: Option<Disk>,
    sequence: Option<u64>,
}

impl Store<'_> {
    /// Repeats the write until it succeeds. A fenced node never succeeds, and the cluster stops its VM.
    async fn save(&mut self, state: &[u8]) {
        let mut logged = false;
        while let Err(error) = self.try_save(state).await {
            if !std::mem::replace(&mut logged, true) {
                tracing::warn!(%error, "cannot write to the TPM disk; retrying");
            }
            sleep(limits::RETRY_PAUSE).await;
        }
    }

    async fn try_save(&mut self, state: &[u8]) -> io::Result<()> {
        let mut disk = match self.disk.take() {
            Some(disk) => disk,
            None => Disk::connect(Path::new(DISK_SOCKET), self.export).await?,
        };
        let sequence = match self.sequence {
            Some(sequence) => sequence,
            None => *self.sequence.insert(SLOTS.load(&mut disk).await?.1),
        };
        SLOTS.save(&mut disk, sequence, state).await?;
        (self.disk, self.sequence) = (Some(disk), Some(sequence.wrapping_add(1)));
        Ok(())
    }
}
