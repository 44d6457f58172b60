//! The service as Debian's package installs it: for each role a unit, its user and its data directory.

use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// One unit.
#[derive(Debug)]
pub(crate) struct Unit {
    /// As `systemctl` takes it.
    pub(crate) name: String,
    pub(crate) data_dir: PathBuf,
    /// The management socket while it runs.
    pub(crate) socket: PathBuf,
    user: u32,
    group: u32,
}

impl Unit {
    /// That of a role, for root; `None` where it is not installed.
    pub(crate) fn of(role: &str) -> Option<Self> {
        if !rustix::process::geteuid().is_root() {
            return None;
        }
        Self::under(Path::new("/"), role)
    }

    fn under(root: &Path, role: &str) -> Option<Self> {
        let name = format!("sanctum-{role}");
        let file = root.join(format!("lib/systemd/system/{name}.service"));
        let data_dir = root.join("var/lib/sanctum").join(role);
        // Made by the package, for the unit's user.
        let owner = data_dir.metadata().ok().filter(|_| file.exists())?;
        Some(Self {
            name,
            data_dir,
            socket: root.join(format!("run/sanctum/{role}/api.sock")),
            user: owner.uid(),
            group: owner.gid(),
        })
    }

    /// Has a command run as the unit does.
    pub(crate) fn run_by(&self, command: &mut Command) {
        command.uid(self.user).gid(self.group).current_dir("/");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_where_the_package_is() {
        let root = tempfile::tempdir().unwrap();
        let make = |path: &str| std::fs::create_dir_all(root.path().join(path)).unwrap();
        make("lib/systemd/system");
        make("var/lib/sanctum/san");
        assert!(Unit::under(root.path(), "san").is_none());
        std::fs::write(
            root.path().join("lib/systemd/system/sanctum-san.service"),
            "",
        )
        .unwrap();
        let unit = Unit::under(root.path(), "san").unwrap();
        assert_eq!(unit.name, "sanctum-san");
        assert_eq!(unit.user, rustix::process::geteuid().as_raw());
        assert!(Unit::under(root.path(), "node").is_none());
    }
}
