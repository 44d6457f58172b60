//! Random identifiers.

use api::Result;

/// A random UUID.
pub fn new_uuid() -> Result<String> {
    let mut bytes = [0; 16];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|error| crate::runtime::internal(&error))?;
    Ok(uuid(u128::from_be_bytes(bytes)))
}

/// Formats a number as a version 4 UUID (RFC 9562, 5.4).
fn uuid(number: u128) -> String {
    let others = !((0xf << 76) | (0x3 << 62));
    let number = (number & others) | (0x4 << 76) | (0x2 << 62);
    let part = |from: u32, bits: u32| (number >> from) & ((1 << bits) - 1);
    format!(
        "{:08x}-{:04x}-{:04x}-{:04x}-{:012x}",
        part(96, 32),
        part(80, 16),
        part(64, 16),
        part(48, 16),
        part(0, 48)
    )
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_uuid_has_its_version_and_variant() {
        assert_eq!(super::uuid(0), "00000000-0000-4000-8000-000000000000");
        assert_eq!(
            super::uuid(u128::MAX),
            "ffffffff-ffff-4fff-bfff-ffffffffffff"
        );
    }
}
