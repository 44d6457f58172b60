//! Finds the boot loader in an EFI system partition, because the source's boot entries cannot be imported.
//!
//! Only the short names of FAT are read. The firmware accepts them in place of the long ones.

use std::collections::BTreeMap;

use crate::convert::Source;
use crate::format::Image;
use crate::input::le;
use crate::limits;
use crate::partitions::Partitions;

/// The loader that the firmware finds without a boot entry.
pub const DEFAULT_LOADER: &str = r"\EFI\BOOT\BOOTX64.EFI";

/// File names of loaders, best first. Secure Boot needs shim before GRUB.
const LOADERS: [&str; 9] = [
    "SHIMX64.EFI",
    "SHIM.EFI",
    "GRUBX64.EFI",
    "GRUB.EFI",
    "BOOTMGFW.EFI",
    "SYSTEM~1.EFI",
    "LOADER.EFI",
    "ELILO.EFI",
    "BOOTX64.EFI",
];

const BLOCK: usize = 1 << 20;
/// How many directories are read, and how many bytes of each.
const DIRECTORIES_MAX: usize = 32;
const DIRECTORY_BYTES_MAX: usize = 64 << 10;

const LABEL_OR_LONG_NAME: u8 = 0x08;
const DIRECTORY: u8 = 0x10;

struct Fat<'a> {
    image: &'a Image,
    start: u64,
    blocks: BTreeMap<usize, Vec<u8>>,
}

impl Fat<'_> {
    async fn read(&mut self, offset: u64, len: u64) -> Option<Vec<u8>> {
        let (mut bytes, end) = (Vec::new(), usize::try_from(offset + len).ok()?);
        let mut at = usize::try_from(offset).ok()?;
        while at < end {
            let block = at / BLOCK * BLOCK;
            if !self.blocks.contains_key(&block) && self.blocks.len() < limits::EFI_READS_MAX {
                let read = Source::Image(self.image)
                    .read(self.start.checked_add(block as u64)?, BLOCK as u64);
                self.blocks.insert(block, Box::pin(read).await.ok()?);
            }
            bytes.extend(
                self.blocks
                    .get(&block)?
                    .get(at - block..BLOCK.min(end - block))?,
            );
            at = block + BLOCK;
        }
        Some(bytes)
    }

    /// The entries of the directory at a cluster, where 0 stands for the root.
    async fn directory(&mut self, mut cluster: u64) -> Option<Vec<u8>> {
        let boot = self.read(0, 512).await?;
        let field = |short, long| {
            Some(le(&boot, short, 2))
                .filter(|value| *value != 0)
                .unwrap_or_else(|| le(&boot, long, 4))
        };
        let sector = Some(le(&boot, 11, 2)).filter(|size| (512..=4096).contains(size))?;
        let (size, table) = (le(&boot, 13, 1) * sector, le(&boot, 14, 2) * sector);
        let root = table + le(&boot, 16, 1) * field(22, 36) * sector;
        let data = root + (le(&boot, 17, 2) * 32).next_multiple_of(sector);
        let bits = match (field(19, 32) * sector)
            .checked_sub(data)?
            .checked_div(size)?
        {
            _ if data == root => 32,
            ..4085 => 12,
            _ => 16,
        };
        match (cluster, bits) {
            (0, 32) => cluster = le(&boot, 44, 4),
            (0, _) => return self.read(root, data - root).await,
            _ => {}
        }
        let (mut entries, mask) = (Vec::new(), (1_u64 << u64::min(bits, 28)) - 1);
        while (2..mask - 8).contains(&cluster) && entries.len() < DIRECTORY_BYTES_MAX {
            entries.extend(self.read(data + (cluster - 2) * size, size).await?);
            cluster = (le(&self.read(table + cluster * bits / 8, 4).await?, 0, 4)
                >> (cluster * bits % 8))
                & mask;
        }
        Some(entries)
    }
}

/// The path of the best boot loader on a disk. `None` if there is none, or the partition cannot be read.
#[boxed::future]
pub async fn find_loader(image: &Image, partitions: Partitions) -> Option<String> {
    let mut fat = Fat {
        image,
        start: partitions.efi?.checked_mul(512)?,
        blocks: BTreeMap::new(),
    };
    let (mut directories, mut found) = (vec![(String::new(), 0)], Vec::new());
    for _ in 0..DIRECTORIES_MAX {
        let Some((directory, cluster)) = directories.pop() else {
            break;
        };
        let entries = fat.directory(cluster).await.unwrap_or_default();
        for entry in entries
            .as_chunks::<32>()
            .0
            .iter()
            .take_while(|entry| entry[0] != 0)
        {
            // A deleted entry starts with 0xe5.
            if entry[11] & LABEL_OR_LONG_NAME != 0
                || entry[0] == b'.'
                || !entry[..11].iter().all(|byte| (b' '..=b'~').contains(byte))
            {
                continue;
            }
            let [stem, extension] =
                [&entry[..8], &entry[8..11]].map(|part| String::from_utf8_lossy(part.trim_ascii()));
            let name = format!("{stem}.{extension}")
                .trim_end_matches('.')
                .to_uppercase();
            let path = format!(r"{directory}\{name}");
            if entry[11] & DIRECTORY == 0 {
                let rank = LOADERS.iter().position(|loader| *loader == name);
                found.extend(rank.map(|rank| (path != DEFAULT_LOADER, rank, path)));
            } else if path == r"\EFI" || directory == r"\EFI" || path == r"\EFI\MICROS~1\BOOT" {
                directories.push((path, (le(entry, 20, 2) << 16) | le(entry, 26, 2)));
            }
        }
    }
    found.into_iter().min().map(|(.., path)| path)
}
