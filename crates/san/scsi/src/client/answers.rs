//! Answers to INQUIRY, READ CAPACITY and the reports, and sense data.

use thiserror::Error;

use crate::wire;

/// An answer that cannot be used.
#[derive(Clone, Copy, Debug, Error, Eq, PartialEq)]
#[error("invalid response to {command}: {why}")]
pub struct BadAnswer {
    /// What was asked.
    pub command: &'static str,
    /// What is wrong with it.
    pub why: &'static str,
}

pub(super) const fn bad(command: &'static str, why: &'static str) -> BadAnswer {
    BadAnswer { command, why }
}

/// Printable ASCII of a field, without the blanks around it.
pub(super) fn ascii(bytes: &[u8]) -> String {
    let text: String = bytes
        .iter()
        .map(|b| {
            if (0x20..0x7f).contains(b) {
                char::from(*b)
            } else {
                ' '
            }
        })
        .collect();
    text.trim().to_owned()
}

/// Standard INQUIRY data.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Inquiry {
    /// PERIPHERAL QUALIFIER: 0 a unit is there, 1 none is connected, 3 none can be.
    pub qualifier: u8,
    /// PERIPHERAL DEVICE TYPE: 0 disk, 5 optical drive.
    pub device_type: u8,
    /// RMB.
    pub removable: bool,
    /// TPGS: bit 0 implicit, bit 1 explicit asymmetric access.
    pub tpgs: u8,
    /// 3PC: third-party copy is supported.
    pub third_party_copy: bool,
    /// VENDOR IDENTIFICATION.
    pub vendor: String,
    /// PRODUCT IDENTIFICATION.
    pub product: String,
    /// PRODUCT REVISION LEVEL.
    pub revision: String,
}

/// Reads standard INQUIRY data.
///
/// # Errors
/// Shorter than the 36 bytes that every unit gives.
pub fn inquiry(data: &[u8]) -> Result<Inquiry, BadAnswer> {
    let field = |from: usize, to: usize| data.get(from..to);
    let (Some(vendor), Some(product), Some(revision)) =
        (field(8, 16), field(16, 32), field(32, 36))
    else {
        return Err(bad("INQUIRY", "shorter than 36 bytes"));
    };
    let first = wire::byte(data, 0);
    Ok(Inquiry {
        qualifier: first >> 5,
        device_type: first & 0x1f,
        removable: wire::byte(data, 1) & 0x80 != 0,
        tpgs: wire::byte(data, 5) >> 4 & 3,
        third_party_copy: wire::byte(data, 5) & 0x08 != 0,
        vendor: ascii(vendor),
        product: ascii(product),
        revision: ascii(revision),
    })
}

/// A vital product data page without its header, as far as it came.
pub(super) fn page(data: &[u8], page: u8) -> Result<&[u8], BadAnswer> {
    let command = "INQUIRY (vital product data)";
    if data.len() < 4 || wire::byte(data, 1) != page {
        return Err(bad(command, "wrong or truncated page"));
    }
    let len = usize::from(wire::be16(data, 2));
    let rest = data.get(4..).unwrap_or_default();
    Ok(rest.get(..len).unwrap_or(rest))
}

/// The unit serial number page.
///
/// # Errors
/// Another page.
pub fn serial(data: &[u8]) -> Result<String, BadAnswer> {
    Ok(ascii(page(data, 0x80)?))
}

/// The block limits page, in blocks; 0 is "not said".
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct BlockLimits {
    /// MAXIMUM COMPARE AND WRITE LENGTH.
    pub compare_and_write_max: u8,
    /// MAXIMUM TRANSFER LENGTH.
    pub transfer_max: u32,
    /// OPTIMAL TRANSFER LENGTH.
    pub transfer_optimal: u32,
    /// MAXIMUM UNMAP LBA COUNT.
    pub unmap_blocks_max: u32,
    /// MAXIMUM UNMAP BLOCK DESCRIPTOR COUNT.
    pub unmap_runs_max: u32,
    /// OPTIMAL UNMAP GRANULARITY.
    pub unmap_granularity: u32,
    /// MAXIMUM WRITE SAME LENGTH.
    pub write_same_max: u64,
}

