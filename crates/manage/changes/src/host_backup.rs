//! The content of a host's configuration backup: the settings and selected files of the data directory.
//!
//! The cluster databases of a node and of a witness are left out, because an old copy of a voter must not vote again.

mod restore;

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use api::{Code, Problem, Secret};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Deserialize, Serialize};
use settings::backup::BackupError;

pub use restore::{finish_restore, restore};

/// Files that are saved if they exist.
const FILES: [&str; 6] = [
    "certificate.json",
    "health-mutes.json",
    "settings/policy.toml",
    "secrets/secrets.toml",
    "branch/server.key",
    "branch/certificate.pem",
];

/// Directories whose files are saved: users and tokens, the host key, and the sidecar files of physical disks.
const DIRECTORIES: [&str; 3] = ["people", "trust", "devices"];

/// The configuration of a host.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct HostBackup {
    /// The settings document.
    settings: String,
    /// Base64 content by path in the data directory.
    files: BTreeMap<String, Secret>,
}

impl HostBackup {
    /// Reads the configuration, and returns it with warnings. No settings change may run meanwhile. Waits for the disk.
    pub fn read(data_dir: &Path, settings: String) -> Result<(Self, Vec<String>), Problem> {
        let mut names = Vec::from(FILES.map(str::to_owned));
        for directory in DIRECTORIES {
            names.extend(list(data_dir, directory)?);
        }
        let (mut files, mut warnings) = (BTreeMap::new(), Vec::new());
        for name in names.into_iter().filter(|name| is_saved(name)) {
            let path = data_dir.join(&name);
            let content = match fs::read(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                content => content.map_err(failed("read", &path))?,
            };
            // Restoring such a sidecar file would erase the device again.
            if name.starts_with("devices/")
                && String::from_utf8_lossy(&content).contains("\"erasing\":")
            {
                warnings.push(format!(
                    "{name} is left out because its device is being erased; repeat the backup afterwards"
                ));
                continue;
            }
            files.insert(name, Secret::new(BASE64_STANDARD.encode(content)));
        }
        Ok((Self { settings, files }, warnings))
    }
}

/// Whether a path in the data directory belongs in a backup. A restore writes no other paths.
fn is_saved(name: &str) -> bool {
    let (directory, file) = name.split_once('/').unwrap_or_default();
    let is_data = [".json", ".toml", ".key", ".pem"]
        .iter()
        .any(|end| file.ends_with(end));
    FILES.contains(&name) || DIRECTORIES.contains(&directory) && is_data && !file.contains('/')
}

/// The entries of a subdirectory, as paths relative to `root`.
fn list(root: &Path, directory: &str) -> Result<Vec<String>, Problem> {
    let path = root.join(directory);
    let entries = match fs::read_dir(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(failed("read", &path))?,
    };
    let names = entries.map(|entry| Ok(format!("{directory}/{}", entry?.file_name().display())));
    names
        .collect::<io::Result<_>>()
        .map_err(failed("read", &path))
}

fn failed(action: &str, path: &Path) -> impl FnOnce(io::Error) -> Problem + use<> {
    let what = format!("cannot {action} {}", path.display());
    move |error| {
        Problem::new(Code::Internal, what)
            .detail(error.to_string())
            .next("check the data directory's disk, free space and permissions, then repeat the command")
    }
}

/// The problem that reports an unusable backup or passphrase.
pub fn problem(error: &BackupError) -> Problem {
    Problem::new(Code::InvalidRequest, error.to_string()).next(error.next_step())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_configuration_files_are_saved_and_restored() {
        assert!(is_saved("trust/host.key") && is_saved("settings/policy.toml"));
        for name in [
            "people/setup-secret",
            "trust/../x.key",
            "/x.key",
            "images/a.json",
            "trust/host.key.new",
        ] {
            assert!(!is_saved(name), "{name}");
        }
    }
}
