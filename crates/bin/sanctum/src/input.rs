//! Reads the text files that commands are given.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use user_text::ReadError;

use crate::failure::Failure;

/// The text of a file of at most `limit` bytes; `-` is standard input.
pub(crate) fn text(file: &Path, limit: u64) -> Result<String, Failure> {
    if file == Path::new("-") {
        let read = user_text::read(io::stdin().lock(), limit);
        return read.map_err(|error| unreadable("standard input", error));
    }
    let opened = File::open(file).map_err(ReadError::Io);
    let read = opened.and_then(|opened| user_text::read(opened, limit));
    read.map_err(|error| unreadable(&file.display().to_string(), error))
}

/// The content of a file of at most `limit` bytes.
pub(crate) fn bytes(file: &Path, limit: u64) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let error = match File::open(file).and_then(|it| it.take(limit + 1).read_to_end(&mut bytes)) {
        Ok(length) if length as u64 <= limit => return Ok(bytes),
        Ok(_) => ReadError::TooLong(limit),
        Err(error) => ReadError::Io(error),
    };
    Err(unreadable(&file.display().to_string(), error))
}

/// The PEM text of a file with certificates. Windows exports a single certificate as DER.
pub(crate) fn certificates(file: &Path, limit: u64) -> Result<String, Failure> {
    text(file, limit).or_else(|failure| match file.is_file().then(|| bytes(file, limit)) {
        // A certificate begins with a long sequence, and another in it.
        Some(Ok(der)) if matches!(der[..], [0x30, 0x82, _, _, 0x30, ..]) => {
            let lines = Vec::from_iter(der.chunks(48).map(|line| BASE64.encode(line))).join("\n");
            Ok(format!(
                "-----BEGIN CERTIFICATE-----\n{lines}\n-----END CERTIFICATE-----\n"
            ))
        }
        _ => Err(failure),
    })
}

/// The failure for text that could not be read from `source`.
pub(crate) fn unreadable(source: &str, error: ReadError) -> Failure {
    let what = format!("cannot read {source}");
    match error {
        ReadError::Io(error) => Failure::local(what, &error),
        ReadError::TooLong(limit) => Failure::usage(
            format!("{source} is too long: the limit is {limit} bytes"),
            "check that it is the right file",
        ),
        ReadError::Invalid(invalid) => {
            let mut failure = Failure::local(what, &io::Error::other(invalid));
            "check that it is the right file".clone_into(&mut failure.problem.next_step);
            failure
        }
    }
}
