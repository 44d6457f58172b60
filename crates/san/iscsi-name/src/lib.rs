//! iSCSI names: iqn., eui. and naa. (RFC 7143 section 4.2.7).
//!
//! A separate crate, so that `san-config` can check names without linking the protocol engines.

#![forbid(unsafe_code)]
#![cfg_attr(
    not(test),
    deny(
        clippy::unwrap_used,
        clippy::expect_used,
        clippy::indexing_slicing,
        clippy::arithmetic_side_effects,
        clippy::panic
    )
)]

use thiserror::Error;

/// Maximum length of an iSCSI name, in bytes.
pub const NAME_BYTES_MAX: usize = 223;

/// What is wrong with a name.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum NameError {
    /// Nothing there.
    #[error("an iSCSI name must not be empty")]
    Empty,
    /// Longer than 223 bytes.
    #[error("an iSCSI name is limited to 223 bytes, but this name has {len}")]
    Long {
        /// Its length.
        len: usize,
    },
    /// No known prefix, or the part after it is not of its form.
    #[error(
        "expected an iSCSI name such as iqn.2026-01.org.example:disk, or eui. with 16 hexadecimal digits, or naa. \
         with 16 or 32"
    )]
    Form,
    /// A character that no name may have.
    #[error(
        "invalid character {found:?} in the iSCSI name: use letters, digits, \".\", \"-\" and \":\""
    )]
    Character {
        /// The character.
        found: char,
    },
}

/// Checks a name and brings it to the form in which names are compared: lower case.
///
/// Letters outside ASCII are let pass in lower case; underscores too, because initiators in the
/// field have them though the standard's name profile does not.
///
/// # Errors
/// [`NameError`] says what to change.
pub fn normalize(name: &str) -> Result<String, NameError> {
    if name.is_empty() {
        return Err(NameError::Empty);
    }
    if name.len() > NAME_BYTES_MAX {
        return Err(NameError::Long { len: name.len() });
    }
    let allowed = |c: char| {
        matches!(c, '.' | '-' | ':' | '_')
            || c.is_ascii_alphanumeric()
            || (!c.is_ascii() && c.is_alphanumeric())
    };
    if let Some(found) = name.chars().find(|c| !allowed(*c)) {
        return Err(NameError::Character { found });
    }
    let lower = name.to_lowercase();
    // Lower case may be longer than what came (rare letters outside ASCII).
    if lower.len() > NAME_BYTES_MAX {
        return Err(NameError::Long { len: lower.len() });
    }
    if form(&lower) {
        Ok(lower)
    } else {
        Err(NameError::Form)
    }
}

/// Checks the name that an initiator logs in with, and returns it in lower case.
///
/// This is more lenient than [`normalize`], because initiators in real use break the standard's rules. QEMU, for
/// example, appends the VM's name with its blanks. Only the prefix is required.
///
/// # Errors
/// [`NameError`] says what to change.
pub fn normalize_initiator(name: &str) -> Result<String, NameError> {
    let lower = name.trim_matches(' ').to_lowercase();
    if lower.is_empty() {
        return Err(NameError::Empty);
    }
    if lower.len() > NAME_BYTES_MAX {
        return Err(NameError::Long { len: lower.len() });
    }
    if let Some(found) = name.chars().find(|c| !is_initiator_char(*c)) {
        return Err(NameError::Character { found });
    }
    match lower.split_once('.') {
        Some(("iqn" | "eui" | "naa", rest)) if !rest.is_empty() => Ok(lower),
        _ => Err(NameError::Form),
    }
}

/// Whether an initiator's name may contain `c`. A comma would be ambiguous in a SCSI port name, and control
/// characters are unsafe in logs.
#[must_use]
pub fn is_initiator_char(c: char) -> bool {
    c == ' ' || c.is_alphanumeric() || (c.is_ascii_graphic() && !matches!(c, ',' | ';'))
}

fn form(name: &str) -> bool {
    let Some((kind, rest)) = name.split_once('.') else {
        return false;
    };
    let hex = rest.bytes().all(|byte| byte.is_ascii_hexdigit());
    match kind {
        "iqn" => iqn(rest),
        "eui" => hex && rest.len() == 16,
        "naa" => hex && matches!(rest.len(), 16 | 32),
        _ => false,
    }
}

/// `yyyy-mm.` and a naming authority.
fn iqn(rest: &str) -> bool {
    let Some((date, authority)) = rest.split_once('.') else {
        return false;
    };
    let Some((year, month)) = date.split_once('-') else {
        return false;
    };
    let digits = |text: &str, len| text.len() == len && text.bytes().all(|b| b.is_ascii_digit());
    digits(year, 4)
        && digits(month, 2)
        && matches!(month.parse::<u8>(), Ok(1..=12))
        && !authority.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn good_names() {
        for (name, normal) in [
            (
                "iqn.1991-05.com.microsoft:PC_1",
                "iqn.1991-05.com.microsoft:pc_1",
            ),
            ("IQN.2026-12.org.example", "iqn.2026-12.org.example"),
            ("eui.02004567A425678D", "eui.02004567a425678d"),
            ("naa.52004567BA64678D", "naa.52004567ba64678d"),
            (
                "naa.62004567BA64678D0123456789ABCDEF",
                "naa.62004567ba64678d0123456789abcdef",
            ),
            ("iqn.2026-01.de.bücher:Ä", "iqn.2026-01.de.bücher:ä"),
        ] {
            assert_eq!(normalize(name).as_deref(), Ok(normal));
        }
    }

    #[test]
    fn initiators_may_have_malformed_names() {
        for name in [
            "iqn.2008-11.org.linux-kvm:Windows 10 (test)",
            "iqn.2020-1.lab",
            "iqn.ubuntu",
        ] {
            assert_eq!(normalize_initiator(name), Ok(name.to_lowercase()));
        }
        for name in [
            "",
            "host1",
            "iqn.",
            "iqn.a\nb",
            "iqn.a,i,0x1",
            "iqn.\u{202e}a",
        ] {
            assert!(normalize_initiator(name).is_err(), "{name:?}");
        }
    }

    #[test]
    fn names_of_223_bytes() {
        let base = "iqn.2026-01.org.example:";
        let longest = format!("{base}{}", "a".repeat(NAME_BYTES_MAX - base.len()));
        assert_eq!(longest.len(), 223);
        assert_eq!(normalize(&longest), Ok(longest.clone()));
        assert_eq!(
            normalize(&format!("{longest}a")),
            Err(NameError::Long { len: 224 })
        );
    }

    #[test]
    fn bad_names() {
        assert_eq!(normalize(""), Err(NameError::Empty));
        assert_eq!(
            normalize("iqn.2026-01.org/x"),
            Err(NameError::Character { found: '/' })
        );
        for bad in [
            "iqn",
            "iqn.",
            "iqn.2026-01",
            "iqn.2026-13.org",
            "iqn.26-01.org",
            "iqn.2026-01.",
            "eui.123",
            "eui.02004567A425678G",
            "naa.1",
            "wwn.52004567ba64678d",
        ] {
            assert_eq!(normalize(bad), Err(NameError::Form), "{bad}");
        }
    }
}
