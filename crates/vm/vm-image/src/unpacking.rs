//! Replaces chunks, compressed files and archives with their contents.

mod archive;

use std::io::{self, Read};

use crate::error::{COPY_AGAIN, Error, Result};
use crate::files::{Files, chunk_of, decompressed};
use crate::format::{DISK_NAMES, RAW_NAMES};
use crate::input::{Input, ends_with, has_magic, join};
use crate::sandbox::Sandbox;
use crate::spool::{Job, Spool};
use crate::{descriptor, limits};

/// The signature, the program and the Debian package of each compression.
const COMPRESSIONS: [(&[u8], &str, &str); 5] = [
    (b"\x1f\x8b\x08", "gzip", "gzip"),
    (b"\xfd7zXZ\0", "xz", "xz-utils"),
    (b"\x28\xb5\x2f\xfd", "zstd", "zstd"),
    (b"\x50\x2a\x4d\x18", "zstd", "zstd"),
    (b"BZh", "bzip2", "bzip2"),
];

struct Unpacker<'a> {
    spool: Option<Spool<'a>>,
    /// The bytes to which files may still expand.
    budget: u64,
    files: Files,
}

/// Unpacks the files of an import. Without a spool, only a tar archive can be read. Blocks.
///
/// # Errors
/// An archive is damaged, refers outside itself, or exceeds a limit.
pub fn unpack(inputs: Vec<Input>, spool: Option<Spool<'_>>) -> Result<Files> {
    let size = inputs
        .iter()
        .fold(0_u64, |sum, input| sum.saturating_add(input.len));
    let default = size
        .saturating_mul(limits::UNPACKED_RATIO)
        .max(limits::UNPACKED_BYTES);
    let budget = spool.and_then(|spool| spool.limit).unwrap_or(default);
    let mut unpacker = Unpacker {
        spool,
        budget,
        files: Files::default(),
    };
    unpacker.add(inputs, 0)?;
    Ok(unpacker.files)
}

impl Unpacker<'_> {
    /// Runs work that stores data from the file `name`, and charges the result to the budget.
    fn store(&mut self, name: &str, work: impl FnOnce(Job<'_>) -> Result<Input>) -> Result<Input> {
        let stored = work(self.job(name)?)?;
        self.budget -= stored.len;
        Ok(stored)
    }

    fn job<'a>(&'a self, name: &'a str) -> Result<Job<'a>> {
        let spool = self.spool.ok_or_else(|| {
            Error::new(
                format!("{name} is compressed or in chunks"),
                "unpack it with `POST /cluster/imports/prepare` first",
            )
        })?;
        Ok(Job {
            spool,
            verb: "unpack",
            name,
            bytes_max: self.budget,
            next_step: COPY_AGAIN,
        })
    }

    /// Adds the files of one folder or archive.
    fn add(&mut self, inputs: Vec<Input>, depth: usize) -> Result<()> {
        let inputs = self.join_chunks(inputs)?;
        let has_vm = inputs
            .iter()
            .any(|file| descriptor::is_descriptor(file) || file.ends_with(DISK_NAMES));
        for file in &inputs {
            if depth > limits::NESTING_MAX
                || self.files.all.len() + self.files.packed.len() >= 2 * limits::FILES_MAX
            {
                return Err(file.refuse(
                    "is inside too many archives, or among too many files",
                    "unpack the archives first",
                ));
            }
            // Other archives beside a VM, such as drivers or an older copy of a disk, are not part of it.
            let plain = decompressed(&file.name);
            let has_copy = inputs.iter().any(|other| {
                !other.is(file) && other.directory == file.directory && other.name == plain
            });
            let is_extra = file.optional && has_vm && (has_copy || !ends_with(plain, DISK_NAMES));
            let contents = if is_extra { None } else { self.contents(file)? };
            match contents {
                Some(contents) => {
                    self.files.packed.push(file.clone());
                    self.add(contents, depth + 1)?;
                }
                None => self.files.all.push(file.clone()),
            }
        }
        Ok(())
    }

    /// The contents of a compressed file or an archive.
    fn contents(&mut self, file: &Input) -> Result<Option<Vec<Input>>> {
        let head = file.head(512)?;
        let is_flat_extent = file
            .name
            .trim_end_matches(".vmdk")
            .trim_end_matches(|c: char| c.is_ascii_digit())
            .ends_with("-f");
        if (is_flat_extent || file.ends_with(RAW_NAMES)) && file.len.is_multiple_of(512) {
            Ok(None)
        } else if has_magic(&head, 257, b"ustar") {
            self.tar(file).map(Some)
        } else if head.starts_with(b"PK\x03\x04") {
            self.zip(file).map(Some)
        } else if let Some(&(_, program, package)) = COMPRESSIONS
            .iter()
            .find(|(magic, ..)| head.starts_with(magic))
        {
            let command = Sandbox::new(0).command(&[program, "-dc"]);
            let stored = self.store(&file.name, |job| {
                job.filter(command, package, &mut file.reader())
            })?;
            Ok(Some(vec![in_place_of(
                file,
                decompressed(&file.name),
                stored,
            )]))
        } else {
            Ok(None)
        }
    }

    fn join_chunks(&mut self, mut inputs: Vec<Input>) -> Result<Vec<Input>> {
        let whole = |file: &Input| chunk_of(&file.name).map(|(name, _)| name.to_owned());
        while let Some((index, name)) = inputs
            .iter()
            .enumerate()
            .find_map(|(index, file)| Some((index, whole(file)?)))
        {
            let first = inputs[index].clone();
            let mut chunks = Vec::from_iter(inputs.extract_if(.., |file| {
                file.directory == first.directory && whole(file) == whole(&first)
            }));
            chunks.sort_by(|a, b| a.name.cmp(&b.name));
            let mut joined: Box<dyn Read + '_> = Box::new(io::empty());
            for (number, chunk) in chunks.iter().enumerate() {
                let is_short =
                    number + 1 < chunks.len() && chunks.iter().any(|other| other.len > chunk.len);
                if chunk_of(&chunk.name) != Some((name.as_str(), number)) || is_short {
                    return Err(Error::new(
                        format!("{name}.{number:09} is missing or truncated"),
                        COPY_AGAIN,
                    ));
                }
                joined = Box::new(joined.chain(chunk.reader()));
            }
            let stored = self.store(&name, |job| job.store(&mut joined))?;
            inputs.insert(index, in_place_of(&first, &name, stored));
            self.files.packed.extend_from_slice(&chunks);
        }
        Ok(inputs)
    }
}

fn in_place_of(file: &Input, name: &str, stored: Input) -> Input {
    Input {
        optional: file.optional,
        ..stored.found_at(&join(&file.directory, name))
    }
}
