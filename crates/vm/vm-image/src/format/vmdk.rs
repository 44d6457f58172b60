//! VMDK: the single-file kinds, `monolithicSparse` and `streamOptimized`.

use super::{check_size, differencing, encrypted};
use crate::error::Result;
use crate::input::{Input, le};
use crate::limits;

const COMPRESSED: u64 = 1 << 16;
const DIRECTORY_IN_FOOTER: u64 = u64::MAX;

const CONSOLIDATE: &str = "delete the VM's snapshots in VMware, or export the VM as an OVF or OVA";
const JOIN: &str = "join the files with `qemu-img convert -O qcow2 DISK.vmdk DISK.qcow2`, or export the VM as an OVA";

/// A field that counts sectors, in bytes.
fn bytes(header: &[u8], offset: usize) -> u64 {
    le(header, offset, 8).saturating_mul(512)
}

/// Checks a sparse extent, and returns its virtual size.
pub(super) fn check(input: &Input) -> Result<u64> {
    let mut header = input.read(0, 512)?;
    let descriptor = input.read(
        bytes(&header, 28),
        bytes(&header, 36).min(limits::TEXT_BYTES_MAX),
    )?;
    let descriptor = String::from_utf8_lossy(&descriptor);
    let extents = extents(input, descriptor.split('\0').next().unwrap_or_default())?;
    // Without a capacity, QEMU would open the files that the descriptor names.
    if extents.len() > 1 || bytes(&header, 12) == 0 {
        return Err(input.refuse("refers to other files for its data", JOIN));
    }
    if extents.is_empty() {
        return Err(input.refuse("is only one part of a split VMDK", JOIN));
    }
    if le(&header, 56, 8) == DIRECTORY_IN_FOOTER {
        header = input.read(input.len.saturating_sub(1024), 512)?;
        if !header.starts_with(b"KDMV") {
            return Err(input.truncated("the VMDK footer is missing"));
        }
    }
    let size = check_size(input, bytes(&header, 12))?;
    let (grain, entries) = (bytes(&header, 20), le(&header, 44, 4));
    if !(512..=1 << 30).contains(&grain) || !(1..=512).contains(&entries) {
        return Err(input.damaged("invalid VMDK header"));
    }
    let directory = input.read(bytes(&header, 56), size.div_ceil(grain * entries) * 4)?;
    // The sector and the disk offset of the last grain in the file.
    let (mut last, mut table_bytes) = ((0, 0), 0);
    for (table, index) in directory.chunks(4).map(|entry| le(entry, 0, 4)).zip(0..) {
        if table > 1 {
            // Bounds the work if many entries point to one table.
            table_bytes += entries * 4;
            input.require(0, table_bytes)?;
            for (entry, number) in input
                .read(table * 512, entries * 4)?
                .chunks(4)
                .zip(index * entries..)
            {
                last = last.max((le(entry, 0, 4), number * grain));
            }
        }
    }
    // 0 and 1 stand for grains of zeros.
    if let (sector @ 2.., offset) = last {
        let len = match le(&header, 8, 4) & COMPRESSED {
            0 => grain.min(size.saturating_sub(offset)),
            _ => 12 + le(&input.read(sector * 512, 12)?, 8, 4),
        };
        input.require(sector * 512, len)?;
    }
    Ok(size)
}

/// The extent lines of a descriptor without a parent or encryption.
fn extents<'a>(input: &Input, descriptor: &'a str) -> Result<Vec<&'a str>> {
    let lines = descriptor.lines().map(str::trim);
    for (key, value) in lines.clone().filter_map(|line| line.split_once('=')) {
        let value = value.trim_matches([' ', '"']);
        match key.trim() {
            "parentFileNameHint" if !value.is_empty() => {
                return Err(differencing(input, CONSOLIDATE));
            }
            "parentCID" if !value.eq_ignore_ascii_case("ffffffff") => {
                return Err(differencing(input, CONSOLIDATE));
            }
            key if key.starts_with("encryption") => return Err(encrypted(input)),
            _ => {}
        }
    }
    Ok(lines
        .filter(|line| line.starts_with("RW ") || line.starts_with("RDONLY "))
        .collect())
}

/// Refuses descriptor files, and ESXi's delta and SEsparse files.
pub(super) fn refuse_other_kinds(input: &Input, head: &[u8]) -> Result<()> {
    if head.starts_with(b"COWD") || le(head, 0, 8) == 0xcafe_babe {
        return Err(differencing(input, CONSOLIDATE));
    }
    if input.len > head.len() as u64 {
        return Ok(());
    }
    let text = input.text()?;
    if !text.contains("Disk DescriptorFile") && !text.contains("createType") {
        return Ok(());
    }
    let next_step = match extents(input, &text)?[..] {
        [only] if only.contains("-flat.vmdk") => {
            format!("import {} instead", only.split('"').nth(1).unwrap_or(only))
        }
        _ => JOIN.to_owned(),
    };
    Err(input.refuse(
        "is only a descriptor: it refers to other files for its data",
        next_step,
    ))
}
