//! CDBs of up to 16 bytes, filled up with zeros.

use crate::reservation::Type;

use super::reserved::{OutAction, ReadAction};

type Cdb = [u8; 16];

/// Lays `parts` one after the other.
fn cdb(parts: &[&[u8]]) -> Cdb {
    let mut all = [0; 16];
    let bytes = parts.iter().flat_map(|part| part.iter());
    for (to, from) in all.iter_mut().zip(bytes) {
        *to = *from;
    }
    all
}

/// TEST UNIT READY.
#[must_use]
pub const fn test_unit_ready() -> Cdb {
    [0; 16]
}

/// Standard INQUIRY.
#[must_use]
pub fn inquiry_standard(len: u16) -> Cdb {
    cdb(&[&[0x12, 0, 0], &len.to_be_bytes()])
}

/// INQUIRY of a vital product data page.
#[must_use]
pub fn inquiry_page(page: u8, len: u16) -> Cdb {
    cdb(&[&[0x12, 1, page], &len.to_be_bytes()])
}

/// READ CAPACITY(16).
#[must_use]
pub fn read_capacity(len: u32) -> Cdb {
    cdb(&[&[0x9e, 0x10], &[0; 8], &len.to_be_bytes()])
}

/// REPORT LUNS, all of them but well-known ones.
#[must_use]
pub fn report_luns(len: u32) -> Cdb {
    cdb(&[&[0xa0, 0, 0, 0, 0, 0], &len.to_be_bytes()])
}

/// REPORT TARGET PORT GROUPS.
#[must_use]
pub fn report_port_groups(len: u32) -> Cdb {
    cdb(&[&[0xa3, 0x0a, 0, 0, 0, 0], &len.to_be_bytes()])
}

/// MODE SENSE(10) of the current caching page, without block descriptors.
#[must_use]
pub fn mode_caching(len: u16) -> Cdb {
    cdb(&[&[0x5a, 0x08, 0x08, 0, 0, 0, 0], &len.to_be_bytes()])
}

/// READ(16).
#[must_use]
pub fn read(lba: u64, blocks: u32) -> Cdb {
    cdb(&[&[0x88, 0], &lba.to_be_bytes(), &blocks.to_be_bytes()])
}

/// WRITE(16), stable before its status where `fua`.
#[must_use]
pub fn write(lba: u64, blocks: u32, fua: bool) -> Cdb {
    let flags = u8::from(fua) << 3;
    cdb(&[&[0x8a, flags], &lba.to_be_bytes(), &blocks.to_be_bytes()])
}

/// SYNCHRONIZE CACHE(16) of everything.
#[must_use]
pub const fn synchronize_cache() -> Cdb {
    let mut all = [0; 16];
    all[0] = 0x91;
    all
}

/// COMPARE AND WRITE of `blocks` blocks; the data are those to compare, then those to write.
#[must_use]
pub fn compare_and_write(lba: u64, blocks: u8, fua: bool) -> Cdb {
    let flags = u8::from(fua) << 3;
    cdb(&[&[0x89, flags], &lba.to_be_bytes(), &[0, 0, 0, blocks]])
}

/// WRITE SAME(16) of one block's data over the range; may give space back where `unmap`.
#[must_use]
pub fn write_same(lba: u64, blocks: u32, unmap: bool) -> Cdb {
    let flags = u8::from(unmap) << 3;
    cdb(&[&[0x93, flags], &lba.to_be_bytes(), &blocks.to_be_bytes()])
}

/// UNMAP; its parameter list is [`unmap_list`]'s.
#[must_use]
pub fn unmap(list_len: u16) -> Cdb {
    cdb(&[&[0x42, 0, 0, 0, 0, 0, 0], &list_len.to_be_bytes()])
}

/// UNMAP's parameter list for runs of (first block, blocks); at most 4,095 of them are taken.
#[must_use]
pub fn unmap_list(runs: &[(u64, u32)]) -> Vec<u8> {
    let runs = runs.get(..4095).unwrap_or(runs);
    let descriptors = u16::try_from(runs.len().saturating_mul(16)).unwrap_or(0);
    let mut list = Vec::with_capacity(usize::from(descriptors).saturating_add(8));
    list.extend_from_slice(&descriptors.saturating_add(6).to_be_bytes());
    list.extend_from_slice(&descriptors.to_be_bytes());
    list.extend_from_slice(&[0; 4]);
    for (lba, blocks) in runs {
        list.extend_from_slice(&lba.to_be_bytes());
        list.extend_from_slice(&blocks.to_be_bytes());
        list.extend_from_slice(&[0; 4]);
    }
    list
}

/// GET LBA STATUS from a block on.
#[must_use]
pub fn get_lba_status(lba: u64, len: u32) -> Cdb {
    cdb(&[&[0x9e, 0x12], &lba.to_be_bytes(), &len.to_be_bytes()])
}

/// PERSISTENT RESERVE IN.
#[must_use]
pub fn reserve_in(action: ReadAction, len: u16) -> Cdb {
    cdb(&[&[0x5e, action as u8, 0, 0, 0, 0, 0], &len.to_be_bytes()])
}

/// PERSISTENT RESERVE OUT with a basic parameter list of 24 bytes. The scope is the logical unit.
#[must_use]
pub fn reserve_out(action: OutAction, kind: Option<Type>) -> Cdb {
    let kind = kind.map_or(0, Type::code);
    cdb(&[&[0x5f, action as u8, kind, 0, 0], &24_u32.to_be_bytes()])
}
