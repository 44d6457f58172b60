//! Builds the ISO 9660 image (ECMA-119) of cloud-init's NoCloud data source.

use crate::error::{Error, Result};
use crate::format::Image;
use crate::input::Input;

const SECTOR: usize = 2048;
/// Enough for three files of 64 KiB.
const IMAGE_BYTES: usize = 256 << 10;
/// Sectors 16 to 19 hold the volume descriptor, its terminator and the two path tables.
const ROOT: u8 = 20;

/// A number in both byte orders.
fn both(value: usize) -> Vec<u8> {
    let value = u32::try_from(value).unwrap_or(u32::MAX);
    [value.to_le_bytes(), value.to_be_bytes()].concat()
}

/// A directory record, dated 2000-01-01.
fn record(name: &[u8], sector: usize, len: usize) -> Vec<u8> {
    let flags = if sector == usize::from(ROOT) { 2 } else { 0 };
    let name_len = u8::try_from(name.len()).unwrap_or(u8::MAX).min(200);
    let record_len = (33 + name_len).next_multiple_of(2);
    let fixed = [100, 1, 1, 0, 0, 0, 0, flags, 0, 0, 1, 0, 0, 1, name_len];
    let mut record = [
        &[record_len, 0][..],
        &both(sector),
        &both(len),
        &fixed,
        name,
    ]
    .concat();
    record.resize(record_len.into(), 0);
    record
}

/// An image with the label `CIDATA` and a few files. Linux shows their names in lowercase.
///
/// # Errors
/// There are too many files, or the host is out of memory.
pub fn seed(files: &[(&str, &[u8])]) -> Result<Image> {
    let root = usize::from(ROOT);
    let mut image = vec![0; (root + 1) * SECTOR];
    let mut directory = [record(&[0], root, SECTOR), record(&[1], root, SECTOR)].concat();
    let mut files = files.to_vec();
    files.sort_unstable();
    for (name, content) in files {
        let name = format!("{};1", name.to_uppercase());
        directory.extend(record(name.as_bytes(), image.len() / SECTOR, content.len()));
        image.extend(content);
        image.resize(image.len().next_multiple_of(SECTOR), 0);
    }
    if directory.len() > SECTOR {
        return Err(Error::new("too many cloud-init files", "use fewer files"));
    }
    let sectors = image.len() / SECTOR;
    let mut put = |sector: usize, offset: usize, bytes: &[u8]| {
        image[sector * SECTOR + offset..][..bytes.len()].copy_from_slice(bytes);
    };
    put(
        16,
        0,
        format!("\x01CD001\x01\0{:32}{:32}", "", "CIDATA").as_bytes(),
    );
    put(16, 80, &both(sectors));
    // Volume 1 of 1, the sector size, and the size and the sectors of the path tables.
    put(16, 120, &[1, 0, 0, 1, 1, 0, 0, 1, 0, 8, 8, 0]);
    put(16, 132, &both(10));
    put(16, 140, &[18, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 19]);
    put(16, 156, &record(&[0], root, SECTOR));
    // No identifiers, no dates, and version 1 of the file structure.
    put(16, 190, &[b' '; 623]);
    put(16, 813, &b"0000000000000000\0".repeat(4));
    put(16, 881, &[1]);
    put(17, 0, b"\xffCD001\x01");
    put(18, 0, &[1, 0, ROOT, 0, 0, 0, 1, 0]);
    put(19, 0, &[1, 0, 0, 0, 0, ROOT, 0, 1]);
    put(root, 0, &directory);
    // Zeros are not copied, so other bytes must replace the files of an earlier image on the same disk.
    image.resize(image.len().max(IMAGE_BYTES), b'\n');
    Image::open_iso(Input::of_bytes("the cloud-init image", &image)?)
}
