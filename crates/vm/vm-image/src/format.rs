//! Recognizes a disk image, and checks that it is complete, with its extents and parents.
//!
//! `qemu-img` reads whatever is missing from a qcow2 or VMDK file as zeros, and a differencing VHD as if it had no parent.

mod links;
mod qcow2;
mod vdi;
mod vhdx;
pub(crate) mod vmdk;

use user_text::size::show;

pub(crate) use self::links::{Links, is_named_as_snapshot};
use crate::error::{Error, Result};
use crate::files::{Files, Match};
use crate::input::{Input, be, has_magic};
use crate::limits;
use crate::partitions::Partitions;

/// The format of a disk image.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Format {
    Raw,
    FixedVhd,
    DynamicVhd,
    Vhdx,
    Vmdk,
    Qcow2,
    Vdi,
}

/// A disk image that has been checked.
#[derive(Clone, Debug)]
pub struct Image {
    /// The file.
    pub input: Input,
    /// The size that the guest sees, in bytes: a multiple of 512.
    pub size: u64,
    pub(crate) format: Format,
    /// The content of a VMDK descriptor that has no data of its own.
    pub(crate) split: Option<vmdk::Split>,
    /// The image that supplies what this one has not changed.
    pub(crate) parent: Option<Box<Self>>,
    /// All files of the chain, each with the version that was checked.
    pub(crate) files: Vec<(Input, Option<(u64, std::time::SystemTime)>)>,
}

/// The endings of the names of disk images.
pub(crate) const DISK_NAMES: &[&str] = &[
    ".vmdk", ".vhd", ".vhdx", ".avhd", ".avhdx", ".vhds", ".qcow", ".qcow2", ".vdi", ".img", ".raw",
];
/// The endings of the names of files that hold only a guest's data, whatever that looks like.
pub(crate) const RAW_NAMES: &[&str] = &[".raw", "-flat.vmdk"];

const UNPACK: &str = "unpack the file first";
const CONVERT: &str = "convert it with `qemu-img convert -O qcow2`";

/// Files that would otherwise pass for raw disks: offset, signature, description and next step.
const OTHERS: &[(usize, &[u8], &str, &str)] = &[
    (0, b"\x1f\x8b\x08", "compressed with gzip", UNPACK),
    (0, b"\xfd7zXZ\0", "compressed with xz", UNPACK),
    (0, b"\x28\xb5\x2f\xfd", "compressed with zstd", UNPACK),
    (0, b"\x50\x2a\x4d\x18", "compressed with zstd", UNPACK),
    (0, b"\x04\x22\x4d\x18", "compressed with lz4", UNPACK),
    (0, b"\x89LZO", "compressed with lzop", UNPACK),
    (0, b"BZh", "compressed with bzip2", UNPACK),
    (0, b"PK\x03\x04", "a ZIP archive", UNPACK),
    (0, b"7z\xbc\xaf\x27\x1c", "a 7-Zip archive", UNPACK),
    (0, b"Rar!\x1a\x07", "a RAR archive", UNPACK),
    (257, b"ustar", "a tar or OVA archive", UNPACK),
    (
        0,
        b"VMA\0",
        "a Proxmox VE backup",
        "unpack it with `vma extract`",
    ),
    (
        0,
        b"MSWIM",
        "a Windows installation image",
        "install Windows from an ISO image",
    ),
    (0, b"QED\0", "a QED image", CONVERT),
    (0, b"WithoutFreeSpace", "a Parallels image", CONVERT),
    (0, b"WithouFreSpacExt", "a Parallels image", CONVERT),
];

pub(crate) const MERGE: &str = "merge the chain first: delete the VM's snapshots or checkpoints on the source host, or run `qemu-img convert -O qcow2` on the newest image";
const MERGE_CHECKPOINTS: &str =
    "delete the VM's checkpoints in Hyper-V or run `Merge-VHD`, then import the merged disk";

impl Image {
    /// Checks a disk image. Blocks.
    ///
    /// # Errors
    /// The file is not a supported, complete and self-contained image.
    pub fn open(input: Input) -> Result<Self> {
        Self::open_chain(&Files::default(), input, 1)
    }

    fn raw(input: Input) -> Self {
        Self {
            files: vec![(input.clone(), input.version())],
            size: input.len.next_multiple_of(512),
            input,
            format: Format::Raw,
            split: None,
            parent: None,
        }
    }

