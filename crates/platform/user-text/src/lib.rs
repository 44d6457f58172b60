//! Decodes text that users supply: settings, policies, roles, certificates and secrets.
//!
//! UTF-8, UTF-16 and UTF-32 are accepted, with or without a byte order mark, and with LF, CRLF or CR line
//! endings. The result is UTF-8 with LF and no mark. Code pages such as Windows-1252 cannot be told
//! apart, so a character outside ASCII in one of them is an error.
//!
//! [`size`] and [`address`] parse single values, and [`de`] applies these parsers to documents.

#![forbid(unsafe_code)]

pub mod address;
pub mod de;
pub mod shell;
pub mod size;

use std::borrow::Cow;
use std::io::{self, BufRead, Read};

/// The byte order mark, as a character.
pub const MARK: char = '\u{feff}';

/// The end-of-file character that `copy a+b c` appends on Windows.
const DOS_END: char = '\u{1a}';

/// Removes white space from both ends, and the invisible characters that copying from a dialog or a web page adds.
#[must_use]
pub fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| {
        c.is_whitespace() || matches!(c, '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | MARK)
    })
}

/// Bytes that are not text. The message does not quote them: they may be part of a secret.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("line {line}, column {column}: {reason}")]
pub struct Invalid {
    /// Line, from 1.
    pub line: usize,
    /// Column in characters, from 1.
    pub column: usize,
    /// The cause and the remedy.
    pub reason: &'static str,
}

/// Why text could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The source failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The text exceeds this limit in bytes.
    #[error("longer than the limit of {0} bytes")]
    TooLong(u64),
    /// The bytes are not text.
    #[error(transparent)]
    Invalid(#[from] Invalid),
}

/// Bytes per code unit, and their order.
#[derive(Clone, Copy, Debug)]
struct Encoding {
    width: usize,
    big_endian: bool,
}

impl Encoding {
    /// Detects the encoding by the mark, or by the zero bytes of a first character that is ASCII.
    fn of(bytes: &[u8]) -> Self {
        let (width, big_endian) = match bytes {
            [0xff, 0xfe, 0, 0, ..] | [1..0x80, 0, 0, 0, ..] => (4, false),
            [0, 0, 0xfe, 0xff, ..] | [0, 0, 0, 1..0x80, ..] => (4, true),
            [0xff, 0xfe, ..] | [1..0x80, 0, ..] => (2, false),
            [0xfe, 0xff, ..] | [0, 1..0x80, ..] => (2, true),
            _ => (1, false),
        };
        Self { width, big_endian }
    }

    fn unit(self, bytes: &[u8]) -> u32 {
        let push = |unit: u32, byte: &u8| (unit << 8) | u32::from(*byte);
        match self.big_endian {
            true => bytes.iter().fold(0, push),
            false => bytes.iter().rev().fold(0, push),
        }
    }

    /// The text; or the text before the first fault, and the reason.
    fn decode(self, bytes: &[u8]) -> Result<Cow<'_, str>, (String, &'static str)> {
        if self.width == 1 {
            return str::from_utf8(bytes).map(Cow::Borrowed).map_err(|error| {
                let valid = String::from_utf8_lossy(&bytes[..error.valid_up_to()]);
                let reason = "not UTF-8 text (saved as \"ANSI\"?); save the file as UTF-8";
                (valid.into_owned(), reason)
            });
        }
        let units = bytes.chunks_exact(self.width).map(|unit| self.unit(unit));
        let characters: Box<dyn Iterator<Item = Option<char>>> = match self.width {
            2 => Box::new(char::decode_utf16(units.flat_map(u16::try_from)).map(Result::ok)),
            _ => Box::new(units.map(char::from_u32)),
        };
        let cut_off = (!bytes.len().is_multiple_of(self.width)).then_some(None);
        let mut text = String::with_capacity(bytes.len());
        for character in characters.chain(cut_off) {
            let Some(character) = character else {
                let reason = "damaged UTF-16 or UTF-32 text; save the file as UTF-8";
                return Err((text, reason));
            };
            text.push(character);
        }
        Ok(Cow::Owned(text))
    }
}

/// Decodes a whole file. Clean UTF-8 is not copied.
///
/// # Errors
/// The place of the first byte that is not text.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, Invalid> {
    let decoded = Encoding::of(bytes).decode(bytes);
    decoded.map(normalize).map_err(|(valid, reason)| {
        let valid = normalize(Cow::Owned(valid));
        let last_line = valid.rsplit('\n').next().unwrap_or_default();
        Invalid {
            line: valid.matches('\n').count() + 1,
            column: last_line.chars().count() + 1,
            reason,
        }
    })
}

