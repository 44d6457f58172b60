//! The content server's key, of which all identifiers and secrets of segments are made: where it comes from, and how it
//! is kept.

use std::path::Path;

use peerdist::ServerKey;

use crate::service::{Refused, unkept};

/// Its file, in the service's directory.
const FILE: &str = "server.key";

/// Where the server's key comes from.
pub enum NewKey {
    /// Chance.
    Random,
    /// A passphrase, as `netsh branchcache set key` takes it.
    Passphrase(String),
    /// A file that a server exported, and its passphrase.
    Exported(Vec<u8>, String),
}

impl std::fmt::Debug for NewKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("NewKey(…)")
    }
}

impl NewKey {
    pub(crate) fn make(self) -> Result<ServerKey, Refused> {
        let next = match &self {
            Self::Exported(..) => {
                "use a file written by `sanctum branch key export` and the passphrase that it was exported with"
            }
            Self::Passphrase(_) | Self::Random => "choose a long passphrase that is hard to guess",
        };
        let made = match self {
            Self::Random => ServerKey::new(rand::random::<[u8; 32]>().to_vec()),
            Self::Passphrase(text) => ServerKey::from_passphrase(&text),
            Self::Exported(file, passphrase) => ServerKey::import(&file, &passphrase),
        };
        made.map_err(|error| {
            Refused::new("cannot set the content server's key", next).because(error)
        })
    }
}

/// The key of a service's directory; one is made where there is none. Waits for the disk.
pub(crate) fn of(directory: &Path) -> Result<ServerKey, Refused> {
    let path = directory.join(FILE);
    match trust::files::read(&path) {
        Ok(key) => ServerKey::new(key.to_vec()).map_err(|error| unkept().because(error)),
        Err(error) if error.is_absence() => {
            tracing::info!(%error, "no content server key found; generating a random key");
            let key = NewKey::Random.make()?;
            keep(directory, &key)?;
            Ok(key)
        }
        Err(error) => Err(unkept().because(error)),
    }
}

/// Puts another key in its place. Waits for the disk.
pub(crate) fn keep(directory: &Path, key: &ServerKey) -> Result<(), Refused> {
    trust::files::write(&directory.join(FILE), key.expose())
        .map_err(|error| unkept().because(error))
}
