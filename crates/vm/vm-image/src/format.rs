//! Recognizes a disk image, and checks that it is complete and needs no other file.
//!
//! `qemu-img` reads whatever is missing from a qcow2 or VMDK file as zeros, and a differencing VHD as if it had no parent.

mod qcow2;
mod vhdx;
mod vmdk;

use user_text::size::show;

use crate::error::{Error, Result};
use crate::input::{Input, be, has_magic};
use crate::limits;

/// The format of a disk image.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Format {
    Raw,
    FixedVhd,
    DynamicVhd,
    Vhdx,
    Vmdk,
    Qcow2,
}

/// A disk image that has been checked.
#[derive(Clone, Debug)]
pub struct Image {
    /// The file.
    pub input: Input,
    /// The size that the guest sees, in bytes: a multiple of 512.
    pub size: u64,
    pub(crate) format: Format,
    /// The version of the file that was checked.
    pub(crate) version: Option<(u64, std::time::SystemTime)>,
}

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
    (
        257,
        b"ustar",
        "a tar or OVA archive",
        "import an OVA without other files; unpack any other archive first",
    ),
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
    (64, b"\x7f\x10\xda\xbe", "a VirtualBox VDI image", CONVERT),
    (0, b"QED\0", "a QED image", CONVERT),
    (0, b"WithoutFreeSpace", "a Parallels image", CONVERT),
    (0, b"WithouFreSpacExt", "a Parallels image", CONVERT),
];

const MERGE_CHECKPOINTS: &str =
    "delete the VM's checkpoints in Hyper-V or run `Merge-VHD`, then import the merged disk";

impl Image {
    /// Checks a disk image. Blocks.
    ///
    /// # Errors
    /// The file is not a supported, complete and self-contained image.
    pub fn open(mut input: Input) -> Result<Self> {
        let version = input.version();
        let head = input.head(64 << 10)?;
        let tail = input.read(input.len.saturating_sub(512), input.len.min(512))?;
        let (format, size) = if head.starts_with(b"vhdxfile") {
            (Format::Vhdx, vhdx::check(&input)?)
        } else if head.starts_with(b"QFI\xfb") {
            (Format::Qcow2, qcow2::check(&input)?)
        } else if head.starts_with(b"KDMV") {
            (Format::Vmdk, vmdk::check(&input)?)
        } else if head.starts_with(b"conectix") || tail.starts_with(b"conectix") {
            check_vhd(&input, &tail)?
        } else {
            vmdk::refuse_other_kinds(&input, &head)?;
            refuse_others(&input, &head)?;
            check_raw(&input, &head)?;
            (Format::Raw, input.len)
        };
        let size = check_size(&input, size)?.next_multiple_of(512);
        if format == Format::FixedVhd {
            input.len = size;
        }
        Ok(Self {
            input,
            size,
            format,
            version,
        })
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
        let size = check_size(&input, input.len)?.next_multiple_of(512);
        Ok(Self {
            version: input.version(),
            input,
            size,
            format: Format::Raw,
        })
    }

    /// The usual name of the format.
    pub const fn format_name(&self) -> &'static str {
        match self.format {
            Format::Raw => "raw",
            Format::FixedVhd | Format::DynamicVhd => "vhd",
            Format::Vhdx => "vhdx",
            Format::Vmdk => "vmdk",
            Format::Qcow2 => "qcow2",
        }
    }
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
    let named = |suffixes: &[&str]| suffixes.iter().any(|suffix| input.ends_with(suffix));
    let is_named_raw = named(&[".raw", "-flat.vmdk"]);
    if named(&[".vhd", ".avhd"]) {
        Err(input.truncated("the VHD footer is missing"))
    } else if named(&[".iso"]) {
        Err(input.refuse(
            "is an ISO image",
            "install from it with `sanctum vm create NAME --disk SIZE --iso FILE`",
        ))
    } else if named(&[
        ".vmx", ".vmcx", ".vmrs", ".vmgs", ".vhds", ".nvram", ".vbox", ".xml", ".toml", ".mf",
    ]) {
        Err(input.refuse(
            "is not a disk image",
            "import only the VM's disk files, or an OVA or OVF",
        ))
    } else if !is_named_raw && head.starts_with(b"LUKS\xba\xbe") {
        Err(input.refuse(
            "is encrypted",
            format!("decrypt it with `qemu-img convert`; {RENAME}"),
        ))
    } else if !is_named_raw && named(&["vhdx", ".qcow2", ".vmdk", ".ova"]) {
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
        input.require(0, crate::partitions::Partitions::read(head).end)
    }
}
