//! Signatures of what may lie on a LUN, so that nobody overwrites it by mistake.
//!
//! Only the common ones, at their fixed places. Finding none is no proof that there is nothing.

/// Bytes from the start of the LUN that are looked at.
pub const HEAD_BYTES: usize = 1024 * 1024 + 4096;
/// Bytes at its end.
pub const TAIL_BYTES: usize = 64 * 1024;

/// A signature: where it lies from the start, and its bytes.
const MARKS: [(&str, usize, &[u8]); 24] = [
    ("GPT", 512, b"EFI PART"),
    ("GPT", 4096, b"EFI PART"),
    ("ext2/3/4", 1080, &[0x53, 0xef]),
    ("XFS", 0, b"XFSB"),
    ("Btrfs", 65_600, b"_BHRfS_M"),
    ("F2FS", 1024, &[0x10, 0x20, 0xf5, 0xf2]),
    ("GFS2", 65_536, &[0x01, 0x16, 0x19, 0x70]),
    ("OCFS2", 8192, b"OCFSV2"),
    ("NTFS", 3, b"NTFS    "),
    ("exFAT", 3, b"EXFAT   "),
    ("FAT", 54, b"FAT1"),
    ("FAT", 82, b"FAT32"),
    ("ReFS", 3, b"ReFS\0\0\0\0"),
    ("VMFS", 1024 * 1024, &[0x0d, 0xd0, 0x01, 0xc0]),
    ("LUKS", 0, b"LUKS\xba\xbe"),
    ("ISO 9660", 32_769, b"CD001"),
    ("swap", 4086, b"SWAPSPACE2"),
    ("swap", 65_526, b"SWAPSPACE2"),
    ("Ceph OSD", 0, b"bluestore block device"),
    ("QCOW2", 0, b"QFI\xfb"),
    ("SBD", 0, b"SBD_SBD_"),
    ("Oracle ASM", 32, b"ORCLDISK"),
    ("Linux RAID", 0, &[0xfc, 0x4e, 0x2b, 0xa9]),
    ("Linux RAID", 4096, &[0xfc, 0x4e, 0x2b, 0xa9]),
];

/// LVM's label lies in one of the first four sectors.
const LVM: &[u8] = b"LABELONE";
/// First field of an uberblock of ZFS, in either byte order; they fill the second half of a label.
const ZFS: [[u8; 4]; 2] = [[0x0c, 0xb1, 0xba, 0x00], [0x00, 0xba, 0xb1, 0x0c]];

/// What is recognized in the first [`HEAD_BYTES`] and the last [`TAIL_BYTES`], each name once.
#[must_use]
pub fn found(head: &[u8], tail: &[u8]) -> Vec<&'static str> {
    let mut names = Vec::new();
    let mut add = |name| {
        if !names.contains(&name) {
            names.push(name);
        }
    };
    let is_at = |place: usize, mark: &[u8]| head.get(place..place + mark.len()) == Some(mark);
    for (name, place, mark) in MARKS {
        if is_at(place, mark) {
            add(name);
        }
    }
    if (0..4).any(|sector| is_at(sector * 512, LVM)) {
        add("LVM");
    }
    let uberblocks = (128 * 1024..256 * 1024).step_by(1024);
    let is_zfs = |place| ZFS.iter().any(|mark| is_at(place, mark));
    if uberblocks.into_iter().any(is_zfs) {
        add("ZFS");
    }
    if has_partitions(head) {
        add("partition table");
    }
    // The second copy of a GPT outlives the first: somebody may want it back.
    if tail
        .chunks(512)
        .any(|sector| sector.starts_with(b"EFI PART"))
    {
        add("GPT");
    }
    // Old formats of Linux RAID lie at the end, on a 4 KiB boundary.
    let at_end = |chunk: &[u8]| chunk.starts_with(&[0xfc, 0x4e, 0x2b, 0xa9]);
    if tail.rchunks(4096).any(at_end) {
        add("Linux RAID");
    }
    names
}

/// A master boot record with at least one partition; boot sectors of FAT and NTFS have the same
/// last bytes and are named for themselves.
fn has_partitions(head: &[u8]) -> bool {
    let is_signed = head.get(510..512) == Some(&[0x55, 0xaa]);
    let entry = |number: usize| head.get(446 + 16 * number..462 + 16 * number);
    let is_entry = |entry: &[u8]| matches!(entry[0], 0 | 0x80) && entry[4] != 0;
    is_signed && (0..4).filter_map(entry).any(is_entry)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_signature_is_found_at_its_place() {
        for (name, place, mark) in MARKS {
            let mut head = vec![0; HEAD_BYTES];
            head[place..place + mark.len()].copy_from_slice(mark);
            assert_eq!(found(&head, &[]), [name], "at {place}");
        }
    }

    #[test]
    fn what_has_no_fixed_place_is_found_too() {
        let mut head = vec![0; HEAD_BYTES];
        head[512..520].copy_from_slice(LVM);
        head[132 * 1024..132 * 1024 + 4].copy_from_slice(&ZFS[0]);
        (head[446 + 16 + 4], head[510], head[511]) = (0x83, 0x55, 0xaa);
        let mut tail = vec![0; TAIL_BYTES];
        tail[TAIL_BYTES - 512..TAIL_BYTES - 504].copy_from_slice(b"EFI PART");
        tail[TAIL_BYTES - 8192..TAIL_BYTES - 8188].copy_from_slice(&[0xfc, 0x4e, 0x2b, 0xa9]);
        let names = ["LVM", "ZFS", "partition table", "GPT", "Linux RAID"];
        assert_eq!(found(&head, &tail), names);
    }

    #[test]
    fn nothing_is_found_in_nothing_noise_and_short_pieces() {
        assert!(found(&vec![0; HEAD_BYTES], &vec![0; TAIL_BYTES]).is_empty());
        assert!(found(&[], &[]).is_empty());
        let mut noise = vec![0; HEAD_BYTES];
        fastrand::Rng::with_seed(7).fill(&mut noise);
        assert!(found(&noise, &noise[..TAIL_BYTES]).is_empty());
    }
}
