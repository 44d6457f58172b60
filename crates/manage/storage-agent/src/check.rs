//! Checks that a host can join the storage.

use std::path::Path;

use api::{Result, problem};
use host_agent::tool;
use storage_rules::layout::MONITOR_PORT;
use user_text::size::show;

use crate::home::Home;
use crate::{cannot, daemons, disks, limits};

/// Refuses a host that lacks something, or that has another Ceph cluster.
pub(crate) fn check(home: &Home, is_server: bool) -> Result<()> {
    let mut missing = if is_server {
        vec!["ceph-mon", "ceph-osd", "ceph-mgr"]
    } else {
        vec!["ceph-mon"]
    };
    missing.retain(|program| !tool::exists(program));
    if !missing.is_empty() {
        return Err(
            problem!(Refused, "packages are missing: {}", missing.join(", ")).next(format!(
                "on that host, run `apt install --no-install-recommends {}`",
                missing.join(" ")
            )),
        );
    }
    if home.has("setup.json") || !daemons::created(home).is_empty() {
        return Err(problem!(Refused, "it still has the files of a replicated storage, in {}", home.0.display())
            .next("if the host was removed from that storage, run `sanctum storage forget` on it; after a cluster restore, run `sanctum storage recover`"));
    }
    if let Some(sign) = foreign_ceph() {
        return Err(
            problem!(Refused, "it is part of another Ceph cluster: {sign}")
                .next("use that cluster with `sanctum gateway create`, or remove it from the host"),
        );
    }
    let parent = home.0.parent().unwrap_or(&home.0);
    let space =
        rustix::fs::statvfs(parent).map_err(cannot(format!("inspect {}", parent.display())))?;
    if space.f_bavail * space.f_frsize < limits::MONITOR_BYTES_MIN
        || !disks::is_on_local_storage(parent)
    {
        return Err(problem!(
            Refused,
            "Ceph's monitor needs {} of free space on a local disk at {}",
            show(limits::MONITOR_BYTES_MIN),
            parent.display()
        )
        .next("free some space, or move the directory to a local SSD"));
    }
    Ok(())
}

fn foreign_ceph() -> Option<String> {
    let root = Path::new("/var/lib/ceph");
    // cephadm names a directory after the UUID of its cluster.
    let containers = tool::list(root)
        .into_iter()
        .filter(|path| path.file_name().is_some_and(|name| name.len() == 36));
    let mut found = ["mon", "osd", "mgr"]
        .into_iter()
        .flat_map(|kind| tool::list(&root.join(kind)))
        .chain(containers);
    let is_taken = || std::net::TcpListener::bind(("0.0.0.0", MONITOR_PORT)).is_err();
    found
        .next()
        .map(|path| format!("{} exists", path.display()))
        .or_else(|| is_taken().then(|| format!("TCP port {MONITOR_PORT} is in use")))
}
