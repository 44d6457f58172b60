//! The revision of a sidecar file, which orders it against its copies.
//!
//! Earlier releases refuse unknown fields but ignore trailing whitespace. So the revision is a second line of 64 binary
//! digits, most significant first, with a space for 0 and a tab for 1.

use std::time::{SystemTime, UNIX_EPOCH};

/// The time of a save in microseconds since 1970. It rises with each save, even if the clock goes back.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Revision(u64);

impl Revision {
    /// The revision of a file that an earlier release wrote.
    pub const UNKNOWN: Self = Self(0);

    /// The revision of a save at `time`.
    pub fn at(time: SystemTime) -> Self {
        let elapsed = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        Self(elapsed.as_micros().try_into().unwrap_or_default())
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "compared with the times of files"
    )]
    pub(super) fn next(self) -> Self {
        Self::at(SystemTime::now()).max(Self(self.0.saturating_add(1)))
    }

    pub(super) fn append_to(self, file: &mut Vec<u8>) {
        let digit = |bit: u32| if self.0 >> bit & 1 == 1 { b'\t' } else { b' ' };
        file.extend((0..u64::BITS).rev().map(digit));
        file.push(b'\n');
    }

    pub(super) fn of(file: &[u8]) -> Self {
        let Some([b'\n', digits @ .., b'\n']) = file.last_chunk::<66>() else {
            return Self::UNKNOWN;
        };
        let value = digits.iter().try_fold(0, |value: u64, digit| match digit {
            b' ' => Some(value << 1),
            b'\t' => Some(value << 1 | 1),
            _ => None,
        });
        value.map_or(Self::UNKNOWN, Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_format_is_read_and_rises_after_a_clock_step() {
        let stored = format!("{{}}\n\t{}\t\t \n", " ".repeat(60));
        let mut next = b"{}\n".to_vec();
        Revision::of(stored.as_bytes()).next().append_to(&mut next);
        assert_eq!(Revision::of(&next), Revision((1 << 63) + 7));
        assert_eq!(Revision::of(b"{}\n"), Revision::UNKNOWN);
    }
}
