//! The file format of configuration backups.
//!
//! A backup is a JSON document with a readable [`Label`] and encrypted content. The content is gzip-compressed JSON,
//! encrypted like the secrets of a settings export. The label is authenticated with it.

use std::io::{Read, Write};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use secrecy::SecretString;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::export::{self, ExportError, SealedSecrets};

/// The format that this release writes and reads.
const FORMAT: u64 = 1;

/// Largest backup file. It fits into one API request.
pub const FILE_BYTES_MAX: u64 = 15 << 20;

/// Largest content before compression.
const CONTENT_BYTES_MAX: u64 = 128 << 20;

/// The [`Label::kind`] of a cluster backup.
pub const CLUSTER: &str = "cluster";

/// Why a backup cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The passphrase is too short, or encryption failed.
    #[error(transparent)]
    Encrypt(#[from] ExportError),
    /// The content cannot be serialized.
    #[error("cannot encode the backup: {0}")]
    Encode(#[from] std::io::Error),
    /// A size limit is exceeded.
    #[error("the configuration is too large for a backup: the limit is {} MiB after compression", FILE_BYTES_MAX >> 20)]
    TooLarge,
    /// The text is not a whole backup.
    #[error("the file is damaged, truncated or not a Sanctum backup")]
    Malformed,
    /// The file has this unknown format.
    #[error("the backup has format {0}, but this release reads only format {FORMAT}")]
    Format(u64),
    /// Authentication failed.
    #[error("cannot decrypt the backup: the passphrase is incorrect or the file is damaged")]
    Decrypt,
    /// The content is authentic, but cannot be parsed. Holds the release that wrote it.
    #[error("this release cannot read the content of a backup from Sanctum {0}")]
    Content(String),
}

impl BackupError {
    /// What the administrator should do.
    pub const fn next_step(&self) -> &'static str {
        match self {
            Self::Encrypt(ExportError::WeakPassphrase) => "choose a longer passphrase",
            Self::Encrypt(_) | Self::Encode(_) => "try again",
            Self::TooLarge => "delete unused objects, then try again",
            Self::Malformed => "nothing was changed; use another copy of the backup",
            Self::Decrypt => {
                "nothing was changed; check the passphrase, or use another copy of the backup"
            }
            Self::Format(_) | Self::Content(_) => {
                "nothing was changed; install the release that wrote the backup"
            }
        }
    }
}

/// The part of a backup that is readable without the passphrase.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Label {
    /// [`CLUSTER`], or the role of the host.
    pub kind: String,
    /// Name of the cluster or host.
    pub name: String,
    /// The cluster ID, or the fingerprint of the host key.
    pub id: String,
    /// When the backup was made.
    pub created: Timestamp,
    /// The release that wrote the backup.
    pub release: String,
}

impl Label {
    /// The label of a backup that is made now.
    pub fn new(kind: &str, name: &str, id: &str) -> Self {
        Self {
            kind: kind.to_owned(),
            name: name.to_owned(),
            id: id.to_owned(),
            created: Timestamp::now(),
            release: env!("CARGO_PKG_VERSION").to_owned(),
        }
    }

    fn authenticated(&self) -> String {
        let Self {
            kind,
            name,
            id,
            created,
            release,
        } = self;
        let created = created.as_nanosecond();
        format!("\nsanctum-backup {FORMAT}\n{kind}\n{name}\n{id}\n{created}\n{release}")
    }
}

/// A backup file.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Backup {
    sanctum_backup: u64,
    /// What the backup contains. It is verified only by [`Self::open`].
    pub label: Label,
    content: SealedSecrets,
}

impl Backup {
    /// The text of a new backup file. Deriving the key takes a moment.
    pub fn write(
        label: Label,
        content: &impl Serialize,
        passphrase: &str,
    ) -> Result<String, BackupError> {
        let plain = Zeroizing::new(serde_json::to_vec(content).map_err(std::io::Error::from)?);
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&plain)?;
        let packed = Zeroizing::new(encoder.finish()?);
        let passphrase = SecretString::from(passphrase);
        let backup = Self {
            sanctum_backup: FORMAT,
            content: export::encrypt(&packed, &label.authenticated(), &passphrase)?,
            label,
        };
        let text = serde_json::to_string_pretty(&backup).map_err(std::io::Error::from)? + "\n";
        if plain.len() as u64 > CONTENT_BYTES_MAX || text.len() as u64 > FILE_BYTES_MAX {
            return Err(BackupError::TooLarge);
        }
        Ok(text)
    }

    /// Parses the text of a backup file.
    pub fn parse(text: &str) -> Result<Self, BackupError> {
        #[derive(Deserialize)]
        struct Version {
            sanctum_backup: u64,
        }
        let text = user_text::trim(text);
        let version: Version = serde_json::from_str(text).map_err(|_| BackupError::Malformed)?;
        if version.sanctum_backup != FORMAT {
            return Err(BackupError::Format(version.sanctum_backup));
        }
        serde_json::from_str(text).map_err(|_| BackupError::Malformed)
    }

    /// Verifies the whole backup and decrypts its content.
    pub fn open<T: DeserializeOwned>(&self, passphrase: &str) -> Result<T, BackupError> {
        let passphrase = SecretString::from(passphrase);
        let packed = export::decrypt(&self.content, &self.label.authenticated(), &passphrase);
        let packed = packed.map_err(|_| BackupError::Decrypt)?;
        // The parser's messages can quote secrets.
        let unreadable = || BackupError::Content(self.label.release.clone());
        let mut plain = Zeroizing::new(Vec::new());
        let mut decoder = GzDecoder::new(packed.as_slice()).take(CONTENT_BYTES_MAX);
        decoder.read_to_end(&mut plain).map_err(|_| unreadable())?;
        serde_json::from_slice(&plain).map_err(|_| unreadable())
    }
}
