//! Hashes, the server's secret, and what is derived from them (MS-PCCRC 2.2 and 2.5).
//!
//! | value | here | derived as |
//! |---|---|---|
//! | segment hash of data | [`Digest`] | hash of the block hashes (1.0) or of the bytes (2.0) |
//! | server secret | [`ServerSecret`] | hash of the key |
//! | segment secret | [`SegmentSecret`] | HMAC of the segment's hash under the server secret |
//! | segment identifier | [`SegmentId`] | HMAC of the segment's hash and a constant under the segment secret |
//!
//! Identifiers are public: they are shouted into the network. Secrets are not, and show nothing of
//! themselves when they are printed.

use std::fmt;

use aws_lc_rs::cipher::{
    AES_256, DecryptionContext, EncryptionContext, PaddedBlockDecryptingKey,
    PaddedBlockEncryptingKey, UnboundCipherKey,
};
use aws_lc_rs::iv::FixedLength;
use aws_lc_rs::{constant_time, digest, hmac};
use zeroize::Zeroizing;

use crate::limits;

/// Bytes of the longest digest.
const DIGEST_BYTES_MAX: usize = 64;

/// What follows the segment's hash under the HMAC of an identifier: `MS_P2P_CACHING` and its
/// terminator in UTF-16LE (the published text says ASCII; servers and clients do this).
const CACHING: [u8; 30] = *b"M\0S\0_\0P\x002\0P\0_\0C\0A\0C\0H\0I\0N\0G\0\0\0";

/// How content is hashed.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Algorithm {
    /// Version 1.0, what clients exchange.
    Sha256,
    /// Version 1.0, of few servers.
    Sha384,
    /// Version 1.0, of few servers.
    Sha512,
    /// Version 2.0: the first half of SHA-512. (This is not SHA-512/256.)
    TruncatedSha512,
}

impl Algorithm {
    /// Bytes of its digests.
    #[must_use]
    pub fn bytes(self) -> usize {
        match self {
            Self::Sha256 | Self::TruncatedSha512 => 32,
            Self::Sha384 => 48,
            Self::Sha512 => 64,
        }
    }

    /// Whether contents that are hashed like this can have a segment of these sizes: 32 MiB at most in blocks of 64 KiB,
    /// and in version 2.0 a single block.
    #[must_use]
    pub fn cuts(self, segment_bytes: u32, block_bytes: u32) -> bool {
        match self {
            Self::TruncatedSha512 => {
                (1..=limits::SEGMENT_V2_BYTES_MAX).contains(&segment_bytes)
                    && block_bytes == segment_bytes
            }
            Self::Sha256 | Self::Sha384 | Self::Sha512 => {
                (1..=limits::SEGMENT_BYTES).contains(&segment_bytes)
                    && block_bytes == limits::BLOCK_BYTES
            }
        }
    }

    /// The digest of some bytes.
    #[must_use]
    pub fn hash(self, data: &[u8]) -> Digest {
        let algorithm = match self {
            Self::Sha256 => &digest::SHA256,
            Self::Sha384 => &digest::SHA384,
            #[cfg(feature = "openssl")]
            Self::Sha512 | Self::TruncatedSha512 => {
                return Digest::cut(&openssl::sha::sha512(data), self.bytes());
            }
            #[cfg(not(feature = "openssl"))]
            Self::Sha512 | Self::TruncatedSha512 => &digest::SHA512,
        };
        Digest::cut(digest::digest(algorithm, data).as_ref(), self.bytes())
    }

    /// The keyed digest (RFC 2104) of several pieces.
    fn keyed(self, key: &[u8], pieces: &[&[u8]]) -> Digest {
        let algorithm = match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha384 => hmac::HMAC_SHA384,
            Self::Sha512 | Self::TruncatedSha512 => hmac::HMAC_SHA512,
        };
        let mut context = hmac::Context::with_key(&hmac::Key::new(algorithm, key));
        for piece in pieces {
            context.update(piece);
        }
        Digest::cut(context.sign().as_ref(), self.bytes())
    }
}

/// 32, 48 or 64 bytes of a hash.
#[derive(Clone, Copy, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Digest {
    length: u8,
    bytes: [u8; DIGEST_BYTES_MAX],
}

impl Digest {
    /// Takes bytes that are a digest by their number.
    #[must_use]
    pub fn from_slice(bytes: &[u8]) -> Option<Self> {
        matches!(bytes.len(), 32 | 48 | 64).then(|| Self::cut(bytes, bytes.len()))
    }

