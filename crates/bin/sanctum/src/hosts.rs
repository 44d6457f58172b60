//! Other hosts that this user manages: where they are, what they are known by, and the token for each.
//!
//! `~/.config/sanctum/hosts.toml`, for its owner alone. Two commands that change it at once: the later one's
//! change stays.

pub(crate) mod behind;

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use api::{Client, Code, Fingerprint, KnownBy, Problem, Secret, problem};
use atomic_file::AtomicFile;
use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::{input, limits};

/// What this host is called where a host is named.
pub(crate) const HERE: &str = "local";

/// What all hosts that are known are called together.
pub(crate) const ALL: &str = "all";

/// The hosts that are known.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Hosts {
    /// The one that commands go to where none is said; none: this one.
    #[serde(default, rename = "use", skip_serializing_if = "Option::is_none")]
    pub(crate) chosen: Option<String>,
    /// All by their names.
    #[serde(default, rename = "host")]
    pub(crate) all: BTreeMap<String, Known>,
}

/// A host that is known.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Known {
    /// Name or address, with its port.
    pub(crate) address: String,
    /// Its key, unless an authority vouches for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) fingerprint: Option<Fingerprint>,
    /// File with the authorities that do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) authorities: Option<PathBuf>,
    /// For a cluster's address: the keys of the other nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) other_nodes: Vec<Fingerprint>,
    /// Groups that it belongs to, for what is done with many hosts at once.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) groups: Vec<String>,
    /// What this user shows there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) token: Option<Secret>,
}

impl Known {
    /// A client of its service.
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        let known_by = match (&self.fingerprint, &self.authorities) {
            (Some(key), _) => KnownBy::AnyKey([&[*key], &self.other_nodes[..]].concat()),
            (None, Some(file)) => KnownBy::Authorities(file.clone()),
            (None, None) => {
                return Err(problem!(
                    Refused,
                    "cannot verify host {}: no fingerprint or CA file is stored",
                    self.address
                )
                .next("add the host again with `sanctum host add`")
                .into());
            }
        };
        Ok(Client::remote(
            &self.address,
            &known_by,
            self.token.as_ref(),
        )?)
    }
}

impl Hosts {
    /// Reads them; none where there is no file, or no home to look in.
    pub(crate) fn load() -> Result<Self, Failure> {
        place().map_or_else(|| Ok(Self::default()), |file| Self::load_from(&file))
    }

    fn load_from(file: &Path) -> Result<Self, Failure> {
        let failed = |error: &io::Error| {
            Failure::local(
                format!("cannot read the host list {}", file.display()),
                error,
            )
        };
        let opened = match std::fs::File::open(file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            opened => opened.map_err(|error| failed(&error))?,
        };
        let mode = opened
            .metadata()
            .map_err(|error| failed(&error))?
            .permissions()
            .mode();
        if mode & 0o077 != 0 {
            let what = format!(
                "{} contains API tokens and is accessible to other users",
                file.display()
            );
            let next = format!(
                "run `chmod 600 {}`, and replace any token that may have been read",
                api::quoted(file)
            );
            return Err(Problem::new(Code::Refused, what).next(next).into());
        }
        let text = user_text::read(opened, limits::HOSTS_BYTES_MAX)
            .map_err(|error| input::unreadable(&file.display().to_string(), error))?;
        toml::from_str(&text).map_err(|error| {
            let what = format!("the host list {} is invalid", file.display());
            // The whole message would repeat the line, which may hold a token.
            let problem = Problem::new(Code::InvalidSettings, what).detail(error.message());
            problem
                .next("correct the file, or delete it and add the hosts again with `sanctum host add`")
                .into()
        })
    }

    /// Writes them, all or nothing.
    pub(crate) fn save(&self) -> Result<(), Failure> {
        let file = place().ok_or_else(|| {
            let what = "cannot save the host list: this user has no home directory";
            Failure::usage(what, "set HOME or XDG_CONFIG_HOME")
        })?;
        self.save_to(&file)
    }

