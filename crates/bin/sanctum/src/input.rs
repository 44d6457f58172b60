//! Reads the text files that commands are given.

use std::fs::File;
use std::io;
use std::path::Path;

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
