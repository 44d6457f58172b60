//! Finds the directories whose ACLs Samba keeps in a database, which only root can read.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::limits;

const MODULES: [&str; 2] = ["acl_tdb", "xattr_tdb"];
const DATABASES: [&str; 2] = ["/var/lib/samba/file_ntacls.tdb", "/var/lib/samba/xattr.tdb"];

/// Whether the directory at this absolute path without links is in such a share.
pub(super) fn hides_acls(directory: &Path) -> bool {
    static CACHE: Mutex<Option<(Instant, Arc<[PathBuf]>)>> = Mutex::new(None);
    let cached = CACHE.lock().clone();
    let recent = cached.filter(|(at, _)| at.elapsed() < limits::SAMBA_CONFIG_AGE_MAX);
    let (_, shares) = recent.unwrap_or_else(|| {
        // Samba's programs use the same variable.
        let file =
            std::env::var_os("SMB_CONF_PATH").unwrap_or_else(|| "/etc/samba/smb.conf".into());
        let has_database = DATABASES.iter().any(|path| Path::new(path).exists());
        let found = (Instant::now(), shares(file.as_ref(), has_database).into());
        CACHE.lock().insert(found).clone()
    });
    shares.iter().any(|share| directory.starts_with(share))
}

fn shares(file: &Path, has_database: bool) -> Vec<PathBuf> {
    let mut config = Config {
        section: "global".to_owned(),
        ..Config::default()
    };
    config.read(file);
    if config.is_incomplete && has_database {
        return vec!["/".into()];
    }
    let global = config.sections.remove("global").unwrap_or_default();
    let directory = |(name, share): (String, Section)| {
        share
            .uses_database
            .or(global.uses_database)?
            .then_some(())?;
        let path = share
            .path
            .or_else(|| global.path.clone())
            .or_else(|| (name == "homes").then(|| "/home".into()))?;
        let path = if path.starts_with("%H") {
            "/home".into()
        } else {
            path
        };
        // A variable such as %U can stand for any name.
        let fixed: PathBuf = path
            .iter()
            .take_while(|part| !part.as_encoded_bytes().contains(&b'%'))
            .collect();
        Some(fixed.canonicalize().unwrap_or(fixed))
    };
    config.sections.into_iter().filter_map(directory).collect()
}

#[derive(Clone, Default)]
struct Section {
    path: Option<PathBuf>,
    uses_database: Option<bool>,
}

#[derive(Default)]
struct Config {
    sections: BTreeMap<String, Section>,
    /// The section that is being read. It continues in an included file.
    section: String,
    files: usize,
    /// Some settings are unreadable, depend on the client, or are in Samba's registry.
    is_incomplete: bool,
}

impl Config {
    fn read(&mut self, file: &Path) {
        self.files += 1;
        let bytes = match std::fs::read(file) {
            Ok(bytes) if self.files <= limits::SAMBA_CONFIG_FILES_MAX => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return,
            _ => {
                self.is_incomplete = true;
                return;
            }
        };
        let mut line = String::new();
        for part in String::from_utf8_lossy(&bytes)
            .trim_start_matches('\u{feff}')
            .lines()
            .map(str::trim)
        {
            if line.is_empty() && part.starts_with(['#', ';']) {
                continue;
            }
            line.push_str(part.trim_end_matches('\\'));
            if !part.ends_with('\\') {
                self.apply(&std::mem::take(&mut line));
            }
        }
    }

    fn apply(&mut self, line: &str) {
        if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            self.section = name.trim().to_lowercase();
        }
        let section = self.sections.entry(self.section.clone()).or_default();
        let Some((key, value)) = line.split_once('=') else {
            return;
        };
        let value = value.trim().trim_matches('"');
        let lower = value.to_lowercase();
        match (
            key.to_lowercase().replace([' ', '\t'], "").as_str(),
            lower.as_str(),
        ) {
            ("path" | "directory", _) => section.path = (!value.is_empty()).then(|| value.into()),
            ("vfsobjects" | "vfsobject", _) => {
                section.uses_database = Some(MODULES.iter().any(|module| lower.contains(module)))
            }
            ("copy", name) => {
                let original = self.sections.get(name).cloned().unwrap_or_default();
                let section = self.sections.entry(self.section.clone()).or_default();
                section.path = section.path.take().or(original.path);
                section.uses_database = section.uses_database.or(original.uses_database);
            }
            ("include" | "configbackend", "registry")
            | ("registryshares", "yes" | "true" | "on" | "1") => self.is_incomplete = true,
            ("include" | "configfile", _) if value.contains('%') => self.is_incomplete = true,
            ("include" | "configfile", _) => self.read(value.as_ref()),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_with_a_database_are_found() {
        let directory = tempfile::tempdir().unwrap();
        let (file, other) = (
            directory.path().join("smb.conf"),
            directory.path().join("other"),
        );
        assert!(shares(&file, true).is_empty());
        std::fs::write(&other, "vfs objects = acl_xattr xattr_tdb").unwrap();
        let include = |file: &Path| format!("[a]\npath = /a\ninclude = {}", file.display());
        for (text, expected) in [
            ("[a]\npath = /a\n; vfs objects = acl_tdb", &[][..]),
            (
                "\u{feff}[A]\r\n# note \\\r\n VFS Objects = fruit \\\r\n acl_tdb\r\n\tPath=\"/a b\"\r\n",
                &["/a b"],
            ),
            (
                "[Global]\nvfs object = acl_tdb\n[a]\npath = /a/%U/x\n[b]\npath = /b\nvfs objects =",
                &["/a"],
            ),
            (
                "[a]\nvfs objects = acl_tdb\n[b]\npath = /b\ncopy = A",
                &["/b"],
            ),
            ("[a]\nvfs objects = acl_tdb\npath = %H/files", &["/home"]),
            (&include(&other), &["/a"]),
            (&include(&file), &["/"]),
            ("include = registry", &["/"]),
        ] {
            std::fs::write(&file, text).unwrap();
            assert_eq!(
                shares(&file, true),
                Vec::from_iter(expected.iter().map(PathBuf::from)),
                "{text}"
            );
        }
        assert!(shares(&file, false).is_empty());
    }
}