    fn save_to(&self, file: &Path) -> Result<(), Failure> {
        let failed = |error: &io::Error| {
            Failure::local(
                format!("cannot write the host list {}", file.display()),
                error,
            )
        };
        let text =
            toml::to_string_pretty(self).map_err(|error| failed(&io::Error::other(error)))?;
        let directory = file.parent().unwrap_or_else(|| Path::new("."));
        let write = || {
            std::fs::DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(directory)?;
            // Mode 0600; two commands may write at once.
            Ok(AtomicFile::new(file)
                .unique_temporary()
                .write(text.as_bytes())?)
        };
        write().map_err(|error: io::Error| failed(&error))
    }

    /// One by its name.
    pub(crate) fn named(&self, name: &str) -> Result<&Known, Failure> {
        self.all.get(name).ok_or_else(|| {
            problem!(NotFound, "unknown host {name}")
                .next("list hosts with `sanctum host list`, or add one with `sanctum host add`")
                .into()
        })
    }
}

impl Hosts {
    /// The hosts that names stand for, each once: hosts, groups, all, this one.
    pub(crate) fn chosen_by(&self, names: &[String]) -> Result<Vec<String>, Failure> {
        let mut chosen: Vec<String> = Vec::new();
        for name in names {
            let before = chosen.len();
            let stands_for = |(host, known): (&String, &Known)| {
                name == ALL || name == host || known.groups.contains(name)
            };
            let hosts = self.all.iter().filter(|host| stands_for(*host));
            let hosts = hosts.map(|(host, _)| host.clone());
            let here = (name == HERE).then(|| HERE.to_owned());
            let mut found = false;
            for host in here.into_iter().chain(hosts) {
                found = true;
                if !chosen[..before].contains(&host) {
                    chosen.push(host);
                }
            }
            if !found {
                let what = format!("unknown host or group {name}");
                let next = "list hosts with `sanctum host list`, or define a group with `sanctum host group HOST GROUP`";
                return Err(Problem::new(Code::NotFound, what).next(next).into());
            }
        }
        Ok(chosen)
    }

    /// Refuses a name that stands for something else already, so that one name never means two things.
    pub(crate) fn is_free(&self, name: &str, as_group: bool) -> Result<(), Failure> {
        let taken = match as_group {
            true => self.all.contains_key(name),
            false => self
                .all
                .values()
                .any(|known| known.groups.iter().any(|group| group == name)),
        };
        if !taken {
            return Ok(());
        }
        let other = if as_group { "host" } else { "group" };
        Err(
            problem!(AlreadyExists, "a {other} named {name} already exists")
                .next("choose another name")
                .into(),
        )
    }
}

fn place() -> Option<PathBuf> {
    let given = std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from);
    let given = given.filter(|path| path.is_absolute());
    let base = given.or_else(|| std::env::home_dir().map(|home| home.join(".config")));
    Some(base?.join("sanctum/hosts.toml"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_saved_is_loaded_and_for_its_owner_alone() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("sanctum/hosts.toml");
        assert!(Hosts::load_from(&file).unwrap().all.is_empty());
        let mut hosts = Hosts::default();
        let known = Known {
            address: "10.0.0.5:7260".to_owned(),
            fingerprint: Some("ab".repeat(32).parse().unwrap()),
            other_nodes: Vec::new(),
            authorities: None,
            groups: vec!["north".to_owned()],
            token: Some(Secret::new("a token")),
        };
        hosts.all.insert("branch".to_owned(), known);
        hosts.chosen = Some("branch".to_owned());
        hosts.save_to(&file).unwrap();
        let loaded = Hosts::load_from(&file).unwrap();
        assert_eq!(loaded.named("branch").unwrap().address, "10.0.0.5:7260");
        assert!(loaded.named("other").is_err());
        std::fs::set_permissions(&file, PermissionsExt::from_mode(0o640)).unwrap();
        let failure = Hosts::load_from(&file).unwrap_err();
        assert!(
            failure.problem.next_step.contains("chmod 600"),
            "{failure:?}"
        );
    }

    #[test]
    fn a_damaged_file_tells_no_token() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("hosts.toml");
        std::fs::write(&file, "[host.a]\naddress = 1\ntoken = \"8675309\"\n").unwrap();
        std::fs::set_permissions(&file, PermissionsExt::from_mode(0o600)).unwrap();
        let failure = Hosts::load_from(&file).unwrap_err();
        assert!(!format!("{failure:?}").contains("8675309"), "{failure:?}");
    }
}
