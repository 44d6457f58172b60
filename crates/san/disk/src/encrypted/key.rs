//! Keys of encrypted devices: made here, kept elsewhere as a text.

use std::fmt;

use rustix::rand::{GetRandomFlags, getrandom};
use scsi::epoch::Hex;
use zeroize::{Zeroize, Zeroizing};

use super::xts::{UNIT, Xts};
use crate::beside::BesideError;

/// What the text of a key begins with.
const CIPHER: &str = "aes-256-xts:";
/// Bytes of both halves.
const BYTES: usize = 64;

/// A key for AES-256-XTS. Wiped when dropped, and shown nowhere.
pub struct Key(Box<[u8; BYTES]>);

/// A text that is no key. What it is instead is not repeated.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("a key must be `{CIPHER}` followed by {} hexadecimal digits", 2 * BYTES)]
pub struct NoKey;

impl Key {
    /// A new one, from the system's random numbers.
    ///
    /// # Errors
    /// [`BesideError::System`].
    pub fn generate() -> Result<Self, BesideError> {
        let mut key = Self(Box::new([0; BYTES]));
        let mut filled = 0;
        while let Some(rest) = key.0.get_mut(filled..).filter(|rest| !rest.is_empty()) {
            let got = getrandom(rest, GetRandomFlags::empty());
            filled += got.map_err(|errno| BesideError::System {
                what: "random bytes",
                source: errno.into(),
            })?;
        }
        Ok(key)
    }

    /// Reads what [`Key::to_text`] wrote.
    ///
    /// # Errors
    /// [`NoKey`].
    pub fn from_text(text: &[u8]) -> Result<Self, NoKey> {
        let digits = text.strip_prefix(CIPHER.as_bytes()).ok_or(NoKey)?;
        let (pairs, rest) = digits.as_chunks::<2>();
        let mut key = Self(Box::new([0; BYTES]));
        if pairs.len() != BYTES || !rest.is_empty() {
            return Err(NoKey);
        }
        let digit = |byte: u8| char::from(byte).to_digit(16).ok_or(NoKey);
        for (byte, [high, low]) in key.0.iter_mut().zip(pairs) {
            let value = digit(*high)? << 4 | digit(*low)?;
            *byte = u8::try_from(value).map_err(|_| NoKey)?;
        }
        Ok(key)
    }

    /// As it is kept: `aes-256-xts:` and hexadecimal digits.
    pub fn to_text(&self) -> Zeroizing<String> {
        // Of the right size, so that no copy is left behind by growing.
        let mut text = Zeroizing::new(String::with_capacity(CIPHER.len() + 2 * BYTES));
        text.push_str(CIPHER);
        for byte in self.0.iter() {
            for half in [byte >> 4, byte & 0xf] {
                text.extend(char::from_digit(half.into(), 16));
            }
        }
        text
    }

    /// What tells this key from others, and tells nothing of it: what it makes of zeros in a unit that no device has.
    pub fn check(&self) -> Hex<16> {
        let mut unit = [0; UNIT];
        Xts::new(self).encrypt(u64::MAX / 2, &mut unit);
        let mut check = Hex([0; 16]);
        check.0.copy_from_slice(&unit[..16]);
        check
    }

    /// For the data, and for the numbers of their units.
    pub(super) fn halves(&self) -> (&[u8; 32], &[u8; 32]) {
        let (halves, _) = self.0.as_chunks::<32>();
        (&halves[0], &halves[1])
    }
}

impl Drop for Key {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_kept_as_a_text() {
        let key = Key::generate().unwrap();
        let text = key.to_text();
        assert_eq!(text.len(), 140);
        let again = Key::from_text(text.as_bytes()).unwrap();
        assert_eq!(again.to_text(), text);
        assert_eq!(again.check(), key.check());
        assert_ne!(Key::generate().unwrap().check(), key.check());
        for wrong in [&text[1..], &text[..139], "", "aes-256-xts:", "a secret"] {
            assert_eq!(Key::from_text(wrong.as_bytes()).unwrap_err(), NoKey);
        }
        let other = text.replace(&text[12..13], "g");
        assert_eq!(Key::from_text(other.as_bytes()).unwrap_err(), NoKey);
    }

    #[test]
    fn a_key_is_not_shown() {
        let key = Key::generate().unwrap();
        assert_eq!(format!("{key:?}"), "Key");
    }
}
