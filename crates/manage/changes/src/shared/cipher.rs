//! Encrypts the values of the shared object.
//!
//! A sealed value is a format byte, a random nonce, and data encrypted with AES-256-GCM under a key from HKDF-SHA256.
//! A wrapped secret is the encapsulated key and the ciphertext of HPKE (RFC 9180) in base mode.

use api::{Code, Problem, Secret};
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce};
use aws_lc_rs::agreement::{PrivateKey, X25519};
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::{hkdf, rand};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rustls::crypto::aws_lc_rs::hpke::DH_KEM_X25519_HKDF_SHA256_AES_256 as HPKE;
use rustls::crypto::hpke::{EncapsulatedSecret, Hpke, HpkePrivateKey, HpkePublicKey};
use san_config::info::hex;
use secrecy::zeroize::Zeroizing;

/// Increase it for values that an older release would read incompletely.
pub(super) const FORMAT: u8 = 1;

const HPKE_INFO: &[u8] = b"sanctum group secret";

#[derive(Debug)]
pub(super) struct Cipher(LessSafeKey);

impl Cipher {
    pub(super) fn new(salt: &[u8], secret: &[u8]) -> Result<Self, Problem> {
        let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(secret);
        let key = extracted.expand(&[b"shared settings"], &AES_256_GCM);
        Ok(Self(LessSafeKey::new(key.map_err(failed)?.into())))
    }

    pub(super) fn seal(&self, label: &str, plain: &[u8]) -> Result<Vec<u8>, Problem> {
        let (mut nonce, mut data) = ([0; NONCE_LEN], Zeroizing::new(plain.to_vec()));
        rand::fill(&mut nonce).map_err(failed)?;
        let unique = Nonce::assume_unique_for_key(nonce);
        let tag = self
            .0
            .seal_in_place_separate_tag(unique, Aad::from(label), &mut data);
        Ok([&[FORMAT][..], &nonce, &data, tag.map_err(failed)?.as_ref()].concat())
    }

    pub(super) fn open(&self, label: &str, sealed: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        let (nonce, data) = sealed.strip_prefix(&[FORMAT])?.split_first_chunk()?;
        let (nonce, mut data) = (
            Nonce::assume_unique_for_key(*nonce),
            Zeroizing::new(data.to_vec()),
        );
        let length = self
            .0
            .open_in_place(nonce, Aad::from(label), &mut data)
            .ok()?
            .len();
        data.truncate(length);
        Some(data)
    }
}

/// A new group secret or private key.
pub(crate) fn random_secret() -> Result<Secret, Problem> {
    let mut bytes = Zeroizing::new([0; 32]);
    rand::fill(&mut *bytes).map_err(failed)?;
    Ok(Secret::new(hex(&*bytes)))
}

fn parse(private: &Secret) -> HpkePrivateKey {
    digest(&SHA256, private.expose().as_bytes())
        .as_ref()
        .to_vec()
        .into()
}

pub(crate) fn public_key(private: &Secret) -> Result<String, Problem> {
    let key =
        PrivateKey::from_private_key(&X25519, parse(private).secret_bytes()).map_err(failed)?;
    Ok(URL_SAFE_NO_PAD.encode(key.compute_public_key().map_err(failed)?))
}

/// Encrypts a secret for the holder of a private key.
pub(super) fn wrap(secret: &Secret, public: &str) -> Result<Vec<u8>, Problem> {
    let public = HpkePublicKey(URL_SAFE_NO_PAD.decode(public).map_err(failed)?);
    let (key, sealed) = HPKE
        .seal(HPKE_INFO, &[], secret.expose().as_bytes(), &public)
        .map_err(failed)?;
    Ok([key.0, sealed].concat())
}

pub(super) fn unwrap(wrapped: &[u8], private: &Secret) -> Option<Secret> {
    let (key, sealed) = wrapped.split_first_chunk::<32>()?;
    let key = EncapsulatedSecret(key.to_vec());
    let plain = Zeroizing::new(
        HPKE.open(&key, HPKE_INFO, &[], sealed, &parse(private))
            .ok()?,
    );
    Some(Secret::new(str::from_utf8(&plain).ok()?.to_owned()))
}

fn failed<E>(_: E) -> Problem {
    Problem::new(
        Code::Internal,
        "cannot encrypt the shared settings: the random number generator or cipher failed",
    )
}