    /// The first `length` of some bytes.
    fn cut(from: &[u8], length: usize) -> Self {
        let mut bytes = [0; DIGEST_BYTES_MAX];
        for (to, from) in bytes.iter_mut().zip(from.iter().take(length)) {
            *to = *from;
        }
        Self {
            length: u8::try_from(length).unwrap_or_default(),
            bytes,
        }
    }

    /// Its bytes.
    #[must_use]
    pub fn as_slice(&self) -> &[u8] {
        self.bytes.get(..usize::from(self.length)).unwrap_or(&[])
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_slice()
            .iter()
            .try_for_each(|byte| write!(f, "{byte:02X}"))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A segment's public name: who has it can ask for the segment, and not read it.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct SegmentId(Digest);

impl SegmentId {
    /// Takes bytes that are an identifier by their number.
    #[must_use]
    pub fn from_slice(bytes: &[u8]) -> Option<Self> {
        Digest::from_slice(bytes).map(Self)
    }

    /// Reads hexadecimal digits of either case.
    #[must_use]
    pub fn from_hex(text: &str) -> Option<Self> {
        let digits: Option<Vec<u8>> = text
            .bytes()
            .map(|digit| char::from(digit).to_digit(16))
            .map(|digit| digit.and_then(|digit| u8::try_from(digit).ok()))
            .collect();
        let digits = digits.filter(|digits| digits.len() <= 2 * DIGEST_BYTES_MAX)?;
        let (pairs, rest) = digits.as_chunks::<2>();
        let bytes: Vec<u8> = pairs.iter().map(|[high, low]| high << 4 | low).collect();
        rest.is_empty().then(|| Self::from_slice(&bytes))?
    }

    /// Its bytes.
    #[must_use]
    pub fn as_slice(&self) -> &[u8] {
        self.0.as_slice()
    }
}

impl fmt::Display for SegmentId {
    /// Upper-case hexadecimal digits, as peers compare them.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// What a segment's key and identifier are made of. As sensitive as the segment itself.
#[derive(Clone, Copy, Eq, PartialEq)]
pub struct SegmentSecret(Digest);

impl SegmentSecret {
    /// Takes bytes that are a secret by their number.
    #[must_use]
    pub fn from_slice(bytes: &[u8]) -> Option<Self> {
        Digest::from_slice(bytes).map(Self)
    }

    /// Its bytes, of which the first are the key of its blocks.
    #[must_use]
    pub fn expose(&self) -> &[u8] {
        self.0.as_slice()
    }

    /// The identifier of the segment with this secret and this hash.
    #[must_use]
    pub fn identifier(&self, algorithm: Algorithm, hash_of_data: &Digest) -> SegmentId {
        SegmentId(algorithm.keyed(self.expose(), &[hash_of_data.as_slice(), &CACHING]))
    }
}

impl fmt::Debug for SegmentSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SegmentSecret(…)")
    }
}

/// Why a key cannot be taken, exported or imported.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum KeyError {
    /// Nothing, or far too much.
    #[error("the server key must be 1 to {} bytes long", limits::KEY_BYTES_MAX)]
    Length,
    /// A passphrase that can be guessed protects nothing.
    #[error(
        "the passphrase must have at least {} characters",
        limits::PASSPHRASE_CHARS_MIN
    )]
    Passphrase,
    /// The file's checksum is wrong: the two cannot be told apart.
    #[error("the passphrase is wrong, or the file is not a valid exported key")]
    Unreadable,
    /// The library refuses to work.
    #[error("the cryptographic operation failed")]
    Cipher,
}

/// The server's secret key, of which all identifiers and keys of its content are made.
///
/// Servers that serve the same content have the same key, or their clients share nothing.
#[derive(Clone)]
pub struct ServerKey(Zeroizing<Vec<u8>>);

impl fmt::Debug for ServerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ServerKey(…)")
    }
}

/// What a key is made of, or lies under, is no shorter than this: whoever has hashes, or the file, can try as many
/// passphrases as he likes.
fn not_guessed(passphrase: &str) -> Result<(), KeyError> {
    match passphrase.chars().count() < limits::PASSPHRASE_CHARS_MIN {
        true => Err(KeyError::Passphrase),
        false => Ok(()),
    }
}

impl ServerKey {
    /// Takes a key as it is.
    ///
    /// # Errors
    /// [`KeyError::Length`].
    pub fn new(bytes: Vec<u8>) -> Result<Self, KeyError> {
        let bytes = Zeroizing::new(bytes);
        match bytes.len() {
            1..=limits::KEY_BYTES_MAX => Ok(Self(bytes)),
            _ => Err(KeyError::Length),
        }
    }

