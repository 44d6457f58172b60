//! Recognizes disk image formats other than raw. The first write through a LUN would destroy such a file.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::beside::document_of_image;
use crate::error::DeviceError;
use crate::image::open_regular;

const SECTOR: usize = 512;

/// A signature's offset and bytes, the format's usual name, and its name in `qemu-img`.
type Signature = (usize, &'static [u8], &'static str, &'static str);

/// A fixed-size VHD has this only in its last sector.
const VHD: Signature = (0, b"conectix", "VHD", "vpc");

const SIGNATURES: [Signature; 11] = [
    (0, b"QFI\xfb\0\0\0\x01", "qcow", "qcow"),
    (0, b"QFI\xfb", "qcow2", "qcow2"),
    (0, b"QED\0", "QED", "qed"),
    (0, b"vhdxfile", "VHDX", "vhdx"),
    VHD,
    (0, b"KDMV", "VMDK", "vmdk"),
    (0, b"COWD", "VMDK", "vmdk"),
    (0, b"# Disk DescriptorFile", "VMDK", "vmdk"),
    (0x40, b"\x7f\x10\xda\xbe", "VDI", "vdi"),
    (0, b"WithoutFreeSpace", "Parallels", "parallels"),
    (0, b"WithouFreSpacExt", "Parallels", "parallels"),
];

/// Refuses a file in another image format. Blocks.
///
/// A file with a sidecar file passes: it has been served before, so an initiator may have written its
/// first sector. A file that cannot be read passes too, because opening it reports the cause.
///
/// # Errors
/// [`DeviceError::NotRaw`].
pub fn check_raw(path: &Path) -> Result<(), DeviceError> {
    if document_of_image(path).exists() {
        return Ok(());
    }
    check_signature(path)
}

/// As [`check_raw`], also for a file that has been served before.
///
/// # Errors
/// [`DeviceError::NotRaw`].
pub fn check_signature(path: &Path) -> Result<(), DeviceError> {
    match signature(path) {
        None => Ok(()),
        Some((_, _, format, driver)) => Err(DeviceError::NotRaw {
            path: path.into(),
            format,
            driver,
        }),
    }
}

fn signature(path: &Path) -> Option<Signature> {
    // Opening a tape or a pipe has effects.
    let length = path.metadata().ok().filter(|it| it.is_file())?.len();
    let file = File::from(open_regular(path, true, "an image file").ok()?);
    let find = |at: u64, signatures: &[Signature]| {
        let mut sector = [0; SECTOR];
        file.read_at(&mut sector, at).ok()?;
        let mut signatures = signatures.iter().copied();
        signatures.find(|(offset, bytes, ..)| sector[*offset..].starts_with(bytes))
    };
    find(0, &SIGNATURES).or_else(|| find(length.saturating_sub(SECTOR as u64), &[VHD]))
}
