//! A pool on a LUN of another vendor's array.
//!
//! A role mounts the LUN, and runs a SAN service whose settings, keys and images are all on it. To the rest of the cluster,
//! that is a SAN whose host reboots quickly. Its cluster disk, its role and its helper have the same name.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ipnet::IpNet;

use crate::model::{Kind, NodeWish, Order, Priority, Resource, Role, Threshold, Wish};
use crate::state::{Standing, State};

/// The subdirectory of the file system that holds the pool's images.
pub const IMAGES: &str = "disks";
/// The file system of a pool.
pub const FORMAT: &str = "xfs";
/// The file in the service's runtime directory that holds the monotonic time of its last sign of life, in seconds (64 bits, big-endian).
pub const ALIVE_FILE: &str = "alive";
/// The service has failed if it shows no sign of life for this long. Waiting for the LUN does not count.
pub const WATCHDOG: Duration = Duration::from_mins(1);
/// Creating or replaying the largest XFS log moves 2 GiB.
const MOUNT_SECONDS: u32 = 300;

/// The name of a pool's cluster disk, role and SAN.
#[must_use]
pub fn server_name(pool: &str) -> String {
    format!("pool-{pool}")
}

/// Where the owner mounts the LUN.
#[must_use]
pub fn mount_point(server: &str) -> PathBuf {
    Path::new("/srv/sanctum").join(server)
}

/// The role that serves a pool.
#[must_use]
pub fn role(server: &str, net: IpNet) -> Role {
    let (directory, address, prefix) = (mount_point(server), net.addr(), net.prefix_len());
    let file_system = Resource {
        patience: MOUNT_SECONDS,
        ..Resource::new(Kind::FileSystem {
            on: "disk".to_owned(),
            mount: directory.clone(),
            format: Some(FORMAT.to_owned()),
            // A fenced mount can linger in the kernel, and must not keep the role from this node.
            options: "noatime,noexec,nouuid".to_owned(),
        })
    };
    let disk = server.to_owned();
    let service = Resource::new(Kind::PoolServer { directory, address });
    let resources = [
        ("address", Resource::new(Kind::Address { address, prefix })),
        ("disk", Resource::new(Kind::Disk { disk })),
        ("files", file_system),
        ("service", service.after(&["address", "files"])),
    ];
    Role {
        resources: resources.map(|(name, it)| (name.to_owned(), it)).into(),
        priority: Priority::High,
        // Every VM of the pool waits for it, so the cluster never gives up.
        moves: Threshold {
            count: u32::MAX,
            ..Threshold::default()
        },
        ..Role::default()
    }
}

impl Role {
    /// The address at which the role serves a pool.
    #[must_use]
    pub fn pool_address(&self) -> Option<IpAddr> {
        self.resources.values().find_map(|it| match it.kind {
            Kind::PoolServer { address, .. } => Some(address),
            _ => None,
        })
    }
}

impl State {
    /// Whether the role or SAN of this name serves a pool on an array.
    #[must_use]
    pub fn is_pool_server(&self, name: &str) -> bool {
        let standing = self.roles.get(name);
        standing.is_some_and(|it| it.role.pool_address().is_some())
    }

    /// The roles that serve the disks of a role.
    pub(crate) fn pool_servers_of(&self, role: &Role) -> BTreeSet<&String> {
        let sans = role.resources.values().filter_map(|it| match &it.kind {
            Kind::Disk { disk } => self.disks.get(disk)?.gate.as_ref(),
            _ => None,
        });
        sans.filter(|san| self.is_pool_server(san)).collect()
    }

    /// The running roles that have disks in the pool of the role `server`.
    pub(crate) fn pool_users<'a>(
        &'a self,
        server: &'a str,
    ) -> impl Iterator<Item = (&'a String, &'a Standing)> {
        let roles = self.is_pool_server(server).then_some(&self.roles);
        roles.into_iter().flatten().filter(move |(_, user)| {
            user.can_stop()
                && self
                    .pool_servers_of(&user.role)
                    .iter()
                    .any(|it| *it == server)
        })
    }

    /// Whether a role that is about to stop needs the pool of the role `server` to shut down cleanly.
    #[must_use]
    pub fn pool_must_wait(&self, server: &str) -> bool {
        let is_drained = |node| {
            self.nodes
                .get(node)
                .is_some_and(|it| it.wish == NodeWish::Drained)
        };
        self.pool_users(server).any(|(name, user)| {
            let leaves = user
                .at
                .iter()
                .any(|at| at.order == Order::Stop || is_drained(&at.node));
            leaves || user.role.wish == Wish::Offline || self.must_stop(name)
        })
    }
}
