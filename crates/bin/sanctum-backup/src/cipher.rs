//! restic's encryption, for the files and blobs that rustic gives no access to.

use aes256ctr_poly1305aes::aead::Aead;
use aes256ctr_poly1305aes::{Aes256CtrPoly1305Aes, Key, Nonce};
use backup_protocol::{Error, ErrorKind};
use rustic_core::repofile::MasterKey;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Result;

const NONCE_BYTES: usize = 16;
/// First byte of a file whose JSON is compressed.
const COMPRESSED: u8 = 2;

pub(crate) struct Cipher(Aes256CtrPoly1305Aes);

impl Cipher {
    pub(crate) fn new(key: &MasterKey) -> Self {
        let key = [key.encrypt.as_slice(), &key.mac.k, &key.mac.r].concat();
        Self(Aes256CtrPoly1305Aes::new(Key::from_slice(&key)))
    }

    pub(crate) fn encrypt(&self, data: &[u8]) -> Result<Vec<u8>> {
        let nonce: [u8; NONCE_BYTES] = rand::random();
        let sealed = self
            .0
            .encrypt(Nonce::from_slice(&nonce), data)
            .map_err(failed)?;
        Ok([nonce.as_slice(), &sealed].concat())
    }

    /// Returns `None` for corrupt data.
    pub(crate) fn decrypt(&self, data: &[u8]) -> Option<Vec<u8>> {
        let (nonce, sealed) = data.split_at_checked(NONCE_BYTES)?;
        self.0.decrypt(Nonce::from_slice(nonce), sealed).ok()
    }

    pub(crate) fn encrypt_json(&self, value: &impl Serialize) -> Result<Vec<u8>> {
        self.encrypt(&serde_json::to_vec(value).map_err(failed)?)
    }

    pub(crate) fn decrypt_json<T: DeserializeOwned>(&self, data: &[u8]) -> Option<T> {
        match self.decrypt(data)?.as_slice() {
            [COMPRESSED, json @ ..] => serde_json::from_slice(&zstd::decode_all(json).ok()?).ok(),
            json => serde_json::from_slice(json).ok(),
        }
    }
}

fn failed(cause: impl std::fmt::Display) -> Error {
    Error::new(
        ErrorKind::Worker,
        format!("cannot encrypt a repository file: {cause}"),
    )
}
