//! The files of one import, and the references between them.

use unicode_normalization::UnicodeNormalization;

use crate::error::Result;
use crate::input::{Input, join};

/// The only files that descriptors and images can refer to.
#[derive(Clone, Debug, Default)]
pub struct Files {
    pub(crate) all: Vec<Input>,
    /// The archives, compressed files and chunks from which some of `all` came. Manifests have their checksums.
    pub(crate) packed: Vec<Input>,
}

/// How a reference is matched.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Match {
    /// As a path relative to the referring file.
    Path,
    /// Also by its file name, if that is unique. A hypervisor stores absolute paths of its own host.
    Name,
}

/// The path that a reference from a directory names, unless it is absolute or leaves the source.
pub(crate) fn inside(directory: &str, reference: &str) -> Option<String> {
    let reference = reference.replace('\\', "/");
    if reference.starts_with('/') || reference.contains(":/") {
        return None;
    }
    let (path, mut parts) = (join(directory, &reference), Vec::new());
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => parts.truncate(parts.len().checked_sub(1)?),
            _ => parts.push(part),
        }
    }
    Some(parts.join("/"))
}

pub(crate) fn file_name(path: &str) -> &str {
    path.rsplit(['/', '\\']).next().unwrap_or(path)
}

/// The name of a file after decompression.
pub(crate) fn decompressed(name: &str) -> &str {
    let is_compression =
        |suffix: &str| ["gz", "xz", "zst", "bz2"].contains(&suffix.to_lowercase().as_str());
    name.rsplit_once('.')
        .filter(|(_, suffix)| is_compression(suffix))
        .map_or(name, |(stem, _)| stem)
}

/// The name of the whole file, and the number, of a chunk such as `disk.vmdk.000000001`.
pub(crate) fn chunk_of(name: &str) -> Option<(&str, usize)> {
    let (stem, number) = name
        .rsplit_once('.')
        .filter(|(_, number)| number.len() == 9)?;
    Some((stem, number.parse().ok()?))
}

/// A name as Windows and macOS compare it.
fn fold(name: &str) -> String {
    name.to_lowercase().nfc().collect()
}

/// The index of the one path that a reference of `from` names. Letter case matters only between candidates.
pub(crate) fn locate(paths: &[String], from: &Input, reference: &str, how: Match) -> Option<usize> {
    let own = from.path();
    let only = |matches: &dyn Fn(&str) -> bool| {
        let mut found =
            (0..paths.len()).filter(|index| paths[*index] != own && matches(&paths[*index]));
        found.next().filter(|_| found.next().is_none())
    };
    let decoded = percent_encoding::percent_decode_str(reference).decode_utf8_lossy();
    let spellings = [reference, &*decoded];
    let by_path = spellings.iter().find_map(|reference| {
        let wanted = inside(&from.directory, reference)?;
        only(&|path| path == wanted).or_else(|| only(&|path| fold(path) == fold(&wanted)))
    });
    by_path.or_else(|| {
        let names = spellings.map(|reference| fold(file_name(reference)));
        only(&|path| how == Match::Name && names.contains(&fold(file_name(path))))
    })
}

fn find_in<'a>(files: &'a [Input], from: &Input, reference: &str, how: Match) -> Option<&'a Input> {
    files.get(locate(
        &Vec::from_iter(files.iter().map(Input::path)),
        from,
        reference,
        how,
    )?)
}

impl Files {
    /// The file that a reference of `from` names.
    pub(crate) fn find(&self, from: &Input, reference: &str, how: Match) -> Result<&Input> {
        let found = [reference, decompressed(reference)]
            .into_iter()
            .find_map(|name| find_in(&self.all, from, name, how));
        found.ok_or_else(|| {
            from.refuse(
                format!("refers to {reference}, which is not among the imported files"),
                "copy all files of the VM into one folder, and import that; links and paths outside it are not followed. If the source is an archive, it may be truncated",
            )
        })
    }

    /// The same file before decompression.
    pub(crate) fn stored(&self, from: &Input, reference: &str) -> Option<&Input> {
        let find = |how| {
            [&self.packed, &self.all]
                .into_iter()
                .find_map(|files| find_in(files, from, reference, how))
        };
        find(Match::Path).or_else(|| find(Match::Name))
    }
}
