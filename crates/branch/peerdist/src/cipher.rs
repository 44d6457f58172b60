//! Blocks as they travel and lie in caches: AES in CBC mode, padded (MS-PCCRR 5.1).
//!
//! The key is the beginning of the segment's secret. A cache without that secret keeps and passes
//! on what it can neither read nor check.

use aws_lc_rs::cipher::{
    AES_128, AES_192, AES_256, DecryptionContext, EncryptionContext, PaddedBlockDecryptingKey,
    PaddedBlockEncryptingKey, UnboundCipherKey,
};
use aws_lc_rs::iv::FixedLength;

use crate::identity::SegmentSecret;

/// Bytes of an initialization vector, and what the length of a ciphertext is a multiple of.
pub const VECTOR_BYTES: usize = 16;

/// How the data of a block is encrypted (MS-PCCRR 2.2.3).
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub enum Cipher {
    /// Not at all.
    None,
    /// AES-128, what clients ask for.
    #[default]
    Aes128,
    /// AES-192.
    Aes192,
    /// AES-256.
    Aes256,
}

impl Cipher {
    /// The cipher of a number on the wire.
    #[must_use]
    pub fn from_number(number: u32) -> Option<Self> {
        match number {
            0 => Some(Self::None),
            1 => Some(Self::Aes128),
            2 => Some(Self::Aes192),
            3 => Some(Self::Aes256),
            _ => None,
        }
    }

    /// Its number on the wire.
    #[must_use]
    pub fn number(self) -> u32 {
        match self {
            Self::None => 0,
            Self::Aes128 => 1,
            Self::Aes192 => 2,
            Self::Aes256 => 3,
        }
    }

    /// Bytes that so many bytes have when they are encrypted.
    #[must_use]
    pub fn sealed_bytes(self, plain: usize) -> usize {
        match self {
            Self::None => plain,
            _ => (plain | (VECTOR_BYTES - 1)).saturating_add(1),
        }
    }

    /// Whether a block can have been encrypted to data and a vector of these lengths. Who passes
    /// blocks on without their keys can tell no more.
    #[must_use]
    pub fn shapes(self, vector: &[u8], data: &[u8]) -> bool {
        let fits = match self {
            Self::None => vector.is_empty(),
            _ => vector.len() == VECTOR_BYTES && data.len().is_multiple_of(VECTOR_BYTES),
        };
        fits && !data.is_empty()
    }

    fn key(self, secret: &SegmentSecret) -> Result<UnboundCipherKey, CipherError> {
        let (algorithm, bytes) = match self {
            Self::None => return Err(CipherError::Failed),
            Self::Aes128 => (&AES_128, 16),
            Self::Aes192 => (&AES_192, 24),
            Self::Aes256 => (&AES_256, 32),
        };
        let key = secret.expose().get(..bytes).ok_or(CipherError::Failed)?;
        UnboundCipherKey::new(algorithm, key).map_err(|_| CipherError::Failed)
    }

    /// Encrypts a block in its place; it grows by its padding.
    ///
    /// # Errors
    /// [`CipherError::Failed`]: the library refuses.
    pub fn seal(
        self,
        secret: &SegmentSecret,
        vector: [u8; VECTOR_BYTES],
        block: &mut Vec<u8>,
    ) -> Result<(), CipherError> {
        if self == Self::None {
            return Ok(());
        }
        let context = EncryptionContext::Iv128(FixedLength::from(vector));
        PaddedBlockEncryptingKey::cbc_pkcs7(self.key(secret)?)
            .and_then(|key| key.less_safe_encrypt(block, context))
            .map(drop)
            .map_err(|_| CipherError::Failed)
    }

    /// Decrypts a block in its place and gives its bytes, which are proven by their hash only.
    ///
    /// # Errors
    /// [`CipherError::Shape`] for what cannot be a ciphertext, [`CipherError::Failed`] for what does
    /// not decrypt.
    pub fn open<'a>(
        self,
        secret: &SegmentSecret,
        vector: &[u8],
        block: &'a mut [u8],
    ) -> Result<&'a mut [u8], CipherError> {
        if !self.shapes(vector, block) {
            return Err(CipherError::Shape);
        }
        if self == Self::None {
            return Ok(block);
        }
        let vector: [u8; VECTOR_BYTES] = vector.try_into().map_err(|_| CipherError::Shape)?;
        let context = DecryptionContext::Iv128(FixedLength::from(vector));
        PaddedBlockDecryptingKey::cbc_pkcs7(self.key(secret)?)
            .map_err(|_| CipherError::Failed)?
            .decrypt(block, context)
            .map_err(|_| CipherError::Failed)
    }
}

/// Why a block cannot be encrypted or decrypted.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum CipherError {
    /// The lengths of data or vector are none that encryption gives.
    #[error("the block's data or initialization vector has an invalid length for its cipher")]
    Shape,
    /// Another key, altered data, or a library that refuses.
    #[error("cannot decrypt the block")]
    Failed,
}
