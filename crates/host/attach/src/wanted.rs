//! What an attach process is told: its file, without secrets, and what is handed in beside it.

use std::fs::File;
use std::io::{self, Read};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use initiator::{Attach, Chap, Isid, Login, Portal, Wish};
use iscsi::initiator::Secret;
use serde::{Deserialize, Serialize};
use zeroize::Zeroize;

use crate::config::{Attachment, Config, Digest, Way};
use crate::limits;
use crate::owner::Owner;

/// Name of the file in an attachment's directory.
pub const FILE: &str = "attachment.json";

/// Version of the file and of what is handed in.
pub const VERSION: u32 = 1;

/// What an attach process attaches.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Wanted {
    /// [`VERSION`].
    pub version: u32,
    /// Its id.
    pub id: String,
    /// InitiatorName.
    pub initiator: String,
    /// The consumer's ISID, twelve hexadecimal digits.
    pub isid: String,
    /// TargetName.
    pub target: String,
    /// The LUN's number.
    pub lun: u16,
    /// Portals, one path each.
    pub portals: Vec<SocketAddr>,
    /// CHAP_N of this host.
    pub user: Option<String>,
    /// CHAP_N that the target has to give.
    pub mutual_user: Option<String>,
    /// Digest of headers.
    pub header_digest: Digest,
    /// Digest of data.
    pub data_digest: Digest,
    /// How it becomes a block device; never [`Way::Auto`].
    pub way: Way,
    /// How long I/O waits without a path, in seconds; 0 is for ever.
    pub patience: u32,
    /// What the unit has to be.
    pub identity: Option<String>,
    /// Of a cluster disk: who claims it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Owner>,
    /// Another host still writes the disk: it can be read here, and is claimed when the service says so.
    #[serde(default)]
    pub arrives: bool,
    /// Its SAN lets nobody write but whom the cluster names there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub gated: bool,
    /// See [`Claim::read_only`](crate::owned::Claim::read_only).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
    /// See [`Claim::temporary`](crate::owned::Claim::temporary).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub temporary: bool,
}

impl Wanted {
    /// What the settings say of an attachment; `way` is the one that was chosen.
    #[must_use]
    pub fn new(config: &Config, at: &Attachment, initiator: &str, way: Way) -> Self {
        let user = |name: &Option<String>| {
            let account = config.account(name.as_deref()?)?;
            Some(account.user.clone())
        };
        Self {
            version: VERSION,
            id: at.id.clone(),
            initiator: initiator.to_owned(),
            isid: isid(initiator, &at.target, at.lun).to_string(),
            target: at.target.clone(),
            lun: at.lun,
            portals: at.portals.clone(),
            user: user(&at.proof.account),
            mutual_user: user(&at.proof.mutual),
            header_digest: at.header_digest,
            data_digest: at.data_digest,
            way,
            patience: at.patience,
            identity: at.identity.clone(),
            owner: None,
            arrives: false,
            gated: false,
            read_only: false,
            temporary: false,
        }
    }

    /// Whether this is the same unit, reached by the same initiator port: only then may one process
    /// take over what another has left.
    #[must_use]
    pub fn is_same_unit(&self, other: &Self) -> bool {
        let identities = self.identity.as_ref().zip(other.identity.as_ref());
        self.initiator.eq_ignore_ascii_case(&other.initiator)
            && self.isid == other.isid
            && self.target.eq_ignore_ascii_case(&other.target)
            && self.lun == other.lun
            && identities.is_none_or(|(one, two)| one == two)
    }

    /// Writes the file in its directory: whole or not at all.
    ///
    /// # Errors
    /// The disk's.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        let text = serde_json::to_vec_pretty(self).map_err(io::Error::other)?;
        Ok(atomic_file::write(&directory.join(FILE), &text)?)
    }

    /// Reads the file.
    ///
    /// # Errors
    /// It is not there, or not one of ours.
    pub fn read(directory: &Path) -> io::Result<Self> {
        let path: PathBuf = directory.join(FILE);
        let mut text = Vec::new();
        let mut file = File::open(&path)?.take(limits::ATTACHMENT_FILE_BYTES_MAX);
        file.read_to_end(&mut text)?;
        let wanted: Self = serde_json::from_slice(&text).map_err(io::Error::other)?;
        if wanted.version == VERSION {
            return Ok(wanted);
        }
        let what = format!(
            "unsupported version {} from another release",
            wanted.version
        );
        Err(io::Error::other(what))
    }

    /// What the initiator is asked for.
    ///
    /// # Errors
    /// The ISID, or a secret that belongs to the account, is missing.
    pub(crate) fn attach(&self, secrets: &Secrets) -> Result<Attach, String> {
        let isid: Isid = self.isid.parse().map_err(|error| format!("{error}"))?;
        let portals: Vec<Portal> = self.portals.iter().copied().map(Portal::from).collect();
        let mut login = Login::new(&self.initiator, &self.target, portals, isid);
        login.header_digest = wish(self.header_digest);
        login.data_digest = wish(self.data_digest);
        login.chap = chap(self.user.as_deref(), self.mutual_user.as_deref(), secrets)?;
        let mut attach = Attach::new(login, self.lun);
        attach.identity.clone_from(&self.identity);
        attach.patience = match self.patience {
            0 => None,
            seconds => Some(Duration::from_secs(seconds.into())),
        };
        Ok(attach)
    }
}

