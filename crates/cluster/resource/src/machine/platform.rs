//! A VM's firmware and TPM, and the confinement of its processes.

use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};

use cluster::machine::Firmware;
use vm::tpm::{self, TpmError};
use vm::user::prlimit_arguments;
use vm::{Uefi, firmware};

use super::Guest;
use crate::host::Shared;
use crate::{Trouble, tool};

impl Guest<'_> {
    /// A command that runs as the VM's user, in its directory and control group.
    pub(super) fn confined(
        self,
        host: &Shared,
        program: &Path,
        groups: &[u32],
    ) -> Result<Command, Trouble> {
        let mut command = host
            .family(self.place)
            .command(&tool::find("prlimit", "util-linux")?);
        command
            .args(prlimit_arguments())
            .arg(tool::find("setpriv", "util-linux")?);
        command.args(self.user().setpriv_arguments(groups));
        command.arg(program).current_dir(self.directory(host));
        Ok(command)
    }

    /// Prepares the firmware of a UEFI VM.
    pub(super) async fn uefi(self, host: &Shared, incoming: bool) -> Result<Option<Uefi>, Trouble> {
        if self.machine.firmware == Firmware::Bios {
            return Ok(None);
        }
        let directory = self.directory(host);
        let disk = self.machine.variables.as_ref();
        let disk = disk.map(|on| self.disk(host, &directory, on, "variables.sock".to_owned()));
        let uefi = firmware::prepare(self.machine, &directory, disk.transpose()?, incoming);
        Ok(Some(uefi.await?))
    }

    /// Starts the TPM if the VM has one. Returns QEMU's standard input, which is the TPM's control channel.
    pub(super) async fn start_tpm(self, host: &Shared, incoming: bool) -> Result<Stdio, Trouble> {
        let Some(on) = &self.machine.tpm else {
            return Ok(Stdio::null());
        };
        tool::find("swtpm", "swtpm")?;
        let directory = self.directory(host);
        let disk = self.disk(host, &directory, on, tpm::DISK_SOCKET.to_owned())?;
        tpm::prepare(&directory, &disk.export, incoming).await?;
        let (qemu, relay) = UnixStream::pair().map_err(TpmError::Emulator)?;
        let mut command = self.confined(host, &host.disks.program, &[])?;
        command
            .args(["tpm", "--", &disk.export])
            .stdin(OwnedFd::from(relay));
        host.family(self.place)
            .start_companion(command, &host.log(self.place))?;
        Ok(OwnedFd::from(qemu).into())
    }

    /// QEMU cannot reconnect to a TPM, so a VM whose TPM has stopped must restart.
    pub(super) fn check_tpm(self, host: &Shared) -> Result<(), Trouble> {
        match host.family(self.place).companion() {
            Some(relay) if !relay.is_alive() => Err(TpmError::Stopped.into()),
            _ => Ok(()),
        }
    }
}
