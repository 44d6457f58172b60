//! What an attachment is to be.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;
use std::time::Duration;

use iscsi::initiator::{Algorithm, Digest, Offer, Secret};
pub(crate) use scsi::lun_number;
use scsi::reservation::Key;
use thiserror::Error;

use crate::limits;

/// An initiator session identifier (RFC 7143, section 11.12.5). With the initiator's name it is the
/// initiator port: a target knows reservations by it, so it has to stay the same.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Isid(pub [u8; 6]);

impl Isid {
    /// The ISID of a consumer: of the random format, its 40 bits from a hash of `seed`. The four
    /// lowest bits are left for the paths.
    #[must_use]
    pub fn from_seed(seed: &[u8]) -> Self {
        // FNV-1a: any fixed, well-spread function of the seed does; nothing here is secret.
        let hash = seed.iter().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
        });
        let [a, b, c, d, e, f, g, h] = hash.to_be_bytes();
        Self([0x80, a ^ g, b ^ h, c, d ^ f, e & 0xf0])
    }

    /// The ISID of a path.
    #[must_use]
    pub const fn of_path(self, path: u8) -> Self {
        let [a, b, c, d, e, f] = self.0;
        Self([a, b, c, d, e, (f & 0xf0) | (path & 0x0f)])
    }
}

impl fmt::Display for Isid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Why a text is no ISID.
#[derive(Clone, Copy, Debug, Error, Eq, PartialEq)]
#[error("invalid ISID: expected 12 hexadecimal digits")]
pub struct BadIsid;

impl FromStr for Isid {
    type Err = BadIsid;

    fn from_str(text: &str) -> Result<Self, BadIsid> {
        if text.len() != 12 || !text.bytes().all(|b| b.is_ascii_hexdigit()) {
            return Err(BadIsid);
        }
        let value = u64::from_str_radix(text, 16).map_err(|_| BadIsid)?;
        let [_, _, a, b, c, d, e, f] = value.to_be_bytes();
        Ok(Self([a, b, c, d, e, f]))
    }
}

/// A portal of the target.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Portal {
    /// Where.
    pub address: SocketAddr,
    /// Target portal group tag, as far as it is known; the login tells it.
    pub group: Option<u16>,
}

impl From<SocketAddr> for Portal {
    fn from(address: SocketAddr) -> Self {
        let group = None;
        Self { address, group }
    }
}

/// How we prove who we are, and what the target has to prove.
#[derive(Clone, Debug)]
pub struct Chap {
    /// CHAP_N.
    pub user: String,
    /// The secret.
    pub secret: Secret,
    /// Hashes offered, best first; empty: all of them.
    pub algorithms: Vec<Algorithm>,
    /// The target's proof: its name (any where `None`) and its secret.
    pub mutual: Option<(Option<String>, Secret)>,
}

/// Whether PDUs carry CRC32C.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Wish {
    /// Only where the target insists.
    #[default]
    Avoid,
    /// Where the target can.
    Prefer,
    /// Refuses to connect without it.
    Require,
}

impl Wish {
    fn offer(self) -> Vec<Digest> {
        match self {
            Self::Avoid => vec![Digest::None, Digest::Crc32c],
            Self::Prefer => vec![Digest::Crc32c, Digest::None],
            Self::Require => vec![Digest::Crc32c],
        }
    }
}

/// How to log in.
#[derive(Clone, Debug)]
pub struct Login {
    /// InitiatorName.
    pub initiator_name: String,
    /// The consumer's ISID; path `n` uses [`Isid::of_path`].
    pub isid: Isid,
    /// TargetName.
    pub target_name: String,
    /// Portals, 1 to [`limits::PORTALS_MAX`]; one path for each of the first
    /// [`limits::PATHS_MAX`].
    pub portals: Vec<Portal>,
    /// Authentication; `None`: none is offered.
    pub chap: Option<Chap>,
    /// HeaderDigest.
    pub header_digest: Wish,
    /// DataDigest.
    pub data_digest: Wish,
}

impl Login {
    /// A login without authentication or digests.
    #[must_use]
    pub fn new(initiator_name: &str, target_name: &str, portals: Vec<Portal>, isid: Isid) -> Self {
        Self {
            initiator_name: initiator_name.to_owned(),
            isid,
            target_name: target_name.to_owned(),
            portals,
            chap: None,
            header_digest: Wish::Avoid,
            data_digest: Wish::Avoid,
        }
    }

    /// What is offered for the operational keys.
    pub(crate) fn offer(&self) -> Offer {
        Offer {
            header_digest: self.header_digest.offer(),
            data_digest: self.data_digest.offer(),
            ..Offer::default()
        }
    }
}

/// One LUN as a disk of this host.
#[derive(Clone, Debug)]
pub struct Attach {
    /// How to log in.
    pub login: Login,
    /// The LUN's number, 0 to 16,383.
    pub lun: u16,
    /// How long a caller waits while no path answers; `None`: for ever.
    pub patience: Option<Duration>,
    /// How long the first path may take to be ready.
    pub first_wait: Duration,
    /// Identity the unit must have (as [`crate::Facts::identity`] says it); any where `None`.
    pub identity: Option<String>,
    /// Key under which this consumer is registered already; the handle is fenced when it is gone.
    pub key: Option<Key>,
    /// Commands in flight on one path, 1 to [`limits::DEPTH_MAX`].
    pub depth: usize,
    /// Whether a process before this one may have left sessions of these paths behind (it was killed):
    /// nothing is changed before each of them is proven dead. Each path then has to log in once, over
    /// its own portal or over another one that is known to be of the same group.
    pub predecessor: bool,
    /// Whether the unit may be reset through another path when a session cannot be proven dead
    /// otherwise. That disturbs other hosts on this LUN.
    pub reset: bool,
}

impl Attach {
    /// With the usual patience and depth.
    #[must_use]
    pub const fn new(login: Login, lun: u16) -> Self {
        Self {
            login,
            lun,
            patience: Some(limits::PATIENCE),
            first_wait: Duration::from_secs(20),
            identity: None,
            key: None,
            depth: limits::DEPTH,
            predecessor: false,
            reset: true,
        }
    }

    /// The LUN as SAM writes it.
    #[must_use]
    pub const fn sam_lun(&self) -> u64 {
        scsi::sam_lun(self.lun)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn isids_are_fixed_and_paths_have_their_own() {
        let isid = Isid::from_seed(b"host a/disk 1");
        assert_eq!(isid, Isid::from_seed(b"host a/disk 1"));
        assert_ne!(isid, Isid::from_seed(b"host a/disk 2"));
        assert_eq!(isid.0[0], 0x80, "the random format");
        let paths: Vec<Isid> = (0..8).map(|path| isid.of_path(path)).collect();
        let mut unique = paths.clone();
        unique.dedup();
        assert_eq!(paths, unique);
        assert_eq!(isid.to_string().parse(), Ok(isid));
        assert!("80000000000g".parse::<Isid>().is_err());
    }
}