    /// Checks an image whose extents and parents are among `files`. `depth` counts the images of the chain so far.
    pub(crate) fn open_chain(files: &Files, input: Input, depth: usize) -> Result<Self> {
        let mut image = Self::open_layer(files, input)?;
        let (input, links) = (&image.input, Links::of(&image.input)?);
        let Some(name) = &links.parent else {
            return Ok(image);
        };
        if depth == limits::CHAIN_MAX {
            return Err(input.refuse(
                format!("is in a loop, or in a chain of more than {depth} images"),
                MERGE,
            ));
        }
        if input.ends_with(RAW_NAMES) {
            return Err(input.refuse(
                "is named as a raw disk, but has a header that refers to a parent",
                "if you trust it, give it the extension of its format",
            ));
        }
        // Only a VMDK proves that a file of the same name is its parent.
        let how = if links.is_qcow2 && !name.starts_with('/') {
            Match::Path
        } else {
            Match::Name
        };
        let file = files.find(input, name, how).map_err(|error| {
            input.refuse(
                format!(
                    "is a differencing disk, and its parent {name} is not among the imported files"
                ),
                error.next_step,
            )
        })?;
        let parent = match links.has_raw_parent {
            true => check_raw_parent(input, file).map(|()| Self::raw(file.clone()))?,
            false => Self::open_chain(files, file.clone(), depth + 1)?,
        };
        if image.format == Format::Vmdk && links.parent_cid != Links::of(file)?.cid {
            return Err(input.refuse(
                format!("does not fit its parent {}, which has changed since the snapshot (CID mismatch)", file.name),
                "consolidate the VM's disks in VMware, shut it down, and copy its folder again",
            ));
        }
        image.files.extend_from_slice(&parent.files);
        image.parent = Some(Box::new(parent));
        Ok(image)
    }

    fn open_layer(files: &Files, input: Input) -> Result<Self> {
        let mut image = Self::raw(input);
        let input = &image.input;
        let head = input.head(64 << 10)?;
        let tail = input.read(input.len.saturating_sub(512), input.len.min(512))?;
        let (format, size) = if head.starts_with(b"vhdxfile") {
            (Format::Vhdx, vhdx::check(input)?)
        } else if head.starts_with(qcow2::MAGIC) {
            (Format::Qcow2, qcow2::check(input)?)
        } else if vdi::is_vdi(&head) {
            (Format::Vdi, vdi::check(input)?)
        } else if let Some(descriptor) = vmdk::Descriptor::of(input)? {
            let (size, split) = descriptor.check(files, input)?;
            let extents = split.iter().flat_map(|split| &split.extents);
            image
                .files
                .extend(extents.map(|(_, file)| (file.clone(), file.version())));
            image.split = split;
            (Format::Vmdk, size)
        } else if head.starts_with(b"conectix") || tail.starts_with(b"conectix") {
            check_vhd(input, &tail)?
        } else {
            vmdk::refuse_delta(input, &head)?;
            refuse_others(input, &head)?;
            check_raw(input, &head)?;
            (Format::Raw, input.len)
        };
        image.size = check_size(input, size)?.next_multiple_of(512);
        image.format = format;
        if format == Format::FixedVhd {
            image.input.len = image.size;
        }
        Ok(image)
    }

    /// The names of the images below this one in its chain.
    pub fn parents(&self) -> Vec<&str> {
        let chain = std::iter::successors(self.parent.as_deref(), |image| image.parent.as_deref());
        chain.map(|image| image.input.name.as_str()).collect()
    }

    pub(crate) fn uses(&self, file: &Input) -> bool {
        self.files.iter().any(|(own, _)| own.is(file))
    }

    /// Checks an ISO 9660 or UDF image. Blocks.
    ///
    /// # Errors
    /// The file is not such an image, or is truncated.
    pub fn open_iso(input: Input) -> Result<Self> {
        const DESCRIPTOR: usize = 16 * 2048;
        let head = input.head(64 << 10)?;
        if has_magic(&head, DESCRIPTOR, b"\x01CD001") {
            input.require(
                0,
                be(&head, DESCRIPTOR + 84, 4) * be(&head, DESCRIPTOR + 130, 2),
            )?;
        } else if ![b"CD001", b"BEA01"]
            .iter()
            .any(|magic| has_magic(&head, DESCRIPTOR + 1, *magic))
        {
            refuse_others(&input, &head)?;
            return Err(input.refuse(
                "is not an ISO image",
                "import a disk image with `sanctum vm import`",
            ));
        }
        check_size(&input, input.len)?;
        Ok(Self::raw(input))
    }

    /// The usual name of the format.
    pub const fn format_name(&self) -> &'static str {
        match self.format {
            Format::Raw => "raw",
            Format::FixedVhd | Format::DynamicVhd => "vhd",
            Format::Vhdx => "vhdx",
            Format::Vmdk => "vmdk",
            Format::Qcow2 => "qcow2",
            Format::Vdi => "vdi",
        }
    }
}

/// Whether a file in a folder is a disk image, by its name or its start.
pub(crate) fn is_disk(file: &Input) -> Result<bool> {
    let head = file.head(512)?;
    Ok(!file.ends_with(&["-ctk.vmdk", ".iso", ".vmgs"])
        && (file.ends_with(DISK_NAMES)
            || head.starts_with(qcow2::MAGIC)
            || has_magic(&head, 510, b"\x55\xaa")))
}

