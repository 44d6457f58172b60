//! AES-256 in XTS mode (IEEE 1619), over data units of 512 bytes that are numbered from 0.
//!
//! That is what dm-crypt calls `aes-xts-plain64`, so an image can be read without us. The cipher is a library's, and the mode
//! is here because the libraries that have it encrypt one block after the other: many at once are several times faster.

use std::fmt;

use aes::cipher::{Array, BlockCipherDecrypt, BlockCipherEncrypt, KeyInit};
use aes::{Aes256, Block};

use super::key::Key;

/// Bytes of a data unit: no larger than what a disk writes whole, so that a torn write leaves old and new units and none that is
/// neither.
pub(super) const UNIT: usize = 512;
/// Bytes of a cipher's block.
const BLOCK: usize = 16;
const BLOCKS: usize = UNIT / BLOCK;

/// Both halves of a key, ready for use; wiped when dropped.
pub(super) struct Xts {
    data: Aes256,
    tweak: Aes256,
}

impl fmt::Debug for Xts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Xts")
    }
}

impl Xts {
    pub(super) fn new(key: &Key) -> Self {
        let (data, tweak) = key.halves();
        Self {
            data: Aes256::new(data.into()),
            tweak: Aes256::new(tweak.into()),
        }
    }

    /// Encrypts whole units; the first has this number.
    pub(super) fn encrypt(&self, first: u64, bytes: &mut [u8]) {
        for (unit, number) in bytes.as_chunks_mut::<UNIT>().0.iter_mut().zip(first..) {
            let (tweaks, blocks) = (self.tweaks(number), unit.as_chunks_mut::<BLOCK>().0);
            mask(blocks, &tweaks);
            self.data
                .encrypt_blocks(Array::cast_slice_from_core_mut(blocks));
            mask(blocks, &tweaks);
        }
    }

    /// Decrypts whole units but for those of zeros, which stay: nothing was ever written there, or its space was given back. That
    /// some data are encrypted to zeros is one chance in 2^4096.
    pub(super) fn decrypt(&self, first: u64, bytes: &mut [u8]) {
        for (unit, number) in bytes.as_chunks_mut::<UNIT>().0.iter_mut().zip(first..) {
            let blocks = unit.as_chunks_mut::<BLOCK>().0;
            if blocks.iter().all(|block| u128::from_le_bytes(*block) == 0) {
                continue;
            }
            let tweaks = self.tweaks(number);
            mask(blocks, &tweaks);
            self.data
                .decrypt_blocks(Array::cast_slice_from_core_mut(blocks));
            mask(blocks, &tweaks);
        }
    }

    /// One for each block of a unit: the encrypted number, multiplied by x in GF(2^128) from block to block.
    fn tweaks(&self, number: u64) -> [u128; BLOCKS] {
        let mut first = Block::from(u128::from(number).to_le_bytes());
        self.tweak.encrypt_block(&mut first);
        let mut next = u128::from_le_bytes(first.into());
        std::array::from_fn(|_| {
            let tweak = next;
            next = (tweak << 1) ^ ((tweak >> 127) * 0x87);
            tweak
        })
    }
}

fn mask(blocks: &mut [[u8; BLOCK]], tweaks: &[u128; BLOCKS]) {
    for (block, tweak) in blocks.iter_mut().zip(tweaks) {
        *block = (u128::from_le_bytes(*block) ^ tweak).to_le_bytes();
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
