//! Reads a repository password file as restic does, so that the same file opens the repository in both programs.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use api::Secret;

use crate::failure::Failure;
use crate::limits::SECRET_BYTES_MAX;

pub(super) fn read(file: &Path) -> Result<Secret, Failure> {
    let mut bytes = Vec::new();
    let read = match file.to_str() {
        Some("-") => io::stdin()
            .take(SECRET_BYTES_MAX + 1)
            .read_to_end(&mut bytes),
        _ => File::open(file)
            .and_then(|file| file.take(SECRET_BYTES_MAX + 1).read_to_end(&mut bytes)),
    };
    read.map_err(|error| Failure::local(format!("cannot read {}", file.display()), &error))?;
    decode(&bytes).map_err(|reason| {
        Failure::usage(
            format!("cannot use the password file {}: {reason}", file.display()),
            "save only the password in it, as one line of UTF-8 text",
        )
    })
}

/// restic decodes by the byte order mark, and uses the whole text without the surrounding white space. A file that
/// would put invisible characters into the password is refused, because that password could not be typed again.
fn decode(bytes: &[u8]) -> Result<Secret, String> {
    if bytes.len() as u64 > SECRET_BYTES_MAX {
        return Err(format!("it is longer than {SECRET_BYTES_MAX} bytes"));
    }
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| match bytes.as_chunks::<2>() {
        (pairs, []) => String::from_utf16(&Vec::from_iter(pairs.iter().copied().map(unit))).ok(),
        _ => None,
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8(rest.to_vec()).ok(),
    };
    let text = text.filter(|text| !text.contains('\0'));
    let text = text.ok_or("it is neither UTF-8 nor UTF-16 with a byte order mark")?;
    let password = text.trim();
    match password
        .chars()
        .find(|&c| c.is_control() || matches!(c, '\u{feff}' | '\u{200b}'))
    {
        None if password.is_empty() => Err("it is empty".to_owned()),
        None => Ok(Secret::new(password)),
        Some('\n' | '\r') => Err("it has more than one line".to_owned()),
        Some(other) => Err(format!(
            "it contains the invisible character U+{:04X}",
            u32::from(other)
        )),
    }
}
