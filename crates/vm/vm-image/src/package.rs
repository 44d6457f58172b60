//! The files of one VM: bare disk images, an OVA archive, or an OVF descriptor with its files.

use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;

use aws_lc_rs::digest;

use crate::error::{COPY_AGAIN, Error, Result};
use crate::format::{Image, check_size};
use crate::input::{Input, has_magic};
use crate::limits;
use crate::ovf::{self, Hardware};

/// A VM to import.
#[derive(Debug, Default)]
pub struct Package {
    /// Hardware from the OVF descriptor, if there is one.
    pub hardware: Hardware,
    /// The size and the image of each disk, boot disk first. A blank disk has no image.
    pub disks: Vec<(u64, Option<Image>)>,
    /// The manifest's checksums, which the caller has to verify.
    pub checksums: Vec<Checksum>,
    /// Names of the files that may hold data, but that the descriptor does not attach as disks.
    pub unused: Vec<String>,
}

/// A line of a manifest.
#[derive(Debug)]
pub struct Checksum {
    input: Input,
    algorithm: &'static digest::Algorithm,
    expected: String,
}

impl Package {
    /// Checks everything except the checksums. Blocks.
    ///
    /// # Errors
    /// A file is missing, or cannot be imported.
    pub fn open(mut files: Vec<Input>) -> Result<Self> {
        if let [only] = &files[..]
            && has_magic(&only.head(512)?, 257, b"ustar")
        {
            files = members(only)?;
        }
        let descriptors = Vec::from_iter(files.iter().filter(|file| file.ends_with(".ovf")));
        let open = |file: &Input| Image::open(file.clone()).map(|image| (image.size, Some(image)));
        let descriptor = match descriptors[..] {
            [] => {
                return Ok(Self {
                    disks: files.iter().map(open).collect::<Result<_>>()?,
                    ..Self::default()
                });
            }
            [only] => only,
            [_, second, ..] => {
                return Err(second.refuse("is a second OVF descriptor", "import one VM at a time"));
            }
        };
        let (hardware, disks) = ovf::read(descriptor)?;
        let disks = disks.into_iter().map(|disk| match disk {
            ovf::Disk::Blank(size) => Ok((check_size(descriptor, size)?.next_multiple_of(512), None)),
            ovf::Disk::File { href, len } => {
                let file = find(&files, &href).ok_or_else(|| {
                    let next_step = "keep the disk files beside an OVF file; if this is an OVA, it may be truncated";
                    descriptor.refuse(format!("refers to {href}, which is not among the imported files"), next_step)
                })?;
                let image = open(file)?;
                // A raw disk has no header that would show a truncation.
                if image.0 == file.len {
                    file.require(0, len.unwrap_or(0))?;
                }
                Ok(image)
            }
        });
        let disks = disks.collect::<Result<Vec<_>>>()?;
        let is_used = |file: &Input| {
            [".ovf", ".mf", ".cert", ".nvram"]
                .iter()
                .any(|suffix| file.ends_with(suffix))
                || disks
                    .iter()
                    .flat_map(|(_, image)| image)
                    .any(|image| image.input.name == file.name)
        };
        let manifest = files.iter().find(|file| file.ends_with(".mf"));
        Ok(Self {
            hardware,
            unused: files
                .iter()
                .filter(|file| !is_used(file))
                .map(|file| file.name.clone())
                .collect(),
            disks,
            checksums: manifest
                .map(|manifest| checksums(manifest, &files))
                .transpose()?
                .unwrap_or_default(),
        })
    }
}

fn find<'a>(files: &'a [Input], href: &str) -> Option<&'a Input> {
    let href = href.trim_start_matches("./");
    let decoded = percent_encoding::percent_decode_str(href).decode_utf8_lossy();
    files
        .iter()
        .find(|file| file.name == href || file.name == decoded)
}

