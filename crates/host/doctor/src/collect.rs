//! Gathering facts. Nothing here judges, changes anything but a measuring file, or waits for ever.
//!
//! Files are read below a root that can be another one than `/`, so that tests bring their own
//! `/proc` and `/sys`. Commands run by themselves in a process group with a time bound. What may
//! hang in the kernel (a dead disk, a dead server) runs on a thread that is left behind.

mod clock;
mod command;
mod disk;
mod firewall;
mod machine;
mod names;
mod network;
mod path;
mod peers;
mod ports;
mod tools;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

pub(crate) use command::run;
pub(crate) use firewall::addressed_families;
pub use peers::{Way, way};

use crate::facts::{CephAccess, Fact, Facts};
use crate::limits;
use crate::wishes::{Role, Wishes};

/// Where files are read.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Roots {
    root: PathBuf,
}

impl Default for Roots {
    fn default() -> Self {
        Self::at("/")
    }
}

impl Roots {
    /// Another tree than `/`.
    pub fn at(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into() }
    }

    /// A path of the tree.
    pub fn path(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }

    /// A file of the tree, as text without blanks at its end, up to [`limits::FILE_BYTES_MAX`].
    ///
    /// # Errors
    /// It cannot be read: in words.
    pub fn text(&self, path: &str) -> Result<String, String> {
        read(&self.path(path)).map(|text| text.trim_end().to_owned())
    }
}

/// A file as text, up to a bound.
pub(crate) fn read(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(limits::FILE_BYTES_MAX).read_to_end(&mut bytes))
        .map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Now, on a clock that only goes forwards.
#[expect(
    clippy::disallowed_methods,
    reason = "collectors measure the real host; rules, which are tested, know no clock"
)]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Runs `work` on a thread of its own; one that does not come back is left behind.
///
/// # Errors
/// The work failed or timed out.
pub fn within<T: Send + 'static>(
    bound: Duration,
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    let (sender, receiver) = mpsc::sync_channel(1);
    thread::Builder::new()
        .name("doctor-fact".to_owned())
        .spawn(move || {
            // Nobody listens any more once the bound has passed.
            let _ = sender.send(work());
        })
        .map_err(|error| format!("cannot start a thread: {error}"))?;
    receiver
        .recv_timeout(bound)
        .unwrap_or_else(|_| Err(format!("timed out after {} s", bound.as_secs())))
}

/// Settings that rules look at.
const SETTINGS: [&str; 12] = [
    "fs.aio-max-nr",
    "fs.aio-nr",
    "kernel.io_uring_disabled",
    "net.ipv4.tcp_mtu_probing",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_sack",
    "net.ipv4.tcp_slow_start_after_idle",
    "net.ipv4.tcp_timestamps",
    "net.ipv4.tcp_window_scaling",
    "net.ipv4.tcp_wmem",
    "vm.overcommit_memory",
    "vm.swappiness",
];

/// What a command writes, where it succeeds within [`limits::COMMAND_TIME`].
///
/// # Errors
/// Not installed, cannot be started, failed, or over its time: in words.
pub fn told(words: &[&str]) -> Result<String, String> {
    run(words)?.wanted()
}

/// Runs the probe `command` as the owner of `data_dir`, and parses its output.
///
/// The probe must see the files that the service sees. It also must not run as root with a Ceph configuration that
/// the unprivileged service has chosen, because that configuration names libraries to load.
pub fn ceph_access(data_dir: &Path, command: &[&str]) -> Fact<CephAccess> {
    let probe = || {
        let owner = data_dir.metadata().map_err(|error| error.to_string())?;
        let (user, group) = (owner.uid().to_string(), owner.gid().to_string());
        let mut words = Vec::new();
        if owner.uid() != rustix::process::geteuid().as_raw() {
            words.extend(["setpriv", "--reuid", &user, "--regid", &group]);
            words.extend(["--init-groups", "--reset-env", "--no-new-privs"]);
        }
        words.extend(command);
        let output = command::run_within(&words, limits::CEPH_TIME + limits::COMMAND_TIME)?;
        serde_json::from_str(&output.wanted()?).map_err(|error| error.to_string())
    };
    Fact::from("connecting to Ceph", probe())
}