/// Reads the block limits page. One of the short form has no limits on UNMAP and WRITE SAME.
///
/// # Errors
/// Another page.
pub fn block_limits(data: &[u8]) -> Result<BlockLimits, BadAnswer> {
    page(data, 0xb0)?;
    Ok(BlockLimits {
        compare_and_write_max: wire::byte(data, 5),
        transfer_max: wire::be32(data, 8),
        transfer_optimal: wire::be32(data, 12),
        unmap_blocks_max: wire::be32(data, 20),
        unmap_runs_max: wire::be32(data, 24),
        unmap_granularity: wire::be32(data, 28),
        write_same_max: wire::be64(data, 36),
    })
}

/// Of the logical block provisioning page: (LBPU, LBPWS), whether UNMAP and WRITE SAME with UNMAP
/// give space back.
///
/// # Errors
/// Another page.
pub fn thin(data: &[u8]) -> Result<(bool, bool), BadAnswer> {
    page(data, 0xb2)?;
    let flags = wire::byte(data, 5);
    Ok((flags & 0x80 != 0, flags & 0x40 != 0))
}

/// Size and shape.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Capacity {
    /// Blocks.
    pub blocks: u64,
    /// Bytes of a logical block: 512 to 65,536, a power of two.
    pub block: u32,
    /// Bytes of a physical block.
    pub physical_block: u32,
    /// LBPME: blocks may be without space.
    pub thin: bool,
    /// LBPRZ: those read as zeros.
    pub reads_zero: bool,
}

/// Reads the answer to READ CAPACITY(16).
///
/// # Errors
/// Too short, or sizes that no disk has.
pub fn capacity(data: &[u8]) -> Result<Capacity, BadAnswer> {
    let command = "READ CAPACITY(16)";
    if data.len() < 16 {
        return Err(bad(command, "shorter than 16 bytes"));
    }
    let (last, block) = (wire::be64(data, 0), wire::be32(data, 8));
    if !block.is_power_of_two() || !(512..=65_536).contains(&block) {
        return Err(bad(command, "unsupported block size"));
    }
    let blocks = last.checked_add(1);
    let bytes = blocks.and_then(|blocks| blocks.checked_mul(u64::from(block)));
    let (Some(blocks), Some(_)) = (blocks, bytes.filter(|b| i64::try_from(*b).is_ok())) else {
        return Err(bad(command, "the capacity is too large to address"));
    };
    let exponent = u32::from(wire::byte(data, 13) & 0x0f);
    Ok(Capacity {
        blocks,
        block,
        physical_block: block.checked_shl(exponent).unwrap_or(block).max(block),
        thin: wire::byte(data, 14) & 0x80 != 0,
        reads_zero: wire::byte(data, 14) & 0x40 != 0,
    })
}

/// WCE of the caching page in an answer to MODE SENSE(10); `None` where there is no such page.
#[must_use]
pub fn write_cache(data: &[u8]) -> Option<bool> {
    let descriptors = usize::from(wire::be16(data, 6));
    let page = data.get(descriptors.saturating_add(8)..)?;
    (wire::byte(page, 0) & 0x3f == 0x08 && page.len() > 2).then(|| wire::byte(page, 2) & 0x04 != 0)
}

/// Logical units in an answer to REPORT LUNS, as SAM writes them.
///
/// # Errors
/// Shorter than its header.
pub fn luns(data: &[u8]) -> Result<Vec<u64>, BadAnswer> {
    let rest = data
        .get(8..)
        .ok_or_else(|| bad("REPORT LUNS", "shorter than 8 bytes"))?;
    let len = wire::index(wire::be32(data, 0));
    let list = rest.get(..len).unwrap_or(rest);
    Ok(list
        .as_chunks::<8>()
        .0
        .iter()
        .map(|lun| wire::be64(lun, 0))
        .collect())
}

/// ASYMMETRIC ACCESS STATE.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum GroupState {
    /// Active/optimized.
    Optimized,
    /// Active/non-optimized.
    NonOptimized,
    /// Logical block dependent.
    BlockDependent,
    /// Standby.
    Standby,
    /// Unavailable.
    Unavailable,
    /// Offline.
    Offline,
    /// Between two states.
    Transitioning,
    /// A number without meaning.
    Unknown,
}

impl GroupState {
    const fn from_code(code: u8) -> Self {
        match code {
            0x0 => Self::Optimized,
            0x1 => Self::NonOptimized,
            0x2 => Self::Standby,
            0x3 => Self::Unavailable,
            0x4 => Self::BlockDependent,
            0xe => Self::Offline,
            0xf => Self::Transitioning,
            _ => Self::Unknown,
        }
    }
}

