//! What is where on the LUN. Numbers are big-endian.
//!
//! | Offset | Content |
//! |---|---|
//! | 0 | [`MAGIC`], the format (32 bits), the cluster's ID (128) and the voter's (64) |
//! | 4 KiB | The heartbeat: its writer's reservation key (64), and a counter (64) |
//! | 8 KiB | The length of the store (64) |
//! | 4 MiB | The store, a redb file of up to 1 GiB |

use attach::Owner;
use consensus::VoterId;
use scsi::reservation::Key;

use crate::host::Heartbeat;

const MAGIC: &[u8] = b"Sanctum disk witness\n";
const FORMAT: u32 = 1;

/// The unit of all I/O. Each field has its own, so that a torn write damages no other.
pub(crate) const PAGE: usize = 4096;
pub(crate) const HEARTBEAT: u64 = PAGE as u64;
pub(crate) const LENGTH: u64 = 2 * PAGE as u64;
/// The size of the header, the heartbeat and the length together.
pub(crate) const HEAD_BYTES: usize = 3 * PAGE;
pub(crate) const STORE: u64 = 4 << 20;
pub(crate) const STORE_BYTES_MAX: u64 = 1 << 30;
/// The smallest LUN. It is 2 GB, because some arrays count in powers of ten.
pub(crate) const LUN_BYTES_MIN: u64 = 2_000_000_000;

/// Says whose witness the LUN holds. A voter's store is created once, so a new store gets a new voter.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Header {
    /// The cluster's ID, which a forced quorum and a restore keep.
    pub cluster: u128,
    /// The witness's voter.
    pub voter: VoterId,
}

impl Header {
    pub(crate) fn to_page(self) -> Vec<u8> {
        page(&[
            MAGIC,
            &FORMAT.to_be_bytes(),
            &self.cluster.to_be_bytes(),
            &self.voter.0.to_be_bytes(),
        ])
    }

    /// `None` unless the bytes start with a header of this format.
    pub(crate) fn parse(head: &[u8]) -> Option<Self> {
        let rest = head.strip_prefix(MAGIC)?;
        let rest = rest.strip_prefix(&FORMAT.to_be_bytes())?;
        let (cluster, rest) = rest.split_first_chunk()?;
        Some(Self {
            cluster: u128::from_be_bytes(*cluster),
            voter: VoterId(u64::from_be_bytes(*rest.first_chunk()?)),
        })
    }

    /// The first 16 bits of the cluster's reservation keys.
    pub(crate) fn tag(self) -> u16 {
        cluster::key::tag(consensus::ClusterId(self.cluster))
    }
}

impl Heartbeat {
    pub(crate) fn to_page(self) -> Vec<u8> {
        page(&[&self.owner.0.to_be_bytes(), &self.counter.to_be_bytes()])
    }

    pub(crate) fn parse(head: &[u8]) -> Option<Self> {
        let (key, counter) = (number(head, PAGE)?, number(head, PAGE + 8)?);
        let owner = Owner(key);
        (Key(key) != Key::ZERO).then_some(Self { owner, counter })
    }
}

pub(crate) fn length_page(length: u64) -> Vec<u8> {
    page(&[&length.to_be_bytes()])
}

/// `None` if it is beyond the limit.
pub(crate) fn parse_length(head: &[u8]) -> Option<u64> {
    number(head, 2 * PAGE).filter(|length| *length <= STORE_BYTES_MAX)
}

fn number(bytes: &[u8], offset: usize) -> Option<u64> {
    Some(u64::from_be_bytes(*bytes.get(offset..)?.first_chunk()?))
}

fn page(fields: &[&[u8]]) -> Vec<u8> {
    let mut page = fields.concat();
    page.resize(PAGE, 0);
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The LUN outlives an upgrade.
    #[test]
    fn the_bytes_of_format_1_stay_the_same() {
        let mut head = vec![0; HEAD_BYTES];
        assert_eq!(
            (Header::parse(&head), Heartbeat::parse(&head)),
            (None, None)
        );
        head[..25].copy_from_slice(b"Sanctum disk witness\n\0\0\0\x01");
        (head[40], head[48], head[4103], head[4111], head[8199]) = (2, 3, 4, 5, 6);
        let (cluster, voter, owner, counter) = (2, VoterId(3), Owner(4), 5);
        let (header, heartbeat) = (Header { cluster, voter }, Heartbeat { owner, counter });
        assert_eq!(Header::parse(&head), Some(header));
        assert_eq!(Heartbeat::parse(&head), Some(heartbeat));
        assert_eq!(parse_length(&head), Some(6));
        assert!([header.to_page(), heartbeat.to_page(), length_page(6)].concat() == head);
        (head[24], head[8192]) = (2, 1);
        assert_eq!((Header::parse(&head), parse_length(&head)), (None, None));
    }
}
