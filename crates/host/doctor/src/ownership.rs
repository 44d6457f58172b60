//! Gives a directory to the user of an unprivileged service.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Component, Path};

use rustix::fs::{Mode, OFlags, mkdirat, openat};

/// The service's unit hides these directories, or root reads programs and settings from them.
const SYSTEM: [&str; 17] = [
    "/bin",
    "/boot",
    "/dev",
    "/etc",
    "/home",
    "/lib",
    "/lib64",
    "/proc",
    "/root",
    "/run",
    "/sbin",
    "/sys",
    "/tmp",
    "/usr",
    "/var/lib/sanctum/node",
    "/var/spool",
    "/var/tmp",
];

/// Creates the directory if it is missing, and makes `(user, group)` its owner. A directory of that user stays as it is.
///
/// # Errors
/// The directory belongs to the system, or has files of another user.
pub fn give_directory(path: &Path, owner: (u32, u32)) -> io::Result<()> {
    give(path, owner, &|real| outside(real, &SYSTEM))
}

/// Like [`give_directory`], for a request of the service itself: only below `/srv`, `/mnt` or `/media`.
///
/// # Errors
/// The directory is elsewhere, is a mount point of the host agent, or has files of another user.
pub fn give_storage_directory(path: &Path, owner: (u32, u32)) -> io::Result<()> {
    give(path, owner, &|real| {
        let is_below = |top: &&str| real.parent().is_some_and(|parent| parent.starts_with(top));
        match ["/srv", "/mnt", "/media"].iter().any(is_below) {
            true => outside(real, &["/srv/sanctum"]),
            false => Err(io::Error::other("it is not below /srv, /mnt or /media")),
        }
    })
}

fn outside(real: &Path, system: &[&str]) -> io::Result<()> {
    match system.iter().find(|system| real.starts_with(system)) {
        Some(system) => Err(io::Error::other(format!("{system} is a system directory"))),
        None => Ok(()),
    }
}

fn give(
    path: &Path,
    (user, group): (u32, u32),
    check: &dyn Fn(&Path) -> io::Result<()>,
) -> io::Result<()> {
    if !path.is_absolute() || path.components().any(|part| part == Component::ParentDir) {
        return Err(io::Error::other(
            "the path must be absolute and without `..`",
        ));
    }
    let existing = path
        .ancestors()
        .find(|ancestor| ancestor.exists())
        .unwrap_or(path);
    // The service may own a parent, and replace a directory with a link at any time.
    let (mut directory, rest) = (
        File::open(existing.join("."))?,
        path.strip_prefix(existing).unwrap_or(path),
    );
    let path_of =
        |directory: &File| Path::new("/proc/self/fd").join(directory.as_raw_fd().to_string());
    check(&fs::read_link(path_of(&directory))?.join(rest))?;
    for name in rest {
        mkdirat(&directory, name, Mode::from(0o755))?;
        directory = openat(
            &directory,
            name,
            OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC,
            Mode::empty(),
        )?
        .into();
    }
    let opened = path_of(&directory);
    if directory.metadata()?.uid() == user {
        return Ok(());
    }
    for entry in fs::read_dir(&opened)? {
        if entry?.file_name() != "lost+found" {
            return Err(io::Error::other(
                "it is not empty, and belongs to another user",
            ));
        }
    }
    fchown(&directory, Some(user), Some(group))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_directories_and_other_users_files_are_refused() {
        let root = tempfile::tempdir().unwrap();
        let (root, own) = (
            root.path().canonicalize().unwrap(),
            root.path().metadata().unwrap(),
        );
        let (system, other) = (root.join("etc"), (own.uid() + 1, own.gid()));
        fs::create_dir(&system).unwrap();
        std::os::unix::fs::symlink(&system, root.join("link")).unwrap();
        let refusal = |name: &str| {
            give(&root.join(name), other, &|real| {
                outside(real, &[system.to_str().unwrap()])
            })
            .unwrap_err()
            .to_string()
        };
        for name in ["etc", "etc/new", "link", "link/new"] {
            assert!(refusal(name).contains("system directory"), "{name}");
        }
        assert!(refusal("new/../etc").contains("`..`"));
        assert!(refusal("").contains("not empty"));
        assert_eq!(fs::read_dir(&system).unwrap().count(), 0);
        give(&root.join("a/b"), (own.uid(), own.gid()), &|_| Ok(())).unwrap();
        for path in ["/srv", "/srv/sanctum/pool", "/var/lib/dpkg/updates"] {
            assert!(
                give_storage_directory(path.as_ref(), other).is_err(),
                "{path}"
            );
        }
        assert!(root.join("a/b").is_dir());
    }
}
