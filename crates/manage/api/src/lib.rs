//! What is said on the management socket: the types of `/api/v1`, its errors, and a client.
//!
//! The service (`sanctumd`) answers these types, the command line (`sanctum`) and later the web
//! console speak them. Nothing here decides anything: no validation beyond the shape of a value, no
//! file, no server.
//!
//! | module | what it holds |
//! |---|---|
//! | [`config`] | the settings document's own words (portal, device, target ...), used as request bodies |
//! | [`view`] | what is answered: configured things together with their live state |
//! | [`request`] | bodies and query strings of requests that are not a settings type |
//! | [`mod@problem`] | the one error type, its codes and their HTTP statuses |
//! | [`initiator`] | what this host attaches, and its disks |
//! | [`branch`] | the branch cache |
//! | [`cluster`] | the failover cluster, and this host as others know it |
//! | [`machine`] | its virtual machines |
//! | [`people`] | who may come over the network, and how they sign in |
//! | [`operations`] | everything that the API does, in one table; the service asks it who may do what |
//! | [`openapi`] | that table and the types as an OpenAPI document |
//! | [`client`] | a typed client over the Unix socket |
//! | [`limits`] | how large and how long anything here may be |
//!
//! # Sketch
//!
//! One request is one HTTP/1.1 exchange with a JSON body on a Unix socket; a connection is reused
//! for the next. A change answers once it is both in force and stored ([`view::Applied`]), except
//! for work that takes long (reserving the space of an image): that answers at once with a
//! [`view::Task`], which is then polled. When the connection breaks between the request and its
//! answer, the change may have been made or not; the settings generation tells which, and a change
//! that carries [`request::Change::expect`] is safe to send again.

#![forbid(unsafe_code)]

use std::path::{Path, PathBuf};

pub mod alerts;
pub mod backup;
pub mod branch;
pub mod client;
pub mod cluster;
pub mod cluster_pools;
pub mod creation;
pub mod files;
pub mod gateway;
pub mod health;
pub mod history;
pub mod host_setup;
pub mod initiator;
pub mod limits;
pub mod lun;
pub mod machine;
pub mod maintenance;
pub mod openapi;
pub mod operations;
pub mod path;
pub mod people;
pub mod pools;
pub mod problem;
pub mod recovery;
pub mod request;
pub mod schedule;
pub mod secret;
pub mod sign_in;
pub mod site;
pub mod snapshot;
pub mod snapshot_export;
pub mod storage;
pub mod task;
pub mod view;
pub mod vm_backups;
pub mod vm_devices;
pub mod vm_images;

pub use client::{Client, ClientError, KnownBy, Line, Passed, Place};
pub use path::quoted;
pub use problem::{Code, Problem, Result};
pub use secret::Secret;
pub use trust::{Fingerprint, FingerprintError};

/// The settings document's own words.
pub mod config {
    pub use san_config::{
        AccessRule, AccessState, Action, Authentication, Backing, CacheMode, ChapAccount,
        ChapAlgorithm, Device, Drain, Isns, Lun, LunMapping, Naa, Portal, PortalGroup,
        Provisioning, Redirect, ReservationsBy, Target,
    };
}

/// Where every path of this version starts.
pub const PREFIX: &str = "/api/v1";

/// Where a socket is that a group is to reach: outside of the data directory, which is private.
pub const SHARED_SOCKET: &str = "/run/sanctum/api.sock";

/// The data directory when nothing else is said: `/var/lib/sanctum` for root, the user's own data
/// directory for others.
pub fn default_data_dir() -> PathBuf {
    if rustix::process::geteuid().is_root() {
        return PathBuf::from("/var/lib/sanctum");
    }
    let own = std::env::var_os("XDG_DATA_HOME")
        .map(PathBuf::from)
        .filter(|path| path.is_absolute());
    own.or_else(|| std::env::home_dir().map(|home| home.join(".local/share")))
        .map_or_else(
            || PathBuf::from("sanctum-data"),
            |base| base.join("sanctum"),
        )
}

/// Sockets of the units that Debian's packages install, one for each role.
const UNIT_SOCKETS: [&str; 4] = [
    "/run/sanctum/san/api.sock",
    "/run/sanctum/node/api.sock",
    "/run/sanctum/witness/api.sock",
    BRANCH_SOCKET,
];

/// That of the branch cache.
const BRANCH_SOCKET: &str = "/run/sanctum/branch/api.sock";

/// The user whom the unit of the branch cache has for itself, while it runs. Only root makes what lies there.
pub fn branch_user() -> Option<u32> {
    use std::os::unix::fs::MetadataExt as _;
    let place = Path::new(BRANCH_SOCKET).parent()?;
    Some(place.metadata().ok()?.uid())
}

/// The socket that a client tries for the branch cache: that of its unit; where it is not there, as for everything
/// else.
pub fn branch_socket() -> PathBuf {
    match Path::new(BRANCH_SOCKET) {
        unit if unit.exists() => unit.to_owned(),
        _ => default_socket(),
    }
}

/// The socket that a client tries when nothing else is said: that of the default data directory; where it is not there,
/// the shared one, or that of a unit.
pub fn default_socket() -> PathBuf {
    let own = default_data_dir().join(SOCKET_NAME);
    if own.exists() {
        return own;
    }
    let mut others = [SHARED_SOCKET].into_iter().chain(UNIT_SOCKETS);
    let there = others.find(|path| Path::new(path).exists());
    there.map_or(own, PathBuf::from)
}

/// Name of the socket inside a data directory.
pub const SOCKET_NAME: &str = "api.sock";
