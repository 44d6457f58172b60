//! Whether the processor's virtualization does its work here.
//!
//! `/dev/kvm` says little: in a machine that is virtual itself it may be there and be a thousand times too slow, or hang.
//! So where the processor says that it can run guests, a firmware of a few instructions counts to a hundred million and then
//! ends its QEMU. That takes a tenth of a second on a processor, and a minute where each instruction is made up by somebody.

use std::path::Path;
use std::process::Stdio;

use procfs::{CpuInfo, Current as _};
use tokio::process::Command;

use crate::limits;
use crate::setup::Accelerator;

/// Ends a program after a time, also where this process has ended before: a QEMU that hangs would keep a processor busy for
/// ever.
const TIMEOUT: &str = "/usr/bin/timeout";
const PRLIMIT: &str = "/usr/bin/prlimit";
/// The firmware's bytes; the processor begins 16 bytes before their end.
const SIZE: usize = 0x1_0000;
/// In 16-bit code: `mov ecx, 100000000`; `dec ecx`, `jnz` back to it; `mov dx, 0x501`, `mov al, 21`, `out dx, al`; `hlt`.
const COUNT: [u8; 18] = [
    0x66, 0xb9, 0x00, 0xe1, 0xf5, 0x05, 0x66, 0x49, 0x75, 0xfc, 0xba, 0x01, 0x05, 0xb0, 0x15, 0xee,
    0xf4, 0xf4,
];
/// Jumps to the first byte.
const START: [u8; 3] = [0xe9, 0x0d, 0x00];
/// What QEMU's port for this makes of 21.
const GOOD: i32 = 21 << 1 | 1;

fn firmware() -> Vec<u8> {
    let mut bytes = COUNT.to_vec();
    bytes.resize(SIZE - 16, 0xf4);
    bytes.extend(START);
    bytes.resize(SIZE, 0xf4);
    bytes
}

/// The groups that QEMU needs for `/dev/kvm`. `None` if the device is missing, or only root may use it.
#[must_use]
pub fn kvm_groups() -> Option<Vec<u32>> {
    crate::user::groups_for(Path::new("/dev/kvm"))
}

/// Whether the processor says that it can run guests.
fn is_capable() -> bool {
    let processors = CpuInfo::current().ok();
    let flags = processors.as_ref().and_then(|all| all.flags(0));
    flags.is_some_and(|flags| flags.contains(&"vmx") || flags.contains(&"svm"))
}

/// Tries it, with a QEMU of this path and a file in a directory that is there.
///
/// # Errors
/// The file cannot be written. Whatever else goes wrong says that virtualization is not to be used.
#[boxed::future]
pub async fn accelerator(program: &Path, directory: &Path) -> std::io::Result<Accelerator> {
    if !is_capable() || kvm_groups().is_none() {
        return Ok(Accelerator::Tcg);
    }
    let path = directory.join("trial.rom");
    tokio::fs::write(&path, firmware()).await?;
    let mut command = Command::new(TIMEOUT);
    command
        .arg("--signal=KILL")
        .arg(limits::TRIAL_TIME.as_secs_f64().to_string())
        .arg(PRLIMIT)
        .args([
            format!("--cpu={}", limits::TRIAL_CPU_TIME.as_secs()),
            "--core=0".to_owned(),
        ])
        .arg(program)
        .args(["-machine", "pc,accel=kvm", "-nodefaults", "-no-user-config"])
        .args(["-display", "none", "-m", "16", "-bios"])
        .arg(&path)
        .args(["-device", "isa-debug-exit,iobase=0x501,iosize=1"])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    let ended = command.status().await;
    tokio::fs::remove_file(&path).await?;
    match ended {
        Ok(status) if status.code() == Some(GOOD) => Ok(Accelerator::Kvm),
        _ => Ok(Accelerator::Tcg),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_firmware_begins_at_its_reset_vector() {
        let bytes = firmware();
        assert_eq!(bytes.len(), SIZE);
        let jump = i16::from_le_bytes([bytes[0xfff1], bytes[0xfff2]]);
        assert_eq!(0xfff3_u16.wrapping_add_signed(jump), 0);
    }
}
