//! A sector as it lies on a CD: 2352 bytes, of which 2048 are the data (ECMA-130, data mode 1).
//!
//! An image has the data alone. All else follows from it and from the sector's place, so that who reads raw
//! sectors gets the very bytes that a pressed disc would give.

use crc_fast::CrcAlgorithm;

use crate::wire::{self, Writer};

/// Where the parts begin after the synchronization: the header with the address, the data, the check sum, the
/// parity.
const HEADER: usize = 12;
const DATA: usize = 16;
const EDC: usize = 2064;
const PARITY: usize = 2076;

/// Bytes of a whole sector.
pub(super) const WHOLE: usize = 2352;

/// Parts of a sector that READ CD asks for, by the bits of its byte 9. Of mode 1 there is no subheader.
pub(super) const WANTS_SYNC: u8 = 0x80;
pub(super) const WANTS_HEADER: u8 = 0x20;
pub(super) const WANTS_DATA: u8 = 0x10;
pub(super) const WANTS_CHECK: u8 = 0x08;

/// Minutes, seconds and frames of a block, after the two seconds of lead-in.
pub(super) fn time(lba: u32) -> [u8; 3] {
    let frames = lba.saturating_add(150);
    let part = |divisor: u32, modulus: u32| {
        let units = frames.checked_div(divisor).unwrap_or(0);
        u8::try_from(units.checked_rem(modulus).unwrap_or(0)).unwrap_or(0)
    };
    [part(75 * 60, 256), part(75, 60), part(1, 75)]
}

/// Two decimal digits.
fn bcd(value: u8) -> u8 {
    let tens = value.checked_div(10).unwrap_or(0);
    let ones = value.checked_rem(10).unwrap_or(0);
    tens.wrapping_shl(4) | ones
}

/// The parts that are wanted of the sector at a block, in the order in which they lie.
pub(super) fn write(out: &mut Writer, lba: u32, data: &[u8], wanted: u8) {
    let sector = whole(lba, data, wanted & WANTS_CHECK != 0);
    let parts = [
        (WANTS_SYNC, 0..HEADER),
        (WANTS_HEADER, HEADER..DATA),
        (WANTS_DATA, DATA..EDC),
        (WANTS_CHECK, EDC..WHOLE),
    ];
    for (bit, range) in parts {
        if wanted & bit != 0 {
            out.bytes(sector.get(range).unwrap_or_default());
        }
    }
}

fn whole(lba: u32, data: &[u8], checked: bool) -> Vec<u8> {
    let mut out = Writer::new();
    out.u8(0).bytes(&[0xff; 10]).u8(0);
    out.bytes(&time(lba).map(bcd)).u8(1).bytes(data);
    out.pad_to(EDC);
    let mut sector = out.finish();
    if checked {
        let sum = check_sum(&sector);
        sector.extend_from_slice(&sum.to_le_bytes());
        sector.resize(PARITY, 0);
        // By columns, then by diagonals that take in the parity of the columns.
        append_parity(&mut sector, Words { count: 86, len: 24 });
        append_parity(&mut sector, Words { count: 52, len: 43 });
    }
    sector.resize(WHOLE, 0);
    sector
}

/// Cyclic redundancy over all before it.
fn check_sum(bytes: &[u8]) -> u32 {
    let sum = crc_fast::checksum(CrcAlgorithm::Crc32CdRomEdc, bytes);
    u32::try_from(sum).unwrap_or(0)
}

/// Words of a Reed-Solomon product code over what follows the synchronization.
#[derive(Clone, Copy)]
struct Words {
    count: usize,
    /// Bytes of one, without its parity.
    len: usize,
}

impl Words {
    /// Where the bytes of a word lie.
    fn places(self, word: usize) -> impl Iterator<Item = usize> {
        let (start, step) = match self.count {
            86 => (word, 86),
            _ => ((word >> 1).saturating_mul(86).saturating_add(word & 1), 88),
        };
        let all = self.count.saturating_mul(self.len);
        let places = std::iter::successors(Some(start), move |place| {
            let next = place.saturating_add(step);
            // Behind the last byte the first one follows.
            Some(next.checked_sub(all).unwrap_or(next))
        });
        places
            .take(self.len)
            .map(|place| HEADER.saturating_add(place))
    }
}

/// Two bytes of parity for each word: first one of each, then the other.
fn append_parity(sector: &mut Vec<u8>, words: Words) {
    let of = |word: usize| {
        let bytes = words.places(word).map(|place| wire::byte(sector, place));
        parity(bytes)
    };
    let (first, second): (Vec<u8>, Vec<u8>) = (0..words.count).map(of).unzip();
    sector.extend(first);
    sector.extend(second);
}

/// The two bytes that make a word's sum zero, and the sum in which each byte counts by its place.
fn parity(word: impl Iterator<Item = u8>) -> (u8, u8) {
    let (sum, weighted) = word.fold((0, 0), |(sum, weighted), byte| {
        (sum ^ byte, double(weighted ^ byte))
    });
    let first = third(double(weighted) ^ sum);
    (first, first ^ sum)
}

/// Twice a number of the field of 256 that the code counts in.
const fn double(value: u8) -> u8 {
    let carry = if value & 0x80 != 0 { 0x1d } else { 0 };
    value.wrapping_shl(1) ^ carry
}

/// A third of a number: 3 times F4h is 1.
fn third(value: u8) -> u8 {
    let mut power = value;
    let mut sum = 0;
    for bit in 0..8u32 {
        if 0xf4_u8.wrapping_shr(bit) & 1 != 0 {
            sum ^= power;
        }
        power = double(power);
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data() -> Vec<u8> {
        (0..2048u32)
            .map(|n| ((n * n) >> 3).to_le_bytes()[0])
            .collect()
    }

    #[test]
    fn a_sector_proves_itself() {
        let sector = whole(16, &data(), true);
        assert_eq!(sector.len(), WHOLE);
        // Two seconds and sixteen frames, mode 1.
        assert_eq!(sector[12..16], [0x00, 0x02, 0x16, 0x01]);
        assert_eq!(sector[16..2064], data());
        assert_eq!(check_sum(&sector[..2068]), 0);
        for (words, at) in [
            (Words { count: 86, len: 24 }, 2076),
            (Words { count: 52, len: 43 }, 2248),
        ] {
            for word in 0..words.count {
                let own = words.places(word).map(|place| sector[place]);
                let parity = [sector[at + word], sector[at + words.count + word]];
                let (sum, weighted) = own.chain(parity).fold((0, 0), |(sum, weighted), byte| {
                    (sum ^ byte, double(weighted) ^ byte)
                });
                assert_eq!((sum, weighted), (0, 0), "word {word} of {}", words.count);
            }
        }
    }

    #[test]
    fn a_third_of_three_times_as_much() {
        for value in 0..=255 {
            assert_eq!(third(double(value) ^ value), value);
        }
    }

    #[test]
    fn parts_lie_in_their_order() {
        let parts = |wanted| {
            let mut out = Writer::new();
            write(&mut out, 0, &data(), wanted);
            out.finish()
        };
        assert_eq!(parts(WANTS_DATA), data());
        let all = parts(0xf8);
        assert_eq!(all, whole(0, &data(), true));
        assert_eq!(parts(WANTS_HEADER), all[12..16]);
        assert_eq!(parts(WANTS_DATA | WANTS_CHECK), all[16..]);
        assert!(parts(0).is_empty());
    }
}