fn normalize(text: Cow<'_, str>) -> Cow<'_, str> {
    let inner = text.trim_start_matches(MARK).trim_end_matches(DOS_END);
    if inner.len() == text.len() && !inner.contains('\r') {
        return text;
    }
    Cow::Owned(inner.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Reads and decodes a source of at most `limit` bytes.
///
/// # Errors
/// See [`ReadError`].
pub fn read(source: impl Read, limit: u64) -> Result<String, ReadError> {
    let mut bytes = Vec::new();
    source.take(limit + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > limit {
        return Err(ReadError::TooLong(limit));
    }
    Ok(decode(&bytes)?.into_owned())
}

/// Reads one line and returns it without its ending. Input after the line feed stays in `source`.
///
/// `limit` counts code units, the line ending included, so that it is the same in every encoding.
///
/// # Errors
/// See [`ReadError`].
pub fn read_line(mut source: impl BufRead, limit: u64) -> Result<String, ReadError> {
    let start = source.fill_buf()?;
    // A terminal reports the end of its input only once.
    if start.is_empty() {
        return Ok(String::new());
    }
    let encoding = Encoding::of(start);
    let mut bytes = Vec::new();
    for count in 0.. {
        let end = bytes.len();
        let mut unit = source.by_ref().take(encoding.width as u64);
        if unit.read_to_end(&mut bytes)? == 0 {
            break;
        }
        if count == limit {
            return Err(ReadError::TooLong(limit));
        }
        if encoding.unit(&bytes[end..]) == u32::from(b'\n') {
            break;
        }
    }
    let text = decode(&bytes)?;
    Ok(text.lines().next().unwrap_or_default().to_owned())
}

/// Names the first character in a faulty line that is invisible or looks like an ASCII one.
#[must_use]
pub fn lookalike(line: &str) -> Option<String> {
    line.chars().find_map(|c| {
        let (name, remedy) = match c {
            '\u{2018}'..='\u{201f}' => ("a typographic quote", "write a straight quote (\")"),
            '\u{2010}'..='\u{2015}' | '\u{2212}' => ("a typographic dash", "write a hyphen (-)"),
            ' ' | '\t' | '\n' => return None,
            _ if c.is_whitespace() => ("a special space", "write an ordinary space"),
            _ if c.is_control() || trim(c.encode_utf8(&mut [0; 4])).is_empty() => {
                ("an invisible character", "remove it")
            }
            _ => return None,
        };
        Some(format!(
            "the line contains {name} (U+{:04X}): {remedy}",
            u32::from(c)
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// U+010A has a line feed among its bytes in UTF-16; the key needs a surrogate pair.
    const TEXT: &str = "name = \"Büro \u{10a} 🔑\" \nsecond\n";

    /// `TEXT` in every encoding, with and without a mark, with each of these line endings.
    fn forms(endings: &[&str]) -> Vec<Vec<u8>> {
        let mut forms = Vec::new();
        for (mark, ending) in endings
            .iter()
            .flat_map(|end| [("", end), ("\u{feff}", end)])
        {
            let text = format!("{mark}{}", TEXT.replace('\n', ending));
            let (utf16, utf32) = (text.encode_utf16(), text.chars().map(u32::from));
            forms.push(utf16.clone().flat_map(u16::to_le_bytes).collect());
            forms.push(utf16.flat_map(u16::to_be_bytes).collect());
            forms.push(utf32.clone().flat_map(u32::to_le_bytes).collect());
            forms.push(utf32.flat_map(u32::to_be_bytes).collect());
            forms.push(text.into_bytes());
        }
        forms
    }

    #[test]
    fn every_encoding_and_line_ending_gives_the_same_text() {
        for form in forms(&["\n", "\r\n", "\r"]) {
            assert_eq!(decode(&form).as_deref(), Ok(TEXT), "{form:x?}");
            let first = read_line(form.as_slice(), 100).unwrap();
            assert_eq!(Some(first.as_str()), TEXT.lines().next(), "{form:x?}");
        }
        assert_eq!(decode(b"a\r\n\x1a").as_deref(), Ok("a\n"));
        assert_eq!(decode(b"\xef\xbb\xbf").as_deref(), Ok(""));
    }

    #[test]
    fn reading_a_line_leaves_the_next_one() {
        for form in forms(&["\n", "\r\n"]) {
            let mut source = form.as_slice();
            let lines = [(); 3].map(|()| read_line(&mut source, 100).unwrap());
            assert_eq!(lines.join("\n"), TEXT, "{form:x?}");
        }
    }

    #[test]
    fn a_fault_is_located() {
        let place = |bytes: &[u8]| decode(bytes).map(drop).map_err(|at| (at.line, at.column));
        assert_eq!(place(b"a\r\nB\xfcro"), Err((2, 2)));
        assert_eq!(place(b"\xff\xfea\0\n\0b"), Err((2, 1)));
        assert_eq!(place(b"\xff\xfea\0\0\xd8b\0"), Err((1, 2)));
        assert!(decode(b"\xfc").unwrap_err().reason.contains("UTF-8"));
    }

    #[test]
    fn limits_are_exact() {
        assert_eq!(read(&b"abc\n"[..], 4).unwrap(), "abc\n");
        assert!(matches!(read(&b"abc\n"[..], 3), Err(ReadError::TooLong(3))));
        for line in [&b"abc\nmore"[..], b"a\0b\0c\0\n\0m\0"] {
            assert_eq!(read_line(line, 4).unwrap(), "abc");
            assert!(matches!(read_line(line, 3), Err(ReadError::TooLong(3))));
        }
    }
}
