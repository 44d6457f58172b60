//! AES-256 in XTS mode (IEEE 1619), over data units of 512 bytes that are numbered from 0.
//!
//! dm-crypt calls this `aes-xts-plain64`, so it can open an encrypted image. The cipher and the mode
//! come from AWS-LC. It refuses a key whose halves are equal, which an administrator may have written
//! by hand; the slower `xts-mode` crate keeps such images readable.

use std::fmt;

use aes::Aes256;
use aes::cipher::KeyInit;
use xts_mode::{Xts128, get_tweak_default};
use zeroize::Zeroizing;

use super::aws_lc::Context;
use super::key::Key;

/// Bytes of a data unit: no larger than what a disk writes whole, so that a torn write leaves old and new units and none that is
/// neither.
pub(crate) const UNIT: usize = 512;

/// Both halves of a key, ready for use; wiped when dropped.
pub(crate) struct Xts {
    key: Box<Zeroizing<[u8; 64]>>,
    fallback: Xts128<Aes256>,
}

impl fmt::Debug for Xts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Xts")
    }
}

impl Xts {
    pub(crate) fn new(key: &Key) -> Self {
        let (data, tweak) = key.halves();
        let mut both = Box::new(Zeroizing::new([0; 64]));
        both[..32].copy_from_slice(data);
        both[32..].copy_from_slice(tweak);
        Self {
            key: both,
            fallback: Xts128::new(Aes256::new(data.into()), Aes256::new(tweak.into())),
        }
    }

    /// Encrypts whole units; the first has this number.
    pub(crate) fn encrypt(&self, first: u64, bytes: &mut [u8]) {
        let mut context = Context::new(&self.key, true);
        for (unit, number) in bytes.as_chunks_mut::<UNIT>().0.iter_mut().zip(first..) {
            match &mut context {
                Some(context) => context.apply(number, unit),
                None => self
                    .fallback
                    .encrypt_sector(unit, get_tweak_default(number.into())),
            }
        }
    }

    /// Decrypts whole units but for those of zeros, which stay: nothing was ever written there, or its space was given back. That
    /// some data are encrypted to zeros is one chance in 2^4096.
    pub(super) fn decrypt(&self, first: u64, bytes: &mut [u8]) {
        let mut context = Context::new(&self.key, false);
        for (unit, number) in bytes.as_chunks_mut::<UNIT>().0.iter_mut().zip(first..) {
            match &mut context {
                _ if *unit == [0; UNIT] => {}
                Some(context) => context.apply(number, unit),
                None => self
                    .fallback
                    .decrypt_sector(unit, get_tweak_default(number.into())),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Vectors 10, 11 and 14 of the standard: number of the unit, beginning and end of what bytes 0 to 255, twice, become.
    const VECTORS: [(u64, &str, &str); 3] = [
        (
            0xff,
            "1c3b3a102f770386e4836c99e370cf9bea00803f5e482357a4ae12d414a3e63b",
            "773dad38014bd2092fa755c824bb5e54c4f36ffda9fcea70b9c6e693e148c151",
        ),
        (
            0xffff,
            "77a31251618a15e6b92d1d66dffe7b50b50bad552305ba0217a610688eff7e11",
            "54fbff89eeaeea791f4a7ab1f9868294a4f9e27b42af8100cb9d59cef9645803",
        ),
        (
            0xff_ffff_ffff,
            "64497e5a831e4a932c09be3e5393376daa599548b816031d224bbf50a818ed23",
            "6975be5e0b4efce51cd3e70c25a1fbbbd609d273ad5b0d59631c531f6a0a57b9",
        ),
    ];

    fn xts() -> Xts {
        let text = "aes-256-xts:2718281828459045235360287471352662497757247093699959574966967627\
                    3141592653589793238462643383279502884197169399375105820974944592";
        Xts::new(&Key::from_text(text.as_bytes()).unwrap())
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn both_libraries_agree_and_equal_key_halves_work() {
        let equal = Key::from_text(format!("aes-256-xts:{}", "7".repeat(128)).as_bytes());
        let plain: Vec<u8> = (1..=251).cycle().take(3 * UNIT).collect();
        for (xts, accepted) in [(xts(), true), (Xts::new(&equal.unwrap()), false)] {
            assert_eq!(Context::new(&xts.key, true).is_some(), accepted);
            let (mut bytes, mut expected) = (plain.clone(), plain.clone());
            xts.encrypt(u64::from(u32::MAX), &mut bytes);
            xts.fallback
                .encrypt_area(&mut expected, UNIT, u32::MAX.into(), get_tweak_default);
            assert_eq!(bytes, expected);
            xts.decrypt(u64::from(u32::MAX), &mut bytes);
            assert_eq!(bytes, plain);
        }
    }

    #[test]
    fn the_standards_vectors() {
        let plain: Vec<u8> = (0..=255).cycle().take(UNIT).collect();
        for (number, start, end) in VECTORS {
            let mut unit = plain.clone();
            xts().encrypt(number, &mut unit);
            assert_eq!(
                (&*hex(&unit[..32]), &*hex(&unit[UNIT - 32..])),
                (start, end)
            );
            xts().decrypt(number, &mut unit);
            assert_eq!(unit, plain);
        }
    }

    /// `released.hex` and the key check are output of the XTS code of commit f598dde: two units on
    /// either side of unit 2^32.
    #[test]
    fn data_and_key_checks_of_the_released_version_are_unchanged() {
        let text = format!("aes-256-xts:{}", hex(&Vec::from_iter(0..64)));
        let key = Key::from_text(text.as_bytes()).unwrap();
        assert_eq!(hex(&key.check().0), "1eadefc8b3144a18c47693ffe4ae363c");
        let plain: Vec<u8> = (0..251).cycle().take(2 * UNIT).collect();
        let mut units = plain.clone();
        Xts::new(&key).encrypt(0xffff_ffff, &mut units);
        assert_eq!(hex(&units), include_str!("released.hex").replace('\n', ""));
        Xts::new(&key).decrypt(0xffff_ffff, &mut units);
        assert_eq!(units, plain);
    }

    #[test]
    fn units_are_numbered_and_those_of_zeros_stay() {
        let (xts, plain) = (xts(), [7; 3 * UNIT]);
        let mut all = plain;
        xts.encrypt(5, &mut all);
        let mut last = [7; UNIT];
        xts.encrypt(7, &mut last);
        assert_eq!(all[2 * UNIT..], last);
        all[UNIT..2 * UNIT].fill(0);
        xts.decrypt(5, &mut all);
        assert_eq!(all[..UNIT], plain[..UNIT]);
        assert_eq!(all[UNIT..2 * UNIT], [0; UNIT]);
        assert_eq!(all[2 * UNIT..], plain[..UNIT]);
    }
}
