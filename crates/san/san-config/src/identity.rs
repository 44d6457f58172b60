//! The NAA identifier that a device takes over from another target.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// An NAA identifier of type 6 (16 bytes).
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct Naa(pub [u8; 16]);

impl FromStr for Naa {
    type Err = String;

    /// Also accepts the forms that ESXi (`naa.6…`), `lsblk` (`0x6…`) and `multipath` (`36…`) print.
    fn from_str(text: &str) -> Result<Self, String> {
        let text = user_text::trim(text)
            .to_lowercase()
            .replace([':', '-', ' '], "");
        let prefixes = ["naa.", "wwn0x", "0x", "scsi3", "3"];
        let digits = prefixes.iter().find_map(|prefix| text.strip_prefix(prefix));
        let digits = digits.unwrap_or(&text);
        match u128::from_str_radix(digits, 16) {
            Ok(value) if digits.len() == 32 && digits.starts_with('6') => Ok(Self(value.to_be_bytes())),
            _ => Err(
                "expected 32 hexadecimal digits that begin with 6; shorter NAA identifiers and EUI-64 are not \
                 supported"
                    .to_owned(),
            ),
        }
    }
}

impl fmt::Display for Naa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl TryFrom<String> for Naa {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Naa> for String {
    fn from(naa: Naa) -> Self {
        naa.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifiers_as_other_tools_print_them() {
        let clean = "6001405abcdef0000e00000000010001";
        for prefix in ["", "naa.", "0x", "wwn-0x", "3", "scsi-3"] {
            let naa: Naa = format!(" {prefix}{}", clean.to_uppercase())
                .parse()
                .unwrap();
            assert_eq!(naa.to_string(), clean);
        }
        for wrong in ["", "5001405abcdef000", "eui.6001405abcdef000"] {
            assert!(wrong.parse::<Naa>().is_err(), "{wrong}");
        }
    }
}