/// Gathers all facts of this host.
pub fn gather(roots: &Roots, wishes: &Wishes) -> Facts {
    let host = host_name(roots);
    let interfaces = network::interfaces(roots);
    thread::scope(|scope| {
        let peers = scope.spawn(|| peers::look(&interfaces, wishes));
        let doubled = scope.spawn(|| network::doubled(&interfaces));
        let storage = scope.spawn(|| disk::look(roots, wishes));
        let names = scope.spawn(|| names::look(roots, &host, &interfaces));
        let clock = scope.spawn(|| clock::look(roots));
        let tools = scope.spawn(|| tools::look(wishes.role));
        let (kernel, limits) = (machine::kernel(roots), machine::limits());
        let firewall = firewall::look(roots);
        Facts {
            host: host.clone(),
            kernel,
            limits,
            cpu: machine::cpu(roots),
            memory: machine::memory(roots),
            settings: settings(roots),
            ports: ports::look(roots, &wishes.ports),
            ceph: None,
            smb_port: match wishes.role {
                Role::Branch => ports::look(roots, &[445]).pop(),
                Role::San | Role::Node => None,
            },
            firewall,
            storage: storage.join().unwrap_or_else(|_| disk::broken(wishes)),
            names: names.join().unwrap_or_else(|_| names::broken()),
            clock: clock.join().unwrap_or_else(|_| broken("clock status")),
            tools: tools.join().unwrap_or_default(),
            installer: tools::installer(),
            daemons: tools::daemons(roots),
            doubled: doubled.join().unwrap_or_else(|_| broken("arping")),
            peers: peers.join().unwrap_or_default(),
            interfaces: interfaces.clone(),
        }
    })
}

fn broken<T>(how: &str) -> Fact<T> {
    Fact::unknown(
        how,
        "internal error in the data collector; please report this as a bug",
    )
}

fn host_name(roots: &Roots) -> String {
    roots
        .text("/proc/sys/kernel/hostname")
        .unwrap_or_else(|_| "this host".to_owned())
}

/// Where a setting lies.
pub(crate) fn setting_path(key: &str) -> String {
    format!("/proc/sys/{}", key.replace('.', "/"))
}

fn settings(roots: &Roots) -> BTreeMap<String, Fact<String>> {
    let one = |key: &str| {
        let path = setting_path(key);
        let text = roots.text(&path).map(|text| words(&text));
        (key.to_owned(), Fact::from(path, text))
    };
    SETTINGS.into_iter().map(one).collect()
}

/// Words with one blank between them: the kernel writes tabs.
pub(crate) fn words(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_read_below_the_root() {
        let place = tempfile::tempdir().unwrap();
        let directory = place.path().join("proc/sys/net/ipv4");
        std::fs::create_dir_all(&directory).unwrap();
        std::fs::write(directory.join("tcp_rmem"), "4096\t131072\t6291456\n").unwrap();
        let found = settings(&Roots::at(place.path()));
        let text = found["net.ipv4.tcp_rmem"].get();
        assert_eq!(text.map(String::as_str), Some("4096 131072 6291456"));
        assert_eq!(found["net.ipv4.tcp_sack"].get(), None);
    }

    #[test]
    fn what_does_not_come_back_is_left_behind() {
        let (keep, wait) = mpsc::sync_channel::<()>(1);
        let answer: Result<(), String> = within(Duration::from_millis(20), move || {
            wait.recv().map_err(|error| error.to_string())
        });
        assert!(answer.unwrap_err().contains("timed out"));
        drop(keep);
    }
}
