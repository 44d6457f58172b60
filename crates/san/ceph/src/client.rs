//! A connection to a Ceph cluster.

use std::path::Path;
use std::sync::Arc;
use std::thread::available_parallelism;
use std::time::Duration;

use zeroize::Zeroizing;

use crate::calls::Calls;
use crate::config_file;
use crate::daemon::Daemon;
use crate::error::Error;
use crate::limits::CONNECT_TIMEOUT;
use crate::pool::Pool;
use crate::sys::{Cluster, Library};

/// These override ceph.conf and the monitors' configuration database.
const OPTIONS: [(&str, &str); 15] = [
    ("rbd_cache", "false"),
    ("rbd_non_blocking_aio", "true"),
    // A write's buffer is reused as soon as the write completes.
    ("rbd_disable_zero_copy_writes", "true"),
    // The caller blocklists first, with a longer expiry than librbd's.
    ("rbd_blocklist_on_break_lock", "false"),
    // A removed image stays in the trash until its last clone is removed.
    ("rbd_move_parent_to_trash_on_remove", "true"),
    // A write that timed out could still land after its retry.
    ("rados_osd_op_timeout", "0"),
    ("rados_mon_op_timeout", "10"),
    // The target limits I/O for each LUN. A common limit would let one slow pool stop the heartbeats.
    ("objecter_inflight_ops", "0"),
    ("objecter_inflight_op_bytes", "0"),
    // By default, a client that waits for a dead OSD asks for a new OSD map only after 10 to 15 s.
    ("objecter_tick_interval", "0.5"),
    ("objecter_timeout", "1"),
    ("admin_socket", ""),
    // librados logs a key that it cannot decode.
    ("log_file", ""),
    ("log_to_stderr", "false"),
    ("err_to_stderr", "false"),
];

/// These save processor time on each request. A release that lacks one of them works without it.
const TUNING: [(&str, &str); 7] = [
    // Without an admin socket or a log file, nothing can read the counters or the log in memory.
    ("perf", "false"),
    ("throttler_perf_counter", "false"),
    ("debug_ms", "0/0"),
    ("debug_objecter", "0/0"),
    ("debug_rados", "0/0"),
    ("debug_rbd", "0/0"),
    // The callers limit their requests, and thus the responses.
    ("ms_dispatch_throttle_bytes", "0"),
];

/// The sizes of Ceph's thread pools. Beyond half the cores, a further thread adds wake-ups and no throughput.
/// Setting them also overrides the monitors: librados aborts the process when they resize its pool.
const THREADS: [&str; 2] = ["ms_async_op_threads", "librados_thread_count"];

fn library() -> Result<&'static Library, Error> {
    Library::get().map_err(|reason| Error::Library { reason })
}

/// Loads librbd and returns the version of its interface, such as `1.16.0`.
pub fn library_version() -> Result<String, Error> {
    Ok(library()?.version())
}

/// One client instance of a Ceph cluster. All methods that return a `Result` block.
#[derive(Clone, Debug)]
pub struct Client {
    cluster: Arc<Cluster>,
    calls: Arc<Calls>,
    address: Arc<str>,
}

impl Client {
    /// Connects as `client.USER`. `key` is the base64 text of a cephx key; the default is ceph.conf's keyring.
    pub fn connect(conf: &Path, user: &str, key: Option<&[u8]>) -> Result<Self, Error> {
        let library = library()?;
        let (conf, user) = (conf.to_owned(), user.to_owned());
        let key = key.map(|key| Zeroizing::new(key.trim_ascii().to_vec()));
        let calls = Arc::new(Calls::default());
        let connecting = calls.spawn(move || {
            Ok(connect(
                library,
                &conf,
                &user,
                key.as_deref().map(Vec::as_slice),
            ))
        });
        let cluster = connecting.wait(CONNECT_TIMEOUT).map_err(connect_error)??;
        Ok(Self {
            address: cluster.address().map_err(connect_error)?.into(),
            cluster: Arc::new(cluster),
            calls,
        })
    }

    /// The address of this instance, as `IP:0/NONCE`.
    pub fn address(&self) -> String {
        self.address.to_string()
    }

    /// Blocklists another client instance. Call [`Client::wait_for_latest_map`] before relying on that.
    pub fn blocklist(&self, address: &str, expiry: Duration) -> Result<(), Error> {
        let (cluster, target) = (Arc::clone(&self.cluster), address.to_owned());
        let seconds = u32::try_from(expiry.as_secs()).unwrap_or(u32::MAX);
        let outcome = self.calls.run(move || cluster.blocklist(&target, seconds));
        outcome.map_err(|errno| Error::new(format!("blocklist Ceph client {address}"), errno))
    }

    /// Whether the user's capabilities allow blocklisting. Changes nothing.
    pub fn may_blocklist(&self) -> Result<bool, Error> {
        // A monitor checks the capabilities before it parses the address.
        const PROBE: &str = r#"{"prefix":"osd blocklist","blocklistop":"add","addr":"invalid/0"}"#;
        let cluster = Arc::clone(&self.cluster);
        match self.calls.run(move || cluster.command(PROBE)) {
            Ok(_) | Err(libc::EINVAL) => Ok(true),
            Err(libc::EACCES | libc::EPERM) => Ok(false),
            Err(errno) => Err(Error::new(
                "check the Ceph user's capabilities".to_owned(),
                errno,
            )),
        }
    }