/// The ISID of this host for a LUN: the same whenever it is attached, so that the SAN knows its
/// nexus again.
#[must_use]
pub fn isid(initiator: &str, target: &str, lun: u16) -> Isid {
    Isid::from_seed(format!("{initiator}\n{}\n{lun}", target.to_lowercase()).as_bytes())
}

/// Secrets for an attach process. They travel over an inherited socket alone.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Secrets {
    /// Of the account that this host proves itself with.
    pub secret: Option<String>,
    /// Of the account that the target proves itself with.
    pub mutual: Option<String>,
}

impl Drop for Secrets {
    fn drop(&mut self) {
        self.secret.zeroize();
        self.mutual.zeroize();
    }
}

impl std::fmt::Debug for Secrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secrets(…)")
    }
}

/// How this host proves itself, and the target to it.
///
/// # Errors
/// A secret is missing.
pub fn chap(
    user: Option<&str>,
    mutual_user: Option<&str>,
    secrets: &Secrets,
) -> Result<Option<Chap>, String> {
    let Some(user) = user else { return Ok(None) };
    let missing = |user: &str| format!("the secret of CHAP account {user} is missing");
    let secret = secrets.secret.as_deref().ok_or_else(|| missing(user))?;
    let mutual = match mutual_user {
        Some(user) => {
            let secret = secrets.mutual.as_deref().ok_or_else(|| missing(user))?;
            Some((
                Some(user.to_owned()),
                Secret::new(secret.as_bytes().to_vec()),
            ))
        }
        None => None,
    };
    Ok(Some(Chap {
        user: user.to_owned(),
        secret: Secret::new(secret.as_bytes().to_vec()),
        algorithms: Vec::new(),
        mutual,
    }))
}

/// As the initiator names it.
#[must_use]
pub const fn wish(digest: Digest) -> Wish {
    match digest {
        Digest::Avoid => Wish::Avoid,
        Digest::Prefer => Wish::Prefer,
        Digest::Require => Wish::Require,
    }
}

/// What is handed in to an attach process at its start, over the socket that is its standard
/// input: one message, with the predecessor's FUSE device if there is one.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct HandIn {
    pub(crate) version: u32,
    pub(crate) secrets: Secrets,
    pub(crate) fuse: Option<export::fuse::State>,
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn the_file_reads_back_and_is_private() {
        let dir = tempfile::tempdir().unwrap();
        let mut at = Attachment::new("d", "iqn.2026-11.a:d", 3);
        at.portals = vec!["10.0.0.1:3260".parse().unwrap()];
        let wanted = Wanted::new(&Config::default(), &at, "iqn.2026-11.b:h", Way::Fuse);
        wanted.write(dir.path()).unwrap();
        assert_eq!(Wanted::read(dir.path()).unwrap(), wanted);
        let mode = dir
            .path()
            .join(FILE)
            .metadata()
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);
        let attach = wanted.attach(&Secrets::default()).unwrap();
        assert_eq!((attach.lun, attach.patience.unwrap().as_secs()), (3, 120));
    }

    #[test]
    fn secrets_are_asked_for_and_not_shown() {
        let secrets = Secrets {
            secret: Some("hunter2hunter2".to_owned()),
            mutual: None,
        };
        assert!(!format!("{secrets:?}").contains("hunter"));
        assert!(chap(Some("u"), None, &secrets).unwrap().is_some());
        assert!(chap(Some("u"), Some("m"), &secrets).is_err());
        assert!(chap(Some("u"), None, &Secrets::default()).is_err());
        assert!(chap(None, None, &Secrets::default()).unwrap().is_none());
    }
}
