//! What the MBR or GPT of a disk says about its guest.

use crate::input::{guid, has_magic, le};

const EFI_SYSTEM: u128 = 0xc12a7328_f81f11d2_ba4b00a0_c93ec93b;
const BIOS_BOOT: u128 = 0x21686148_64496e6f_744e6565_64454649;
const FREEBSD_BOOT: u128 = 0x83bd6b9d_7f4111dc_be0b0015_60b84f0f;
const MICROSOFT_RESERVED: u128 = 0xe3c9e316_0b5c4db8_817df92d_f00215ae;
const LEGACY_BOOTABLE: u64 = 1 << 2;

const MBR_NTFS: u8 = 0x07;
const MBR_PROTECTIVE: u8 = 0xee;
const MBR_EFI_SYSTEM: u8 = 0xef;
const MBR_ACTIVE: u8 = 0x80;

/// Conclusions from a partition table.
#[derive(Clone, Copy, Debug, Default)]
pub struct Partitions {
    /// The disk has an EFI system partition, and no boot loader for a BIOS.
    pub needs_uefi: bool,
    /// Windows Setup has partitioned the disk.
    pub windows: bool,
    /// The disk appears to have a boot loader.
    pub is_bootable: bool,
    /// The first sector has code that a BIOS would run.
    pub has_bios_code: bool,
    /// The first sector of the EFI system partition.
    pub efi: Option<u64>,
    /// The smallest disk that the table fits, in bytes.
    pub(crate) end: u64,
}

impl Partitions {
    /// How much of a disk [`Self::read`] needs.
    pub const BYTES: u64 = 64 << 10;

    /// Reads the start of a disk.
    pub fn read(head: &[u8]) -> Self {
        let table = Self::read_table(head);
        let has_code = has_magic(head, 510, b"\x55\xaa") && le(head, 0, 8) != 0;
        Self {
            has_bios_code: has_code && !table.needs_uefi,
            ..table
        }
    }

    fn read_table(head: &[u8]) -> Self {
        let mbr = head.get(446..510).unwrap_or_default().chunks(16);
        // The boot sector of a file system has the same signature.
        if !has_magic(head, 510, b"\x55\xaa")
            || mbr.clone().any(|entry| entry[0] & !MBR_ACTIVE != 0)
        {
            return Self::default();
        }
        let has_boot_code = le(head, 0, 8) != 0;
        let has_type = |kind| mbr.clone().any(|entry| entry[4] == kind);
        if !has_type(MBR_PROTECTIVE) {
            let ends = mbr
                .clone()
                .filter(|entry| entry[4] != 0)
                .map(|entry| le(entry, 8, 4) + le(entry, 12, 4));
            return Self {
                needs_uefi: has_type(MBR_EFI_SYSTEM) && !has_boot_code,
                // GRUB needs no active partition.
                is_bootable: has_type(MBR_EFI_SYSTEM)
                    || (has_boot_code && mbr.clone().any(|entry| entry[0] == MBR_ACTIVE))
                    || head[..446].windows(4).any(|word| word == b"GRUB"),
                efi: mbr
                    .clone()
                    .find(|entry| entry[4] == MBR_EFI_SYSTEM)
                    .map(|entry| le(entry, 8, 4)),
                windows: mbr
                    .clone()
                    .any(|entry| (entry[0], entry[4]) == (MBR_ACTIVE, MBR_NTFS)),
                end: ends.max().unwrap_or(0) * 512,
                ..Self::default()
            };
        }
        if !has_magic(head, 512, b"EFI PART") {
            return Self::default();
        }
        let field = |offset: usize| usize::try_from(le(head, 512 + offset, 4)).unwrap_or(0);
        let table = head
            .get(field(72).saturating_mul(512)..)
            .unwrap_or_default();
        let gpt = table.chunks(field(84).max(128)).take(field(80));
        let has = |kind| gpt.clone().any(|entry| guid(entry) == kind);
        // Windows leaves boot code in a protective MBR, so the code alone proves nothing.
        let has_loader = has(BIOS_BOOT)
            || has(FREEBSD_BOOT)
            || gpt
                .clone()
                .any(|entry| le(entry, 48, 8) & LEGACY_BOOTABLE != 0);
        Self {
            needs_uefi: has(EFI_SYSTEM) && !(has_boot_code && has_loader),
            windows: has(MICROSOFT_RESERVED),
            is_bootable: has(EFI_SYSTEM) || (has_boot_code && has_loader),
            efi: gpt
                .clone()
                .find(|entry| guid(entry) == EFI_SYSTEM)
                .map(|entry| le(entry, 32, 8)),
            end: le(head, 512 + 32, 8).saturating_add(1).saturating_mul(512),
            ..Self::default()
        }
    }
}
