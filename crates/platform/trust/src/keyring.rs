//! The keys that the nodes of a cluster share.

use std::fmt;
use std::path::Path;

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use aws_lc_rs::rand;
use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use zeroize::Zeroizing;

use crate::authority::Authority;
use crate::error::TrustError;
use crate::files::{self, damaged};

/// How a keyring is written: this byte, then for each part its length (64 bits, big endian) and its
/// bytes: heartbeat key, seed of the signer, sealing key, the cluster's name, the authority's key
/// (PKCS #8) and its certificate.
const VERSION: u8 = 1;

type Key = Zeroizing<[u8; 32]>;

/// What all nodes of a cluster know, and nobody else: neither its witness nor its SANs.
///
/// Whoever was a node keeps what he knew. Where that is to be feared, make a new keyring, seal the
/// secrets anew and let the members and SANs take the new authority and signer.
pub struct Keyring {
    authority: Authority,
    heartbeat: Key,
    signer_seed: Key,
    signer: Ed25519KeyPair,
    sealing: Key,
}

impl Keyring {
    /// New keys for a cluster that is founded. For its name see [`Authority::create`].
    ///
    /// # Errors
    /// [`TrustError::ClusterName`], [`TrustError::Crypto`]
    pub fn create(cluster: &str) -> Result<Self, TrustError> {
        Self::with(
            Authority::create(cluster)?,
            new_key()?,
            new_key()?,
            new_key()?,
        )
    }

    fn with(
        authority: Authority,
        heartbeat: Key,
        signer_seed: Key,
        sealing: Key,
    ) -> Result<Self, TrustError> {
        Ok(Self {
            authority,
            heartbeat,
            signer: Ed25519KeyPair::from_seed_unchecked(&*signer_seed)?,
            signer_seed,
            sealing,
        })
    }

    /// Reads a file that [`save`](Self::save) has written.
    ///
    /// # Errors
    /// [`TrustError::Read`], [`TrustError::TooOpen`], [`TrustError::Damaged`]
    pub fn load(path: &Path) -> Result<Self, TrustError> {
        let bytes = files::read(path)?;
        Self::from_bytes(&bytes).map_err(|error| damaged(path, &error))
    }

    /// Writes a file for its owner's eyes only, whole or not at all, and on the disk when this returns.
    ///
    /// # Errors
    /// [`TrustError::Write`]
    pub fn save(&self, path: &Path) -> Result<(), TrustError> {
        files::write(path, &self.to_bytes())
    }

    /// All keys, for a host that becomes a node. They go to nobody who has not proven to be that host,
    /// and through nothing but a connection of [`Trust`](crate::Trust).
    #[must_use]
    pub fn to_bytes(&self) -> Zeroizing<Vec<u8>> {
        let parts: [&[u8]; 6] = [
            &*self.heartbeat,
            &*self.signer_seed,
            &*self.sealing,
            self.authority.cluster().as_bytes(),
            self.authority.key(),
            self.authority.certificate(),
        ];
        // Of the right size at once: growing would leave copies behind.
        let length: usize = parts.iter().map(|part| 8 + part.len()).sum();
        let mut bytes = Zeroizing::new(Vec::with_capacity(1 + length));
        bytes.push(VERSION);
        for part in parts {
            bytes.extend_from_slice(&(part.len() as u64).to_be_bytes());
            bytes.extend_from_slice(part);
        }
        bytes
    }

    /// The keys that [`to_bytes`](Self::to_bytes) gave.
    ///
    /// # Errors
    /// [`TrustError::Keyring`], and [`TrustError::Crypto`] for keys that are none.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, TrustError> {
        let cut = || TrustError::Keyring("the data is truncated");
        let (version, parts) = bytes.split_first().ok_or_else(cut)?;
        if *version != VERSION {
            return Err(TrustError::Keyring(
                "they were written by an incompatible release",
            ));
        }
        let parts = take_parts(parts).ok_or_else(cut)?;
        let [heartbeat, signer, sealing, cluster, key, certificate] = parts;
        let cluster = std::str::from_utf8(cluster).map_err(|_| cut())?;
        let to_key = |bytes: &[u8]| bytes.try_into().map(Zeroizing::new).map_err(|_| cut());
        Self::with(
            Authority::restore(cluster, key, certificate)?,
            to_key(heartbeat)?,
            to_key(signer)?,
            to_key(sealing)?,
        )
    }

    /// Who says which hosts belong to the cluster.
    #[must_use]
    pub fn authority(&self) -> &Authority {
        &self.authority
    }

    /// The key that heartbeats are sealed with.
    #[must_use]
    pub fn heartbeat(&self) -> &[u8; 32] {
        &self.heartbeat
    }

    /// The public key that SANs know the cluster's calls by, for [`verify`].
    #[must_use]
    pub fn signer_public(&self) -> [u8; 32] {
        copied(self.signer.public_key().as_ref())
    }

    /// Signs a call to a SAN (Ed25519). What is signed has to say what it is for: the LUN, the epoch and
    /// everything else that must not be used for another call.
    #[must_use]
    pub fn sign(&self, bytes: &[u8]) -> [u8; 64] {
        copied(self.signer.sign(bytes).as_ref())
    }

    /// Encrypts a secret for the database, where the witness sees it, too. It opens under this name only.
    ///
    /// # Errors
    /// [`TrustError::Crypto`]
    pub fn seal(&self, name: &str, secret: &[u8]) -> Result<String, TrustError> {
        let key = RandomizedNonceKey::new(&AES_256_GCM, &*self.sealing)?;
        // With room for the tag, so that the plain text is not moved and left behind.
        let mut data = Zeroizing::new(Vec::with_capacity(secret.len() + AES_256_GCM.tag_len()));
        data.extend_from_slice(secret);
        let nonce = key.seal_in_place_append_tag(Aad::from(name.as_bytes()), &mut *data)?;
        Ok(BASE64.encode([&nonce.as_ref()[..], &data[..]].concat()))
    }

    /// Decrypts what [`seal`](Self::seal) gave for this name.
    ///
    /// # Errors
    /// [`TrustError::Sealed`]
    pub fn open(&self, name: &str, sealed: &str) -> Result<Zeroizing<Vec<u8>>, TrustError> {
        self.opened(name, sealed).ok_or_else(|| TrustError::Sealed {
            name: name.to_owned(),
        })
    }

    fn opened(&self, name: &str, sealed: &str) -> Option<Zeroizing<Vec<u8>>> {
        let sealed = BASE64.decode(sealed).ok()?;
        let (nonce, data) = sealed.split_first_chunk::<NONCE_LEN>()?;
        let mut data = Zeroizing::new(data.to_vec());
        let key = RandomizedNonceKey::new(&AES_256_GCM, &*self.sealing).ok()?;
        let aad = Aad::from(name.as_bytes());
        let length = key
            .open_in_place(Nonce::from(nonce), aad, &mut data)
            .ok()?
            .len();
        data.truncate(length);
        Some(data)
    }
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keyring")
            .field("cluster", &self.authority.cluster())
            .finish_non_exhaustive()
    }
}