/// A target port group.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct PortGroup {
    /// TARGET PORT GROUP.
    pub group: u16,
    /// Its state.
    pub state: GroupState,
    /// PREF.
    pub preferred: bool,
    /// Relative target port identifiers.
    pub ports: Vec<u16>,
}

/// Reads the answer to REPORT TARGET PORT GROUPS (length-only header).
///
/// # Errors
/// Shorter than its header, or a descriptor cut short.
pub fn port_groups(data: &[u8]) -> Result<Vec<PortGroup>, BadAnswer> {
    let command = "REPORT TARGET PORT GROUPS";
    let rest = data
        .get(4..)
        .ok_or_else(|| bad(command, "shorter than 4 bytes"))?;
    let len = wire::index(wire::be32(data, 0));
    let mut list = rest.get(..len).unwrap_or(rest);
    let mut groups = Vec::new();
    while !list.is_empty() {
        let count = usize::from(wire::byte(list, 7));
        let end = count.saturating_mul(4).saturating_add(8);
        let ports = list
            .get(8..end)
            .ok_or_else(|| bad(command, "truncated descriptor"))?;
        let first = wire::byte(list, 0);
        groups.push(PortGroup {
            group: wire::be16(list, 2),
            state: GroupState::from_code(first & 0x0f),
            preferred: first & 0x80 != 0,
            ports: ports
                .as_chunks::<4>()
                .0
                .iter()
                .map(|port| wire::be16(port, 2))
                .collect(),
        });
        list = list.get(end..).unwrap_or_default();
    }
    Ok(groups)
}

/// A run of blocks in the same state.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Run {
    /// First block.
    pub lba: u64,
    /// Blocks, not 0.
    pub blocks: u32,
    /// Whether space is allocated (mapped; or anchored, which is space without data).
    pub mapped: bool,
}

/// Reads the answer to GET LBA STATUS: runs in a row, the first one with the block asked for.
///
/// # Errors
/// Too short, or runs that do not follow each other.
pub fn lba_status(data: &[u8], asked: u64) -> Result<Vec<Run>, BadAnswer> {
    let command = "GET LBA STATUS";
    let rest = data
        .get(8..)
        .ok_or_else(|| bad(command, "shorter than 8 bytes"))?;
    let len = wire::index(wire::be32(data, 0)).saturating_sub(4);
    let list = rest.get(..len).unwrap_or(rest);
    let mut runs = Vec::new();
    let mut next = None;
    for descriptor in list.as_chunks::<16>().0 {
        let (lba, blocks) = (wire::be64(descriptor, 0), wire::be32(descriptor, 8));
        let end = lba.checked_add(u64::from(blocks)).filter(|_| blocks > 0);
        let follows = match next {
            None => lba <= asked && end > Some(asked),
            Some(next) => next == lba,
        };
        let Some(end) = end.filter(|_| follows) else {
            return Err(bad(command, "the extents are not contiguous"));
        };
        next = Some(end);
        let mapped = wire::byte(descriptor, 12) & 0x0f != 1;
        runs.push(Run {
            lba,
            blocks,
            mapped,
        });
    }
    if runs.is_empty() {
        return Err(bad(command, "no extent was returned"));
    }
    Ok(runs)
}

/// What sense data say.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct SenseInfo {
    /// Whether they speak of an earlier command, and the one that they came with was not done.
    pub deferred: bool,
    /// SENSE KEY.
    pub key: u8,
    /// ADDITIONAL SENSE CODE and its qualifier.
    pub code: u16,
}

impl SenseInfo {
    /// Whether it is a deferred error, or the HARDWARE ERROR 0C/00 with which our target fails a flush after lost writes.
    #[must_use]
    pub const fn reports_lost_writes(&self) -> bool {
        self.deferred || self.key == 0x4 && self.code == 0x0c00
    }
}

/// Reads sense data of either format; `None` where they have none.
#[must_use]
pub fn sense(data: &[u8]) -> Option<SenseInfo> {
    let code = wire::byte(data, 0) & 0x7f;
    let (key, additional) = match code {
        0x70 | 0x71 => (wire::byte(data, 2) & 0x0f, wire::be16(data, 12)),
        0x72 | 0x73 => (wire::byte(data, 1) & 0x0f, wire::be16(data, 2)),
        _ => return None,
    };
    Some(SenseInfo {
        deferred: code & 1 != 0,
        key,
        code: additional,
    })
}