/// Reads lines such as `SHA256(disk.vmdk)= 0123…`. Files that were left out, such as NVRAM, need no checksum.
fn checksums(manifest: &Input, files: &[Input]) -> Result<Vec<Checksum>> {
    let mut found = Vec::new();
    for (line, number) in manifest
        .text()?
        .split(['\n', '\r'])
        .map(user_text::trim)
        .filter(|line| !line.is_empty())
        .zip(1..)
    {
        let invalid = || {
            manifest.damaged(format!(
                "entry {number} is not a SHA-1, SHA-256 or SHA-512 checksum"
            ))
        };
        let (algorithm, rest) = line.split_once('(').ok_or_else(invalid)?;
        let (name, expected) = rest.rsplit_once(')').ok_or_else(invalid)?;
        let algorithm = match algorithm.trim().to_uppercase().as_str() {
            _ if number > limits::FILES_MAX => {
                return Err(manifest.damaged("it lists too many files"));
            }
            "SHA1" => &digest::SHA1_FOR_LEGACY_USE_ONLY,
            "SHA256" | "SHA2-256" => &digest::SHA256,
            "SHA512" | "SHA2-512" => &digest::SHA512,
            _ => return Err(invalid()),
        };
        let expected = expected.replace('=', "").trim().to_lowercase();
        found.extend(find(files, name).map(|input| Checksum {
            input: input.clone(),
            algorithm,
            expected,
        }));
    }
    Ok(found)
}

impl Checksum {
    /// Reads the whole file. Dropping the future stops that.
    ///
    /// # Errors
    /// The checksum differs, or the file cannot be read.
    #[boxed::future]
    pub async fn verify(self) -> Result<()> {
        let (sender, result) = tokio::sync::oneshot::channel();
        boxed::spawn_blocking(move || {
            let result = self.compare(|| sender.is_closed());
            sender.send(result)
        });
        result
            .await
            .map_err(|_| Error::new("the checksum was not computed", "try again"))?
    }

    fn compare(&self, is_canceled: impl Fn() -> bool) -> Result<()> {
        let mut context = digest::Context::new(self.algorithm);
        for offset in (0..self.input.len)
            .step_by(1 << 18)
            .take_while(|_| !is_canceled())
        {
            context.update(
                &self
                    .input
                    .read(offset, (self.input.len - offset).min(1 << 18))?,
            );
        }
        let actual = String::from_iter(
            context
                .finish()
                .as_ref()
                .iter()
                .map(|byte| format!("{byte:02x}")),
        );
        if actual == self.expected {
            return Ok(());
        }
        let next_step =
            format!("{COPY_AGAIN}; if you changed the file on purpose, delete the .mf file");
        Err(self
            .input
            .refuse("does not match its checksum in the manifest", next_step))
    }
}

/// The files of an OVA, as ranges of the archive.
fn members(ova: &Input) -> Result<Vec<Input>> {
    let invalid = |error| ova.refuse(format!("is truncated or damaged: {error}"), COPY_AGAIN);
    let mut archive = tar::Archive::new(Headers {
        input: ova,
        position: 0,
        budget: limits::TEXT_BYTES_MAX,
    });
    let mut files = Vec::new();
    for entry in archive.entries_with_seek().map_err(invalid)? {
        let entry = entry.map_err(invalid)?;
        let path = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        let name = path.rsplit('/').next().unwrap_or_default().to_owned();
        let kind = entry.header().entry_type();
        if kind.is_gnu_sparse() || path.contains("GNUSparseFile.") {
            return Err(ova.refuse(
                format!("stores {name} as a sparse file"),
                "unpack it with `tar -xf`, and import the result",
            ));
        }
        // The tar of macOS adds a "._" file of metadata for each file.
        if !kind.is_file() || name.starts_with("._") {
            continue;
        }
        if files.len() == limits::FILES_MAX || files.iter().any(|file: &Input| file.name == name) {
            return Err(ova.damaged(format!(
                "it has more than {} files, or two named {name}",
                limits::FILES_MAX
            )));
        }
        let (offset, len) = (entry.raw_file_position(), entry.size());
        ova.require(offset, len)?;
        files.push(Input {
            name,
            offset,
            len,
            file: ova.file.clone(),
        });
    }
    match files.iter().any(|file| file.ends_with(".ovf")) {
        true => Ok(files),
        false => Err(ova.refuse(
            "is a tar archive without an OVF descriptor",
            "unpack it, and import its disk images",
        )),
    }
}

/// A reader with its own position. The budget bounds the long names that `tar` keeps in memory.
struct Headers<'a> {
    input: &'a Input,
    position: u64,
    budget: u64,
}

impl Read for Headers<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.file.read_at(buffer, self.position)?;
        self.position += count as u64;
        self.budget = self
            .budget
            .checked_sub(count as u64)
            .ok_or_else(|| io::Error::other("its headers are too large"))?;
        Ok(count)
    }
}

impl Seek for Headers<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.position = match to {
            SeekFrom::Start(position) => position,
            SeekFrom::Current(distance) => self.position.saturating_add_signed(distance),
            SeekFrom::End(distance) => self.input.len.saturating_add_signed(distance),
        };
        Ok(self.position)
    }
}
