//! What blocks carry: who wrote them, by which operation, so that the medium itself tells.

use crate::limits::BLOCK_BYTES;

/// Who wrote a block.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Tag {
    /// The operation, unique in a run; never 0.
    pub operation: u64,
    /// The block it was meant for.
    pub lba: u64,
    /// Value of a counter; 0 elsewhere.
    pub value: u64,
}

/// What was found in a block.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Content {
    /// Never written.
    Zero,
    /// Written whole.
    Tag(Tag),
    /// Nothing that anybody has written.
    Garbage,
}

const MAGIC: u64 = 0x53_49_4d_42_4c_4f_43_4b;

impl Tag {
    /// The block's bytes.
    #[must_use]
    pub fn to_block(self) -> [u8; BLOCK_BYTES] {
        let mut block = [0; BLOCK_BYTES];
        for (index, word) in block.as_chunks_mut::<8>().0.iter_mut().enumerate() {
            word.copy_from_slice(&self.word(index as u64).to_le_bytes());
        }
        block
    }

    const fn word(self, index: u64) -> u64 {
        match index {
            0 => MAGIC,
            1 => self.operation,
            2 => self.lba,
            3 => self.value,
            _ => self
                .operation
                .wrapping_mul(0x9e37_79b9_7f4a_7c15)
                .wrapping_add(self.lba << 20)
                .wrapping_add(self.value << 8)
                .wrapping_add(index),
        }
    }
}

impl Content {
    /// Reads a block.
    #[must_use]
    pub fn of(block: &[u8]) -> Self {
        let word = |index: usize| {
            let bytes = block.get(index * 8..index * 8 + 8)?;
            Some(u64::from_le_bytes(bytes.try_into().ok()?))
        };
        let (Some(magic), Some(operation), Some(lba), Some(value)) =
            (word(0), word(1), word(2), word(3))
        else {
            return Self::Garbage;
        };
        if magic == 0 && block.iter().all(|byte| *byte == 0) {
            return Self::Zero;
        }
        let tag = Tag {
            operation,
            lba,
            value,
        };
        if magic == MAGIC && tag.to_block() == *block {
            Self::Tag(tag)
        } else {
            Self::Garbage
        }
    }

    /// The operation that wrote it; 0 where nobody has; `None` for garbage.
    #[must_use]
    pub const fn operation(self) -> Option<u64> {
        match self {
            Self::Zero => Some(0),
            Self::Tag(tag) => Some(tag.operation),
            Self::Garbage => None,
        }
    }

    /// Value of a counter.
    #[must_use]
    pub const fn value(self) -> u64 {
        match self {
            Self::Tag(tag) => tag.value,
            _ => 0,
        }
    }
}