    /// The key that `netsh branchcache set key` makes of a passphrase: its text in UTF-16LE.
    ///
    /// # Errors
    /// [`KeyError::Passphrase`], [`KeyError::Length`].
    pub fn from_passphrase(text: &str) -> Result<Self, KeyError> {
        not_guessed(text)?;
        Self::new(wide(text).to_vec())
    }

    /// Its bytes, to be kept in a place for secrets.
    #[must_use]
    pub fn expose(&self) -> &[u8] {
        &self.0
    }

    /// What content is published with.
    #[must_use]
    pub fn secret(&self, algorithm: Algorithm) -> ServerSecret {
        ServerSecret {
            algorithm,
            secret: algorithm.hash(&self.0),
        }
    }

    /// The key as a file that another server imports (MS-PCCRC 2.5): AES-256-CBC under the hash of
    /// the passphrase. The file has no salt, so a passphrase that can be guessed is no protection.
    ///
    /// # Errors
    /// [`KeyError::Passphrase`], [`KeyError::Cipher`].
    pub fn export(&self, passphrase: &str) -> Result<Vec<u8>, KeyError> {
        not_guessed(passphrase)?;
        // With room for the sum and the padding: a buffer that grows leaves the key behind.
        let mut file = Vec::with_capacity(self.0.len().saturating_add(48));
        file.extend(Algorithm::Sha256.hash(&self.0).as_slice());
        file.extend(self.0.iter());
        let zeros = EncryptionContext::Iv128(FixedLength::from([0; 16]));
        PaddedBlockEncryptingKey::cbc_pkcs7(file_key(passphrase)?)
            .and_then(|key| key.less_safe_encrypt(&mut file, zeros))
            .map_err(|_| KeyError::Cipher)?;
        Ok(file)
    }

    /// The key of such a file.
    ///
    /// # Errors
    /// [`KeyError::Unreadable`], [`KeyError::Length`], [`KeyError::Cipher`].
    pub fn import(file: &[u8], passphrase: &str) -> Result<Self, KeyError> {
        // The sum, the key, and up to a block of padding.
        if file.len() > limits::KEY_BYTES_MAX.saturating_add(48) {
            return Err(KeyError::Length);
        }
        let mut plain = Zeroizing::new(file.to_vec());
        let zeros = DecryptionContext::Iv128(FixedLength::from([0; 16]));
        let plain = PaddedBlockDecryptingKey::cbc_pkcs7(file_key(passphrase)?)
            .map_err(|_| KeyError::Cipher)?
            .decrypt(&mut plain, zeros)
            .map_err(|_| KeyError::Unreadable)?;
        let (sum, key) = plain.split_at_checked(32).ok_or(KeyError::Unreadable)?;
        constant_time::verify_slices_are_equal(sum, Algorithm::Sha256.hash(key).as_slice())
            .map_err(|_| KeyError::Unreadable)?;
        Self::new(key.to_vec())
    }
}

/// A passphrase in UTF-16LE without terminator.
fn wide(text: &str) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(text.encode_utf16().flat_map(u16::to_le_bytes).collect())
}

fn file_key(passphrase: &str) -> Result<UnboundCipherKey, KeyError> {
    let key = Algorithm::Sha256.hash(&wide(passphrase));
    UnboundCipherKey::new(&AES_256, key.as_slice()).map_err(|_| KeyError::Cipher)
}

/// The server's secret for one hash.
#[derive(Clone, Copy)]
pub struct ServerSecret {
    pub(crate) algorithm: Algorithm,
    secret: Digest,
}

impl fmt::Debug for ServerSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ServerSecret({:?})", self.algorithm)
    }
}

impl ServerSecret {
    /// The secret of the segment with this hash. By the HMAC that servers use; the published text
    /// also names a plain hash.
    #[must_use]
    pub fn of_segment(&self, hash_of_data: &Digest) -> SegmentSecret {
        let pieces = [hash_of_data.as_slice()];
        SegmentSecret(self.algorithm.keyed(self.secret.as_slice(), &pieces))
    }

    /// A name for this secret, which tells nothing of it: hashes that are kept go with it.
    #[must_use]
    pub fn name(&self) -> Digest {
        let pieces: [&[u8]; 1] = [b"the name of this secret"];
        self.algorithm.keyed(self.secret.as_slice(), &pieces)
    }
}
