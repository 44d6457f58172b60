//! The server's key, and what is made of it.

use aws_lc_rs::hmac;

use super::vectors::*;
use super::{hex, key};
use crate::identity::{Algorithm, Digest, KeyError, SegmentId, SegmentSecret, ServerKey};

#[test]
fn server_secrets() {
    let windows = hex(WINDOWS_KEY);
    for (algorithm, key, secret) in [
        (Algorithm::Sha256, &windows[..], WINDOWS_SECRET_V1),
        (Algorithm::TruncatedSha512, &windows, WINDOWS_SECRET_V2),
        (Algorithm::Sha256, b"no more secrets", SECRET_V1),
        (Algorithm::TruncatedSha512, b"no more secrets", SECRET_V2),
    ] {
        assert_eq!(algorithm.hash(key).as_slice(), hex(secret));
    }
    // What a passphrase is turned into.
    let spoken = ServerKey::from_passphrase("no more secrets").unwrap();
    assert_eq!(spoken.expose()[..4], *b"n\0o\0");
    let secret = Algorithm::Sha256.hash(spoken.expose());
    assert_eq!(secret.as_slice(), hex(PASSPHRASE_SECRET));
}

#[test]
fn c2_is_utf16() {
    let (hash, secret) = (hex(FORTY_HASH), hex(FORTY_SECRET));
    let identifier = |constant: &[u8]| {
        let under = hmac::Key::new(hmac::HMAC_SHA256, &secret);
        hmac::sign(&under, &[&hash, constant].concat())
            .as_ref()
            .to_vec()
    };
    let wide = "MS_P2P_CACHING\0".encode_utf16();
    let wide: Vec<u8> = wide.flat_map(u16::to_le_bytes).collect();
    let ours = SegmentSecret::from_slice(&secret).unwrap();
    let ours = ours.identifier(Algorithm::Sha256, &Digest::from_slice(&hash).unwrap());
    assert_eq!(ours.as_slice(), identifier(&wide));
    assert_eq!(ours.as_slice(), hex(FORTY_ID));
    assert_ne!(ours.as_slice(), identifier(b"MS_P2P_CACHING\0"));
}

#[test]
fn export_import_key() {
    let file = key().export("Passw0rd!").unwrap();
    assert_eq!(file, hex(EXPORTED_KEY));
    let imported = ServerKey::import(&hex(EXPORTED_KEY), "Passw0rd!").unwrap();
    assert_eq!(imported.expose(), b"no more secrets");
    for bytes in [1, 15, 16, 17, 4096] {
        let key = ServerKey::new(vec![7; bytes]).unwrap();
        let file = key.export("Pässw0rd✓").unwrap();
        let again = ServerKey::import(&file, "Pässw0rd✓").unwrap();
        assert_eq!(again.expose(), key.expose());
    }
    for bytes in [0, 4097] {
        assert_eq!(ServerKey::new(vec![7; bytes]).err(), Some(KeyError::Length));
    }
}

#[test]
fn wrong_passphrase() {
    let file = hex(EXPORTED_KEY);
    for wrong in ["", "Passw0rd", "passw0rd!", "Passw0rd!\0"] {
        let refused = ServerKey::import(&file, wrong).err();
        assert_eq!(refused, Some(KeyError::Unreadable), "{wrong}");
    }
}

#[test]
fn identifiers_as_text() {
    let id = SegmentId::from_slice(&hex(FORTY_ID)).unwrap();
    assert_eq!(id.to_string(), FORTY_ID.to_uppercase());
    assert_eq!(SegmentId::from_hex(FORTY_ID), Some(id));
    assert_eq!(SegmentId::from_hex(&id.to_string()), Some(id));
    let odd = ["", "A0", &FORTY_ID[1..], &"0".repeat(130), "0x20", "é"];
    assert!(odd.iter().all(|text| SegmentId::from_hex(text).is_none()));
    assert_eq!(SegmentId::from_hex(&FORTY_ID.replace('a', "g")), None);
}
