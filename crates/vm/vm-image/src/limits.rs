//! Limits of images and of `qemu-img`.

use std::time::Duration;

/// Virtual size of an imported disk, in bytes. This is also the largest VHDX.
pub const DISK_BYTES_MAX: u64 = 64 << 40;

/// One allocation table of an image, in bytes. QEMU has the same limit for qcow2.
pub(crate) const TABLE_BYTES_MAX: u64 = 32 << 20;

/// A descriptor, a manifest, or all headers of an archive, in bytes.
pub(crate) const TEXT_BYTES_MAX: u64 = 4 << 20;

/// Nesting depth of the elements of an OVF descriptor.
pub(crate) const XML_DEPTH_MAX: usize = 64;

/// Files of an import, lines in a manifest, and devices in a descriptor.
pub const FILES_MAX: usize = 256;

/// Images in a chain. VMware allows 32 snapshots.
pub(crate) const CHAIN_MAX: usize = 40;

/// Levels of folders in a source folder, and of archives and compression inside each other.
pub(crate) const NESTING_MAX: usize = 4;

/// By default, archives may expand to this multiple of their size, or to [`UNPACKED_BYTES`] if that is more.
pub(crate) const UNPACKED_RATIO: u64 = 250;

/// See [`UNPACKED_RATIO`].
pub(crate) const UNPACKED_BYTES: u64 = 8 << 30;

/// Bytes that uploads and unpacked files leave free, because their file system usually holds the cluster database.
pub(crate) const FREE_BYTES_MIN: u64 = 1 << 30;

/// Time without data after which a download fails.
pub(crate) const DOWNLOAD_STALL_TIME: Duration = Duration::from_secs(120);

/// Blocks of 1 MiB that the search for a UEFI boot loader reads.
pub(crate) const EFI_READS_MAX: usize = 32;

/// Memory of one `qemu-img`, in bytes.
pub(crate) const MEMORY_BYTES_MAX: u64 = 2 << 30;

/// Threads of one `qemu-img`.
pub(crate) const THREADS_MAX: u32 = 256;

/// Messages and progress reports of one `qemu-img`, in bytes.
pub(crate) const OUTPUT_BYTES_MAX: u64 = 64 << 10;

/// Time for `qemu-img` to open an image and read its first sectors.
pub(crate) const OPEN_TIME_MAX: Duration = Duration::from_secs(60);

/// Time for each percent of a conversion, in addition to one second for each MiB of that percent.
pub(crate) const STALL_TIME_MAX: Duration = Duration::from_secs(20 * 60);

/// Bytes per second at which `qemu-img` scans a VMware snapshot, grain by grain, before it reports any progress.
pub(crate) const SNAPSHOT_SCAN_RATE_MIN: u64 = 4 << 20;