/// Keeps an image from taking an unrelated file, such as a key, for its data.
fn check_raw_part(image: &Input, file: &Input) -> Result<()> {
    match is_disk(file)? {
        true => Ok(()),
        false => Err(image.refuse(
            format!(
                "takes data from {}, which does not look like a disk image",
                file.name
            ),
            format!("if you trust it, {CONVERT}"),
        )),
    }
}

fn check_raw_parent(image: &Input, file: &Input) -> Result<()> {
    check_raw_part(image, file)?;
    file.require(0, file.len.max(1).next_multiple_of(512))?;
    check_partitions(file)
}

/// A partition table is the only evidence of a raw disk's size.
fn check_partitions(input: &Input) -> Result<()> {
    input.require(0, Partitions::read(&input.head(Partitions::BYTES)?).end)
}

pub(crate) fn check_size(input: &Input, size: u64) -> Result<u64> {
    match size {
        0 => Err(input.damaged("its disk is empty")),
        1..=limits::DISK_BYTES_MAX => Ok(size),
        _ => Err(input.refuse(
            format!(
                "is too large: its disk has {}, and the limit is {}",
                show(size),
                show(limits::DISK_BYTES_MAX)
            ),
            "shrink the disk on the source host",
        )),
    }
}

fn differencing(input: &Input, next_step: &str) -> Error {
    input.refuse(
        "is a differencing disk: it holds only the changes to a parent image",
        next_step,
    )
}

fn encrypted(input: &Input) -> Error {
    input.refuse("is encrypted", "decrypt the disk on the source host")
}

fn check_vhd(input: &Input, footer: &[u8]) -> Result<(Format, u64)> {
    // A dynamic disk starts with a copy of the footer, and has a header of 1024 bytes.
    input.require(0, 1024)?;
    if !footer.starts_with(b"conectix") {
        return Err(input.truncated("the VHD footer is missing"));
    }
    let size = be(footer, 48, 8);
    match be(footer, 60, 4) {
        2 => input.require(size, 512).map(|()| (Format::FixedVhd, size)),
        3 => Ok((Format::DynamicVhd, size)),
        4 => Err(differencing(input, MERGE_CHECKPOINTS)),
        other => Err(input.damaged(format!("unknown VHD disk type {other}"))),
    }
}

fn refuse_others(input: &Input, head: &[u8]) -> Result<()> {
    match OTHERS
        .iter()
        .find(|(offset, magic, ..)| has_magic(head, *offset, magic))
    {
        Some((_, _, what, next_step)) => Err(input.refuse(format!("is {what}"), next_step)),
        None => Ok(()),
    }
}

/// A raw disk has no signature, so its name and length are the only evidence.
fn check_raw(input: &Input, head: &[u8]) -> Result<()> {
    const RENAME: &str = "if it is a raw disk, give it a name that ends in .raw";
    let named = |suffixes: &[&str]| input.ends_with(suffixes);
    let is_named_raw = named(RAW_NAMES);
    let start = head
        .trim_ascii_start()
        .get(..5)
        .unwrap_or_default()
        .to_ascii_lowercase();
    if !is_named_raw && (start == b"<html" || start == b"<!doc") {
        Err(input.refuse(
            "is a web page",
            "use the direct link to a disk image or archive",
        ))
    } else if named(&[".vhd", ".avhd"]) {
        Err(input.truncated("the VHD footer is missing"))
    } else if named(&[".iso"]) {
        Err(input.refuse(
            "is an ISO image",
            "install from it with `sanctum vm create NAME --disk SIZE --iso FILE`",
        ))
    } else if named(&[
        ".vmcx", ".vmrs", ".vmgs", ".vhds", ".nvram", ".vbox", ".xml", ".toml", ".mf",
    ]) {
        Err(input.refuse(
            "is not a disk image",
            "import the VM's folder or its disk files",
        ))
    } else if !is_named_raw && head.starts_with(b"LUKS\xba\xbe") {
        Err(input.refuse(
            "is encrypted",
            format!("decrypt it with `qemu-img convert`; {RENAME}"),
        ))
    } else if !is_named_raw
        && named(&[
            "vhdx", ".qcow2", ".vmdk", ".vdi", ".ova", ".zip", ".gz", ".xz", ".zst", ".bz2",
        ])
    {
        Err(input.refuse(
            "does not have the format that its name indicates",
            format!("copy the file again; {RENAME}"),
        ))
    } else if !input.len.is_multiple_of(512) {
        Err(input.refuse(
            "is truncated or not a disk image: its size is not a multiple of 512 bytes",
            "use a complete VHDX, VHD, VMDK, qcow2, raw or OVA file",
        ))
    } else {
        check_partitions(input)
    }
}