/// Whether the signer with this public key has signed these bytes.
#[must_use]
pub fn verify(public: &[u8; 32], bytes: &[u8], signature: &[u8]) -> bool {
    UnparsedPublicKey::new(&ED25519, public)
        .verify(bytes, signature)
        .is_ok()
}

fn new_key() -> Result<Key, TrustError> {
    let mut key = Key::default();
    rand::fill(&mut *key)?;
    Ok(key)
}

/// Six parts and nothing behind them.
fn take_parts(mut bytes: &[u8]) -> Option<[&[u8]; 6]> {
    let mut parts = [&[][..]; 6];
    for part in &mut parts {
        let (length, rest) = bytes.split_first_chunk()?;
        let length = usize::try_from(u64::from_be_bytes(*length)).ok()?;
        (*part, bytes) = rest.split_at_checked(length)?;
    }
    bytes.is_empty().then_some(parts)
}

/// Of bytes whose number the algorithm says.
fn copied<const N: usize>(bytes: &[u8]) -> [u8; N] {
    let mut copy = [0; N];
    copy.copy_from_slice(bytes);
    copy
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_file_keeps_all_keys() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("keyring");
        let made = Keyring::create("blue").unwrap();
        made.save(&path).unwrap();
        assert_eq!(
            fs::metadata(&path).unwrap().permissions().mode() & 0o777,
            0o600
        );
        let read = Keyring::load(&path).unwrap();
        assert_eq!(read.to_bytes(), made.to_bytes());
        assert_eq!(read.heartbeat(), made.heartbeat());
        assert_eq!(read.authority().cluster(), "blue");
        assert!(verify(&made.signer_public(), b"call", &read.sign(b"call")));
        assert_eq!(
            *read.open("a", &made.seal("a", b"secret").unwrap()).unwrap(),
            b"secret"
        );
    }

    #[test]
    fn a_file_that_others_can_read_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("keyring");
        Keyring::create("blue").unwrap().save(&path).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
        let refused = Keyring::load(&path);
        assert!(matches!(
            refused,
            Err(TrustError::TooOpen { mode: 0o640, .. })
        ));
    }

    #[test]
    fn a_cut_file_is_told_as_one() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("keyring");
        let bytes = Keyring::create("blue").unwrap().to_bytes();
        for length in (0..bytes.len()).step_by(7) {
            files::write(&path, &bytes[..length]).unwrap();
            assert!(matches!(
                Keyring::load(&path),
                Err(TrustError::Damaged { .. })
            ));
        }
        let longer = [&bytes[..], &[0]].concat();
        assert!(matches!(
            Keyring::from_bytes(&longer),
            Err(TrustError::Keyring(_))
        ));
    }

    #[test]
    fn a_secret_opens_under_its_name_and_in_its_cluster_only() {
        let keyring = Keyring::create("blue").unwrap();
        let sealed = keyring.seal("chap", b"secret").unwrap();
        assert_ne!(sealed, keyring.seal("chap", b"secret").unwrap());
        assert_eq!(*keyring.open("chap", &sealed).unwrap(), b"secret");
        let stranger = Keyring::create("blue").unwrap();
        for refused in [
            keyring.open("tsig", &sealed),
            stranger.open("chap", &sealed),
            keyring.open("chap", &sealed[4..]),
            keyring.open("chap", ""),
        ] {
            assert!(matches!(refused, Err(TrustError::Sealed { .. })));
        }
    }

    #[test]
    fn a_signature_is_for_its_bytes() {
        let keyring = Keyring::create("blue").unwrap();
        let signature = keyring.sign(b"lun 1, epoch 7");
        let public = keyring.signer_public();
        assert!(verify(&public, b"lun 1, epoch 7", &signature));
        assert!(!verify(&public, b"lun 2, epoch 7", &signature));
        assert!(!verify(&public, b"lun 1, epoch 7", &signature[1..]));
        assert!(!verify(&[0; 32], b"lun 1, epoch 7", &signature));
    }

    #[test]
    fn nothing_secret_is_shown() {
        let keyring = Keyring::create("blue").unwrap();
        assert_eq!(format!("{keyring:?}"), "Keyring { cluster: \"blue\", .. }");
    }
}
