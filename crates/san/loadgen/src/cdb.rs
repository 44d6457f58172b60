//! The commands that the load is made of, as the engine takes them; their form is `scsi::client`'s.

use iscsi::initiator::Cdb;
use scsi::client;

/// READ(16)
pub fn read(lba: u64, blocks: u32) -> Cdb {
    Cdb::new(client::read(lba, blocks))
}

/// WRITE(16), stable before its status where `fua`.
pub fn write(lba: u64, blocks: u32, fua: bool) -> Cdb {
    Cdb::new(client::write(lba, blocks, fua))
}

/// COMPARE AND WRITE of one block.
pub fn compare_and_write(lba: u64) -> Cdb {
    Cdb::new(client::compare_and_write(lba, 1, false))
}

/// UNMAP and its parameter list, for one run.
pub fn unmap(lba: u64, blocks: u32) -> (Cdb, Vec<u8>) {
    let list = client::unmap_list(&[(lba, blocks)]);
    let len = u16::try_from(list.len()).unwrap_or(u16::MAX);
    (Cdb::new(client::unmap(len)), list)
}

/// SYNCHRONIZE CACHE(16) of everything
pub const fn flush() -> Cdb {
    Cdb::new(client::synchronize_cache())
}

/// Bytes of the answer to READ CAPACITY(16).
pub const CAPACITY_BYTES: u32 = 32;

/// READ CAPACITY(16)
pub fn read_capacity() -> Cdb {
    Cdb::new(client::read_capacity(CAPACITY_BYTES))
}

/// Blocks, and bytes of a block, in the answer to READ CAPACITY(16).
pub fn capacity(answer: &[u8]) -> Option<(u64, u32)> {
    let capacity = client::capacity(answer).ok()?;
    Some((capacity.blocks, capacity.block))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_have_their_fields_in_place() {
        let hex = |cdb: Cdb| format!("{cdb:?}");
        assert_eq!(
            hex(write(0x0102, 3, true)),
            "Cdb(8a080000000000000102000000030000)"
        );
        assert_eq!(
            hex(read(0x0102, 3)),
            "Cdb(88000000000000000102000000030000)"
        );
        assert_eq!(
            hex(compare_and_write(5)),
            "Cdb(89000000000000000005000000010000)"
        );
        let (cdb, list) = unmap(7, 9);
        assert_eq!(hex(cdb), "Cdb(42000000000000001800000000000000)");
        assert_eq!(list[..8], [0, 22, 0, 16, 0, 0, 0, 0]);
        assert_eq!((list[15], list[19]), (7, 9));
    }
}
