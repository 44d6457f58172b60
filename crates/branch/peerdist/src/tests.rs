//! The published and computed vectors, in both directions, and what is refused.

mod content;
mod damaged;
mod discovery;
mod hosted;
mod http;
mod identity;
mod properties;
mod retrieval;
mod smb;
mod threats;
mod vectors;

use crate::identity::{Algorithm, ServerKey};

/// The bytes of hexadecimal digits.
fn hex(digits: &str) -> Vec<u8> {
    let pairs = digits.as_bytes().chunks(2);
    pairs
        .map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap())
        .collect()
}

/// The first bytes of a content that every program can make: hashes of the numbers from 0 on.
fn content(bytes: usize) -> Vec<u8> {
    (0_u32..)
        .flat_map(|number| {
            let hash = Algorithm::Sha256.hash(&number.to_be_bytes());
            hash.as_slice().to_vec()
        })
        .take(bytes)
        .collect()
}

/// The same bytes with others from an offset on.
fn with(bytes: &[u8], at: usize, other: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    bytes[at..at + other.len()].copy_from_slice(other);
    bytes
}

fn key() -> ServerKey {
    ServerKey::new(b"no more secrets".to_vec()).unwrap()
}
