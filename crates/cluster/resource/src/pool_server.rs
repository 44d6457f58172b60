//! The SAN service of a pool on an array: `sanctumd pool-server`.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use cluster::Place;
use cluster::array_pool::{ALIVE_FILE, WATCHDOG};
use rustix::fs::{Mode, OFlags};
use rustix::time::{ClockId, clock_gettime};

use crate::host::Shared;
use crate::until::until;
use crate::{Host, Orders, Trouble, program};

impl Host {
    /// The runtime directory of a role's SAN.
    #[must_use]
    pub fn pool_server_directory(&self, role: &str) -> PathBuf {
        run_directory(&self.0, role)
    }
}

fn run_directory(host: &Shared, role: &str) -> PathBuf {
    host.directory.join("pools").join(role)
}

/// Returns when the service is ready, because the roles of the pool start then.
pub(crate) async fn start(
    host: &Shared,
    orders: &Orders,
    directory: &Path,
    address: IpAddr,
) -> Result<(), Trouble> {
    let (place, family) = (&orders.place, host.family(&orders.place));
    let run = run_directory(host, &place.role);
    // The service first writes this file when it listens on all its ports.
    let alive = run.join(ALIVE_FILE);
    if !family.is_alive() {
        family.kill().await?;
        let _ = std::fs::remove_file(&alive);
        let mut command = family.command(&host.disks.program);
        command
            .args(["pool-server", &place.role, &address.to_string()])
            .args([directory, &run]);
        family.start(command, &host.log(place))?;
    }
    let has_settled = until(orders.patience, || alive.exists() || !family.is_alive()).await;
    program::alive(host, place)?;
    has_settled.then_some(()).ok_or_else(|| Trouble::Gone {
        said: "the service has not opened the pool in time".to_owned(),
    })
}

/// Fails if the service has ended or hangs.
pub(crate) fn look(host: &Shared, place: &Place) -> Result<(), Trouble> {
    program::alive(host, place)?;
    let file = run_directory(host, &place.role).join(ALIVE_FILE);
    match hangs(&file, clock_gettime(ClockId::Monotonic).tv_sec) {
        true => Err(Trouble::Gone {
            said: format!("the service has not responded for {} s", WATCHDOG.as_secs()),
        }),
        false => Ok(()),
    }
}

/// The file belongs to the service's user, so this follows no link and does not block.
fn hangs(file: &Path, now: i64) -> bool {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let mut bytes = [0; 8];
    let read = rustix::fs::open(file, flags, Mode::empty())
        .and_then(|it| rustix::io::read(it, &mut bytes));
    let age = now.saturating_sub(i64::from_be_bytes(bytes));
    read == Ok(bytes.len()) && age > WATCHDOG.as_secs().cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_hangs_when_its_last_sign_of_life_is_old() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join(ALIVE_FILE);
        assert!(!hangs(&file, 1000));
        std::fs::write(&file, 1000_i64.to_be_bytes()).unwrap();
        assert!(!hangs(&file, 1060) && hangs(&file, 1061));
    }
}
