//! Lists and extracts tar and ZIP archives. No name in an archive reaches the file system.

use std::cell::Cell;
use std::fmt::Display;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;

use super::Unpacker;
use crate::error::{COPY_AGAIN, Error, Result};
use crate::files::{file_name, inside};
use crate::input::{Input, Reader, join};
use crate::limits;
use crate::sandbox::Sandbox;

fn invalid(archive: &Input, error: impl Display) -> Error {
    archive.refuse(format!("is truncated or damaged: {error}"), COPY_AGAIN)
}

/// The checked paths of an archive's members.
struct Paths<'a> {
    archive: &'a Input,
    seen: Vec<String>,
}

impl Paths<'_> {
    /// The path of a member within the source, or `None` if the member holds no data of the VM.
    fn add(&mut self, name: &str, is_link: bool, is_file: bool) -> Result<Option<String>> {
        let path = inside("", name).filter(|_| !is_link).ok_or_else(|| {
            self.archive.refuse(
                format!("has a link, or a path outside itself: {name:?}"),
                "use an archive that contains only files and folders",
            )
        })?;
        // macOS adds a "._" file of metadata for each file.
        if !is_file || file_name(name).starts_with("._") {
            return Ok(None);
        }
        let path = join(&self.archive.path(), &path.replace(char::is_control, "?"));
        if self.seen.len() == limits::FILES_MAX || self.seen.contains(&path) {
            return Err(self.archive.damaged(format!(
                "it has more than {} files, or two named {name:?}",
                limits::FILES_MAX
            )));
        }
        self.seen.push(path.clone());
        Ok(Some(path))
    }
}

impl Unpacker<'_> {
    /// The members of a tar archive, as ranges of it. Only a sparse member is copied.
    pub(super) fn tar(&mut self, archive: &Input) -> Result<Vec<Input>> {
        let budget = Cell::new(limits::TEXT_BYTES_MAX);
        let mut tar = tar::Archive::new(Bounded(archive.reader(), &budget));
        let (mut paths, mut files) = (
            Paths {
                archive,
                seen: Vec::new(),
            },
            Vec::new(),
        );
        for entry in tar
            .entries_with_seek()
            .map_err(|error| invalid(archive, error))?
        {
            let mut entry = entry.map_err(|error| invalid(archive, error))?;
            let (name, kind) = (
                crate::input::decode(&entry.path_bytes()),
                entry.header().entry_type(),
            );
            let is_link = kind.is_symlink() || kind.is_hard_link();
            let Some(path) = paths.add(
                &name,
                is_link,
                kind.is_file() || kind.is_contiguous() || kind.is_gnu_sparse(),
            )?
            else {
                continue;
            };
            let mut extensions = entry
                .pax_extensions()
                .map_err(|error| invalid(archive, error))?
                .into_iter()
                .flatten()
                .flatten();
            if extensions.any(|extension| extension.key_bytes().starts_with(b"GNU.sparse.")) {
                return Err(archive.refuse(
                    format!(
                        "stores {} as a sparse file in the pax format",
                        file_name(&path)
                    ),
                    "unpack it with `tar -xf`, and import the result",
                ));
            }
            let (offset, len) = (entry.raw_file_position(), entry.size());
            let file = if kind.is_gnu_sparse() {
                let headers = budget.replace(u64::MAX);
                let file = self.store(&archive.name, |job| {
                    job.check_size(len).and_then(|()| job.store(&mut entry))
                })?;
                budget.set(headers);
                file.require(0, len).map(|()| file)?
            } else {
                archive.require(offset, len)?;
                Input {
                    offset: archive.offset + offset,
                    len,
                    ..archive.clone()
                }
            };
            files.push(file.found_at(&path));
        }

        let position = tar
            .into_inner()
            .0
            .stream_position()
            .map_err(|error| invalid(archive, error))?;
        check_end(archive, files, position)
    }

    /// The members of a ZIP archive. All names and sizes are checked before the first is extracted.
    pub(super) fn zip(&mut self, archive: &Input) -> Result<Vec<Input>> {
        let job = self.job(&archive.name)?;
        // `unzip` has to open the archive again, as a whole file.
        let metadata = archive
            .file
            .metadata()
            .map_err(|error| invalid(archive, error))?;
        let is_readable = metadata.len() == archive.len && metadata.mode() & 0o004 != 0;
        let whole = if is_readable {
            archive.clone()
        } else {
            job.store(&mut archive.reader())?
        };
        let unzip = |options: &[&str]| -> Result<_> {
            let mut command =
                Sandbox::new(0).command(&[&["unzip"], options, &["/proc/self/fd/0"]].concat());
            command.env("LC_ALL", "C.UTF-8").stdin(
                whole
                    .path_descriptor()
                    .map_err(|error| invalid(archive, error))?,
            );
            Ok(command)
        };
        let mut listing = Vec::new();
        let read = |output: &mut dyn Read| {
            output
                .take(limits::TEXT_BYTES_MAX)
                .read_to_end(&mut listing)
                .map_err(|error| invalid(archive, error))
        };
        job.run(unzip(&["-Z", "-s", "-T", "--h", "--t"])?, "unzip", read)?;
        let (mut paths, mut members) = (
            Paths {
                archive,
                seen: Vec::new(),
            },
            Vec::new(),
        );
        for line in crate::input::decode(&listing).lines() {
            let (size, is_encrypted, name) =
                zip_member(line).ok_or_else(|| invalid(archive, line))?;
            if is_encrypted {
                return Err(archive.refuse("is encrypted", "unpack it first"));
            }
            members.push((
                paths.add(name, line.starts_with('l'), !name.ends_with(['/', '\\']))?,
                size,
            ));
        }
        if members.len() > 2 * limits::FILES_MAX {
            return Err(archive.damaged("it has too many entries"));
        }
        let total = members
            .iter()
            .fold(0_u64, |sum, (_, size)| sum.saturating_add(*size));
        job.check_size(total)?;
        // The members arrive one after the other. Nothing may follow the last.
        let sizes = members.iter().map(|(_, size)| *size).chain([1]);
        let read = |output: &mut dyn Read| {
            sizes
                .map(|size| job.store(&mut (&mut *output).take(size)))
                .collect()
        };
        let files: Vec<Input> = job.run(unzip(&["-p"])?, "unzip", read)?;
        if files.iter().map(|file| file.len).sum::<u64>() != total {
            return Err(archive.damaged("its files do not have their declared sizes"));
        }
        self.budget -= total;
        Ok(files
            .into_iter()
            .zip(members)
            .filter_map(|(file, (path, _))| Some(file.found_at(&path?)))
            .collect())
    }
}

