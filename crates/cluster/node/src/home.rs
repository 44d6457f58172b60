//! What a member keeps on its disk: `CLUSTER/{voter.redb, member.json, keyring}` in a directory of its
//! own, the keyring on nodes alone.

use std::fs;
use std::path::{Path, PathBuf};

use cluster::model::{NodeWish, Sensitivity};
use consensus::{Identity, Store, StoreError};
use serde::{Deserialize, Serialize};
use trust::{Keyring, TrustError, files};

/// Why a member's files cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum HomeError {
    /// The files themselves.
    #[error(transparent)]
    Files(#[from] TrustError),
    /// The voter's store.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A folder cannot be listed or removed.
    #[error("cannot access {}: {source}", path.display())]
    Folder {
        /// Which.
        path: PathBuf,
        /// Why not.
        source: std::io::Error,
    },
    /// Its notes make no sense.
    #[error("{} is damaged: run `sanctum cluster forget` on this host, then add it to the cluster again", .0.display())]
    Damaged(PathBuf),
}

/// What has to be known before the voter runs.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Notes {
    /// From this every time derives.
    pub sensitivity: Sensitivity,
    /// Part of a node's initiator name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub membership: Option<cluster::initiators::MembershipId>,
}

const AFTER_BOOT: &str = "after-boot.json";

/// The files of one membership.
#[derive(Clone, Debug)]
pub struct Home {
    /// The cluster's identity: 32 hexadecimal digits.
    pub cluster: String,
    path: PathBuf,
}

impl Home {
    /// Those below `parent`: of a node at most one, of a witness one for each cluster.
    ///
    /// # Errors
    /// [`HomeError::Folder`]
    pub fn all(parent: &Path) -> Result<Vec<Self>, HomeError> {
        let failed = |source| HomeError::Folder {
            path: parent.to_owned(),
            source,
        };
        let entries = match fs::read_dir(parent) {
            Ok(entries) => entries,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(failed(error)),
        };
        let mut homes = Vec::new();
        for entry in entries {
            let path = entry.map_err(failed)?.path();
            let name = path
                .file_name()
                .and_then(|name| name.to_str())
                .map(ToOwned::to_owned);
            // One without notes was not made wholly.
            if let Some(cluster) = name
                && path.join("member.json").exists()
            {
                homes.push(Self { cluster, path });
            }
        }
        Ok(homes)
    }

    /// Makes one, in place of an earlier one of the same cluster.
    ///
    /// # Errors
    /// [`HomeError`]; nothing that counts is left then.
    pub fn create(
        parent: &Path,
        cluster: &str,
        identity: Identity,
        notes: Notes,
        keyring: Option<&Keyring>,
    ) -> Result<(Self, Store), HomeError> {
        let (home, store) = Self::prepare(parent, cluster, identity, keyring)?;
        home.note(notes)?;
        Ok((home, store))
    }

    /// Creates the files of a membership, which counts only after [`Self::note`].
    pub(crate) fn prepare(
        parent: &Path,
        cluster: &str,
        identity: Identity,
        keyring: Option<&Keyring>,
    ) -> Result<(Self, Store), HomeError> {
        let path = parent.join(cluster);
        let home = Self {
            cluster: cluster.to_owned(),
            path,
        };
        home.remove()?;
        files::make_directory(&home.path)?;
        if let Some(keyring) = keyring {
            keyring.save(&home.path.join("keyring"))?;
        }
        let store = Store::create(&home.store_path(), identity)?;
        Ok((home, store))
    }

    /// The voter's store.
    #[must_use]
    pub fn store_path(&self) -> PathBuf {
        self.path.join("voter.redb")
    }

    /// The file that exists once this node has learned that its cluster was restored elsewhere.
    pub(crate) fn superseded_path(&self) -> PathBuf {
        self.path.join("superseded.json")
    }

    /// What only nodes know.
    ///
    /// # Errors
    /// [`HomeError::Files`]
    pub fn keyring(&self) -> Result<Keyring, HomeError> {
        Ok(Keyring::load(&self.path.join("keyring"))?)
    }

    /// Its notes.
    ///
    /// # Errors
    /// [`HomeError`]
    pub fn notes(&self) -> Result<Notes, HomeError> {
        let path = self.path.join("member.json");
        let bytes = files::read(&path)?;
        serde_json::from_slice(&bytes).map_err(|_| HomeError::Damaged(path))
    }

    /// Changes its notes.
    ///
    /// # Errors
    /// [`HomeError::Files`]
    pub fn note(&self, notes: Notes) -> Result<(), HomeError> {
        // Plain words always have a JSON form.
        let bytes = serde_json::to_vec(&notes).unwrap_or_default();
        Ok(files::write(&self.path.join("member.json"), &bytes)?)
    }

    /// The state that the node returns to after a shutdown has drained it.
    pub(crate) fn wish_after_boot(&self) -> Option<NodeWish> {
        serde_json::from_slice(&files::read(&self.path.join(AFTER_BOOT)).ok()?).ok()?
    }

    pub(crate) fn set_wish_after_boot(&self, wish: Option<NodeWish>) -> Result<(), HomeError> {
        let bytes = serde_json::to_vec(&wish).unwrap_or_default();
        Ok(files::write(&self.path.join(AFTER_BOOT), &bytes)?)
    }

    /// Removes everything. What says that it is a membership goes first.
    ///
    /// # Errors
    /// [`HomeError::Folder`]
    pub fn remove(&self) -> Result<(), HomeError> {
        let gone = |result: std::io::Result<()>| match result {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            result => result.map_err(|source| HomeError::Folder {
                path: self.path.clone(),
                source,
            }),
        };
        gone(fs::remove_file(self.path.join("member.json")))?;
        gone(fs::remove_dir_all(&self.path))
    }
}
