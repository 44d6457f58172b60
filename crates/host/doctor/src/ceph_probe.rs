//! Tests a gateway's access to Ceph. It loads librados, so the process must end with [`exit`].

use std::path::Path;

pub use ceph::exit;

use crate::facts::CephAccess;

/// Connects, reads the group's table, and asks for the right to blocklist. Blocks.
///
/// # Errors
/// The first step that failed.
pub fn connect(
    conf: &Path,
    user: String,
    key: Option<&[u8]>,
    pool: String,
    group: &str,
) -> Result<CephAccess, ceph::Error> {
    let client = ceph::Client::connect(conf, &user, key)?;
    client
        .pool(&pool)?
        .read_map(&format!("sanctum.group.{group}"))?;
    Ok(match client.may_blocklist()? {
        true => CephAccess::Complete { user, pool },
        false => CephAccess::NoBlocklist { user },
    })
}