/// Only the end marker shows that no member is missing. An OVF descriptor lists them, and some OVAs lack the marker.
fn check_end(archive: &Input, files: Vec<Input>, position: u64) -> Result<Vec<Input>> {
    let last = files
        .iter()
        .filter(|file| std::sync::Arc::ptr_eq(&file.file, &archive.file))
        .map(|file| file.offset - archive.offset + file.len)
        .max();
    let has_marker =
        position >= last.unwrap_or(0) + 512 && archive.read(position - 512, 512)? == [0; 512];
    match has_marker || files.iter().any(|file| file.ends_with(&[".ovf"])) {
        true => Ok(files),
        false => Err(archive.truncated("the end of the archive is missing")),
    }
}

/// The size, encryption and name in a line such as `-rw-r--r--  3.0 unx  512 bx defN 20270102.101500 disk.raw`.
fn zip_member(mut line: &str) -> Option<(u64, bool, &str)> {
    let mut fields = [""; 7];
    for field in &mut fields {
        (*field, line) = line.trim_start().split_once(' ')?;
    }
    Some((
        fields[3].parse().ok()?,
        fields[4].starts_with(char::is_uppercase),
        line,
    ))
}

/// A reader with a budget, which bounds the headers that `tar` keeps in memory.
struct Bounded<'a>(Reader<'a>, &'a Cell<u64>);

impl Read for Bounded<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        let left = self.1.get().checked_sub(count as u64);
        self.1
            .set(left.ok_or_else(|| io::Error::other("its headers are too large"))?);
        Ok(count)
    }
}

impl Seek for Bounded<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.0.seek(to)
    }
}
