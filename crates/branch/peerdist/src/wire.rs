//! Reading and writing of fields, within bounds.

/// A message ends before its fields do.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("the message is truncated")]
pub(crate) struct Truncated;

/// What is left of a message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn take(&mut self, bytes: usize) -> Result<&'a [u8], Truncated> {
        let (taken, rest) = self.0.split_at_checked(bytes).ok_or(Truncated)?;
        self.0 = rest;
        Ok(taken)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], Truncated> {
        let (taken, rest) = self.0.split_first_chunk().ok_or(Truncated)?;
        self.0 = rest;
        Ok(*taken)
    }

    pub(crate) fn u8(&mut self) -> Result<u8, Truncated> {
        self.array().map(|[byte]| byte)
    }

    pub(crate) fn u16(&mut self) -> Result<u16, Truncated> {
        self.array().map(u16::from_be_bytes)
    }

    pub(crate) fn u32(&mut self) -> Result<u32, Truncated> {
        self.array().map(u32::from_be_bytes)
    }

    pub(crate) fn u64(&mut self) -> Result<u64, Truncated> {
        self.array().map(u64::from_be_bytes)
    }

    pub(crate) fn u16_le(&mut self) -> Result<u16, Truncated> {
        self.array().map(u16::from_le_bytes)
    }

    pub(crate) fn u32_le(&mut self) -> Result<u32, Truncated> {
        self.array().map(u32::from_le_bytes)
    }

    pub(crate) fn u64_le(&mut self) -> Result<u64, Truncated> {
        self.array().map(u64::from_le_bytes)
    }

    /// A length that was read, and its bytes.
    pub(crate) fn sized(&mut self) -> Result<&'a [u8], Truncated> {
        let bytes = usize::try_from(self.u32()?).map_err(|_| Truncated)?;
        self.take(bytes)
    }

    /// Skips what fills a field of so many bytes up to a multiple of four.
    pub(crate) fn pad(&mut self, bytes: usize) -> Result<(), Truncated> {
        self.take(padding(bytes)).map(drop)
    }
}

/// Bytes that are missing to a multiple of four.
pub(crate) fn padding(bytes: usize) -> usize {
    bytes.wrapping_neg() & 3
}

/// A length as it is written; everything that is written here is far shorter than its bound.
pub(crate) fn length(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

/// Appends big-endian fields.
pub(crate) trait Put {
    fn put_u16(&mut self, value: u16);
    fn put_u32(&mut self, value: u32);
    /// Bytes, and zeros up to a multiple of four.
    fn put_padded(&mut self, bytes: &[u8]);
}

impl Put for Vec<u8> {
    fn put_u16(&mut self, value: u16) {
        self.extend(value.to_be_bytes());
    }

    fn put_u32(&mut self, value: u32) {
        self.extend(value.to_be_bytes());
    }

    fn put_padded(&mut self, bytes: &[u8]) {
        self.extend(bytes);
        self.extend(std::iter::repeat_n(0, padding(bytes.len())));
    }
}