    /// Runs a monitor command, given as JSON, and returns its output.
    pub fn query(&self, command: String) -> Result<Vec<u8>, Error> {
        let cluster = Arc::clone(&self.cluster);
        let outcome = self.calls.run(move || cluster.command(&command));
        outcome.map_err(|errno| Error::new("query the Ceph monitors".to_owned(), errno))
    }

    /// Runs an administrative command, given as JSON. An error has Ceph's explanation.
    pub fn administer(
        &self,
        to: Daemon,
        command: String,
        input: Vec<u8>,
    ) -> std::io::Result<Vec<u8>> {
        let (cluster, error) = (Arc::clone(&self.cluster), std::io::Error::from_raw_os_error);
        let outcome = self
            .calls
            .run(move || cluster.send(&to, &command, &input))
            .map_err(error)?;
        outcome.map_err(|(errno, text)| match text.trim() {
            "" => error(errno),
            text => std::io::Error::new(error(errno).kind(), text),
        })
    }

    /// Fetches the newest OSD map. An OSD then learns the current blocklist before it serves this client.
    pub fn wait_for_latest_map(&self) -> Result<(), Error> {
        let cluster = Arc::clone(&self.cluster);
        let outcome = self.calls.run(move || cluster.wait_for_latest_map());
        outcome.map_err(|errno| Error::new("fetch the OSD map".to_owned(), errno))
    }

    /// Opens a pool.
    pub fn pool(&self, name: &str) -> Result<Pool, Error> {
        let (cluster, pool) = (Arc::clone(&self.cluster), name.to_owned());
        match self.calls.run(move || cluster.open_pool(&pool)) {
            Ok(context) => Ok(Pool::new(context, Arc::clone(&self.calls), name)),
            Err(libc::ENOENT) => Err(Error::NoPool {
                pool: name.to_owned(),
            }),
            Err(errno) => Err(Error::new(format!("open Ceph pool {name}"), errno)),
        }
    }

    /// Fails all running and later calls with [`Error::Fenced`]. Submitted writes can still land until
    /// another client blocklists this one.
    pub fn abandon(&self) {
        self.calls.fence();
    }

    /// Whether the client was abandoned, or a call found it blocklisted.
    pub fn is_fenced(&self) -> bool {
        self.calls.is_fenced()
    }
}

fn connect_error(errno: i32) -> Error {
    Error::new("connect to the Ceph monitors".to_owned(), errno)
}

fn connect(
    library: &'static Library,
    conf: &Path,
    user: &str,
    key: Option<&[u8]>,
) -> Result<Cluster, Error> {
    let invalid = |reason: String| Error::Configuration {
        path: conf.to_owned(),
        reason,
    };
    let rejected = |reason| Error::Authentication {
        user: user.to_owned(),
        reason,
    };
    let cluster = Cluster::new(library, user).map_err(connect_error)?;
    config_file::load(&cluster, conf, key.is_none().then_some(user))
        .map_err(|error| invalid(error.to_string()))?;
    let set = |option: &str, value: &[u8]| {
        let failed = |errno| Error::new(format!("set the Ceph option {option}"), errno);
        cluster.set(option, value).map_err(failed)
    };
    for (option, value) in OPTIONS {
        set(option, value.as_bytes())?;
    }
    for (option, value) in TUNING {
        let _ = set(option, value.as_bytes());
    }
    let most = available_parallelism().map_or(usize::MAX, |cores| (cores.get() / 2).max(1));
    for option in THREADS {
        if let Ok(Ok(threads)) = cluster.get(option).map(|text| text.parse::<usize>()) {
            set(option, threads.min(most).to_string().as_bytes())?;
        }
    }
    set(
        "client_mount_timeout",
        CONNECT_TIMEOUT.as_secs().to_string().as_bytes(),
    )?;
    if let Some(key) = key {
        set("key", key)?;
    }

    match cluster.connect() {
        Ok(()) => Ok(cluster),
        Err(libc::EPERM | libc::EACCES) => Err(rejected(
            "the key is wrong or missing, or the user does not exist",
        )),
        Err(libc::ENOENT) if cluster.get("mon_host").is_ok_and(|hosts| hosts.is_empty()) => {
            Err(invalid("it names no monitors (mon_host)".to_owned()))
        }
        Err(libc::ENOENT | libc::EOPNOTSUPP) => Err(rejected("no key was found")),
        // In base64, the key type 2 becomes "Ag".
        Err(libc::EINVAL | libc::EIO) if key.is_some_and(|key| key.starts_with(b"Ag")) => {
            Err(rejected(
                "the key has the type aes256k, which needs librbd1 19.2.6, 20.2.4 or later. Install that, or run \
             `ceph mon set auth_allowed_ciphers aes,aes256k` and create the user with `--key-type aes`",
            ))
        }
        Err(libc::EINVAL | libc::EIO) => {
            Err(invalid("mon_host or the key is malformed".to_owned()))
        }
        Err(errno) => Err(connect_error(errno)),
    }
}
