//! Sizes in bytes.
//!
//! `10G`, `10GB`, `10Gi` and `10 GiB` all mean 10 × 2³⁰ bytes. A number without a unit is in bytes.

const UNITS: [(&str, u32); 5] = [("K", 10), ("M", 20), ("G", 30), ("T", 40), ("P", 50)];

/// The largest block size of a device. A size such as `1.2T` is rounded up to a multiple of it.
const BLOCK: u128 = 4096;

const MIB: u64 = 1 << 20;

/// Parses a size, which may be 0.
///
/// # Errors
/// The reason why the text is not a size.
pub fn parse(text: &str) -> Result<u64, String> {
    let text = crate::trim(text);
    if text.contains(',') {
        return Err(
            "a size must not contain a comma; use a decimal point, as in 1.5G, and no thousands separator"
                .to_owned(),
        );
    }
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.');
    let (number, unit) = text.split_at(end.unwrap_or(text.len()));
    let (digits, scale) = decimal(number).ok_or("expected a size such as 512M, 10G or 1.5T")?;
    let shift = shift(unit.trim()).ok_or("unknown unit; use K, M, G, T or P (powers of 1024)")?;
    let too_large = || "the size is too large".to_owned();
    let scaled = digits.checked_mul(1 << shift).ok_or_else(too_large)?;
    let bytes = match (scaled % scale, shift) {
        (0, _) => scaled / scale,
        (_, 0) => return Err("a fraction needs a unit, such as 1.5G".to_owned()),
        _ => scaled.div_ceil(scale * BLOCK) * BLOCK,
    };
    u64::try_from(bytes).map_err(|_| too_large())
}

/// Parses a size that is greater than 0.
///
/// # Errors
/// As [`parse`], or the size is 0.
pub fn positive(text: &str) -> Result<u64, String> {
    match parse(text)? {
        0 => Err("the size must be greater than 0".to_owned()),
        bytes => Ok(bytes),
    }
}

/// Parses the memory size of a VM into MiB, rounded up.
///
/// A number without a unit is in MiB, as in QEMU, unless it is a multiple of 2²⁰: then it is in bytes.
///
/// # Errors
/// As [`positive`].
pub fn mebibytes(text: &str) -> Result<u32, String> {
    let size = positive(text)?;
    let has_unit = text.chars().any(|c| c.is_ascii_alphabetic());
    let count = match has_unit || size.is_multiple_of(MIB) {
        true => size.div_ceil(MIB),
        false => size,
    };
    u32::try_from(count).map_err(|_| "the size is too large".to_owned())
}

fn shift(unit: &str) -> Option<u32> {
    let unit = unit.to_ascii_uppercase();
    if matches!(unit.as_str(), "" | "B") {
        return Some(0);
    }
    UNITS.iter().find_map(|(prefix, shift)| {
        let rest = unit.strip_prefix(prefix)?;
        matches!(rest, "" | "B" | "I" | "IB").then_some(*shift)
    })
}

/// A decimal number as numerator and denominator.
fn decimal(number: &str) -> Option<(u128, u128)> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let places = u32::try_from(fraction.len()).ok().filter(|n| *n <= 18)?;
    Some((
        format!("{whole}{fraction}").parse().ok()?,
        10_u128.pow(places),
    ))
}

/// Formats bytes in the largest unit that fits, with one decimal if the value is not exact.
#[must_use]
pub fn show(bytes: u64) -> String {
    let unit = UNITS.iter().rev().find(|(_, shift)| bytes >> shift > 0);
    let Some((unit, shift)) = unit else {
        return format!("{bytes} B");
    };
    let one = 1u64 << shift;
    if bytes.is_multiple_of(one) {
        return format!("{} {unit}iB", bytes / one);
    }
    let tenths = u128::from(bytes) * 10 / u128::from(one);
    format!("{}.{} {unit}iB", tenths / 10, tenths % 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The console's tests read the same file.
    #[test]
    fn sizes_as_users_write_them() {
        let cases: Vec<(String, Option<u64>)> =
            serde_json::from_str(include_str!("sizes.json")).unwrap();
        for (text, bytes) in cases {
            assert_eq!(positive(&text).ok(), bytes, "{text:?}");
        }
        assert_eq!(parse("0"), Ok(0));
    }

    #[test]
    fn errors_name_the_cause() {
        for (text, cause) in [
            ("1,5T", "comma"),
            ("10X", "unit"),
            ("1.5", "unit"),
            ("16384P", "too large"),
        ] {
            assert!(parse(text).unwrap_err().contains(cause), "{text}");
        }
    }

    #[test]
    fn memory_without_a_unit_is_in_mebibytes() {
        let sizes = ["4096", "4G", "4096 MB", "4294967296", "1.3G"].map(mebibytes);
        assert_eq!(sizes, [4096, 4096, 4096, 4096, 1332].map(Ok));
    }

    #[test]
    fn every_formatted_size_parses() {
        let shown = [0, 1023, 8 << 30, 3 << 29, 8_703_181].map(show);
        assert_eq!(shown, ["0 B", "1023 B", "8 GiB", "1.5 GiB", "8.3 MiB"]);
        assert!(shown.iter().all(|text| parse(text).is_ok()));
        assert_eq!(show(u64::MAX), "16383.9 PiB");
    }
}
